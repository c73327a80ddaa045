//! Decides what a mirror does with each topic that the source lists.

use std::collections::BTreeMap;

use kafka_protocol::messages::MetadataResponse;
use milena_metadata::MetadataImage;
use milena_metadata::mirror::MirrorState;
use uuid::Uuid;

/// A topic in the metadata of the source.
#[derive(Debug, Clone, Copy)]
pub struct Listed {
    /// Nil if the source has no topic ids.
    pub id: Uuid,
    pub partitions: i32,
}

/// The topics that the source lists with their partitions, without its internal ones.
pub fn listed(metadata: &MetadataResponse) -> BTreeMap<String, Listed> {
    let complete = metadata.topics.iter().filter(|topic| !topic.is_internal && !topic.partitions.is_empty());
    let topics = complete.filter_map(|topic| {
        let listed = Listed { id: topic.topic_id, partitions: topic.partitions.len() as i32 };
        Some((topic.name.as_ref()?.0.to_string(), listed))
    });
    topics.collect()
}

/// This cluster's topic with the same name as a topic of the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalTopic {
    /// There is no such topic.
    Missing,
    /// A topic that does not belong to the mirror.
    Own,
    /// The mirror's copy.
    Copy {
        state: MirrorState,
        /// The id that the source's topic had when the copy began.
        source_topic_id: Uuid,
        /// How many partitions are copied, or were.
        partitions: i32,
    },
}

impl LocalTopic {
    /// Looks the topic up.
    pub fn of(image: &MetadataImage, mirror: &str, topic: &str) -> Self {
        let Some(topic) = image.topics.by_name(topic) else { return Self::Missing };
        let Some(copy) = image.mirrors.topic(topic.id).filter(|copy| copy.mirror.as_deref() == Some(mirror)) else {
            return Self::Own;
        };
        let is_copied = |index: &i32| {
            copy.state != MirrorState::Stopped || image.mirrors.partition(topic.id, *index).stop_offset.is_some()
        };
        let partitions = (0..topic.partition_count()).filter(is_copied).count() as i32;
        Self::Copy { state: copy.state, source_topic_id: copy.source_topic_id, partitions }
    }

    /// Whether this is a copy of `listed`, and not of an earlier topic with its name.
    pub fn is_copy_of(self, listed: Listed) -> bool {
        matches!(self, Self::Copy { source_topic_id, .. } if source_topic_id.is_nil() || source_topic_id == listed.id)
    }

    /// Whether this is a copy of `listed` that still receives its configs and its new partitions.
    pub fn follows(self, listed: Listed) -> bool {
        self.is_copy_of(listed)
            && matches!(self, Self::Copy { state: MirrorState::Mirroring | MirrorState::Stopping, .. })
    }
}

/// What to do about a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Nothing. If the source has recreated the topic, the partition leaders mark it as failed.
    Leave,
    /// Create it with its configs.
    Create,
    /// Copy its configs.
    Update,
    /// Add partitions, and copy its configs.
    Grow,
    /// Begin a failback if the source has a stopped copy of the topic. Otherwise report an error.
    Join,
    /// Mirror the stopped topic again if the source has a stopped copy of it.
    Rejoin,
    /// Report that the source has added partitions after the cutover.
    ReportLatePartitions,
}

/// Chooses the step for one topic. Calls `is_selected` only if its result matters.
pub fn step(listed: Listed, local_topic: LocalTopic, is_selected: impl Fn() -> bool) -> Step {
    use MirrorState::{Ending, Forced, Stopped};
    match local_topic {
        LocalTopic::Missing if is_selected() => Step::Create,
        LocalTopic::Own if is_selected() => Step::Join,
        LocalTopic::Copy { partitions, .. } if local_topic.follows(listed) && listed.partitions > partitions => {
            Step::Grow
        }
        LocalTopic::Copy { .. } if local_topic.follows(listed) => Step::Update,
        LocalTopic::Copy { state: Stopped, .. } if is_selected() => Step::Rejoin,
        LocalTopic::Copy { state: Ending | Forced | Stopped, partitions, .. } if listed.partitions > partitions => {
            Step::ReportLatePartitions
        }
        _ => Step::Leave,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTED: Listed = Listed { id: Uuid::from_u128(7), partitions: 3 };

    fn copy(state: MirrorState, id: u128, partitions: i32) -> LocalTopic {
        LocalTopic::Copy { state, source_topic_id: Uuid::from_u128(id), partitions }
    }

    #[test]
    fn only_selected_topics_are_created_or_taken_over() {
        let standings = [LocalTopic::Missing, LocalTopic::Own, copy(MirrorState::Stopped, 7, 3)];
        assert_eq!(standings.map(|it| step(LISTED, it, || true)), [Step::Create, Step::Join, Step::Rejoin]);
        assert_eq!(standings.map(|it| step(LISTED, it, || false)), [Step::Leave; 3]);
    }

    #[test]
    fn a_copy_follows_the_same_topic_while_its_leaders_copy() {
        for (local_topic, expected) in [
            (copy(MirrorState::Mirroring, 7, 3), Step::Update),
            (copy(MirrorState::Mirroring, 0, 3), Step::Update),
            (copy(MirrorState::Stopping, 7, 2), Step::Grow),
            (copy(MirrorState::Mirroring, 8, 2), Step::Leave),
            (copy(MirrorState::Paused, 7, 2), Step::Leave),
            (copy(MirrorState::Failed, 7, 2), Step::Leave),
            (copy(MirrorState::Ending, 7, 3), Step::Leave),
            (copy(MirrorState::Stopped, 7, 2), Step::ReportLatePartitions),
        ] {
            assert_eq!(step(LISTED, local_topic, || false), expected, "{local_topic:?}");
        }
    }
}
