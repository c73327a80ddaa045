//! [`BrokerSettings`]: typed values of the keys that the running broker reads.
//!
//! Each setting is declared once, with its type and its key. A key that no code reads has no setting, and `key_classes`
//! explains why it has no effect.

use std::collections::BTreeMap;

use milena_coordinator::group::settings::{self as group, GroupSettings, MigrationPolicy, Timing};
use milena_coordinator::share_state::ShareStateSettings;
use milena_coordinator::transaction::settings::TransactionSettings;
use milena_protocol::Codec;
use milena_share::{Bounded, ShareSettings};
use milena_storage::LogConfig;

use super::{
    ConfigError,
    broker_keys::{base_name, broker_key},
    log_config,
    values::{Values, parse, split_list},
};

/// Generates [`BrokerSettings`] and its constructor from one list. `$set` also has the keys of single listeners.
macro_rules! settings {
    (($values:ident, $set:ident) $($(#[$doc:meta])* $field:ident: $type:ty = $read:expr,)*) => {
        /// Typed values, named as their keys; units are the keys' own. Some change while the broker runs: read them through
        /// [`LiveConfig`](super::LiveConfig), not from [`ServerConfig`](super::ServerConfig).
        #[derive(Debug, Clone, PartialEq)]
        pub struct BrokerSettings {
            $($(#[$doc])* pub $field: $type,)*
        }

        impl BrokerSettings {
            /// Picks the typed values out of a parsed set.
            pub(super) fn from_values($values: &Values, $set: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
                Ok(Self { $($field: $read,)* })
            }
        }
    };
}

settings! {
    (values, set)

    // requests
    fetch_max_bytes: i32 = values.int("fetch.max.bytes"),
    max_request_partition_size_limit: i32 = values.int("max.request.partition.size.limit"),
    /// Whether `replica.selector.class` sends consumers to a replica in their rack (KIP-392).
    is_replica_selector_rack_aware: bool =
        values.optional_text("replica.selector.class").map(str::trim) == Some(RACK_AWARE_REPLICA_SELECTOR),
    max_incremental_fetch_session_cache_slots: i32 = values.int("max.incremental.fetch.session.cache.slots"),
    auto_create_topics_enable: bool = values.boolean("auto.create.topics.enable"),
    default_replication_factor: i16 = values.int("default.replication.factor") as i16,
    unconfirmed_leader_reads_enable: bool = values.boolean("unconfirmed.leader.reads.enable"),
    unverified_device_reads_enable: bool = values.boolean("unverified.device.reads.enable"),
    ssl_system_truststore_enable: bool = values.boolean("ssl.system.truststore.enable"),
    delete_topic_enable: bool = values.boolean("delete.topic.enable"),
    transaction_partition_verification_enable: bool = values.boolean("transaction.partition.verification.enable"),
    add_partitions_to_txn_retry_backoff_ms: i32 = values.int("add.partitions.to.txn.retry.backoff.ms"),
    add_partitions_to_txn_retry_backoff_max_ms: i32 = values.int("add.partitions.to.txn.retry.backoff.max.ms"),
    /// The settings for delivering records to share groups.
    share: ShareSettings = share(values),

    // scrubbing
    log_scrub_interval_ms: i64 = values.long("log.scrub.interval.ms"),
    log_scrub_max_bytes_per_second: i64 = values.long("log.scrub.max.bytes.per.second"),
    log_repair_max_bytes_per_second: i64 = values.long("log.repair.max.bytes.per.second"),

    // tiered storage
    remote_fetch_max_wait_ms: i64 = values.long("remote.fetch.max.wait.ms"),
    remote_list_offsets_request_timeout_ms: i64 = values.long("remote.list.offsets.request.timeout.ms"),
    remote_log_manager_task_interval_ms: i64 = values.long("remote.log.manager.task.interval.ms"),
    remote_log_manager_task_retry_backoff_ms: i64 = values.long("remote.log.manager.task.retry.backoff.ms"),
    remote_log_manager_task_retry_backoff_max_ms: i64 = values.long("remote.log.manager.task.retry.backoff.max.ms"),
    remote_log_manager_copier_thread_pool_size: i32 = values.int("remote.log.manager.copier.thread.pool.size"),
    remote_log_manager_expiration_thread_pool_size: i32 = values.int("remote.log.manager.expiration.thread.pool.size"),
    remote_log_manager_copy_max_bytes_per_second: i64 = values.long("remote.log.manager.copy.max.bytes.per.second"),
    remote_log_manager_fetch_max_bytes_per_second: i64 = values.long("remote.log.manager.fetch.max.bytes.per.second"),
    remote_log_reader_threads: i32 = values.int("remote.log.reader.threads"),
    remote_log_reader_max_pending_tasks: i32 = values.int("remote.log.reader.max.pending.tasks"),
    follower_fetch_last_tiered_offset_enable: bool = values.boolean("follower.fetch.last.tiered.offset.enable"),

    // connections
    /// -1 uses the system's default.
    socket_send_buffer_bytes: i32 = values.int("socket.send.buffer.bytes"),
    /// Whether the system sizes the send buffer of a connection from a follower (decision 9).
    is_send_buffer_unset: bool = values.int("socket.send.buffer.bytes") == KAFKAS_BUFFER_BYTES,
    /// -1 uses the system's default. Kafka's default value is treated as -1 (decision 9).
    socket_receive_buffer_bytes: i32 = match values.int("socket.receive.buffer.bytes") {
        KAFKAS_BUFFER_BYTES => -1,
        chosen => chosen,
    },
    socket_request_max_bytes: i32 = values.int("socket.request.max.bytes"),
    socket_listen_backlog_size: i32 = values.int("socket.listen.backlog.size"),
    socket_connection_setup_timeout_ms: i64 = values.long("socket.connection.setup.timeout.ms"),
    socket_connection_setup_timeout_max_ms: i64 = values.long("socket.connection.setup.timeout.max.ms"),
    connections_max_idle_ms: i64 = values.long("connections.max.idle.ms"),
    max_connections: i32 = values.int("max.connections"),
    max_connections_per_ip: i32 = values.int("max.connections.per.ip"),
    /// The limit for each host name or address.
    max_connections_per_ip_overrides: BTreeMap<String, i32> =
        overrides(values.text("max.connections.per.ip.overrides"))?,
    max_connection_creation_rate: i32 = values.int("max.connection.creation.rate"),
    /// `listener.name.<name>.max.connections` and the like, by the listener's name in upper case.
    listener_limits: BTreeMap<String, ListenerLimits> = listener_limits(set)?,
    quota_window_num: i32 = values.int("quota.window.num"),
    quota_window_size_seconds: i32 = values.int("quota.window.size.seconds"),
    telemetry_max_bytes: i32 = values.int("telemetry.max.bytes"),
    replication_quota_window_num: i32 = values.int("replication.quota.window.num"),
    replication_quota_window_size_seconds: i32 = values.int("replication.quota.window.size.seconds"),
    /// An explicit -1 means no limit. If the key is not set, the limit is a part of the process's memory.
    queued_max_request_bytes: i64 = values.long("queued.max.request.bytes"),

    // logs
    /// The log config of topics without configs of their own.
    log: LogConfig = log_config::of_broker(values),
    /// Log dirs that get no new partitions; `*` stands for all.
    cordoned_log_dirs: Vec<String> = values.list("cordoned.log.dirs").to_vec(),
    min_insync_replicas: i32 = values.int("min.insync.replicas"),
    producer_id_expiration_ms: i32 = values.int("producer.id.expiration.ms"),
    producer_id_expiration_check_interval_ms: i32 = values.int("producer.id.expiration.check.interval.ms"),
    log_initial_task_delay_ms: i64 = values.long("log.initial.task.delay.ms"),
    log_retention_check_interval_ms: i64 = values.long("log.retention.check.interval.ms"),
    log_flush_offset_checkpoint_interval_ms: i32 = values.int("log.flush.offset.checkpoint.interval.ms"),
    log_flush_start_offset_checkpoint_interval_ms: i32 = values.int("log.flush.start.offset.checkpoint.interval.ms"),
    replica_high_watermark_checkpoint_interval_ms: i64 = values.long("replica.high.watermark.checkpoint.interval.ms"),
    replica_lag_time_max_ms: i64 = values.long("replica.lag.time.max.ms"),
    replica_fetch_max_bytes: i32 = values.int("replica.fetch.max.bytes"),
    replica_fetch_response_max_bytes: i32 = values.int("replica.fetch.response.max.bytes"),
    replica_fetch_wait_max_ms: i32 = values.int("replica.fetch.wait.max.ms"),
    replica_fetch_backoff_ms: i32 = values.int("replica.fetch.backoff.ms"),
    replica_socket_timeout_ms: i32 = values.int("replica.socket.timeout.ms"),
    /// `None` uses the system's default (decision 9).
    replica_socket_receive_buffer_bytes: Option<u32> = u32::try_from(values.int("replica.socket.receive.buffer.bytes"))
        .ok()
        .filter(|bytes| ![0, KAFKAS_REPLICA_BUFFER_BYTES].contains(bytes)),
    /// `None` if the key is not set. The number then depends on the number of cores.
    num_replica_fetchers: Option<u8> = set
        .contains_key("num.replica.fetchers")
        .then(|| values.int("num.replica.fetchers").clamp(1, u8::MAX.into()) as u8),
    /// `None` if the key is not set. There is then one thread for each log dir.
    num_replica_alter_log_dirs_threads: Option<i64> = values.optional_long("num.replica.alter.log.dirs.threads"),
    num_recovery_threads_per_data_dir: i32 = values.int("num.recovery.threads.per.data.dir"),
    log_cleaner_enable: bool = values.boolean("log.cleaner.enable"),
    log_cleaner_threads: i32 = values.int("log.cleaner.threads"),
    log_cleaner_io_max_bytes_per_second: f64 = values.double("log.cleaner.io.max.bytes.per.second"),
    log_cleaner_dedupe_buffer_size: i64 = values.long("log.cleaner.dedupe.buffer.size"),
    log_cleaner_io_buffer_size: i32 = values.int("log.cleaner.io.buffer.size"),
    log_cleaner_io_buffer_load_factor: f64 = values.double("log.cleaner.io.buffer.load.factor"),
    log_cleaner_backoff_ms: i64 = values.long("log.cleaner.backoff.ms"),

    // coordinators
    offsets_topic_replication_factor: i16 = values.short("offsets.topic.replication.factor"),
    transaction_state_log_replication_factor: i16 = values.short("transaction.state.log.replication.factor"),
    offsets_commit_timeout_ms: i32 = values.int("offsets.commit.timeout.ms"),
    offsets_topic_compression_codec: Codec = codec(values.int("offsets.topic.compression.codec")),
    share_coordinator_state_topic_compression_codec: Codec =
        codec(values.int("share.coordinator.state.topic.compression.codec")),
    share_coordinator_state_topic_prune_interval_ms: i32 = values.int("share.coordinator.state.topic.prune.interval.ms"),
    share_coordinator_write_timeout_ms: i32 = values.int("share.coordinator.write.timeout.ms"),
    /// Whether `group.share.persister.class.name` keeps the state of share groups.
    is_share_state_stored: bool = values.text("group.share.persister.class.name").trim() == DEFAULT_PERSISTER,
    /// The keys that the share coordinator's decisions read.
    share_states: ShareStateSettings = ShareStateSettings {
        updates_per_snapshot: values.int("share.coordinator.snapshot.update.records.per.snapshot"),
        cold_snapshot_interval_ms: values.int("share.coordinator.cold.partition.snapshot.interval.ms"),
    },
    /// Whether `group.coordinator.rebalance.protocols` names `consumer` (KIP-848).
    is_consumer_protocol_enabled: bool = values
        .list("group.coordinator.rebalance.protocols")
        .iter()
        .any(|protocol| protocol.eq_ignore_ascii_case("consumer")),
    /// Whether `group.coordinator.rebalance.protocols` names `streams` (KIP-1071).
    is_streams_protocol_enabled: bool = values
        .list("group.coordinator.rebalance.protocols")
        .iter()
        .any(|protocol| protocol.eq_ignore_ascii_case("streams")),
    /// The keys of groups and offsets.
    groups: GroupSettings = groups(values),
    /// The keys of transactions.
    transactions: TransactionSettings = TransactionSettings {
        transaction_max_timeout_ms: values.int("transaction.max.timeout.ms"),
        transactional_id_expiration_ms: values.int("transactional.id.expiration.ms"),
        transaction_abort_timed_out_transaction_cleanup_interval_ms: values
            .int("transaction.abort.timed.out.transaction.cleanup.interval.ms"),
        transaction_remove_expired_transaction_cleanup_interval_ms: values
            .int("transaction.remove.expired.transaction.cleanup.interval.ms"),
    },
}

/// Kafka's class for `replica.selector.class` that looks at racks.
pub(super) const RACK_AWARE_REPLICA_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// Kafka's class for `group.share.persister.class.name` that uses the share coordinator.
pub(super) const DEFAULT_PERSISTER: &str = "org.apache.kafka.server.share.persister.DefaultStatePersister";

/// The connection limits of one listener. `None` means that the broker's limit applies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ListenerLimits {
    /// `max.connections`.
    pub max_connections: Option<i32>,
    /// `max.connection.creation.rate`.
    pub max_connection_creation_rate: Option<i32>,
}

/// Kafka's default for the socket buffers. Its shipped file repeats this value, so the value does not count as the
/// user's choice.
const KAFKAS_BUFFER_BYTES: i32 = 102_400;
/// The default of `replica.socket.receive.buffer.bytes`, which many files repeat.
const KAFKAS_REPLICA_BUFFER_BYTES: u32 = 65_536;

fn groups(values: &Values) -> GroupSettings {
    let bounded = |keys: [&str; 3]| {
        let [value, min, max] = keys.map(|key| values.int(key));
        group::Bounded { value, min, max }
    };
    GroupSettings {
        group_min_session_timeout_ms: values.int("group.min.session.timeout.ms"),
        group_max_session_timeout_ms: values.int("group.max.session.timeout.ms"),
        group_initial_rebalance_delay_ms: values.int("group.initial.rebalance.delay.ms"),
        group_max_size: values.int("group.max.size"),
        consumer: Timing {
            session_timeout_ms: bounded([
                "group.consumer.session.timeout.ms",
                "group.consumer.min.session.timeout.ms",
                "group.consumer.max.session.timeout.ms",
            ]),
            heartbeat_interval_ms: bounded([
                "group.consumer.heartbeat.interval.ms",
                "group.consumer.min.heartbeat.interval.ms",
                "group.consumer.max.heartbeat.interval.ms",
            ]),
            assignment_interval_ms: bounded([
                "group.consumer.assignment.interval.ms",
                "group.consumer.min.assignment.interval.ms",
                "group.consumer.max.assignment.interval.ms",
            ]),
        },
        group_consumer_max_size: values.int("group.consumer.max.size"),
        group_consumer_assignors: values.list("group.consumer.assignors").to_vec(),
        group_consumer_migration_policy: match values.text("group.consumer.migration.policy").to_lowercase().as_str() {
            "upgrade" => MigrationPolicy::Upgrade,
            "downgrade" => MigrationPolicy::Downgrade,
            "disabled" => MigrationPolicy::Disabled,
            _ => MigrationPolicy::Bidirectional,
        },
        group_consumer_regex_refresh_interval_ms: values.int("group.consumer.regex.refresh.interval.ms"),
        share: Timing {
            session_timeout_ms: bounded([
                "group.share.session.timeout.ms",
                "group.share.min.session.timeout.ms",
                "group.share.max.session.timeout.ms",
            ]),
            heartbeat_interval_ms: bounded([
                "group.share.heartbeat.interval.ms",
                "group.share.min.heartbeat.interval.ms",
                "group.share.max.heartbeat.interval.ms",
            ]),
            assignment_interval_ms: bounded([
                "group.share.assignment.interval.ms",
                "group.share.min.assignment.interval.ms",
                "group.share.max.assignment.interval.ms",
            ]),
        },
        group_share_max_size: values.int("group.share.max.size"),
        group_share_initialize_retry_interval_ms: values.int("group.share.initialize.retry.interval.ms"),
        streams: Timing {
            session_timeout_ms: bounded([
                "group.streams.session.timeout.ms",
                "group.streams.min.session.timeout.ms",
                "group.streams.max.session.timeout.ms",
            ]),
            heartbeat_interval_ms: bounded([
                "group.streams.heartbeat.interval.ms",
                "group.streams.min.heartbeat.interval.ms",
                "group.streams.max.heartbeat.interval.ms",
            ]),
            assignment_interval_ms: bounded([
                "group.streams.assignment.interval.ms",
                "group.streams.min.assignment.interval.ms",
                "group.streams.max.assignment.interval.ms",
            ]),
        },
        group_streams_max_size: values.int("group.streams.max.size"),
        group_streams_initial_rebalance_delay_ms: values.int("group.streams.initial.rebalance.delay.ms"),
        group_streams_num_standby_replicas: group::Bounded {
            value: values.int("group.streams.num.standby.replicas"),
            min: 0,
            max: values.int("group.streams.max.standby.replicas"),
        },
        group_streams_num_warmup_replicas: group::Bounded {
            value: values.int("group.streams.num.warmup.replicas"),
            min: 0,
            max: values.int("group.streams.max.warmup.replicas"),
        },
        group_streams_task_offset_interval_ms: group::Bounded {
            value: values.int("group.streams.task.offset.interval.ms"),
            min: values.int("group.streams.min.task.offset.interval.ms"),
            max: i32::MAX,
        },
        group_streams_acceptable_recovery_lag: values.long("group.streams.acceptable.recovery.lag"),
        group_streams_rack_aware_assignment_tags: values.list("group.streams.rack.aware.assignment.tags").to_vec(),
        offset_metadata_max_bytes: values.int("offset.metadata.max.bytes"),
        offsets_retention_minutes: values.int("offsets.retention.minutes"),
        offsets_retention_check_interval_ms: values.long("offsets.retention.check.interval.ms"),
    }
}

fn codec(id: i32) -> Codec {
    u8::try_from(id).ok().and_then(Codec::from_id).unwrap_or(Codec::None)
}

fn share(values: &Values) -> ShareSettings {
    let bounded =
        |min, default, max| Bounded { min: values.int(min), default: values.int(default), max: values.int(max) };
    ShareSettings {
        record_lock_duration_ms: bounded(
            "group.share.min.record.lock.duration.ms",
            "group.share.record.lock.duration.ms",
            "group.share.max.record.lock.duration.ms",
        ),
        delivery_count_limit: bounded(
            "group.share.min.delivery.count.limit",
            "group.share.delivery.count.limit",
            "group.share.max.delivery.count.limit",
        ),
        partition_max_record_locks: bounded(
            "group.share.min.partition.max.record.locks",
            "group.share.partition.max.record.locks",
            "group.share.max.partition.max.record.locks",
        ),
        max_share_sessions: values.int("group.share.max.share.sessions"),
        deadletterqueue_auto_create_topics_enable: values.boolean("errors.deadletterqueue.auto.create.topics.enable"),
        deadletterqueue_topic_name_prefix: values.text("errors.deadletterqueue.topic.name.prefix").to_owned(),
    }
}

fn listener_limits(set: &BTreeMap<String, String>) -> Result<BTreeMap<String, ListenerLimits>, ConfigError> {
    let mut limits: BTreeMap<String, ListenerLimits> = BTreeMap::new();
    for (key, text) in set.iter().filter(|(key, _)| is_listener_limit(key)) {
        let base = base_name(key);
        let Some(definition) = broker_key(base).map(|key| key.definition) else { continue };
        let value = parse(&definition, text)?.as_i64().map(|value| value as i32);
        let name = key.trim_start_matches(LISTENER_PREFIX).trim_end_matches(base).trim_end_matches('.');
        let limits = limits.entry(name.to_uppercase()).or_default();
        if base == "max.connections" {
            limits.max_connections = value;
        } else {
            limits.max_connection_creation_rate = value;
        }
    }
    Ok(limits)
}

const LISTENER_PREFIX: &str = "listener.name.";

/// Whether a key limits the connections of a single listener.
pub(super) fn is_listener_limit(key: &str) -> bool {
    key.starts_with(LISTENER_PREFIX) && ["max.connections", "max.connection.creation.rate"].contains(&base_name(key))
}

/// `host:limit,…`; the host may be an IPv6 address.
fn overrides(text: &str) -> Result<BTreeMap<String, i32>, ConfigError> {
    split_list(text)
        .iter()
        .map(|entry| {
            entry
                .rsplit_once(':')
                .and_then(|(host, limit)| Some((host.trim().to_owned(), limit.trim().parse().ok()?)))
                .ok_or_else(|| {
                    ConfigError::invalid_value(
                        "max.connections.per.ip.overrides",
                        text,
                        &format!("{entry} is not of the form host:limit"),
                    )
                })
        })
        .collect()
}
