mod copy;
mod model;

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::share_group_heartbeat_response::Assignment;
use kafka_protocol::messages::{GroupId, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicName};
use milena_protocol::TopicIdPartition;
use proptest::prelude::*;

use super::assignor::{MemberSpec, PartitionSet, assign};
use super::*;
use crate::group::request::{GroupReply, GroupRequest, Initialization, ShareStateRequest, ShareStateStep};
use crate::group::settings::GroupSettings;
use crate::group::test_support::{Groups, LATE_MEMBERS, Member, at_once, check_fencing_of_many, topic_id};
use crate::group::text::to_str_bytes;
use crate::test_support::{LogEntry, client};

/// What a share consumer remembers.
#[derive(Clone, Debug, Default)]
struct Consumer {
    id: String,
    epoch: i32,
    topics: Vec<&'static str>,
    assigned: PartitionSet,
}

impl Consumer {
    fn new(id: &str, topics: &[&'static str]) -> Self {
        Self { id: id.into(), topics: topics.to_vec(), ..Self::default() }
    }

    fn request(&self) -> ShareGroupHeartbeatRequest {
        let topics = self.topics.iter().map(|topic| TopicName(to_str_bytes(topic))).collect();
        ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(to_str_bytes("group")))
            .with_member_id(to_str_bytes(&self.id))
            .with_member_epoch(self.epoch)
            .with_subscribed_topic_names((self.epoch == 0).then_some(topics))
    }

    /// After an error or a leave, the next heartbeat joins.
    fn beat(&mut self, groups: &mut Groups) -> ShareGroupHeartbeatResponse {
        let response = send(groups, self.request());
        self.epoch = response.member_epoch.max(0);
        if let Some(assignment) = &response.assignment {
            self.assigned = assigned_by(assignment);
        }
        response
    }

    fn leave(&mut self, groups: &mut Groups) {
        self.epoch = -1;
        self.beat(groups);
    }
}

fn assigned_by(assignment: &Assignment) -> PartitionSet {
    let topics = assignment.topic_partitions.iter();
    topics.flat_map(|it| it.partitions.iter().map(|index| TopicIdPartition::new(it.topic_id, *index))).collect()
}

fn send(groups: &mut Groups, request: ShareGroupHeartbeatRequest) -> ShareGroupHeartbeatResponse {
    match groups.call(GroupRequest::ShareGroupHeartbeat { client: client("client", 1), request }) {
        GroupReply::ShareGroupHeartbeat(response) => response,
        other => panic!("{other:?}"),
    }
}

fn call(groups: &mut Groups, request: ShareStateRequest) -> Result<ShareStateStep, ResponseError> {
    match groups.call(GroupRequest::ShareState { group: "group".into(), request }) {
        GroupReply::ShareState(step) => step.map_err(|(error, _)| error),
        other => panic!("{other:?}"),
    }
}

/// The share coordinator does all that was asked of it. Returns the start offsets.
fn initialize(groups: &mut Groups) -> Vec<i64> {
    let mut all = Vec::new();
    for Initialization { start_offsets, heartbeat_at, .. } in std::mem::take(&mut groups.effects) {
        let done = start_offsets.keys().copied().collect();
        let _ = call(groups, ShareStateRequest::Initialized { heartbeat_at, done, failed: Vec::new() });
        all.extend(start_offsets.into_values());
    }
    all
}

/// The share coordinator fails the newest attempt.
fn fail(groups: &mut Groups) {
    let Initialization { start_offsets, heartbeat_at, .. } = groups.effects.pop().unwrap();
    let failed = start_offsets.into_keys().collect();
    call(groups, ShareStateRequest::Initialized { heartbeat_at, done: Vec::new(), failed }).unwrap();
}

fn groups(topics: &[(&str, i32)]) -> Groups {
    let mut groups = Groups::new(GroupSettings { share: at_once(), ..GroupSettings::default() });
    groups.set_topics(topics);
    groups
}

fn group(groups: &Groups) -> Option<&ShareGroup> {
    groups.shard.groups.get("group").and_then(ShareGroup::of)
}

fn partitions(topic: &str, count: i32) -> PartitionSet {
    (0..count).map(|index| TopicIdPartition::new(topic_id(topic), index)).collect()
}

/// A group whose one member has the two partitions of "a".
fn reading() -> (Groups, Consumer) {
    let (mut groups, mut consumer) = (groups(&[("a", 2)]), Consumer::new("1", &["a"]));
    consumer.beat(&mut groups);
    initialize(&mut groups);
    consumer.beat(&mut groups);
    (groups, consumer)
}

fn delete_group(groups: &mut Groups) -> GroupReply {
    groups.call(GroupRequest::DeleteGroup { group: "group".into() })
}

#[test]
fn a_partition_is_assigned_only_after_its_state_is_initialized() {
    let (mut groups, mut consumer) = (groups(&[("a", 2)]), Consumer::new("1", &["a"]));
    assert_eq!(consumer.beat(&mut groups).member_epoch, 2);
    assert_eq!((consumer.beat(&mut groups).assignment, consumer.assigned.len()), (None, 0));
    assert_eq!(groups.effects.iter().map(|it| it.state_epoch).collect::<Vec<_>>(), [2]);

    assert_eq!(initialize(&mut groups), [-1, -1]);
    consumer.beat(&mut groups);
    assert_eq!((consumer.epoch, &consumer.assigned), (3, &partitions("a", 2)));

    let records = groups.log.len();
    groups.reload();
    assert_eq!((consumer.beat(&mut groups).assignment, consumer.epoch, groups.log.len()), (None, 3, records));

    // A member that takes its assignment causes no new comparison with the topics.
    Consumer::new("2", &["a"]).beat(&mut groups);
    consumer.beat(&mut groups);
    assert_eq!((consumer.assigned.len(), group(&groups).unwrap().checked), (1, Some(groups.image.offset)));
}

/// The epochs that Kafka's ShareGroupHeartbeatRequestTest expects with the default interval.
#[test]
fn changes_within_the_assignment_interval_share_one_epoch() {
    let (mut groups, mut consumer) = (Groups::new(GroupSettings::default()), Consumer::new("1", &["a", "b"]));
    consumer.beat(&mut groups);
    groups.set_topics(&[("a", 2), ("b", 1)]);
    assert_eq!(consumer.beat(&mut groups).member_epoch, 2);
    initialize(&mut groups);
    groups.advance(1_000);
    assert_eq!((consumer.beat(&mut groups).member_epoch, consumer.assigned.len()), (3, 3));

    groups.set_topics(&[("b", 1)]);
    assert_eq!((consumer.beat(&mut groups).member_epoch, &consumer.assigned), (3, &partitions("b", 1)));
    groups.advance(1_000);
    assert_eq!(consumer.beat(&mut groups).member_epoch, 4);
}

/// A late heartbeat took the new assignment. The consumer then got the new epoch without it, and a partition had no reader.
#[test]
fn a_heartbeat_with_the_previous_epoch_gets_the_assignment() {
    let (mut groups, mut consumer) = reading();
    groups.set_topics(&[("a", 3)]);
    consumer.beat(&mut groups);
    initialize(&mut groups);
    send(&mut groups, consumer.request());
    consumer.beat(&mut groups);
    assert_eq!(consumer.assigned, partitions("a", 3));
}

/// A late heartbeat took the news of a deleted topic, and the consumer kept its partitions.
#[test]
fn an_assignment_that_changes_within_an_epoch_is_repeated_with_the_next_epoch() {
    let (mut groups, mut consumer) = reading();
    groups.settings.share = GroupSettings::default().share;
    groups.set_topics(&[]);
    assert_eq!(send(&mut groups, consumer.request()).member_epoch, consumer.epoch);
    groups.reload();
    groups.advance(1_000);
    consumer.beat(&mut groups);
    assert!(consumer.assigned.is_empty());
}

/// The consumer does not repeat its subscription, so it went on reading its former topic.
#[test]
fn a_consumer_is_fenced_after_a_late_heartbeat_has_changed_its_subscription() {
    for is_join in [false, true] {
        let (mut groups, mut consumer) = reading();
        groups.settings.share = GroupSettings::default().share;
        let late = Consumer::new("1", &["b"]).request().with_member_epoch(if is_join { 0 } else { consumer.epoch });
        // The heartbeat could also be the consumer's newest one, so its retry must succeed.
        assert_eq!([late.clone(), late].map(|request| send(&mut groups, request).error_code), [0, 0]);

        groups.reload();
        assert_eq!(consumer.beat(&mut groups).error_code, ResponseError::FencedMemberEpoch.code());
        consumer.beat(&mut groups);
        assert_eq!(consumer.assigned, partitions("a", 2));
    }
}

/// The clock was set back by an hour, and the partitions of a member that left had no reader for that hour.
#[test]
fn an_assignment_from_the_future_delays_no_other() {
    let (mut groups, mut consumer) = (Groups::new(GroupSettings::default()), Consumer::new("1", &["a"]));
    groups.advance(3_600_000);
    consumer.beat(&mut groups);
    groups.now = 0;
    groups.set_topics(&[("a", 2)]);
    consumer.beat(&mut groups);
    initialize(&mut groups);
    groups.advance(1_000);
    consumer.beat(&mut groups);
    assert_eq!(consumer.assigned, partitions("a", 2));
}

/// KAFKA-20742: added partitions began at `latest`, and the records before the first fetch were skipped.
#[test]
fn partitions_that_are_added_to_a_known_topic_start_at_zero() {
    let (mut groups, mut consumer) = reading();
    groups.set_topics(&[("a", 4)]);
    consumer.beat(&mut groups);
    assert_eq!(initialize(&mut groups), [0, 0]);

    consumer.leave(&mut groups);
    groups.set_topics(&[("a", 5), ("b", 1)]);
    groups.reload();
    Consumer::new("2", &["a", "b"]).beat(&mut groups);
    assert_eq!(initialize(&mut groups), [0, -1]);
}

#[test]
fn an_initialization_is_repeated_after_a_failure_at_once_and_after_silence_later() {
    let (mut groups, mut consumer) = (groups(&[("a", 1)]), Consumer::new("1", &["a"]));
    let mut initializes = |groups: &mut Groups, after_ms| {
        groups.advance(after_ms);
        groups.effects.clear();
        consumer.beat(groups);
        !groups.effects.is_empty()
    };
    assert_eq!(
        [initializes(&mut groups, 0), initializes(&mut groups, 29_999), initializes(&mut groups, 1)],
        [true, false, true]
    );
    groups.reload();
    assert_eq!([initializes(&mut groups, 29_999), initializes(&mut groups, 1)], [false, true]);

    fail(&mut groups);
    assert!(initializes(&mut groups, 0));
}

/// Members read after the first attempt. The second one then reset the state, and accepted records came again.
#[test]
fn only_the_newest_initialization_counts_and_it_gets_twice_the_time() {
    let (mut groups, mut consumer) = (groups(&[("a", 1)]), Consumer::new("1", &["a"]));
    let initialized = |groups: &mut Groups| call(groups, ShareStateRequest::List).unwrap();
    consumer.beat(&mut groups);
    groups.advance(30_000);
    consumer.beat(&mut groups);
    let second = groups.effects.pop().unwrap();
    assert_eq!(initialize(&mut groups), [-1]);
    assert_eq!(initialized(&mut groups), ShareStateStep::Partitions(Vec::new()));

    for _ in 0..2 {
        groups.advance(29_999);
        consumer.beat(&mut groups);
    }
    groups.effects.push(second);
    assert_eq!(initialize(&mut groups), [-1]);
    assert_eq!(initialized(&mut groups), ShareStateStep::Partitions(vec![TopicIdPartition::new(topic_id("a"), 0)]));
}

#[test]
fn heartbeats_are_refused_in_kafkas_words() {
    let (mut groups, consumer) = reading();
    groups.settings.group_share_max_size = 1;
    groups.submit(Member { group: "classic".into(), ..Member::new("", &[]).with_version(3) }.join());
    let (known, joining) = (consumer.request(), Consumer::new("2", &["a"]).request());
    let named = |request: &ShareGroupHeartbeatRequest, name| request.clone().with_group_id(GroupId(to_str_bytes(name)));
    for (request, code, message) in [
        (known.clone().with_member_id(to_str_bytes(" ")), 42, "MemberId can't be empty."),
        (known.clone().with_member_epoch(0), 42, "SubscribedTopicNames must be set in first request."),
        (known.clone().with_member_epoch(-2), 42, "MemberEpoch is invalid."),
        (named(&known, "x"), 69, "Share group x not found."),
        (named(&known, "x").with_member_epoch(-1), 69, "Group x not found."),
        (named(&joining, "classic"), 69, "Group classic is not a share group."),
        (joining.clone(), 81, "The share group has reached its maximum capacity of 1 members."),
        (joining.with_member_epoch(-1), 25, "Member 2 is not a member of group group."),
        (known.clone().with_member_epoch(4), 110, "The share group member has a greater member epoch (4)"),
        (known.clone().with_member_epoch(1), 110, "does not match the previous member epoch (2)."),
    ] {
        let response = send(&mut groups, request);
        assert!(
            response.error_code == code && response.error_message.as_ref().unwrap().contains(message),
            "{response:?}"
        );
    }
    assert_eq!(send(&mut groups, known.with_member_epoch(2)).member_epoch, 3);
}

#[test]
fn the_target_assignment_of_an_empty_group_has_the_groups_epoch_and_no_time() {
    let (mut groups, mut consumer) = reading();
    consumer.leave(&mut groups);
    let group = group(&groups).unwrap();
    assert_eq!((group.target_epoch.assignment_epoch, group.target_epoch.assignment_timestamp), (group.epoch.epoch, 0));
}

#[test]
fn a_silent_member_is_fenced_and_the_group_never_expires() {
    let (mut groups, mut consumer) = reading();
    groups.set_config("share.session.timeout.ms", "50000");
    consumer.beat(&mut groups);
    groups.advance(49_999);
    assert_eq!(group(&groups).unwrap().state_name(), "Stable");
    groups.advance(1);
    assert_eq!(group(&groups).unwrap().state_name(), "Empty");

    groups.advance(30 * 86_400_000);
    assert_eq!(groups.shard.summaries()[0].share_partitions.len(), 2);
    let ticket = groups.submit(Member::new("group", &["a"]).join());
    assert_eq!(groups.take_join(ticket).unwrap().error_code, ResponseError::InconsistentGroupProtocol.code());
}

#[test]
fn a_group_is_deleted_after_its_state_even_across_a_reload() {
    let (mut groups, mut consumer) = reading();
    assert_eq!(delete_group(&mut groups), GroupReply::DeleteGroup(Err(ResponseError::NonEmptyGroup)));
    consumer.leave(&mut groups);

    let first_step = GroupReply::DeleteShareStateFirst(partitions("a", 2).into_iter().collect());
    assert_eq!(delete_group(&mut groups), first_step);
    groups.reload();
    assert_eq!(delete_group(&mut groups), first_step);
    call(&mut groups, ShareStateRequest::Deleted([topic_id("a")].into())).unwrap();
    assert_eq!(delete_group(&mut groups), GroupReply::DeleteGroup(Ok(())));

    groups.compact();
    assert!(groups.records().iter().all(|it| matches!(it, GroupRecord::Share { entry, .. } if entry.is_tombstone())));
    assert!(group(&groups).is_none());
}

/// A deletion that overtook the new state would leave an assigned partition without any.
#[test]
fn a_member_that_joins_during_a_deletion_waits_for_its_end() {
    let (mut groups, mut consumer) = reading();
    let topics = || BTreeSet::from([topic_id("a"), topic_id("other")]);
    assert_eq!(call(&mut groups, ShareStateRequest::Delete(topics())), Err(ResponseError::NonEmptyGroup));
    consumer.leave(&mut groups);
    let step = call(&mut groups, ShareStateRequest::Delete(topics()));
    assert_eq!(step, Ok(ShareStateStep::Partitions(partitions("a", 2).into_iter().collect())));

    consumer.beat(&mut groups);
    assert!(groups.effects.is_empty() && consumer.assigned.is_empty());
    call(&mut groups, ShareStateRequest::Deleted(topics())).unwrap();
    consumer.beat(&mut groups);
    assert_eq!(initialize(&mut groups), [-1, -1]);
}

#[test]
fn start_offsets_can_be_set_before_the_first_member_joins() {
    let mut groups = groups(&[("a", 2)]);
    let alter = || ShareStateRequest::Alter(BTreeMap::from([(TopicIdPartition::new(topic_id("a"), 0), 7)]));
    let Ok(ShareStateStep::Initialize(step)) = call(&mut groups, alter()) else { panic!("refused") };
    groups.effects.push(step);
    assert_eq!(initialize(&mut groups), [7]);

    Consumer::new("1", &["a"]).beat(&mut groups);
    assert_eq!(initialize(&mut groups), [-1]);
    assert_eq!(call(&mut groups, alter()), Err(ResponseError::NonEmptyGroup));
    groups.set_topics(&[]);
    assert_eq!(call(&mut groups, ShareStateRequest::List), Ok(ShareStateStep::Partitions(Vec::new())));
}

/// They began at offset 0, although the group had `latest`.
#[test]
fn partitions_that_an_administrator_does_not_name_are_not_added_ones() {
    let (mut groups, mut consumer) = reading();
    consumer.leave(&mut groups);
    groups.set_topics(&[("a", 2), ("b", 3)]);
    let alter = ShareStateRequest::Alter(BTreeMap::from([(TopicIdPartition::new(topic_id("b"), 0), 7)]));
    let Ok(ShareStateStep::Initialize(step)) = call(&mut groups, alter) else { panic!("refused") };
    groups.effects.push(step);
    let mut start_offsets = initialize(&mut groups);

    Consumer::new("2", &["b"]).beat(&mut groups);
    start_offsets.extend(initialize(&mut groups));
    assert_eq!(start_offsets, [7, -1, -1]);
}

/// Sets the start offset of one partition of "a". Returns the state epoch.
fn reset(groups: &mut Groups, partition: i32) -> i32 {
    let alter = ShareStateRequest::Alter(BTreeMap::from([(TopicIdPartition::new(topic_id("a"), partition), 7)]));
    let Ok(ShareStateStep::Initialize(step)) = call(groups, alter) else { panic!("refused") };
    let state_epoch = step.state_epoch;
    groups.effects.push(step);
    initialize(groups);
    state_epoch
}

#[test]
fn an_added_partition_starts_at_zero_also_after_a_failed_attempt() {
    let (mut groups, mut consumer) = reading();
    consumer.leave(&mut groups);
    groups.set_topics(&[("a", 3)]);
    consumer.beat(&mut groups);
    fail(&mut groups);
    consumer.leave(&mut groups);

    groups.compact();
    groups.reload();
    groups.advance(30_000);
    Consumer::new("2", &["a"]).beat(&mut groups);
    assert_eq!(initialize(&mut groups), [0]);
}

#[test]
fn the_reset_of_one_added_partition_leaves_the_others_at_zero() {
    let (mut groups, mut consumer) = reading();
    consumer.leave(&mut groups);
    groups.set_topics(&[("a", 4)]);
    reset(&mut groups, 3);
    consumer.beat(&mut groups);
    assert_eq!(initialize(&mut groups), [0]);
}

/// They waited for 30 s, and then delivered their whole history.
#[test]
fn a_new_coordinator_initializes_unnamed_partitions_at_once_and_tells_them_from_added_ones() {
    let mut groups = groups(&[("a", 2)]);
    reset(&mut groups, 0);
    groups.set_topics(&[("a", 3)]);
    groups.reload();
    Consumer::new("1", &["a"]).beat(&mut groups);
    assert_eq!(initialize(&mut groups), [-1, 0]);
}

#[test]
fn each_reset_raises_the_state_epoch() {
    let mut groups = groups(&[("a", 1)]);
    assert_eq!([(); 3].map(|()| reset(&mut groups, 0)), [1, 2, 3]);
}

/// The share coordinator takes a reset with the state's own epoch for a late copy.
#[test]
fn a_reset_raises_the_state_epoch_after_a_failed_deletion() {
    let mut groups = groups(&[("a", 1)]);
    assert_eq!(reset(&mut groups, 0), 1);
    call(&mut groups, ShareStateRequest::Delete([topic_id("a")].into())).unwrap();
    assert_eq!(reset(&mut groups, 0), 2);
}

/// Its state epoch fenced the next group of this name.
#[test]
fn a_group_deletes_what_a_failed_initialization_may_have_left() {
    let (mut groups, mut consumer) = (groups(&[("a", 2)]), Consumer::new("1", &["a"]));
    consumer.beat(&mut groups);
    let all: Vec<_> = partitions("a", 2).into_iter().collect();
    fail(&mut groups);
    consumer.leave(&mut groups);
    assert_eq!(delete_group(&mut groups), GroupReply::DeleteShareStateFirst(all));
}

#[test]
fn a_full_coordinator_keeps_its_members_and_takes_no_large_one() {
    let (mut groups, mut consumer) = reading();
    groups.memory = 1 << 20;
    let names = (0..10_000).map(|index| TopicName(to_str_bytes(&index.to_string()))).collect();
    let large = Consumer::new("2", &[]).request().with_subscribed_topic_names(Some(names));
    assert_eq!(send(&mut groups, large).error_code, ResponseError::CoordinatorNotAvailable.code());
    groups.memory = 0;
    assert_eq!(consumer.beat(&mut groups).error_code, 0);
}

/// KAFKA-21117: compaction during a replay hid tombstones, and the tombstone of the group or the member was refused.
#[test]
fn a_replay_accepts_a_log_with_any_record_missing() {
    let (mut whole, mut consumer) = reading();
    consumer.leave(&mut whole);
    delete_group(&mut whole);
    call(&mut whole, ShareStateRequest::Deleted([topic_id("a")].into())).unwrap();
    delete_group(&mut whole);

    for hidden in 0..whole.log.len() {
        let mut groups = groups(&[("a", 2)]);
        groups.log =
            whole.log.iter().enumerate().filter(|(at, _)| *at != hidden).map(|(_, it)| LogEntry::clone(it)).collect();
        groups.reload();
        assert_eq!(group(&groups).is_some(), hidden == whole.log.len() - 1);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_assignor_covers_all_partitions_and_members(
        members in prop::collection::vec((1..8_u128, prop::collection::btree_set((0..3_u128, 0..9), 0..6)), 1..14),
        counts in prop::array::uniform3(1..7),
        is_homogeneous: bool,
    ) {
        let id = Uuid::from_u128;
        let assignable: PartitionSet = (0..3).flat_map(|at| (0..counts[at]).map(move |it| TopicIdPartition::new(id(at as u128), it))).collect();
        let spec = |(bits, previous): &(u128, BTreeSet<(u128, i32)>)| MemberSpec {
            topics: (0..3).filter(|topic| is_homogeneous || bits >> topic & 1 == 1).map(id).collect(),
            previous: previous.iter().map(|(topic, index)| TopicIdPartition::new(id(*topic), *index)).collect(),
        };
        let members: Vec<_> = members.iter().map(spec).collect();

        let assignment = assign(&members, &assignable);
        for (member, assigned) in members.iter().zip(&assignment) {
            prop_assert!(!assigned.is_empty() && assigned.iter().all(|it| member.topics.contains(&it.topic_id)));
            prop_assert!(!is_homogeneous || assigned.len() <= assignable.len() / members.len() + 2);
        }
        let wanted = assignable.iter().filter(|it| members.iter().any(|member| member.topics.contains(&it.topic_id)));
        prop_assert_eq!(assignment.iter().flatten().collect::<BTreeSet<_>>(), wanted.collect::<BTreeSet<_>>());

        let again = members.iter().zip(&assignment).map(|(it, had)| MemberSpec { previous: had.clone(), ..it.clone() });
        prop_assert_eq!(assign(&again.collect::<Vec<_>>(), &assignable), assignment);
    }
}

#[test]
fn late_members_are_fenced_a_hundred_at_a_time_with_the_records_of_single_ones() {
    check_fencing_of_many(|| {
        let mut groups = groups(&[("a", 2)]);
        groups.settings.share = GroupSettings::default().share;
        for id in 0..LATE_MEMBERS {
            assert_eq!(Consumer::new(&format!("{id:03}"), &["a"]).beat(&mut groups).error_code, 0);
        }
        groups
    });
}
