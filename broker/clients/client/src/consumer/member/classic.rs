//! The classic group protocol: JoinGroup, SyncGroup, Heartbeat, LeaveGroup. A rebalance revokes all partitions.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::{
    messages::{
        ConsumerProtocolAssignment, ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupRequest,
        JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest, consumer_protocol_assignment,
        join_group_request::JoinGroupRequestProtocol, leave_group_request::MemberIdentity,
        sync_group_request::SyncGroupRequestAssignment,
    },
    protocol::Encodable,
};
use tokio::time::Instant;

use super::{Assignment, Member};
use crate::{
    client::{Client, Error, ResponseError, check, indexes_by_topic, text},
    groups::{Positions, assigned, embedded},
};

const PROTOCOL_TYPE: &str = "consumer";

impl Member {
    pub(super) async fn tend_classic(
        &mut self,
        client: &mut Client,
        positions: &Positions,
    ) -> Result<Option<Assignment>, Error> {
        if self.must_join && self.epoch > 0 {
            self.commit(client, positions).await;
            self.epoch = 0;
            return Ok(Some(Assignment::new()));
        }
        let assignment = if self.must_join {
            Some(self.join(client).await?)
        } else {
            let request = HeartbeatRequest::default()
                .with_group_id(text(&self.config.id).into())
                .with_generation_id(self.epoch)
                .with_member_id(self.id.clone())
                .with_group_instance_id(self.instance_id());
            match check(self.call(client, Duration::ZERO, |_| request).await?.error_code, None) {
                Err(error) if error.is(ResponseError::RebalanceInProgress) => self.must_join = true,
                outcome => outcome?,
            }
            None
        };
        if !self.must_join {
            self.next_heartbeat = Instant::now() + self.config.heartbeat_interval;
        }
        Ok(assignment)
    }

    /// A static member stays in the group, so that a restart causes no rebalance (KIP-345).
    pub(super) async fn leave_classic(&mut self, client: &mut Client) -> Result<(), Error> {
        if self.id.is_empty() || self.config.instance_id.is_some() {
            return Ok(());
        }
        let (request, id) = (LeaveGroupRequest::default().with_group_id(text(&self.config.id).into()), self.id.clone());
        let request = |version| match version {
            ..3 => request.with_member_id(id),
            _ => request.with_members(vec![MemberIdentity::default().with_member_id(id)]),
        };
        check(self.call(client, Duration::ZERO, request).await?.error_code, None)
    }

    async fn join(&mut self, client: &mut Client) -> Result<Assignment, Error> {
        let topics = self.topics.iter().map(|topic| text(topic)).collect();
        let subscription = embed(&ConsumerProtocolSubscription::default().with_topics(topics))?;
        let protocols = self.config.assignors.iter().map(|assignor| {
            JoinGroupRequestProtocol::default().with_name(text(assignor.name())).with_metadata(subscription.clone())
        });
        let wait = self.config.rebalance_timeout;
        let request = JoinGroupRequest::default()
            .with_group_id(text(&self.config.id).into())
            .with_session_timeout_ms(self.config.session_timeout.as_millis() as i32)
            .with_rebalance_timeout_ms(wait.as_millis() as i32)
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance_id())
            .with_protocol_type(text(PROTOCOL_TYPE))
            .with_protocols(protocols.collect());
        let mut joined = self.call(client, wait, |_| request).await?;
        if !joined.member_id.is_empty() {
            self.id = joined.member_id.clone();
        }
        check(joined.error_code, None)?;
        let assignments = self.divide(client, &mut joined).await?;
        let request = SyncGroupRequest::default()
            .with_group_id(text(&self.config.id).into())
            .with_generation_id(joined.generation_id)
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance_id())
            .with_protocol_type(Some(text(PROTOCOL_TYPE)))
            .with_protocol_name(joined.protocol_name)
            .with_assignments(if joined.skip_assignment { Vec::new() } else { assignments });
        let synced = self.call(client, wait, |_| request).await?;
        check(synced.error_code, None)?;
        (self.epoch, self.must_join) = (joined.generation_id, false);
        Ok(assigned(synced.assignment).into_iter().flatten().collect())
    }

    /// Computes the assignments of all members. Only the leader's JoinGroup response lists members.
    async fn divide(
        &mut self,
        client: &mut Client,
        joined: &mut JoinGroupResponse,
    ) -> Result<Vec<SyncGroupRequestAssignment>, Error> {
        let assignor = self.config.assignors.iter().find(|it| joined.protocol_name.as_deref() == Some(it.name()));
        let assignor = *assignor.ok_or_else(|| Error::new(ResponseError::InconsistentGroupProtocol, None))?;
        // Static members come first, so that they keep their partitions when their member ids change.
        joined
            .members
            .sort_by_key(|it| (it.group_instance_id.is_none(), it.group_instance_id.clone(), it.member_id.clone()));
        let subscriptions = joined.members.iter().map(|member| {
            let subscription =
                embedded::<ConsumerProtocolSubscription>("ConsumerProtocolSubscription", member.metadata.clone());
            subscription.unwrap_or_default().topics.iter().map(ToString::to_string).collect()
        });
        let subscriptions: Vec<BTreeSet<String>> = subscriptions.collect();
        self.divided = partition_counts(client, subscriptions.iter().flatten()).await?;
        let shares =
            joined.members.iter().zip(assignor.assign(&subscriptions, &self.divided)).map(|(member, share)| {
                let topics = indexes_by_topic(&share).map(|(name, indexes)| {
                    consumer_protocol_assignment::TopicPartition::default().with_topic(name).with_partitions(indexes)
                });
                let assignment =
                    embed(&ConsumerProtocolAssignment::default().with_assigned_partitions(topics.collect()))?;
                Ok(SyncGroupRequestAssignment::default()
                    .with_member_id(member.member_id.clone())
                    .with_assignment(assignment))
            });
        shares.collect()
    }
}

/// How many partitions these topics have; 0 for those that do not exist.
pub(super) async fn partition_counts(
    client: &mut Client,
    topics: impl Iterator<Item = &String>,
) -> Result<BTreeMap<String, usize>, Error> {
    let names = Vec::from_iter(topics.map(String::as_str).collect::<BTreeSet<_>>());
    if names.is_empty() {
        return Ok(BTreeMap::new());
    }
    let topics = client.topics(Some(&names), false).await?.into_iter();
    Ok(topics.map(|(name, topic)| (name, topic.map_or(0, |topic| topic.leaders.len()))).collect())
}

/// Encodes a subscription or an assignment in version 0, which every client reads.
fn embed(message: &impl Encodable) -> Result<Bytes, Error> {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    message.encode(&mut bytes, 0).map_err(|error| Error::local("InvalidTopicException", error.to_string()))?;
    Ok(bytes.freeze())
}
