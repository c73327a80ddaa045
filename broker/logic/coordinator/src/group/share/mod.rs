//! Share groups (KIP-932): their members, and the partitions that each member fetches from.
//!
//! Several members may have one partition, so nothing is revoked. The partition's leader delivers the records, and the share
//! coordinator stores their state. A partition is assigned only once it has such state.

mod assignor;
mod describe;
mod heartbeat;
mod states;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use milena_protocol::TopicIdPartition;
use uuid::Uuid;

use super::Group;
use super::config::GroupKind;
use super::draft::{self, Draftable};
use super::modern::{Kind, ModernGroup};
use super::record::GroupRecord;
use super::record::modern::Entry;
use super::record::share::Share;
use super::timers::GroupTimers;
use crate::shard::Millis;
use crate::small_map::SmallMap;

pub(super) use describe::describe;
pub(super) use heartbeat::{expire, fence, heartbeat, refused};
pub(super) use states::{decide, delete_state, loaded, on_image};

/// A share group.
pub(super) type ShareGroup = ModernGroup<Share>;

type Draft<'a> = draft::Draft<'a, ShareGroup>;

/// The group waits for the share coordinator.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    since: Millis,
    until: Millis,
}

impl Kind for Share {
    /// The topics whose state is being initialized or deleted.
    type SoftState = SmallMap<Uuid, Wait>;

    fn record(group: Arc<str>, entry: Entry<Self>) -> GroupRecord {
        GroupRecord::Share { group, entry }
    }
}

impl Draftable for ShareGroup {
    const KIND: GroupKind = GroupKind::Share;

    fn of(group: &Group) -> Option<&Self> {
        if let Group::Share(group) = group { Some(group) } else { None }
    }

    fn wrap(self) -> Group {
        Group::Share(Arc::new(self))
    }

    fn timers(&mut self) -> &mut GroupTimers {
        &mut self.timers
    }
}

impl ShareGroup {
    pub(super) fn state_name(&self) -> &'static str {
        if self.is_empty() { "Empty" } else { "Stable" }
    }

    /// The partitions that have state at the share coordinator.
    pub(super) fn initialized(&self) -> impl Iterator<Item = TopicIdPartition> {
        let topics = self.topics.iter().flat_map(|topics| &topics.initialized_topics);
        topics.flat_map(|topic| topic.partitions.iter().map(|index| TopicIdPartition::new(topic.topic_id, *index)))
    }
}
