//! The values of Kafka's shipped `config/server.properties`, for a start without a file.
//!
//! What concerns listeners is not here: without a file they stay on loopback (`listeners`). The data goes to
//! `./milena-data` instead of `/tmp`. `KAFKA_*` variables mean a container, and the official image's file does not set
//! `group.initial.rebalance.delay.ms`: there a new group waits three seconds for more members.

use std::collections::BTreeMap;

use super::environment;

/// What a key means that nobody set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unset {
    /// Kafka's default.
    AsKafka,
    /// No file was named: listeners stay on loopback.
    LoopbackListeners,
}

const VALUES: [(&str, &str); 16] = [
    ("log.dirs", "./milena-data"),
    ("num.network.threads", "3"),
    ("num.io.threads", "8"),
    ("socket.send.buffer.bytes", "102400"),
    ("socket.receive.buffer.bytes", "102400"),
    ("socket.request.max.bytes", "104857600"),
    ("num.partitions", "1"),
    ("num.recovery.threads.per.data.dir", "2"),
    ("offsets.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("log.retention.hours", "168"),
    ("log.segment.bytes", "1073741824"),
    ("log.retention.check.interval.ms", "300000"),
];

const WITHOUT_VARIABLES: (&str, &str) = ("group.initial.rebalance.delay.ms", "0");

/// Keys and values, as a file would have set them.
pub(super) fn values(variables: &[(String, String)]) -> BTreeMap<String, String> {
    let is_container = environment::keys(variables).next().is_some();
    let values = VALUES.into_iter().chain((!is_container).then_some(WITHOUT_VARIABLES));
    values.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}
