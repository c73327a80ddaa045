//! The losses that a plan names if the logs have different histories.

use milena_protocol::LeaderEpoch;

use super::*;
use crate::peer::Epochs;
use crate::recovery::{Condition, Way};

/// A replica that was out of sync. Its epochs are listed newest first.
fn behind(id: i32, offsets: Range<Offset>, epochs: &[(LeaderEpoch, Offset)], high_watermark: Offset) -> Replica {
    let epochs = Epochs(epochs.to_vec());
    let log = ReplicaLog { offsets, high_watermark, epochs, is_online: true, ..ReplicaLog::default() };
    Replica { id, is_electable: false, had_all_committed: false, given_up_in: None, condition: Condition::Read(log) }
}

fn in_sync(replica: Replica) -> Replica {
    Replica { had_all_committed: true, ..replica }
}

/// The last leader is broker 3, which is down.
fn without_leader(first: Replica, second: Replica) -> PartitionState {
    let down = Replica { condition: Condition::Down, ..in_sync(behind(3, 0..0, &[], 0)) };
    let replicas = vec![first, second, down];
    PartitionState {
        leader: None,
        last_leader: Some(3),
        leader_epoch: 4,
        may_declare_lost: true,
        tiered: 0..0,
        replicas,
    }
}

fn loss_with(state: &PartitionState, id: i32) -> Loss {
    History::of(state).unwrap().loss(state.log_of(id).unwrap(), &[]).0
}

/// The plan elected the shorter log, and named no offsets.
#[test]
fn a_falling_end_offset_and_deleted_records_that_return_are_losses() {
    let state = without_leader(behind(1, 0..50, &[(0, 0)], 50), in_sync(behind(2, 100..100, &[(0, 100)], 100)));
    let plan = state.plan();
    assert_eq!((plan.way, plan.loss), (Way::Elect(2), Loss { is_unknown: true, ..Loss::default() }));

    let text = loss_with(&state, 1).to_string();
    for part in ["gives up the committed offsets 50 to 99", "makes the deleted offsets 0 to 49 readable again"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn of_logs_with_the_same_end_the_one_that_has_applied_a_deletion_is_kept() {
    let state =
        without_leader(in_sync(behind(1, 0..100, &[(0, 0)], 100)), in_sync(behind(2, 40..100, &[(0, 40)], 100)));
    assert_eq!(state.plan().way, Way::Elect(2));

    let (accepted, worse) = (loss_with(&state, 2), loss_with(&state, 1));
    assert!(worse.covers(&accepted) && !accepted.covers(&worse), "{worse:?}");
}

/// The plan called the acknowledged records "not known to be committed", and elected the later epoch.
#[test]
fn an_uncommitted_record_of_a_later_epoch_does_not_beat_committed_ones() {
    for high_watermark in [0, 13] {
        let later = behind(1, 0..2, &[(1, 1), (0, 0)], 1);
        let plan = without_leader(later, in_sync(behind(2, 0..13, &[(0, 0)], high_watermark))).plan();
        assert_eq!((plan.way, plan.loss.committed), (Way::Elect(2), vec![]));
    }
}

#[test]
fn a_plan_names_a_conflict_unless_an_unclean_election_has_given_up_the_other_log() {
    let old = behind(1, 0..12, &[(0, 0)], 12);
    let current = in_sync(behind(2, 0..20, &[(2, 10), (0, 0)], 20));

    let plan = without_leader(old.clone(), current.clone()).plan();
    let text = plan.loss.to_string();
    assert_eq!(plan.way, Way::Elect(2));
    for part in ["each have committed records which the other lacks", "gives up the committed offsets 10 to 11"] {
        assert!(text.contains(part), "{text}");
    }

    let plan = without_leader(Replica { given_up_in: Some(2), ..old }, current).plan();
    assert_eq!((plan.way, plan.loss.has_conflict, plan.loss.committed), (Way::Elect(2), false, vec![]));
}

/// An unclean election chose an empty log. The plan elected the old log, and named none of the records since then.
#[test]
fn a_log_that_starts_after_the_end_of_another_history_does_not_contain_it() {
    for given_up_in in [Some(2), None] {
        let old = Replica { given_up_in, ..behind(1, 80..100, &[(0, 80)], 100) };
        let state = without_leader(old, in_sync(behind(2, 0..10, &[(2, 0)], 10)));
        let loss = loss_with(&state, 1);
        assert_eq!((list_offsets(&loss.committed).as_str(), loss.has_conflict), ("0 to 9", given_up_in.is_none()));
        assert_eq!(state.plan().way, Way::Elect(2));
    }
}

/// The plan returned to the old log, because it had more committed offsets than the partition had stored since.
#[test]
fn a_conflict_ends_with_the_log_that_the_partition_has_continued_with() {
    for high_watermark in [5, 9] {
        let current = in_sync(behind(2, 0..9, &[(2, 5), (0, 0)], high_watermark));
        let plan = without_leader(behind(1, 0..20, &[(0, 0)], 20), current).plan();
        assert_eq!((plan.way, plan.loss.has_conflict), (Way::Elect(2), true));
        assert_eq!(list_offsets(&plan.loss.committed), "5 to 19");
    }
}

/// All replicas were corrupt at one offset. After the leader's `milena repair`, the plan waited for ever.
#[test]
fn a_follower_that_is_corrupt_at_a_hole_of_its_leader_needs_the_operator() {
    let hole = vec![5..6, 0..0];
    for (corrupt_at, expected) in [(5, Way::RepairOffline(2)), (4, Way::Wait)] {
        let [mut leader, mut follower] = [1, 2].map(|id| behind(id, 0..7, &[(0, 0)], 7));
        if let (Condition::Read(of_leader), Condition::Read(log)) = (&mut leader.condition, &mut follower.condition) {
            of_leader.holes.clone_from(&hole);
            log.is_online = false;
            log.corrupt.push(corrupt_at..corrupt_at + 1);
            log.obstacle = Some("no other replica has a valid copy".to_owned());
        }
        let state = PartitionState { leader: Some(1), last_leader: None, ..without_leader(leader, follower) };
        assert_eq!(state.plan().way, expected);
    }
}
