//! JoinGroup (key 11): become a member, or take part in the next generation.
//!
//! Versions 0–9. v1 adds the rebalance timeout. v4 makes a new member join again with the id that it is given
//! (KIP-394), so that a lost response leaves no member behind. v5 has static members (KIP-345). v9 lets a returning
//! static leader skip the assignment (KIP-814).
//!
//! Order of checks, as in `GroupCoordinatorService.joinGroup` and
//! `GroupMetadataManager.classicGroupJoinToClassicGroup`: group id, session timeout, existence of the group if the
//! request has a member id, `group.max.size`, protocols, member.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::JoinGroupRequest;
use milena_protocol::wire::STRING_BYTES_MAX;

use super::member::{ClassicMember, Parked};
use super::reply::join_error;
use super::{ClassicGroup, GroupMoment, PendingMember, State, extract_reply, session_end};
use crate::group::consumer_protocol::{assignment, is_built_in};
use crate::group::membership::group_tombstones;
use crate::group::text::{random_uuid, to_arc};
use crate::group::{Group, GroupShard};
use crate::shard::{Client, Millis, Outcome, Ticket};

/// From this version on, the first JoinGroup only returns a member id. The client must join again with that id.
pub(in crate::group) const MEMBER_ID_REQUIRED: i16 = 4;
/// Maximum time that a new member waits for its first JoinGroup response. Its connection may have closed long before.
const NEW_MEMBER_JOIN_TIMEOUT_MS: Millis = 5 * 60 * 1000;
/// Maximum size of the names and metadata of a member's protocols. More would not fit into the group's record either.
const PROTOCOLS_BYTES_MAX: usize = 4 << 20;
/// Maximum member ids of one group that were given out and not used yet.
const PENDING_MEMBERS_MAX: usize = 100_000;
/// The deadlines of pending ids are rounded up to this interval, so that a flood of ids does not cause one scan for
/// each id.
const PENDING_MEMBERS_CHECK_MS: Millis = 1_000;

/// A JoinGroup request with its client and its ticket.
#[derive(Clone, Copy)]
struct Join<'a> {
    at: GroupMoment<'a>,
    ticket: Ticket,
    client: &'a Client,
    request: &'a JoinGroupRequest,
}

/// Handles JoinGroup for a classic group or a new group. An empty consumer or streams group becomes a classic group.
pub(in crate::group) fn join(
    shard: &GroupShard,
    at: GroupMoment<'_>,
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
                // In a compacted log, an offset that is followed by a member's tombstone makes Kafka assume a live
                // streams group. Kafka then fails at the records of another protocol. So the offsets are written again
                // after the tombstones, and compaction removes their earlier records.
                shard.offsets.rewrite(name, &mut outcome.records);
                outcome.is_divisible = true;
            }
            ClassicGroup::new(Arc::clone(name), at.wall)
        }
        None => ClassicGroup::new(to_arc(&request.group_id), at.wall),
    };
    // Offsets alone make a group in Kafka's replay, unless the tombstones of a group follow them.
    let lacks_record = match existing {
        Some((_, group)) => !matches!(group, Group::Classic(_)),
        None => !shard.offsets.contains(&group.group_id),
    };
    if lacks_record {
        group.write(&mut outcome);
    }

    let join = Join { at, ticket, client, request };
    match group.join(join, &mut outcome) {
        Ok(()) => group.put(&mut outcome),
        Err((member_id, error)) => return refused(member_id, error),
    }
    extract_reply(outcome, ticket)
}

/// The checks that do not need the group.
pub(in crate::group) fn check_request(at: GroupMoment<'_>, request: &JoinGroupRequest) -> Result<(), ResponseError> {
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

/// Makes a unique member id that begins with `prefix`. The prefix is cut so that the id fits into a protocol string.
fn new_member_id(prefix: &str, seed: u64) -> Arc<str> {
    let unique = format!("-{}", random_uuid(seed));
    let prefix = &prefix[..prefix.floor_char_boundary(STRING_BYTES_MAX - unique.len())];
    format!("{prefix}{unique}").into()
}

/// An error, and the member id for its response.
type Refused<'a> = (&'a str, ResponseError);

impl ClassicGroup {
    /// On an error, the caller discards this copy of the group.
    fn join<'a>(&mut self, join: Join<'a>, outcome: &mut Outcome<GroupShard>) -> Result<(), Refused<'a>> {
        let Join { at, ticket, client, request } = join;
        let member_id = request.member_id.as_str();
        if !self.has_capacity_for(member_id, at.settings.group_max_size) {
            self.remove(member_id, ResponseError::GroupMaxSizeReached, outcome);
            outcome.replies.push((ticket, join_error(client.version, "", ResponseError::GroupMaxSizeReached)));
            // The others may have waited only for this member.
            if matches!(self.state, State::PreparingRebalance { .. }) {
                self.rebalance(at, outcome);
            }
            return Ok(());
        }
        match self.supports(request) {
            Some(true) => {}
            Some(false) => return Err((member_id, ResponseError::InconsistentGroupProtocol)),
            None => {
                // The members name all their protocols when they rejoin. The client retries meanwhile.
                self.rebalance(at, outcome);
                let retry = join_error(client.version, member_id, ResponseError::CoordinatorLoadInProgress);
                outcome.replies.push((ticket, retry));
                return Ok(());
            }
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

    /// During a rebalance, `group.max.size` counts only the members that have joined. So the last members to rejoin are
    /// rejected.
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

    /// Responds with MEMBER_ID_REQUIRED and a new id, with which the client must join again.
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

    /// Handles a known member. It rejoins because of a rebalance, because its protocols have changed, or because it
    /// missed a response.
    fn join_again<'a>(&mut self, join: Join<'a>, outcome: &mut Outcome<GroupShard>) -> Result<(), Refused<'a>> {
        let Join { at, ticket, client, request } = join;
        let member_id = request.member_id.as_str();
        let instance_id = request.group_instance_id.as_deref();
        let (_, member) = self.check_member(member_id, instance_id).map_err(|error| (member_id, error))?;
        let is_unchanged = match self.state {
            State::Empty => return Err((member_id, ResponseError::UnknownMemberId)),
            State::PreparingRebalance { .. } => false,
            State::CompletingRebalance => member.has_same_protocols(request),
            // A leader rejoins to compute a new assignment: the topics may have changed.
            State::Stable => self.leader.is_some() && !self.is_leader(member_id) && member.has_same_protocols(request),
        };
        if is_unchanged {
            outcome.replies.push((ticket, self.joined(member_id)));
        } else {
            self.update(member_id, client, ticket, request, outcome);
            self.rebalance(at, outcome);
        }
        Ok(())
    }

    /// Handles a static member that has restarted and has no member id. If the group is stable and its assignment is
    /// still right, the member keeps its part without a rebalance.
    fn join_static_again(
        &mut self,
        join: Join<'_>,
        replaced_id: &str,
        new_id: &Arc<str>,
        outcome: &mut Outcome<GroupShard>,
    ) {
        let Join { at, ticket, client, request } = join;
        let old_leader = self.leader.clone();
        let old_topics = self.topics_of(replaced_id);
        self.replace(replaced_id, new_id, outcome);
        self.update(new_id, client, ticket, request, outcome);
        let session_ends = session_end(at, request.session_timeout_ms);
        self.touch(new_id, session_ends);
        self.wake_at(session_ends);

        // Only the leader watches the topics, and a restarted one does not know what they were at its last assignment.
        let has_missed_topics = self.is_leader(new_id)
            && old_topics.is_some()
            && self.protocol_name.as_deref().is_some_and(is_built_in)
            && self.members().all(|member| assignment(&member.assignment).is_some())
            && !self.assigns_each_partition_once(at.image);
        let is_unchanged = self.select_protocol() == self.protocol_name && self.topics_of(new_id) == old_topics;
        if self.state == State::Stable && is_unchanged && !has_missed_topics {
            let reply = self.joined_unchanged(client.version, new_id, old_leader.as_deref());
            self.complete_parked_join(new_id, reply, outcome);
            self.write(outcome);
        } else {
            // In CompletingRebalance, too: the leader may already assign to the old id.
            self.rebalance(at, outcome);
        }
    }
}
