//! Files and partitions that are removed or moved by hand while their broker is down.

use std::path::{Path, PathBuf};

use milena_protocol::BatchHeader;
use milena_storage::disk::{Disk, SimDisk};
use rand::seq::IndexedRandom;
use tokio::time::sleep;

use super::Operator;
use crate::checks::stored::{self, forgiving};
use crate::cluster::LOOK_AGAIN;
use crate::consume::{Isolation, Source, try_fetch};
use crate::produce::{PARTITIONS, TOPIC};
use crate::volume::{self, Volume};
use crate::{files, trace};

/// The ends of the names of files that a start can do without. Like Kafka, it cannot tell that a `.txnindex` is missing.
const SMALL_FILES: [&str; 5] = [".index", ".timeindex", ".snapshot", "-checkpoint", "partition.metadata"];

impl Operator {
    pub(super) async fn remove_small_file(&self, id: i32) {
        let (_down, disk) = (self.interrupt(id).await, self.cluster.machine(id).disk());
        let log_dir = Path::new(files::log_dirs(&self.cluster.world).choose(&mut rand::rng()).expect("there is one"));
        let dir = if rand::random_ratio(1, 3) { Some(log_dir.to_owned()) } else { self.any_partition(&disk) };
        let Some(dir) = dir else { return };
        let mut entries = disk.read_dir(&dir).unwrap_or_default();
        entries.retain(|entry| SMALL_FILES.iter().any(|end| entry.name.ends_with(end)));
        if let Some(entry) = entries.choose(&mut rand::rng()) {
            remove(&disk, &dir.join(&entry.name));
        }
    }

    /// Gives renamed logs their names back where a node says so, if a partition of that node has no leader. An older copy of a disk
    /// may have a partition only under such a name.
    pub(super) async fn bring_strays_back(&self) {
        let Some(image) = self.cluster.image() else { return };
        for id in self.all() {
            let mut partitions = image.topics.iter().flat_map(|topic| topic.partitions.values());
            let is_needed = partitions.any(|it| it.replicas.contains(&id) && !it.has_leader());
            let places = if is_needed { trace::take_renamed(id) } else { Vec::new() };
            if places.is_empty() {
                continue;
            }

            let (_down, disk) = (self.take_down(&[id]).await, self.cluster.machine(id).disk());
            for place in places {
                let entries = disk.read_dir(&place).unwrap_or_default();
                let strays = entries.iter().filter(|it| it.name.ends_with("-stray")).map(|it| place.join(&it.name));
                let left_over = (place.extension().is_some() && !entries.is_empty()).then(|| place.clone());
                for dir in strays.chain(left_over).filter(|dir| disk.metadata(&dir.with_extension("")).is_err()) {
                    tracing::info!("OPERATOR brings {} back", dir.display());
                    Volume::copy(&disk, &dir).mount(&disk, &dir.with_extension(""));
                    volume::remove(&disk, &dir);
                }
            }
        }
    }

    /// Removes one segment, or the oldest ones of a tiered log. In another log that would move the start, as retention does.
    pub(super) async fn remove_segments(&mut self, id: i32) {
        let (disk, index) = (self.cluster.machine(id).disk(), rand::random_range(0..PARTITIONS));
        let is_tiered = self.cluster.replica(id, TOPIC, index).is_some_and(|replica| replica.tier().is_some());
        let down = self.interrupt(id).await;
        let segments = files::segments(&disk, TOPIC, index);
        if segments.len() < 2 {
            return;
        }
        let chosen = rand::random_range(1..segments.len());
        // A killed broker cannot know that its newest segment is gone, and Kafka's controller elects the last leader
        // without comparing logs. As after an unsynced power cut of all nodes, only Kafka's guarantees apply.
        let are_all_killed = self.kills && down.len() > 1;
        if self.cluster.world.is_joined() && are_all_killed && chosen + 1 == segments.len() {
            return;
        }

        let removed = if is_tiered && rand::random() { &segments[..chosen] } else { &segments[chosen..=chosen] };
        forgiving(&self.cluster, || removed.iter().for_each(|(_, path)| remove(&disk, path)));
        self.shortened = Some((id, index));
        trace::take_damage(id);
        drop(down);

        // A start does not read the whole log. The next accident must not meet a replica that only seems whole.
        let source = Source { partition: index, replica: Some(id), isolation: Isolation::ReadUncommitted };
        let mut is_reported = false;
        while let Some(hole) = first_hole(&disk, index) {
            try_fetch(&mut self.client, source, hole).await;
            is_reported |= trace::take_damage(id);
            let image = self.cluster.image();
            let partition = image.as_ref().and_then(|image| image.topics.partition(TOPIC, index));
            // Without a leader, the best of the other logs leads once this one is gone.
            if is_reported && partition.is_some_and(|it| it.leader != id) {
                let _down = self.take_down(&[id]).await;
                forgiving(&self.cluster, || remove_replica(&disk, index));
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Removes the replica of a leader that lacks offsets before its local start, if no follower can continue its log from there.
    /// The best of the other logs then leads.
    pub(super) async fn replace_leaders_with_gaps(&self) {
        let stuck_leader = |index: i32| {
            let image = self.cluster.image()?;
            let partition = image.topics.partition(TOPIC, index).filter(|it| it.isr == [it.leader])?;
            let leader = self.cluster.replica(partition.leader, TOPIC, index)?;
            let (tiered_end, start) = (leader.tier()?.end(), leader.reader().log_start_offset());
            let followers = partition.replicas.iter().filter(|id| **id != partition.leader);
            let ends = followers.map(|id| Some(self.cluster.replica(*id, TOPIC, index)?.reader().log_end_offset()));
            let longest = ends.collect::<Option<Vec<_>>>()?.into_iter().max()?;
            (tiered_end < longest && longest <= start).then_some(partition.leader)
        };
        for index in 0..PARTITIONS {
            let Some(id) = stuck_leader(index).filter(|id| self.shortened == Some((*id, index))) else { continue };
            let _down = self.take_down(&[id]).await;
            forgiving(&self.cluster, || remove_replica(&self.cluster.machine(id).disk(), index));
        }
    }

    /// Moves a partition to the other log dir. At times the original stays.
    pub(super) async fn move_partition(&self, id: i32) {
        let (down, disk) = (self.interrupt(id).await, self.cluster.machine(id).disk());
        let Some(from) = self.any_partition(&disk) else { return };
        let log_dirs = files::log_dirs(&self.cluster.world);
        let Some(log_dir) = log_dirs.iter().find(|log_dir| !from.starts_with(log_dir)) else { return };

        tracing::info!("OPERATOR copies {} to {log_dir}", from.display());
        let (copy, to) =
            (Volume::copy(&disk, &from), Path::new(log_dir).join(from.file_name().expect("it has a name")));
        Volume::copy(&disk, &from).mount(&disk, &to);
        if rand::random_ratio(2, 3) {
            return remove(&disk, &from);
        }

        // If the metadata names neither log dir yet, the broker sets both directories aside and asks for one back.
        drop(down);
        while self.cluster.machine(id).node().is_none() {
            self.read_complaints().await;
            sleep(LOOK_AGAIN).await;
        }
        let is_missing = || disk.metadata(&from).is_err() && disk.metadata(&to).is_err();
        if is_missing() {
            let _down = self.take_down(&[id]).await;
            if is_missing() {
                tracing::info!("OPERATOR brings {} back", to.display());
                copy.mount(&disk, &to);
            }
        }
    }

    pub(super) async fn remove_all_replicas(&self) {
        let (_down, index) = (self.take_down(&self.all()).await, rand::random_range(0..PARTITIONS));
        forgiving(&self.cluster, || self.cluster.machines.iter().for_each(|it| remove_replica(&it.disk(), index)));
    }

    /// The directory of a replica that matters to a client.
    fn any_partition(&self, disk: &SimDisk) -> Option<PathBuf> {
        let mut found = Vec::new();
        for log_dir in files::log_dirs(&self.cluster.world).iter().map(Path::new) {
            let names = disk.read_dir(log_dir).unwrap_or_default().into_iter().map(|entry| entry.name);
            let is_used = |name: &String| name.ends_with(['0', '1', '2']) && !name.starts_with(['p', 'm']);
            found.extend(names.filter(|name| is_used(name) && !name.starts_with("topic-")).map(|it| log_dir.join(it)));
        }
        found.choose(&mut rand::rng()).cloned()
    }
}

fn remove(disk: &SimDisk, path: &Path) {
    tracing::info!("OPERATOR removes {}", path.display());
    volume::remove(disk, path);
}

fn remove_replica(disk: &SimDisk, index: i32) {
    for dir in files::partition_dirs(disk, TOPIC, index) {
        remove(disk, &dir);
    }
}

/// The first offset that is missing between two segments of a replica.
fn first_hole(disk: &SimDisk, index: i32) -> Option<i64> {
    let headers = stored::headers(disk, TOPIC, index);
    let bases: Vec<i64> = files::segments(disk, TOPIC, index).into_iter().map(|(base, _)| base).collect();
    let end_before = |base: i64| headers.iter().map(BatchHeader::next_offset).take_while(|end| *end <= base).last();
    bases.into_iter().find_map(|base| end_before(base).filter(|end| *end < base))
}
