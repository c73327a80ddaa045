//! The planner's choices for one partition with the replicas 1 to 3, of which 1 leads and 2 is in sync.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_metadata::deleted::{DeletedState, DeletedTopic};
use milena_metadata::image::{ConfigMap, PartitionRegistration};
use milena_protocol::Offset;
use milena_storage::kept_scan::Scanned;
use uuid::Uuid;

use super::peer::{Found, Verdict};
use super::plan::{Draft, continued};

const NOW: i64 = 1_000_000;

fn entry() -> DeletedTopic {
    let partition = PartitionRegistration {
        replicas: vec![1, 2, 3],
        directories: Vec::new(),
        isr: vec![1, 2],
        removing_replicas: Vec::new(),
        adding_replicas: Vec::new(),
        elr: Vec::new(),
        last_known_elr: Vec::new(),
        partial_election_epoch: -1,
        integrity: Default::default(),
        leader: 1,
        leader_recovery_state: 0,
        leader_epoch: 4,
        partition_epoch: 9,
    };
    DeletedTopic {
        id: Uuid::from_u128(7),
        name: "t".into(),
        deleted_ms: NOW,
        deleted_by: None,
        state: DeletedState::Kept,
        holders: [1, 2, 3].into(),
        configs: BTreeMap::new(),
        partitions: vec![Arc::new(partition)],
        undelete: None,
    }
}

fn log(broker_id: i32, log_end_offset: Offset) -> Found {
    let scanned = Scanned { log_end_offset, epochs: vec![(4, 0)], ..Scanned::default() };
    Found { broker_id, is_intact: true, scanned, ..Found::default() }
}

fn with(mut log: Found, change: fn(&mut Found)) -> Found {
    change(&mut log);
    log
}

fn draft(logs: &[Found], configs: &[(&str, &str)]) -> Draft {
    let effective = configs.iter().map(|(key, value)| (*key, (*value).to_owned())).collect();
    Draft::new(&entry(), logs, &[2], &effective, NOW)
}

#[test]
fn the_best_complete_log_leads_and_any_other_is_named() {
    let check = |logs: &[Found], expected: Option<(i32, Offset, bool)>| {
        let Draft { sources, plan, .. } = draft(logs, &[]);
        let chosen = sources[0].as_ref().map(|it| (it.broker_id, it.log_end_offset, it.is_complete));
        assert_eq!(chosen, expected, "{logs:?}");
        let is_named = plan.partitions[0].incomplete.as_ref().is_some_and(|reason| reason.contains("[2]"));
        assert_eq!(is_named, !expected.is_some_and(|it| it.2), "{logs:?}");
    };
    let unsynced = |log| with(log, |log| log.is_intact = false);
    let corrupt = |log| with(log, |log| log.scanned.is_corrupt = true);

    check(&[log(3, 10), log(2, 10), log(1, 10)], Some((1, 10, true)));
    check(&[log(2, 9), log(3, 5)], Some((2, 9, true)));
    check(&[unsynced(log(1, 10)), log(2, 9)], Some((1, 10, true)));
    check(&[unsynced(log(1, 4)), log(2, 9)], Some((2, 9, true)));
    check(&[corrupt(log(1, 10)), log(2, 9)], Some((2, 9, true)));
    check(&[unsynced(log(1, 10))], Some((1, 10, false)));
    check(&[corrupt(log(1, 4)), log(3, 5)], Some((3, 5, false)));
    check(&[with(log(1, 10), |log| log.scanned.gap = Some(3))], Some((1, 3, false)));
    check(&[with(log(1, 10), |log| log.scanned.log_start_offset = 3)], Some((1, 10, false)));
    // Broker 4 was no replica.
    check(&[log(4, 10)], None);
}

#[test]
fn a_compacted_log_may_have_gaps() {
    let draft = draft(&[with(log(1, 10), |log| log.scanned.gap = Some(3))], &[("cleanup.policy", "compact")]);
    assert_eq!((draft.plan.partitions[0].log_end_offset, &draft.plan.partitions[0].incomplete), (10, &None));
}

#[test]
fn records_that_the_leader_has_deleted_stay_deleted() {
    let leader = with(log(1, 8), |log| {
        log.scanned = Scanned { deleted_end: 6, log_start_offset: 7, ..log.scanned.clone() };
    });
    let source = draft(&[leader, log(2, 10)], &[]).sources[0].clone().unwrap();
    assert_eq!((source.broker_id, source.log_start_offset), (2, 6));
}

#[test]
fn without_the_leader_the_start_of_a_log_that_was_given_up_deletes_nothing() {
    let mut entry = entry();
    Arc::make_mut(&mut entry.partitions[0]).integrity.passed_over = vec![3];
    let scanned = Scanned { deleted_end: 80, log_start_offset: 80, epochs: vec![(0, 80)], ..log(3, 100).scanned };
    let logs = [log(2, 10), Found { scanned, ..log(3, 100) }];
    let source = Draft::new(&entry, &logs, &[1], &BTreeMap::new(), NOW).sources[0].clone().unwrap();
    assert_eq!((source.broker_id, source.log_start_offset, source.is_complete), (2, 0, true));
}

#[test]
fn only_a_proven_commit_in_a_complete_log_is_committed() {
    let open = with(log(1, 10), |log| log.scanned.open_transactions = vec![(5, 2, 8)]);
    let unsynced = with(open.clone(), |log| log.is_intact = false);
    for (log, verdict, expected) in [
        (&open, Some(Verdict::Committed), Some((vec![(5, 2)], 0))),
        (&unsynced, Some(Verdict::Committed), Some((vec![], 1))),
        (&open, Some(Verdict::Aborted), Some((vec![], 0))),
        (&open, Some(Verdict::Unknown), Some((vec![], 1))),
        (&open, None, Some((vec![], 1))),
        (&open, Some(Verdict::Pending), None),
    ] {
        let mut draft = draft(std::slice::from_ref(log), &[]);
        let ended = draft.end_transactions(&verdict.into_iter().enumerate().collect());
        let outcome = ended.ok().map(|()| (draft.sources[0].clone().unwrap().commits, draft.plan.aborted.len()));
        assert_eq!(outcome, expected, "{verdict:?}");
    }
}

#[test]
fn a_retention_that_would_delete_records_is_suspended() {
    let logs = [with(log(1, 10), |log| (log.scanned.oldest_ms, log.bytes) = (Some(NOW - 5_000), 100))];
    let draft = draft(&logs, &[("retention.ms", "1000"), ("retention.bytes", "200")]);
    assert_eq!(draft.plan.suspended, BTreeMap::from([("retention.ms".to_owned(), None)]));

    let shared = |text: &String| Arc::<str>::from(text.as_str());
    let configs: ConfigMap = draft.configs.iter().map(|(key, value)| (shared(key), shared(value))).collect();
    assert_eq!(continued(&entry(), &draft.sources, &configs), draft.plan);
}
