//! Producers without idempotence, one for each partition. Each stays with its leader until that sends it away.

use std::sync::Arc;

use bytes::Bytes;
use milena_protocol::records::BatchBuilder;
use tokio::time::sleep;

use crate::client::Client;
use crate::cluster::Cluster;
use crate::process;
use crate::produce::{self, Acks, PARTITIONS};

/// The topic of the records with `acks=1`.
pub(crate) const TOPIC: &str = "unreplicated";
const PAUSE_MS_MAX: u64 = 200;

/// Writes with `acks=1` until the trouble is over, and notes which broker acknowledges.
pub(crate) async fn to_leader(cluster: Arc<Cluster>, partition: i32) {
    let mut client = Client::new(cluster.world.brokers, TOPIC);
    client.create_topic(PARTITIONS, &[("retention.ms", "10000")]).await;
    while !cluster.trouble_left().is_zero() {
        let sent = process::now();
        produce::append(&mut client, partition, Acks::Leader, None, batch()).await.expect("a valid batch");
        let leader = client.leader(partition).expect("it has just answered");
        cluster.history.lock().last_unreplicated.insert((partition, leader), sent);
        sleep(cluster.world.client_pause(PAUSE_MS_MAX)).await;
    }
}

/// Writes with `acks=all` until the trouble is over, and once more. It does not mind if acknowledged records are lost.
pub(crate) async fn to_all(cluster: Arc<Cluster>, partition: i32) {
    let mut client = produce::client(cluster.world.brokers);
    client.create_topic(PARTITIONS, &[]).await;
    loop {
        let (is_last, batch) = (cluster.trouble_left().is_zero(), batch());
        let damages = cluster.history.lock().damages;
        let offset = produce::append(&mut client, partition, Acks::All, None, batch.clone()).await;
        // A power cut may have taken the batch while its acknowledgement was under way.
        let offset = offset.expect("a valid batch").filter(|_| cluster.history.lock().damages == damages);
        cluster.history.lock().acknowledge_batch(partition, offset, &batch);
        if is_last {
            return;
        }
        sleep(cluster.world.client_pause(PAUSE_MS_MAX)).await;
    }
}

/// A batch that differs from all others.
pub(crate) fn batch() -> Bytes {
    let mut batch = BatchBuilder::new();
    batch.append(process::wall_clock_ms(), None, Some(&rand::random::<[u8; 8]>()[..]), []);
    batch.build().expect("nothing is compressed").freeze()
}
