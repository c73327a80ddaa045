//! A member of a classic group, and its parked request.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::JoinGroupRequest;

use super::super::text::to_arc;
use crate::shard::{Client, Millis, Ticket};
use crate::weight::Weigh;

/// A member, with the values of its last JoinGroup.
#[derive(Clone, Debug)]
pub struct ClassicMember {
    /// Assigned by the coordinator at the first join.
    pub member_id: Arc<str>,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// `client.id`
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// How long the group waits for this member in a rebalance.
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// The supported protocols, in order of preference.
    pub protocols: Arc<[Protocol]>,
    /// The member's last assignment.
    pub assignment: Bytes,
    /// Whether the member still waits for its first JoinGroup response. Until then it may not know its id, and cannot
    /// send heartbeats.
    pub(super) is_new: bool,
    /// False from a load until the member rejoins, or a generation begins without it: the group's record has only the chosen protocol.
    pub(super) has_all_protocols: bool,
    pub(super) session_ends: Millis,
    pub(super) parked: Parked,
}

/// An assignment protocol that a member supports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    /// `range`, `cooperative-sticky`, …
    pub name: Arc<str>,
    /// Input for the group's leader. For a consumer, this is its subscription.
    pub metadata: Bytes,
}

/// A member's request whose response waits for other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Parked {
    Nothing,
    /// A JoinGroup and its version. It waits until the join phase ends.
    Join(Ticket, i16),
    /// A SyncGroup. It waits for the leader's assignment.
    Sync(Ticket),
}

impl ClassicMember {
    /// A member that is about to join for the first time.
    pub(super) fn joining(member_id: Arc<str>, client: &Client, request: &JoinGroupRequest) -> Self {
        Self {
            member_id,
            instance_id: request.group_instance_id.as_ref().map(to_arc),
            client_id: Arc::clone(&client.id),
            client_host: Arc::clone(&client.host),
            rebalance_timeout_ms: rebalance_timeout_ms(client, request),
            session_timeout_ms: request.session_timeout_ms,
            protocols: protocols(request),
            assignment: Bytes::new(),
            is_new: true,
            has_all_protocols: true,
            session_ends: Millis::MAX,
            parked: Parked::Nothing,
        }
    }

    /// The member's metadata for a protocol; empty if the member does not support that protocol.
    pub fn metadata(&self, protocol_name: Option<&str>) -> Bytes {
        let chosen = self.protocols.iter().find(|protocol| Some(&*protocol.name) == protocol_name);
        chosen.map(|protocol| protocol.metadata.clone()).unwrap_or_default()
    }

    /// Whether the request offers the same protocols with the same metadata in the same order.
    pub(super) fn has_same_protocols(&self, request: &JoinGroupRequest) -> bool {
        self.protocols.len() == request.protocols.len()
            && self
                .protocols
                .iter()
                .zip(&request.protocols)
                .all(|(known, offered)| *known.name == *offered.name.as_str() && known.metadata == offered.metadata)
    }

    pub(super) fn is_awaiting_join(&self) -> bool {
        matches!(self.parked, Parked::Join(..))
    }

    /// Whether the member's session has timed out.
    pub(super) fn is_expired(&self, now: Millis) -> bool {
        self.session_ends <= now && self.can_expire()
    }

    /// A member with a parked request does not time out, unless that request is its first JoinGroup.
    pub(super) fn can_expire(&self) -> bool {
        self.is_new || self.parked == Parked::Nothing
    }
}

/// Bytes of a member without its names, protocols and assignment.
const MEMBER_WEIGHT: usize = 400;
/// Bytes of a protocol beside its name and metadata.
const PROTOCOL_WEIGHT: usize = 150;

impl Weigh for ClassicMember {
    fn weight(&self) -> usize {
        let protocols =
            self.protocols.iter().map(|protocol| PROTOCOL_WEIGHT + protocol.name.len() + protocol.metadata.len());
        let names = self.instance_id.as_ref().map_or(0, |id| id.len()) + self.client_id.len() + self.client_host.len();
        MEMBER_WEIGHT + names + protocols.sum::<usize>() + self.assignment.len()
    }
}

/// Copies the protocols of a request.
pub(in crate::group) fn protocols(request: &JoinGroupRequest) -> Arc<[Protocol]> {
    let copy = |protocol: &kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol| Protocol {
        name: to_arc(&protocol.name),
        metadata: Bytes::copy_from_slice(&protocol.metadata),
    };
    request.protocols.iter().map(copy).collect()
}

/// Version 0 has no rebalance timeout of its own.
pub(in crate::group) fn rebalance_timeout_ms(client: &Client, request: &JoinGroupRequest) -> i32 {
    if client.version == 0 { request.session_timeout_ms } else { request.rebalance_timeout_ms }
}
