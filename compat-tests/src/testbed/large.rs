//! Partitions that take seconds to copy, so that faults meet a copy in the middle. One is compacted, and one is not.
//!
//! The check reads each replica's files: a consumer skips a hole without an error, and the leader may be the one whole replica.

use std::{
    collections::BTreeMap,
    time::{SystemTime, UNIX_EPOCH},
};

use uuid::Uuid;

use super::{
    changes,
    network::NodeId,
    nodes::{Nodes, until},
};
use crate::{
    Outcome,
    cluster::Config,
    raw::{
        Batch,
        records::values,
        requests::{Topic, produce},
    },
};

pub(crate) const COMPACTED: &str = "large-compacted";
pub(crate) const PLAIN: &str = "large-plain";
pub(crate) const TOPICS: [&str; 2] = [COMPACTED, PLAIN];

/// A copy takes some sixty fetches, and a throttle allows no long burst.
pub(crate) const CONFIG: Config = &[("replica.fetch.max.bytes", "65536"), ("replication.quota.window.num", "2")];

const RECORDS: usize = 256;
const VALUE_BYTES: usize = 16 * 1024;
/// Bytes per second. Both partitions then take eight seconds.
const THROTTLED_RATE: &str = "1000000";

/// The offset at which each record of each topic was acknowledged.
pub(crate) struct Large {
    offsets: BTreeMap<&'static str, Vec<i64>>,
}

impl Large {
    /// Creates the topics with a replica on every node, and fills them.
    pub(crate) fn create(nodes: &Nodes<'_>) -> Outcome<Self> {
        let mut large = Self { offsets: BTreeMap::new() };
        for (topic, policy) in [(COMPACTED, "compact"), (PLAIN, "delete")] {
            nodes.create_topic_with(topic, 1, &[("cleanup.policy", policy), ("segment.bytes", "1048576")])?;
        }
        (0..RECORDS).try_for_each(|_| large.append(nodes))?;
        Ok(large)
    }

    /// Writes one more record to each topic, with `acks=all`.
    pub(crate) fn append(&mut self, nodes: &Nodes<'_>) -> Outcome {
        for topic in TOPICS {
            let offsets = self.offsets.entry(topic).or_default();
            let (number, now) = (offsets.len(), SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as i64);
            let batch = Batch::new(now, &[&value_of(number)]).keyed(&key_of(number).to_string()).encode();
            let request = produce(9, -1, Topic { name: topic, id: Uuid::nil() }, &[(0, batch)]);
            offsets.push(until("a record is acknowledged", || {
                let answer = nodes.ask(leader_of(nodes, topic)?, 9, &request)?;
                match answer.responses.first().and_then(|topic| topic.partition_responses.first()) {
                    Some(row) if row.error_code == 0 => Ok(row.base_offset),
                    _ => Err(format!("{answer:?}").into()),
                }
            })?);
        }
        Ok(())
    }

    /// Checks that these replicas have every acknowledged record at its offset, unless compaction may have removed it.
    pub(crate) fn check(&self, nodes: &Nodes<'_>, replicas: &[NodeId]) -> Outcome {
        for (&id, (&topic, offsets)) in replicas.iter().flat_map(|id| self.offsets.iter().map(move |it| (id, it))) {
            let is_replaced =
                |number: usize| topic == COMPACTED && key_of(number + 1) == number && number + 1 < offsets.len();
            // The cleaner may replace a file between the listing and the read. A hole stays.
            until("a replica has all records", || {
                let stored = values(&nodes.stored(id, &format!("{topic}-0"))?.into());
                let stored: BTreeMap<i64, Vec<u8>> =
                    stored.into_iter().map(|(offset, _, value)| (offset, value)).collect();
                let is_lost = |(number, offset): &(usize, &i64)| {
                    stored.get(offset).map_or(!is_replaced(*number), |value| *value != value_of(*number).as_bytes())
                };
                let lost: Vec<i64> = offsets.iter().enumerate().filter(is_lost).map(|(_, offset)| *offset).collect();
                let (Some(first), Some(last)) = (lost.first(), lost.last()) else { return Ok(()) };
                let (count, all) = (lost.len(), offsets.len());
                Err(format!("node {id} lacks {count} of {all} records of {topic}, from offset {first} to {last}")
                    .into())
            })?;
        }
        Ok(())
    }
}

/// Makes copies of these partitions slow.
pub(crate) fn throttle(nodes: &Nodes<'_>) -> Outcome {
    for side in ["leader", "follower"] {
        changes::set_for_brokers(nodes, 1, &format!("{side}.replication.throttled.rate"), THROTTLED_RATE)?;
    }
    changes::throttle(nodes, &TOPICS, "*")
}

/// Lifts the throttle, and waits until all nodes have both partitions.
pub(crate) fn until_whole(nodes: &Nodes<'_>) -> Outcome {
    changes::throttle(nodes, &TOPICS, "")?;
    nodes.until_whole(&TOPICS)
}

fn leader_of(nodes: &Nodes<'_>, topic: &str) -> Outcome<NodeId> {
    Ok(nodes.partitions(1, topic)?.first().ok_or("no partition")?.leader_id.0.try_into()?)
}

/// Every eighth record replaces the one before it, so that the compacted log has gaps.
fn key_of(number: usize) -> usize {
    if number % 8 == 7 { number - 1 } else { number }
}

fn value_of(number: usize) -> String {
    format!("{number:VALUE_BYTES$}")
}
