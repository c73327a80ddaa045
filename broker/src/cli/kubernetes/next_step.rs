//! Decides the next step of a rolling restart. Pure.
//!
//! 1. One pod is replaced at a time, and its successor must serve before the next. So a bad image stops after one pod.
//! 2. Unhealthy pods come first. No healthy pod stops while another one is unhealthy.
//! 3. A running node stops only if no controller reports that the quorum or a partition needs it.
//! 4. The active controller comes last.
//!
//! Without a quorum no successor can serve. Nodes that do not serve either are then replaced one after the other, so
//! that a rollback can repair several pods.

use std::cmp::Reverse;

use super::release::{Pod, State};
use crate::monitoring::report::Cluster;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step<'a> {
    Replace(&'a Pod),
    /// Look again later, for this reason.
    Wait(String),
    Done,
}

/// `pods` is in the order of node ids. `clusters` has the reports of the controllers, and is empty without a quorum.
pub(super) fn next_step<'a>(pods: &'a [Pod], clusters: &[Cluster]) -> Step<'a> {
    let unhealthy: Vec<(&Pod, String)> = pods.iter().filter_map(|pod| Some((pod, error(pod)?))).collect();
    let blocks = |pod: &Pod| match pod.state {
        State::Missing | State::Leaving => true,
        State::Starting | State::Unready(_) if clusters.is_empty() => false,
        _ => !pod.is_outdated,
    };
    if let Some((_, reason)) = unhealthy.iter().find(|(pod, _)| blocks(pod)) {
        return Step::Wait(reason.clone());
    }

    let mut candidates: Vec<&Pod> = unhealthy.iter().map(|(pod, _)| *pod).collect();
    if candidates.is_empty() {
        candidates.extend(pods);
        candidates.sort_by_key(|pod| (clusters.iter().any(|it| it.active_controller == pod.id), Reverse(pod.id)));
    }
    let mut reasons: Vec<String> = unhealthy.into_iter().map(|(_, reason)| reason).collect();
    for pod in candidates.into_iter().filter(|pod| pod.is_outdated) {
        match may_stop(pod, pods, clusters) {
            Ok(()) => return Step::Replace(pod),
            Err(reason) => reasons.push(format!("{} cannot stop: {reason}", pod.name)),
        }
    }
    if reasons.is_empty() { Step::Done } else { Step::Wait(reasons.join("; ")) }
}

/// Says why a pod is not healthy.
fn error(pod: &Pod) -> Option<String> {
    let error = match &pod.state {
        State::Missing => "does not exist".to_owned(),
        State::Leaving => "is terminating".to_owned(),
        State::Down(reason) => format!("is not running: {reason}"),
        State::Silent(reason) => format!("does not respond: {reason}"),
        State::Starting => "is starting".to_owned(),
        State::Unready(reason) => format!("is not ready: {reason}"),
        State::Serving if pod.is_ready => return None,
        State::Serving => "is not ready yet".to_owned(),
    };
    Some(format!("{} {error}", pod.name))
}

fn may_stop(pod: &Pod, pods: &[Pod], clusters: &[Cluster]) -> Result<(), String> {
    let serves_nothing = |pod: &Pod| matches!(pod.state, State::Down(_) | State::Starting);
    if matches!(pod.state, State::Down(_)) || pods.iter().all(serves_nothing) {
        return Ok(());
    }
    if clusters.is_empty() {
        return Err("no controller reports a working quorum".to_owned());
    }
    if let Some(reason) = clusters.iter().find_map(|cluster| cluster.needed.get(&pod.id)) {
        return Err(reason.clone());
    }

    // A dead broker stays in the ISRs until it is fenced.
    let is_in_doubt = |other: &&Pod| {
        other.id != pod.id
            && !matches!(other.state, State::Unready(_) | State::Serving)
            && clusters.iter().any(|cluster| cluster.unfenced.contains(&other.id))
    };
    pods.iter().find(is_in_doubt).map_or(Ok(()), |other| {
        Err(format!("{} is not serving clients, but is not fenced yet, so it may still be in ISRs", other.name))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One word for each pod, from id 0 on. A `+` marks a pod of the new revision.
    fn pods(words: &str) -> Vec<Pod> {
        let pod = |(word, id): (&str, i32)| {
            let kind = word.trim_start_matches('+');
            let state = match kind {
                "ok" | "unready" => State::Serving,
                "missing" => State::Missing,
                "leaving" => State::Leaving,
                "down" => State::Down("Error".to_owned()),
                "silent" => State::Silent("timeout".to_owned()),
                "starting" => State::Starting,
                "slow" => State::Unready("slow".to_owned()),
                _ => panic!("{word}"),
            };
            Pod {
                name: format!("k-{id}"),
                id,
                uid: String::new(),
                address: None,
                is_outdated: kind == word,
                is_ready: kind == "ok",
                state,
            }
        };
        words.split(' ').zip(0..).map(pod).collect()
    }

    /// The report of a quorum that node 2 leads.
    fn quorum(needed: &[i32], unfenced: &[i32]) -> Vec<Cluster> {
        let needed = needed.iter().map(|id| (*id, "needed".to_owned())).collect();
        vec![Cluster {
            active_controller: 2,
            needed,
            unfenced: unfenced.iter().copied().collect(),
            ..Cluster::default()
        }]
    }

    #[track_caller]
    fn check(words: &str, clusters: &[Cluster], expected: &str) {
        let pods = pods(words);
        let step = match next_step(&pods, clusters) {
            Step::Replace(pod) => format!("replace {}", pod.id),
            Step::Wait(reason) => format!("wait: {reason}"),
            Step::Done => "done".to_owned(),
        };
        assert!(step.starts_with(expected), "{words}: {step}");
    }

    #[test]
    fn healthy_pods_are_replaced_one_by_one_and_the_active_controller_last() {
        let clusters = quorum(&[], &[0, 1, 2]);
        for (words, expected) in [
            ("ok ok ok", "replace 1"),
            ("ok leaving ok", "wait: k-1 is terminating"),
            ("ok missing ok", "wait: k-1 does not exist"),
            ("ok +starting ok", "wait: k-1 is starting"),
            ("ok +slow ok", "wait: k-1 is not ready: slow"),
            ("ok +unready ok", "wait: k-1 is not ready yet"),
            ("ok +ok ok", "replace 0"),
            ("+ok +ok ok", "replace 2"),
            ("+ok +ok +down", "wait: k-2 is not running"),
            ("+ok +ok +ok leaving", "wait: k-3 is terminating"),
            ("+ok +ok +ok", "done"),
        ] {
            check(words, &clusters, expected);
        }
    }

    #[test]
    fn a_needed_node_does_not_stop_whatever_its_state() {
        check("ok ok ok", &quorum(&[0, 1, 2], &[]), "wait: k-1 cannot stop: needed");
        check("ok ok ok", &[quorum(&[], &[]), quorum(&[1], &[])].concat(), "replace 0");
        for state in ["slow", "silent", "starting", "unready"] {
            check(&format!("{state} ok ok"), &quorum(&[0], &[]), "wait");
            check(&format!("{state} ok ok"), &quorum(&[1, 2], &[0, 1, 2]), "replace 0");
        }
        check("slow slow ok", &quorum(&[0, 2], &[0, 1, 2]), "replace 1");
    }

    #[test]
    fn a_bad_image_stops_after_one_pod_and_a_rollback_replaces_that_pod() {
        for bad in ["down", "silent", "starting", "slow"] {
            for other in ["ok", "down", "slow"] {
                check(&format!("{other} +{bad} ok ok ok"), &quorum(&[], &[]), "wait: k-1");
            }
            check(&format!("+ok {bad} +ok"), &quorum(&[0, 2], &[0, 2]), "replace 1");
        }
        check("down +down slow", &[], "wait: k-1 is not running");
    }

    #[test]
    fn a_silent_broker_protects_the_others_until_it_is_fenced() {
        check("slow ok ok silent", &quorum(&[3], &[0, 1, 2, 3]), "wait");
        check("slow ok ok silent", &quorum(&[], &[0, 1, 2]), "replace 0");
    }

    #[test]
    fn without_a_quorum_only_nodes_that_serve_nothing_are_replaced() {
        for (words, expected) in [
            ("down down +slow", "replace 0"),
            ("+starting down +slow", "replace 1"),
            ("+starting starting starting", "replace 1"),
            ("+starting starting slow", "wait"),
            ("silent silent silent", "wait"),
            ("ok ok ok", "wait: k-2 cannot stop: no controller"),
            ("+starting +starting +starting", "wait"),
        ] {
            check(words, &[], expected);
        }
    }
}
