//! `uniform`: balance first, then as few moves as possible.
//!
//! If all members subscribe to the same topics, their numbers of partitions differ by one at most (`homogeneous`); else the
//! subscribers of each topic are brought as close to that as their other topics let them (`heterogeneous`).

mod heterogeneous;
mod homogeneous;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use uuid::Uuid;

use super::{AssignorError, GroupAssignment, GroupSpec, MemberAssignment};

pub(super) fn assign(group: &GroupSpec<'_>) -> Result<GroupAssignment, AssignorError> {
    let mut draft = Draft::of(group)?;
    let mut subscriptions = group.members.values().map(|member| &member.subscribed_topic_ids);
    let first = subscriptions.next();
    if subscriptions.all(|other| first.is_some_and(|first| Arc::ptr_eq(first, other) || first == other)) {
        homogeneous::complete(&mut draft);
    } else {
        heterogeneous::complete(&mut draft);
    }
    Ok(draft.finish(group))
}

/// An assignment under construction. Members are indexes, in the order of their ids.
struct Draft {
    /// How many partitions each member has.
    sizes: Vec<usize>,
    topics: Vec<Topic>,
}

struct Topic {
    id: Uuid,
    /// Members, ascending; never empty.
    subscribers: Vec<usize>,
    /// The owner of each partition.
    owners: Vec<Option<usize>>,
}

impl Draft {
    /// Starts from the members' current assignments, without the topics that they no longer subscribe to.
    ///
    /// In the records of Milena 0.8 and earlier, two members may have the same partition: the first keeps it.
    fn of(group: &GroupSpec<'_>) -> Result<Self, AssignorError> {
        let mut topics = BTreeMap::new();
        let mut sizes = vec![0; group.members.len()];
        for (member, spec) in group.members.values().enumerate() {
            for &id in &*spec.subscribed_topic_ids {
                let topic = match topics.entry(id) {
                    Entry::Occupied(topic) => topic.into_mut(),
                    Entry::Vacant(entry) => {
                        let partitions = usize::try_from(group.partition_count(id)?).unwrap_or(0);
                        entry.insert(Topic { id, subscribers: Vec::new(), owners: vec![None; partitions] })
                    }
                };
                topic.subscribers.push(member);
                for &partition in spec.assignment.and_then(|assignment| assignment.get(&id)).into_iter().flatten() {
                    let owner = usize::try_from(partition).ok().and_then(|partition| topic.owners.get_mut(partition));
                    if let Some(owner @ None) = owner {
                        *owner = Some(member);
                        sizes[member] += 1;
                    }
                }
            }
        }
        Ok(Self { sizes, topics: topics.into_values().collect() })
    }

    /// Assigns a partition to a member, and takes it from its previous owner.
    fn give(&mut self, topic: usize, partition: usize, member: usize) {
        if let Some(owner) = self.topics[topic].owners[partition].replace(member) {
            self.sizes[owner] -= 1;
        }
        self.sizes[member] += 1;
    }

    fn finish(self, group: &GroupSpec<'_>) -> GroupAssignment {
        let mut members = vec![BTreeMap::<Uuid, Vec<i32>>::new(); self.sizes.len()];
        for topic in self.topics {
            let mut start = 0;
            for run in topic.owners.chunk_by(|one, next| one == next) {
                let end = start + run.len() as i32;
                if let Some(owner) = run[0] {
                    members[owner].entry(topic.id).or_default().extend(start..end);
                }
                start = end;
            }
        }
        group.members.keys().cloned().zip(members.into_iter().map(MemberAssignment::from_iter)).collect()
    }
}
