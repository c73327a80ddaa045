//! Runs the clients of one group against a coordinator, and checks the properties of [`crate::model`].

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use uuid::Uuid;

use super::classic_client::ClassicClient;
use super::consumer_client::ConsumerClient;
use super::{Case, Event, Protocol, SESSION_TIMEOUT_MS, SUBSCRIPTIONS};
use crate::group::request::GroupRequest;
use crate::group::settings::{GroupSettings, MigrationPolicy};
use crate::group::test_support::{Groups, topic_id};
use crate::group::{Group, GroupShard};
use crate::model::{Network, Schedule};
use crate::shard::Millis;

/// The time in which each client polls once.
const ROUND_MS: Millis = 1_000;

#[derive(Debug)]
enum Client {
    Classic(Box<ClassicClient>),
    Consumer(Box<ConsumerClient>),
}

/// One instance of the application. A restart replaces its client.
#[derive(Debug)]
struct Instance {
    client: Option<Client>,
    protocol: Protocol,
    static_id: Option<String>,
    subscription: usize,
    paused_until: Millis,
    /// The coordinator cannot know what the client owns, until the group has settled. There are three causes: the
    /// client was removed, its own late request has arrived, or a topic that it knows only by name was created again.
    is_unaccounted: bool,
    /// The coordinator may take another member for the holder of its instance id.
    has_rival: bool,
}

pub(super) struct World {
    network: Network<GroupShard>,
    instances: Vec<Instance>,
    /// The partition count of the topic `a`, and how often it was created again.
    topic: (i32, u128),
    starts: usize,
    has_late_requests: bool,
}

impl World {
    /// A group in which the case's first members have settled.
    pub(super) fn new(schedule: &mut Schedule, case: &Case<'_>) -> Self {
        let mut settings = GroupSettings {
            group_initial_rebalance_delay_ms: 0,
            group_consumer_migration_policy: case.policy,
            ..GroupSettings::default()
        };
        settings.consumer.session_timeout_ms.value = SESSION_TIMEOUT_MS;
        let instance = |index| Instance {
            client: None,
            protocol: Protocol::Consumer,
            static_id: case.static_members.contains(&index).then(|| format!("instance-{index}")),
            subscription: case.subscription,
            paused_until: 0,
            is_unaccounted: false,
            has_rival: false,
        };
        let network = Network::new(Groups::new(settings), effect);
        let instances = (0..case.instances).map(instance).collect();
        let mut world = Self { network, instances, topic: (case.partitions, 0), starts: 0, has_late_requests: false };
        world.publish_topics();

        for (index, protocol) in case.members.iter().enumerate() {
            world.start(index, *protocol);
        }
        world.converge(schedule);
        world
    }

    /// Lets each client poll once. The schedule may choose one of `events` before each poll.
    pub(super) fn round(&mut self, schedule: &mut Schedule, events: &[Event]) {
        self.network.coordinator.advance(ROUND_MS);
        for index in 0..self.instances.len() {
            if self.instances[index].client.is_some() || index == 0 {
                if let Some(event) = schedule.fault(events) {
                    self.happen(schedule, event);
                }
                self.poll(schedule, index);
                self.check_one_owner();
            }
        }
    }

    pub(super) fn happen(&mut self, schedule: &mut Schedule, event: Event) {
        match event {
            Event::Start(index, protocol) => {
                self.stop(schedule, index);
                self.start(index, protocol);
            }
            Event::Stop(index) => self.stop(schedule, index),
            Event::Crash(index) => self.crash(index),
            Event::Pause(index) => {
                self.instances[index].paused_until =
                    self.network.coordinator.now + Millis::from(SESSION_TIMEOUT_MS) + 2_000;
            }
            Event::Subscribe(index, subscription) => {
                self.instances[index].subscription = subscription;
                match &mut self.instances[index].client {
                    Some(Client::Classic(client)) => client.subscribe(SUBSCRIPTIONS[subscription].topics),
                    Some(Client::Consumer(client)) => client.subscribe(SUBSCRIPTIONS[subscription]),
                    None => {}
                }
            }
            Event::Grow => {
                self.topic.0 += 1;
                self.publish_topics();
            }
            Event::Recreate => {
                self.topic = ((self.topic.0 - 1).max(1), self.topic.1 + 1);
                self.publish_topics();
                for instance in &mut self.instances {
                    instance.is_unaccounted |= matches!(instance.client, Some(Client::Classic(_)));
                }
            }
        }
    }

    /// Runs without faults until the group has settled.
    pub(super) fn converge(&mut self, schedule: &mut Schedule) {
        schedule.calmly(|schedule| {
            for _ in 0..90 {
                self.round(schedule, &[]);
                let is_stopped = self.instances.iter().all(|instance| instance.client.is_none());
                if self.is_settled() && (is_stopped || self.network.is_quiet()) {
                    return;
                }
            }
            panic!("an owner: the group does not settle: {}", self.describe());
        });
    }

    /// Checks that no timer removes a member of a settled group.
    pub(super) fn check_stays_settled(&mut self, schedule: &mut Schedule) {
        let members = self.member_ids();
        for _ in 0..3 {
            self.converge(schedule);
            self.network.coordinator.advance(Millis::from(SESSION_TIMEOUT_MS) / 2);
        }
        self.converge(schedule);
        // After a late JoinGroup, the group waits in vain for the member's SyncGroup.
        assert!(self.member_ids() == members || self.has_late_requests, "a member was removed: {}", self.describe());
    }

    fn start(&mut self, index: usize, protocol: Protocol) {
        self.starts += 1;
        let instance = &mut self.instances[index];
        let (subscription, instance_id) = (SUBSCRIPTIONS[instance.subscription], instance.static_id.clone());
        instance.protocol = protocol;
        instance.paused_until = 0;
        instance.client = Some(match protocol {
            Protocol::Classic(assignors) => {
                Client::Classic(Box::new(ClassicClient::new(assignors, subscription.topics, instance_id)))
            }
            Protocol::Consumer => {
                let id = format!("member-{}", self.starts);
                Client::Consumer(Box::new(ConsumerClient::new(&id, subscription, instance_id)))
            }
        });
    }

    /// Closes a client. A static member of the classic protocol does not leave the group.
    fn stop(&mut self, schedule: &mut Schedule, index: usize) {
        match &self.instances[index].client {
            Some(Client::Classic(client)) if client.member.instance_id.is_none() && !client.member.id.is_empty() => {
                self.network.send(schedule, index, client.member.leave());
            }
            Some(Client::Consumer(client)) => self.network.send(schedule, index, client.leave()),
            Some(Client::Classic(_)) | None => {}
        }
        self.crash(index);
    }

    fn crash(&mut self, index: usize) {
        self.instances[index].client = None;
        self.network.disconnect(index);
    }

    /// The client sends a request unless it waits for a response, and handles a response that has arrived.
    fn poll(&mut self, schedule: &mut Schedule, index: usize) {
        if self.network.coordinator.now < self.instances[index].paused_until {
            return;
        }
        if !self.network.is_waiting(index) {
            self.send(schedule, index);
        }

        let Some(result) = self.network.receive(schedule, index) else { return };
        let instance = &mut self.instances[index];
        let received = match instance.client.as_mut().unwrap() {
            Client::Classic(client) => client.receive(result, &self.network.coordinator.image),
            Client::Consumer(client) => client.receive(result),
        };
        if let Err(error) = received {
            let has_rival = std::mem::take(&mut instance.has_rival);
            let protocol = instance.protocol;
            let is_fenced = matches!(error, ResponseError::FencedInstanceId | ResponseError::UnreleasedInstanceId);
            assert!(is_fenced && has_rival, "no needless death: client {index} got {error:?}: {}", self.describe());
            self.start(index, protocol);
        }
    }

    fn send(&mut self, schedule: &mut Schedule, index: usize) {
        let request = match &mut self.instances[index].client {
            Some(Client::Classic(client)) => client.request(&self.network.coordinator.image),
            Some(Client::Consumer(client)) => client.request(),
            None => None,
        };
        let Some(request) = request else { return };
        self.network.send(schedule, index, request);

        for overtaken in std::mem::take(&mut self.network.overtaken) {
            self.instances[overtaken].is_unaccounted = true;
            self.instances[overtaken].has_rival = true;
            self.has_late_requests = true;
        }
        // The previous process of a static member has crashed, or its request to leave was lost.
        if let Some(Group::Consumer(group)) = self.network.coordinator.shard.groups.get("group")
            && let Instance { client: Some(Client::Consumer(client)), static_id: Some(id), has_rival, .. } =
                &mut self.instances[index]
        {
            *has_rival |= group.static_member(id).is_some_and(|(holder, _)| **holder != *client.member.id);
        }
    }

    fn publish_topics(&mut self) {
        let (partitions, recreations) = self.topic;
        let id =
            |name: &str| Uuid::from_u128(topic_id(name).as_u128() + if name == "a" { recreations << 64 } else { 0 });
        self.network.coordinator.set_topics_with_ids(&[("a", partitions), ("b", 1)], id);
    }

    fn check_one_owner(&mut self) {
        let members = self.member_ids();
        let mut owners = BTreeMap::new();
        for index in 0..self.instances.len() {
            let Some(client) = &self.instances[index].client else { continue };
            let (is_member, owned) = (members.contains(client.id()), self.owned(client));
            let instance = &mut self.instances[index];
            instance.is_unaccounted |= !is_member && !owned.is_empty();
            if instance.is_unaccounted {
                continue;
            }
            for partition in owned.into_iter().filter(|(topic, _)| topic != DELETED) {
                let other = owners.insert(partition.clone(), index);
                assert_eq!(other, None, "one owner: client {index} owns {partition:?}, too: {}", self.describe());
            }
        }
        if self.instances.iter().any(|instance| instance.is_unaccounted) && self.is_settled() && self.network.is_quiet()
        {
            self.instances.iter_mut().for_each(|instance| instance.is_unaccounted = false);
        }
    }

    /// Whether the group is stable, has exactly the running clients, and they own exactly their topics' partitions.
    fn is_settled(&self) -> bool {
        let coordinator = &self.network.coordinator;
        let (mut ids, mut owned, mut subscribed) = (BTreeSet::new(), Vec::new(), BTreeSet::new());
        for instance in &self.instances {
            let Some(client) = &instance.client else { continue };
            let (topics, partitions) = (SUBSCRIPTIONS[instance.subscription].topics, self.owned(client));
            let is_running = instance.paused_until <= coordinator.now;
            if !is_running || !client.is_idle() || partitions.iter().any(|(topic, _)| !topics.contains(&&**topic)) {
                return false;
            }
            ids.insert(client.id().to_owned());
            owned.extend(partitions);
            for topic in topics.iter().filter_map(|name| coordinator.image.topics.by_name(name)) {
                subscribed.extend(topic.partitions.keys().map(|partition| (topic.name.to_string(), *partition)));
            }
        }
        owned.sort();

        let Some(group) = coordinator.shard.groups.get("group") else { return ids.is_empty() };
        let is_all_classic =
            !self.instances.iter().any(|instance| matches!(instance.client, Some(Client::Consumer(_))));
        let must_be_classic =
            is_all_classic && coordinator.settings.group_consumer_migration_policy == MigrationPolicy::Bidirectional;
        let is_stable = group.state_name() == "Stable" && (matches!(group, Group::Classic(_)) || !must_be_classic);
        self.member_ids() == ids && (is_stable || ids.is_empty()) && owned.iter().eq(&subscribed)
    }

    /// The partitions that a client believes it owns, by topic name.
    fn owned(&self, client: &Client) -> Vec<(String, i32)> {
        let topics = &self.network.coordinator.image.topics;
        let name = |topic_id| topics.by_id(topic_id).map_or(DELETED, |topic| &topic.name).to_owned();
        match client {
            Client::Classic(client) => client.holding.owned.iter().cloned().collect(),
            Client::Consumer(client) => {
                client.holding.owned.iter().map(|id| (name(id.topic_id), id.partition)).collect()
            }
        }
    }

    fn member_ids(&self) -> BTreeSet<String> {
        match self.network.coordinator.shard.groups.get("group") {
            Some(Group::Classic(group)) => group.members().map(|member| member.member_id.to_string()).collect(),
            Some(Group::Consumer(group)) => group.members().keys().map(ToString::to_string).collect(),
            Some(Group::Share(_) | Group::Streams(_)) | None => BTreeSet::new(),
        }
    }

    fn describe(&self) -> String {
        format!("\n{:?}\n{:?}", self.network.coordinator.shard.groups.get("group"), self.instances)
    }
}

/// The name of a topic whose id no longer exists.
const DELETED: &str = "deleted";

impl Client {
    fn id(&self) -> &str {
        match self {
            Self::Classic(client) => &client.member.id,
            Self::Consumer(client) => &client.member.id,
        }
    }

    fn is_idle(&self) -> bool {
        match self {
            Self::Classic(client) => client.is_idle(),
            Self::Consumer(client) => client.is_idle(),
        }
    }
}

/// A repeated request changes no member of a consumer group, and adds no record to a classic group.
fn effect(groups: &Groups, request: &GroupRequest) -> Option<String> {
    // Nothing identifies a JoinGroup without a member id as a repetition.
    if matches!(request, GroupRequest::JoinGroup { request, .. } if request.member_id.is_empty()) {
        return None;
    }
    let Some(Group::Consumer(group)) = groups.shard.groups.get("group") else {
        return Some(groups.log.len().to_string());
    };
    let members = group.members().iter().map(|(id, member)| {
        let previous_epoch = (!member.is_classic()).then_some(member.previous_epoch);
        format!("{id} {:?}\n", (member.epoch, previous_epoch, &member.assigned, &member.pending_revocation))
    });
    Some(format!("{} {}", group.epoch, members.collect::<Vec<_>>().concat()))
}
