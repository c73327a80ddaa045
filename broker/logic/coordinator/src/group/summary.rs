//! The groups of a shard as the metrics need them.

use std::sync::Arc;

use milena_protocol::{Offset, TopicIdPartition};

use super::{Group, GroupShard};

/// One group with its committed offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSummary {
    /// `group.id`
    pub name: Arc<str>,
    /// `classic`, `consumer`, `share` or `streams`.
    pub protocol: &'static str,
    /// Its state, as ListGroups names it.
    pub state: &'static str,
    /// How many members it has.
    pub members: usize,
    /// Topic, partition and committed offset. The partitions of a topic are adjacent.
    pub offsets: Vec<(Arc<str>, i32, Offset)>,
    /// Topic id and index of the partitions that a share group has initialized.
    pub share_partitions: Vec<TopicIdPartition>,
}

impl GroupShard {
    /// All groups, also those that only have offsets.
    pub fn summaries(&self) -> Vec<GroupSummary> {
        let groups = self.groups.iter().map(|(name, group)| (name, Some(group)));
        let simple = self.offsets.groups().filter(|name| !self.groups.contains_key(*name)).map(|name| (name, None));

        let summary = |(name, group): (&Arc<str>, Option<&Group>)| GroupSummary {
            name: Arc::clone(name),
            protocol: group.map_or("classic", Group::type_name),
            state: group.map_or("Empty", Group::state_name),
            members: group.map_or(0, |group| match group {
                Group::Classic(group) => group.member_count(),
                Group::Consumer(group) => group.member_count(),
                Group::Share(group) => group.members.len(),
                Group::Streams(group) => group.members.len(),
            }),
            offsets: self.offsets.committed_by(name),
            share_partitions: match group {
                Some(Group::Share(group)) => group.initialized().collect(),
                _ => Vec::new(),
            },
        };
        groups.chain(simple).map(summary).collect()
    }
}
