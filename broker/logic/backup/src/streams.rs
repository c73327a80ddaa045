//! What a backup must know about Kafka Streams.
//!
//! An application's id is the id of its group, and the names of its internal topics begin with that id and a dash.

use std::collections::BTreeSet;

use milena_protocol::Offset;
use milena_protocol::streams_topic::StreamsTopic;

use crate::manifest::{Loss, Manifest};

/// Removes from the losses the offsets of repartition topics that their applications have committed. Streams deletes
/// these records itself, and never reads them again. The group offsets must have been read after the log starts.
pub fn forget_purged(manifest: &mut Manifest) {
    let mut losses = std::mem::take(&mut manifest.losses);
    losses.retain_mut(|loss| {
        loss.start = loss.start.max(committed(manifest, loss).unwrap_or(loss.start));
        loss.start < loss.end
    });
    manifest.losses = losses;
}

/// Those of the `excluded` topics that belong to an application with saved offsets, each with the application's id.
pub fn omitted_topics<'a>(manifest: &Manifest, excluded: impl IntoIterator<Item = &'a str>) -> Vec<(&'a str, &'a str)> {
    let groups: BTreeSet<&str> = manifest.topics.values().flat_map(|it| it.groups.keys()).map(String::as_str).collect();
    let internal = excluded.into_iter().filter(|topic| StreamsTopic::of(topic).is_some());
    internal.filter_map(|topic| Some((topic, possible_ids(topic).find(|id| groups.contains(id))?))).collect()
}

/// The application's offset in the partition of a loss, if the topic is a repartition topic.
fn committed(manifest: &Manifest, loss: &Loss) -> Option<Offset> {
    if StreamsTopic::of(&loss.topic) != Some(StreamsTopic::Repartition) {
        return None;
    }
    let groups = &manifest.topics.get(&loss.topic)?.groups;
    possible_ids(&loss.topic).filter_map(|id| Some(groups.get(id)?.get(&loss.partition)?.offset)).min()
}

/// The ids of the applications to which an internal topic may belong, longest first.
fn possible_ids(topic: &str) -> impl Iterator<Item = &str> {
    topic.rmatch_indices('-').map(move |(end, _)| &topic[..end])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{CommittedOffset, GroupOffsets, Topic};

    fn manifest(topic: &str, group: &str, partition: i32, offset: Offset) -> Manifest {
        let offsets = GroupOffsets::from([(partition, CommittedOffset { offset, metadata: String::new() })]);
        let saved = Topic { groups: [(group.to_owned(), offsets)].into(), ..Topic::default() };
        Manifest { topics: [(topic.to_owned(), saved)].into(), ..Manifest::default() }
    }

    #[test]
    fn only_the_committed_offsets_of_a_repartition_topic_are_no_loss() {
        for (topic, group, partition, offset, lost) in [
            ("my-app-x-repartition", "my-app", 0, 25, None),
            ("my-app-x-repartition", "my-app", 0, 20, None),
            ("my-app-x-repartition", "my-app", 0, 15, Some(15..20)),
            ("my-app-x-repartition", "my-app", 0, 5, Some(10..20)),
            ("my-app-x-repartition", "my-app", 1, 25, Some(10..20)),
            ("my-app-x-repartition", "audit", 0, 25, Some(10..20)),
            ("my-app-x-changelog", "my-app", 0, 25, Some(10..20)),
            ("my-app-input", "my-app", 0, 25, Some(10..20)),
        ] {
            let mut manifest = manifest(topic, group, partition, offset);
            manifest.losses.push(Loss { topic: topic.to_owned(), partition: 0, start: 10, end: 20 });
            forget_purged(&mut manifest);
            let found = manifest.losses.first().map(|loss| loss.start..loss.end);
            assert_eq!(found, lost, "{topic}, {group}, {partition}, {offset}");
        }
    }

    #[test]
    fn an_internal_topic_is_missed_only_if_its_application_is_saved() {
        let excluded = ["app-x-repartition", "app-x-changelog", "app-output", "apple-x-repartition"];
        let omitted = omitted_topics(&manifest("input", "app", 0, 1), excluded);
        assert_eq!(omitted, [("app-x-repartition", "app"), ("app-x-changelog", "app")]);
    }
}
