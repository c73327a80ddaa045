//! Tasks stay with their local state: reported offsets, and changes of a task's role.

use milena_protocol::messages::streams_group::{DescribedMember, TaskOffset};

use super::*;

/// Reports offsets for tasks of the subtopology "0". Returns the error code.
fn report(groups: &mut Groups, thread: &Thread, offsets: &[(i32, i64)]) -> i16 {
    let offsets =
        offsets.iter().map(|&(partition, offset)| TaskOffset { subtopology_id: "0".into(), partition, offset });
    let request = StreamsGroupHeartbeatRequest { task_offsets: Some(offsets.collect()), ..thread.request() };
    send(groups, request).0.error_code
}

fn first_member(groups: &mut Groups) -> DescribedMember {
    let reply = groups.call(GroupRequest::DescribeStreamsGroup { group: "group".into() });
    let GroupReply::DescribeStreamsGroup(mut described) = reply else { panic!("{reply:?}") };
    described.members.remove(0)
}

/// The tasks for which the first member has reported offsets.
fn reported(groups: &mut Groups) -> Vec<i32> {
    first_member(groups).task_offsets.iter().map(|it| it.partition).collect()
}

fn roles(thread: &Thread) -> (usize, usize) {
    (indexes(&thread.active).len(), indexes(&thread.standby).len())
}

#[test]
fn a_task_without_an_owner_goes_to_the_member_with_the_most_state() {
    let (mut groups, mut threads) = (groups(&[("in", 1), ("log", 1)]), ["p", "q", "r"].map(|id| Thread::new(id, id)));
    settle(&mut groups, &mut threads);
    report(&mut groups, &threads[1], &[(0, 10)]);
    report(&mut groups, &threads[2], &[(0, 20)]);
    threads[0].leave(&mut groups);
    settle(&mut groups, &mut threads[1..]);
    assert_eq!([roles(&threads[1]), roles(&threads[2])], [(0, 0), (1, 0)]);
}

#[test]
fn offsets_are_described_and_dropped_when_memory_is_short() {
    let (mut groups, mut thread) = (ready(), Thread::new("1", "p"));
    thread.beat(&mut groups);
    assert_eq!(report(&mut groups, &thread, &[(3, 1), (0, 1)]), 0);
    assert_eq!(report(&mut groups, &thread, &[(1, 1), (2, 1), (1, 2)]), 42);
    thread.beat(&mut groups);
    assert_eq!(reported(&mut groups), [0, 3]);

    groups.memory = 0;
    assert_eq!(report(&mut groups, &thread, &[(0, 1), (1, 1), (2, 1)]), 0);
    assert!(reported(&mut groups).is_empty());
}

#[test]
fn a_task_changes_its_role_on_a_member_without_a_gap() {
    let (mut groups, mut threads) = (groups(&[("in", 2), ("log", 2)]), ["p", "q"].map(|id| Thread::new(id, id)));
    groups.set_config("streams.num.standby.replicas", "1");
    threads[0].beat(&mut groups);
    threads[1].beat(&mut groups);
    threads[0].beat(&mut groups);
    assert_eq!(roles(&threads[0]), (1, 1));

    settle(&mut groups, &mut threads);
    threads[1].leave(&mut groups);
    threads[0].beat(&mut groups);
    assert_eq!((roles(&threads[0]), state(&groups)), ((2, 0), "Stable"));
}

#[test]
fn a_member_is_described_with_its_tasks_until_it_has_revoked_them() {
    let (mut groups, mut thread) = (ready(), Thread::new("1", "p"));
    thread.beat(&mut groups);
    Thread::new("2", "q").beat(&mut groups);
    for expected in [vec![0, 1, 2, 3], vec![0, 1]] {
        thread.beat(&mut groups);
        let described = first_member(&mut groups).assignment.active_tasks;
        assert_eq!((described.len(), indexes(&described)), (1, expected));
    }
}

#[test]
fn a_task_goes_to_the_next_member_with_its_state_if_the_best_one_is_full() {
    let mut groups = ready();
    groups.settings.group_streams_initial_rebalance_delay_ms = 1_000;
    let mut threads = [("1", "p"), ("2", "p"), ("3", "q"), ("4", "q")].map(|(id, process)| Thread::new(id, process));
    let offsets: [&[(i32, i64)]; 4] = [&[(0, 9), (2, 9)], &[], &[(1, 9)], &[(2, 5)]];
    for (thread, offsets) in threads.iter_mut().zip(offsets) {
        thread.beat(&mut groups);
        report(&mut groups, thread, offsets);
    }
    groups.advance(1_000);
    settle(&mut groups, &mut threads);
    assert_eq!(threads.map(|thread| indexes(&thread.active)), [[0], [3], [1], [2]]);
}

#[test]
fn stateful_tasks_are_balanced_on_their_own() {
    let mut groups = groups(&[("in", 4), ("one", 1), ("log1", 1), ("log2", 1)]);
    let subtopologies = vec![
        part("0", &["one"], &[], &[], &["log1"]),
        part("1", &["one"], &[], &[], &["log2"]),
        part("2", &["in"], &[], &[], &[]),
    ];
    let topology = Topology { epoch: 0, subtopologies };
    let mut threads = ["p", "q"].map(|id| Thread { topology: topology.clone(), ..Thread::new(id, id) });
    settle(&mut groups, &mut threads);
    for thread in threads {
        let stateful = thread.active.iter().filter(|tasks| &*tasks.subtopology_id != "2");
        assert_eq!((stateful.count(), roles(&thread)), (1, (3, 0)));
    }
}

#[test]
fn a_member_may_report_its_tasks_after_their_topic_was_created_again_with_fewer_partitions() {
    let (mut groups, mut thread) = (ready(), Thread::new("1", "p"));
    thread.beat(&mut groups);
    groups.set_topics(&[("in", 2), ("log", 2)]);
    assert_eq!(thread.clone().beat(&mut groups).error_code, 0);
    assert_eq!((thread.beat(&mut groups).error_code, indexes(&thread.active)), (0, vec![0, 1]));
}

#[test]
fn a_member_gets_a_task_back_with_the_heartbeat_that_reports_its_revocation() {
    let (mut groups, mut first, mut second) = (ready(), Thread::new("1", "p"), Thread::new("2", "q"));
    first.beat(&mut groups);
    second.beat(&mut groups);
    first.beat(&mut groups);
    second.leave(&mut groups);
    first.beat(&mut groups);
    assert_eq!(indexes(&first.active), [0, 1, 2, 3]);
}
