use super::*;
use crate::group::request::CopiedOffset;

#[test]
fn a_group_starts_with_the_offsets_that_a_mirror_has_brought() {
    let (mut groups, mut thread) = (ready(), Thread::new("1", "p"));
    let topic_id = groups.image.topics.by_name("in").unwrap().id;
    let bring = |groups: &mut Groups, offset| {
        let (offset, metadata) = (Some(offset), "".into());
        let offsets =
            vec![CopiedOffset { topic_id, partition: 0, offset, leader_epoch: -1, metadata, overrides: true }];
        groups.call(GroupRequest::CopyOffsets { group: "group".into(), offsets });
    };
    bring(&mut groups, 5);
    assert_eq!(thread.beat(&mut groups).error_code, 0);

    bring(&mut groups, 9);
    let summary = &groups.shard.summaries()[0];
    assert_eq!((summary.protocol, summary.members, summary.offsets[0].2), ("streams", 1, 5));
}
