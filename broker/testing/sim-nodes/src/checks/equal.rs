//! Every replica of a compacted partition gives a `read_committed` consumer the same last value for each key: that of the
//! committed transactions.

use std::collections::BTreeMap;

use tokio::time::sleep;

use crate::client::Client;
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::consume::{Isolation, Source, read};
use crate::transactions::{PARTITIONS, TOPIC};

/// Checks once all clients have ended.
pub(crate) async fn check(cluster: &Cluster) {
    let expected = table(cluster.history.lock().committed.iter().cloned());
    let first_offset = cluster.history.lock().first_offset;
    let mut client = Client::new(cluster.world.brokers, TOPIC);
    for partition in 0..PARTITIONS {
        let (replicas, end) = loop {
            match settled(cluster, partition) {
                Some(settled) => break settled,
                None => sleep(LOOK_AGAIN).await,
            }
        };

        for replica in replicas {
            let source = Source { partition, replica: Some(replica), isolation: Isolation::ReadCommitted };
            let records = read(&mut client, source, first_offset, |_, row| row.high_watermark >= end).await;
            let found = table(records.into_iter().map(|found| (found.key, found.value)));
            if let Some(key) = found.keys().chain(expected.keys()).find(|key| found.get(*key) != expected.get(*key)) {
                let (found, expected) = (found.get(key), expected.get(key));
                panic!(
                    "the replica of {TOPIC}-{partition} on broker {replica} has {found:?} for {key:?}, not {expected:?}"
                );
            }
        }
    }
}

/// The replicas of a partition and the end of its leader's log, unless it is being moved.
fn settled(cluster: &Cluster, partition: i32) -> Option<(Vec<i32>, i64)> {
    let image = cluster.image()?;
    let registration = image.topics.partition(TOPIC, partition).filter(|it| it.has_leader() && !it.is_reassigning())?;
    let leader = cluster.replica(registration.leader, TOPIC, partition)?;
    Some((registration.replicas.clone(), leader.reader().log_end_offset()))
}

fn table(records: impl Iterator<Item = (String, Option<String>)>) -> BTreeMap<String, String> {
    let mut table = BTreeMap::new();
    for (key, value) in records {
        match value {
            Some(value) => table.insert(key, value),
            None => table.remove(&key),
        };
    }
    table
}
