//! Refuses a restore that cannot fit on the brokers' disks.

use milena_client::Client;
use milena_client::restore::{self, State};
use milena_mirror::restore::space::{Demand, Placement, Shortage, check_plan, local_bytes};
use milena_protocol::TopicIdPartition;
use milena_utils::text::size;

use super::Options;
use super::plan::PlannedTopic;
use crate::error::Error;
use crate::output::{now, some};

/// Returns a note if the brokers do not describe their disks. Call it before the replays resume.
pub(super) async fn check(
    options: &Options,
    topics: &[PlannedTopic],
    client: &mut Client,
) -> Result<Option<String>, Error> {
    let demands: Vec<Demand> = topics.iter().flat_map(demands).collect();
    if demands.is_empty() || options.no_space_check {
        return Ok(None);
    }
    match restore::disks(client).await {
        Ok(brokers) => check_plan(&demands, &brokers).map(|()| None).map_err(refusal),
        // That broker would refuse the records, after the topics are created.
        Err(error) if error.is_unsupported_version() => Err(error.into()),
        Err(error) => Ok(Some(format!(
            "The free disk space is unknown: {}. The brokers will pause the restore before a disk is full.",
            error.message.trim_end_matches('.')
        ))),
    }
}

fn demands(topic: &PlannedTopic) -> Vec<Demand> {
    let PlannedTopic { new, status, replay, .. } = topic;
    if matches!(status.state, State::Finishing | State::Finished) {
        return Vec::new();
    }

    let mut partitions = vec![Vec::new(); new.partitions as usize];
    for (extent, _) in replay.extents() {
        partitions[extent.partition as usize].push((extent.size as u64, extent.oldest_ms));
    }
    let demands = (0..).zip(partitions).map(|(index, extents)| {
        let placement = if status.state == State::Absent {
            Placement::Planned(new.replication_factor.max(1) as usize)
        } else {
            Placement::Created(TopicIdPartition::new(status.topic_id, index))
        };
        Demand { bytes: local_bytes(&status.configs, &extents, now()), placement }
    });
    demands.collect()
}

fn refusal(Shortage { mut brokers, needed_bytes, free_bytes }: Shortage) -> Error {
    brokers.sort_unstable();
    let noun = if brokers.len() == 1 { "broker" } else { "brokers" };
    Error::refused(format_args!(
        "The restore does not fit on {noun} {}: it needs {} there, and can use {}. It leaves a reserve on each disk for \
         producers. Free or add disk space, or restore fewer topics or replicas. A deleted topic frees its space after \
         file.delete.delay.ms, by default one minute. If the file system compresses, or the disks will grow in time, add \
         --no-space-check.",
        some(&brokers),
        size(needed_bytes),
        size(free_bytes)
    ))
}
