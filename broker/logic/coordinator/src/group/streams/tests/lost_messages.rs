//! Responses that are lost, and requests that arrive after their senders have given up.

use super::*;

#[test]
fn new_tasks_are_repeated_after_a_lost_response() {
    for reloads in [false, true] {
        let (mut groups, mut threads) = (ready(), [Thread::new("1", "p"), Thread::new("2", "q")]);
        settle(&mut groups, &mut threads);
        threads[1].leave(&mut groups);
        threads[0].clone().beat(&mut groups);
        if reloads {
            groups.reload();
        }

        threads[0].beat(&mut groups);
        assert_eq!(indexes(&threads[0].active), [0, 1, 2, 3]);
    }
}

#[test]
fn a_revocation_is_repeated_after_a_lost_response() {
    let (mut groups, mut thread) = (ready(), Thread::new("1", "p"));
    thread.beat(&mut groups);
    Thread::new("2", "q").beat(&mut groups);
    thread.clone().beat(&mut groups);

    thread.beat(&mut groups);
    assert_eq!(indexes(&thread.active), [0, 1]);
}

#[test]
fn a_late_join_releases_no_task() {
    for is_revoking in [false, true] {
        let (mut groups, mut first, mut second) = (ready(), Thread::new("1", "p"), Thread::new("2", "q"));
        let late = first.request();
        first.beat(&mut groups);
        second.beat(&mut groups);
        if is_revoking {
            first.beat(&mut groups);
        }

        send(&mut groups, late);
        second.beat(&mut groups);
        assert_eq!(second.active, []);
        settle(&mut groups, &mut [first, second]);
    }
}

#[test]
fn a_member_that_joins_again_gets_no_task_of_another_member() {
    let (mut groups, mut first, mut second) = (ready(), Thread::new("1", "p"), Thread::new("2", "q"));
    first.beat(&mut groups);
    second.beat(&mut groups);

    let mut again = Thread::new("1", "p");
    again.beat(&mut groups);
    let told = again.active.clone();
    assert_ne!(told, first.active);
    let mut threads = [again, second];
    settle(&mut groups, &mut threads);
    assert_eq!(threads[0].active, told);
}

#[test]
fn a_late_heartbeat_with_the_previous_epoch_releases_no_task() {
    let (mut groups, mut threads) = (ready(), [Thread::new("1", "p"), Thread::new("2", "q")]);
    settle(&mut groups, &mut threads);
    threads[1].leave(&mut groups);
    let late = threads[0].request();
    threads[0].beat(&mut groups);
    threads[1].beat(&mut groups);

    send(&mut groups, late);
    threads[1].beat(&mut groups);
    assert_eq!(threads[1].active, []);
}

#[test]
fn a_member_that_waits_for_tasks_survives_two_lost_responses() {
    let (mut groups, mut threads) = (ready(), ["p", "q", "r"].map(|id| Thread::new(id, id)));
    for thread in &mut threads {
        thread.beat(&mut groups);
    }
    assert_eq!([(); 3].map(|()| threads[1].clone().beat(&mut groups).error_code), [0; 3]);
}

/// Sends a heartbeat that reports no tasks, and returns the active tasks of the response.
fn beat_without_tasks(groups: &mut Groups, thread: &Thread) -> Option<Vec<i32>> {
    let (active_tasks, standby_tasks, warmup_tasks) = (None, None, None);
    let request = StreamsGroupHeartbeatRequest { active_tasks, standby_tasks, warmup_tasks, ..thread.request() };
    send(groups, request).0.active_tasks.as_deref().map(indexes)
}

/// A member that has got the tasks 2 and 3 through a late request, and does not know it.
fn unaware_of_its_tasks() -> (Groups, Thread) {
    let (mut groups, mut first, mut second) = (ready(), Thread::new("1", "p"), Thread::new("2", "q"));
    first.beat(&mut groups);
    second.beat(&mut groups);
    first.beat(&mut groups);
    first.beat(&mut groups);
    beat_without_tasks(&mut groups, &second);
    (groups, second)
}

#[test]
fn tasks_from_a_late_request_are_repeated_until_the_member_reports_them() {
    let (mut groups, mut thread) = unaware_of_its_tasks();
    assert_eq!(beat_without_tasks(&mut groups, &thread), Some(vec![2, 3]));
    thread.beat(&mut groups);
    thread.beat(&mut groups);
    assert_eq!(beat_without_tasks(&mut groups, &thread), None);
}

#[test]
fn a_member_must_confirm_its_tasks_before_they_are_revoked() {
    let (mut groups, thread) = unaware_of_its_tasks();
    groups.set_topics(&[("in", 2), ("log", 2)]);
    for _ in 0..2 {
        assert_eq!(beat_without_tasks(&mut groups, &thread), Some(vec![2, 3]));
        groups.advance(10_000);
    }
    assert!(!group(&groups).unwrap().members.contains_key("2"));
}
