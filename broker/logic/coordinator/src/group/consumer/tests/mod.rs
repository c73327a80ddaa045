//! What members of consumer groups see.

mod epochs;
mod histories;
mod memory;
mod model;
mod regexes;
mod static_members;
mod topics;

use super::test_client::{Consumer, Groups};
use crate::group::request::{GroupReply, GroupRequest};
use crate::group::settings::GroupSettings;

fn groups(topics: &[(&str, i32)]) -> Groups {
    groups_with(GroupSettings::default(), topics)
}

fn groups_with(settings: GroupSettings, topics: &[(&str, i32)]) -> Groups {
    let mut groups = Groups::new(settings);
    groups.set_topics(topics);
    groups
}

/// Everybody beats, again and again, until nobody hears news.
fn settle(groups: &mut Groups, consumers: &mut [Consumer]) {
    for _ in 0..20 {
        groups.advance(5_000);
        let records = groups.log.len();
        for consumer in &mut *consumers {
            consumer.beat(groups);
        }
        if groups.log.len() == records {
            return;
        }
    }
    panic!("the group does not settle: {:?}", groups.group());
}

#[test]
fn the_first_member_gets_everything_with_its_first_answer() {
    let mut groups = groups(&[("a", 3)]);
    let mut consumer = Consumer::new("m", &["a"]);
    let response = consumer.join(&mut groups);
    assert_eq!((response.member_epoch, response.heartbeat_interval_ms), (2, 5_000));
    assert_eq!(response.member_id.as_deref(), Some("m"));
    assert_eq!(consumer.owns(&groups), ["a-0", "a-1", "a-2"]);
    assert_eq!(groups.group().state_name(), "Stable");
}

#[test]
fn the_records_of_a_join_are_applied_only_to_the_draft() {
    use crate::shard::{Shard as _, Ticket};

    let groups = groups(&[("a", 3)]);
    let (client, request) = (crate::test_support::client("client", 1), Consumer::new("m", &["a"]).full_request());
    let request = GroupRequest::ConsumerGroupHeartbeat { client, request };
    let outcome = groups.shard.decide(groups.at(), Ticket { id: 1, seed: 1 }, request);
    assert_eq!((outcome.records.len(), outcome.needs_apply(&groups.shard)), (5, false));
}

#[test]
fn a_heartbeat_without_news_writes_nothing_and_gets_no_assignment() {
    let mut groups = groups(&[("a", 3)]);
    let mut consumer = Consumer::new("m", &["a"]);
    consumer.join(&mut groups);
    let records = groups.log.len();
    assert_eq!(groups.beat(consumer.request()).assignment, None);
    assert_eq!(groups.log.len(), records);
    let response = groups.beat(consumer.full_request());
    assert_eq!(response.assignment.expect("who says everything hears everything").topic_partitions.len(), 1);
}

#[test]
fn partitions_move_only_after_their_owner_gave_them_back() {
    let mut groups = groups(&[("a", 2)]);
    let (mut one, mut two) = (Consumer::new("1", &["a"]), Consumer::new("2", &["a"]));
    one.join(&mut groups);
    groups.advance(1_000);
    two.join(&mut groups);
    assert_eq!((two.epoch, two.owned.len()), (3, 0));
    assert_eq!(groups.group().state_name(), "Reconciling");

    one.beat(&mut groups);
    assert_eq!((one.epoch, one.owned.len()), (2, 1), "it keeps its epoch until it has given back");
    two.beat(&mut groups);
    assert_eq!(two.owned.len(), 0);
    one.beat(&mut groups);
    assert_eq!(one.epoch, 3);
    two.beat(&mut groups);
    assert_eq!(two.owned.len(), 1);
    assert!(one.owned.is_disjoint(&two.owned));
    assert_eq!(groups.group().state_name(), "Stable");
}

#[test]
fn a_target_assignment_is_at_least_an_interval_old_before_the_next() {
    let mut groups = groups(&[("a", 2)]);
    let (mut one, mut two) = (Consumer::new("1", &["a"]), Consumer::new("2", &["a"]));
    one.join(&mut groups);
    groups.advance(999);
    two.join(&mut groups);
    assert_eq!((groups.group().epoch, groups.group().assignment_epoch, two.epoch), (3, 2, 2));
    assert_eq!(groups.group().state_name(), "Assigning");
    groups.advance(1);
    one.beat(&mut groups);
    assert_eq!((groups.group().assignment_epoch, one.owned.len()), (3, 1));
}

#[test]
fn a_member_that_is_not_heard_of_loses_its_partitions() {
    let mut groups = groups(&[("a", 2)]);
    let (mut one, mut two) = (Consumer::new("1", &["a"]), Consumer::new("2", &["a"]));
    one.join(&mut groups);
    two.join(&mut groups);
    for _ in 0..10 {
        groups.advance(5_000);
        two.beat(&mut groups);
    }
    assert_eq!(two.owns(&groups), ["a-0", "a-1"]);
    assert_eq!(groups.refusal(one.request()), (25, "Member 1 is not a member of group group.".into()));
}

#[test]
fn a_member_that_does_not_give_partitions_back_in_time_is_fenced() {
    let mut groups = groups(&[("a", 2)]);
    let (mut one, mut two) = (Consumer::new("1", &["a"]), Consumer::new("2", &["a"]));
    one.join(&mut groups);
    groups.advance(1_000);
    two.join(&mut groups);
    for _ in 0..12 {
        assert_eq!(groups.beat(one.request()).error_code, 0);
        two.beat(&mut groups);
        groups.advance(5_000);
    }
    assert_eq!(groups.beat(one.request()).error_code, 25);
    settle(&mut groups, &mut [two.clone()]);
    assert_eq!(groups.group().state_name(), "Stable");
}

/// The tombstones of many members with long ids, which clients choose, are more than a batch takes.
#[test]
fn silent_members_go_one_by_one_if_the_log_does_not_take_them_together() {
    let mut groups = groups(&[("a", 2)]);
    for index in 0..30 {
        Consumer::new(&format!("{index}-{}", "x".repeat(1_000)), &["a"]).join(&mut groups);
    }
    groups.batch_bytes_max = 10_000;
    groups.advance(45_000);
    assert_eq!(groups.group().state_name(), "Empty");
}

#[test]
fn leaving_frees_partitions_and_who_is_gone_cannot_leave() {
    let mut groups = groups(&[("a", 2)]);
    let mut consumer = Consumer::new("1", &["a"]);
    consumer.join(&mut groups);
    let response = consumer.leave(&mut groups);
    assert_eq!((response.member_id.as_deref(), response.member_epoch), (Some("1"), -1));
    assert_eq!(groups.group().state_name(), "Empty");
    assert_eq!(groups.refusal(consumer.request()), (25, "Member 1 is not a member of group group.".into()));
}

#[test]
fn the_first_member_of_an_emptied_group_does_not_wait_for_the_assignment_interval() {
    let mut groups = groups(&[("a", 1)]);
    let mut consumer = Consumer::new("1", &["a"]);
    consumer.join(&mut groups);
    consumer.leave(&mut groups);
    assert_eq!((groups.group().epoch, groups.group().assignment_epoch), (3, 3));
    consumer.join(&mut groups);
    assert_eq!(consumer.owns(&groups), ["a-0"]);
}

#[test]
fn the_epoch_rises_when_the_group_prefers_another_assignor() {
    let mut groups = groups(&[("a", 2)]);
    let mut consumer = Consumer::new("1", &["a"]);
    consumer.join(&mut groups);
    for (assignor, epoch) in [("uniform", 2), ("range", 3), ("range", 3), ("uniform", 4)] {
        groups.advance(1_000);
        let response = groups.beat(consumer.request().with_server_assignor(Some(assignor.into())));
        consumer.obey(&response);
        assert_eq!(groups.group().epoch, epoch, "{assignor}");
    }
}

#[test]
fn a_group_has_no_more_members_than_it_may() {
    let settings = GroupSettings { group_consumer_max_size: 1, ..GroupSettings::default() };
    let mut groups = groups_with(settings, &[("a", 2)]);
    let mut one = Consumer::new("1", &["a"]);
    one.join(&mut groups);
    let text = "The consumer group has reached its maximum capacity of 1 members.";
    assert_eq!(groups.refusal(Consumer::new("2", &["a"]).full_request()), (81, text.into()));
    one.join(&mut groups);
}

#[test]
fn the_order_of_the_configured_assignors_decides_a_tied_vote() {
    for order in [["uniform", "range"], ["range", "uniform"]] {
        let settings =
            GroupSettings { group_consumer_assignors: order.map(Into::into).into(), ..GroupSettings::default() };
        let mut groups = groups_with(settings, &[("a", 2)]);
        for name in ["range", "uniform"] {
            Consumer { assignor: Some(name.into()), ..Consumer::new(name, &["a"]) }.join(&mut groups);
        }
        assert_eq!(super::target::assignor(groups.group(), &groups.settings).name(), order[0]);
    }
}

#[test]
fn most_members_choose_the_assignor_and_it_must_be_one_of_the_brokers() {
    let mut groups = groups(&[("a", 2), ("b", 2)]);
    let mut consumer = Consumer { assignor: Some("range".into()), ..Consumer::new("1", &["a", "b"]) };
    consumer.join(&mut groups);
    groups.advance(1_000);
    let mut other = Consumer { assignor: Some("range".into()), ..Consumer::new("2", &["a", "b"]) };
    other.join(&mut groups);
    let mut consumers = [consumer, other];
    settle(&mut groups, &mut consumers);
    assert_eq!(consumers[0].owns(&groups), ["a-0", "b-0"]);
    let unknown = Consumer { assignor: Some("sticky".into()), ..Consumer::new("3", &["a"]) };
    let text = "ServerAssignor sticky is not supported. Supported assignors: uniform, range.";
    assert_eq!(groups.refusal(unknown.full_request()), (112, text.into()));
}

#[test]
fn a_new_coordinator_knows_what_the_old_one_wrote_and_begins_sessions_anew() {
    let mut groups = groups(&[("a", 2), ("b", 1)]);
    let mut consumers = [Consumer::new("1", &["a"]).with_regex("b.*"), Consumer::new("2", &["a"])];
    for consumer in &mut consumers {
        consumer.join(&mut groups);
    }
    settle(&mut groups, &mut consumers);
    groups.advance(40_000);
    let before = groups.group().facts();
    groups.reload();
    assert_eq!(groups.group().facts(), before);
    groups.advance(44_999);
    assert_eq!(groups.beat(consumers[0].request()).error_code, 0);
    groups.advance(1);
    assert_eq!(groups.beat(consumers[1].request()).error_code, 25);
}

#[test]
fn a_target_assignment_is_the_same_in_whatever_order_its_record_has_the_partitions() {
    use crate::group::record::{GroupRecord, TopicPartitions};

    let topic = TopicPartitions { partitions: vec![16, 1, 16, 2], ..TopicPartitions::default() };
    let (topic_id, value) = (topic.topic_id, Some(vec![topic]));
    let mut group = super::ConsumerGroup::default();
    group.apply(&GroupRecord::ConsumerGroupTargetAssignmentMember { group: "group".into(), member: "1".into(), value });
    assert_eq!(group.target_assignment("1").unwrap().get(&topic_id), Some(&vec![1, 2, 16]));
}

#[test]
fn describes_members_with_what_they_own_and_what_they_are_to_own() {
    let mut groups = groups(&[("a", 2)]);
    let (mut one, mut two) = (Consumer::new("1", &["a"]), Consumer::new("2", &["a"]));
    one.join(&mut groups);
    groups.advance(1_000);
    two.join(&mut groups);
    one.beat(&mut groups);
    let GroupReply::DescribeConsumerGroup(group) =
        groups.call(GroupRequest::DescribeConsumerGroup { group: "group".into() })
    else {
        panic!("another answer")
    };
    assert_eq!((&*group.group_state, &*group.assignor_name), ("Reconciling", "uniform"));
    assert_eq!((group.group_epoch, group.assignment_epoch, group.members.len()), (3, 3, 2));
    let member = &group.members[0];
    assert_eq!((&*member.member_id, member.member_epoch, member.member_type), ("1", 2, 1));
    assert_eq!((&*member.client_id, &*member.client_host), ("client", "/127.0.0.1"));
    assert_eq!(member.assignment.topic_partitions[0].partitions.len(), 2, "with what it has yet to give back");
    assert_eq!(member.target_assignment.topic_partitions[0].partitions.len(), 1);
    assert_eq!(&*member.target_assignment.topic_partitions[0].topic_name.0, "a");

    let GroupReply::DescribeConsumerGroup(unknown) =
        groups.call(GroupRequest::DescribeConsumerGroup { group: "x".into() })
    else {
        panic!("another answer")
    };
    assert_eq!((unknown.error_code, unknown.error_message.as_deref()), (69, Some("Group x not found.")));
}

#[test]
fn offsets_without_members_are_no_consumer_group() {
    let mut groups = groups(&[("a", 1)]);
    groups.commit_simply("group", "a", 0, 7);
    let text = "Group group is not a consumer group.";
    let GroupReply::DescribeConsumerGroup(described) =
        groups.call(GroupRequest::DescribeConsumerGroup { group: "group".into() })
    else {
        panic!("another answer")
    };
    assert_eq!((described.error_code, described.error_message.as_deref()), (69, Some(text)));
    let request = Consumer::new("1", &["a"]).full_request();
    for epoch in [1, -1] {
        assert_eq!(groups.refusal(request.clone().with_member_epoch(epoch)), (69, text.into()));
    }
}

#[test]
fn requests_that_make_no_sense_are_refused_in_kafkas_words() {
    let mut groups = groups(&[("a", 1)]);
    let joining = Consumer::new("1", &["a"]).full_request();
    let blank = Some(" ".into());
    for (request, text) in [
        (joining.clone().with_member_id("".into()), "MemberId can't be empty."),
        (joining.clone().with_instance_id(blank.clone()), "InstanceId can't be empty."),
        (joining.clone().with_rack_id(blank), "RackId can't be empty."),
        (joining.clone().with_rebalance_timeout_ms(-1), "RebalanceTimeoutMs must be provided in first request."),
        (joining.clone().with_topic_partitions(None), "TopicPartitions must be empty when (re-)joining."),
        (
            joining.clone().with_subscribed_topic_names(None),
            "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
        ),
        (joining.clone().with_member_epoch(-2), "InstanceId can't be null."),
        (joining.clone().with_member_epoch(-3), "MemberEpoch is invalid."),
    ] {
        assert_eq!(groups.refusal(request), (42, text.into()));
    }
    let beat = joining.clone().with_member_epoch(1);
    assert_eq!(groups.refusal(beat), (69, "Consumer group group not found.".into()));
    assert_eq!(groups.refusal(joining.with_member_epoch(-1)), (69, "Group group not found.".into()));
    assert!(groups.log.is_empty());
}

#[test]
fn a_member_of_version_0_may_get_its_id_from_the_coordinator() {
    let mut groups = groups(&[("a", 1)]);
    let response = groups.beat_as(0, Consumer::new("", &["a"]).full_request());
    assert_eq!((response.error_code, response.member_id.map(|id| id.len())), (0, Some(22)));
}
