//! For members with equal subscriptions. Each member has a quota. It keeps its partitions up to the quota, and gets
//! unassigned partitions for the rest.
//!
//! If the partitions do not divide evenly, some quotas are larger by one. These go first to members that already have
//! that many partitions, and then to the last members.
//!
//! Source: `UniformHomogeneousAssignmentBuilder`.

use super::Draft;

pub(super) fn complete(draft: &mut Draft) {
    let quotas = quotas(draft);

    let mut free = Vec::new();
    let mut surplus = Vec::new();
    let mut kept = vec![0; quotas.len()];
    for (topic, partitions) in draft.topics.iter().enumerate() {
        for (partition, owner) in partitions.owners.iter().enumerate() {
            match *owner {
                None => free.push((topic, partition)),
                Some(owner) if kept[owner] < quotas[owner] => kept[owner] += 1,
                Some(owner) => surplus.push((owner, topic, partition)),
            }
        }
    }
    surplus.sort_unstable();
    free.extend(surplus.into_iter().map(|(_, topic, partition)| (topic, partition)));

    let mut free = free.into_iter();
    for (member, quota) in quotas.into_iter().enumerate() {
        for (topic, partition) in free.by_ref().take(quota - kept[member]) {
            draft.give(topic, partition, member);
        }
    }
}

/// How many partitions each member ends with.
fn quotas(draft: &Draft) -> Vec<usize> {
    let members = draft.sizes.len();
    let partitions = draft.topics.iter().map(|topic| topic.owners.len()).sum::<usize>();
    let quota = partitions / members.max(1);
    let mut larger = partitions % members.max(1);
    let quota_of = |(member, &size): (usize, &usize)| {
        // A member with too few partitions for a larger quota leaves it to later members, if enough of them follow.
        let is_larger = larger > 0 && (size > quota || members - member <= larger);
        larger -= usize::from(is_larger);
        quota + usize::from(is_larger)
    };
    draft.sizes.iter().enumerate().map(quota_of).collect()
}
