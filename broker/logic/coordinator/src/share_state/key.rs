//! The name of a share-partition: one partition of a topic, as one share group reads it. Source: `SharePartitionKey`.

use std::fmt;
use std::sync::Arc;

use milena_protocol::kafka_uuid;
use uuid::Uuid;

/// A share-partition. Its text, `group:topicId:partition`, selects a partition of `__share_group_state`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SharePartitionKey {
    /// The id of the share group.
    pub group: Arc<str>,
    pub topic_id: Uuid,
    /// The index of the partition.
    pub partition: i32,
}

impl SharePartitionKey {
    /// Reads the key of a FindCoordinator request. The group's id may contain colons, and must not be blank.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.trim_end_matches(':').rsplitn(3, ':');
        let (partition, topic_id) = (parts.next()?.parse().ok()?, kafka_uuid::decode(parts.next()?)?);
        let group = parts.next().filter(|group| group.chars().any(|char| char > ' '))?;
        Some(Self { group: group.into(), topic_id, partition })
    }
}

impl fmt::Display for SharePartitionKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}:{}", self.group, kafka_uuid::encode(self.topic_id), self.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_keys_that_kafka_reads() {
        let check = |text: &str| SharePartitionKey::parse(&text.replace('#', "AQIDBAUGBwgJCgsMDQ4PEA"));
        for (text, group, partition) in [("g:#:3", "g", 3), ("a:b:#:+07", "a:b", 7), ("g:#:-1::", "g", -1)] {
            let key = check(text).unwrap();
            assert_eq!(key.to_string(), format!("{group}:AQIDBAUGBwgJCgsMDQ4PEA:{partition}"));
        }
        for text in ["", "g", "#:3", ":#:3", " :#:3", "g:topic:3", "g:#:", "g:#:x", "g:#:2147483648"] {
            assert_eq!(check(text), None, "{text}");
        }
    }
}
