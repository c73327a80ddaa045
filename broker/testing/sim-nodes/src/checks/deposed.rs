//! A broker that has lost a partition does not go on acknowledging `acks=1` records for it: all of them would vanish.
//!
//! This holds while the broker can reach the active controller, even if no controller can reach the broker. A broker that
//! finds no controller goes on serving, as Kafka's does.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::sleep;

use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::plain::TOPIC;
use crate::produce::PARTITIONS;
use crate::trouble::{self, Trouble};
use crate::{kafka, process};

/// Checks until the trouble is over.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    let patience = cluster.world.patience() / 2;
    let mut deposed_since = BTreeMap::new();
    while !cluster.trouble_left().is_zero() {
        sleep(LOOK_AGAIN).await;
        let (now, image, has_controller) = (process::now(), cluster.image(), has_controller(&cluster));
        for broker in 1..=cluster.world.brokers {
            let can_ask = has_controller && trouble::of(broker).iter().all(|it| matches!(it, Trouble::Refusing(..)));
            for index in 0..PARTITIONS {
                let partition = image.as_ref().and_then(|image| image.topics.partition(TOPIC, index));
                if !can_ask || partition.is_none_or(|partition| partition.leader == broker) {
                    deposed_since.remove(&(index, broker));
                    continue;
                }
                let since = *deposed_since.entry((index, broker)).or_insert(now);
                let last = cluster.history.lock().last_unreplicated.get(&(index, broker)).copied();
                assert!(
                    last.is_none_or(|last| last <= since + patience),
                    "broker {broker} still acknowledges records of {TOPIC}-{index}, which it has lost by {since:?}"
                );
            }
        }
    }
}

/// Whether the active controller and a majority of the voters are well.
fn has_controller(cluster: &Cluster) -> bool {
    if cluster.world.is_joined() {
        return kafka::is_well();
    }
    let is_well = |id: &i32| cluster.machine(*id).is_well();
    let voters = cluster.voters.lock().clone().unwrap_or_default();
    voters.iter().copied().filter(is_well).count() > voters.len() / 2
        && cluster.controller().as_ref().is_some_and(is_well)
}
