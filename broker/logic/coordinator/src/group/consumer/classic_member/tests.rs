//! Consumers of both protocols in one group, and groups that change theirs.

use bytes::Bytes;
use milena_protocol::TopicIdPartition;

use super::super::migration::to_consumer_protocol;
use super::super::test_client::{Consumer, Groups};
use super::test_client::{Classic, MEMBER_ID_REQUIRED, Phase, REBALANCE_IN_PROGRESS, UNKNOWN_MEMBER_ID};
use crate::group::record::GroupRecord;
use crate::group::request::{GroupReply, GroupRequest};
use crate::group::settings::{GroupSettings, MigrationPolicy};
use crate::group::test_support::{Member, topic_id};
use crate::test_support::client;

const ILLEGAL_GENERATION: i16 = 22;
const INCONSISTENT_GROUP_PROTOCOL: i16 = 23;
const GROUP_ID_NOT_FOUND: i16 = 69;
const FENCED_INSTANCE_ID: i16 = 82;

fn groups_with(policy: MigrationPolicy) -> Groups {
    let settings = GroupSettings {
        group_consumer_migration_policy: policy,
        consumer: crate::group::test_support::at_once(),
        ..GroupSettings::default()
    };
    let mut groups = Groups::new(settings);
    groups.set_topics(&[("a", 6)]);
    groups
}

fn groups() -> Groups {
    groups_with(MigrationPolicy::Bidirectional)
}

/// A stable classic group; its members share the partitions of topic `a`.
fn classic_group(groups: &mut Groups, count: usize) -> Vec<Classic> {
    classic_group_of(groups, vec![Classic::new(&["a"]); count])
}

fn classic_group_of(groups: &mut Groups, mut members: Vec<Classic>) -> Vec<Classic> {
    while members.iter().any(|member| member.phase != Phase::In) {
        groups.advance(1_000);
        for member in &mut members {
            member.poll(groups);
        }
    }
    members
}

/// Everybody beats until nobody has anything to do any more; then each partition has one owner.
fn settle(groups: &mut Groups, classic: &mut [Classic], consumers: &mut [Consumer]) {
    for _ in 0..10 {
        groups.advance(1_000);
        for member in &mut *classic {
            // A heartbeat, and to join and sync if that is the answer.
            (0..3).for_each(|_| member.poll(groups));
        }
        for consumer in &mut *consumers {
            consumer.beat(groups);
        }
    }
    assert_eq!(groups.group().state_name(), "Stable");
    let mut owned: Vec<_> = consumers.iter().flat_map(|consumer| consumer.owns(groups)).collect();
    owned.extend(classic.iter().flat_map(|member| member.owned.iter().map(|(topic, part)| format!("{topic}-{part}"))));
    owned.sort();
    assert_eq!(owned, ["a-0", "a-1", "a-2", "a-3", "a-4", "a-5"]);
}

/// Protocol and state of the group.
fn listed(groups: &mut Groups) -> (String, String) {
    let request = GroupRequest::ListGroups { client: client("admin", 5), states: vec![], types: vec![] };
    let GroupReply::ListGroups(listed) = groups.call(request) else { panic!() };
    (listed[0].group_type.to_string(), listed[0].group_state.to_string())
}

#[test]
fn a_classic_group_becomes_a_consumer_group_while_its_members_go_on() {
    let mut groups = groups();
    let mut classic = classic_group(&mut groups, 2);
    let mut consumer = Consumer::new("new", &["a"]);
    consumer.join(&mut groups);
    assert_eq!(groups.group().members().len(), 3);
    assert_eq!((consumer.epoch, consumer.owned.len()), (2, 0), "everything has an owner yet");
    assert_eq!(groups.heartbeat(&classic[0].member).error_code, REBALANCE_IN_PROGRESS);
    settle(&mut groups, &mut classic, std::slice::from_mut(&mut consumer));
    assert_eq!([classic[0].owned.len(), classic[1].owned.len(), consumer.owned.len()], [2, 2, 2]);
}

#[test]
fn a_partition_that_the_leader_assigned_twice_keeps_one_owner() {
    let mut groups = groups();
    let mut members = vec![Member::new("group", &["a"]); 2];
    let tickets: Vec<_> = members.iter_mut().map(|member| groups.begin_join(member)).collect();
    groups.advance(6_000);
    for (member, ticket) in members.iter_mut().zip(tickets) {
        member.joined(&groups.take_join(ticket).unwrap());
    }
    let part =
        to_consumer_protocol([TopicIdPartition::new(topic_id("a"), 0)].into_iter(), &Bytes::new(), &groups.image);
    let parts: Vec<_> = members.iter().map(|member| (member.id.as_str(), &part[..])).collect();
    groups.submit(members.iter().find(|member| member.leads).unwrap().sync(&parts));

    let mut consumer = Consumer::new("new", &["a"]);
    consumer.join(&mut groups);
    assert_eq!(groups.group().members().values().filter(|member| member.assigned.len() == 1).count(), 1);
    let mut classic: Vec<_> =
        members.into_iter().map(|member| Classic { member, phase: Phase::In, ..Classic::new(&["a"]) }).collect();
    settle(&mut groups, &mut classic, std::slice::from_mut(&mut consumer));
}

#[test]
fn a_member_that_lacks_the_last_chosen_assignor_does_not_prevent_the_upgrade() {
    let mut groups = groups();
    let mut first = Classic::new(&["a"]);
    first.member = first.member.with_protocols(&["range", "roundrobin"]);
    classic_group_of(&mut groups, vec![first]);
    groups.begin_join(&mut Member::new("group", &["a"]).with_protocols(&["roundrobin"]));
    Consumer::new("new", &["a"]).join(&mut groups);
    assert_eq!(groups.group().members().len(), 3);
}

#[test]
fn a_loaded_classic_member_keeps_its_own_session_timeout() {
    let mut groups = groups_with(MigrationPolicy::Upgrade);
    let mut classic = Classic::new(&["a"]);
    classic.member.session_timeout_ms = 120_000;
    classic_group_of(&mut groups, vec![classic]);
    Consumer::new("new", &["a"]).join(&mut groups);
    groups.reload();
    groups.advance(119_999);
    assert_eq!(groups.group().members().len(), 1);
    groups.advance(1);
    assert!(groups.group().is_empty());
}

#[test]
fn the_group_is_classic_again_when_the_last_consumer_of_the_new_protocol_leaves() {
    let mut groups = groups();
    let mut classic = classic_group(&mut groups, 2);
    let mut consumer = Consumer::new("new", &["a"]);
    consumer.join(&mut groups);
    settle(&mut groups, &mut classic, std::slice::from_mut(&mut consumer));
    let generation = classic[0].member.generation;

    assert_eq!(consumer.leave(&mut groups).error_code, 0);
    assert_eq!(listed(&mut groups), ("classic".into(), "PreparingRebalance".into()));
    assert_eq!(groups.heartbeat(&classic[0].member).error_code, REBALANCE_IN_PROGRESS);
    let tickets = [0, 1].map(|index: usize| groups.submit(classic[index].member.join()));
    for (member, ticket) in classic.iter_mut().zip(tickets) {
        member.member.joined(&groups.take_join(ticket).unwrap());
    }
    assert_eq!(classic[0].member.generation, generation + 1);
    assert_eq!(classic.iter().filter(|member| member.member.leads).count(), 1);
}

/// As a classic group the members were a single record that was larger than the log takes: the silent one stayed for ever, and kept its partitions.
#[test]
fn a_silent_consumer_goes_also_where_the_others_do_not_fit_into_one_record() {
    let mut groups = groups();
    let mut classic = classic_group(&mut groups, 3);
    let mut consumer = Consumer::new("new", &["a"]);
    consumer.join(&mut groups);
    settle(&mut groups, &mut classic, std::slice::from_mut(&mut consumer));
    groups.batch_bytes_max = 300;
    for _ in 0..8 {
        groups.advance(5_000);
        assert_eq!(groups.group().members().len(), 4);
        for member in &classic {
            groups.heartbeat(&member.member);
        }
    }
    groups.advance(5_000);
    assert_eq!(groups.group().members().len(), 3, "it is a consumer group still");
    groups.batch_bytes_max = usize::MAX;
    settle(&mut groups, &mut classic, &mut []);
}

#[test]
fn a_silent_consumer_leaves_a_classic_group_too() {
    let mut groups = groups();
    let mut classic = classic_group(&mut groups, 1);
    Consumer::new("new", &["a"]).join(&mut groups);
    for _ in 0..9 {
        groups.advance(5_000);
        if groups.heartbeat(&classic[0].member).error_code == REBALANCE_IN_PROGRESS
            && listed(&mut groups).0 == "consumer"
        {
            classic[0].join(&mut groups);
        }
    }
    assert_eq!(listed(&mut groups).0, "classic");
}

#[test]
fn members_of_the_classic_protocol_take_over_from_the_last_consumer_where_the_group_may_not_be_classic() {
    let mut groups = groups_with(MigrationPolicy::Upgrade);
    let mut classic = classic_group(&mut groups, 2);
    let mut consumer = Consumer::new("new", &["a"]);
    consumer.join(&mut groups);
    settle(&mut groups, &mut classic, std::slice::from_mut(&mut consumer));
    consumer.leave(&mut groups);
    settle(&mut groups, &mut classic, &mut []);
}

#[test]
fn the_policy_says_which_way_a_group_may_go() {
    let check = |policy, may_upgrade, may_join, may_downgrade| {
        let mut groups = groups_with(policy);
        classic_group(&mut groups, 1);
        let response = groups.beat(Consumer::new("new", &["a"]).full_request());
        assert_eq!(response.error_code == 0, may_upgrade, "{policy:?}");
        if !may_upgrade {
            let message = "Cannot upgrade classic group group to consumer group because online upgrade is disabled.";
            assert_eq!((response.error_code, response.error_message.as_deref()), (GROUP_ID_NOT_FOUND, Some(message)));
        }

        let mut groups = groups_with(policy);
        let mut consumer = Consumer::new("new", &["a"]);
        consumer.join(&mut groups);
        let mut member = Member::new("group", &["a"]);
        let ticket = groups.submit(member.join());
        let response = groups.take_join(ticket).unwrap();
        assert_eq!(response.error_code, if may_join { MEMBER_ID_REQUIRED } else { INCONSISTENT_GROUP_PROTOCOL });
        if may_join {
            member.id = response.member_id.to_string();
            groups.call(member.join());
            consumer.leave(&mut groups);
            assert_eq!(listed(&mut groups).0 == "classic", may_downgrade, "{policy:?}");
        }
    };
    check(MigrationPolicy::Bidirectional, true, true, true);
    check(MigrationPolicy::Upgrade, true, true, false);
    check(MigrationPolicy::Downgrade, false, true, true);
    check(MigrationPolicy::Disabled, false, false, false);
}

#[test]
fn who_waits_in_a_classic_group_is_told_to_join_again_when_it_is_upgraded() {
    let mut groups = groups();
    let mut member = Member::new("group", &["a"]);
    let ticket = groups.begin_join(&mut member);
    Consumer::new("new", &["a"]).join(&mut groups);
    assert_eq!(groups.take_join(ticket).unwrap().error_code, REBALANCE_IN_PROGRESS);
    let mut member = Classic { member, ..Classic::new(&["a"]) };
    member.join(&mut groups);
    assert_eq!(groups.group().members().len(), 2);
}

#[test]
fn only_groups_whose_assignments_the_coordinator_understands_are_upgraded() {
    let check = |form: &dyn Fn(&mut Groups), reason: &str| {
        let mut groups = groups();
        form(&mut groups);
        let (error, message) = groups.refusal(Consumer::new("new", &["a"]).full_request());
        assert_eq!(error, GROUP_ID_NOT_FOUND);
        assert!(message.contains(reason), "{message}");
        assert_eq!(listed(&mut groups), ("classic".into(), "Stable".into()));
    };
    let connect = || Member { protocol_type: "connect".into(), ..Member::new("group", &["a"]) };
    check(&|groups| groups.settle(&mut [connect()]), "does not use the consumer embedded protocol");
    check(&|groups| groups.settle(&mut [Member::new("group", &["a"])]), "protocol is malformed");
    for (assignor, user_data) in [("mine", Some(Bytes::from_static(b"state"))), ("stream", None)] {
        let member = Member::new("group", &["a"]).with_protocols(&[assignor]);
        let custom = Classic { member, user_data, ..Classic::new(&["a"]) };
        check(&|groups| _ = classic_group_of(groups, vec![custom.clone()]), "custom assignor");
    }
}

#[test]
fn a_classic_member_that_joins_gets_an_id_and_then_its_share_without_a_leader() {
    let mut groups = groups();
    let mut consumer = Consumer::new("new", &["a"]);
    consumer.join(&mut groups);
    let mut classic = Classic::new(&["a"]);
    let ticket = groups.submit(classic.member.join());
    let response = groups.take_join(ticket).unwrap();
    assert_eq!((response.error_code, response.member_id.len()), (MEMBER_ID_REQUIRED, 22));
    classic.member.id = response.member_id.to_string();
    let ticket = groups.submit(classic.member.join());
    let response = groups.take_join(ticket).unwrap();
    assert_eq!((response.error_code, response.generation_id, response.leader.as_str()), (0, 3, ""));
    assert_eq!(response.protocol_name.as_deref(), Some("range"));
    classic.member.joined(&response);
    settle(&mut groups, std::slice::from_mut(&mut classic), std::slice::from_mut(&mut consumer));
    assert_eq!(classic.owned.len(), 3);
}

#[test]
fn a_cooperative_member_reads_on_while_it_gives_partitions_back() {
    let mut groups = groups();
    let mut classic = Classic { is_cooperative: true, ..Classic::new(&["a"]) };
    let mut consumer = Consumer::new("old", &["a"]);
    consumer.join(&mut groups);
    classic.join(&mut groups);
    settle(&mut groups, std::slice::from_mut(&mut classic), std::slice::from_mut(&mut consumer));
    let before = classic.owned.clone();

    let mut another = Consumer::new("another", &["a"]);
    another.join(&mut groups);
    classic.join(&mut groups);
    assert_eq!(classic.owned.len(), 2, "it is told what it may keep");
    assert!(classic.owned.is_subset(&before));
    settle(&mut groups, std::slice::from_mut(&mut classic), &mut [consumer, another]);
}

#[test]
fn members_are_checked_before_they_are_served() {
    let mut groups = groups();
    let mut consumer = Consumer::new("new", &["a"]);
    consumer.join(&mut groups);
    let mut classic = Classic::new(&["a"]).with_instance_id("one");
    classic.join(&mut groups);

    let check = |groups: &mut Groups, expected, change: &dyn Fn(&mut Member)| {
        let mut member = classic.member.clone();
        change(&mut member);
        assert_eq!(groups.heartbeat(&member).error_code, expected);
        let ticket = groups.submit(member.sync(&[]));
        assert_eq!(groups.take_sync(ticket).unwrap().error_code, expected);
    };
    check(&mut groups, ILLEGAL_GENERATION, &|member| member.generation += 1);
    check(&mut groups, FENCED_INSTANCE_ID, &|member| member.id = "another".into());
    check(&mut groups, UNKNOWN_MEMBER_ID, &|member| member.instance_id = Some("two".into()));
    check(&mut groups, UNKNOWN_MEMBER_ID, &|member| (member.id, member.instance_id) = ("new".into(), None));
}

#[test]
fn a_static_consumer_that_comes_back_with_the_classic_protocol_takes_its_group_along() {
    let mut groups = groups();
    let mut consumer = Consumer::new("new", &["a"]).with_instance_id("one");
    consumer.join(&mut groups);
    consumer.leave_temporarily(&mut groups);

    let mut classic = Classic::new(&["a"]).with_instance_id("one");
    classic.join(&mut groups);
    assert_eq!(listed(&mut groups), ("classic".into(), "Stable".into()));
    assert_eq!(classic.owned.len(), 6);
    assert_eq!(groups.heartbeat(&classic.member).error_code, 0);
}

#[test]
fn a_classic_member_that_does_not_join_or_sync_in_time_is_fenced() {
    let mut groups = groups();
    let mut consumer = Consumer::new("new", &["a"]);
    consumer.join(&mut groups);
    let mut classic = Classic::new(&["a"]);
    classic.member.rebalance_timeout_ms = 8_000;
    for _ in 0..2 {
        let ticket = groups.submit(classic.member.join());
        let response = groups.take_join(ticket).unwrap();
        classic.member.id = response.member_id.to_string();
        classic.member.generation = response.generation_id;
    }
    let beats_on = |groups: &mut Groups, member: &Member| {
        (0..10).fold(0, |_, _| {
            groups.advance(1_000);
            groups.heartbeat(member).error_code
        })
    };
    assert_eq!(beats_on(&mut groups, &classic.member), UNKNOWN_MEMBER_ID, "it never synced");

    classic.member.id.clear();
    classic.join(&mut groups);
    settle(&mut groups, std::slice::from_mut(&mut classic), std::slice::from_mut(&mut consumer));
    Consumer::new("another", &["a"]).join(&mut groups);
    assert_eq!(groups.heartbeat(&classic.member).error_code, REBALANCE_IN_PROGRESS);
    assert_eq!(beats_on(&mut groups, &classic.member), UNKNOWN_MEMBER_ID, "it did not join again");
}

#[test]
fn a_mixed_group_survives_its_coordinator() {
    let mut groups = groups();
    let mut classic = classic_group(&mut groups, 2);
    let mut consumer = Consumer::new("new", &["a"]);
    consumer.join(&mut groups);
    groups.reload();
    settle(&mut groups, &mut classic, std::slice::from_mut(&mut consumer));
    consumer.leave(&mut groups);
    groups.reload();
    assert_eq!(listed(&mut groups), ("classic".into(), "PreparingRebalance".into()));
    let last = groups.records().into_iter().next_back();
    let Some(GroupRecord::GroupMetadata { value: Some(value), .. }) = last else { panic!("{last:?}") };
    assert!(value.members.iter().all(|member| !member.assignment.is_empty()));
}

#[test]
fn administrators_remove_static_members_of_either_protocol_by_their_instance_ids() {
    let mut groups = groups();
    Consumer::new("1", &["a"]).with_instance_id("one").join(&mut groups);
    Consumer::new("2", &["a"]).join(&mut groups);
    let named = |instance_id: &str| Member::new("group", &["a"]).with_instance_id(instance_id);
    let response = groups.leave(&named("one"));
    assert_eq!((response.error_code, response.members[0].error_code), (0, 0));
    assert_eq!(groups.leave(&named("one")).members[0].error_code, UNKNOWN_MEMBER_ID);
    assert_eq!(groups.group().members().len(), 1);
}

/// A classic group had no assignment yet when its static leader came back with the other protocol. Its subscription was the old one,
/// so nothing asked for an assignment, and nobody read anything.
#[test]
fn a_group_that_is_upgraded_during_a_rebalance_gets_an_assignment() {
    let mut groups = groups();
    let mut leader = Classic::new(&["a"]).with_instance_id("one");
    let mut other = Classic::new(&["a"]);
    leader.poll(&mut groups);
    other.poll(&mut groups);
    other.poll(&mut groups);
    groups.advance(6_000);
    other.poll(&mut groups);
    assert_eq!(listed(&mut groups), ("classic".into(), "CompletingRebalance".into()));
    let mut consumer = Consumer::new("new", &["a"]).with_instance_id("one");
    consumer.join(&mut groups);
    settle(&mut groups, std::slice::from_mut(&mut other), std::slice::from_mut(&mut consumer));
}

/// A static consumer came back with the classic protocol while another member still had partitions to give it: the new classic group
/// was stable at once, and both read them.
#[test]
fn a_group_that_is_downgraded_while_partitions_move_rebalances() {
    let mut groups = groups();
    classic_group(&mut groups, 1);
    let mut consumer = Consumer::new("new", &["a"]).with_instance_id("one");
    consumer.join(&mut groups);
    consumer.leave_temporarily(&mut groups);
    let mut classic = Classic::new(&["a"]).with_instance_id("one");
    classic.poll(&mut groups);
    assert_eq!(listed(&mut groups), ("classic".into(), "PreparingRebalance".into()));
}
