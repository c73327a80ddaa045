//! Converts between a classic group and its record.

use std::sync::Arc;

use milena_protocol::types::NO_TIMESTAMP;

use super::member::{ClassicMember, Parked, Protocol};
use super::{ClassicGroup, GroupMoment, State, session_end};
use crate::group::record::{GroupMetadataValue, GroupRecord, MemberMetadata};
use crate::group::{Group, GroupShard, GroupSoft};
use crate::shard::{Millis, Outcome};

/// Applies a group's record, which replaces any group of that name. A tombstone deletes the group.
pub(in crate::group) fn apply(shard: &mut GroupShard, group_id: Arc<str>, value: Option<GroupMetadataValue>) {
    match value {
        Some(value) => {
            let group = ClassicGroup::from_record(Arc::clone(&group_id), value);
            shard.put(&group_id, Group::Classic(Arc::new(group)));
        }
        None => shard.remove(&group_id),
    }
}

/// Restarts all sessions after a replay. A group rebalances if it has no leader, or exceeds the current
/// `group.max.size`.
pub(in crate::group) fn loaded(
    _name: &Arc<str>,
    group: &Arc<ClassicGroup>,
    at: GroupMoment<'_>,
) -> (Vec<GroupRecord>, Vec<GroupSoft>) {
    if group.members.is_empty() {
        return Default::default();
    }
    let mut outcome = Outcome::default();
    let mut group = ClassicGroup::clone(group);
    group.update_members(|group, member| {
        member.session_ends = session_end(at, member.session_timeout_ms);
        group.wake_at(member.session_ends);
    });
    if group.leader.is_none() || group.members.len() > usize::try_from(at.settings.group_max_size).unwrap_or(0) {
        group.prepare_rebalance(at, &mut outcome);
    }
    group.put(&mut outcome);
    (outcome.records, outcome.soft)
}

impl ClassicGroup {
    /// Writes the group's record.
    pub(in crate::group) fn write(&mut self, outcome: &mut Outcome<GroupShard>) {
        let protocol = self.protocol_name.as_deref();
        let member = |member: &Arc<ClassicMember>| MemberMetadata {
            member_id: Arc::clone(&member.member_id),
            group_instance_id: member.instance_id.clone(),
            client_id: Arc::clone(&member.client_id),
            client_host: Arc::clone(&member.client_host),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            subscription: member.metadata(protocol),
            assignment: member.assignment.clone(),
        };
        let value = GroupMetadataValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol_name.clone(),
            leader: self.leader.clone(),
            current_state_timestamp: self.state_timestamp.unwrap_or(NO_TIMESTAMP),
            members: self.members().map(member).collect(),
        };
        self.write_value(value, outcome);
    }

    /// Writes the last record again if it has a former id of a static member. Call it before a rebalance reveals new
    /// ids: the next coordinator would otherwise fence such a member with a fatal error.
    pub(super) fn write_static_ids(&mut self, outcome: &mut Outcome<GroupShard>) {
        let Some(stored) = self.stored.clone() else { return };
        let mut value = GroupMetadataValue::clone(&stored);
        for member in &mut value.members {
            let Some(id) = member.group_instance_id.as_ref().and_then(|instance| self.static_members.get(instance))
            else {
                continue;
            };
            if value.leader.as_ref() == Some(&member.member_id) {
                value.leader = Some(Arc::clone(id));
            }
            member.member_id = Arc::clone(id);
        }
        if value != *stored {
            self.write_value(value, outcome);
        }
    }

    fn write_value(&mut self, value: GroupMetadataValue, outcome: &mut Outcome<GroupShard>) {
        self.stored = copy_if_static(&value);
        outcome.records.push(GroupRecord::GroupMetadata { group: Arc::clone(&self.group_id), value: Some(value) });
    }

    /// The group is stable if the record has members, and empty otherwise. The members support only the chosen
    /// protocol.
    fn from_record(group_id: Arc<str>, value: GroupMetadataValue) -> Self {
        let mut group = Self::new(group_id, value.current_state_timestamp);
        group.state_timestamp = Some(value.current_state_timestamp).filter(|timestamp| *timestamp != NO_TIMESTAMP);
        group.stored = copy_if_static(&value);
        group.generation = value.generation;
        let chosen = value.protocol.clone().unwrap_or_default();
        for member in value.members {
            // Milena 0.8 and earlier cut long member ids, so that several members can have the same one.
            if group.members.contains_key(&member.member_id) {
                continue;
            }
            let protocol = Protocol { name: Arc::clone(&chosen), metadata: member.subscription };
            let rebalance_timeout_ms = match member.rebalance_timeout_ms {
                // The record's version has no rebalance timeout.
                -1 => member.session_timeout_ms,
                timeout_ms => timeout_ms,
            };
            let member = ClassicMember {
                member_id: member.member_id,
                instance_id: member.group_instance_id,
                client_id: member.client_id,
                client_host: member.client_host,
                rebalance_timeout_ms,
                session_timeout_ms: member.session_timeout_ms,
                protocols: Arc::new([protocol]),
                assignment: member.assignment,
                is_new: false,
                has_all_protocols: false,
                session_ends: Millis::MAX,
                parked: Parked::Nothing,
            };
            group.add(member, &value.protocol_type);
        }
        group.protocol_type = Some(value.protocol_type).filter(|protocol_type| !protocol_type.is_empty());
        group.protocol_name = value.protocol;
        group.leader = value.leader;
        if !group.members.is_empty() {
            group.state = State::Stable;
        }
        group.subscribed_topics = group.read_subscriptions();
        group.wakes_at = None;
        group
    }
}

fn copy_if_static(value: &GroupMetadataValue) -> Option<Arc<GroupMetadataValue>> {
    value.members.iter().any(|member| member.group_instance_id.is_some()).then(|| Arc::new(value.clone()))
}
