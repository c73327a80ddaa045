//! The classic group's part of an online protocol migration. `consumer::migration` has the other part.

use std::sync::Arc;

use kafka_protocol::ResponseError;

use super::member::{ClassicMember, Parked, Protocol};
use super::reply::{join_error, sync_error};
use super::{ClassicGroup, GroupMoment, State, session_end};
use crate::group::consumer_protocol::CONSUMER;
use crate::group::record::{ClassicMemberMetadata, ConsumerGroupMemberMetadataValue};
use crate::group::request::GroupReply;
use crate::shard::{Millis, Ticket};

/// How long a downgraded group stays stable without a leader. The static member whose return has caused the downgrade
/// expects its assignment first.
const LEADERLESS_MS: Millis = 10_000;

impl ClassicMember {
    /// Converts a member of a consumer group that uses the classic protocol. The result has no assignment yet.
    pub(in crate::group) fn from_consumer(
        member_id: &Arc<str>,
        metadata: &ConsumerGroupMemberMetadataValue,
        classic: &ClassicMemberMetadata,
    ) -> Self {
        let protocols = classic.supported_protocols.iter();
        Self {
            member_id: Arc::clone(member_id),
            instance_id: metadata.instance_id.clone(),
            client_id: Arc::clone(&metadata.client_id),
            client_host: Arc::clone(&metadata.client_host),
            rebalance_timeout_ms: metadata.rebalance_timeout_ms,
            session_timeout_ms: classic.session_timeout_ms,
            protocols: protocols
                .map(|(name, metadata)| Protocol { name: Arc::clone(name), metadata: metadata.clone() })
                .collect(),
            assignment: bytes::Bytes::new(),
            is_new: false,
            has_all_protocols: true,
            session_ends: Millis::MAX,
            parked: Parked::Nothing,
        }
    }
}

impl ClassicGroup {
    /// Creates a stable group from members that already have their assignments. Their sessions begin now.
    /// It has no leader: a member learns that it leads only from a rebalance.
    pub(in crate::group) fn from_consumers(
        group_id: Arc<str>,
        generation: i32,
        members: impl IntoIterator<Item = ClassicMember>,
        at: GroupMoment<'_>,
    ) -> Self {
        let mut group = Self::new(group_id, at.wall);
        group.generation = generation;
        for member in members {
            let session_ends = session_end(at, member.session_timeout_ms);
            group.add(ClassicMember { session_ends, ..member }, CONSUMER);
        }
        group.leader = None;
        group.leaderless_until = at.now + LEADERLESS_MS;
        group.protocol_name = group.select_protocol();
        group.subscribed_topics = group.read_subscriptions();
        group.state = State::Stable;
        group
    }

    /// REBALANCE_IN_PROGRESS for each parked request, for when the group is replaced. The members must rejoin.
    pub(in crate::group) fn rejoin_replies(&self) -> Vec<(Ticket, GroupReply)> {
        let error = ResponseError::RebalanceInProgress;
        let dismiss = |member: &Arc<ClassicMember>| match member.parked {
            Parked::Nothing => None,
            Parked::Join(ticket, version) => Some((ticket, join_error(version, &member.member_id, error))),
            Parked::Sync(ticket) => Some((ticket, sync_error(error))),
        };
        self.members().filter_map(dismiss).collect()
    }
}
