//! Warns if the topic for groups or transactions has only one replica, as in a cluster that has grown from one node.

use milena_metadata::MetadataImage;

use milena_metadata::decide::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};

/// Kafka's default replication factor for both topics.
const USUAL_FACTOR: usize = 3;
const TOPICS: [(&str, &str); 2] = [(OFFSETS_TOPIC, "consumer groups"), (TRANSACTIONS_TOPIC, "transactions")];

/// The replication factor that the last warning advised for each topic.
#[derive(Debug, Default)]
pub(super) struct SingleReplicas([usize; 2]);

impl SingleReplicas {
    /// Warns once for each topic, and again when the cluster can hold more replicas.
    pub(super) fn check(&mut self, image: &MetadataImage) {
        let factor = image.brokers.alive().count().min(USUAL_FACTOR);
        for ((name, users), advised) in TOPICS.into_iter().zip(&mut self.0) {
            let Some(topic) = image.topics.by_name(name).filter(|_| factor > (*advised).max(1)) else { continue };
            if topic.partitions.values().any(|partition| partition.replicas.len() == 1) {
                *advised = factor;
                tracing::warn!(
                    target: "kafka.server.KafkaServer",
                    "{name} has only one replica, so {users} stop working when the broker with that replica is down. \
                     To add replicas, run: milena replicate --replication-factor {factor} --topic {name} \
                     --bootstrap-server HOST:PORT"
                );
            }
        }
    }
}
