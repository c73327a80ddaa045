//! Handles metadata changes. A group whose topics have changed refreshes them at its next heartbeat.
//!
//! Source: `GroupMetadataManager.onMetadataUpdate`.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_metadata::image::{MetadataDelta, TopicChange};

use super::state::ConsumerGroup;
use crate::group::readers::ANY_NEW_TOPIC;
use crate::group::{Group, GroupMoment, GroupShard, GroupSoft};

/// Returns the soft changes that mark the affected groups.
pub(in crate::group) fn on_image(shard: &GroupShard, at: GroupMoment<'_>, delta: &MetadataDelta) -> Vec<GroupSoft> {
    let changed =
        delta.topics.changed.values().filter(|change| concerns_assignments(change)).map(|change| &change.after);
    let topics: BTreeSet<&Arc<str>> = delta
        .topics
        .created
        .values()
        .chain(delta.topics.deleted.values())
        .chain(changed)
        .map(|topic| &topic.name)
        .collect();
    if topics.is_empty() {
        return Vec::new();
    }

    let has_new_topics = !delta.topics.created.is_empty();
    let watched = topics.iter().map(|topic| &***topic).chain(has_new_topics.then_some(ANY_NEW_TOPIC));
    let readers: BTreeSet<&Arc<str>> = watched.flat_map(|topic| shard.readers.of(topic)).collect();

    let mut soft = Vec::new();
    for name in readers {
        let Some(Group::Consumer(group)) = shard.groups.get(name) else { continue };
        let reads_changed_topic = topics.iter().any(|topic| group.subscribes_to(topic));
        let may_match_more = has_new_topics && !group.subscribed_regexes().is_empty();
        if reads_changed_topic || may_match_more {
            let mut group = ConsumerGroup::clone(group);
            group.soft_state.wants_refresh |= reads_changed_topic;
            if may_match_more {
                group.soft_state.newest_topics_version = at.image.offset;
            }
            soft.push(GroupSoft::Put(Arc::clone(name), Group::Consumer(Arc::new(group))));
        }
    }
    soft
}

/// Whether partitions or their racks may have changed. A change of the leader alone does not affect a group.
fn concerns_assignments(change: &TopicChange) -> bool {
    change.partitions.iter().any(|partition| {
        let replicas = |topic: &milena_metadata::image::TopicImage| {
            topic.partitions.get(partition).map(|partition| partition.replicas.clone())
        };
        replicas(&change.before) != replicas(&change.after)
    })
}
