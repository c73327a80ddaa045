//! Checks the mirrors of a cluster. Without a mirror, the report does not name this check.

use std::collections::BTreeSet;

use milena_client::{
    Client,
    mirrors::{Mirror, Request, State, Subject, Topic},
};
use milena_utils::text::and_more;

use super::{LONG, SHORT, layout::Layout, within};
use crate::{
    kinds::mirrors as kinds,
    report::{Finding, Observations, Report, list, tool, word},
};

/// The longest lag that is not reported.
const LAG_MAX_MS: i64 = 60_000;

/// Also records the mirrored topics in `layout`.
pub(super) async fn examine(client: &mut Client, layout: &mut Layout, report: &mut Report) {
    // A description waits for every broker, but any broker knows whether there is a mirror.
    if !layout.silent.is_empty() {
        let request = Request::DescribeClusterMirrors { mirror: None };
        if within(SHORT, client.call_mirror_api(&request)).await.is_ok_and(|response| response.mirrors.is_empty()) {
            return;
        }
    }

    let mirrors = match within(LONG, client.mirrors(None)).await {
        Ok(mirrors) if mirrors.is_empty() => return,
        Ok(mirrors) => mirrors,
        Err(error) => return report.skip("mirrors", error),
    };
    let topics = mirrors.iter().flat_map(|mirror| &mirror.topics);
    layout.mirrored = topics.filter(|topic| topic.state != State::Stopped).map(|topic| topic.name.clone()).collect();
    report.add("mirrors", judge(&mirrors), Vec::new());
}

fn judge(mirrors: &[Mirror]) -> Vec<Finding> {
    let mut seen = Observations::default();
    for mirror in mirrors {
        for error in &mirror.errors {
            let topic = error.topic.as_ref().map(|topic| format!(", topic {topic}")).unwrap_or_default();
            seen.add(&kinds::MIRROR_ERROR, format!("mirror {}{topic}: {}", mirror.name, error.message), []);
        }
        // Records, and the configs of paused and failed topics, have findings of their own.
        let held: BTreeSet<_> = mirror.topics.iter().filter(|it| !it.is_copied()).map(|it| &it.name).collect();
        for unseen in mirror.unseen().iter().filter(|unseen| unseen.subject != Subject::Records) {
            if unseen.subject != Subject::Configs || unseen.name.as_ref().is_none_or(|name| !held.contains(name)) {
                seen.add(&kinds::MIRROR_NOT_SEEN, format!("mirror {}, {unseen}", mirror.name), []);
            }
        }
        for topic in &mirror.topics {
            judge_topic(&mut seen, &mirror.name, topic);
        }
    }
    seen.findings()
}

fn judge_topic(seen: &mut Observations, mirror: &str, topic: &Topic) {
    let location = format!("mirror {mirror}, topic {}", topic.name);
    let command = |action: &str| {
        // `--topics` takes a regular expression.
        let pattern = word(&topic.name.replace('.', r"\."));
        [tool("cluster-mirrors", format_args!("--mirror {} {action} --topics {pattern}", word(mirror)))]
    };

    match topic.state {
        State::Failed => {
            let reason = topic.reason.as_deref().unwrap_or("the reason is unknown");
            seen.add(&kinds::MIRROR_FAILED, format!("{location}: {reason}"), command("--resume"));
        }
        State::Stopping => {
            let (count, ending) =
                (topic.unstopped().count(), if topic.is_ending { " and cannot be resumed" } else { "" });
            let evidence = format!("{location} is STOPPING{ending}; partitions that reject producers: {count}");
            seen.add(&kinds::MIRROR_STOPPING, evidence, command("--stop"));
        }
        State::Paused => seen.add(&kinds::MIRROR_PAUSED, location.clone(), command("--verify")),
        State::Mirroring | State::Stopped => {}
    }

    if let Some((index, error)) = topic.errors().next() {
        let partitions = and_more(index, topic.errors().count() - 1);
        seen.add(&kinds::MIRROR_ERROR, format!("{location}, partition {partitions}: {error}"), []);
    }
    let unknown = list(topic.with_unknown_lag().map(|partition| partition.index));
    if !unknown.is_empty() {
        seen.add(&kinds::MIRROR_LAG_UNKNOWN, format!("{location}, partitions {unknown}"), command("--describe"));
    }

    let lags = topic.unstopped().filter_map(|partition| {
        let progress = partition.progress.as_ref()?;
        Some((progress.lag_ms?, progress.lag_records.filter(|records| *records > 0)?, partition.index))
    });
    if let Some((ms, records, index)) = lags.max().filter(|(ms, ..)| topic.is_copied() && *ms > LAG_MAX_MS) {
        let evidence = format!(
            "{location}: partition {index} is {} s and {records} offsets behind the source cluster",
            ms / 1_000
        );
        seen.add(&kinds::MIRROR_BEHIND, evidence, command("--describe"));
    }
    if let Some(late) = topic.late_records().filter(|late| *late > 0) {
        seen.add(
            &kinds::MIRROR_LATE_RECORDS,
            format!("{location}: the source has {late} more offsets than were copied before the cutover"),
            command("--describe"),
        );
    }
}

#[cfg(test)]
mod tests {
    use milena_client::mirrors::{Comparison::Equal, Group, MirrorError, Partition, Progress};

    use super::*;
    use crate::report::ids;

    fn lag(records: i64, ms: i64) -> Progress {
        Progress { lag_records: Some(records), lag_ms: Some(ms), ..Progress::default() }
    }

    fn findings(state: State, progress: Option<Progress>) -> Vec<Finding> {
        let partition =
            Partition { stop_offset: (state == State::Stopped).then_some(9), progress, ..Partition::default() };
        let topic = Topic {
            name: "a.b".to_owned(),
            state,
            partitions: vec![partition],
            configs: Some(Equal),
            ..Topic::default()
        };
        let (group_list, acls) = (Some(Equal), Some(Equal));
        judge(&[Mirror { name: "old".to_owned(), topics: vec![topic], group_list, acls, ..Mirror::default() }])
    }

    #[track_caller]
    fn check(state: State, progress: Option<Progress>, expected: &[&str]) {
        assert_eq!(ids(&findings(state, progress)), expected);
    }

    #[test]
    fn the_lag_is_judged_only_while_a_topic_is_copied() {
        check(State::Mirroring, Some(lag(1_000_000, LAG_MAX_MS)), &[]);
        check(State::Mirroring, Some(lag(1, LAG_MAX_MS + 1)), &["mirror-behind"]);
        check(State::Mirroring, None, &["mirror-lag-unknown"]);
        check(State::Stopping, Some(lag(0, 0)), &["mirror-stopping"]);
        check(State::Paused, Some(lag(1, LAG_MAX_MS + 1)), &["mirror-paused"]);
        check(State::Failed, None, &["mirror-failed"]);
        check(State::Stopped, None, &[]);
    }

    #[test]
    fn late_records_and_troubles_are_reported() {
        let late = |late| Some(Progress { late_records: Some(late), ..Progress::default() });
        check(State::Stopped, late(0), &[]);
        check(State::Stopped, late(1), &["mirror-late-records"]);
        check(State::Mirroring, Some(Progress { error: Some("no".to_owned()), ..lag(0, 0) }), &["mirror-trouble"]);
        assert_eq!(
            ids(&judge(&[Mirror { errors: vec![MirrorError::default()], ..Mirror::default() }])),
            ["mirror-trouble"]
        );
    }

    #[test]
    fn a_command_matches_only_its_topic() {
        let expected = r"milena cluster-mirrors $SERVERS --mirror old --resume --topics 'a\.b'";
        assert_eq!(findings(State::Failed, None)[0].commands, [expected]);
    }

    #[test]
    fn a_group_that_was_not_seen_is_reported() {
        let groups = vec![Group { is_unseen: true, ..Group::default() }];
        assert_eq!(ids(&judge(&[Mirror { groups, ..Mirror::default() }])), ["mirror-not-seen"]);
    }
}
