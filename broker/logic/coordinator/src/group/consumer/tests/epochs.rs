//! Which epochs a member may speak of.

use kafka_protocol::messages::{
    GroupId, TopicName, TxnOffsetCommitRequest,
    txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic},
};
use milena_protocol::TopicIdPartition;

use super::*;
use crate::group::membership::Committer;
use crate::test_support::client;

fn fenced(comparison: &str, received: i32, known: i32) -> (i16, String) {
    let text = format!(
        "The consumer group member has a {comparison} member epoch ({received}) than the one known by the group coordinator \
         ({known}). The member must abandon all its partitions and rejoin."
    );
    (110, text)
}

#[test]
fn only_the_present_epoch_passes_or_the_one_before_if_an_answer_may_have_been_lost() {
    let mut groups = groups(&[("a", 2)]);
    let mut one = Consumer::new("1", &["a"]);
    one.join(&mut groups);
    groups.advance(1_000);
    Consumer::new("2", &["a"]).join(&mut groups);
    one.beat(&mut groups);
    let stale = one.clone();
    one.beat(&mut groups);
    assert_eq!((stale.epoch, one.epoch), (2, 3));

    assert_eq!(groups.beat(stale.full_request()).member_epoch, 3, "it owns a part of its assignment");
    assert_eq!(groups.refusal(stale.request()), fenced("smaller", 2, 3), "it does not say what it owns");
    let greedy = Consumer {
        owned: [TopicIdPartition::new(crate::group::test_support::topic_id("b"), 0)].into(),
        ..stale.clone()
    };
    assert_eq!(groups.refusal(greedy.full_request()), fenced("smaller", 2, 3));
    assert_eq!(groups.refusal(one.request().with_member_epoch(1)), fenced("smaller", 1, 3));
    assert_eq!(groups.refusal(one.request().with_member_epoch(9)), fenced("greater", 9, 3));
}

#[test]
fn joining_again_changes_nothing_and_tells_everything() {
    let mut groups = groups(&[("a", 2)]);
    let mut consumer = Consumer::new("1", &["a"]);
    let first = consumer.join(&mut groups);
    let records = groups.log.len();
    assert_eq!(consumer.join(&mut groups), first);
    assert_eq!(groups.log.len(), records);
}

#[test]
fn offsets_are_committed_with_the_present_epoch_or_for_partitions_owned_since_an_older_one() {
    let mut groups = groups(&[("a", 2)]);
    let (mut one, mut two) = (Consumer::new("1", &["a"]), Consumer::new("2", &["a"]));
    one.join(&mut groups);
    groups.advance(1_000);
    two.join(&mut groups);
    one.beat(&mut groups);
    one.beat(&mut groups);
    two.beat(&mut groups);
    let (kept, moved) = (*one.owned.first().expect("one partition"), *two.owned.first().expect("the other"));
    let group = &groups.shard.groups["group"];
    let check = |member_id: &str, generation, version, TopicIdPartition { topic_id, partition }| {
        let committer = Committer { member_id, instance_id: None, generation, is_transactional: false, version };
        let may_commit = group.check_offset_commit(&committer).map_err(|error| error.code())?;
        may_commit.check("a", topic_id, partition).map_err(|error| error.code())
    };
    assert_eq!(check("1", 3, 9, kept), Ok(()));
    assert_eq!(check("1", 2, 9, kept), Ok(()), "it has had this one since epoch 2");
    assert_eq!(check("1", 2, 9, moved), Err(113));
    assert_eq!(check("2", 2, 9, moved), Err(113), "it got this one later");
    assert_eq!(check("1", 4, 9, kept), Err(113));
    assert_eq!(check("1", 3, 8, kept), Err(35), "before version 9 a commit has no member epoch");
    assert_eq!(check("3", 3, 9, kept), Err(25));
    assert_eq!(check("", -1, 9, kept), Err(25), "simple consumers commit only while the group is empty");

    let fetch = |member_id, epoch| group.check_offset_fetch(member_id, epoch).map_err(|error| error.code());
    assert_eq!(fetch(None, -1), Ok(()));
    assert_eq!(fetch(Some("1"), 3), Ok(()));
    assert_eq!(fetch(Some("1"), 2), Err(113));
    assert_eq!(fetch(Some("3"), 3), Err(25));
}

#[test]
fn a_transaction_is_told_of_a_stale_epoch_from_version_6_on() {
    let mut groups = groups(&[("a", 1)]);
    let mut consumer = Consumer::new("1", &["a"]);
    consumer.join(&mut groups);
    let topic_id = crate::group::test_support::topic_id("a");
    let partitions = vec![TxnOffsetCommitRequestPartition::default()];
    let topics = vec![
        TxnOffsetCommitRequestTopic::default()
            .with_name(TopicName("a".into()))
            .with_topic_id(topic_id)
            .with_partitions(partitions),
    ];
    for (version, distance, expected) in [(5, -1, 22), (5, 1, 22), (6, -1, 113), (6, 1, 113), (6, 0, 0)] {
        let request = TxnOffsetCommitRequest::default()
            .with_group_id(GroupId("group".into()))
            .with_member_id("1".into())
            .with_generation_id_or_member_epoch(consumer.epoch + distance)
            .with_topics(topics.clone());
        let reply = groups.call(GroupRequest::TxnOffsetCommit { client: client("client", version), request });
        let GroupReply::TxnOffsetCommit(response) = reply else { panic!("another answer") };
        assert_eq!(response.topics[0].partitions[0].error_code, expected, "v{version}, {distance}");
    }
}
