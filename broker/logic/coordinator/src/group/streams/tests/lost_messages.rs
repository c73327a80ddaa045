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
