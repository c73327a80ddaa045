//! Every metric: its default name, its labels, Kafka's MBean for it, and its meaning.
//!
//! Default names are those that Strimzi's rules give the MBeans. Labels are the MBean's remaining keys, in Kafka's
//! order.

use std::fmt::Write as _;

/// One metric.
#[derive(Debug)]
pub struct Metric {
    /// The default name.
    pub name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) labels: &'static [&'static str],
    /// The MBean without the labels; empty if Kafka has none.
    pub(crate) bean: &'static str,
    pub(crate) attribute: &'static str,
    pub(crate) help: &'static str,
}

/// Prometheus' type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Gauge,
    Counter,
    Histogram,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Gauge => "gauge",
            Self::Counter => "counter",
            Self::Histogram => "histogram",
        }
    }
}

impl Metric {
    /// Returns the domain and the keys of the MBean.
    pub(crate) fn object_name<'a>(&self) -> (&'a str, Vec<(&'a str, &'a str)>) {
        let (domain, keys) = self.bean.split_once(':').unwrap_or_default();
        (domain, keys.split(',').filter_map(|key| key.split_once('=')).collect())
    }

    /// Returns the name that Strimzi's Metrics Reporter gives the MBean.
    pub(crate) fn reporter_name(&self) -> String {
        let (domain, keys) = self.object_name();
        let end = match self.attribute {
            "MeanRate" => "total",
            "Count" if self.kind == Kind::Counter => "total",
            "Count" | "Value" => "",
            "current-state" => "current-state-info",
            other => other.trim_end_matches("-total"),
        };
        let words = [domain].into_iter().chain(keys.iter().map(|(_, value)| *value)).chain([end]);
        words.collect::<Vec<_>>().join("_").trim_end_matches('_').replace(['.', '-'], "_").to_lowercase()
    }
}

/// Renders the table in `docs/metrics-reference.md`.
pub fn reference() -> String {
    let mut page = String::from("| name | type | labels | meaning | MBean and attribute |\n|---|---|---|---|---|\n");
    for Metric { name, kind, labels, bean, attribute, help } in ALL {
        let bean = if bean.is_empty() { String::new() } else { format!("`{bean}` {attribute}") };
        // Writing to a `String` cannot fail.
        _ = writeln!(page, "| `{name}` | {} | {} | {help} | {bean} |", kind.name(), labels.join(", "));
    }
    page
}

/// Declares metrics. Each entry has the form `STATIC: Kind "name" [labels] ("MBean" "attribute") "help";`.
macro_rules! metrics {
    ($($static:ident: $kind:ident $name:literal [$($label:ident)*] $(($bean:literal $attribute:literal))? $help:literal;)*) => {
        $(
            #[doc = $help]
            pub static $static: Metric = Metric {
                name: $name,
                kind: Kind::$kind,
                labels: &[$(stringify!($label)),*],
                bean: concat!($($bean)?),
                attribute: concat!($($attribute)?),
                help: $help,
            };
        )*

        /// All metrics.
        pub static ALL: &[&Metric] = &[$(&$static),*];
    };
}

metrics! {
    // Traffic. Each metric with a topic label also has a series without it, which is the broker's total.
    MESSAGES_IN: Counter "kafka_server_brokertopicmetrics_messagesin_total" [topic]
        ("kafka.server:type=BrokerTopicMetrics,name=MessagesInPerSec" "Count")
        "Records appended as the leader.";
    BYTES_IN: Counter "kafka_server_brokertopicmetrics_bytesin_total" [topic]
        ("kafka.server:type=BrokerTopicMetrics,name=BytesInPerSec" "Count")
        "Bytes appended as the leader.";
    BYTES_OUT: Counter "kafka_server_brokertopicmetrics_bytesout_total" [topic]
        ("kafka.server:type=BrokerTopicMetrics,name=BytesOutPerSec" "Count")
        "Bytes of records sent to consumers.";
    PRODUCE_REQUESTS: Counter "kafka_server_brokertopicmetrics_totalproducerequests_total" [topic]
        ("kafka.server:type=BrokerTopicMetrics,name=TotalProduceRequestsPerSec" "Count")
        "Appends requested by producers and coordinators.";
    FAILED_PRODUCE_REQUESTS: Counter "kafka_server_brokertopicmetrics_failedproducerequests_total" [topic]
        ("kafka.server:type=BrokerTopicMetrics,name=FailedProduceRequestsPerSec" "Count")
        "Appends that failed because of invalid records, a wrong sequence number or too few replicas.";
    FETCH_REQUESTS: Counter "kafka_server_brokertopicmetrics_totalfetchrequests_total" [topic]
        ("kafka.server:type=BrokerTopicMetrics,name=TotalFetchRequestsPerSec" "Count")
        "Fetch requests, counted once for each partition. For idle partitions, the count may lag by up to 5 seconds, \
         and may miss the last fetches of a fetch session.";
    FAILED_FETCH_REQUESTS: Counter "kafka_server_brokertopicmetrics_failedfetchrequests_total" [topic]
        ("kafka.server:type=BrokerTopicMetrics,name=FailedFetchRequestsPerSec" "Count")
        "Partitions in Fetch requests that failed with a storage error.";
    REPLICATION_BYTES_IN: Counter "kafka_server_brokertopicmetrics_replicationbytesin_total" []
        ("kafka.server:type=BrokerTopicMetrics,name=ReplicationBytesInPerSec" "Count")
        "Bytes appended as a follower.";
    REPLICATION_BYTES_OUT: Counter "kafka_server_brokertopicmetrics_replicationbytesout_total" []
        ("kafka.server:type=BrokerTopicMetrics,name=ReplicationBytesOutPerSec" "Count")
        "Bytes of records sent to followers.";

    // Requests and connections.
    REQUESTS: Counter "kafka_network_requestmetrics_requests_total" [request version]
        ("kafka.network:type=RequestMetrics,name=RequestsPerSec" "Count")
        "Completed requests.";
    ERRORS: Counter "kafka_network_requestmetrics_errors_total" [request error]
        ("kafka.network:type=RequestMetrics,name=ErrorsPerSec" "Count")
        "Error codes in responses. NONE counts responses without an error.";
    REQUEST_TIME: Gauge "kafka_network_requestmetrics_totaltimems" [request]
        ("kafka.network:type=RequestMetrics,name=TotalTimeMs" "Count")
        "Milliseconds from receiving a request to sending its response, in the last minute.";
    REQUEST_DURATION: Histogram "milena_request_duration_seconds" [request]
        "Time from receiving a request to sending its response.";
    REQUEST_MEMORY: Gauge "milena_request_memory_bytes" []
        "Memory used by large requests and unsent responses.";
    CONNECTIONS: Gauge "kafka_server_socket_server_metrics_connection_count" [listener networkProcessor]
        ("kafka.server:type=socket-server-metrics" "connection-count")
        "Open connections.";
    CLIENT_SOFTWARE: Gauge "milena_client_connections" [software]
        "Open connections by client library; at most 100 libraries.";
    REFUSALS: Counter "milena_refusals_total" [kind]
        "Rejected logins, operations, connections and requests.";
    CERTIFICATE_EXPIRY: Gauge "milena_certificate_expiry_timestamp_seconds" [listener]
        "When the certificate of a listener expires.";
    NETWORK_IDLE: Gauge "kafka_network_socketserver_networkprocessoravgidle_percent" []
        ("kafka.network:type=SocketServer,name=NetworkProcessorAvgIdlePercent" "Value")
        "Fraction of time that the network threads are idle, from 0 to 1.";
    HANDLER_IDLE: Gauge "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent" []
        ("kafka.server:type=KafkaRequestHandlerPool,name=RequestHandlerAvgIdlePercent" "MeanRate")
        "Fraction of time that the network threads, which also handle requests, are idle, from 0 to 1.";

    // The replicas of this broker.
    PARTITION_COUNT: Gauge "kafka_server_replicamanager_partitioncount" []
        ("kafka.server:type=ReplicaManager,name=PartitionCount" "Value")
        "Replicas on this broker.";
    LEADER_COUNT: Gauge "kafka_server_replicamanager_leadercount" []
        ("kafka.server:type=ReplicaManager,name=LeaderCount" "Value")
        "Partitions that this broker leads.";
    UNDER_REPLICATED_COUNT: Gauge "kafka_server_replicamanager_underreplicatedpartitions" []
        ("kafka.server:type=ReplicaManager,name=UnderReplicatedPartitions" "Value")
        "Partitions that this broker leads and that have an out-of-sync replica.";
    UNDER_MIN_ISR_COUNT: Gauge "kafka_server_replicamanager_underminisrpartitioncount" []
        ("kafka.server:type=ReplicaManager,name=UnderMinIsrPartitionCount" "Value")
        "Partitions that this broker leads and whose ISR is smaller than min.insync.replicas.";
    AT_MIN_ISR_COUNT: Gauge "kafka_server_replicamanager_atminisrpartitioncount" []
        ("kafka.server:type=ReplicaManager,name=AtMinIsrPartitionCount" "Value")
        "Partitions that this broker leads and whose ISR size equals min.insync.replicas.";
    REASSIGNING_COUNT: Gauge "kafka_server_replicamanager_reassigningpartitions" []
        ("kafka.server:type=ReplicaManager,name=ReassigningPartitions" "Value")
        "Partitions that this broker leads and that are being reassigned.";
    OFFLINE_REPLICA_COUNT: Gauge "kafka_server_replicamanager_offlinereplicacount" []
        ("kafka.server:type=ReplicaManager,name=OfflineReplicaCount" "Value")
        "Replicas on this broker that have failed.";
    ISR_SHRINKS: Counter "kafka_server_replicamanager_isrshrinks_total" []
        ("kafka.server:type=ReplicaManager,name=IsrShrinksPerSec" "Count")
        "ISR shrinks of the partitions that this broker leads.";
    ISR_EXPANDS: Counter "kafka_server_replicamanager_isrexpands_total" []
        ("kafka.server:type=ReplicaManager,name=IsrExpandsPerSec" "Count")
        "ISR expansions of the partitions that this broker leads.";
    FOLLOWER_LAG: Gauge "kafka_server_replicafetchermanager_maxlag" [clientId]
        ("kafka.server:type=ReplicaFetcherManager,name=MaxLag" "Value")
        "Largest lag of a follower on this broker, in committed records.";

    // Single replicas.
    REPLICAS: Gauge "kafka_cluster_partition_replicascount" [topic partition]
        ("kafka.cluster:type=Partition,name=ReplicasCount" "Value")
        "Replicas of a partition; 0 on a follower.";
    AT_MIN_ISR: Gauge "kafka_cluster_partition_atminisr" [topic partition]
        ("kafka.cluster:type=Partition,name=AtMinIsr" "Value")
        "1 on the leader if the partition is at min.insync.replicas.";
    UNDER_MIN_ISR: Gauge "kafka_cluster_partition_underminisr" [topic partition]
        ("kafka.cluster:type=Partition,name=UnderMinIsr" "Value")
        "1 on the leader if the partition is below min.insync.replicas.";
    UNDER_REPLICATED: Gauge "kafka_cluster_partition_underreplicated" [topic partition]
        ("kafka.cluster:type=Partition,name=UnderReplicated" "Value")
        "1 on the leader if a replica is not in sync.";
    IN_SYNC_REPLICAS: Gauge "kafka_cluster_partition_insyncreplicascount" [topic partition]
        ("kafka.cluster:type=Partition,name=InSyncReplicasCount" "Value")
        "In-sync replicas of a partition; 0 on a follower.";
    STABLE_OFFSET_LAG: Gauge "kafka_cluster_partition_laststableoffsetlag" [topic partition]
        ("kafka.cluster:type=Partition,name=LastStableOffsetLag" "Value")
        "Offsets between the last stable offset and the high watermark, caused by open transactions.";
    LOG_SIZE: Gauge "kafka_log_log_size" [topic partition]
        ("kafka.log:type=Log,name=Size" "Value")
        "Size of a replica in bytes.";
    LOG_START: Gauge "kafka_log_log_logstartoffset" [topic partition]
        ("kafka.log:type=Log,name=LogStartOffset" "Value")
        "Log start offset of a replica.";
    LOG_END: Gauge "kafka_log_log_logendoffset" [topic partition]
        ("kafka.log:type=Log,name=LogEndOffset" "Value")
        "Log end offset of a replica.";
    TOPIC_SIZE: Gauge "milena_topic_size_bytes" [topic]
        "Bytes of a topic's replicas on this broker.";

    // Log dirs and compaction.
    OFFLINE_LOG_DIRS: Gauge "kafka_log_logmanager_offlinelogdirectorycount" []
        ("kafka.log:type=LogManager,name=OfflineLogDirectoryCount" "Value")
        "Log dirs that have failed.";
    DISK_FREE: Gauge "milena_log_dir_free_bytes" [path]
        "Free space on the disk of a log dir.";
    DISK_SIZE: Gauge "milena_log_dir_capacity_bytes" [path]
        "Size of the disk of a log dir.";
    QUARANTINED_BYTES: Gauge "milena_log_dir_aside_bytes" [path]
        "Quarantined bytes in a log dir. They stay until an operator removes them.";
    RETENTION_PAUSED: Gauge "milena_retention_paused_partitions" []
        "Replicas on this broker whose retention and compaction are paused after a restore of the metadata.";
    RECENT_REPAIRS: Gauge "milena_log_dir_recent_repairs" [path]
        "Repairs of corrupt or missing segments in a log dir in the last 30 days.";
    REPAIRS: Counter "milena_repairs_total" []
        "Repairs: segments repaired, whole logs copied again from another replica, and tiered segments uploaded again.";
    SCRUB_BYTES: Counter "milena_scrub_read_bytes_total" []
        "Bytes read by scrubs (integrity checks), by repairs, and by checks of a replica's old log before it is \
         deleted.";
    UNSOUND_PARTITIONS: Gauge "milena_unsound_partitions" []
        "Partitions that are corrupt on this broker. The leader also counts a partition if another replica or the copy \
         in remote storage is corrupt or has different records.";
    VERIFIED: Gauge "milena_partition_verified_timestamp_seconds" [topic partition]
        "When the leader last verified that all replicas of a partition have the same records. Absent until the first \
         such check.";
    SYNC_DURATION: Histogram "milena_log_dir_sync_duration_seconds" [path]
        "Time to sync one log to disk.";
    CLEANER_BUFFER: Gauge "kafka_log_logcleaner_max_buffer_utilization_percent" []
        ("kafka.log:type=LogCleaner,name=max-buffer-utilization-percent" "Value")
        "Utilization of the cleaner's key table in the last compaction.";
    CLEANER_RECOPY: Gauge "kafka_log_logcleaner_cleaner_recopy_percent" []
        ("kafka.log:type=LogCleaner,name=cleaner-recopy-percent" "Value")
        "Fraction of the log's bytes that the last compaction kept.";
    CLEANER_TIME: Gauge "kafka_log_logcleaner_max_clean_time_secs" []
        ("kafka.log:type=LogCleaner,name=max-clean-time-secs" "Value")
        "Duration of the last compaction in seconds.";
    CLEANER_DELAY: Gauge "kafka_log_logcleaner_max_compaction_delay_secs" []
        ("kafka.log:type=LogCleaner,name=max-compaction-delay-secs" "Value")
        "Seconds by which compaction is overdue according to max.compaction.lag.ms.";
    CLEANER_DEAD_THREADS: Gauge "kafka_log_logcleaner_deadthreadcount" []
        ("kafka.log:type=LogCleaner,name=DeadThreadCount" "Value")
        "Threads of the cleaner that have died.";
    CLEANER_DIRTY: Gauge "kafka_log_logcleanermanager_max_dirty_percent" []
        ("kafka.log:type=LogCleanerManager,name=max-dirty-percent" "Value")
        "Highest dirty ratio of any log: the fraction of the log that is not compacted yet.";
    CLEANER_PAUSE: Gauge "kafka_log_logcleanermanager_time_since_last_run_ms" []
        ("kafka.log:type=LogCleanerManager,name=time-since-last-run-ms" "Value")
        "Milliseconds since the cleaner last looked for a log to compact.";
    UNCLEANABLE: Gauge "kafka_log_logcleanermanager_uncleanable_partitions_count" [logDirectory]
        ("kafka.log:type=LogCleanerManager,name=uncleanable-partitions-count" "Value")
        "Partitions whose compaction has failed.";
    CLEANER_READ: Counter "milena_cleaner_read_bytes_total" []
        "Bytes that compaction has read.";
    CLEANER_WRITTEN: Counter "milena_cleaner_written_bytes_total" []
        "Bytes that compaction has written.";

    // Tiered storage. Only brokers with a remote store have these.
    REMOTE_COPY_BYTES: Counter "kafka_server_brokertopicmetrics_remotecopybytes_total" []
        ("kafka.server:type=BrokerTopicMetrics,name=RemoteCopyBytesPerSec" "Count")
        "Bytes written to remote storage.";
    REMOTE_COPY_REQUESTS: Counter "kafka_server_brokertopicmetrics_remotecopyrequests_total" []
        ("kafka.server:type=BrokerTopicMetrics,name=RemoteCopyRequestsPerSec" "Count")
        "Attempts to write an object to remote storage.";
    REMOTE_COPY_ERRORS: Counter "kafka_server_brokertopicmetrics_remotecopyerrors_total" []
        ("kafka.server:type=BrokerTopicMetrics,name=RemoteCopyErrorsPerSec" "Count")
        "Failed writes to remote storage.";
    REMOTE_FETCH_BYTES: Counter "kafka_server_brokertopicmetrics_remotefetchbytes_total" []
        ("kafka.server:type=BrokerTopicMetrics,name=RemoteFetchBytesPerSec" "Count")
        "Bytes read from remote storage.";
    REMOTE_FETCH_REQUESTS: Counter "kafka_server_brokertopicmetrics_remotefetchrequests_total" []
        ("kafka.server:type=BrokerTopicMetrics,name=RemoteFetchRequestsPerSec" "Count")
        "Attempts to read an object from remote storage.";
    REMOTE_FETCH_ERRORS: Counter "kafka_server_brokertopicmetrics_remotefetcherrors_total" []
        ("kafka.server:type=BrokerTopicMetrics,name=RemoteFetchErrorsPerSec" "Count")
        "Failed reads from remote storage.";
    REMOTE_DELETE_REQUESTS: Counter "kafka_server_brokertopicmetrics_remotedeleterequests_total" []
        ("kafka.server:type=BrokerTopicMetrics,name=RemoteDeleteRequestsPerSec" "Count")
        "Requests to delete objects from remote storage.";
    REMOTE_DELETE_ERRORS: Counter "kafka_server_brokertopicmetrics_remotedeleteerrors_total" []
        ("kafka.server:type=BrokerTopicMetrics,name=RemoteDeleteErrorsPerSec" "Count")
        "Failed requests to delete objects from remote storage.";
    REMOTE_COPY_LAG_BYTES: Gauge "kafka_server_brokertopicmetrics_remotecopylagbytes" [topic]
        ("kafka.server:type=BrokerTopicMetrics,name=RemoteCopyLagBytes" "Value")
        "Bytes of closed segments that this leader has not uploaded yet.";
    REMOTE_COPY_LAG_SEGMENTS: Gauge "kafka_server_brokertopicmetrics_remotecopylagsegments" [topic]
        ("kafka.server:type=BrokerTopicMetrics,name=RemoteCopyLagSegments" "Value")
        "Closed segments that this leader has not uploaded yet.";
    REMOTE_LOG_BYTES: Gauge "kafka_server_brokertopicmetrics_remotelogsizebytes" [topic]
        ("kafka.server:type=BrokerTopicMetrics,name=RemoteLogSizeBytes" "Value")
        "Bytes in remote storage, for the partitions that this broker leads.";
    REMOTE_LOG_SEGMENTS: Gauge "kafka_server_brokertopicmetrics_remotelogmetadatacount" [topic]
        ("kafka.server:type=BrokerTopicMetrics,name=RemoteLogMetadataCount" "Value")
        "Segments in remote storage, for the partitions that this broker leads.";
    REMOTE_STORE_UP: Gauge "milena_remote_store_up" []
        "0 if the last request to remote storage failed, otherwise 1.";

    // Nodes with the controller role.
    ACTIVE_CONTROLLER: Gauge "kafka_controller_kafkacontroller_activecontrollercount" []
        ("kafka.controller:type=KafkaController,name=ActiveControllerCount" "Value")
        "1 on the active controller.";
    OFFLINE_PARTITIONS: Gauge "kafka_controller_kafkacontroller_offlinepartitionscount" []
        ("kafka.controller:type=KafkaController,name=OfflinePartitionsCount" "Value")
        "Partitions without a leader.";
    IMBALANCED_PARTITIONS: Gauge "kafka_controller_kafkacontroller_preferredreplicaimbalancecount" []
        ("kafka.controller:type=KafkaController,name=PreferredReplicaImbalanceCount" "Value")
        "Partitions whose leader is not the preferred replica.";
    GLOBAL_TOPICS: Gauge "kafka_controller_kafkacontroller_globaltopiccount" []
        ("kafka.controller:type=KafkaController,name=GlobalTopicCount" "Value")
        "Topics of the cluster.";
    GLOBAL_PARTITIONS: Gauge "kafka_controller_kafkacontroller_globalpartitioncount" []
        ("kafka.controller:type=KafkaController,name=GlobalPartitionCount" "Value")
        "Partitions of the cluster.";
    ACTIVE_BROKERS: Gauge "kafka_controller_kafkacontroller_activebrokercount" []
        ("kafka.controller:type=KafkaController,name=ActiveBrokerCount" "Value")
        "Brokers that are not fenced.";
    FENCED_BROKERS: Gauge "kafka_controller_kafkacontroller_fencedbrokercount" []
        ("kafka.controller:type=KafkaController,name=FencedBrokerCount" "Value")
        "Brokers that are fenced.";
    UNCLEAN_ELECTIONS: Counter "kafka_controller_controllerstats_uncleanleaderelections_total" []
        ("kafka.controller:type=ControllerStats,name=UncleanLeaderElectionsPerSec" "Count")
        "Unclean leader elections: the new leader was neither in sync nor an eligible leader replica (ELR).";

    // The metadata quorum.
    RAFT_STATE: Gauge "kafka_server_raftmetrics_current_state" []
        ("kafka.server:type=raft-metrics" "current-state")
        "Role of this node: leader, follower, observer or unattached.";
    RAFT_LEADER: Gauge "kafka_server_raftmetrics_current_leader" []
        ("kafka.server:type=raft-metrics" "current-leader")
        "Id of the quorum leader, or -1.";
    RAFT_VOTE: Gauge "kafka_server_raftmetrics_current_vote" []
        ("kafka.server:type=raft-metrics" "current-vote")
        "Id of the node that this node has voted for or follows, or -1.";
    RAFT_EPOCH: Gauge "kafka_server_raftmetrics_current_epoch" []
        ("kafka.server:type=raft-metrics" "current-epoch")
        "Epoch of the quorum.";
    RAFT_HIGH_WATERMARK: Gauge "kafka_server_raftmetrics_high_watermark" []
        ("kafka.server:type=raft-metrics" "high-watermark")
        "End offset of the metadata that this node has applied.";
    RAFT_LOG_END: Gauge "kafka_server_raftmetrics_log_end_offset" []
        ("kafka.server:type=raft-metrics" "log-end-offset")
        "End offset of this node's metadata log.";
    RAFT_APPEND_RATE: Gauge "kafka_server_raftmetrics_append_records_rate" []
        ("kafka.server:type=raft-metrics" "append-records-rate")
        "Metadata records written per second as the leader.";
    RAFT_FETCH_RATE: Gauge "kafka_server_raftmetrics_fetch_records_rate" []
        ("kafka.server:type=raft-metrics" "fetch-records-rate")
        "Metadata records received per second from the leader.";
    RAFT_COMMIT_LATENCY: Gauge "kafka_server_raftmetrics_commit_latency_avg" []
        ("kafka.server:type=raft-metrics" "commit-latency-avg")
        "Average latency of a metadata commit in the last minute, in milliseconds.";
    RAFT_REQUESTS: Counter "kafka_server_raftchannelmetrics_request_total" []
        ("kafka.server:type=raft-channel-metrics" "request-total")
        "Requests to other nodes of the quorum.";
    RAFT_BYTES_OUT: Counter "kafka_server_raftchannelmetrics_outgoing_byte_total" []
        ("kafka.server:type=raft-channel-metrics" "outgoing-byte-total")
        "Bytes of requests to other nodes of the quorum.";
    RAFT_RESPONSES: Counter "kafka_server_raftchannelmetrics_response_total" []
        ("kafka.server:type=raft-channel-metrics" "response-total")
        "Responses from other nodes of the quorum.";
    RAFT_BYTES_IN: Counter "kafka_server_raftchannelmetrics_incoming_byte_total" []
        ("kafka.server:type=raft-channel-metrics" "incoming-byte-total")
        "Bytes of responses from other nodes of the quorum.";

    // Groups.
    GROUP_COUNT: Gauge "kafka_server_group_coordinator_metrics_group_count" [protocol]
        ("kafka.server:type=group-coordinator-metrics" "group-count")
        "Groups that this broker coordinates.";
    GROUP_STATES: Gauge "milena_groups" [state]
        "Groups that this broker coordinates, by state.";
    SHARE_GROUP_COUNT: Gauge "kafka_server_group_coordinator_metrics_share_group_count" [state]
        ("kafka.server:type=group-coordinator-metrics" "share-group-count")
        "Share groups that this broker coordinates.";
    STREAMS_GROUP_COUNT: Gauge "kafka_server_group_coordinator_metrics_streams_group_count" [state]
        ("kafka.server:type=group-coordinator-metrics" "streams-group-count")
        "Streams groups that this broker coordinates.";

    // Share groups at the leaders of their partitions.
    SHARE_SESSIONS: Gauge "kafka_server_sharesessioncache_sharesessionscount" []
        ("kafka.server:type=ShareSessionCache,name=ShareSessionsCount" "Value")
        "Open sessions of share consumers.";
    SHARE_SESSION_PARTITIONS: Gauge "kafka_server_sharesessioncache_sharepartitionscount" []
        ("kafka.server:type=ShareSessionCache,name=SharePartitionsCount" "Value")
        "Partitions in the sessions of share consumers.";
    SHARE_ACKNOWLEDGEMENTS: Counter "kafka_server_sharegroupmetrics_recordacknowledgements_total" [ackType]
        ("kafka.server:type=ShareGroupMetrics,name=RecordAcknowledgementsPerSec" "Count")
        "Records that share consumers have acknowledged: Accept, Release, Reject or Renew.";
    SHARE_LOCK_TIMEOUTS: Counter "kafka_server_sharepartitionmetrics_acquisitionlocktimeout_total" []
        ("kafka.server:type=SharePartitionMetrics,name=AcquisitionLockTimeoutPerSec" "Count")
        "Records whose lock has expired, in all share groups.";
    SHARE_DEAD_LETTERS: Counter "kafka_server_sharegroupmetrics_deadletterqueuerecordcount_total" []
        ("kafka.server:type=ShareGroupMetrics,name=DeadLetterQueueRecordCount" "Count")
        "Records that this broker has written to dead-letter topics, for all share groups.";
    SHARE_DEAD_LETTER_REQUESTS: Counter "kafka_server_sharegroupmetrics_deadletterqueuetotalproducerequests_total" []
        ("kafka.server:type=ShareGroupMetrics,name=DeadLetterQueueTotalProduceRequestsPerSec" "Count")
        "Attempts to write a batch to a dead-letter topic.";
    SHARE_DEAD_LETTER_FAILURES: Counter "kafka_server_sharegroupmetrics_deadletterqueuefailedproducerequests_total" []
        ("kafka.server:type=ShareGroupMetrics,name=DeadLetterQueueFailedProduceRequestsPerSec" "Count")
        "Failed attempts to write a batch to a dead-letter topic. The broker retries them.";
    SHARE_BLOCKED_LETTERS: Gauge "milena_share_blocked_dead_letters" []
        "Records that cannot be written to their dead-letter topic. `milena doctor` shows the cause.";
    SHARE_IN_FLIGHT: Gauge "kafka_server_sharepartitionmetrics_inflightmessagecount" [group topic partition]
        ("kafka.server:type=SharePartitionMetrics,name=InFlightMessageCount" "Value")
        "Number of offsets between a share group's start offset and the last offset delivered to the group.";
    SHARE_IN_FLIGHT_RANGES: Gauge "kafka_server_sharepartitionmetrics_inflightbatchcount" [group topic partition]
        ("kafka.server:type=SharePartitionMetrics,name=InFlightBatchCount" "Value")
        "Number of offset ranges that the partition leader uses to track the in-flight records of a share group.";

    // Mirrors. A cluster without a mirror has none of these series.
    MIRROR_TOPICS: Gauge "milena_mirror_topics" [mirror state]
        "Number of a mirror's topics in each state. Every broker reports the same number.";
    MIRROR_ERRORS: Gauge "milena_mirror_troubles" [mirror]
        "Current errors that keep this broker from copying from the source cluster. `milena doctor` lists them.";
    MIRROR_NOT_SEEN: Gauge "milena_mirror_not_seen" [mirror subject]
        "Items that this broker could not compare with the source cluster. The label `subject` is their kind: \
         `records`, `groups`, `configs` or `acls`.";
    MIRROR_UNKNOWN_LAG: Gauge "milena_mirror_unknown_lag_partitions" [mirror]
        "Mirrored partitions that this broker leads and whose lag behind the source cluster is unknown.";
    MIRROR_LAG_RECORDS: Gauge "milena_mirror_lag_records" [mirror topic]
        "Lag of a mirrored topic in offsets, in the partitions that this broker leads; absent if any lag is unknown.";
    MIRROR_LAG_SECONDS: Gauge "milena_mirror_lag_seconds" [mirror topic]
        "Largest lag in seconds among the mirrored partitions that this broker leads; absent if any lag is unknown.";
    MIRROR_LATE_RECORDS: Gauge "milena_mirror_late_records" [mirror topic]
        "Offsets written to the source cluster after the cutover, for the partitions that this broker leads.";
    MIRROR_PARTITION_LAG_RECORDS: Gauge "milena_mirror_partition_lag_records" [mirror topic partition]
        "Lag of one mirrored partition in offsets, with `metrics.partitions=all`; absent if unknown.";
    MIRROR_PARTITION_LAG_SECONDS: Gauge "milena_mirror_partition_lag_seconds" [mirror topic partition]
        "Lag of one mirrored partition in seconds, with `metrics.partitions=all`; absent if unknown.";

    // The schema registry. A broker without one has none of these series.
    REGISTRY_AVAILABLE: Gauge "milena_schema_registry_available" []
        "1 if the registry has loaded its topic and can read it.";
    REGISTRY_READ_ONLY: Gauge "milena_schema_registry_read_only" []
        "1 if the schema registry rejects changes or new schema ids, because its topic has a problem or another \
         program writes to that topic. `milena doctor` shows why.";
    REGISTRY_SUBJECTS: Gauge "milena_schema_registry_subjects" []
        "Subjects in the registry.";
    REGISTRY_SCHEMAS: Gauge "milena_schema_registry_schemas" []
        "Schemas in the registry.";
    REGISTRY_SKIPPED: Gauge "milena_schema_registry_skipped_records" [reason]
        "Records in the schema registry's topic that the registry has skipped, by reason: `unknown_key` or `bad`.";
    REGISTRY_CONFLICTS: Gauge "milena_schema_registry_conflicts" []
        "Schema ids that are assigned to more than one schema.";
    REGISTRY_STORED: Gauge "milena_schema_registry_stored_bytes" []
        "Memory used by the registry's schemas and settings.";
    REGISTRY_STORED_MAX: Gauge "milena_schema_registry_stored_max_bytes" []
        "Memory limit at which the registry rejects new schemas and settings.";

    // The metrics of kafka_exporter. Exactly one node reports each series.
    BROKERS: Gauge "kafka_brokers" []
        "Brokers that are not fenced.";
    BROKER_INFO: Gauge "kafka_broker_info" [id address]
        "1 for each broker that is not fenced.";
    TOPIC_PARTITIONS: Gauge "kafka_topic_partitions" [topic]
        "Partitions of a topic.";
    PARTITION_CURRENT_OFFSET: Gauge "kafka_topic_partition_current_offset" [topic partition]
        "High watermark of a partition.";
    PARTITION_OLDEST_OFFSET: Gauge "kafka_topic_partition_oldest_offset" [topic partition]
        "Log start offset of a partition.";
    PARTITION_REPLICAS: Gauge "kafka_topic_partition_replicas" [topic partition]
        "Number of replicas of a partition.";
    PARTITION_IN_SYNC: Gauge "kafka_topic_partition_in_sync_replica" [topic partition]
        "Number of in-sync replicas of a partition.";
    PARTITION_PREFERRED: Gauge "kafka_topic_partition_leader_is_preferred" [topic partition]
        "1 if the leader of a partition is its preferred replica.";
    PARTITION_UNDER_REPLICATED: Gauge "kafka_topic_partition_under_replicated_partition" [topic partition]
        "1 if a replica is not in sync.";
    PARTITION_LEADER: Gauge "kafka_topic_partition_leader" [topic partition]
        "Id of the leader of a partition, or -1.";
    GROUP_MEMBERS: Gauge "kafka_consumergroup_members" [consumergroup]
        "Members of a group.";
    GROUP_OFFSET: Gauge "kafka_consumergroup_current_offset" [consumergroup topic partition]
        "Committed offset of a group. For a share group: the group's start offset, plus one for each later record that \
         the group has finished processing.";
    GROUP_LAG: Gauge "kafka_consumergroup_lag" [consumergroup topic partition]
        "Lag of a group in a partition: the high watermark minus the committed offset; absent if unknown.";
    GROUP_LAG_SUM: Gauge "kafka_consumergroup_lag_sum" [consumergroup topic]
        "Lag of a group in a topic; absent if the lag of any partition is unknown.";
    DROPPED_SERIES: Gauge "milena_dropped_series" []
        "Time series of group metrics that this scrape omits, because a node reports at most 100,000 of them.";

    // The process.
    BROKER_STATE: Gauge "kafka_server_kafkaserver_brokerstate" []
        ("kafka.server:type=KafkaServer,name=BrokerState" "Value")
        "State of the broker: 1 starting, 3 running, 6 shutting down.";
    DISK_READ: Gauge "kafka_server_kafkaserver_linux_disk_read_bytes" []
        ("kafka.server:type=KafkaServer,name=linux-disk-read-bytes" "Value")
        "Bytes that the process has read from disks.";
    DISK_WRITTEN: Gauge "kafka_server_kafkaserver_linux_disk_write_bytes" []
        ("kafka.server:type=KafkaServer,name=linux-disk-write-bytes" "Value")
        "Bytes that the process has written to disks.";
    BUILD: Gauge "milena_build_info" [version]
        "Always 1, with Milena's version as a label.";
    CPU: Counter "process_cpu_seconds_total" []
        "User and system CPU time of the process.";
    RESIDENT_MEMORY: Gauge "process_resident_memory_bytes" []
        "Resident memory.";
    VIRTUAL_MEMORY: Gauge "process_virtual_memory_bytes" []
        "Virtual memory.";
    THREADS: Gauge "process_threads" []
        "Threads of the process.";
    OPEN_FILES: Gauge "process_open_fds" []
        "Open file descriptors.";
    OPEN_FILES_MAX: Gauge "process_max_fds" []
        "Maximum number of open file descriptors.";
    START_TIME: Gauge "process_start_time_seconds" []
        "When the process started.";
}

#[cfg(test)]
mod tests;
