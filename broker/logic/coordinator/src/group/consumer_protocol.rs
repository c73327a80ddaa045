//! The embedded protocol of consumers in classic groups (`ConsumerProtocol`): a subscription in JoinGroup, and an
//! assignment in SyncGroup. The coordinator decodes them only to find the subscribed topics, and for protocol
//! migration.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use kafka_protocol::protocol::{Decodable, Encodable};
use milena_metadata::image::MetadataImage;
use milena_protocol::{TopicIdPartition, guard};

use super::text::to_arc;

/// The protocol type of consumers.
pub(super) const CONSUMER: &str = "consumer";

/// The assignors of Java, librdkafka and franz-go. Their user data only makes the next assignment sticky.
const BUILT_IN_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

/// The assignor of Kafka Streams. Its members need the tasks in its user data.
pub(super) const STREAMS_ASSIGNOR: &str = "stream";

/// The newest version of both messages. Each later one begins with its fields.
const VERSION_MAX: i16 = 3;

pub(super) fn is_built_in(assignor: &str) -> bool {
    BUILT_IN_ASSIGNORS.contains(&assignor)
}

/// Looks up the partitions that a classic member names. An item is `None` if its partition does not exist.
pub(super) fn find_partitions<'a>(
    image: &'a MetadataImage,
    topic: &str,
    partitions: &'a [i32],
) -> impl Iterator<Item = Option<TopicIdPartition>> + use<'a> {
    let topic = image.topics.by_name(topic);
    partitions.iter().map(move |partition| {
        let topic = topic.filter(|topic| topic.partitions.contains_key(partition))?;
        Some(TopicIdPartition::new(topic.id, *partition))
    })
}

/// The topics of a subscription; `None` if the bytes are malformed.
///
/// Only the fields of version 0 are read, so an error in later fields does not hide the topics.
pub(super) fn subscribed_topics(metadata: &Bytes) -> Option<Vec<Arc<str>>> {
    let (_, subscription) = split_version(metadata)?;
    let subscription: ConsumerProtocolSubscription = read("ConsumerProtocolSubscription", 0, subscription)?;
    Some(subscription.topics.iter().map(to_arc).collect())
}

/// Decodes a subscription; `None` if the bytes are malformed.
pub(super) fn subscription(metadata: &Bytes) -> Option<ConsumerProtocolSubscription> {
    let (version, subscription) = split_version(metadata)?;
    read("ConsumerProtocolSubscription", version, subscription)
}

/// Decodes an assignment; `None` if the bytes are malformed.
pub(super) fn assignment(assignment: &Bytes) -> Option<ConsumerProtocolAssignment> {
    let (version, assignment) = split_version(assignment)?;
    read("ConsumerProtocolAssignment", version, assignment)
}

/// Encodes an assignment in the version of the member's subscription, `metadata`.
pub(super) fn assignment_bytes(assignment: &ConsumerProtocolAssignment, metadata: &Bytes) -> Bytes {
    let version = split_version(metadata).map_or(0, |(version, _)| version);
    let mut bytes = BytesMut::new();
    bytes.put_i16(version);
    assignment.encode(&mut bytes, version).expect("topics and partitions fit every version");
    bytes.freeze()
}

fn split_version(bytes: &Bytes) -> Option<(i16, Bytes)> {
    let mut message = bytes.clone();
    let version = message.try_get_i16().ok().filter(|version| *version >= 0)?;
    Some((version.min(VERSION_MAX), message))
}

fn read<M: Decodable>(name: &str, version: i16, mut message: Bytes) -> Option<M> {
    guard::check_named(name, version, &message).ok()?;
    M::decode(&mut message, version).ok()
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::TopicName;
    use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition;

    use super::*;
    use crate::group::text::to_str_bytes;

    fn check(metadata: &[u8], expected: Option<&[&str]>) {
        let metadata = Bytes::copy_from_slice(metadata);
        let expected: Option<Vec<Arc<str>>> = expected.map(|topics| topics.iter().map(|&topic| topic.into()).collect());
        assert_eq!(subscribed_topics(&metadata), expected, "{metadata:?}");
    }

    #[test]
    fn reads_the_topics_of_any_version() {
        let topics = b"\0\0\0\x02\0\x01a\0\x02bc\xff\xff\xff\xff";
        for version in [0_i16, 1, 3, 99] {
            let later_fields: &[u8] = if version > 0 { &[0, 0, 0, 0] } else { &[] };
            check(&[&version.to_be_bytes()[..], topics, later_fields].concat(), Some(&["a", "bc"]));
        }
    }

    #[test]
    fn garbage_is_no_subscription() {
        check(b"", None);
        check(b"\0", None);
        check(b"\0\0", None);
        check(b"\0\0\x7f\xff\xff\xff", None);
        check(b"\0\0\0\0\0\x01\0\x05a", None);
        assert_eq!(subscription(&Bytes::from_static(b"\0\x01\0\0\0\0\xff\xff\xff\xff\x7f\xff\xff\xff")), None);
        assert_eq!(assignment(&Bytes::from_static(b"\0\0\x7f\xff\xff\xff")), None);
    }

    #[test]
    fn an_assignment_comes_in_the_version_of_the_subscription() {
        let topic = TopicPartition::default().with_topic(TopicName(to_str_bytes("a"))).with_partitions(vec![2, 5]);
        let given = ConsumerProtocolAssignment::default().with_assigned_partitions(vec![topic]).with_user_data(None);
        for (requested, spoken) in [(0_i16, 0), (2, 2), (99, 3)] {
            let bytes = assignment_bytes(&given, &Bytes::copy_from_slice(&requested.to_be_bytes()));
            assert_eq!(bytes[..2], [0, spoken]);
            assert_eq!(assignment(&bytes), Some(given.clone()));
        }
    }
}
