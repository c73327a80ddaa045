//! A model of a share group: Java's share consumers, and the broker that initializes the group's state.
//!
//! Members share partitions, so "one owner" does not apply. Source: `ShareHeartbeatRequestManager`, `ShareMembershipManager`.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError::{self, FencedMemberEpoch, UnknownMemberId};
use kafka_protocol::messages::TopicName;
use milena_metadata::image::{MetadataDelta, MetadataImage};
use milena_metadata::record::{Record, TopicRecord};
use milena_protocol::TopicIdPartition;
use uuid::Uuid;

use super::{Consumer, PartitionSet, ShareGroup, assigned_by, call, group};
use crate::group::GroupShard;
use crate::group::modern::{JOIN_EPOCH, LEAVE_EPOCH};
use crate::group::request::{GroupReply, GroupRequest, Initialization, ShareStateRequest, ShareStateStep};
use crate::group::settings::GroupSettings;
use crate::group::test_support::{Groups, partition};
use crate::group::text::to_str_bytes;
use crate::model::{Disconnected, Network, Schedule, enumerate, sample};
use crate::shard::Millis;
use crate::test_support::client;

/// The time between two heartbeats. It is shorter than the assignment interval of one second.
const ROUND_MS: Millis = 600;
/// The same while the group converges.
const CALM_ROUND_MS: Millis = 2_000;
const SESSION_TIMEOUT_MS: i32 = 6_000;
const INITIALIZE_RETRY_MS: i32 = 1_500;
/// The broker's number in the network.
const BROKER: usize = usize::MAX;

#[derive(Clone, Copy, Debug)]
enum Event {
    /// A consumer that is not a member joins with its old member id.
    Subscribe(usize, &'static [&'static str]),
    Unsubscribe(usize),
    /// A consumer crashes, and starts again with a new member id.
    Restart(usize),
    /// A consumer is silent for longer than its session timeout.
    Freeze(usize),
    /// A topic gets one more partition, or is created with one.
    Grow(&'static str),
    Delete(&'static str),
    /// A topic gets a new id, and one partition.
    Recreate(&'static str),
    /// All consumers crash. An administrator deletes the group's offsets, and the consumers start again.
    DeleteOffsets,
    /// The coordinator reloads from its compacted log.
    Compact,
}

/// What can happen to the broker's call to the share coordinator.
#[derive(Clone, Copy, Debug)]
enum CallFault {
    Lost,
    Failed,
    /// It ends in a later round.
    Slow,
}

/// A running share consumer. It is not a member while it has no topics.
#[derive(Debug, Default)]
struct JavaConsumer {
    beliefs: Consumer,
    /// The subscription of the last heartbeat. Each failure clears it.
    sent_topics: Option<Vec<&'static str>>,
    frozen_until: Millis,
}

impl JavaConsumer {
    fn new(id: usize, topics: &[&'static str]) -> Self {
        Self { beliefs: Consumer::new(&id.to_string(), topics), ..Self::default() }
    }

    fn heartbeat(&mut self) -> GroupRequest {
        let topics = &self.beliefs.topics;
        let is_new = self.sent_topics.replace(topics.clone()).as_ref() != Some(topics);
        let mut request = self.beliefs.request();
        if is_new {
            request.subscribed_topic_names = Some(topics.iter().map(|topic| TopicName(to_str_bytes(topic))).collect());
        }
        GroupRequest::ShareGroupHeartbeat { client: client("client", 1), request }
    }

    fn on_result(&mut self, result: Result<GroupReply, Disconnected>) {
        let Ok(GroupReply::ShareGroupHeartbeat(response)) = result else {
            self.sent_topics = None;
            return;
        };
        match ResponseError::try_from_code(response.error_code) {
            None => {
                self.beliefs.epoch = response.member_epoch;
                if let Some(assignment) = &response.assignment {
                    self.beliefs.assigned = assigned_by(assignment);
                }
            }
            Some(UnknownMemberId | FencedMemberEpoch) => self.forget_membership(),
            Some(_) => panic!("no needless death: {self:?} gets {response:?}"),
        }
    }

    fn forget_membership(&mut self) {
        self.beliefs.epoch = JOIN_EPOCH;
        self.beliefs.assigned.clear();
        self.sent_topics = None;
    }
}

struct Model {
    network: Network<GroupShard>,
    consumers: Vec<JavaConsumer>,
    /// The id and the partition count of each topic.
    topics: BTreeMap<&'static str, (Uuid, i32)>,
    /// The partitions that have state at the share coordinator.
    with_state: PartitionSet,
    /// The source of member ids and topic ids.
    last_id: usize,
}

impl Model {
    /// The topics "a" and "b" have one partition each.
    fn new(subscriptions: &[&[&'static str]]) -> Self {
        let mut settings =
            GroupSettings { group_share_initialize_retry_interval_ms: INITIALIZE_RETRY_MS, ..GroupSettings::default() };
        settings.share.session_timeout_ms.value = SESSION_TIMEOUT_MS;
        let mut model = Self {
            network: Network::new(Groups::new(settings), |groups, _| Some(stored_state(groups))),
            consumers: subscriptions.iter().enumerate().map(|(id, topics)| JavaConsumer::new(id, topics)).collect(),
            topics: BTreeMap::new(),
            with_state: PartitionSet::new(),
            last_id: subscriptions.len(),
        };
        model.grow("a");
        model.grow("b");
        model
    }

    /// Each member sends a heartbeat, unless it waits for a response. Then the broker calls the share coordinator.
    fn round(&mut self, schedule: &mut Schedule, time_ms: Millis) {
        for (index, consumer) in self.consumers.iter_mut().enumerate() {
            if consumer.beliefs.topics.is_empty() || self.network.coordinator.now < consumer.frozen_until {
                continue;
            }
            if !self.network.is_waiting(index) {
                self.network.send(schedule, index, consumer.heartbeat());
            }
            if let Some(result) = self.network.receive(schedule, index) {
                consumer.on_result(result);
            }
            assert!(
                consumer.beliefs.assigned.is_subset(&self.with_state),
                "{consumer:?} has a partition without state"
            );
        }

        for initialization in std::mem::take(&mut self.network.coordinator.effects) {
            self.initialize(schedule, initialization);
        }
        self.network.coordinator.advance(time_ms);
    }

    fn initialize(&mut self, schedule: &mut Schedule, initialization: Initialization) {
        let all: Vec<_> = initialization.start_offsets.keys().copied().collect();
        let (done, failed) = match schedule.fault(&[CallFault::Lost, CallFault::Failed, CallFault::Slow]) {
            None => (all, Vec::new()),
            Some(CallFault::Failed) => (Vec::new(), all),
            Some(CallFault::Lost) => return,
            Some(CallFault::Slow) => return self.network.coordinator.effects.push(initialization),
        };
        self.with_state.extend(&done);
        self.report(
            schedule,
            ShareStateRequest::Initialized { heartbeat_at: initialization.heartbeat_at, done, failed },
        );
    }

    /// The broker does not repeat a report that fails.
    fn report(&mut self, schedule: &mut Schedule, request: ShareStateRequest) {
        self.network.send(schedule, BROKER, GroupRequest::ShareState { group: "group".into(), request });
        self.network.disconnect(BROKER);
    }

    fn apply(&mut self, schedule: &mut Schedule, event: Event) {
        schedule.trace(|| format!("{event:?}"));
        match event {
            Event::Subscribe(index, topics) => self.consumers[index].beliefs.topics = topics.to_vec(),
            Event::Unsubscribe(index) => self.unsubscribe(schedule, index),
            Event::Restart(index) => self.restart(index),
            Event::Freeze(index) => {
                let session_ends = self.network.coordinator.now + Millis::from(SESSION_TIMEOUT_MS);
                self.consumers[index].frozen_until = session_ends + ROUND_MS;
            }
            Event::Grow(topic) => self.grow(topic),
            Event::Delete(topic) => {
                self.topics.remove(topic);
                self.publish();
            }
            Event::Recreate(topic) => {
                self.topics.remove(topic);
                self.grow(topic);
            }
            Event::DeleteOffsets => self.delete_offsets(schedule),
            Event::Compact => {
                let groups = &mut self.network.coordinator;
                let before = stored_state(groups);
                groups.compact();
                groups.reload();
                assert_eq!(stored_state(groups), before);
            }
        }
    }

    /// The consumer sends one heartbeat to leave, and ignores its result.
    fn unsubscribe(&mut self, schedule: &mut Schedule, index: usize) {
        let consumer = &mut self.consumers[index];
        if !std::mem::take(&mut consumer.beliefs.topics).is_empty() {
            consumer.beliefs.epoch = LEAVE_EPOCH;
            self.network.send(schedule, index, consumer.heartbeat());
            self.network.disconnect(index);
            consumer.forget_membership();
        }
    }

    fn restart(&mut self, index: usize) {
        self.last_id += 1;
        self.consumers[index] = JavaConsumer::new(self.last_id, &self.consumers[index].beliefs.topics);
        self.network.disconnect(index);
    }

    fn delete_offsets(&mut self, schedule: &mut Schedule) {
        for index in 0..self.consumers.len() {
            self.restart(index);
        }
        let groups = &mut self.network.coordinator;
        groups.advance(SESSION_TIMEOUT_MS.into());
        let request = ShareStateRequest::Delete(self.topics.values().map(|(id, _)| *id).collect());
        if let Ok(ShareStateStep::Partitions(deleted)) = call(groups, request) {
            self.with_state.retain(|partition| !deleted.contains(partition));
            self.report(schedule, ShareStateRequest::Deleted(deleted.iter().map(|it| it.topic_id).collect()));
        }
    }

    fn grow(&mut self, topic: &'static str) {
        self.last_id += 1;
        self.topics.entry(topic).or_insert((Uuid::from_u128(self.last_id as u128), 0)).1 += 1;
        self.publish();
    }

    fn publish(&mut self) {
        let mut records = Vec::new();
        for (&name, &(topic_id, count)) in &self.topics {
            records.push(Record::Topic(TopicRecord { name: name.into(), topic_id }));
            records.extend((0..count).map(|index| Record::Partition(partition(topic_id, index, vec![1]))));
        }
        let groups = &mut self.network.coordinator;
        let image = MetadataImage::from_records(&records, groups.image.offset + 1, 0);
        let delta = MetadataDelta::between(&groups.image, &image);
        groups.publish(image, &delta);
    }

    /// Runs rounds without faults until the group has been right for a whole session timeout.
    fn converge(&mut self, schedule: &mut Schedule) {
        // The wait for a lost initialization doubles each time, so it can be as long as the run so far.
        let mut wrong_at = self.network.coordinator.now;
        let deadline = 2 * wrong_at + 10 * Millis::from(SESSION_TIMEOUT_MS);
        while self.network.coordinator.now <= wrong_at + Millis::from(SESSION_TIMEOUT_MS) {
            schedule.calmly(|schedule| self.round(schedule, CALM_ROUND_MS));
            if let Err(problem) = self.check_owners() {
                wrong_at = self.network.coordinator.now;
                assert!(wrong_at < deadline, "an owner: {problem}: {:?}", self.consumers);
            }
        }
    }

    /// Compares what the consumers believe with their subscriptions.
    fn check_owners(&self) -> Result<(), &'static str> {
        let (mut all_subscribed, mut all_assigned) = (PartitionSet::new(), PartitionSet::new());
        for Consumer { topics, assigned, .. } in self.consumers.iter().map(|consumer| &consumer.beliefs) {
            let existing = topics.iter().filter_map(|topic| self.topics.get(topic));
            let subscribed: PartitionSet =
                existing.flat_map(|&(id, count)| (0..count).map(move |it| TopicIdPartition::new(id, it))).collect();
            if !assigned.is_subset(&subscribed) {
                return Err("a consumer keeps a partition that does not exist, or that it does not subscribe to");
            }
            if assigned.is_empty() && !subscribed.is_empty() {
                return Err("a consumer has no partition");
            }
            all_subscribed.extend(subscribed);
            all_assigned.extend(assigned);
        }
        if all_assigned != all_subscribed {
            return Err("a partition has no consumer");
        }

        let running = self.consumers.iter().filter(|consumer| !consumer.beliefs.topics.is_empty());
        let running: BTreeSet<&str> = running.map(|consumer| consumer.beliefs.id.as_str()).collect();
        let members = group(&self.network.coordinator).into_iter().flat_map(|group| group.members.keys());
        if running != members.map(|id| &**id).collect() {
            return Err("the members are not the running consumers");
        }
        Ok(())
    }
}

fn stored_state(groups: &Groups) -> String {
    group(groups).map(ShareGroup::facts).unwrap_or_default()
}

/// Starts a group, and lets the events of one step happen before each further round. Tries each single fault in them.
fn check_each_fault(subscriptions: &[&[&'static str]], steps: &[&[Event]]) {
    enumerate(1, |schedule| {
        let mut model = Model::new(subscriptions);
        for _ in 0..3 {
            schedule.calmly(|schedule| model.round(schedule, ROUND_MS));
        }
        for events in steps {
            for event in *events {
                model.apply(schedule, *event);
            }
            model.round(schedule, ROUND_MS);
        }
        model.converge(schedule);
    });
}

#[test]
fn a_new_group_survives_each_fault() {
    let (first, second) = (Event::Subscribe(0, &["a", "b"]), Event::Subscribe(1, &["a", "b"]));
    check_each_fault(&[&[], &[]], &[&[first], &[second], &[], &[]]);
}

#[test]
fn members_that_join_leave_and_restart_survive_each_fault() {
    let (both, join) = (&["a", "b"][..], Event::Subscribe(2, &["a", "b"]));
    check_each_fault(&[both, both, &[]], &[&[join], &[Event::Unsubscribe(0)], &[Event::Restart(1)], &[]]);
}

#[test]
fn changing_subscriptions_survive_each_fault() {
    let [to_a, to_b] = [Event::Subscribe(0, &["a"]), Event::Subscribe(0, &["b"])];
    check_each_fault(&[&["a"], &["a"]], &[&[to_b], &[to_a], &[Event::Unsubscribe(0), to_b], &[to_a]]);
}

#[test]
fn changing_topics_survive_each_fault() {
    let steps: [&[Event]; 5] = [&[Event::Grow("a")], &[Event::Recreate("a")], &[], &[Event::Delete("b")], &[]];
    check_each_fault(&[&["a"], &["a", "b"]], &steps);
}

#[test]
fn a_group_survives_random_faults_and_events() {
    let of_consumer = |index| {
        let subscriptions: [&[&str]; 3] = [&["a"], &["a", "b"], &["b", "c"]];
        let others = [Event::Unsubscribe(index), Event::Restart(index), Event::Freeze(index)];
        subscriptions.map(|topics| Event::Subscribe(index, topics)).into_iter().chain(others)
    };
    let of_topic = |topic| [Event::Grow(topic), Event::Delete(topic), Event::Recreate(topic)];
    let mut events = vec![Event::DeleteOffsets, Event::Compact];
    events.extend((0..3).flat_map(of_consumer).chain(["a", "b", "c"].into_iter().flat_map(of_topic)));

    // A fault matters most while the group changes. Later changes would repair its damage, so each phase must converge.
    let phases = [
        [Event::Subscribe(2, &["b", "c"]), Event::Grow("c"), Event::Subscribe(2, &["a"])],
        [Event::Unsubscribe(0), Event::Subscribe(0, &["a"]), Event::Subscribe(0, &["a", "b"])],
        [Event::Restart(1), Event::Grow("a"), Event::Recreate("b")],
    ];
    sample(64, |schedule| {
        let mut model = Model::new(&[&["a", "b"], &["a", "b"], &["a"]]);
        for phase in phases {
            for planned in phase.into_iter().flat_map(|event| [Some(event), None]) {
                for event in planned.into_iter().chain(schedule.fault(&events)) {
                    model.apply(schedule, event);
                }
                model.round(schedule, ROUND_MS);
            }
            model.converge(schedule);
        }
    });
}
