//! What every event of a partition comes with: the time, the brokers and the configuration.

use milena_metadata::image::BrokersImage;
use milena_protocol::Timestamp;

/// What an event happens in: the time and the brokers as this broker's metadata knows them.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// Milliseconds on a clock that never goes back.
    pub now: Timestamp,
    /// The epoch of this broker's registration.
    pub broker_epoch: i64,
    /// All registered brokers: who is fenced or stopping may not join the in-sync set.
    pub brokers: &'a BrokersImage,
}

/// Configuration of the topic or the broker, as far as it matters here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `min.insync.replicas`
    pub min_in_sync_replicas: i32,
    /// `flush.messages`: up to 1, a replica's records count only when they are on stable storage.
    pub flush_messages: i64,
    /// `replica.lag.time.max.ms`
    pub replica_lag_time_max_ms: i64,
}

impl Settings {
    pub(crate) fn counts_flushed(&self) -> bool {
        self.flush_messages <= 1
    }
}
