//! Reads one replica of a partition, leader or follower, as a `read_committed` consumer does.

use std::collections::BTreeSet;

use kafka_protocol::messages::{ListOffsetsResponse, fetch_response::PartitionData};
use serde_json::Value;
use uuid::Uuid;

use super::model::Pair;
use crate::{
    Outcome,
    raw::{
        records::describe_batch,
        requests::{Topic, fetch, from_offset, list_offsets},
    },
    testbed::{network::NodeId, nodes::Nodes},
};

pub(super) const READ_COMMITTED: i8 = 1;
pub(super) const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;
/// With this replica id, a follower answers ListOffsets too.
const DEBUGGING_REPLICA: i32 = -2;
const TRANSACTIONAL: i64 = 0x10;
const CONTROL: i64 = 0x20;
const ABORT_KEY: &str = "\0\0\0\0";

#[derive(Debug)]
pub(super) struct Read {
    pub(super) offset: i64,
    pub(super) key: String,
    pub(super) value: Option<String>,
}

impl Read {
    pub(super) fn pair(&self) -> Pair<'_> {
        (&self.key, self.value.as_deref())
    }
}

/// Reads a replica up to the leader's last stable offset.
pub(super) fn to_the_end(nodes: &Nodes<'_>, id: NodeId, topic: &str, partition: i32) -> Outcome<Vec<Read>> {
    up_to(nodes, id, topic, partition, stable_offset(nodes, topic, partition)?)
}

/// Reads a replica from its log start to `end` at least. Fails if the replica's last stable offset is below `end`.
pub(super) fn up_to(nodes: &Nodes<'_>, id: NodeId, topic: &str, partition: i32, end: i64) -> Outcome<Vec<Read>> {
    let (mut next, mut read) = (log_start(nodes, id, topic, partition)?, Vec::new());
    while next < end {
        let request = fetch(11, Topic { name: topic, id: Uuid::nil() }, vec![from_offset(partition, next)]);
        let answer = nodes.ask(id, 11, &request.with_isolation_level(READ_COMMITTED))?;
        let row = answer.responses.first().and_then(|topic| topic.partitions.first()).ok_or("Fetch has no row")?;
        let stuck = || format!("node {id} does not serve {topic}-{partition} from {next} to {end}: {row:?}");
        next = take_committed(row, &mut read).filter(|end_offset| *end_offset > next).ok_or_else(stuck)?;
    }
    Ok(read)
}

pub(super) fn log_start(nodes: &Nodes<'_>, id: NodeId, topic: &str, partition: i32) -> Outcome<i64> {
    let request = list_offsets(topic, &[(partition, EARLIEST)]).with_replica_id(DEBUGGING_REPLICA.into());
    offset_in(&nodes.ask(id, 5, &request)?)
}

/// The leader's last stable offset.
pub(super) fn stable_offset(nodes: &Nodes<'_>, topic: &str, partition: i32) -> Outcome<i64> {
    let leader = nodes.partitions(1, topic)?.get(partition as usize).ok_or("no such partition")?.leader_id.0;
    let request = list_offsets(topic, &[(partition, LATEST)]).with_isolation_level(READ_COMMITTED);
    offset_in(&nodes.ask(NodeId::try_from(leader)?, 5, &request)?)
}

fn offset_in(answer: &ListOffsetsResponse) -> Outcome<i64> {
    match answer.topics.first().and_then(|topic| topic.partitions.first()) {
        Some(row) if row.error_code == 0 => Ok(row.offset),
        _ => Err(format!("{answer:?}").into()),
    }
}

/// Adds the committed records of an answer. Returns the offset after its last batch, if it has one.
fn take_committed(row: &PartitionData, read: &mut Vec<Read>) -> Option<i64> {
    let mut to_come: Vec<_> = row.aborted_transactions.iter().flatten().collect();
    let (mut rest, mut aborted, mut end_offset) = (row.records.clone()?, BTreeSet::new(), None);
    while let Some(batch) = describe_batch(&mut rest) {
        let number = |field: &str| batch[field].as_i64();
        let (base, producer, attributes) = (number("base_offset")?, number("producer_id")?, number("attributes")?);
        let (last, records) = (base + number("last_offset_delta")?, batch["records"].as_array()?);
        end_offset = Some(last + 1);

        aborted.extend(to_come.extract_if(.., |it| it.first_offset <= last).map(|it| it.producer_id.0));
        if attributes & CONTROL != 0 {
            if records.first().is_some_and(|marker| marker["key"] == ABORT_KEY) {
                aborted.remove(&producer);
            }
        } else if attributes & TRANSACTIONAL == 0 || !aborted.contains(&producer) {
            let text = |field: &Value| field.as_str().map(str::to_owned);
            for record in records {
                let offset = base + record["offset_delta"].as_i64()?;
                read.push(Read { offset, key: text(&record["key"])?, value: text(&record["value"]) });
            }
        }
    }
    end_offset
}
