//! A hash over the metadata of a group's topics: when it changes, the group rebalances.
//!
//! The hash is stored in the group's record, so it must equal Kafka's (`Utils.computeGroupHash`, XXH3 as hash4j streams
//! it).

use std::sync::Arc;

use milena_metadata::image::{MetadataImage, TopicImage};
use xxhash_rust::xxh3::xxh3_64;

/// The version of the hash function.
const MAGIC: u8 = 0;

/// The hash over those of `topics`, sorted by name, that exist; 0 if there are none.
pub(super) fn of_group<'a>(topics: impl Iterator<Item = &'a Arc<str>>, image: &MetadataImage) -> i64 {
    let has_racks = image.brokers.iter().any(|broker| broker.rack.is_some());
    let mut hashes = Vec::new();
    for topic in topics.filter_map(|name| image.topics.by_name(name)) {
        hashes.extend(of_topic(topic, has_racks.then_some(image)).to_le_bytes());
    }
    if hashes.is_empty() { 0 } else { xxh3_64(&hashes) as i64 }
}

/// Id, name, partitions, and the racks where they have replicas. `image` is `None` if no broker has a rack.
fn of_topic(topic: &TopicImage, image: Option<&MetadataImage>) -> u64 {
    let (most, least) = topic.id.as_u64_pair();
    let mut bytes = vec![MAGIC];
    bytes.extend(most.to_le_bytes());
    bytes.extend(least.to_le_bytes());
    put_string(&mut bytes, &topic.name);
    bytes.extend(topic.partition_count().to_le_bytes());
    let Some(image) = image else {
        bytes.extend((0..topic.partition_count()).flat_map(i32::to_le_bytes));
        return xxh3_64(&bytes);
    };
    for (index, partition) in &topic.partitions {
        bytes.extend(index.to_le_bytes());
        let brokers = partition.replicas.iter().filter_map(|id| image.brokers.get(*id));
        let mut racks: Vec<&str> = brokers.filter_map(|broker| broker.rack.as_deref()).collect();
        racks.sort_unstable();
        for rack in racks {
            bytes.extend((rack.encode_utf16().count() as i32).to_le_bytes());
            put_string(&mut bytes, rack);
        }
    }
    xxh3_64(&bytes)
}

/// Appends the UTF-16 code units, and then their number.
fn put_string(bytes: &mut Vec<u8>, text: &str) {
    let before = bytes.len();
    bytes.extend(text.encode_utf16().flat_map(u16::to_le_bytes));
    let length = (bytes.len() - before) / 2;
    bytes.extend((length as i32).to_le_bytes());
}

#[cfg(test)]
mod tests {
    use milena_metadata::record::{Record, RegisterBrokerRecord, TopicRecord};
    use uuid::Uuid;

    use super::super::test_support::partition;
    use super::*;

    /// The value comes from hash4j 0.22, fed as Kafka 4.3.1 feeds it.
    #[test]
    fn is_kafkas_to_the_bit() {
        let mut records = Vec::new();
        for (broker_id, rack) in [(1, "rack-b"), (2, "rack-a"), (3, "é"), (4, "rack1"), (5, "rack0")] {
            records.push(Record::RegisterBroker(RegisterBrokerRecord {
                broker_id,
                is_migrating_zk_broker: false,
                incarnation_id: Uuid::nil(),
                broker_epoch: 0,
                end_points: Vec::new(),
                features: Vec::new(),
                rack: Some(rack.into()),
                fenced: false,
                in_controlled_shutdown: false,
                log_dirs: Vec::new(),
                cordoned_log_dirs: None,
            }));
        }
        let many = vec![vec![4, 5]; 40];
        for (name, id, partitions) in [
            ("foo", (1, 2), vec![vec![9], vec![]]),
            ("bar", (3, (-4_i64) as u64), vec![vec![1, 2], vec![3], vec![2]]),
            ("long", (5, 6), many),
        ] {
            let topic_id = Uuid::from_u64_pair(id.0, id.1);
            records.push(Record::Topic(TopicRecord { name: name.into(), topic_id }));
            for (index, replicas) in partitions.into_iter().enumerate() {
                records.push(Record::Partition(partition(topic_id, index as i32, replicas)));
            }
        }
        let image = MetadataImage::from_records(&records, 0, 0);
        let topics: [Arc<str>; 4] = ["bar".into(), "foo".into(), "gone".into(), "long".into()];
        assert_eq!(of_group(topics.iter(), &image), -7_485_249_651_496_512_352);
        assert_eq!(of_group(topics[2..3].iter(), &image), 0);

        // No broker of "foo" has a rack, so a cluster without racks has the same hash.
        let without_racks = MetadataImage::from_records(&records[5..], 0, 0);
        assert_eq!(of_group(topics[1..2].iter(), &without_racks), of_group(topics[1..2].iter(), &image));
    }
}
