//! All tools. To add one, write `tools/<name>.rs` with `async fn run(&[String], &mut Shell) -> Result<(), End>` and add a
//! line to the table below.

use crate::shell::{End, Shell};

/// A line for each tool: its name, which is that of Kafka's script without `kafka-`, its module, and what it does.
macro_rules! tools {
    ($($name:literal => $module:ident, $purpose:literal;)*) => {
        $(mod $module;)*

        /// Names and purposes of all tools.
        pub const TOOLS: &[(&str, &str)] = &[$(($name, $purpose)),*];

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
    "topics" => topics, "List, describe, create, alter and delete topics";
    "configs" => configs, "Describe and change configs of topics, brokers, groups and others";
    "console-producer" => console_producer, "Send the lines of standard input to a topic";
    "console-consumer" => console_consumer, "Print the records of topics as they arrive";
    "client-metrics" => client_metrics, "List, describe, change and delete subscriptions to the metrics of clients";
    "delegation-tokens" => delegation_tokens, "Create, renew, expire and describe delegation tokens";
    "get-offsets" => get_offsets, "Show the first, the last or other offsets of partitions";
    "consumer-groups" => consumer_groups, "List, describe and delete consumer groups, and reset their offsets";
    "groups" => groups, "List groups of all types";
    "acls" => acls, "List, add and remove ACLs";
    "cluster" => cluster, "Show the cluster's id and its nodes; unregister a broker";
    "features" => features, "Describe, upgrade and downgrade feature levels";
    "metadata-quorum" => metadata_quorum, "Describe the quorum of controllers; add and remove controllers";
    "broker-api-versions" => broker_api_versions, "Show which versions of which requests brokers serve";
    "log-dirs" => log_dirs, "Show how large partitions are, and in which directories";
    "leader-election" => leader_election, "Elect preferred leaders, or replicas that are not in sync";
    "reassign-partitions" => reassign_partitions, "Move replicas between brokers and between log dirs";
    "transactions" => transactions, "List, describe and abort transactions, and find those that hang";
    "delete-records" => delete_records, "Delete the records before an offset";
    "dump-log" => dump_log, "Print segments, indexes and producer snapshots";
    "producer-perf-test" => producer_perf_test, "Measure throughput and latency of a producer";
    "consumer-perf-test" => consumer_perf_test, "Measure the throughput of a consumer";
}
