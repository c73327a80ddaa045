//! JoinGroup (key 11): become a member, or take part in the next generation.
//!
//! Versions 0–9. v1 has a rebalance timeout of its own; v4 wants members to ask again with the id that they are given
//! (KIP-394), so that a client that misses the answer leaves no member; v5 has static members (KIP-345); v9 spares a returning
//! static leader the assignment (KIP-814).
//!
//! Order of checks, as in `GroupCoordinatorService.joinGroup` and `GroupMetadataManager.classicGroupJoinToClassicGroup`: group id,
//! session timeout, does the group exist for who names a member id, `group.max.size`, protocols, member.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::JoinGroupRequest;
use milena_protocol::wire::STRING_BYTES_MAX;

use super::member::{ClassicMember, Parked};
use super::reply::join_error;
use super::{At, ClassicGroup, PendingMember, State, extract_reply, session_end};
use crate::group::membership::group_tombstones;
use crate::group::text::{random_uuid, to_arc};
use crate::group::{Group, GroupShard};
use crate::shard::{Client, Millis, Outcome, Ticket};

/// JoinGroup gives a member id first, and takes in who comes back with it, from this version on.
pub(in crate::group) const MEMBER_ID_REQUIRED: i16 = 4;
/// How long a member may wait for the answer that tells it its id: its connection may be long gone.
const NEW_MEMBER_JOIN_TIMEOUT_MS: Millis = 5 * 60 * 1000;
/// Names and metadata of all protocols of a member together; what is larger could not be written with the group either.
const PROTOCOLS_BYTES_MAX: usize = 4 << 20;
/// Ids that were given out and not used yet, in one group.
const PENDING_MEMBERS_MAX: usize = 100_000;
/// They end together: who asks for ids again and again does not have each of them looked for.
const PENDING_MEMBERS_CHECK_MS: Millis = 1_000;

/// A request with who sends it, and under which ticket it waits.
#[derive(Clone, Copy)]
struct Join<'a> {
    at: At<'a>,
    ticket: Ticket,
    client: &'a Client,
    request: &'a JoinGroupRequest,
}

/// JoinGroup for a classic group, for one that does not exist yet, and for an empty consumer or streams group, which becomes a classic one.
pub(in crate::group) fn join(
    shard: &GroupShard,
    at: At<'_>,
    ticket: Ticket,
    client: &Client,
    request: &JoinGroupRequest,
) -> Outcome<GroupShard> {
    let refused = |member_id: &str, error| Outcome::reply(join_error(client.version, member_id, error));
    let member_id = request.member_id.as_str();
    if request.group_id.is_empty() {
        return refused(member_id, ResponseError::InvalidGroupId);
    }
    if let Err(error) = check_request(at, request) {
        return refused(member_id, error);
    }

    let mut outcome = Outcome::default();
    let existing = shard.groups.get_key_value(request.group_id.as_str());
    let mut group = match existing {
        Some((_, Group::Classic(group))) => ClassicGroup::clone(group),
        Some((_, group)) if matches!(group, Group::Share(_)) || !group.is_empty() => {
            return refused("", ResponseError::InconsistentGroupProtocol);
        }
        _ if !member_id.is_empty() => return refused(member_id, ResponseError::UnknownMemberId),
        Some((name, group)) => {
            group_tombstones(Some(group), name, &mut outcome.records);
            if matches!(group, Group::Streams(_)) {
                // In a compacted log, Kafka takes a member's tombstone after an offset for a living group. It then fails at the
                // records of another protocol. So no offset may stay in front of a streams group that has ended.
                shard.offsets.rewrite(name, &mut outcome.records);
                outcome.is_divisible = true;
            }
            ClassicGroup::new(Arc::clone(name), at.wall)
        }
        None => ClassicGroup::new(to_arc(&request.group_id), at.wall),
    };
    let is_new = !matches!(existing, Some((_, Group::Classic(_))));
    if is_new && !shard.offsets.contains(&group.group_id) {
        outcome.records.push(group.record());
    }

    let join = Join { at, ticket, client, request };
    match group.join(join, &mut outcome) {
        Ok(()) => group.put(&mut outcome),
        Err((member_id, error)) => return refused(member_id, error),
    }
    extract_reply(outcome, ticket)
}

/// What can be said against a request without its group.
pub(in crate::group) fn check_request(at: At<'_>, request: &JoinGroupRequest) -> Result<(), ResponseError> {
    let session_timeouts = at.settings.group_min_session_timeout_ms..=at.settings.group_max_session_timeout_ms;
    if !session_timeouts.contains(&request.session_timeout_ms) {
        return Err(ResponseError::InvalidSessionTimeout);
    }
    let protocol_bytes = request.protocols.iter().map(|protocol| protocol.name.len() + protocol.metadata.len());
    if protocol_bytes.sum::<usize>() > PROTOCOLS_BYTES_MAX {
        return Err(ResponseError::InvalidRequest);
    }
    Ok(())
}

/// An id that begins with as much of `prefix` as a string has room for beside the unique part.
fn new_member_id(prefix: &str, seed: u64) -> Arc<str> {
    let unique = format!("-{}", random_uuid(seed));
    let prefix = &prefix[..prefix.floor_char_boundary(STRING_BYTES_MAX - unique.len())];
    format!("{prefix}{unique}").into()
}

/// A refusal, with the member id that it names.
type Refused<'a> = (&'a str, ResponseError);

impl ClassicGroup {
    /// On an error nothing may have changed that should be kept.
    fn join<'a>(&mut self, join: Join<'a>, outcome: &mut Outcome<GroupShard>) -> Result<(), Refused<'a>> {
        let Join { at, ticket, client, request } = join;
        let member_id = request.member_id.as_str();
        if !self.has_capacity_for(member_id, at.settings.group_max_size) {
            self.remove(member_id, ResponseError::GroupMaxSizeReached, outcome);
            outcome.replies.push((ticket, join_error(client.version, "", ResponseError::GroupMaxSizeReached)));
            return Ok(());
        }
        if !self.supports(request) {
            return Err((member_id, ResponseError::InconsistentGroupProtocol));
        }
        let instance_id = request.group_instance_id.as_deref();
        if !member_id.is_empty() {
            if !self.pending_members.contains_key(member_id) {
                return self.join_again(join, outcome);
            }
            if instance_id.is_some() {
                return Err((member_id, ResponseError::UnknownServerError));
            }
            self.join_new(join, to_arc(&request.member_id), outcome);
            return Ok(());
        }
        let new_id = new_member_id(instance_id.unwrap_or(&client.id), ticket.seed);
        match instance_id.map(|instance_id| self.static_members.get(instance_id).cloned()) {
            Some(Some(replaced_id)) => self.join_static_again(join, &replaced_id, &new_id, outcome),
            None if client.version >= MEMBER_ID_REQUIRED => self.give_member_id(join, new_id, outcome),
            _ => self.join_new(join, new_id, outcome),
        }
        Ok(())
    }

    /// `group.max.size` counts who has joined while others may still be missing, so that the last to come back are turned away.
    fn has_capacity_for(&self, member_id: &str, max_size: i32) -> bool {
        let max_size = usize::try_from(max_size).unwrap_or(0);
        let member = self.members.get(member_id);
        match self.state {
            State::Empty => true,
            State::PreparingRebalance { .. } => {
                member.is_some_and(|member| member.is_awaiting_join()) || self.awaiting_join < max_size
            }
            State::CompletingRebalance | State::Stable => member.is_some() || self.members.len() < max_size,
        }
    }

    /// Somebody without an id learns the one to come back with.
    fn give_member_id(&mut self, join: Join<'_>, member_id: Arc<str>, outcome: &mut Outcome<GroupShard>) {
        let Join { at, ticket, client, request } = join;
        if self.pending_members.len() >= PENDING_MEMBERS_MAX {
            outcome.replies.push((ticket, join_error(client.version, "", ResponseError::GroupMaxSizeReached)));
            return;
        }
        let checks = session_end(at, request.session_timeout_ms - 1).div_euclid(PENDING_MEMBERS_CHECK_MS) + 1;
        let until = checks * PENDING_MEMBERS_CHECK_MS;
        outcome.replies.push((ticket, join_error(client.version, &member_id, ResponseError::MemberIdRequired)));
        self.pending_members.insert(member_id, PendingMember { until });
        self.wake_at(until);
    }

    fn join_new(&mut self, join: Join<'_>, member_id: Arc<str>, outcome: &mut Outcome<GroupShard>) {
        let Join { at, ticket, client, request } = join;
        if let State::PreparingRebalance { initial: Some(initial), .. } = &mut self.state {
            initial.is_member_added = true;
        }
        let mut member = ClassicMember::joining(member_id, client, request);
        member.session_ends = at.now + NEW_MEMBER_JOIN_TIMEOUT_MS;
        member.parked = Parked::Join(ticket, client.version);
        self.add(member, &request.protocol_type);
        self.rebalance(at, outcome);
    }

    /// A member joins again: because it was told to, because what it offers has changed, or because it missed an answer.
    fn join_again<'a>(&mut self, join: Join<'a>, outcome: &mut Outcome<GroupShard>) -> Result<(), Refused<'a>> {
        let Join { at, ticket, client, request } = join;
        let member_id = request.member_id.as_str();
        let instance_id = request.group_instance_id.as_deref();
        let (_, member) = self.check_member(member_id, instance_id).map_err(|error| (member_id, error))?;
        let is_unchanged = match self.state {
            State::Empty => return Err((member_id, ResponseError::UnknownMemberId)),
            State::PreparingRebalance { .. } => false,
            State::CompletingRebalance => member.has_same_protocols(request),
            // A leader that joins again wants to assign anew: the topics may have changed.
            State::Stable => !self.is_leader(member_id) && member.has_same_protocols(request),
        };
        if is_unchanged {
            outcome.replies.push((ticket, self.joined(member_id)));
        } else {
            self.update(member_id, client, ticket, request, outcome);
            self.rebalance(at, outcome);
        }
        Ok(())
    }

    /// A static member comes back without its id, after a restart: as long as the group's protocol stays the same it goes on where it was.
    fn join_static_again(
        &mut self,
        join: Join<'_>,
        replaced_id: &str,
        new_id: &Arc<str>,
        outcome: &mut Outcome<GroupShard>,
    ) {
        let Join { at, ticket, client, request } = join;
        let old_leader = self.leader.clone();
        self.replace(replaced_id, new_id, outcome);
        self.update(new_id, client, ticket, request, outcome);
        let session_ends = session_end(at, request.session_timeout_ms);
        self.touch(new_id, session_ends);
        self.wake_at(session_ends);
        if self.state == State::Stable && self.select_protocol() == self.protocol_name {
            let reply = self.joined_unchanged(client.version, new_id, old_leader.as_deref());
            self.complete_parked_join(new_id, reply, outcome);
            outcome.records.push(self.record());
        } else {
            // In CompletingRebalance, too: the leader may already assign to the old id.
            self.rebalance(at, outcome);
        }
    }
}
