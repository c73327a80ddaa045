//! Groups and their committed offsets: the shard of one partition of `__consumer_offsets`.
//!
//! In a classic group (JoinGroup, SyncGroup), the group's leader assigns. In a consumer group (KIP-848), a share group
//! (KIP-932) or a streams group (KIP-1071), the coordinator assigns. Offsets are stored separately, also for ids that
//! have no group. A decision works on a copy of one group, and puts the copy back as a soft change. Its records hold
//! the state that must survive the coordinator.
//!
//! Source: `GroupCoordinatorShard`, `GroupMetadataManager`, `OffsetMetadataManager`.

pub mod classic;
pub mod config;
pub mod consumer;
mod consumer_protocol;
mod deadlines;
mod draft;
mod error;
mod finished;
pub mod kafka_replay;
pub mod membership;
mod metadata_hash;
mod modern;
pub mod offsets;
mod readers;
pub mod record;
pub mod request;
pub mod settings;
mod share;
mod streams;
pub mod summary;
#[cfg(test)]
pub(crate) mod test_support;
#[cfg(test)]
mod tests;
mod text;
mod timers;

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::GroupId;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use milena_metadata::image::MetadataDelta;
use milena_protocol::control_record::TransactionResult;
use milena_protocol::types::{NO_TIMESTAMP, Offset};
use milena_protocol::{BrokenInvariant, invariant};

use crate::shard::{Millis, Moment, Outcome, ProducerIdAndEpoch, RecordContext, Shard, Ticket};
use classic::ClassicGroup;
use consumer::ConsumerGroup;
use deadlines::Deadlines;
use draft::{Draft, Draftable as _};
use error::GroupError;
use offsets::Offsets;
use readers::{Readers, subscriptions};
use record::GroupRecord;
use request::{GroupReply, GroupRequest, Initialization};
use settings::GroupSettings;
use share::ShareGroup;
use streams::StreamsGroup;
use text::to_str_bytes;

use crate::weight::{Weigh, WeighedMap, fits};

/// Delay before a group's timeouts are retried, after the log has rejected their records.
const POSTPONED_MS: Millis = 30_000;

/// Error returned when a request exceeds the memory limit. Clients retry, as they do when the coordinator's disk is
/// full.
const OUT_OF_MEMORY: ResponseError = ResponseError::CoordinatorNotAvailable;

/// The name of Kafka's logger for these lines.
const LOG: &str = "kafka.coordinator.group.GroupMetadataManager";

/// The inputs of a decision about groups.
pub type GroupMoment<'a> = Moment<'a, GroupSettings>;

/// The groups of one partition of `__consumer_offsets`.
#[derive(Debug)]
pub struct GroupShard {
    groups: WeighedMap<Group>,
    readers: Readers,
    offsets: Offsets,
    deadlines: Deadlines,
}

/// A group with members, or one that had some.
#[derive(Clone, Debug)]
pub enum Group {
    /// Its leader assigns.
    Classic(Arc<ClassicGroup>),
    /// The coordinator assigns each partition to one member.
    Consumer(Arc<ConsumerGroup>),
    /// Its members share partitions.
    Share(Arc<ShareGroup>),
    /// The coordinator assigns the tasks of a topology.
    Streams(Arc<StreamsGroup>),
}

impl Group {
    /// The generation or the group epoch.
    fn epoch(&self) -> i32 {
        match self {
            Group::Classic(group) => group.generation,
            Group::Consumer(group) => group.epoch,
            Group::Share(group) => group.epoch.epoch,
            Group::Streams(group) => group.epoch.epoch,
        }
    }

    /// The next timeout of a session, a rebalance or a delay.
    fn deadline(&self) -> Option<Millis> {
        match self {
            Group::Classic(group) => group.deadline(),
            Group::Consumer(group) => group.deadline(),
            Group::Share(group) => group.timers.deadline(),
            Group::Streams(group) => group.deadline(),
        }
    }
}

#[cfg(test)]
impl Group {
    fn recount(&self) -> usize {
        match self {
            Group::Classic(group) => group.recount(),
            Group::Consumer(group) => group.recount(),
            Group::Share(group) => group.recount(),
            Group::Streams(group) => group.recount(),
        }
    }
}

impl Weigh for Group {
    fn weight(&self) -> usize {
        match self {
            Group::Classic(group) => group.weight(),
            Group::Consumer(group) => group.weight(),
            Group::Share(group) => group.weight(),
            Group::Streams(group) => group.weight(),
        }
    }
}

/// A change that is not written to the log.
#[derive(Debug)]
pub enum GroupSoft {
    /// Replaces the group with a decision's copy, which also has the soft state.
    Put(Arc<str>, Group),
    /// Removes a group that has no records, or whose tombstones are already written.
    Remove(Arc<str>),
    /// Extends a member's session. Heartbeats are the most frequent request, so this changes the group in place.
    Touch {
        group: Arc<str>,
        member: Arc<str>,
        session_ends: Millis,
    },
    /// Sets the group's next deadline.
    Schedule(Arc<str>, Option<Millis>),
    Offsets(offsets::OffsetsSoft),
}

impl GroupShard {
    /// The groups in which a transaction has committed an offset whose record lies at or above `start` in the log.
    /// `None` if such a group has lost all its offsets, and so its name.
    pub fn transacted_since(&self, start: Offset) -> Option<Vec<Arc<str>>> {
        self.offsets.transacted_since(start)
    }

    /// DeleteGroups, for one group: it must be empty, and its offsets go with it.
    fn delete_group(&self, at: GroupMoment<'_>, name: &Arc<str>) -> Outcome<Self> {
        let group = self.groups.get(name);
        let checked = match group {
            Some(group) => group.check_delete(),
            None if self.offsets.contains(name) => Ok(()),
            None => Err(ResponseError::GroupIdNotFound),
        };
        if let (Some(Group::Share(group)), Ok(())) = (group, checked)
            && let Some(first_step) = share::delete_state(name, group, at)
        {
            return first_step;
        }

        let mut outcome = Outcome { is_divisible: true, ..Outcome::reply(GroupReply::DeleteGroup(checked)) };
        if checked.is_ok() {
            self.offsets.tombstones(name, &mut outcome.records);
            membership::group_tombstones(group, name, &mut outcome.records);
        }
        outcome
    }

    /// ListGroups: states and types are compared without regard to case, and one that does not exist matches nothing.
    fn list_groups(&self, states: &[String], types: &[String]) -> Outcome<Self> {
        let matches = |filter: &[String], name: &str| {
            filter.is_empty() || filter.iter().any(|wanted| wanted.trim().eq_ignore_ascii_case(name))
        };
        let groups = self.groups.iter().map(|(name, group)| match group {
            Group::Classic(group) => {
                (name, "classic", group.state_name(), group.protocol_type.as_deref().unwrap_or_default())
            }
            Group::Consumer(_) | Group::Share(_) | Group::Streams(_) => {
                (name, group.type_name(), group.state_name(), group.type_name())
            }
        });
        // Kafka's filter knows this one state by another name.
        let filter_name = |state| if state == "NotReady" { "not_ready" } else { state };
        let simple = self.offsets.groups().filter(|name| !self.groups.contains_key(*name));
        let listed = groups
            .chain(simple.map(|name| (name, "classic", "Empty", "")))
            .filter(|(_, group_type, state, _)| matches(states, filter_name(*state)) && matches(types, group_type))
            .map(|(name, group_type, state, protocol_type)| {
                ListedGroup::default()
                    .with_group_id(GroupId(to_str_bytes(name)))
                    .with_protocol_type(to_str_bytes(protocol_type))
                    .with_group_state(to_str_bytes(state))
                    .with_group_type(to_str_bytes(group_type))
            });
        Outcome::reply(GroupReply::ListGroups(listed.collect()))
    }

    /// Fences a single member that has timed out. A consumer group is not downgraded here: a classic group is one
    /// record, which may never fit into a batch.
    fn fence_one(&self, at: GroupMoment<'_>, name: &Arc<str>, member: Arc<str>) -> Outcome<Self> {
        let members = &[member];
        match self.groups.get(name) {
            Some(Group::Consumer(group)) => consumer::remove_members(Draft::new(name, &**group, at), members, None),
            Some(Group::Share(group)) => share::fence(Draft::new(name, &**group, at), members, None),
            Some(Group::Streams(group)) => streams::fence(Draft::new(name, &**group, at), members, None),
            Some(Group::Classic(_)) | None => Outcome::default(),
        }
    }

    /// Replaces an outcome with `refusal` if a group would take too much of the free memory. The client retries later.
    /// An outcome that does not grow the group always passes.
    fn enforce_memory_limit(
        &self,
        at: GroupMoment<'_>,
        outcome: Outcome<Self>,
        refusal: impl FnOnce() -> GroupReply,
    ) -> Outcome<Self> {
        let fits_in_memory = |soft: &GroupSoft| match soft {
            GroupSoft::Put(name, group) => {
                fits(self.groups.weight_of(name), name.len() + group.weight(), at.memory_available)
            }
            _ => true,
        };
        if outcome.soft.iter().all(fits_in_memory) { outcome } else { Outcome::reply(refusal()) }
    }

    /// Keeps simple groups that have lost their last offset, until they are deleted or the next retention check runs.
    fn keep_as_empty_groups(&mut self, names: impl IntoIterator<Item = Arc<str>>) {
        for name in names {
            if !self.groups.contains_key(&name) {
                let group = ClassicGroup::new(Arc::clone(&name), NO_TIMESTAMP);
                self.put(&name, Group::Classic(Arc::new(group)));
            }
        }
    }

    fn remove(&mut self, name: &Arc<str>) {
        self.deadlines.set(name, None);
        self.change(name, |groups, name| _ = groups.remove(name));
    }

    fn put(&mut self, name: &Arc<str>, group: Group) {
        self.change(name, |groups, name| groups.insert(Arc::clone(name), group));
    }

    /// Adds, changes or removes the group of this name, and updates the index of groups by topic.
    fn change(&mut self, name: &Arc<str>, change: impl FnOnce(&mut WeighedMap<Group>, &Arc<str>)) {
        // Each request brings its own copy of the name. One is enough.
        let name = Arc::clone(self.groups.get_key_value(name).map_or(name, |(known, _)| known));
        let before = subscriptions(self.groups.get(&name));
        change(&mut self.groups, &name);
        self.readers.update(&name, &before, &subscriptions(self.groups.get(&name)));
    }
}

impl Shard for GroupShard {
    type Request = GroupRequest;
    type Reply = GroupReply;
    type Record = GroupRecord;
    type Soft = GroupSoft;
    type Effect = Initialization;
    type Settings = GroupSettings;

    fn new(_leader_epoch: i32) -> Self {
        Self {
            groups: WeighedMap::default(),
            readers: Readers::default(),
            offsets: Offsets::default(),
            deadlines: Deadlines::default(),
        }
    }

    fn decide(&self, at: GroupMoment<'_>, ticket: Ticket, request: GroupRequest) -> Outcome<Self> {
        match request {
            GroupRequest::JoinGroup { client, request } => {
                let outcome = match self.groups.get(&*request.group_id.0) {
                    Some(Group::Consumer(group)) if !group.is_empty() => {
                        consumer::classic_member::join(group, at, ticket, &client, &request)
                    }
                    Some(Group::Classic(_) | Group::Consumer(_) | Group::Share(_) | Group::Streams(_)) | None => {
                        classic::join(self, at, ticket, &client, &request)
                    }
                };
                self.enforce_memory_limit(at, outcome, || {
                    classic::join_error(client.version, &request.member_id, OUT_OF_MEMORY)
                })
            }
            GroupRequest::SyncGroup { client, request } => {
                let outcome = match self.groups.get(&*request.group_id.0) {
                    Some(Group::Consumer(group)) => consumer::classic_member::sync(group, at, &client, &request),
                    Some(Group::Classic(_) | Group::Share(_) | Group::Streams(_)) | None => {
                        classic::sync(self, at, ticket, &client, &request)
                    }
                };
                self.enforce_memory_limit(at, outcome, || classic::sync_error(OUT_OF_MEMORY))
            }
            GroupRequest::Heartbeat { client, request } => match self.groups.get(&*request.group_id.0) {
                Some(Group::Consumer(group)) => {
                    let outcome = consumer::classic_member::heartbeat(group, at, &request);
                    self.enforce_memory_limit(at, outcome, || classic::heartbeat_reply(Some(OUT_OF_MEMORY)))
                }
                Some(Group::Classic(_) | Group::Share(_) | Group::Streams(_)) | None => {
                    classic::heartbeat(self, at, &client, &request)
                }
            },
            GroupRequest::LeaveGroup { client, request } => match self.groups.get(&*request.group_id.0) {
                Some(Group::Consumer(group)) => consumer::classic_member::leave(group, at, &client, &request),
                Some(Group::Classic(_) | Group::Share(_) | Group::Streams(_)) | None => {
                    classic::leave(self, at, &client, &request)
                }
            },
            GroupRequest::ConsumerGroupHeartbeat { client, request } => {
                let outcome = consumer::heartbeat(self, at, ticket, &client, &request);
                self.enforce_memory_limit(at, outcome, || consumer::refused(&GroupError::OutOfMemory))
            }
            GroupRequest::ShareGroupHeartbeat { client, request } => {
                let outcome = share::heartbeat(self, at, &client, &request);
                self.enforce_memory_limit(at, outcome, || share::refused(&GroupError::OutOfMemory))
            }
            GroupRequest::StreamsGroupHeartbeat { client, request } => {
                let outcome = streams::heartbeat(self, at, &client, &request);
                self.enforce_memory_limit(at, outcome, || streams::refused(&GroupError::OutOfMemory))
            }
            GroupRequest::OffsetCommit { client, request, commit_timestamps } => {
                offsets::keep_overwritten(self, at, offsets::commit(self, at, &client, &request, &commit_timestamps))
            }
            GroupRequest::TxnOffsetCommit { client, request } => {
                offsets::commit_in_transaction(self, at, &client, &request)
            }
            GroupRequest::OffsetFetch { require_stable, group, .. } => offsets::fetch(self, at, require_stable, &group),
            GroupRequest::OffsetDelete { request } => offsets::delete(self, &request),
            GroupRequest::CopyOffsets { group, offsets } => offsets::copy(self, at, &group, offsets),
            GroupRequest::ListKept { topic_id, replaced } => offsets::list_kept(self, at, topic_id, replaced),
            GroupRequest::RestoreKept { new_topic_id } => offsets::restore_kept(self, at, new_topic_id),
            GroupRequest::DeleteGroup { group } => self.delete_group(at, &group),
            GroupRequest::DescribeGroup { client, group } => classic::describe(self, &client, &group).immediate(),
            GroupRequest::DescribeConsumerGroup { group } => consumer::describe(self, at, &group).immediate(),
            GroupRequest::DescribeShareGroup { group } => share::describe(self, at, &group).immediate(),
            GroupRequest::DescribeStreamsGroup { group } => streams::describe(self, &group).immediate(),
            GroupRequest::ShareState { group, request } => share::decide(self, at, &group, request),
            GroupRequest::AssignmentRefused { group } => classic::refuse_assignment(self, at, &group),
            GroupRequest::FenceOne { group, member } => self.fence_one(at, &group, member),
            GroupRequest::ListGroups { states, types, .. } => self.list_groups(&states, &types).immediate(),
        }
    }

    /// A group's epoch never falls: it fences the members of earlier ones.
    fn check(&self, outcome: &Outcome<Self>) -> Result<(), BrokenInvariant> {
        for soft in &outcome.soft {
            if let GroupSoft::Put(name, after) = soft
                && let Some(before) = self.groups.get(name).filter(|before| before.type_name() == after.type_name())
            {
                let (from, to) = (before.epoch(), after.epoch());
                // A generation wraps around.
                invariant!(to.wrapping_sub(from) >= 0, "the epoch of group {name:?} falls from {from} to {to}");
            }
        }
        Ok(())
    }

    fn needs_leadership_proof(reply: &GroupReply) -> bool {
        // An undelete would skip the offsets that only the successor has.
        reply.changes_membership() || matches!(reply, GroupReply::Kept(_))
    }

    fn weight(&self) -> usize {
        self.groups.weight() + self.offsets.weight()
    }

    fn apply(&mut self, at: RecordContext, record: GroupRecord) {
        match record {
            GroupRecord::OffsetCommit { group, topic, partition, value } => {
                let without_offsets = self.offsets.apply(at, group, topic, partition, value);
                self.keep_as_empty_groups(without_offsets);
            }
            GroupRecord::KeptOffset { topic_id, group, partition, value } => {
                self.offsets.apply_kept(topic_id, group, partition, value);
            }
            GroupRecord::GroupMetadata { group, value } => classic::apply(self, group, value),
            GroupRecord::ConsumerGroupMetadata { .. }
            | GroupRecord::ConsumerGroupPartitionMetadata { .. }
            | GroupRecord::ConsumerGroupMemberMetadata { .. }
            | GroupRecord::ConsumerGroupTargetAssignmentMetadata { .. }
            | GroupRecord::ConsumerGroupTargetAssignmentMember { .. }
            | GroupRecord::ConsumerGroupCurrentMemberAssignment { .. }
            | GroupRecord::ConsumerGroupRegularExpression { .. } => consumer::apply(self, record),
            GroupRecord::Share { group, entry } => modern::apply(self, &group, entry),
            GroupRecord::Streams { group, entry } => modern::apply(self, &group, entry),
        }
    }

    fn supersedes_records(&self, outcome: &Outcome<Self>) -> bool {
        finished::replaces_its_group(self, outcome)
    }

    fn on_high_watermark(&mut self, high_watermark: Offset) {
        self.offsets.on_high_watermark(high_watermark);
    }

    fn apply_soft(&mut self, soft: GroupSoft) {
        match soft {
            GroupSoft::Put(name, group) => {
                self.deadlines.set(&name, group.deadline());
                self.put(&name, group);
            }
            GroupSoft::Remove(name) => self.remove(&name),
            GroupSoft::Touch { group, member, session_ends } => match self.groups.get_mut(&group) {
                Some(Group::Classic(group)) => Arc::make_mut(group).touch(&member, session_ends),
                Some(Group::Consumer(group)) => Arc::make_mut(group).timers().touch(&member, session_ends),
                Some(Group::Share(group)) => Arc::make_mut(group).timers().touch(&member, session_ends),
                Some(Group::Streams(group)) => Arc::make_mut(group).timers().touch(&member, session_ends),
                None => {}
            },
            GroupSoft::Schedule(name, deadline) => self.deadlines.set(&name, deadline),
            GroupSoft::Offsets(soft) => self.offsets.apply_soft(soft),
        }
    }

    fn complete_transaction(&mut self, producer: ProducerIdAndEpoch, result: TransactionResult) {
        let without_offsets = self.offsets.complete_transaction(producer, result);
        self.keep_as_empty_groups(without_offsets);
    }

    fn on_image(&self, at: GroupMoment<'_>, delta: &MetadataDelta) -> Outcome<Self> {
        let mut outcome = offsets::on_image(self, at, delta);
        let of_share_groups = share::on_image(self, at, delta);
        outcome.records.extend(of_share_groups.records);
        outcome.soft.extend(of_share_groups.soft);
        outcome.soft.extend(consumer::on_image(self, at, delta));
        Outcome { is_divisible: true, ..outcome }
    }

    fn loaded(&self, at: GroupMoment<'_>) -> Outcome<Self> {
        let mut outcome = Outcome { is_divisible: true, ..Outcome::default() };
        for (name, group) in self.groups.iter() {
            match group {
                Group::Classic(group) => {
                    let (records, soft) = classic::loaded(name, group, at);
                    outcome.records.extend(records);
                    outcome.soft.extend(soft);
                }
                Group::Consumer(group) => consumer::loaded(name, group, at).finish_into(&mut outcome),
                Group::Share(group) => share::loaded(name, group, at).finish_into(&mut outcome),
                Group::Streams(group) => streams::loaded(name, group, at).finish_into(&mut outcome),
            }
        }
        outcome.records.extend(offsets::after_load(self, at));
        outcome.soft.push(GroupSoft::Offsets(offsets::loaded(at)));
        outcome
    }

    fn deadline(&self) -> Option<Millis> {
        let offsets = self.offsets.deadline();
        self.deadlines.first().map(|(deadline, _)| deadline).into_iter().chain(offsets).min()
    }

    /// Each call handles one group, or a limited number of expired offsets.
    fn expire(&self, at: GroupMoment<'_>) -> Outcome<Self> {
        let Some((_, name)) = self.deadlines.first().filter(|(deadline, _)| *deadline <= at.now) else {
            return offsets::expire(self, at);
        };
        let group = self.groups.get(name);
        let due = group.and_then(|group| match group {
            Group::Classic(group) => Some(classic::expire(name, group, at)),
            Group::Consumer(group) => consumer::expire(name, group, at),
            Group::Share(group) => share::expire(name, group, at),
            Group::Streams(group) => streams::expire(name, group, at),
        });
        due.unwrap_or_else(|| {
            let later = GroupSoft::Schedule(Arc::clone(name), group.and_then(Group::deadline));
            Outcome { soft: vec![later], ..Outcome::default() }
        })
    }

    fn postpone(&self, at: GroupMoment<'_>) -> Outcome<Self> {
        let soft = match self.deadlines.first().filter(|(deadline, _)| *deadline <= at.now) {
            Some((_, name)) => GroupSoft::Schedule(Arc::clone(name), Some(at.now + POSTPONED_MS)),
            None => GroupSoft::Offsets(offsets::loaded(at)),
        };
        Outcome { soft: vec![soft], ..Outcome::default() }
    }
}
