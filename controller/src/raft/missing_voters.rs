//! Explains why the quorum has no leader, and chooses the advice. Pure; `leaderless` queries the voters.
//!
//! Only a voter's own response shows that it has no metadata. A voter that does not respond may have the newest
//! metadata, so the advice is to start it first. Advice to create a new quorum names every voter whose changes that may
//! lose.

use std::{cmp::Reverse, collections::BTreeMap};

use milena_protocol::node_status::NoLeader;

use crate::log::frame::LogId;

/// What is known of a voter's metadata log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum VoterLog {
    /// The voter has metadata up to this entry. An older release does not report the entry.
    Present(Option<LogId>),
    /// The voter runs with an empty log.
    Empty,
    /// The voter does not respond, or has not opened its log yet.
    Unknown,
}

/// The voters by `node.id`.
pub(super) type Voters = BTreeMap<i32, VoterLog>;

/// Whether a majority of the voters runs with metadata.
pub(super) fn has_majority(voters: &Voters) -> bool {
    voters.values().filter(|log| matches!(log, VoterLog::Present(_))).count() * 2 > voters.len()
}

pub(super) fn explain(voters: &Voters) -> NoLeader {
    let lists = [
        ("with metadata", ids(voters, |_, log| matches!(log, VoterLog::Present(_)))),
        ("without metadata", ids(voters, |_, log| log == VoterLog::Empty)),
        ("unreachable or starting", ids(voters, |_, log| log == VoterLog::Unknown)),
    ];
    let named = lists.iter().filter(|(_, nodes)| !nodes.is_empty());
    let states: Vec<String> = named.map(|(state, nodes)| format!("{state}: {}", nodes.join(", "))).collect();
    let cause = format!(
        "The metadata quorum has no leader, so the metadata cannot be changed. {} of its {} controllers must be \
         running with their metadata; {}",
        voters.len() / 2 + 1,
        voters.len(),
        states.join("; ")
    );
    NoLeader { cause, remedy: remedy(voters) }
}

fn remedy(voters: &Voters) -> String {
    if has_majority(voters) {
        return "Check the network between the controllers, and read their logs".to_owned();
    }

    let mut steps = Vec::new();
    let unknown = ids(voters, |_, log| log == VoterLog::Unknown);
    if !unknown.is_empty() {
        steps.push(format!(
            "Start node {}, or check the network: a node that does not respond may have the newest metadata. If a node \
             does not start, its last log line says why",
            unknown.join(" and ")
        ));
    }
    let empty = ids(voters, |_, log| log == VoterLog::Empty);
    if empty.is_empty() {
        steps.push("If most controllers are permanently lost, see docs/recovery.md".to_owned());
        return steps.join(". ");
    }

    steps.push(format!("If the old disk of node {} still exists, start that node on it", empty.join(" or ")));
    steps.push(match survivor(voters) {
        // With `--keep`, partitions keep all replicas, and wait for those that may have the last copy of a record.
        // Without `--current-metadata`, retention pauses, because the survivor's topic settings may be outdated.
        Some(survivor) => format!(
            "Only if the majority cannot return, stop all controllers, and run \"milena storage recover -c FILE --keep \
             {}\" on node {survivor}. That loses the metadata changes that only node {} had",
            ids(voters, |id, _| id != survivor).join(","),
            ids(voters, |id, log| id != survivor && !matches!(log, VoterLog::Present(Some(_)))).join(" or ")
        ),
        None => "If no controller has its metadata, restore one from a backup: see docs/recovery.md".to_owned(),
    });
    steps.join(". ")
}

/// The running voter with the newest log. Of equal logs the lowest id wins, so that all nodes name the same voter.
fn survivor(voters: &Voters) -> Option<i32> {
    let logs = voters.iter().filter_map(|(id, log)| match log {
        VoterLog::Present(last) => Some((*last, Reverse(*id))),
        VoterLog::Empty | VoterLog::Unknown => None,
    });
    logs.max().map(|(_, Reverse(id))| id)
}

fn ids(voters: &Voters, is_listed: impl Fn(i32, VoterLog) -> bool) -> Vec<String> {
    voters.iter().filter(|(id, log)| is_listed(**id, **log)).map(|(id, _)| id.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::VoterLog::{Empty, Present, Unknown};
    use super::*;

    fn up_to(term: u64, index: u64) -> VoterLog {
        Present(Some(LogId { term, index }))
    }

    fn explained(logs: &[VoterLog]) -> NoLeader {
        explain(&(1..).zip(logs.iter().copied()).collect())
    }

    #[test]
    fn the_cause_has_the_state_of_each_voter() {
        let cause = explained(&[up_to(1, 5), Unknown, Empty]).cause;
        assert!(cause.contains("2 of its 3 controllers must be running"), "{cause}");
        assert!(cause.ends_with("with metadata: 1; without metadata: 3; unreachable or starting: 2"), "{cause}");
    }

    #[test]
    fn no_command_is_advised_for_silence_or_without_a_survivor_or_with_a_majority() {
        for logs in [[up_to(1, 5), Unknown, Unknown], [Empty, Empty, Unknown], [up_to(1, 5), up_to(1, 5), Empty]] {
            let remedy = explained(&logs).remedy;
            assert!(!remedy.contains("storage recover"), "{remedy}");
        }
    }

    #[test]
    fn a_silent_voter_comes_first_and_its_changes_are_named_as_lost() {
        let remedy = explained(&[up_to(1, 5), Unknown, Empty]).remedy;
        assert!(remedy.starts_with("Start node 2,"), "{remedy}");
        assert!(remedy.ends_with("that only node 2 or 3 had"), "{remedy}");
    }

    #[test]
    fn the_survivor_has_the_newest_log() {
        for (first, second, advice) in [
            (up_to(1, 9), up_to(2, 5), "--keep 1,3,4,5\" on node 2."),
            (up_to(2, 5), up_to(2, 5), "--keep 2,3,4,5\" on node 1."),
            (Present(None), up_to(2, 5), "on node 2. That loses the metadata changes that only node 1 or 3 or"),
        ] {
            let remedy = explained(&[first, second, Empty, Empty, Empty]).remedy;
            assert!(remedy.contains(advice), "{remedy}");
        }
    }
}
