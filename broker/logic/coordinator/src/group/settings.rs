//! The broker's configs for groups. Fields are named after their keys.

/// The keys `group.*`, `offsets.*` and `offset.*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSettings {
    pub group_min_session_timeout_ms: i32,
    pub group_max_session_timeout_ms: i32,
    pub group_initial_rebalance_delay_ms: i32,
    pub group_max_size: i32,
    pub consumer: Timing,
    pub group_consumer_max_size: i32,
    pub group_consumer_assignors: Vec<String>,
    pub group_consumer_migration_policy: MigrationPolicy,
    pub group_consumer_regex_refresh_interval_ms: i32,
    pub share: Timing,
    pub group_share_max_size: i32,
    pub group_share_initialize_retry_interval_ms: i32,
    pub streams: Timing,
    pub group_streams_max_size: i32,
    pub group_streams_initial_rebalance_delay_ms: i32,
    pub group_streams_num_standby_replicas: Bounded,
    pub group_streams_num_warmup_replicas: Bounded,
    pub group_streams_task_offset_interval_ms: Bounded,
    pub group_streams_acceptable_recovery_lag: i64,
    pub group_streams_rack_aware_assignment_tags: Vec<String>,
    pub offset_metadata_max_bytes: i32,
    pub offsets_retention_minutes: i32,
    pub offsets_retention_check_interval_ms: i64,
}

/// The keys that consumer, share and streams groups each have, such as `group.share.session.timeout.ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    pub session_timeout_ms: Bounded,
    pub heartbeat_interval_ms: Bounded,
    pub assignment_interval_ms: Bounded,
}

impl Default for Timing {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            session_timeout_ms: Bounded { value: 45_000, min: 45_000, max: 60_000 },
            heartbeat_interval_ms: Bounded { value: 5_000, min: 5_000, max: 15_000 },
            assignment_interval_ms: Bounded { value: 1_000, min: 0, max: 15_000 },
        }
    }
}

/// A setting that a group may replace by a value of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounded {
    /// For groups without a value of their own.
    pub value: i32,
    /// The smallest value of a group.
    pub min: i32,
    /// The largest value of a group.
    pub max: i32,
}

/// `group.consumer.migration.policy`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MigrationPolicy {
    #[default]
    Bidirectional,
    Upgrade,
    Downgrade,
    Disabled,
}

impl Default for GroupSettings {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            group_min_session_timeout_ms: 6_000,
            group_max_session_timeout_ms: 1_800_000,
            group_initial_rebalance_delay_ms: 3_000,
            group_max_size: i32::MAX,
            consumer: Timing::default(),
            group_consumer_max_size: i32::MAX,
            group_consumer_assignors: vec!["uniform".into(), "range".into()],
            group_consumer_migration_policy: MigrationPolicy::Bidirectional,
            group_consumer_regex_refresh_interval_ms: 600_000,
            share: Timing::default(),
            group_share_max_size: 200,
            group_share_initialize_retry_interval_ms: 30_000,
            streams: Timing::default(),
            group_streams_max_size: i32::MAX,
            group_streams_initial_rebalance_delay_ms: 3_000,
            group_streams_num_standby_replicas: Bounded { value: 0, min: 0, max: 2 },
            group_streams_num_warmup_replicas: Bounded { value: 2, min: 0, max: 20 },
            group_streams_task_offset_interval_ms: Bounded { value: 60_000, min: 15_000, max: i32::MAX },
            group_streams_acceptable_recovery_lag: 10_000,
            group_streams_rack_aware_assignment_tags: Vec::new(),
            offset_metadata_max_bytes: 4_096,
            offsets_retention_minutes: 10_080,
            offsets_retention_check_interval_ms: 600_000,
        }
    }
}
