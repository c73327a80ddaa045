//! The log start offsets and high watermarks of the source.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use milena_backup::manifest::{Loss, Manifest};
use milena_backup::partition::ChainEnd;
use milena_client::{Client, Error, To, check, timestamp, topic_name};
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
                let last = end - 1;
                warn(format_args!(
                    "The source deleted the offsets {start} to {last} of {topic}-{index} before they were saved."
                ));
                manifest.losses.push(Loss { topic: topic.to_owned(), partition: index, start, end });
            }
        }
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

    let call = async |client: &mut Client, id, partitions: &Vec<Led<'_>>| {
        let response = client.call(To::Node(id), |_| request(partitions, time)).await?;
        let topics = response.topics.into_iter();
        let by_index = |partitions: Vec<_>| partitions.into_iter().map(result_of).collect::<BTreeMap<_, _>>();
        Ok(topics.map(|topic| (topic.name.to_string(), by_index(topic.partitions))).collect::<BTreeMap<_, _>>())
    };
    let unavailable = Error::new(ResponseError::OffsetNotAvailable, Some("The leader has returned no offset"));
    let mut offsets = Vec::new();
    for (partitions, response) in brokers.call_each(by_leader, call).await {
        for led in partitions {
            let result = response.as_ref().and_then(|topics| {
                let found = topics.get(led.topic).and_then(|partitions| partitions.get(&led.index));
                found.ok_or(&unavailable)?.as_ref()
            });
            match (result, manifest.partition_mut(led.topic, led.index)) {
                (Ok(offset), _) if *offset >= 0 => offsets.push((led, *offset)),
                (result, Some(partition)) => fail(partition, "Describe", result.err().unwrap_or(&unavailable), now()),
                (_, None) => {}
            }
        }
    }
    offsets
}

fn result_of(
    response: kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse,
) -> (i32, Result<Offset, Error>) {
    (response.partition_index, check(response.error_code, None).map(|()| response.offset))
}

fn request(partitions: &[Led<'_>], time: i64) -> ListOffsetsRequest {
    let partition = |led: &Led<'_>| {
        let partition = ListOffsetsPartition::default().with_partition_index(led.index);
        partition.with_current_leader_epoch(led.leader.epoch).with_timestamp(time)
    };
    let topics = partitions.chunk_by(|one, next| one.topic == next.topic).map(|partitions| {
        let topic = ListOffsetsTopic::default().with_name(topic_name(partitions[0].topic));
        topic.with_partitions(partitions.iter().map(partition).collect())
    });
    ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(topics.collect())
}
