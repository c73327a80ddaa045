//! What the operator does for partitions without a leader under Kafka's controllers (`docs/joining.md`).

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_metadata::{ConfigResourceType, MetadataImage, PartitionRegistration};
use tokio::time::sleep;

use super::{Operator, READING_TIME, elect_uncleanly};
use crate::checks::stored::headers;
use crate::configs::alter_resource;
use crate::trouble::{self, Trouble};

/// A topic, an index, and the state of that partition.
type Waiting = (Arc<str>, i32, Arc<PartitionRegistration>);

/// The replicated partitions without a leader.
pub(super) fn leaderless(image: &MetadataImage) -> Vec<Waiting> {
    let all = image.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)));
    let waiting = all.filter(|(_, (_, partition))| !partition.has_leader() && partition.replicas.len() > 1);
    waiting.map(|(topic, (index, partition))| (Arc::clone(&topic.name), *index, Arc::clone(partition))).collect()
}

impl Operator {
    /// Lets one broker lead where it has the best log. A fault could hide a better one, so this waits for the last fault.
    pub(super) async fn elect_best_logs(&mut self) {
        let Some(before) = self.calm_image().map(|image| leaderless(&image)).filter(|it| !it.is_empty()) else {
            return;
        };
        sleep(READING_TIME).await;
        let Some(image) = self.calm_image().filter(|image| leaderless(image) == before) else { return };

        let is_online = |partition: &PartitionRegistration, id| !image.brokers.is_replica_offline(partition, id);
        let best_of = |(topic, index, partition): &Waiting| {
            let log = |id| headers(&self.cluster.machine(id).disk(), topic, *index);
            let rank = |id| (log(id).last().map(|it| (it.leader_epoch, it.next_offset())), is_online(partition, id));
            partition.replicas.iter().copied().rev().max_by_key(|id| rank(*id)).map(|id| (is_online(partition, id), id))
        };
        // The consent applies to all partitions of a broker, so those that need none come first.
        let Some(chosen @ (may_lead, best)) = before.iter().filter_map(best_of).max() else { return };
        if !may_lead {
            let (id, epoch) = (best.to_string(), image.brokers.get(best).map(|it| it.epoch.to_string()));
            let broker = (ConfigResourceType::Broker, &*id);
            alter_resource(&mut self.client, best, broker, &["adoption.accept.losses"], epoch.as_deref()).await;
            return;
        }

        // Kafka elects the first replica that is online.
        let partitions: Vec<_> = before.iter().filter(|it| best_of(it) == Some(chosen)).collect();
        let (mut stopped, mut down) = (BTreeSet::new(), Vec::new());
        for (.., partition) in &partitions {
            stopped.extend(
                partition.replicas.iter().take_while(|id| **id != best).filter(|id| is_online(partition, **id)),
            );
        }
        for id in &stopped {
            down.push(self.cluster.stop(*id).await);
        }
        for (topic, index, _) in partitions {
            // The client asks the brokers in turn.
            for _ in 0..=stopped.len() {
                elect_uncleanly(&mut self.client, topic, *index).await;
            }
        }
    }

    /// The metadata, if all faults are over and all brokers serve.
    fn calm_image(&self) -> Option<Arc<MetadataImage>> {
        let image = self.cluster.image().filter(|_| self.cluster.trouble_left().is_zero())?;
        let is_well = |id: i32| trouble::of(id).iter().all(|it| matches!(it, Trouble::Accident(_)));
        let is_up = |id: i32| self.cluster.machine(id).node().is_some() && is_well(id) && image.brokers.is_active(id);
        self.all().into_iter().all(is_up).then_some(image)
    }
}
