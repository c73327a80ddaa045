//! Conversions of our types into those of the `kafka-protocol` crate.

use kafka_protocol::messages::{BrokerId, TopicName};
use kafka_protocol::protocol::StrBytes;

/// A string for the wire.
pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// A topic name for the wire.
pub(crate) fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}

/// The ids as the wire has them.
pub(crate) fn broker_ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}
