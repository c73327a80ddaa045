//! A consumer as tests need it: it remembers what a client remembers, and does as it is told.

use std::collections::BTreeSet;

use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::consumer_group_heartbeat_response::Assignment;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, GroupId, TopicName};
use milena_protocol::TopicIdPartition;
use uuid::Uuid;

use super::member::{JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use super::state::ConsumerGroup;
use crate::group::request::{GroupReply, GroupRequest};
use crate::group::text::to_str_bytes;
use crate::group::{Group, GroupShard};
use crate::test_support::{Driver, client};

pub(super) type Groups = Driver<GroupShard>;

/// A client of the consumer protocol.
#[derive(Clone, Debug)]
pub(super) struct Consumer {
    pub(super) id: String,
    pub(super) epoch: i32,
    pub(super) topics: Vec<String>,
    pub(super) regex: Option<String>,
    pub(super) instance_id: Option<String>,
    pub(super) assignor: Option<String>,
    pub(super) owned: BTreeSet<TopicIdPartition>,
}

impl Consumer {
    pub(super) fn new(id: &str, topics: &[&str]) -> Self {
        Self {
            id: id.into(),
            epoch: JOIN_EPOCH,
            topics: topics.iter().map(|topic| (*topic).to_owned()).collect(),
            regex: None,
            instance_id: None,
            assignor: None,
            owned: BTreeSet::new(),
        }
    }

    pub(super) fn with_instance_id(mut self, instance_id: &str) -> Self {
        self.instance_id = Some(instance_id.into());
        self
    }

    pub(super) fn with_regex(mut self, regex: &str) -> Self {
        self.regex = Some(regex.into());
        self
    }

    /// A request that says everything.
    pub(super) fn full_request(&self) -> ConsumerGroupHeartbeatRequest {
        self.request()
            .with_rebalance_timeout_ms(60_000)
            .with_subscribed_topic_names(Some(self.topics.iter().map(|topic| TopicName(to_str_bytes(topic))).collect()))
            .with_subscribed_topic_regex(self.regex.as_deref().map(to_str_bytes))
            .with_server_assignor(self.assignor.as_deref().map(to_str_bytes))
            .with_topic_partitions(Some(self.owned_by_topic()))
    }

    /// A request that says that the member is there.
    pub(super) fn request(&self) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(to_str_bytes("group")))
            .with_member_id(to_str_bytes(&self.id))
            .with_member_epoch(self.epoch)
            .with_instance_id(self.instance_id.as_deref().map(to_str_bytes))
            .with_rebalance_timeout_ms(-1)
            .with_subscribed_topic_names(None)
            .with_topic_partitions(None)
    }

    fn owned_by_topic(&self) -> Vec<TopicPartitions> {
        let topic_ids: BTreeSet<Uuid> = self.owned.iter().map(|id| id.topic_id).collect();
        let partitions =
            |topic_id| self.owned.iter().filter(move |owned| owned.topic_id == topic_id).map(|owned| owned.partition);
        let topic = |topic_id| {
            TopicPartitions::default().with_topic_id(topic_id).with_partitions(partitions(topic_id).collect())
        };
        topic_ids.into_iter().map(topic).collect()
    }

    /// Believes an answer: takes its epoch, and owns exactly what it says.
    pub(super) fn obey(&mut self, response: &ConsumerGroupHeartbeatResponse) {
        assert_eq!(response.error_code, 0, "{:?}", response.error_message);
        self.epoch = response.member_epoch;
        if let Some(assignment) = &response.assignment {
            self.owned = partitions(assignment);
        }
    }

    /// Joins, or joins again.
    pub(super) fn join(&mut self, groups: &mut Groups) -> ConsumerGroupHeartbeatResponse {
        self.epoch = JOIN_EPOCH;
        self.owned.clear();
        let response = groups.beat(self.full_request());
        self.obey(&response);
        response
    }

    /// One heartbeat that tells what the member owns.
    pub(super) fn beat(&mut self, groups: &mut Groups) -> ConsumerGroupHeartbeatResponse {
        let response = groups.beat(self.request().with_topic_partitions(Some(self.owned_by_topic())));
        self.obey(&response);
        response
    }

    pub(super) fn leave(&mut self, groups: &mut Groups) -> ConsumerGroupHeartbeatResponse {
        self.epoch = LEAVE_EPOCH;
        self.owned.clear();
        groups.beat(self.request())
    }

    pub(super) fn leave_temporarily(&mut self, groups: &mut Groups) -> ConsumerGroupHeartbeatResponse {
        self.epoch = STATIC_LEAVE_EPOCH;
        self.owned.clear();
        groups.beat(self.request())
    }

    /// The partitions that it owns of the topics, as `topic-partition`.
    pub(super) fn owns(&self, groups: &Groups) -> Vec<String> {
        let name = |topic_id| groups.image.topics.by_id(topic_id).map_or("?".into(), |topic| topic.name.to_string());
        self.owned
            .iter()
            .map(|TopicIdPartition { topic_id, partition }| format!("{}-{partition}", name(*topic_id)))
            .collect()
    }
}

pub(super) fn partitions(assignment: &Assignment) -> BTreeSet<TopicIdPartition> {
    let topics = assignment.topic_partitions.iter();
    topics
        .flat_map(|topic| topic.partitions.iter().map(|index| TopicIdPartition::new(topic.topic_id, *index)))
        .collect()
}

impl Groups {
    pub(super) fn beat(&mut self, request: ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse {
        self.beat_as(1, request)
    }

    pub(super) fn beat_as(
        &mut self,
        version: i16,
        request: ConsumerGroupHeartbeatRequest,
    ) -> ConsumerGroupHeartbeatResponse {
        match self.call(GroupRequest::ConsumerGroupHeartbeat { client: client("client", version), request }) {
            GroupReply::ConsumerGroupHeartbeat(response) => response,
            other => panic!("{other:?}"),
        }
    }

    /// Code and text of a refusal.
    pub(super) fn refusal(&mut self, request: ConsumerGroupHeartbeatRequest) -> (i16, String) {
        let response = self.beat(request);
        assert_eq!((&response.member_id, response.member_epoch, response.heartbeat_interval_ms), (&None, 0, 0));
        (response.error_code, response.error_message.map(|message| message.to_string()).unwrap_or_default())
    }

    pub(super) fn group(&self) -> &ConsumerGroup {
        match self.shard.groups.get("group") {
            Some(Group::Consumer(group)) => group,
            other => panic!("{other:?}"),
        }
    }
}
