//! A consumer of the classic protocol as tests need it, with all that such a client does by itself: it joins, leads if it must, syncs,
//! beats, and begins again when it is told to.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition as AssignedPartition;
use kafka_protocol::messages::consumer_protocol_subscription::TopicPartition as OwnedPartition;
use kafka_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, JoinGroupResponse, SyncGroupResponse, TopicName,
};
use kafka_protocol::protocol::Encodable;
use milena_metadata::image::MetadataImage;

use super::super::test_client::Groups;
use crate::group::consumer_protocol::{assignment, assignment_bytes, subscribed_topics, subscription};
use crate::group::request::GroupRequest;
use crate::group::test_support::Member;
use crate::group::text::to_str_bytes;
use crate::shard::Ticket;

pub(super) const UNKNOWN_MEMBER_ID: i16 = 25;
pub(super) const REBALANCE_IN_PROGRESS: i16 = 27;
pub(super) const MEMBER_ID_REQUIRED: i16 = 79;

/// A client that reads what it was assigned.
#[derive(Clone, Debug)]
pub(super) struct Classic {
    pub(super) member: Member,
    pub(super) owned: BTreeSet<(String, i32)>,
    pub(super) phase: Phase,
    /// Whether it keeps its partitions while it joins again (KIP-429).
    pub(super) is_cooperative: bool,
    /// What its assignor adds to every assignment.
    pub(super) user_data: Option<Bytes>,
}

/// What a client does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Ask to join.
    Out,
    /// Wait for the answer.
    Joins(Ticket),
    /// Wait for the assignment.
    Syncs(Ticket),
    /// Read, and beat.
    In,
}

impl Classic {
    pub(super) fn new(topics: &[&str]) -> Self {
        Self {
            member: Member::new("group", topics),
            owned: BTreeSet::new(),
            phase: Phase::Out,
            is_cooperative: false,
            user_data: None,
        }
    }

    pub(super) fn with_instance_id(self, instance_id: &str) -> Self {
        Self { member: self.member.with_instance_id(instance_id), ..self }
    }

    /// One step, if there is one: a question, or what an answer asks for.
    pub(super) fn poll(&mut self, groups: &mut Groups) {
        match self.phase {
            Phase::Out => self.begin_join(groups),
            Phase::Joins(ticket) => {
                if let Some(response) = groups.take_join(ticket) {
                    self.end_join(groups, &response);
                }
            }
            Phase::Syncs(ticket) => {
                if let Some(response) = groups.take_sync(ticket) {
                    self.end_sync(&response);
                }
            }
            Phase::In => match groups.heartbeat(&self.member).error_code {
                0 => {}
                REBALANCE_IN_PROGRESS => self.begin_join(groups),
                error => self.give_up(error),
            },
        }
    }

    /// Joins, or joins again, where nobody has to wait.
    pub(super) fn join(&mut self, groups: &mut Groups) {
        self.phase = Phase::Out;
        let mut steps = 0..10;
        while self.phase != Phase::In {
            assert!(steps.next().is_some(), "{self:?} has to wait");
            self.poll(groups);
        }
    }

    fn begin_join(&mut self, groups: &mut Groups) {
        if self.is_cooperative {
            let topics = subscribed_topics(&self.member.protocols[0].1).expect("a subscription");
            self.member.protocols = vec![("cooperative-sticky".into(), subscription_bytes(&topics, &self.owned))];
        } else {
            self.owned.clear();
        }
        self.phase = Phase::Joins(groups.submit(self.member.join()));
    }

    fn end_join(&mut self, groups: &mut Groups, response: &JoinGroupResponse) {
        match response.error_code {
            0 => {
                self.member.joined(response);
                let sync = sync_request(&self.member, response, &groups.image, self.user_data.as_ref());
                self.phase = Phase::Syncs(groups.submit(sync));
            }
            MEMBER_ID_REQUIRED => {
                self.member.id = response.member_id.to_string();
                self.phase = Phase::Joins(groups.submit(self.member.join()));
            }
            error => self.give_up(error),
        }
    }

    fn end_sync(&mut self, response: &SyncGroupResponse) {
        if response.error_code != 0 {
            return self.give_up(response.error_code);
        }
        self.owned = assigned_partitions(response);
        self.phase = Phase::In;
    }

    /// The next question is to join; only who is still known keeps its id.
    fn give_up(&mut self, error: i16) {
        self.phase = Phase::Out;
        if error != REBALANCE_IN_PROGRESS {
            self.owned.clear();
        }
        match error {
            UNKNOWN_MEMBER_ID | 82 => self.member.id.clear(),
            22 | REBALANCE_IN_PROGRESS => {}
            error => panic!("{error}"),
        }
    }
}

/// The SyncGroup request that follows a JoinGroup response. A leader assigns each topic's partitions to its subscribers
/// in turn. As a cooperative assignor does, it withholds a partition that another member still owns.
pub(in crate::group::consumer) fn sync_request(
    member: &Member,
    joined: &JoinGroupResponse,
    image: &MetadataImage,
    user_data: Option<&Bytes>,
) -> GroupRequest {
    let members = if joined.skip_assignment { &[] } else { &joined.members[..] };
    let mut subscribers = BTreeMap::<_, Vec<usize>>::new();
    let mut owners = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        let subscription = subscription(&member.metadata).expect("a subscription");
        for topic in subscription.topics {
            subscribers.entry(topic).or_default().push(index);
        }
        for owned in subscription.owned_partitions {
            owners.extend(owned.partitions.iter().map(|partition| ((owned.topic.0.clone(), *partition), index)));
        }
    }

    let mut parts = vec![Vec::new(); members.len()];
    for (name, subscribers) in subscribers {
        let partitions = image.topics.by_name(&name).map_or(0, |topic| topic.partition_count());
        for (partition, index) in (0..partitions).zip(subscribers.into_iter().cycle()) {
            if owners.get(&(name.clone(), partition)).is_none_or(|owner| *owner == index) {
                let topic = AssignedPartition::default().with_topic(TopicName(name.clone()));
                parts[index].push(topic.with_partitions(vec![partition]));
            }
        }
    }

    let empty = ConsumerProtocolAssignment::default().with_user_data(user_data.cloned());
    let parts = members.iter().zip(parts);
    let parts: Vec<_> = parts
        .map(|(member, part)| assignment_bytes(&empty.clone().with_assigned_partitions(part), &member.metadata))
        .collect();
    let parts: Vec<_> = members.iter().zip(&parts).map(|(member, part)| (&*member.member_id, &part[..])).collect();
    member.sync(&parts)
}

pub(in crate::group::consumer) fn assigned_partitions(synced: &SyncGroupResponse) -> BTreeSet<(String, i32)> {
    let topics = assignment(&synced.assignment).into_iter().flat_map(|assignment| assignment.assigned_partitions);
    topics.flat_map(|topic| topic.partitions.into_iter().map(move |index| (topic.topic.to_string(), index))).collect()
}

/// A subscription in version 3, which reports the partitions that the member owns.
pub(in crate::group::consumer) fn subscription_bytes(
    topics: &[impl AsRef<str>],
    owned: &BTreeSet<(String, i32)>,
) -> Bytes {
    let owned = owned.iter().map(|(topic, partition)| {
        OwnedPartition::default().with_topic(TopicName(to_str_bytes(topic))).with_partitions(vec![*partition])
    });
    let subscription = ConsumerProtocolSubscription::default()
        .with_topics(topics.iter().map(|topic| to_str_bytes(topic.as_ref())).collect())
        .with_user_data(None)
        .with_owned_partitions(owned.collect());
    let mut bytes = BytesMut::new();
    bytes.put_i16(3);
    subscription.encode(&mut bytes, 3).expect("version 3 has all fields");
    bytes.freeze()
}
