//! A consumer of the new protocol. It reacts to responses as Java's `ConsumerMembershipManager` and librdkafka do.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use kafka_protocol::error::ParseResponseErrorCode as _;
use kafka_protocol::messages::ConsumerGroupHeartbeatRequest;
use milena_protocol::TopicIdPartition;

use super::super::member::{JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use super::super::test_client::{Consumer, partitions};
use super::holding::Holding;
use super::{REBALANCE_TIMEOUT_MS, Subscription};
use crate::group::request::{GroupReply, GroupRequest};
use crate::model::Disconnected;
use crate::test_support::client;

#[derive(Debug)]
pub(super) struct ConsumerClient {
    pub(super) member: Consumer,
    pub(super) holding: Holding<TopicIdPartition>,
    /// An assignment that waits for the end of the running revocation.
    next_assignment: Option<BTreeSet<TopicIdPartition>>,
    /// The coordinator knows the current subscription. After a failure, the client sends all fields again.
    has_sent_subscription: bool,
    has_sent_partitions: bool,
    has_sent_timeout: bool,
}

impl ConsumerClient {
    pub(super) fn new(id: &str, subscription: Subscription, instance_id: Option<String>) -> Self {
        let mut client = Self {
            member: Consumer { instance_id, ..Consumer::new(id, &[]) },
            holding: Holding::new(),
            next_assignment: None,
            has_sent_subscription: false,
            has_sent_partitions: false,
            has_sent_timeout: false,
        };
        client.subscribe(subscription);
        client
    }

    pub(super) fn subscribe(&mut self, subscription: Subscription) {
        let named = if subscription.regex.is_empty() { subscription.topics } else { &[] };
        self.member.topics = named.iter().map(|&topic| topic.into()).collect();
        self.member.regex = Some(subscription.regex.into());
        self.has_sent_subscription = false;
    }

    pub(super) fn is_idle(&self) -> bool {
        self.member.epoch > JOIN_EPOCH && self.next_assignment.is_none() && !self.holding.is_revoking()
    }

    /// The next heartbeat, with only the fields that have changed. A fenced client first gives up its partitions.
    pub(super) fn request(&mut self) -> Option<GroupRequest> {
        self.has_sent_partitions &= !self.holding.poll();
        self.reconcile();
        if self.member.epoch == JOIN_EPOCH && !self.holding.owned.is_empty() {
            return None;
        }

        self.member.owned = self.holding.owned.clone();
        let mut request = self.member.full_request().with_rebalance_timeout_ms(REBALANCE_TIMEOUT_MS);
        if std::mem::replace(&mut self.has_sent_subscription, true) {
            request = request.with_subscribed_topic_names(None).with_subscribed_topic_regex(None);
        }
        if std::mem::replace(&mut self.has_sent_partitions, true) {
            request.topic_partitions = None;
        }
        if std::mem::replace(&mut self.has_sent_timeout, true) {
            request.rebalance_timeout_ms = -1;
        }
        Some(heartbeat(request))
    }

    pub(super) fn leave(&self) -> GroupRequest {
        let epoch = if self.member.instance_id.is_some() { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
        heartbeat(self.member.request().with_member_epoch(epoch))
    }

    /// Handles the result of its request. An error is fatal.
    pub(super) fn receive(&mut self, result: Result<GroupReply, Disconnected>) -> Result<(), ResponseError> {
        match result {
            Ok(GroupReply::ConsumerGroupHeartbeat(response)) => match response.error_code.err() {
                None => {
                    self.member.epoch = response.member_epoch;
                    if let Some(assignment) = &response.assignment {
                        self.next_assignment = Some(partitions(assignment));
                        self.reconcile();
                    }
                    return Ok(());
                }
                Some(ResponseError::FencedMemberEpoch | ResponseError::UnknownMemberId) => {
                    self.member.epoch = JOIN_EPOCH;
                    self.next_assignment = None;
                    self.holding.change_to(BTreeSet::new());
                }
                Some(fatal) => return Err(fatal),
            },
            Ok(other) => panic!("{other:?}"),
            Err(Disconnected) => {}
        }
        (self.has_sent_subscription, self.has_sent_partitions, self.has_sent_timeout) = (false, false, false);
        Ok(())
    }

    fn reconcile(&mut self) {
        if let Some(assignment) = self.next_assignment.take_if(|_| !self.holding.is_revoking()) {
            self.holding.change_to(assignment);
            self.has_sent_partitions &= self.holding.is_revoking();
        }
    }
}

fn heartbeat(request: ConsumerGroupHeartbeatRequest) -> GroupRequest {
    GroupRequest::ConsumerGroupHeartbeat { client: client("client", 1), request }
}
