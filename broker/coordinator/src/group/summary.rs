//! The groups of a shard as the metrics need them.

use std::sync::Arc;

use milena_protocol::Offset;

use super::{Group, GroupShard};

/// One group, and where it has read to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSummary {
    /// `group.id`
    pub name: Arc<str>,
    /// `classic` or `consumer`.
    pub protocol: &'static str,
    /// Its state, as ListGroups names it.
    pub state: &'static str,
    /// How many members it has.
    pub members: usize,
    /// Topic, partition and committed offset. The partitions of a topic are adjacent.
    pub offsets: Vec<(Arc<str>, i32, Offset)>,
}

impl GroupShard {
    /// All groups, also those that only have offsets.
    pub fn summaries(&self) -> Vec<GroupSummary> {
        let groups = self.groups.iter().map(|(name, group)| match group {
            Group::Classic(group) => (name, "classic", group.state_name(), group.member_count()),
            Group::Consumer(group) => (name, "consumer", group.state_name(), group.member_count()),
        });
        let simple = self.offsets.groups().filter(|name| !self.groups.contains_key(*name));

        let summary = |(name, protocol, state, members): (&Arc<str>, _, _, _)| GroupSummary {
            name: Arc::clone(name),
            protocol,
            state,
            members,
            offsets: self.offsets.committed_by(name),
        };
        groups.chain(simple.map(|name| (name, "classic", "Empty", 0))).map(summary).collect()
    }
}
