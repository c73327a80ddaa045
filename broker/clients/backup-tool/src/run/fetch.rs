//! Fetches batches up to the ends that were read, and passes them to the writer.
//!
//! Partitions are requested in a fixed order. A broker fills its response from the first ones, so each partition is
//! read in a short time, and chunks are large.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchResponse;
use kafka_protocol::messages::fetch_response::PartitionData;
use milena_backup::chunk::Extent;
use milena_backup::manifest::Manifest;
use milena_backup::partition::Fetch;
use milena_client::{
    Client, Isolation, check,
    fetch::{self, NAMES_VERSION, Position},
};
use milena_mirror::gap::{self, Evidence};
use tokio::time::{Duration, sleep};
use uuid::Uuid;

use super::brokers::Brokers;
use super::epochs::read_epoch_ends;
use super::topics::{Layout, Led, fail};
use super::writer::Writer;
use crate::error::Error;
use crate::output::{now, warn};

/// Maximum size of all brokers' responses together, unless a batch is larger.
const RESPONSES_BYTES: i32 = 24 << 20;
const RESPONSE_BYTES_MAX: i32 = 8 << 20;
const PARTITION_BYTES_MAX: i32 = 4 << 20;
const PARTITIONS_PER_REQUEST: usize = 500;
const WAIT_MS: i32 = 500;

type Wanted<'a> = Vec<(Led<'a>, Fetch)>;

/// Sends one Fetch to each leader that has records to save. Returns whether there was any.
pub(super) async fn fetch_once(
    brokers: &mut Brokers,
    layout: &Layout,
    manifest: &mut Manifest,
    writer: &mut Writer,
) -> Result<bool, Error> {
    Box::pin(read_epoch_ends(brokers, layout, manifest)).await;

    let mut by_leader: BTreeMap<i32, Wanted<'_>> = BTreeMap::new();
    for (name, topic) in &manifest.topics {
        for (led, partition) in
            layout.led_of(name).filter_map(|led| Some((led, topic.partitions.get(led.index as usize)?)))
        {
            let Some(fetch) = partition.next_fetch(led.leader.epoch) else { continue };
            let wanted = by_leader.entry(led.leader.node).or_default();
            if wanted.len() < PARTITIONS_PER_REQUEST {
                wanted.push((led, fetch));
            }
        }
    }
    if by_leader.is_empty() {
        return Ok(false);
    }

    let request = fetch::Fetch {
        max_bytes: (RESPONSES_BYTES / by_leader.len() as i32).min(RESPONSE_BYTES_MAX),
        min_bytes: 1,
        max_wait_ms: WAIT_MS,
        version_max: NAMES_VERSION,
        ..fetch::Fetch::new(PARTITION_BYTES_MAX, Isolation::Uncommitted)
    };
    let call = async |client: &mut Client, id, wanted: &Wanted<'_>| {
        let positions: Vec<_> = wanted.iter().map(position).collect();
        let response = request.send(client, id, &positions).await?;
        // A broker ignores the connection for this long, which could exceed the timeout of the next request.
        sleep(Duration::from_millis(response.throttle_time_ms.clamp(0, 60_000) as u64)).await;
        let evidence =
            if gap::is_idle(&response) { Box::pin(fetch::evidence(client, id, &positions)).await? } else { Vec::new() };
        Ok((response, evidence))
    };
    for (wanted, response) in brokers.call_each(by_leader, call).await {
        match response {
            Ok((response, evidence)) => {
                for (topic, extent, bytes) in take_response(&wanted, &response, &evidence, manifest) {
                    writer.push(topic, extent, bytes).await?;
                }
            }
            Err(error) => {
                for (led, _) in wanted {
                    manifest
                        .partition_mut(led.topic, led.index)
                        .into_iter()
                        .for_each(|it| fail(it, "Read", &error, now()));
                }
            }
        }
    }
    Ok(true)
}

/// Returns the batches to save, with their topics. If the response is idle, `evidence` has an entry for each partition.
fn take_response<'a>(
    wanted: &Wanted<'a>,
    response: &'a FetchResponse,
    evidence: &[Evidence],
    manifest: &mut Manifest,
) -> Vec<(&'a str, Extent, &'a [u8])> {
    let mut taken = Vec::new();
    let mut found: BTreeMap<(&str, i32), &PartitionData> = BTreeMap::new();
    for topic in &response.responses {
        found.extend(topic.partitions.iter().map(|data| ((&**topic.topic, data.partition_index), data)));
    }
    let is_empty = found.values().all(|data| data.records.as_ref().is_none_or(bytes::Bytes::is_empty));
    let is_throttled = response.throttle_time_ms > 0;

    if is_empty && is_throttled {
        if let Some(first) = wanted.first().and_then(|(led, _)| manifest.partition_mut(led.topic, led.index)) {
            first.on_throttled(now());
        }
        return taken;
    }

    // Kafka may start only the first remote read of a request, so the later ones do not count as slow.
    let mut has_remote_read = false;
    for (at, (Led { topic, index, leader }, _)) in wanted.iter().enumerate() {
        let cleanup = manifest.topics[*topic].cleanup();
        let Some(partition) = manifest.partition_mut(topic, *index) else { continue };
        let Some(data) = found.get(&(*topic, *index)) else {
            partition.on_failure("the leader's response lacks the partition", now());
            continue;
        };

        if data.error_code == ResponseError::OffsetOutOfRange.code() || data.diverging_epoch.end_offset >= 0 {
            partition.on_divergence();
        } else if let Err(error) = check(data.error_code, None) {
            fail(partition, "Read", &error, now());
        } else if data.preferred_read_replica.0 >= 0 {
            partition.on_failure("the leader refers the backup to a follower", now());
        } else if !is_empty {
            match partition.on_records(*index, leader.epoch, data.records.as_deref().unwrap_or_default(), now()) {
                Ok(Some((extent, bytes))) => taken.push((*topic, extent, bytes)),
                Ok(None) => {}
                Err(reason) => partition.on_failure(&reason, now()),
            }
        } else if let Some(&found) = evidence.get(at)
            && found != Evidence::Inconclusive
            && !has_remote_read
        {
            has_remote_read = found != Evidence::EmptyOnDisk;
            if let Some(reason) = partition.on_empty_response(leader.epoch, data.high_watermark, found, cleanup, now())
            {
                warn(format_args!("Waiting for {topic}-{index}: {reason}."));
            }
        }
    }
    taken
}

fn position<'a>((led, fetch): &(Led<'a>, Fetch)) -> Position<'a> {
    Position {
        leader_epoch: led.leader.epoch,
        last_fetched_epoch: fetch.last_fetched_epoch,
        ..Position::new(led.topic, Uuid::nil(), led.index, fetch.offset)
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::fetch_response::FetchableTopicResponse;
    use milena_backup::manifest::Topic;
    use milena_backup::partition::Partition;
    use milena_client::Leader;
    use milena_client::topic_name;

    use super::*;

    /// Whether the last topic counts as complete after many empty responses. Each topic has a cleanup policy and a local
    /// log start offset.
    fn is_complete_without_records(topics: &[(&str, &str, i64)]) -> bool {
        let mut manifest = Manifest::default();
        let mut wanted = Wanted::new();
        let mut response = FetchResponse::default();
        for (name, policy, _) in topics {
            let configs = [("cleanup.policy".to_owned(), (*policy).to_owned())].into();
            let mut topic = Topic { configs, partitions: vec![Partition::default()], ..Topic::default() };
            let cleanup = topic.cleanup();
            topic.partitions[0].on_log_start(0, cleanup, now(), 1);
            topic.partitions[0].on_end(3, now());

            let led = Led { topic: name, index: 0, leader: Leader { node: 1, epoch: 0 } };
            wanted.push((led, topic.partitions[0].next_fetch(0).unwrap()));
            let data = PartitionData::default().with_high_watermark(3);
            let empty = FetchableTopicResponse::default().with_partitions(vec![data]);
            response.responses.push(empty.with_topic(topic_name(name)));
            manifest.topics.insert((*name).to_owned(), topic);
        }

        let reads: Vec<_> = topics.iter().map(|(.., local_start)| (0, Some(*local_start))).collect();
        let evidence = gap::evidence(&reads);
        (0..10).for_each(|_| assert!(take_response(&wanted, &response, &evidence, &mut manifest).is_empty()));
        manifest.partitions().last().unwrap().2.is_caught_up(0)
    }

    /// Slow remote reads of `events` made the backup save `users` as empty.
    #[test]
    fn an_empty_response_says_nothing_about_a_request_with_a_remote_read() {
        assert!(is_complete_without_records(&[("table", "compact", 0), ("users", "compact", 0)]));
        assert!(!is_complete_without_records(&[("events", "delete", 2), ("users", "compact", 0)]));
        assert!(!is_complete_without_records(&[("users", "compact", 2)]));
    }
}
