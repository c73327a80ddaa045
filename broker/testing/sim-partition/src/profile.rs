//! What kind of run a seed gives: each has its own configuration and its own mixture of trouble.

use milena_partition_core::Settings;
use rand::Rng;
use rand::rngs::SmallRng;

/// The configuration of one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "a seed draws each of them by itself")]
pub struct Profile {
    /// `min.insync.replicas`
    pub min_in_sync_replicas: i32,
    /// Whether `flush.messages` is 1: then also power cuts of all brokers must lose nothing.
    pub flushes_each_message: bool,
    /// How long faults go on, in milliseconds of simulated time.
    pub trouble_ms: i64,
    /// Mean time between two faults.
    pub fault_every_ms: i64,
    /// Longest usual delay of a message.
    pub delay_ms_max: i64,
    /// One message in so many takes up to thirty times as long; 0: none does.
    pub slow_one_in: u32,
    /// One message in so many is lost, and its connection with it; 0: none is.
    pub lost_one_in: u32,
    /// How long a broker is silent before the controller fences it.
    pub session_timeout_ms: i64,
    /// Whether the controller refuses a restarted broker until its earlier session is over.
    pub refuses_living_sessions: bool,
    /// Longest time that a crashed broker stays away.
    pub absence_ms_max: i64,
    /// Largest number of records in a batch.
    pub batch_records_max: u64,
    /// Whether logs are compacted and retention deletes, under a `cleanup.policy` that changes.
    pub ages: bool,
    /// Whether the partition is tiered. It then does not age.
    pub is_tiered: bool,
    /// Whether replicas are compared, damaged and healed.
    pub scrubs: bool,
}

impl Profile {
    /// The profile of a seed.
    pub(crate) fn draw(random: &mut SmallRng) -> Profile {
        let one_in = |random: &mut SmallRng, choices: &[u32]| choices[random.random_range(0..choices.len())];
        Profile {
            min_in_sync_replicas: [1, 2, 2, 2, 3][random.random_range(0..5)],
            flushes_each_message: random.random_bool(0.4),
            trouble_ms: random.random_range(1_000..4_000),
            fault_every_ms: random.random_range(20..200),
            delay_ms_max: random.random_range(1..12),
            slow_one_in: one_in(random, &[0, 20, 50, 200]),
            lost_one_in: one_in(random, &[0, 0, 100, 400]),
            session_timeout_ms: random.random_range(60..250),
            refuses_living_sessions: random.random_bool(0.3),
            absence_ms_max: [5, 50, 500][random.random_range(0..3)],
            batch_records_max: random.random_range(1..5),
            ages: random.random(),
            is_tiered: false,
            scrubs: false,
        }
    }

    /// The partition's configuration.
    pub(crate) fn settings(&self) -> Settings {
        Settings {
            min_in_sync_replicas: self.min_in_sync_replicas,
            flush_messages: if self.flushes_each_message { 1 } else { i64::MAX },
            replica_lag_time_max_ms: 150,
        }
    }
}
