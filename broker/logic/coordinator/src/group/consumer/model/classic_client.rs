//! A consumer of the classic protocol. It reacts to responses as Java's `ConsumerCoordinator` and librdkafka do.

use std::collections::BTreeSet;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::error::ParseResponseErrorCode as _;
use kafka_protocol::messages::JoinGroupResponse;
use milena_metadata::image::MetadataImage;

use super::super::classic_member::test_client::{assigned_partitions, subscription_bytes, sync_request};
use super::holding::Holding;
use super::{REBALANCE_TIMEOUT_MS, SESSION_TIMEOUT_MS};
use crate::group::consumer_protocol::subscribed_topics;
use crate::group::request::{GroupReply, GroupRequest};
use crate::group::test_support::Member;
use crate::model::Disconnected;

pub(super) const COOPERATIVE: &str = "cooperative-sticky";

#[derive(Debug)]
pub(super) struct ClassicClient {
    pub(super) member: Member,
    pub(super) holding: Holding<(String, i32)>,
    assignors: &'static [&'static str],
    topics: &'static [&'static str],
    phase: Phase,
    must_join: bool,
    /// A leader watches the partition counts of the group's topics, and rejoins when they change.
    watched: Vec<(String, i32)>,
}

#[derive(Debug)]
enum Phase {
    /// It sends heartbeats, if it has a generation.
    Reading,
    /// It waits for the response to JoinGroup or SyncGroup.
    Rebalancing,
    /// It sends this SyncGroup next.
    Joined(Box<GroupRequest>),
}

impl ClassicClient {
    pub(super) fn new(
        assignors: &'static [&'static str],
        topics: &'static [&'static str],
        instance_id: Option<String>,
    ) -> Self {
        let member = Member {
            instance_id,
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            ..Member::new("group", topics)
        };
        let (holding, watched) = (Holding::new(), Vec::new());
        Self { member, holding, assignors, topics, phase: Phase::Reading, must_join: true, watched }
    }

    pub(super) fn subscribe(&mut self, topics: &'static [&'static str]) {
        self.topics = topics;
        self.must_join = true;
    }

    pub(super) fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Reading) && !self.must_join && !self.holding.is_revoking()
    }

    /// The next request, if the client has one to send.
    pub(super) fn request(&mut self, image: &MetadataImage) -> Option<GroupRequest> {
        if let Phase::Joined(sync) = std::mem::replace(&mut self.phase, Phase::Reading) {
            self.phase = Phase::Rebalancing;
            return Some(*sync);
        }

        self.holding.poll();
        self.must_join |= self.watched.iter().any(|(topic, count)| partition_count(image, topic) != *count);
        let keeps_partitions = self.assignors == [COOPERATIVE] && self.member.generation >= 0;
        if self.must_join && !keeps_partitions && !self.holding.is_revoking() {
            self.holding.change_to(BTreeSet::new());
        }
        if !self.must_join || self.holding.is_revoking() {
            return (self.member.generation >= 0).then(|| self.member.heartbeat());
        }

        let subscription = subscription_bytes(self.topics, &self.holding.owned);
        self.member.protocols = self.assignors.iter().map(|name| ((*name).into(), subscription.clone())).collect();
        self.phase = Phase::Rebalancing;
        self.must_join = false;
        self.watched.clear();
        Some(self.member.join())
    }

    /// Handles the result of its request. An error is fatal.
    pub(super) fn receive(
        &mut self,
        result: Result<GroupReply, Disconnected>,
        image: &MetadataImage,
    ) -> Result<(), ResponseError> {
        let was_rebalancing = matches!(std::mem::replace(&mut self.phase, Phase::Reading), Phase::Rebalancing);
        let error_code = match result {
            Ok(GroupReply::JoinGroup(response)) => self.joined(&response, image),
            Ok(GroupReply::SyncGroup(response)) if response.error_code == 0 => {
                self.holding.change_to(assigned_partitions(&response));
                self.must_join |= self.holding.is_revoking();
                0
            }
            Ok(GroupReply::SyncGroup(response)) => response.error_code,
            Ok(GroupReply::Heartbeat(response)) => response.error_code,
            Ok(other) => panic!("{other:?}"),
            Err(Disconnected) => ResponseError::NotCoordinator.code(),
        };

        match error_code.err() {
            None => {}
            Some(ResponseError::NotCoordinator | ResponseError::CoordinatorLoadInProgress) => {
                self.must_join |= was_rebalancing;
            }
            Some(ResponseError::RebalanceInProgress | ResponseError::MemberIdRequired) => self.must_join = true,
            Some(error @ (ResponseError::IllegalGeneration | ResponseError::UnknownMemberId)) => {
                if error == ResponseError::UnknownMemberId {
                    self.member.id.clear();
                }
                self.member.generation = -1;
                self.must_join = true;
            }
            Some(fatal) => return Err(fatal),
        }
        Ok(())
    }

    /// Returns the response's error code.
    fn joined(&mut self, response: &JoinGroupResponse, image: &MetadataImage) -> i16 {
        if response.error_code == ResponseError::MemberIdRequired.code() {
            self.member.id = response.member_id.to_string();
        } else if response.error_code == 0 {
            self.member.joined(response);
            let topics = response.members.iter().flat_map(|member| subscribed_topics(&member.metadata).unwrap());
            self.watched = topics.map(|topic| (topic.to_string(), partition_count(image, &topic))).collect();

            // A librdkafka leader copies the sticky assignor's state into each assignment.
            let user_data = (response.protocol_name.as_deref() == Some(COOPERATIVE)).then_some(Bytes::from("state"));
            self.phase = Phase::Joined(Box::new(sync_request(&self.member, response, image, user_data.as_ref())));
        }
        response.error_code
    }
}

fn partition_count(image: &MetadataImage, topic: &str) -> i32 {
    image.topics.by_name(topic).map_or(0, |topic| topic.partition_count())
}
