//! Moves the leader of a partition, in a node that its launcher has asked to.
//!
//! The new leader becomes the preferred one, so that the controller does not move the leadership back. The requests go
//! straight to the controller, so they need no login and match no rule.

use std::time::Duration;

use kafka_protocol::messages::{ElectLeadersRequest, elect_leaders_request::TopicPartitions};
use milena_client::{TopicPartition, check, reassignments, topic_name};
use milena_metadata::{
    Call, Sender,
    decide::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC},
};
use milena_server::node::Node;
use tokio::time::sleep;

use super::{ORDER_TIMEOUT, POLL_INTERVAL, link::Led};

/// The pause after a request to the controller, which may have had no effect.
const RETRY_BACKOFF: Duration = Duration::from_millis(10);

/// Makes one of `targets` the leader, and returns its id. The caller applies a timeout.
pub(super) async fn move_to_one_of(node: &Node, led: &Led, targets: &[i32], running: &[i32]) -> Result<i32, String> {
    let topic = topic_of(led);
    if !matches!(led, Led::Partition(..)) && node.image().topics.by_name(topic).is_none() {
        let created = node.create_topics_automatically(vec![topic.to_owned()], Sender::Broker, None, None).await;
        if let Some(reason) = created.into_iter().find(|it| it.error_code != 0).and_then(|it| it.error_message) {
            return Err(format!("{topic} cannot be created: {reason}"));
        }
    }
    let index = partition_of(node, led).ok_or_else(|| format!("the topic {topic} does not exist"))?;
    let current = || {
        let partition = node.image().topics.partition(topic, index).cloned();
        partition.ok_or_else(|| format!("the partition {topic}-{index} does not exist"))
    };

    let first = current()?;
    if !first.isr.iter().any(|id| running.contains(id)) {
        return Err(format!(
            "{topic}-{index} has no running replica that is in sync; start one of the nodes {:?}",
            first.replicas
        ));
    }
    let target = targets.iter().copied().min_by_key(|id| (*id == first.leader, !first.isr.contains(id)));
    let target = target.ok_or("no node is running")?;
    loop {
        let partition = current()?;
        if partition.is_reassigning() {
            // The new replica is copying the log.
        } else if partition.preferred_replica() != target {
            let replicas = with_first(target, &partition.replicas, &partition.isr);
            let request = reassignments::changes([(&TopicPartition::new(topic, index), Some(&replicas))].into_iter());
            let response = node.submit(Call::from((0, request)).sent_by(Sender::Broker), ORDER_TIMEOUT).await;
            let response = response.map_err(|error| error.to_string())?;
            for result in response.responses.iter().flat_map(|topic| &topic.partitions) {
                check(result.error_code, result.error_message.as_ref()).map_err(|error| error.message)?;
            }
        } else if partition.leader == target {
            return Ok(target);
        } else if partition.isr.contains(&target) {
            let partitions = TopicPartitions::default().with_topic(topic_name(topic)).with_partitions(vec![index]);
            let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![partitions]));
            // The next round shows whether the election has worked.
            _ = node.submit(Call::from((2, request)).sent_by(Sender::Broker), ORDER_TIMEOUT).await;
        }
        sleep(RETRY_BACKOFF).await;
    }
}

/// Waits until this node knows the leader. If it is the leader, it also waits until it serves offsets, or
/// the coordinator is loaded.
pub(super) async fn until_led_by(node: &Node, led: &Led, leader: i32) {
    loop {
        let (topic, index) = (node.image().topics.by_name(topic_of(led)).cloned(), partition_of(node, led));
        if let Some((topic, index)) = topic.zip(index)
            && let Some(partition) = topic.partitions.get(&index).filter(|partition| partition.leader == leader)
        {
            let shards = topic.partitions.values().filter(|partition| partition.leader == node.id).count();
            let is_ready = match led {
                // With too few replicas in sync, the high watermark may never reach the new leader's epoch.
                Led::Partition(..) => {
                    leader != node.id
                        || partition.isr.len() < node.min_in_sync(&node.image(), &topic.name)
                        || node
                            .replicas
                            .get(topic.id, index)
                            .is_ok_and(|it| it.leader_epoch().is_some() && it.published().latest_offset().is_ok())
                }
                Led::Group(_) => node.coordinators.groups.read_all(ORDER_TIMEOUT, |_| ()).await.len() == shards,
                Led::Transaction(_) => {
                    node.coordinators.transactions.read_all(ORDER_TIMEOUT, |_| ()).await.len() == shards
                }
            };
            if is_ready {
                return;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn topic_of(led: &Led) -> &str {
    match led {
        Led::Partition(topic, _) => topic,
        Led::Group(_) => OFFSETS_TOPIC,
        Led::Transaction(_) => TRANSACTIONS_TOPIC,
    }
}

/// `None` while the topic does not exist.
fn partition_of(node: &Node, led: &Led) -> Option<i32> {
    let image = node.image();
    match led {
        Led::Partition(topic, index) => image.topics.by_name(topic).map(|_| *index),
        Led::Group(id) => node.coordinators.groups.partition_of(&image, id),
        Led::Transaction(id) => node.coordinators.transactions.partition_of(&image, id),
    }
}

/// The same number of replicas, with `target` first. If it is new, it replaces one that is out of sync, or the last one.
fn with_first(target: i32, replicas: &[i32], isr: &[i32]) -> Vec<i32> {
    let replaced = replicas.iter().max_by_key(|id| (**id == target, !isr.contains(id)));
    let others = replicas.iter().filter(|id| Some(*id) != replaced);
    [target].into_iter().chain(others.copied()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_keeps_the_replication_factor_and_the_replicas_in_sync() {
        assert_eq!(with_first(2, &[1, 2, 3], &[1]), [2, 1, 3]);
        assert_eq!(with_first(4, &[1, 2, 3], &[1, 3]), [4, 1, 3]);
        assert_eq!(with_first(4, &[1, 2, 3], &[1, 2, 3]), [4, 1, 2]);
        assert_eq!(with_first(2, &[1], &[1]), [2]);
    }
}
