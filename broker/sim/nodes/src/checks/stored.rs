//! No node removes the last copy of a record that was acknowledged with `acks=all`.
//!
//! Only a power cut or the operator may take it. This holds beyond `min.insync.replicas`: a record that one disk has kept
//! through the loss of all power stays.

use std::sync::Arc;
use std::time::Duration;

use milena_protocol::record_batch::{BatchHeader, BatchView, batches};
use milena_storage::disk::{Disk, SimDisk};
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::files::segments;
use crate::history::Batch;
use crate::produce::{PARTITIONS, TOPIC};
use crate::{tiering, transactions};

const PAUSE: Duration = Duration::from_secs(10);

/// Checks now and then.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    loop {
        sleep(PAUSE).await;
        check(&cluster);
    }
}

pub(crate) fn check(cluster: &Cluster) {
    for machine in &cluster.machines {
        headers(&machine.disk(), transactions::TOPIC, 0);
    }

    let missing = missing(cluster);
    if let Some(first) = missing.first() {
        panic!("the last copy of {} acknowledged batches was removed, the first is {first:?}", missing.len());
    }
}

/// Lets `damage` take records from a disk.
pub(crate) fn forgiving(cluster: &Cluster, damage: impl FnOnce()) {
    check(cluster);
    damage();
    let missing = missing(cluster);
    let mut history = cluster.history.lock();
    history.batches.retain(|batch| !missing.contains(batch));
    history.damages += 1;
}

/// The acknowledged batches that are neither on a disk nor in an object of a committed manifest.
fn missing(cluster: &Cluster) -> Vec<Batch> {
    if cluster.history.lock().is_restoring {
        return Vec::new();
    }
    let (mut missing, tiered) = (cluster.history.lock().batches.clone(), tiering::batches_of_records());
    missing.retain(|batch| tiered.binary_search(batch).is_err());
    for machine in &cluster.machines {
        if !missing.is_empty() {
            let stored: Vec<Batch> =
                (0..PARTITIONS).flat_map(|partition| log(&machine.disk(), TOPIC, partition)).collect();
            missing.retain(|batch| stored.binary_search(batch).is_err());
        }
    }
    missing
}

/// The batches of a replica, in order.
pub(crate) fn log(disk: &SimDisk, topic: &str, partition: i32) -> Vec<Batch> {
    headers(disk, topic, partition).iter().map(|it| Batch { partition, offset: it.base_offset, crc: it.crc }).collect()
}

/// The same as headers; of each segment those up to the first damage. Each must fit into its segment, or no index can name it.
pub(crate) fn headers(disk: &SimDisk, topic: &str, partition: i32) -> Vec<BatchHeader> {
    let mut found = Vec::new();
    for (base_offset, path) in segments(disk, topic, partition) {
        let bytes = disk.read(&path).unwrap_or_default();
        let whole = batches(&bytes).map_while(|batch| batch.ok().filter(BatchView::crc_is_valid));
        for header in whole.map(|batch| *batch.header()) {
            let fits = i32::try_from(header.last_offset() - base_offset).is_ok();
            assert!(fits, "offset {} overflows the index of {}", header.last_offset(), path.display());
            found.push(header);
        }
    }
    found.sort_unstable_by_key(|header| (header.base_offset, header.crc));
    found
}
