use kafka_protocol::ResponseError;

use super::*;
use crate::group::request::{Copied, CopiedOffset};
use crate::group::test_support::topic_id;

fn mirrored() -> Groups {
    let mut groups = groups();
    groups.set_topics(&[("t", 1)]);
    groups
}

fn wanted(offset: i64, overrides: bool) -> CopiedOffset {
    let (topic_id, offset, metadata) = (topic_id("t"), Some(offset), "note".into());
    CopiedOffset { topic_id, partition: 0, offset, leader_epoch: -1, metadata, overrides }
}

fn send(groups: &mut Groups, wanted: CopiedOffset) -> Result<Copied, ResponseError> {
    match groups.call(GroupRequest::CopyOffsets { group: "g".into(), offsets: vec![wanted] }) {
        GroupReply::CopyOffsets(copied) => copied,
        other => panic!("{other:?}"),
    }
}

/// Returns the offset that a consumer gets afterwards.
fn bring(groups: &mut Groups, offset: i64, overrides: bool) -> i64 {
    let after = send(groups, wanted(offset, overrides)).unwrap().offsets[0].unwrap_or(-1);
    assert_eq!(groups.fetch(false, "g", "t", 0).0, after);
    after
}

#[test]
fn a_copy_moves_only_forwards_and_writes_nothing_twice() {
    let mut groups = mirrored();
    assert_eq!([5, 9, 9, 7].map(|offset| bring(&mut groups, offset, true)), [5, 9, 9, 9]);
    assert_eq!(groups.log.len(), 2);

    groups.commit_simply("g", "t", 0, 20);
    groups.reload();
    assert_eq!([9, 21].map(|offset| bring(&mut groups, offset, true)), [20, 21]);
}

#[test]
fn a_copy_that_does_not_override_follows_only_a_copy() {
    let mut groups = mirrored();
    assert_eq!([false, true].map(|overrides| bring(&mut groups, 5, overrides)), [-1, 5]);
    groups.reload();
    assert_eq!(bring(&mut groups, 8, false), 8);

    groups.commit_simply("g", "t", 0, 2);
    assert_eq!(bring(&mut groups, 8, false), 2);
    groups.call(GroupRequest::DeleteGroup { group: "g".into() });
    assert_eq!(bring(&mut groups, 8, false), -1);
}

#[test]
fn members_and_open_transactions_keep_copies_out() {
    let (mut groups, mut members) = (mirrored(), [Member::new("g", &["t"])]);
    bring(&mut groups, 5, true);
    groups.settle(&mut members);
    assert_eq!(send(&mut groups, wanted(8, true)), Ok(Copied { has_members: true, offsets: vec![Some(5)] }));

    groups.leave(&members[0]);
    assert_eq!(groups.commit_in_transaction("g", -1, "t", 30), 0);
    assert_eq!(bring(&mut groups, 8, true), 5);
    groups.end_transaction(PRODUCER, TransactionResult::Commit);
    assert_eq!(bring(&mut groups, 8, true), 30);
}

#[test]
fn an_offset_lasts_while_the_mirror_brings_it() {
    let (mut groups, mut members) = (mirrored(), [Member::new("g", &["t"])]);
    groups.settle(&mut members);
    assert_eq!(groups.commit_as(&members[0], "t", 9), 0);
    groups.leave(&members[0]);
    for _ in 0..10 {
        groups.advance(DAY);
        assert_eq!(bring(&mut groups, 5, true), 9);
    }

    groups.advance(8 * DAY);
    assert_eq!(groups.fetch(false, "g", "t", 0).0, -1);
}

#[test]
fn metadata_is_copied_within_its_limit() {
    let mut groups = mirrored();
    bring(&mut groups, 5, true);
    send(&mut groups, CopiedOffset { metadata: "other".into(), ..wanted(5, true) }).unwrap();
    let Some(GroupRecord::OffsetCommit { value: Some(value), .. }) = groups.records().pop() else {
        panic!("no offset")
    };
    assert_eq!((&*value.metadata, value.topic_id), ("other", topic_id("t")));

    let large = CopiedOffset { metadata: "x".repeat(5_000).into(), ..wanted(6, true) };
    assert_eq!(send(&mut groups, large), Err(ResponseError::OffsetMetadataTooLarge));
}
