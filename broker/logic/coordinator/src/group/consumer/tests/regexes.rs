//! Subscriptions by regular expression.

use super::*;

#[test]
fn topics_that_match_come_with_a_later_heartbeat() {
    let mut groups = groups(&[("a-1", 1), ("a-2", 1), ("b", 1)]);
    let mut consumer = Consumer::new("1", &[]).with_regex("a-.*");
    consumer.join(&mut groups);
    assert_eq!((consumer.epoch, consumer.owned.len()), (1, 0));
    groups.advance(5_000);
    consumer.beat(&mut groups);
    assert_eq!((consumer.epoch, consumer.owns(&groups)), (2, vec!["a-1-0".to_owned(), "a-2-0".to_owned()]));
}

#[test]
fn new_topics_that_match_are_found_ten_seconds_after_the_last_search() {
    let mut groups = groups(&[("a-1", 1)]);
    let mut consumer = Consumer::new("1", &[]).with_regex("a-.*");
    consumer.join(&mut groups);
    groups.advance(5_000);
    consumer.beat(&mut groups);
    groups.set_topics(&[("a-1", 1), ("a-2", 1)]);
    groups.advance(5_000);
    consumer.beat(&mut groups);
    groups.advance(0);
    consumer.beat(&mut groups);
    assert_eq!(consumer.owned.len(), 1);
    groups.advance(1);
    consumer.beat(&mut groups);
    groups.advance(0);
    consumer.beat(&mut groups);
    assert_eq!(consumer.owned.len(), 2);
}

/// The clock was set back by an hour, and the group found no new topic for that hour.
#[test]
fn a_search_from_the_future_delays_no_other() {
    let mut groups = groups(&[("a-1", 1)]);
    let mut consumer = Consumer::new("1", &[]).with_regex("a-.*");
    groups.advance(3_600_000);
    consumer.join(&mut groups);
    groups.advance(5_000);
    consumer.beat(&mut groups);
    assert_eq!(consumer.owned.len(), 1);

    groups.now = 0;
    groups.set_topics(&[("a-1", 1), ("a-2", 1)]);
    for _ in 0..2 {
        consumer.beat(&mut groups);
        groups.advance(0);
    }
    assert_eq!(consumer.owned.len(), 2);
}

#[test]
fn an_expression_is_forgotten_with_its_last_subscriber() {
    let mut groups = groups(&[("a", 1), ("b", 1)]);
    let mut consumers = [Consumer::new("1", &[]).with_regex("a"), Consumer::new("2", &[]).with_regex("a|b")];
    for consumer in &mut consumers {
        consumer.join(&mut groups);
        groups.advance(11_000);
    }
    settle(&mut groups, &mut consumers);
    assert_eq!(groups.group().resolved_regexes().len(), 2);
    let [one, mut two] = consumers;
    two.leave(&mut groups);
    assert_eq!(groups.group().resolved_regexes().len(), 1);
    assert!(!groups.group().subscribes_to("b"));

    let mut consumers = [Consumer { regex: Some(String::new()), topics: vec!["b".into()], ..one }];
    let response = groups.beat(consumers[0].full_request());
    consumers[0].obey(&response);
    assert_eq!(groups.group().resolved_regexes().len(), 0);
    settle(&mut groups, &mut consumers);
    assert_eq!(consumers[0].owns(&groups), ["b-0"]);
}

#[test]
fn an_invalid_expression_is_refused_and_leaves_no_trace() {
    let mut groups = groups(&[("a", 1)]);
    let text = "SubscribedTopicRegex `[a` is not a valid regular expression: missing closing ].";
    let consumer = Consumer::new("1", &[]).with_regex("[a");
    assert_eq!(groups.refusal(consumer.full_request()), (128, text.into()));
    assert!(groups.log.is_empty());
}
