//! The topics of a round, and the ids that one broker has chosen.

use uuid::Uuid;

use crate::raw::requests::Topic;

/// A topic of every round.
pub(super) struct TopicPlan {
    pub(super) name: &'static str,
    pub(super) partitions: i32,
    pub(super) configs: &'static [(&'static str, &'static str)],
}

pub(super) const TOPICS: [TopicPlan; 6] = [
    TopicPlan { name: "wide", partitions: 16, configs: &[("segment.ms", "9223372036854775807")] },
    TopicPlan {
        name: "small-indexes",
        partitions: 3,
        configs: &[("segment.index.bytes", "96"), ("index.interval.bytes", "300")],
    },
    TopicPlan {
        name: "limited",
        partitions: 2,
        configs: &[("max.message.bytes", "2000"), ("compression.type", "uncompressed")],
    },
    TopicPlan { name: "large", partitions: 2, configs: &[("segment.bytes", "1048576")] },
    TopicPlan {
        name: "compacted",
        partitions: 1,
        configs: &[("cleanup.policy", "compact"), ("min.compaction.lag.ms", "86400000")],
    },
    TopicPlan { name: "aging", partitions: 2, configs: &[("segment.ms", "3000")] },
];

/// Indices of `TOPICS`.
pub(super) const WIDE: usize = 0;
pub(super) const LIMITED: usize = 2;
pub(super) const LARGE: usize = 3;
pub(super) const COMPACTED: usize = 4;
pub(super) const AGING: usize = 5;
/// The index of a topic that does not exist.
pub(super) const UNKNOWN: usize = TOPICS.len();

/// Idempotent producers make up their ids from here on, far above those that a broker gives out.
pub(super) const OWN_PRODUCER_IDS: i64 = 1 << 40;

/// Numbers that a broker has chosen. Both brokers' answers call them 1, 2, 3 … in the order of their appearance.
#[derive(Default)]
pub(super) struct Chosen(Vec<i64>);

impl Chosen {
    /// The common number of one that the broker has sent.
    pub(super) fn common(&mut self, own: i64) -> i64 {
        let index = self.0.iter().position(|known| *known == own).unwrap_or_else(|| {
            self.0.push(own);
            self.0.len() - 1
        });
        index as i64 + 1
    }

    /// The broker's number for a common one. Any other number stays as it is.
    pub(super) fn own(&self, common: i64) -> i64 {
        usize::try_from(common - 1).ok().and_then(|index| self.0.get(index)).copied().unwrap_or(common)
    }
}

/// How one broker calls the things of a round.
pub(super) struct Names {
    prefix: String,
    /// By index, with the unknown topic at the end.
    pub(super) topics: Vec<(String, Uuid)>,
    pub(super) producers: Chosen,
    pub(super) sessions: Chosen,
}

impl Names {
    /// Names that begin with `prefix`. The ids of the topics are made up until a broker has created them.
    pub(super) fn new(prefix: &str) -> Self {
        let names = TOPICS.iter().map(|topic| topic.name).chain(["unknown"]);
        let topics = names.enumerate().map(|(index, name)| (format!("{prefix}-{name}"), common_topic_id(index)));
        Self {
            prefix: prefix.to_owned(),
            topics: topics.collect(),
            producers: Chosen::default(),
            sessions: Chosen::default(),
        }
    }

    pub(super) fn topic(&self, index: usize) -> Topic<'_> {
        let (name, id) = &self.topics[index];
        Topic { name, id: *id }
    }

    pub(super) fn group(&self, index: usize) -> String {
        format!("{}-group-{index}", self.prefix)
    }

    pub(super) fn transactional_id(&self, index: usize) -> String {
        format!("{}-producer-{index}", self.prefix)
    }

    /// Replaces a topic's id by the common one.
    pub(super) fn make_common_topic(&self, id: &mut Uuid) {
        *id = self.topics.iter().position(|(_, own)| own == id).map_or(*id, common_topic_id);
    }

    /// Replaces a producer id that the broker has given out by the common one.
    pub(super) fn make_common_producer(&mut self, id: &mut i64) {
        if (0..OWN_PRODUCER_IDS).contains(id) {
            *id = self.producers.common(*id);
        }
    }
}

/// The topic that a normalised answer names in one of these ways.
pub(super) fn index_of_topic(name: &str, id: Uuid) -> Option<usize> {
    (0..TOPICS.len()).find(|index| name.ends_with(TOPICS[*index].name) || id == common_topic_id(*index))
}

/// The id of a topic in normalised answers.
fn common_topic_id(index: usize) -> Uuid {
    Uuid::from_u128(100 + index as u128)
}
