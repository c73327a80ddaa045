//! The text that `milena recover-partitions` prints under Kafka's controllers. These cannot elect a chosen replica, so
//! the operator must take the steps.

use std::fmt::Write as _;

use milena_metadata::{MetadataImage, PartitionRegistration};

use crate::replica::repair::election_guard::consent_command;

/// Maximum partitions whose commands are printed.
const SHOWN_MAX: usize = 20;

/// The steps for the partitions without a leader. `None` if there is no such partition.
pub(super) fn for_leaderless(image: &MetadataImage) -> Option<String> {
    let all = image.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (&topic.name, it)));
    let leaderless: Vec<_> = all.filter(|(_, (_, partition))| !partition.has_leader()).collect();
    if leaderless.is_empty() {
        return None;
    }

    let mut text = format!(
        "{} partition(s) have no leader. Under Apache Kafka's controllers, Milena cannot compare or elect replicas, so \
         take these steps yourself (see docs/joining.md). An unclean election loses the records that the elected \
         replica lacks.\n",
        leaderless.len()
    );
    for (topic, (index, partition)) in leaderless.iter().take(SHOWN_MAX) {
        _ = write!(text, "\n{topic}-{index}, with replicas on the brokers {:?}:\n", partition.replicas);
        for step in steps(image, topic, **index, partition) {
            _ = writeln!(text, "  {step}");
        }
    }
    if leaderless.len() > SHOWN_MAX {
        _ = writeln!(text, "\nTo see the other partitions, run this command again afterwards.");
    }
    Some(text)
}

fn steps(image: &MetadataImage, topic: &str, index: i32, partition: &PartitionRegistration) -> Vec<String> {
    let mut steps = Vec::new();
    let (running, down): (Vec<i32>, Vec<i32>) = partition.replicas.iter().partition(|id| image.brokers.is_active(**id));
    if !down.is_empty() {
        steps.push(format!("Start the brokers {down:?} if you can. That may end the wait without a loss."));
    }
    steps.push(format!(
        "Find the most complete log. On each broker, the names of the segments show where the log starts, and this \
         shows where it ends: kafka-dump-log.sh --files \"$(ls LOG_DIR/{topic}-{index}/*.log | tail -1)\" | tail -1"
    ));

    let is_withheld = |id: &i32| !image.runs_kafka(*id) && image.brokers.is_replica_offline(partition, *id);
    for broker in running.into_iter().filter(is_withheld).filter_map(|id| image.brokers.get(id)) {
        steps.push(format!(
            "Broker {} reports its replica as offline, and its log says why. Read that first. Only if no replica is better, accept its \
             losses: {}",
            broker.id,
            consent_command(broker.id, broker.epoch)
        ));
    }
    steps.push(format!(
        "Kafka elects the first replica that is online, so stop the brokers with worse logs. Then run: \
         kafka-leader-election.sh --bootstrap-server HOST:PORT --election-type unclean --topic {topic} --partition {index}"
    ));
    steps
}
