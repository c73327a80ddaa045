//! Static members.

use super::*;

fn of_instance(id: &str, instance: &str) -> Thread {
    Thread { instance: Some(instance.into()), ..Thread::new(id, instance) }
}

fn leave_temporarily(groups: &mut Groups, thread: &Thread) {
    let response = send(groups, StreamsGroupHeartbeatRequest { member_epoch: -2, ..thread.request() }).0;
    assert_eq!((response.error_code, response.member_epoch), (0, -2));
}

#[test]
fn a_restarted_instance_gets_its_tasks_back_without_a_rebalance_even_in_a_full_group() {
    for id in ["1", "3"] {
        let (mut groups, mut threads) = (ready(), [of_instance("1", "p"), of_instance("2", "q")]);
        groups.settings.group_streams_max_size = 2;
        settle(&mut groups, &mut threads);
        let restarted = of_instance(id, "p");
        assert_eq!(restarted.clone().beat(&mut groups).error_code, if id == "1" { 0 } else { 111 });

        leave_temporarily(&mut groups, &threads[0]);
        groups.reload();
        assert_eq!(indexes(&threads[1].beat(&mut groups).active_tasks.unwrap()), [2, 3]);
        let request = StreamsGroupHeartbeatRequest { rebalance_timeout_ms: 1, ..restarted.request() };
        let response = send(&mut groups, request).0;
        assert_eq!((response.member_epoch, indexes(&response.active_tasks.unwrap())), (threads[0].epoch, vec![0, 1]));
        assert_eq!((state(&groups), commit(&mut groups, id, 1, 0)), ("Stable", (0, 0)));
        assert_eq!(threads[0].beat(&mut groups).error_code, if id == "1" { 0 } else { 82 });
    }
}

#[test]
fn an_instance_that_returns_as_another_process_causes_a_rebalance() {
    let (mut groups, mut thread) = (ready(), of_instance("1", "p"));
    thread.beat(&mut groups);
    leave_temporarily(&mut groups, &thread);
    let mut restarted = Thread { process: "q".into(), ..of_instance("2", "p") };
    assert_eq!(restarted.beat(&mut groups).member_epoch, thread.epoch + 1);
}

#[test]
fn the_tasks_of_an_absent_instance_wait_until_its_session_ends_unless_it_had_to_revoke_them() {
    let (mut groups, mut first, mut second) = (ready(), of_instance("1", "p"), Thread::new("2", "q"));
    first.beat(&mut groups);
    second.beat(&mut groups);
    first.beat(&mut groups);
    leave_temporarily(&mut groups, &first);

    for (wait_ms, expected) in [(44_999, vec![2, 3]), (1, vec![0, 1, 2, 3])] {
        groups.advance(wait_ms);
        second.beat(&mut groups);
        assert_eq!(indexes(&second.active), expected);
    }
}

#[test]
fn an_instance_with_more_tasks_than_fit_into_a_batch_returns_as_a_new_member() {
    let (mut groups, mut thread) = (groups(&[("in", 1000)]), of_instance("1", "p"));
    groups.batch_bytes_max = 200_000;
    thread.topology.subtopologies = (0..21).map(|id| part(&id.to_string(), &["in"], &[], &[], &[])).collect();
    let mut restarted = Thread { id: "2".into(), ..thread.clone() };
    assert_eq!([(); 2].map(|()| thread.beat(&mut groups).error_code), [0, 0]);
    leave_temporarily(&mut groups, &thread);
    assert_eq!([(); 2].map(|()| restarted.beat(&mut groups).error_code), [0, 0]);
    assert_eq!(indexes(&restarted.active).len(), 21_000);
}

#[test]
fn a_static_member_that_lost_its_first_response_joins_again() {
    let (mut groups, mut thread) = (ready(), of_instance("1", "p"));
    let lost = thread.clone().beat(&mut groups);
    assert_eq!(thread.beat(&mut groups), lost);
}

#[test]
fn a_known_member_cannot_join_with_another_instance_id() {
    let (mut groups, mut threads) = (ready(), [of_instance("1", "p"), Thread::new("2", "q"), of_instance("3", "r")]);
    settle(&mut groups, &mut threads);
    leave_temporarily(&mut groups, &threads[2]);
    for (id, user) in [("1", "a static member with instance id p."), ("2", "a dynamic member.")] {
        for instance in ["new", "r"] {
            let response = of_instance(id, instance).beat(&mut groups);
            assert_eq!(response.error_code, 42);
            assert!(response.error_message.unwrap().ends_with(user));
        }
    }
}

#[test]
fn an_instance_that_returns_without_its_rack_loses_it() {
    let rack = |groups: &Groups| group(groups).unwrap().members.values().next().unwrap().rack_id.clone();
    let (mut groups, mut thread) = (ready(), of_instance("1", "p"));
    let request = StreamsGroupHeartbeatRequest { rack_id: Some("north".into()), ..thread.request() };
    thread.epoch = send(&mut groups, request).0.member_epoch;
    thread.beat(&mut groups);
    assert_eq!(rack(&groups).as_deref(), Some("north"));

    leave_temporarily(&mut groups, &thread);
    assert_eq!((of_instance("2", "p").beat(&mut groups).member_epoch, rack(&groups)), (thread.epoch + 1, None));
}
