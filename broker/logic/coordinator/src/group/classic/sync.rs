//! SyncGroup (key 14): the leader brings the assignment, the others fetch their part of it.
//!
//! Versions 0–5. v3 has static members (KIP-345). v5 requires the protocol type and name (KIP-559). In
//! PreparingRebalance the response is REBALANCE_IN_PROGRESS. In CompletingRebalance all requests wait for the leader's.
//! In a stable group a member can fetch its assignment again.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::SyncGroupRequest;

use super::member::Parked;
use super::reply::sync_error;
use super::{ClassicGroup, GroupMoment, State, extract_reply, session_end};
use crate::group::request::GroupRequest;
use crate::group::{Group, GroupShard};
use crate::shard::{Client, Outcome, Ticket};

/// Protocol type and name are mandatory from this version on.
const PROTOCOL_MANDATORY: i16 = 5;
/// The error for an assignment that is too large for the log.
const ASSIGNMENT_REFUSED: ResponseError = ResponseError::UnknownServerError;

pub(in crate::group) fn sync(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    ticket: Ticket,
    client: &Client,
    request: &SyncGroupRequest,
) -> Outcome<GroupShard> {
    let refused = |error| Outcome::reply(sync_error(error));
    if let Err(error) = check_request(client, request) {
        return refused(error);
    }
    if request.group_id.is_empty() {
        return refused(ResponseError::InvalidGroupId);
    }
    let Some(Group::Classic(group)) = shard.groups.get(request.group_id.as_str()) else {
        return refused(ResponseError::UnknownMemberId);
    };
    if let Err(error) = group.check_sync(request) {
        return refused(error);
    }
    let member_id = request.member_id.as_str();
    match group.state {
        State::Empty => refused(ResponseError::UnknownMemberId),
        State::PreparingRebalance { .. } => refused(ResponseError::RebalanceInProgress),
        State::CompletingRebalance => {
            let mut outcome = Outcome::default();
            let mut group = ClassicGroup::clone(group);
            group.park_sync(ticket, member_id, &mut outcome);
            if group.is_leader(member_id) {
                group.assign(at, request, &mut outcome);
            }
            group.put(&mut outcome);
            extract_reply(outcome, ticket)
        }
        State::Stable => {
            let assignment = group.members.get(member_id).map(|member| member.assignment.clone());
            let mut outcome = Outcome::reply(group.synced(assignment.unwrap_or_default()));
            if group.pending_syncs.contains_key(member_id) {
                let mut group = ClassicGroup::clone(group);
                group.pending_syncs.remove(member_id);
                group.put(&mut outcome);
            }
            outcome
        }
    }
}

/// The leader's assignment makes the group's record too large. Fails all parked SyncGroup requests, and begins a new
/// rebalance.
pub(in crate::group) fn refuse_assignment(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    group_id: &str,
) -> Outcome<GroupShard> {
    let mut outcome = Outcome::reply(sync_error(ASSIGNMENT_REFUSED));
    if let Some(Group::Classic(group)) = shard.groups.get(group_id) {
        let mut group = ClassicGroup::clone(group);
        group.refuse_syncs(at, ASSIGNMENT_REFUSED, &mut outcome);
        group.prepare_rebalance(at, &mut outcome);
        group.put(&mut outcome);
    }
    outcome
}

/// The checks that do not need the group.
pub(in crate::group) fn check_request(client: &Client, request: &SyncGroupRequest) -> Result<(), ResponseError> {
    let names_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
    if client.version >= PROTOCOL_MANDATORY && !names_protocol {
        return Err(ResponseError::InconsistentGroupProtocol);
    }
    Ok(())
}

impl ClassicGroup {
    fn check_sync(&self, request: &SyncGroupRequest) -> Result<(), ResponseError> {
        if self.state == State::Empty {
            return Err(ResponseError::UnknownMemberId);
        }
        let instance_id = request.group_instance_id.as_deref();
        self.check_member(&request.member_id, instance_id)?;
        if request.generation_id != self.generation {
            return Err(ResponseError::IllegalGeneration);
        }
        let agrees =
            |requested: Option<&str>, known: Option<&str>| requested.is_none() || known.is_none() || requested == known;
        let names_type = request.protocol_type.as_deref();
        let names_protocol = request.protocol_name.as_deref();
        // Before a downgrade, each member was told its own first protocol. The rebalance chooses a common one.
        let is_choosing = matches!(self.state, State::PreparingRebalance { .. });
        let has_protocol = is_choosing || agrees(names_protocol, self.protocol_name.as_deref());
        if agrees(names_type, self.protocol_type.as_deref()) && has_protocol {
            Ok(())
        } else {
            Err(ResponseError::InconsistentGroupProtocol)
        }
    }

    /// Parks a SyncGroup, also that of the leader. An earlier parked request of the member fails.
    fn park_sync(&mut self, ticket: Ticket, member_id: &str, outcome: &mut Outcome<GroupShard>) {
        self.pending_syncs.remove(member_id);
        if let Some(mut member) = self.members.get(member_id).cloned() {
            let parked = Arc::make_mut(&mut member);
            self.refuse_parked(parked, member_id, ResponseError::RebalanceInProgress, outcome);
            parked.parked = Parked::Sync(ticket);
            self.members.insert(Arc::clone(&member.member_id), member);
        }
    }

    /// Stores the leader's assignment, and responds to the parked requests. A member that the leader omitted gets an
    /// empty assignment.
    fn assign(&mut self, at: GroupMoment<'_>, request: &SyncGroupRequest, outcome: &mut Outcome<GroupShard>) {
        let parts = request.assignments.iter().map(|part| (part.member_id.as_str(), &part.assignment));
        let assignment: BTreeMap<&str, &Bytes> = parts.collect();
        self.update_members(|group, member| {
            let part = assignment.get(&*member.member_id).map(|part| Bytes::copy_from_slice(part));
            member.assignment = part.unwrap_or_default();
            if let Parked::Sync(ticket) = member.parked {
                outcome.replies.push((ticket, group.synced(member.assignment.clone())));
                member.parked = Parked::Nothing;
                member.session_ends = session_end(at, member.session_timeout_ms);
                group.wake_at(member.session_ends);
            }
        });
        self.write(outcome);
        outcome.if_refused = Some(GroupRequest::AssignmentRefused { group: Arc::clone(&self.group_id) });
        self.enter(at, State::Stable);
    }
}
