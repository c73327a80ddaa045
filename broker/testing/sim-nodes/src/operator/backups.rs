//! Backups of another moment: of one node, of the controllers, or of everything.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use milena_metadata::ConfigResourceType;
use milena_metadata::image::RETENTION_PAUSED;
use milena_metadata::recovery::{Origin, recover};
use milena_storage::disk::SimDisk;
use rand::seq::IndexedRandom;
use tokio::time::sleep;
use uuid::Uuid;

use super::Operator;
use crate::checks::stored::{self, forgiving};
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::configs::alter_resource;
use crate::files::METADATA_LOG;
use crate::history::Batch;
use crate::volume::Volume;
use crate::world::{Kind, Quorum};
use crate::{client, tiering};

/// Between a backup and the next step.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The disks of all nodes at one moment.
struct Backup {
    disks: Vec<SimDisk>,
    /// What was acknowledged until then.
    batches: Vec<Batch>,
    /// A node with the newest metadata of that moment.
    controller: Option<i32>,
}

impl Backup {
    fn take(cluster: &Cluster) -> Self {
        tracing::info!("OPERATOR makes a backup");
        let disks = cluster.machines.iter().map(|machine| machine.disk().fork()).collect();
        Self { disks, batches: cluster.history.lock().batches.clone(), controller: cluster.controller() }
    }

    /// All nodes must be down. What was acknowledged since the backup is given up.
    fn put_back(&self, cluster: &Cluster) {
        cluster.machines.iter().zip(&self.disks).for_each(|(machine, disk)| machine.restore(disk));
        let mut history = cluster.history.lock();
        history.batches.clone_from(&self.batches);
        history.damages += 1;
        history.is_restoring = true;
        tiering::forget();
        client::restart_all();
    }
}

impl Operator {
    pub(super) async fn put_older_copy_back(&mut self, id: i32) {
        if !self.may_forget(id) {
            return;
        }
        let is_running = rand::random();
        let down = if is_running { Vec::new() } else { self.take_down(&[id]).await };
        let copy = self.cluster.machine(id).disk().fork();
        drop(down);
        self.finish(&[id]).await;
        self.let_lead(id, Duration::ZERO).await;
        self.pause(PAUSE_MAX).await;

        let _down = self.interrupt(id).await;
        forgiving(&self.cluster, || self.cluster.machine(id).restore(&copy));
        // The manual demands the command: no controller may recognise this copy, which may also have keys that were deleted since.
        let needs_join = if self.voters.contains(&id) {
            is_running || !self.is_refused_by_all(id, &copy)
        } else {
            self.cluster.world.has(Kind::Compaction)
        };
        if needs_join {
            self.join(id).await;
        }
    }

    /// Whether each other voter knows of a later start of this node than `copy` does.
    fn is_refused_by_all(&self, id: i32, copy: &SimDisk) -> bool {
        let known = format!("other {} ", self.directory_ids[id as usize - 1]);
        let mut others = self.voters.iter().filter(|other| **other != id);
        others.all(|other| start_on(&self.cluster.machine(*other).disk(), &known) > start_on(copy, "own "))
    }

    /// Restores the metadata and the logs, each from a moment of its own. The manual's procedure follows.
    pub(super) async fn restore(&mut self) {
        // Older metadata would not know the topic, or that it is tiered. The operator would have to repeat those changes.
        while self.cluster.history.lock().batches.is_empty() || !self.has_tier() {
            if self.cluster.trouble_left().is_zero() {
                return;
            }
            sleep(LOOK_AGAIN).await;
        }
        let older = Backup::take(&self.cluster);
        self.pause(PAUSE_MAX).await;
        let newer = Backup::take(&self.cluster);
        self.pause(PAUSE_MAX).await;
        let down = self.take_down(&self.all()).await;
        stored::check(&self.cluster);
        let original = Backup::take(&self.cluster);

        let choices = [(0, 2), (0, 1), (0, 1), (1, 0), (1, 1)];
        let moments = *choices.choose(&mut rand::rng()).expect("there are choices");
        let (metadata, logs) = ([&older, &newer][moments.0], [&older, &newer, &original][moments.1]);
        let Some(founder) = metadata.controller else { return };
        tracing::info!("OPERATOR restores the metadata and the logs of the moments {moments:?} on node {founder}");
        logs.put_back(&self.cluster);
        let dir = Path::new(METADATA_LOG);
        Volume::copy(&metadata.disks[founder as usize - 1], dir).mount(&self.cluster.machine(founder).disk(), dir);
        self.recover(founder).await;
        drop(down);
        self.complete_quorum().await;

        if rand::random() && !self.cluster.trouble_left().is_zero() {
            self.pause(PAUSE_MAX).await;
            let _down = self.take_down(&self.all()).await;
            tracing::info!("OPERATOR undoes the restore");
            original.put_back(&self.cluster);
        }
        self.finish(&self.all()).await;
        while !self.has_tier() {
            sleep(LOOK_AGAIN).await;
        }
        self.cluster.history.lock().is_restoring = false;
        stored::check(&self.cluster);
        self.allow_removal().await;
        self.resume_retention().await;
    }

    async fn resume_retention(&mut self) {
        while self.cluster.image().is_none_or(|image| image.is_retention_paused()) {
            let broker = rand::random_range(1..=self.cluster.world.brokers);
            alter_resource(&mut self.client, broker, (ConfigResourceType::Broker, ""), &[RETENTION_PAUSED], None).await;
            sleep(LOOK_AGAIN).await;
        }
    }

    fn has_tier(&self) -> bool {
        !self.cluster.world.has(Kind::Tiering) || tiering::is_continued(&self.cluster)
    }

    /// `milena storage recover --keep` on the founder, and `--join` on all others.
    async fn recover(&self, founder: i32) {
        *self.cluster.voters.lock() = None;
        for id in self.all().into_iter().filter(|id| *id != founder) {
            self.join(id).await;
        }
        let node = self.cluster.machines[founder as usize - 1].open_stopped().await;
        let log = node.metadata_log().expect("the backup has a metadata log");
        let recovered = recover(log.image(), &BTreeSet::new(), Uuid::from_bytes(rand::random()), Origin::Backup);
        node.found(log, &recovered.image).expect("the disk works");
    }

    async fn complete_quorum(&mut self) {
        for id in
            self.voters.clone().into_iter().filter(|_| self.cluster.world.quorum == Quorum::Dynamic).collect::<Vec<_>>()
        {
            self.add_voter(id).await;
        }
        self.finish(&self.all()).await;
    }
}

/// The life and the number of the start in that line of a controller's file `starts` which begins with `prefix`.
fn start_on(disk: &SimDisk, prefix: &str) -> Option<(u64, u64)> {
    let text = String::from_utf8(disk.bytes(&Path::new(METADATA_LOG).join("starts"))?).ok()?;
    let mut numbers = text.lines().find_map(|line| line.strip_prefix(prefix))?.split(' ').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}
