//! All tools. To add one, write `tools/<name>.rs` with `OPTIONS` and
//! `async fn run(&[String], &mut Shell) -> Result<(), End>`, and add a `mod` line and a line of the table. The macro does
//! not declare the modules, because rustfmt would not find them.

mod acls;
mod broker_api_versions;
mod client_metrics;
mod cluster;
mod cluster_mirrors;
mod configs;
mod console_consumer;
mod console_producer;
mod console_share_consumer;
mod consumer_groups;
mod consumer_perf_test;
mod delegation_tokens;
mod delete_records;
mod dump_log;
mod e2e_latency;
mod features;
mod get_offsets;
mod groups;
mod leader_election;
mod log_dirs;
mod metadata_quorum;
mod producer_perf_test;
mod reassign_partitions;
mod recover_partitions;
mod replica_verification;
mod schemas;
mod share_groups;
mod streams_application_reset;
mod streams_groups;
mod topics;
mod transactions;
mod verify;

use crate::{
    options::{self, Opt},
    shell::{End, Shell},
};

/// A line for each tool: its name, which is that of Kafka's script without `kafka-`, its module, Kafka's class, what
/// it does, and the list of its commands if it has any.
macro_rules! tools {
    ($($name:literal => $module:ident, $class:ident, $purpose:literal $(, $commands:ident)?;)*) => {
        /// Names and purposes of all tools.
        pub const TOOLS: &[(&str, &str)] = &[$(($name, $purpose)),*];

        /// Kafka's classes without their packages, and the names of their tools.
        pub(crate) const CLASSES: &[(&str, &str)] = &[$((stringify!($class), $name)),*];

        /// All options of the tool of this name.
        pub fn options_of(name: &str) -> Vec<Opt> {
            match name {
                $($name => options::with_common(&$module::OPTIONS[..]),)*
                _ => Vec::new(),
            }
        }

        /// The commands of the tool of this name, such as `describe` of `features`.
        pub fn commands_of(name: &str) -> &'static [&'static str] {
            match name {
                $($($name => &$module::$commands,)?)*
                _ => &[],
            }
        }

        /// Runs the tool of this name.
        pub(crate) async fn start(name: &str, arguments: &[String], shell: &mut Shell) -> Result<(), End> {
            match name {
                $($name => Box::pin($module::run(arguments, shell)).await,)*
                _ => Err(End::failed(format!("there is no tool {name}"))),
            }
        }
    };
}

tools! {
    "topics" => topics, TopicCommand, "List, describe, create, alter and delete topics";
    "configs" => configs, ConfigCommand, "Describe and change configs of topics, brokers, groups and others";
    "console-producer" => console_producer, ConsoleProducer, "Send the lines of standard input to a topic";
    "console-consumer" => console_consumer, ConsoleConsumer, "Print the records of topics as they arrive";
    "console-share-consumer" => console_share_consumer, ConsoleShareConsumer, "Print records as a member of a share group";
    "client-metrics" => client_metrics, ClientMetricsCommand, "List, describe, change and delete subscriptions to the metrics of clients";
    "delegation-tokens" => delegation_tokens, DelegationTokenCommand, "Create, renew, expire and describe delegation tokens";
    "get-offsets" => get_offsets, GetOffsetShell, "Show the first, the last or other offsets of partitions";
    "consumer-groups" => consumer_groups, ConsumerGroupCommand, "List, describe and delete consumer groups, and reset their offsets";
    "share-groups" => share_groups, ShareGroupCommand, "List, describe and delete share groups, and reset their offsets";
    "streams-groups" => streams_groups, StreamsGroupCommand, "List, describe and delete streams groups, and reset their offsets";
    "streams-application-reset" => streams_application_reset, StreamsResetter, "Reset a Kafka Streams application to reprocess its input";
    "groups" => groups, GroupsCommand, "List groups of all types";
    "acls" => acls, AclCommand, "List, add and remove ACLs";
    "cluster" => cluster, ClusterTool, "Show the cluster's id and its nodes; unregister a broker or a controller", COMMANDS;
    "features" => features, FeatureCommand, "Describe, upgrade and downgrade feature levels", COMMANDS;
    "metadata-quorum" => metadata_quorum, MetadataQuorumCommand, "Describe the quorum of controllers; add and remove controllers", COMMANDS;
    "broker-api-versions" => broker_api_versions, BrokerApiVersionsCommand, "Show the API versions that brokers support";
    "log-dirs" => log_dirs, LogDirsCommand, "Show the sizes and log directories of partitions";
    "leader-election" => leader_election, LeaderElectionCommand, "Elect preferred leaders, or replicas that are not in sync";
    "reassign-partitions" => reassign_partitions, ReassignPartitionsCommand, "Move replicas between brokers and between log dirs";
    "cluster-mirrors" => cluster_mirrors, ClusterMirrorCommand, "Mirror another cluster with identical offsets, compare both, and cut over";
    "schemas" => schemas, SchemasCommand, "Compare two schema registries, or copy one with its ids";
    "replica-verification" => replica_verification, ReplicaVerificationTool, "Compare the records of replicas";
    "verify" => verify, VerifyCommand, "Check, compare and repair the replicas on the brokers now";
    "recover-partitions" => recover_partitions, RecoverPartitionsCommand, "Show and take the way out that loses least for partitions that wait";
    "transactions" => transactions, TransactionsCommand, "List, describe, abort and commit transactions, and find hanging transactions", COMMANDS;
    "delete-records" => delete_records, DeleteRecordsCommand, "Delete the records before an offset";
    "dump-log" => dump_log, DumpLogSegments, "Print segments, indexes and producer snapshots";
    "e2e-latency" => e2e_latency, EndToEndLatency, "Measure the time from a producer to a consumer";
    "producer-perf-test" => producer_perf_test, ProducerPerformance, "Measure throughput and latency of a producer";
    "consumer-perf-test" => consumer_perf_test, ConsumerPerformance, "Measure the throughput of a consumer";
}
