//! Delays the appends of a restore while segments await their upload, or the disk of any replica is nearly full.
//!
//! The client waits, and repeats its request. A follower that does not describe its disks delays nothing, so a restore
//! continues while a broker is down or runs an older release.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use milena_mirror::restore::space::{Disk, Growth, UPLOADS_MAX};
use milena_mirror::restore::{DELAYED, Entry, KEY, Request, State, Target, decode_disks};
use milena_protocol::TopicIdPartition;
use milena_replica::brokers::RESTORE_TOPIC;
use milena_utils::text::counted;
use tokio::time::timeout;
use uuid::Uuid;

use super::Failure;
use super::leader::state_of;
use crate::node::Node;

const _: () = assert!(RESTORE_TOPIC == KEY);

/// How long a follower may take to describe its disks.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(2);

/// What the appends of one request would write.
#[derive(Default)]
pub(super) struct Appends {
    growth: BTreeMap<TopicIdPartition, Growth>,
    /// The brokers with a replica of these partitions.
    brokers: BTreeSet<i32>,
    /// The number of segments that each partition has to upload.
    uploads: Vec<u64>,
}

impl Appends {
    /// Counts the batches that the logs lack. It skips the entries that the append itself will refuse.
    pub(super) fn add(&mut self, node: &Node, target: &Target, entries: &[Entry<'_>]) {
        if !matches!(state_of(node, target), Ok(State::Restoring)) {
            return;
        }
        for mut entry in entries.iter().copied() {
            let Ok(partition) = node.replicas.get(target.topic_id, entry.partition) else { continue };
            let log = partition.reader();
            let is_valid = entry.check().is_ok() && entry.skip_to(log.log_end_offset()).is_ok();
            if !is_valid || entry.records.is_empty() || partition.leader_epoch().is_none() {
                continue;
            }

            let growth = self.growth.entry(partition.id()).or_default();
            growth.log_bytes = log.size_in_bytes();
            growth.added_bytes += entry.records.len() as u64;
            self.uploads.push(partition.request_uploads());
            if let Some(registration) = node.replicas.registration(&partition) {
                self.brokers.extend(registration.replicas.iter().copied());
            }
        }
    }

    /// Fails with [`DELAYED`] if the appends must wait. The message has no sizes: the client may not be allowed to see them.
    pub(super) async fn check(&self, node: &Node) -> Result<(), Failure> {
        let segments = self.uploads.iter().sum::<u64>() as usize;
        let awaits_uploads = self.uploads.iter().any(|count| *count >= UPLOADS_MAX);
        let mut reasons = Vec::new();
        if !awaits_uploads {
            let Some(broker) = self.broker_without_room(node).await else { return Ok(()) };
            reasons.push(format!("A disk of broker {broker} is nearly full."));
        }
        if segments > 0 {
            reasons.push(format!("Broker {} must upload {} to remote storage.", node.id, counted(segments, "segment")));
        }
        Err(Failure::new(DELAYED, reasons.join(" ")))
    }

    async fn broker_without_room(&self, node: &Node) -> Option<i32> {
        let mut topic_ids: Vec<Uuid> = self.growth.keys().map(|id| id.topic_id).collect();
        topic_ids.dedup();
        let mut calls = Vec::new();
        for broker in &self.brokers {
            calls.push(Box::pin(disks_of(node, *broker, &topic_ids)));
        }
        let disks = join_all(calls).await;
        let full = self.brokers.iter().zip(disks).find(|(_, disks)| disks.iter().any(|it| !it.has_room(&self.growth)));
        full.map(|(broker, _)| *broker)
    }
}

async fn disks_of(node: &Node, broker: i32, topic_ids: &[Uuid]) -> Vec<Disk> {
    if broker == node.id {
        return disks(node, topic_ids).await;
    }
    let body = Request::DescribeDisks(topic_ids.to_vec()).encode();
    let call = Box::pin(node.brokers.call(broker, RESTORE_TOPIC, 0, &body));
    let Ok(Ok(response)) = timeout(FOLLOWER_TIMEOUT, call).await else { return Vec::new() };
    response.strip_prefix(&[0, 0]).and_then(decode_disks).unwrap_or_default()
}

/// This broker's disks that work, with its replicas of the unfinished restores among these topics, or among all topics if the
/// list is empty.
pub(super) async fn disks(node: &Node, topic_ids: &[Uuid]) -> Vec<Disk> {
    let directories = node.replicas.directories();
    let (mut by_device, mut devices) = (BTreeMap::new(), BTreeMap::new());
    for log_dir in 0..directories.len() {
        if !directories.get(log_dir).health.is_offline()
            && let Some(space) = directories.space(log_dir).await
        {
            // Directories of one file system may have quotas of their own.
            let device = (space.device, space.total_bytes);
            let disk = Disk { total_bytes: space.total_bytes, usable_bytes: space.usable_bytes, logs: BTreeMap::new() };
            by_device.insert(device, disk);
            devices.insert(log_dir, device);
        }
    }

    let image = node.image();
    let mut wanted = topic_ids.to_vec();
    if wanted.is_empty() {
        wanted.extend(image.mirrors.unstopped_topics().map(|(topic_id, _)| topic_id));
    }
    for topic_id in wanted.into_iter().filter(|topic_id| image.mirrors.is_restoring(*topic_id)) {
        let partitions = node.replicas.of_topic(topic_id).unwrap_or_default();
        for partition in partitions.values() {
            if let Some(disk) = devices.get(&partition.log_dir()).and_then(|device| by_device.get_mut(device)) {
                disk.logs.insert(partition.id(), partition.reader().size_in_bytes());
            }
        }
    }
    by_device.into_values().collect()
}
