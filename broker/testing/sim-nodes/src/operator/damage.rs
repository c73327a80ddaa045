//! A disk damages closed segments, or the store loses an object. The operator does nothing: the cluster must heal by itself.

use std::path::{Path, PathBuf};

use milena_protocol::record_batch::{BATCH_HEADER_BYTES, batches};
use milena_storage::batch_headers;
use milena_storage::disk::{Disk, SimDisk};
use milena_tier::Kind as ObjectKind;
use rand::seq::IndexedRandom;
use tokio::time::sleep;

use super::Operator;
use crate::checks::stored;
use crate::cluster::LOOK_AGAIN;
use crate::world::Kind;
use crate::{administrator, files, produce, store, tiering, transactions, volume};

const TOPICS: [(&str, i32); 2] =
    [(produce::TOPIC, produce::PARTITIONS), (transactions::TOPIC, transactions::PARTITIONS)];

impl Operator {
    pub(super) async fn damage(&mut self, id: i32) {
        // Where a power cut may take committed records, the other replicas may lose the good copy.
        if !self.cluster.world.is_strict() {
            return;
        }
        match rand::random_range(0..7) {
            2 | 3 if !self.cluster.world.has(Kind::Tiering) => self.lose_head(id).await,
            4 => self.lose_compacted_segment(id).await,
            0 => self.lose_batches(id).await,
            1 if self.cluster.world.has(Kind::Tiering) => self.lose_chunk().await,
            _ => self.spoil_bytes(id).await,
        }
    }

    /// The closed segments of a replica, if two more replicas are in sync.
    fn closed_segments(&self, id: i32, topic: &str, index: i32) -> Vec<PathBuf> {
        let is_whole = self.cluster.image().and_then(|it| Some(it.topics.partition(topic, index)?.isr.len() > 2));
        let Some(replica) = self.cluster.replica(id, topic, index).filter(|_| is_whole == Some(true)) else {
            return Vec::new();
        };
        // A start takes damage after the checkpointed recovery point for a torn tail.
        let (start, end) =
            (replica.reader().log_start_offset(), replica.high_watermark().min(replica.recovery_point()));
        let segments = files::segments(&self.cluster.machine(id).disk(), topic, index);
        let closed = segments.windows(2).filter(|pair| start <= pair[0].0 && pair[1].0 <= end);
        closed.map(|pair| pair[0].1.clone()).collect()
    }

    /// Corrupts one or two segments of a log.
    async fn spoil_bytes(&self, id: i32) {
        let (disk, (topic, index)) = (self.cluster.machine(id).disk(), any_partition());
        let closed = self.closed_segments(id, topic, index);
        let chosen = closed.choose_multiple(&mut rand::rng(), rand::random_range(1..=2));
        let spoilt: Vec<Vec<u8>> = chosen.filter_map(|path| spoil(&disk, path)).collect();
        tracing::info!("DISK of node {id} damages {} segments of {topic}-{index}", spoilt.len());

        let is_damaged = |(_, path): &(i64, PathBuf)| disk.bytes(path).is_some_and(|found| spoilt.contains(&found));
        while files::segments(&disk, topic, index).iter().any(is_damaged) {
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Removes a later segment of a compacted log while its node is down. Only its index shows that it existed.
    async fn lose_compacted_segment(&self, id: i32) {
        let (disk, index) = (self.cluster.machine(id).disk(), rand::random_range(0..transactions::PARTITIONS));
        let closed = self.closed_segments(id, transactions::TOPIC, index);
        let Some(path) = closed.get(1..).and_then(|later| later.choose(&mut rand::rng())) else { return };
        let (down, sound) = (self.take_down(&[id]).await, disk.bytes(path));
        let has_index = |path: &PathBuf| disk.bytes(&path.with_extension("index")).is_some();
        if sound.is_none_or(|bytes| bytes.is_empty()) || !has_index(path) || is_being_replaced(&disk, path) {
            return;
        }
        tracing::info!("DISK of node {id} loses {}", path.display());
        volume::remove(&disk, path);
        drop(down);

        // Once retention has passed the segment, nothing is missing, and its index stays until the next startup.
        let is_retained = || {
            let segments = files::segments(&disk, transactions::TOPIC, index);
            segments.first().is_some_and(|(_, first)| first.file_name() < path.file_name())
        };
        while has_index(path) && disk.bytes(path).is_none() && is_retained() {
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Removes a segment, or leaves a hole in one that has sound files.
    async fn lose_batches(&self, id: i32) {
        let (disk, index) = (self.cluster.machine(id).disk(), rand::random_range(0..produce::PARTITIONS));
        let closed = self.closed_segments(id, produce::TOPIC, index);
        let Some(path) = closed.get(1..).and_then(|later| later.choose(&mut rand::rng())) else { return };
        let Some(mut bytes) = disk.bytes(path) else { return };
        let Some((position, size)) = any_batch(&bytes) else { return };
        let lost = batch_headers(&bytes[position..]).next().expect("a batch begins there").base_offset;

        if rand::random() {
            tracing::info!("DISK of node {id} loses {}", path.display());
            volume::remove(&disk, path);
        } else {
            let _down = self.take_down(&[id]).await;
            if disk.bytes(path).is_some_and(|found| found == bytes) {
                tracing::info!("DISK of node {id} has a hole at offset {lost} of {}", path.display());
                bytes.drain(position..position + size);
                disk.set_bytes(path, &bytes);
                volume::remove(&disk, &path.with_extension("index"));
            }
        }

        let has_hole = || {
            let log = stored::log(&disk, produce::TOPIC, index);
            log.first().is_some_and(|first| first.offset < lost) && log.iter().all(|batch| batch.offset != lost)
        };
        while has_hole() {
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Removes the first segment while its node is down. The loss must not spread, also if this replica is then preferred.
    async fn lose_head(&mut self, id: i32) {
        let (disk, (topic, index)) = (self.cluster.machine(id).disk(), any_partition());
        let Some(path) = self.closed_segments(id, topic, index).into_iter().next() else { return };
        let down = self.take_down(&[id]).await;
        let segments = files::segments(&disk, topic, index);
        // The second segment is closed too, so the log keeps records.
        let [(_, first), (end, _), _, ..] = &segments[..] else { return };
        if *first != path || is_being_replaced(&disk, &path) {
            return;
        }
        tracing::info!("DISK of node {id} loses {}", path.display());
        volume::remove(&disk, &path);
        drop(down);

        let cluster = &self.cluster;
        let start_on = |id| Some(cluster.replica(id, topic, index)?.reader().log_start_offset());
        let lacks_head = || {
            let Some(partition) = cluster.image().and_then(|it| it.topics.partition(topic, index).cloned()) else {
                return true;
            };
            let is_elsewhere = partition.replicas.iter().any(|other| start_on(*other).is_none_or(|start| start < *end));
            partition.replicas.contains(&id) && is_elsewhere && start_on(id).is_none_or(|start| start == *end)
        };
        while lacks_head() {
            if rand::random_ratio(1, 10) {
                administrator::elect_preferred(&mut self.client, (topic, index)).await;
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Removes a chunk whose records the leader has on its disk. If these leave the disk first, the store finds the chunk again.
    async fn lose_chunk(&self) {
        let has_local_copy = |index: i32, name: &str| {
            let first = batch_headers(&store::object(name)?).next()?.base_offset;
            let leader =
                self.cluster.image()?.topics.partition(produce::TOPIC, index).filter(|it| it.has_leader())?.leader;
            (self.cluster.replica(leader, produce::TOPIC, index)?.reader().log_start_offset() <= first).then_some(())
        };
        let mut chunks = tiering::objects_of_records();
        chunks.retain(|(index, kind, name)| {
            matches!(kind, ObjectKind::Chunk(_)) && has_local_copy(*index, name).is_some()
        });
        let Some((index, _, name)) = chunks.choose(&mut rand::rng()) else { return };

        let _accidents = self.concern_all();
        tracing::info!("STORE loses {name}");
        store::lose(name);
        while store::lacks_lost() && has_local_copy(*index, name).is_some() {
            sleep(LOOK_AGAIN).await;
        }
        store::put_back();
    }
}

fn any_partition() -> (&'static str, i32) {
    let &(topic, partitions) = TOPICS.choose(&mut rand::rng()).expect("there are two");
    (topic, rand::random_range(0..partitions))
}

/// Whether a killed cleaner has left files that the next startup may put in the place of this segment.
fn is_being_replaced(disk: &SimDisk, segment: &Path) -> bool {
    let entries = segment.parent().and_then(|dir| disk.read_dir(dir).ok()).unwrap_or_default();
    entries.iter().any(|entry| Path::new(&entry.name).extension().is_some_and(|it| it == "swap"))
}

/// Flips a bit of a segment, or zeroes a block. Returns its new bytes.
fn spoil(disk: &SimDisk, path: &Path) -> Option<Vec<u8>> {
    let mut bytes = disk.bytes(path)?;
    let (position, size) = any_batch(&bytes)?;
    // The flipped bit avoids the base offset and the leader epoch, because the checksum does not cover them.
    if rand::random() {
        bytes[position + rand::random_range(BATCH_HEADER_BYTES / 2..size)] ^= 1 << rand::random_range(0..8);
    } else {
        bytes.iter_mut().skip(position).take(512).for_each(|byte| *byte = 0);
    }
    tracing::info!("DISK damages the batch at {position} of {}", path.display());
    disk.set_bytes(path, &bytes);
    Some(bytes)
}

/// The position and the size of a random batch.
fn any_batch(bytes: &[u8]) -> Option<(usize, usize)> {
    let sizes: Vec<usize> = batches(bytes).map_while(Result::ok).map(|batch| batch.bytes().len()).collect();
    let chosen = (!sizes.is_empty()).then(|| rand::random_range(0..sizes.len()))?;
    Some((sizes[..chosen].iter().sum(), sizes[chosen]))
}
