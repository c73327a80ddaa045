//! `range`: each subscriber gets a contiguous range of each topic. If the partitions do not divide evenly, the first
//! subscribers get one more.
//!
//! Topics of one size with the same subscribers are split alike, so that a member can join them. Static members come first, in the
//! order of their instance ids: they keep their ranges when they come back under another member id.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use super::{AssignorError, GroupAssignment, GroupSpec, MemberAssignment, MemberSpec};

/// The progress of splitting one topic among its subscribers.
struct Split {
    partitions: i32,
    subscribers: i32,
    /// The number of subscribers that already have their range.
    served: i32,
    /// The first unassigned partition.
    next: i32,
}

pub(super) fn assign(group: &GroupSpec<'_>) -> Result<GroupAssignment, AssignorError> {
    let mut topics = BTreeMap::<Uuid, Split>::new();
    for topic_id in group.members.values().flat_map(|member| member.subscribed_topic_ids.iter()) {
        if let Some(split) = topics.get_mut(topic_id) {
            split.subscribers += 1;
        } else {
            let partitions = group.partition_count(*topic_id)?;
            topics.insert(*topic_id, Split { partitions, subscribers: 1, served: 0, next: 0 });
        }
    }

    let mut members = group.members.iter().collect::<Vec<(&Arc<str>, &MemberSpec<'_>)>>();
    members.sort_by_key(|(member_id, member)| (member.instance_id.is_none(), member.instance_id.unwrap_or(member_id)));

    let mut assignment = GroupAssignment::new();
    for (member_id, member) in members {
        let mut ranges = MemberAssignment::default();
        for topic_id in &*member.subscribed_topic_ids {
            if let Some(range) = topics.get_mut(topic_id).map(Split::next_range)
                && !range.is_empty()
            {
                ranges.insert(*topic_id, range.collect());
            }
        }
        assignment.insert(Arc::clone(member_id), ranges);
    }
    Ok(assignment)
}

impl Split {
    /// The range of the next subscriber, empty if there are more subscribers than partitions.
    fn next_range(&mut self) -> std::ops::Range<i32> {
        let extra = i32::from(self.served < self.partitions % self.subscribers);
        let start = self.next;
        self.next += self.partitions / self.subscribers + extra;
        self.served += 1;
        start..self.next
    }
}
