//! The log start offsets and high watermarks of the source.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use milena_backup::manifest::{Loss, Manifest};
use milena_backup::partition::ChainEnd;
use milena_backup::streams::forget_purged;
use milena_client::{Client, Error, Isolation, OffsetQuery, TopicPartition, timestamp};
use milena_protocol::Offset;

use super::brokers::Brokers;
use super::topics::{Layout, Led, fail};
use crate::output::{now, warn};

/// Reads the log start offsets, and begins new chains where necessary.
pub(super) async fn read_starts(brokers: &mut Brokers, layout: &Layout, manifest: &mut Manifest) {
    for (Led { topic, index, .. }, start) in list(brokers, manifest, layout.led(), timestamp::EARLIEST).await {
        let cleanup = manifest.topics[topic].cleanup();
        let Some(partition) = manifest.partition_mut(topic, index) else { continue };
        match partition.on_log_start(start, cleanup, now(), rand::random()) {
            None => {}
            Some(ChainEnd::Replaced(reason)) => warn(format_args!("Saving {topic}-{index} again, because {reason}.")),
            Some(ChainEnd::Lost(offsets)) => {
                let (start, end) = (offsets.start, offsets.end);
                manifest.losses.push(Loss { topic: topic.to_owned(), partition: index, start, end });
            }
        }
    }
}

/// Prints the losses of a point, after its group offsets have shown which ones are purges of Kafka Streams.
pub(super) fn report_losses(manifest: &mut Manifest) {
    forget_purged(manifest);
    for Loss { topic, partition, start, end } in &manifest.losses {
        let last = end - 1;
        warn(format_args!(
            "The source deleted the offsets {start} to {last} of {topic}-{partition} before they were saved."
        ));
    }
}

/// Reads the high watermarks. That of the schemas comes last, so that it includes the schema of every record.
pub(super) async fn read_ends(brokers: &mut Brokers, layout: &Layout, manifest: &mut Manifest) {
    let read_ms = now();
    let (schemas, others): (Vec<_>, Vec<_>) = layout.led().partition(|led| led.topic == manifest.schemas_topic);
    for partitions in [others, schemas] {
        for (Led { topic, index, .. }, end) in list(brokers, manifest, partitions, timestamp::LATEST).await {
            if let Some(partition) = manifest.partition_mut(topic, index) {
                partition.on_end(end, read_ms);
            }
        }
    }
}

/// Sends one ListOffsets to each leader, for the partitions that do not wait after a failure. Those without a result
/// fail.
async fn list<'a>(
    brokers: &mut Brokers,
    manifest: &mut Manifest,
    partitions: impl IntoIterator<Item = Led<'a>>,
    time: i64,
) -> Vec<(Led<'a>, Offset)> {
    let mut by_leader: BTreeMap<i32, Vec<Led<'a>>> = BTreeMap::new();
    for led in partitions {
        if manifest.partition_mut(led.topic, led.index).is_some_and(|partition| !partition.waits()) {
            by_leader.entry(led.leader.node).or_default().push(led);
        }
    }

    let call = async |client: &mut Client, id, partitions: &Vec<Led<'a>>| {
        let query = |led: &Led<'a>| OffsetQuery {
            topic: led.topic,
            partition: led.index,
            leader_epoch: led.leader.epoch,
            time,
        };
        let queries: Vec<_> = partitions.iter().map(query).collect();
        client.offsets_on(id, &queries, Isolation::Uncommitted, 0).await
    };
    let unavailable = Error::new(ResponseError::OffsetNotAvailable, Some("The leader has returned no offset"));
    let mut offsets = Vec::new();
    for (partitions, response) in brokers.call_each(by_leader, call).await {
        for led in partitions {
            let name = TopicPartition::new(led.topic, led.index);
            let result = response.as_ref().and_then(|found| found.get(&name).ok_or(&unavailable)?.as_ref());
            match (result, manifest.partition_mut(led.topic, led.index)) {
                (Ok(offset), _) if *offset >= 0 => offsets.push((led, *offset)),
                (result, Some(partition)) => fail(partition, "Describe", result.err().unwrap_or(&unavailable), now()),
                (_, None) => {}
            }
        }
    }
    offsets
}
