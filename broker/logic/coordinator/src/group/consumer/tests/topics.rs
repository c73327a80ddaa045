//! Topics come, grow and go; subscriptions and configurations change.

use super::*;

#[test]
fn new_partitions_topics_that_come_and_topics_that_go_are_seen_with_the_next_heartbeat() {
    let mut groups = groups(&[("a", 1)]);
    let mut consumers = [Consumer::new("1", &["a", "b"])];
    consumers[0].join(&mut groups);
    assert_eq!(consumers[0].owns(&groups), ["a-0"]);
    for (topics, owned) in [
        (&[("a", 2)][..], &["a-0", "a-1"][..]),
        (&[("a", 2), ("b", 1)], &["a-0", "a-1", "b-0"]),
        (&[("a", 2), ("b", 1), ("c", 1)], &["a-0", "a-1", "b-0"]),
        (&[("b", 1), ("c", 1)], &["b-0"]),
        (&[], &[]),
    ] {
        groups.set_topics(topics);
        settle(&mut groups, &mut consumers);
        assert_eq!(consumers[0].owns(&groups), owned);
    }
}

#[test]
fn a_topic_that_nobody_reads_does_not_make_a_group_rebalance() {
    let mut groups = groups(&[("a", 1)]);
    let mut consumer = Consumer::new("1", &["a"]);
    consumer.join(&mut groups);
    let records = groups.log.len();
    groups.set_topics(&[("a", 1), ("b", 1)]);
    groups.advance(5_000);
    consumer.beat(&mut groups);
    assert_eq!(groups.log.len(), records);
}

/// Each new topic visited every group of the broker.
#[test]
fn only_the_groups_that_read_a_topic_are_visited_for_it() {
    let mut groups = groups(&[("a", 1)]);
    for index in 0..30 {
        let request = Consumer::new("1", &["a", &format!("b{index}")]).full_request();
        groups.beat(request.with_group_id(crate::group::text::to_str_bytes(&format!("group-{index}")).into()));
    }
    let visited = ["a", "b", "b1", "c"].map(|topic| groups.shard.readers.of(topic).count());
    assert_eq!(visited, [30, 0, 1, 0]);
}

#[test]
fn a_member_gives_back_a_topic_as_soon_as_it_does_not_subscribe_to_it_any_more() {
    let mut groups = groups(&[("a", 1), ("b", 1)]);
    let mut consumer = Consumer::new("1", &["a", "b"]);
    consumer.join(&mut groups);
    consumer.topics = vec!["b".into()];
    // Too soon for a new target assignment.
    let response = groups.beat(consumer.full_request());
    consumer.obey(&response);
    assert_eq!((groups.group().assignment_epoch, consumer.owns(&groups)), (2, vec!["b-0".to_owned()]));
    let mut other = Consumer::new("2", &["a"]);
    other.join(&mut groups);
    let mut consumers = [consumer, other];
    settle(&mut groups, &mut consumers);
    assert_eq!(consumers.map(|consumer| consumer.owns(&groups)), [["b-0"], ["a-0"]]);
}

#[test]
fn a_group_has_its_own_timeouts_within_the_brokers_bounds() {
    let mut groups = groups(&[("a", 1)]);
    let mut consumer = Consumer::new("1", &["a"]);
    consumer.join(&mut groups);
    groups.set_config("consumer.heartbeat.interval.ms", "7000");
    assert_eq!(groups.beat(consumer.request()).heartbeat_interval_ms, 7_000);
    groups.set_config("consumer.heartbeat.interval.ms", "1");
    assert_eq!(groups.beat(consumer.request()).heartbeat_interval_ms, 5_000);
    groups.set_config("consumer.session.timeout.ms", "50000");
    groups.beat(consumer.request());
    groups.advance(49_999);
    assert_eq!(groups.group().state_name(), "Stable");
    groups.advance(1);
    assert_eq!(groups.group().state_name(), "Empty");
}
