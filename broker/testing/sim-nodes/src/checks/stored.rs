//! No node removes the last copy of a record that was acknowledged with `acks=all`.
//!
//! Only a power cut or the operator may take it. This holds beyond `min.insync.replicas`: a record that one disk has kept
//! through the loss of all power stays. It may lie aside only if a fault has left it after a gap in every log that has it, or if
//! power cuts have taken it from all other replicas, and these have then held an election without its replica.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use milena_protocol::record_batch::{BatchHeader, BatchView, batches};
use milena_storage::disk::{Disk, SimDisk};
use milena_storage::quarantine;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::files::{log_dirs, segments};
use crate::history::Batch;
use crate::produce::{PARTITIONS, TOPIC};
use crate::world::Crashes;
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
    let (quarantined, markers_before) = (in_no_log(cluster), markers(cluster));
    damage();
    // A batch that the damage has taken from its last log is lost, even if an earlier recovery has quarantined a copy.
    let mut missing = in_no_log(cluster);
    missing.retain(|batch| !quarantined.contains(batch) || !rightly_lies_aside(cluster, batch));
    let after_gaps = only_after_gaps(cluster);
    let last_copies = if cluster.world.crashes == Crashes::Unsynced { last_copies(cluster) } else { Vec::new() };
    let markers_left = markers(cluster);
    let mut history = cluster.history.lock();
    history.lost_markers.extend(markers_before.into_iter().filter(|marker| !markers_left.contains(marker)));
    history.last_copies.extend(last_copies);
    history.after_gaps.extend(after_gaps);
    history.batches.retain(|batch| !missing.contains(batch));
    history.damages += 1;
}

fn missing(cluster: &Cluster) -> Vec<Batch> {
    let mut missing = in_no_log(cluster);
    missing.retain(|batch| !rightly_lies_aside(cluster, batch));
    missing
}

/// The acknowledged batches that are neither in a replica's log nor in an object of a committed manifest.
fn in_no_log(cluster: &Cluster) -> Vec<Batch> {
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

/// The batches that follow a gap in every log that has them. A start after a crash ends a log at its first gap.
fn only_after_gaps(cluster: &Cluster) -> Vec<Batch> {
    let (mut before, mut after) = (Vec::new(), Vec::new());
    for machine in &cluster.machines {
        let disk = machine.disk();
        for partition in 0..PARTITIONS {
            let mut end = segments(&disk, TOPIC, partition).iter().map(|(base, _)| *base).min().unwrap_or_default();
            for header in headers(&disk, TOPIC, partition) {
                if header.base_offset > end {
                    after.push(batch(partition, &header));
                } else {
                    before.push(batch(partition, &header));
                    end = end.max(header.last_offset() + 1);
                }
            }
        }
    }
    after.retain(|batch| !before.contains(batch));
    after
}

/// The transaction markers in the logs of all machines.
fn markers(cluster: &Cluster) -> Vec<Batch> {
    let mut found = Vec::new();
    for machine in &cluster.machines {
        for partition in 0..PARTITIONS {
            let markers =
                headers(&machine.disk(), TOPIC, partition).into_iter().filter(|it| it.attributes.is_control());
            found.extend(markers.map(|header| batch(partition, &header)));
        }
    }
    found
}

/// The batches that only one machine has.
fn last_copies(cluster: &Cluster) -> Vec<Batch> {
    let logs =
        cluster.machines.iter().flat_map(|it| (0..PARTITIONS).map(|partition| log(&it.disk(), TOPIC, partition)));
    let mut all: Vec<Batch> = logs.flatten().collect();
    all.sort_unstable();
    all.chunk_by(Batch::eq).filter(|copies| copies.len() == 1).map(|copies| copies[0]).collect()
}

/// Whether a node has set this batch aside intact, for one of the two reasons that allow it.
pub(crate) fn rightly_lies_aside(cluster: &Cluster, wanted: &Batch) -> bool {
    // While no node serves, the next check decides.
    let had_partial_election = cluster.image().is_none_or(|image| {
        image.topics.partition(TOPIC, wanted.partition).is_some_and(|it| it.partial_election_epoch >= 0)
    });
    let history = cluster.history.lock();
    (history.after_gaps.contains(wanted) || (had_partial_election && history.last_copies.contains(wanted)))
        && lies_aside(cluster, wanted)
}

pub(crate) fn lies_aside(cluster: &Cluster, wanted: &Batch) -> bool {
    cluster.machines.iter().any(|machine| {
        let disk = machine.disk();
        let lists = log_dirs(&cluster.world).iter().flat_map(|dir| quarantine::list(&disk, Path::new(dir)));
        let files = lists.flatten().flat_map(|aside| aside.segments);
        files.flat_map(|file| intact(&disk, &file)).any(|header| batch(wanted.partition, &header) == *wanted)
    })
}

fn batch(partition: i32, header: &BatchHeader) -> Batch {
    Batch { partition, offset: header.base_offset, crc: header.crc }
}

/// The headers of a file's batches, up to the first damage.
fn intact(disk: &SimDisk, file: &Path) -> Vec<BatchHeader> {
    let bytes = disk.read(file).unwrap_or_default();
    batches(&bytes).map_while(|batch| batch.ok().filter(BatchView::crc_is_valid)).map(|batch| *batch.header()).collect()
}

/// The batches of a replica, in order.
pub(crate) fn log(disk: &SimDisk, topic: &str, partition: i32) -> Vec<Batch> {
    headers(disk, topic, partition).iter().map(|header| batch(partition, header)).collect()
}

/// The same as headers; of each segment those up to the first damage. Each must fit into its segment, or no index can name it.
pub(crate) fn headers(disk: &SimDisk, topic: &str, partition: i32) -> Vec<BatchHeader> {
    let mut found = Vec::new();
    for (base_offset, path) in segments(disk, topic, partition) {
        // No checksum covers a batch's base offset, so a power cut can zero it alone.
        for header in intact(disk, &path).into_iter().take_while(|header| header.last_offset() >= base_offset) {
            let fits = i32::try_from(header.last_offset() - base_offset).is_ok();
            assert!(fits, "offset {} overflows the index of {}", header.last_offset(), path.display());
            found.push(header);
        }
    }
    found.sort_unstable_by_key(|header| (header.base_offset, header.crc));
    found
}
