//! Finds the Kafka Streams applications of a point, and the parts of each that a restore leaves out.
//!
//! An application's id is the id of its group, and the names of its internal topics begin with that id and a dash. Its
//! results are right only if its group offsets, its internal topics and its local state are all of one moment.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::streams_topic::StreamsTopic;

use crate::manifest::Manifest;

/// The applications that a restore sets back, in whole or in part.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Applications {
    pub known: Vec<Application>,
    /// Restored changelog topics whose application has no saved offsets.
    pub other_changelogs: Vec<String>,
}

/// An application with at least one changelog topic.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Application {
    pub id: String,
    /// Its internal topics that are not restored.
    pub other_topics: Vec<String>,
    /// Its input topics in which its offsets are not restored.
    pub other_inputs: Vec<String>,
}

impl Applications {
    /// `gets_offsets` tells whether a group gets its offsets in the `restored` topics.
    pub fn of(manifest: &Manifest, restored: &BTreeSet<&str>, gets_offsets: impl Fn(&str) -> bool) -> Self {
        let mut inputs: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (name, topic) in &manifest.topics {
            for group in topic.groups.keys() {
                inputs.entry(group).or_default().push(name);
            }
        }

        let mut applications = Self::default();
        let mut internal: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for name in manifest.topics.keys().filter(|name| StreamsTopic::of(name).is_some()) {
            // The longest id wins, because that of another group may be a prefix of it.
            match name.rmatch_indices('-').map(|(end, _)| &name[..end]).find(|id| inputs.contains_key(id)) {
                Some(id) => internal.entry(id).or_default().push(name),
                None if is_changelog(name) && restored.contains(name.as_str()) => {
                    applications.other_changelogs.push(name.clone());
                }
                None => {}
            }
        }

        internal.retain(|_, topics| topics.iter().any(|name| is_changelog(name)));
        for (id, topics) in internal {
            let (set_inputs, other_inputs): (Vec<&str>, Vec<&str>) = inputs[id]
                .iter()
                .copied()
                .filter(|name| !topics.contains(name))
                .partition(|name| restored.contains(name) && gets_offsets(id));
            let (set_topics, other_topics): (Vec<&str>, Vec<&str>) =
                topics.iter().copied().partition(|name| restored.contains(name));
            if !set_inputs.is_empty() || !set_topics.is_empty() {
                applications.known.push(Application {
                    id: id.to_owned(),
                    other_topics: other_topics.into_iter().map(str::to_owned).collect(),
                    other_inputs: other_inputs.into_iter().map(str::to_owned).collect(),
                });
            }
        }
        applications
    }
}

fn is_changelog(topic: &str) -> bool {
    StreamsTopic::of(topic) == Some(StreamsTopic::Changelog)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{GroupOffsets, Topic};

    /// Each topic with the groups that read it.
    const TOPICS: [(&str, &[&str]); 7] = [
        ("orders", &["shop", "shop-sums"]),
        ("refunds", &["shop-sums"]),
        ("shop-sums-by-day-changelog", &[]),
        ("shop-sums-by-day-repartition", &["shop-sums"]),
        ("logs", &["shop", "filter"]),
        ("filter-x-repartition", &["filter"]),
        ("new-store-changelog", &[]),
    ];

    fn restore(topics: &[&str], gets_offsets: bool) -> Applications {
        let mut manifest = Manifest::default();
        for (name, groups) in TOPICS {
            let groups = groups.iter().map(|group| ((*group).to_owned(), GroupOffsets::new())).collect();
            manifest.topics.insert(name.to_owned(), Topic { groups, ..Topic::default() });
        }
        Applications::of(&manifest, &topics.iter().copied().collect(), |_| gets_offsets)
    }

    #[test]
    fn an_application_is_named_with_the_parts_that_stay_as_they_are() {
        let all = TOPICS.map(|(name, _)| name);
        let [.., changelog, repartition, _, _, _] = all;
        for (topics, gets_offsets, other_topics, other_inputs) in [
            (&all[..], true, vec![], vec![]),
            (&all[..], false, vec![], vec!["orders", "refunds"]),
            (&all[..1], true, vec![changelog, repartition], vec!["refunds"]),
            (&all[2..3], true, vec![repartition], vec!["orders", "refunds"]),
        ] {
            let known = restore(topics, gets_offsets).known;
            assert_eq!(known.len(), 1, "{known:?}");
            assert_eq!(known[0].id, "shop-sums");
            assert_eq!(known[0].other_topics, other_topics);
            assert_eq!(known[0].other_inputs, other_inputs);
        }
    }

    #[test]
    fn an_application_without_state_or_without_a_change_is_not_named() {
        assert_eq!(restore(&["logs", "filter-x-repartition"], true), Applications::default());
        assert_eq!(restore(&["orders"], false), Applications::default());
        assert_eq!(restore(&["new-store-changelog"], true).other_changelogs, ["new-store-changelog"]);
    }
}
