//! Checks the plans in a small world whose committed records are known.

use std::collections::BTreeSet;
use std::ops::Range;

use milena_protocol::{LeaderEpoch, Offset};

use super::*;
use crate::peer::Epochs;
use crate::state::Difference;

/// The leader epoch of each record of the last leader. The dead branch has an uncommitted record of an earlier leader.
const HISTORY: [LeaderEpoch; 4] = [1, 1, 3, 3];
const DEAD_BRANCH: [LeaderEpoch; 3] = [1, 1, 2];

/// What is really on the disk of a replica.
#[derive(Debug, Clone, Copy)]
struct Disk {
    records: &'static [LeaderEpoch],
    corrupt: Option<Offset>,
    is_down: bool,
}

impl Disk {
    fn all() -> Vec<Disk> {
        let mut disks = Vec::new();
        for records in [&HISTORY[..], &HISTORY[..3], &HISTORY[..2], &DEAD_BRANCH] {
            disks.push(Disk { records, corrupt: None, is_down: true });
            for corrupt in [None, Some(0), Some(2), Some(3)] {
                if corrupt.is_none_or(|offset| offset < records.len() as Offset) {
                    disks.push(Disk { records, corrupt, is_down: false });
                }
            }
        }
        disks
    }

    /// The offsets of the history that it has intact.
    fn intact(&self) -> BTreeSet<Offset> {
        let shared = (0..).zip(self.records.iter().zip(HISTORY)).take_while(|(_, (own, epoch))| *own == epoch);
        shared.map(|(offset, _)| offset).filter(|offset| Some(*offset) != self.corrupt).collect()
    }

    fn shared_end(&self) -> Offset {
        Disk { corrupt: None, ..*self }.intact().len() as Offset
    }
}

fn log(records: &[LeaderEpoch], high_watermark: Offset, corrupt: Option<Offset>) -> ReplicaLog {
    let mut epochs: Vec<(LeaderEpoch, Offset)> = records.iter().copied().zip(0..).collect();
    epochs.dedup_by_key(|(epoch, _)| *epoch);
    epochs.reverse();
    ReplicaLog {
        offsets: 0..records.len() as Offset,
        high_watermark,
        epochs: Epochs(epochs),
        is_online: corrupt.is_none(),
        is_compacted: true,
        corrupt: corrupt.map(|offset| offset..offset + 1).into_iter().collect(),
        obstacle: corrupt.map(|_| "no source".to_owned()),
        ..ReplicaLog::default()
    }
}

fn leaderless(conditions: impl IntoIterator<Item = Condition>) -> PartitionState {
    let replica =
        |(id, condition)| Replica { id, is_electable: false, had_all_committed: true, given_up_in: None, condition };
    let replicas = (1..).zip(conditions).map(replica).collect();
    PartitionState {
        leader: None,
        last_leader: Some(1),
        leader_epoch: 4,
        may_declare_lost: true,
        replicas,
        tiered: 0..0,
    }
}

/// Three disks after an outage, with each end of the committed records and each lag of the high watermarks.
fn each_world(mut check: impl FnMut(&PartitionState, &[Disk; 3], Offset)) {
    let all = Disk::all();
    for first in all.iter().filter(|disk| disk.records != DEAD_BRANCH) {
        for disks in all.iter().flat_map(|second| all.iter().map(|third| [*first, *second, *third])) {
            for (committed_end, known_end) in [(2, 0), (2, 2), (3, 0), (3, 2), (3, 3), (4, 0), (4, 3), (4, 4)] {
                for (is_compacted, is_synced) in [(false, false), (false, true), (true, false), (true, true)] {
                    let condition = |disk: &Disk| {
                        let log = log(disk.records, known_end.min(disk.shared_end()), disk.corrupt);
                        // A replica that has synced has lost no committed record in the outage.
                        let is_synced = is_synced && disk.shared_end() >= committed_end;
                        if disk.is_down {
                            Condition::Down
                        } else {
                            Condition::Read(ReplicaLog { is_compacted, is_synced, ..log })
                        }
                    };
                    check(&leaderless(disks.iter().map(condition)), &disks, committed_end);
                }
            }
        }
    }
}

/// The committed offsets that a running replica has or had, and that are missing if the partition continues with `kept`.
fn lost_with(kept: &Disk, disks: &[Disk; 3], committed_end: Offset) -> Vec<Offset> {
    let running_end = disks.iter().filter(|disk| !disk.is_down).map(Disk::shared_end).max().unwrap_or(0);
    (0..committed_end.min(running_end)).filter(|offset| !kept.intact().contains(offset)).collect()
}

#[test]
fn no_plan_loses_a_committed_record_if_another_way_loses_nothing() {
    let mut seen = BTreeSet::new();
    each_world(|state, disks, committed_end| {
        let plan = state.plan();
        let (kind, id) = match plan.way {
            Way::Elect(id) => (0, id),
            Way::DeclareLost(id) => (1, id),
            Way::RepairOffline(id) => (2, id),
            Way::StartBrokers => return assert!(disks.iter().all(|disk| disk.is_down), "{state:?}"),
            Way::Wait => return assert!(state.logs().any(|(_, it)| !it.is_online && !it.is_compacted), "{state:?}"),
            way => panic!("{way:?} for {state:?}"),
        };
        seen.insert(kind);

        let kept = &disks[id as usize - 1];
        let lost = lost_with(kept, disks, committed_end);
        let has_lossless = disks.iter().any(|it| !it.is_down && lost_with(it, disks, committed_end).is_empty());
        assert!(lost.is_empty() || !has_lossless, "{plan:?} loses {lost:?} of {committed_end} in {state:?}");
        assert!(lost.iter().all(|offset| plan.loss.offsets().any(|it| it.contains(offset))), "{plan:?} in {state:?}");
        assert!(plan.loss.committed.iter().all(|it| it.end <= committed_end), "{plan:?} in {state:?}");

        let may_help = |disk: &Disk| disk.intact().difference(&kept.intact()).any(|offset| *offset < committed_end);
        for (id, _) in (1..).zip(disks).filter(|(_, disk)| disk.is_down && may_help(disk)) {
            assert!(plan.start_first.contains(&id) && !plan.loss.is_nothing(), "{plan:?} in {state:?}");
        }
    });
    assert_eq!(seen.len(), 3);
}

/// `--prefer` gave up a corrupt batch that two running replicas had.
#[test]
fn no_corrupt_committed_record_is_given_up_if_another_way_loses_nothing() {
    each_world(|state, disks, committed_end| {
        let has_lossless = disks.iter().any(|it| !it.is_down && lost_with(it, disks, committed_end).is_empty());
        for (id, disk) in (1..).zip(disks).filter(|(_, disk)| disk.corrupt.is_some()) {
            let refusal = state.better_than_giving_up(id);
            if has_lossless && !lost_with(disk, disks, committed_end).is_empty() {
                assert!(refusal.is_some(), "broker {id} gives up records below {committed_end} in {state:?}");
            }
            if state.plan().way == Way::DeclareLost(id) {
                assert_eq!(refusal, None, "{state:?}");
            }
        }
    });
}

#[test]
fn an_intact_log_wins_unless_it_is_known_to_lose_more() {
    let one = |offsets: Range<Offset>| vec![offsets];
    // One replica is intact and ends at offset 2. The other is longer, and corrupt.
    // Each case begins with the corrupt offset and the high watermark of that longer replica.
    let cases = [
        (0, 2, Way::Elect(2), vec![], one(2..4)),
        (0, 4, Way::DeclareLost(1), one(0..1), vec![]),
        (3, 2, Way::DeclareLost(1), vec![], one(3..4)),
    ];
    for (corrupt, high_watermark, way, committed, unconfirmed) in cases {
        let logs = [log(&HISTORY, high_watermark, Some(corrupt)), log(&HISTORY[..2], 2, None)];
        let plan = leaderless(logs.map(Condition::Read)).plan();
        assert_eq!((plan.way, plan.loss), (way, Loss { committed, unconfirmed, ..Loss::default() }));
    }
}

#[test]
fn an_election_names_the_oldest_records_that_no_replica_can_restore() {
    let beheaded = ReplicaLog { offsets: 2..4, lost_head: 0..2, ..log(&HISTORY, 4, None) };
    for (end, lost) in [(1, Some(0..2)), (3, None)] {
        let plan = leaderless([beheaded.clone(), log(&HISTORY[..end], 1, None)].map(Condition::Read)).plan();
        assert_eq!((plan.way, plan.loss.committed.first()), (Way::Elect(1), lost.as_ref()));
    }
}

#[test]
fn unknown_epochs_never_count_as_equal() {
    let logs = [log(&HISTORY, 4, Some(0)), ReplicaLog { epochs: Epochs::default(), ..log(&HISTORY, 4, None) }];
    assert_eq!(leaderless(logs.map(Condition::Read)).plan().way, Way::DeclareLost(1));
}

#[test]
fn a_replica_that_cannot_be_read_is_not_empty() {
    for absent in [Condition::Down, Condition::Unreadable(String::new()), Condition::WithoutLogDir] {
        let plan = leaderless([absent, Condition::Read(log(&HISTORY, 4, None))]).plan();
        assert_eq!((plan.way, plan.loss.is_unknown, plan.start_first), (Way::Elect(2), true, vec![1]));
    }
    assert_eq!(leaderless([Condition::Silent, Condition::WithoutLog]).plan().way, Way::RequestAgain(1));

    let plan = leaderless([Condition::Down, Condition::WithoutLog]).plan();
    assert_eq!((plan.way, plan.loss.is_unknown, plan.start_first), (Way::Elect(2), true, vec![1]));
}

#[test]
fn the_tool_of_the_previous_release_gets_no_plan_that_it_cannot_show() {
    let for_older_tool = |state: &PartitionState, plan| api::Response::Planned(state.clone(), plan).for_older_tool();
    let state = leaderless([Condition::Down, Condition::Read(log(&HISTORY, 4, None))]);
    let plan = state.plan();
    assert_eq!(for_older_tool(&state, plan.clone()), api::Response::Planned(state.clone(), plan.clone()));

    let undeleted = std::iter::once(0..2).collect();
    for unknown in [
        Plan { way: Way::AwaitStart(1), ..plan.clone() },
        Plan { way: Way::EndTransactions, ..plan.clone() },
        Plan { loss: Loss { has_conflict: true, ..Loss::default() }, ..plan.clone() },
        Plan { loss: Loss { undeleted, ..Loss::default() }, ..plan.clone() },
    ] {
        assert!(matches!(for_older_tool(&state, unknown), api::Response::Failed(_)));
    }

    let response = for_older_tool(&leaderless([Condition::Starting]), Plan { way: Way::Wait, ..plan });
    assert!(matches!(response, api::Response::Planned(state, _) if state.first_in(&Condition::Starting).is_none()));
}

#[test]
fn an_incomplete_leader_gives_records_up_only_if_no_follower_can_take_over() {
    let corrupt = ReplicaLog { is_online: true, ..log(&HISTORY[..3], 3, Some(0)) };
    let beheaded = ReplicaLog { offsets: 2..3, lost_head: 0..2, ..log(&HISTORY[..3], 3, None) };
    let diverged = ReplicaLog { difference: Some(Difference::Diverged), ..log(&HISTORY, 4, None) };
    let cases = [
        (&corrupt, Condition::Read(log(&HISTORY[..2], 2, None)), Way::Wait),
        (&corrupt, Condition::Read(corrupt.clone()), Way::DeclareLost(1)),
        (&corrupt, Condition::Read(diverged), Way::StopLeader { leader: 1, successor: 2 }),
        (&beheaded, Condition::Read(log(&HISTORY[..3], 3, None)), Way::Wait),
        (&beheaded, Condition::Down, Way::DeclareLost(1)),
    ];
    for (of_leader, follower, way) in cases {
        let state = PartitionState { leader: Some(1), ..leaderless([Condition::Read(of_leader.clone()), follower]) };
        assert_eq!(state.plan().way, way, "{state:?}");

        let is_refused = way != Way::DeclareLost(1) && !of_leader.corrupt.is_empty();
        assert_eq!(state.better_than_giving_up(1), is_refused.then_some(way), "{state:?}");
    }
}
