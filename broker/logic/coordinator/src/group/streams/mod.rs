//! Streams groups (KIP-1071): the coordinator derives tasks from an application's topology, and assigns them.
//!
//! Absent, as in Kafka 4.4.0: patterns, changes of the topology, and the assignment of warm-up tasks.

mod assignor;
mod describe;
mod heartbeat;
mod instances;
mod membership;
mod reconcile;
mod request;
mod task_offsets;
#[cfg(test)]
mod tests;
mod topology;

use std::sync::Arc;

use super::Group;
use super::config::GroupKind;
use super::draft::{self, Draftable};
use super::modern::{Kind, ModernGroup};
use super::record::GroupRecord;
use super::record::modern::Entry;
use super::record::streams::{STABLE, Streams};
use super::timers::GroupTimers;
use crate::shard::Millis;
use crate::small_map::SmallMap;
use crate::weight::{Weigh as _, WeighedSmallMap};
use task_offsets::TaskOffsets;
use topology::ConfiguredTopology;

pub(super) use describe::describe;
pub(super) use heartbeat::{expire, fence, heartbeat, loaded, refused};

/// A streams group.
pub(super) type StreamsGroup = ModernGroup<Streams>;

type Draft<'a> = draft::Draft<'a, StreamsGroup>;

/// The assignments of more tasks and their standbys may not fit into one batch.
const TASKS_IN_ONE_BATCH: i32 = 20_000;

/// The state of a streams group that has no record.
#[derive(Clone, Debug, Default)]
pub struct SoftState {
    configured: Option<Arc<ConfiguredTopology>>,
    /// The end of `streams.initial.rebalance.delay.ms`.
    delayed_until: Option<Millis>,
    /// The first member that asked to shut the application down. It counts until the group is empty.
    shutdown_by: Option<Arc<str>>,
    /// Rises when a member changes its endpoint, or has one and gets other tasks.
    endpoint_information_epoch: i32,
    /// The members whose tasks have changed without a new epoch, until they report these tasks. A late request may have
    /// caused the change, and then the member does not know that it has missed a response.
    unconfirmed: SmallMap<Arc<str>, ()>,
    /// The task offsets that each member last reported.
    task_offsets: WeighedSmallMap<TaskOffsets>,
}

impl SoftState {
    /// Forgets a member that is gone.
    fn forget(&mut self, member: &str) {
        self.unconfirmed.remove(member);
        self.task_offsets.remove(member);
    }
}

impl Kind for Streams {
    type SoftState = SoftState;

    fn record(group: Arc<str>, entry: Entry<Self>) -> GroupRecord {
        GroupRecord::Streams { group, entry }
    }

    fn soft_weight(soft: &SoftState) -> usize {
        soft.task_offsets.weight()
    }
}

impl Draftable for StreamsGroup {
    const KIND: GroupKind = GroupKind::Streams;

    fn of(group: &Group) -> Option<&Self> {
        if let Group::Streams(group) = group { Some(group) } else { None }
    }

    fn wrap(self) -> Group {
        Group::Streams(Arc::new(self))
    }

    fn timers(&mut self) -> &mut GroupTimers {
        &mut self.timers
    }
}

impl StreamsGroup {
    /// The next timeout of a member, or the end of the initial delay.
    pub(super) fn deadline(&self) -> Option<Millis> {
        self.timers.deadline().into_iter().chain(self.soft_state.delayed_until).min()
    }

    pub(super) fn state_name(&self) -> &'static str {
        let assignment_epoch = self.target_epoch.assignment_epoch;
        let is_reconciled = |id: &Arc<str>| {
            self.current.get(id).is_some_and(|it| it.state == STABLE && it.member_epoch == assignment_epoch)
        };
        if self.is_empty() {
            "Empty"
        } else if self.topics.as_ref().is_none_or(|it| it.topology.epoch != self.epoch.validated_topology_epoch) {
            "NotReady"
        } else if self.epoch.epoch > assignment_epoch {
            "Assigning"
        } else if self.members.keys().all(is_reconciled) {
            "Stable"
        } else {
            "Reconciling"
        }
    }
}
