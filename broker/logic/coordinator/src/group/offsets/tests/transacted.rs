use super::*;

fn end(groups: &Groups) -> Offset {
    groups.log.len() as Offset
}

fn transact(groups: &mut Groups, group: &str, result: TransactionResult) {
    assert_eq!(groups.commit_in_transaction(group, -1, "t", 5), 0);
    groups.end_transaction(PRODUCER, result);
}

fn since(groups: &Groups, start: Offset) -> Option<String> {
    groups.shard.transacted_since(start).map(|names| names.join(" "))
}

#[test]
fn only_the_groups_of_committed_transactions_are_named() {
    let mut groups = groups();
    for group in ["idle", "busy"] {
        transact(&mut groups, group, TransactionResult::Commit);
    }
    let start = end(&groups);
    groups.commit_simply("plain", "t", 0, 1);
    transact(&mut groups, "aborted", TransactionResult::Abort);
    assert_eq!(since(&groups, start).as_deref(), Some(""));

    for group in ["busy", "new", "busy"] {
        transact(&mut groups, group, TransactionResult::Commit);
    }
    groups.commit_simply("busy", "t", 0, 9);
    for _ in 0..2 {
        assert_eq!(since(&groups, start).as_deref(), Some("new busy"));
        assert_eq!(since(&groups, 0).as_deref(), Some("idle new busy"));
        groups.reload();
    }
}

#[test]
fn a_deletion_does_not_hide_a_transaction() {
    let mut groups = groups();
    groups.commit_simply("g", "t", 1, 1);
    let start = end(&groups);
    assert_eq!(groups.commit_in_transaction("g", -1, "t", 5), 0);
    assert_eq!(groups.delete_offset("g", "t", 0), (0, Some(0)));
    groups.end_transaction(PRODUCER, TransactionResult::Commit);
    assert_eq!(since(&groups, start).as_deref(), Some("g"));

    assert_eq!(groups.delete_offset("g", "t", 1), (0, Some(0)));
    groups.commit_simply("reuses the number", "t", 0, 1);
    assert_eq!(since(&groups, start), None);
    assert_eq!(since(&groups, end(&groups)).as_deref(), Some(""));
}
