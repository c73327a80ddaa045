//! The inputs of every event of a partition: the time, the brokers and the configuration.

use milena_metadata::image::BrokersImage;
use milena_protocol::Timestamp;

/// The time of an event, and the brokers in this broker's metadata.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// Milliseconds on a clock that never goes back.
    pub now: Timestamp,
    /// The epoch of this broker's registration.
    pub broker_epoch: i64,
    /// All registered brokers. A broker that is fenced or shutting down may not join the ISR.
    pub brokers: &'a BrokersImage,
}

/// The topic and broker settings that affect a partition's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `min.insync.replicas`
    pub min_in_sync_replicas: i32,
    /// `flush.messages`. If it is 1 or less, a replica's records count only when they are on stable storage.
    pub flush_messages: i64,
    /// `replica.lag.time.max.ms`
    pub replica_lag_time_max_ms: i64,
}

impl Settings {
    pub(crate) fn counts_flushed(&self) -> bool {
        self.flush_messages <= 1
    }
}
