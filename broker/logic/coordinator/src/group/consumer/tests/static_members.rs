//! Members with a `group.instance.id`.

use super::*;

#[test]
fn a_static_member_that_was_away_gets_its_partitions_back_under_another_member_id() {
    let mut groups = groups(&[("a", 2)]);
    let mut consumers = [Consumer::new("1", &["a"]).with_instance_id("i"), Consumer::new("2", &["a"])];
    for consumer in &mut consumers {
        consumer.join(&mut groups);
    }
    settle(&mut groups, &mut consumers);
    let [one, two] = &mut consumers;
    let (epoch, owned) = (groups.group().epoch, one.owned.clone());
    assert_eq!(one.leave_temporarily(&mut groups).member_epoch, -2);
    two.beat(&mut groups);
    assert_eq!(two.owned.len(), 1, "nobody takes what it left");

    let mut again = Consumer::new("3", &["a"]).with_instance_id("i");
    again.join(&mut groups);
    assert_eq!((again.epoch, &again.owned, groups.group().epoch), (epoch, &owned, epoch));
    let text = "Static member 1 with instance id i was fenced by member 3.";
    let old = one.request().with_member_epoch(epoch);
    assert_eq!(groups.refusal(old), (82, text.into()));
}

#[test]
fn a_static_member_that_does_not_come_back_in_time_is_gone() {
    let mut groups = groups(&[("a", 2)]);
    let mut consumer = Consumer::new("1", &["a"]).with_instance_id("i");
    consumer.join(&mut groups);
    consumer.leave_temporarily(&mut groups);
    groups.advance(45_000);
    assert_eq!(groups.group().state_name(), "Empty");
}

#[test]
fn an_instance_id_belongs_to_one_member_until_that_leaves() {
    let mut groups = groups(&[("a", 2)]);
    let mut consumer = Consumer::new("1", &["a"]).with_instance_id("i");
    consumer.join(&mut groups);
    let other = Consumer::new("2", &["a"]).with_instance_id("i");
    let text = "Static member 2 with instance id i cannot join the group because the instance id is owned by 1 member.";
    assert_eq!(groups.refusal(other.full_request()), (111, text.into()));
    let unknown = consumer.clone().with_instance_id("j");
    assert_eq!(groups.refusal(unknown.request()), (25, "Instance id j is unknown.".into()));
    consumer.leave(&mut groups);
    other.clone().join(&mut groups);
}

#[test]
fn a_known_member_cannot_join_with_another_instance_id() {
    let mut groups = groups(&[("a", 2)]);
    Consumer::new("1", &["a"]).with_instance_id("i").join(&mut groups);
    Consumer::new("2", &["a"]).join(&mut groups);
    for (id, user) in [("1", "a static member with instance id i"), ("2", "a dynamic member")] {
        let (error, message) = groups.refusal(Consumer::new(id, &["a"]).with_instance_id("j").full_request());
        assert_eq!(error, 42);
        assert!(message.ends_with(&format!("the member id is already used by {user}.")), "{message}");
    }
}

#[test]
fn a_static_member_comes_back_to_a_full_group() {
    let settings = GroupSettings { group_consumer_max_size: 1, ..GroupSettings::default() };
    let mut groups = groups_with(settings, &[("a", 2)]);
    let mut consumer = Consumer::new("1", &["a"]).with_instance_id("i");
    consumer.join(&mut groups);
    consumer.leave_temporarily(&mut groups);
    assert_eq!(groups.refusal(Consumer::new("2", &["a"]).with_instance_id("j").full_request()).0, 81);
    let mut again = Consumer::new("3", &["a"]).with_instance_id("i");
    again.join(&mut groups);
    assert_eq!(again.owned.len(), 2);
}
