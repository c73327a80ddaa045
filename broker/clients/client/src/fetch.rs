//! Reads partitions. [`Fetch`] builds the request, and [`Batches`] reads one partition of the response.
//!
//! The caller finds the leaders, and decides what to do after an error or an empty response.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use bytes::Bytes;
use kafka_protocol::{
    messages::{
        FetchRequest, FetchResponse,
        fetch_request::{FetchPartition, FetchTopic, ReplicaState},
        fetch_response::PartitionData,
    },
    protocol::Message,
};
use milena_mirror::gap::{self, Evidence, LocalStarts};
use milena_net::kafka::ServerVersions;
use milena_protocol::{BatchHeader, control_record::ControlRecordType};
use uuid::Uuid;

use crate::{
    client::{Client, Error, Isolation, OffsetQuery, To, TopicPartition, check, timestamp, topic_name},
    records::Batch,
};

/// The last version with names of topics, and the first in which a leader reports a diverging log.
pub const NAMES_VERSION: i16 = 12;
/// The first version that has the replica id in `replica_state`.
const REPLICA_STATE_VERSION: i16 = 15;
/// The replica id with which a client may read from a follower.
pub const DEBUGGING_REPLICA: i32 = -2;

/// The settings of a Fetch request without a session.
#[derive(Debug, Clone, Copy)]
pub struct Fetch {
    pub partition_max_bytes: i32,
    pub isolation: Isolation,
    pub max_bytes: i32,
    pub min_bytes: i32,
    pub max_wait_ms: i32,
    /// -1, or [`DEBUGGING_REPLICA`].
    pub replica_id: i32,
    /// Above [`NAMES_VERSION`], the request and the response have only the ids of topics.
    pub version_max: i16,
}

/// Where to read a partition.
#[derive(Debug, Clone, Copy)]
pub struct Position<'a> {
    pub topic: &'a str,
    pub topic_id: Uuid,
    pub partition: i32,
    pub offset: i64,
    /// A leader of another epoch refuses the read. With -1 it does not check.
    pub leader_epoch: i32,
    /// The epoch of the batch before `offset`, with which a leader detects a diverging log; or -1.
    pub last_fetched_epoch: i32,
}

impl<'a> Position<'a> {
    /// A position without epochs.
    pub fn new(topic: &'a str, topic_id: Uuid, partition: i32, offset: i64) -> Self {
        Self { topic, topic_id, partition, offset, leader_epoch: -1, last_fetched_epoch: -1 }
    }

    fn local_start_query(&self) -> OffsetQuery<'a> {
        let Self { topic, partition, leader_epoch, .. } = *self;
        OffsetQuery { topic, partition, leader_epoch, time: timestamp::EARLIEST_LOCAL }
    }
}

impl Fetch {
    /// A consumer's request that does not wait for records.
    pub fn new(partition_max_bytes: i32, isolation: Isolation) -> Self {
        Self {
            partition_max_bytes,
            isolation,
            max_bytes: i32::MAX,
            min_bytes: 0,
            max_wait_ms: 0,
            replica_id: -1,
            version_max: FetchRequest::VERSIONS.max,
        }
    }

    /// Reads from one broker, which fills its response in the order of `positions`.
    pub async fn send(
        &self,
        client: &mut Client,
        broker: i32,
        positions: &[Position<'_>],
    ) -> Result<FetchResponse, Error> {
        let request = |version| self.request(positions, version);
        let response = client.call_up_to(To::Node(broker), self.version_max, request).await?;
        check(response.error_code, None).map(|()| response)
    }

    /// Reads one partition. Returns `None` if the broker throttles the client.
    pub async fn send_one(
        &self,
        client: &mut Client,
        broker: i32,
        position: Position<'_>,
    ) -> Result<Option<PartitionData>, Error> {
        let response = self.send(client, broker, &[position]).await?;
        let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        data.map(|data| check(data.error_code, None).map(|()| data)).transpose()
    }

    pub(crate) fn request(&self, positions: &[Position<'_>], version: i16) -> FetchRequest {
        let topics = positions.chunk_by(|one, next| one.topic == next.topic).map(|positions| {
            let partitions = positions.iter().map(|position| {
                FetchPartition::default()
                    .with_partition(position.partition)
                    .with_current_leader_epoch(position.leader_epoch)
                    .with_fetch_offset(position.offset)
                    .with_last_fetched_epoch(if version < NAMES_VERSION { -1 } else { position.last_fetched_epoch })
                    .with_partition_max_bytes(self.partition_max_bytes)
            });
            FetchTopic::default()
                .with_topic(topic_name(positions[0].topic))
                .with_topic_id(positions[0].topic_id)
                .with_partitions(partitions.collect())
        });
        let request = FetchRequest::default()
            .with_max_wait_ms(self.max_wait_ms)
            .with_min_bytes(self.min_bytes)
            .with_max_bytes(self.max_bytes)
            .with_isolation_level(self.isolation as i8)
            .with_topics(topics.collect());
        if version < REPLICA_STATE_VERSION {
            request.with_replica_id(self.replica_id.into())
        } else {
            request.with_replica_state(ReplicaState::default().with_replica_id(self.replica_id.into()))
        }
    }
}

/// Asks a broker whether it has read `positions` from its own disk. Call it after a response that is
/// [idle](gap::is_idle). Returns the evidence for each position.
pub async fn evidence(client: &mut Client, broker: i32, positions: &[Position<'_>]) -> Result<Vec<Evidence>, Error> {
    let versions = client.api_versions(To::Node(broker)).await?;
    let local_starts = LocalStarts::of(&ServerVersions::from(&versions).apis);
    let listed = if local_starts == LocalStarts::Listed {
        let queries: Vec<_> = positions.iter().map(Position::local_start_query).collect();
        client.offsets_on(broker, &queries, Isolation::Uncommitted, 0).await?
    } else {
        BTreeMap::new()
    };

    let read = |position: &Position<'_>| {
        let start = listed.get(&TopicPartition::new(position.topic, position.partition));
        (position.offset, local_starts.offset(start.and_then(|start| start.as_ref().ok()).copied()))
    };
    Ok(gap::evidence(&positions.iter().map(read).collect::<Vec<_>>()))
}

/// The whole batches of one partition in a Fetch response.
#[derive(Debug, Default)]
pub struct Batches {
    bytes: Bytes,
    /// First offsets and producers of the aborted transactions that have not begun yet. The next one is last.
    aborts_ahead: Vec<(i64, i64)>,
    aborted_producers: BTreeSet<i64>,
}

/// A whole batch of any format.
#[derive(Debug)]
pub struct FetchedBatch {
    pub header: BatchHeader,
    /// Whether the batch is part of an aborted transaction, or its marker. Only [`Isolation::Committed`] shows this.
    pub is_aborted: bool,
    bytes: Bytes,
}

impl Batches {
    pub fn new(data: &PartitionData) -> Self {
        let aborts = data.aborted_transactions.iter().flatten();
        let mut aborts_ahead: Vec<_> = aborts.map(|abort| (abort.first_offset, abort.producer_id.0)).collect();
        aborts_ahead.sort_by_key(|abort| Reverse(*abort));
        Self { bytes: data.records.clone().unwrap_or_default(), aborts_ahead, aborted_producers: BTreeSet::new() }
    }

    /// Whether no byte is left.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The next batch. Returns `None` at the end, where the broker may have truncated a batch.
    pub fn next_batch(&mut self) -> Result<Option<FetchedBatch>, Error> {
        let Some(batch) = Batch::parse(&self.bytes)? else { return Ok(None) };
        let header = batch.header();
        while let Some((_, producer)) = self.aborts_ahead.pop_if(|(first, _)| *first <= header.last_offset()) {
            self.aborted_producers.insert(producer);
        }

        let is_aborted = header.attributes.is_transactional() && self.aborted_producers.contains(&header.producer_id);
        // The caller decides whether an unreadable marker is an error.
        if is_aborted && batch.marker() == Ok(Some(ControlRecordType::Abort)) {
            self.aborted_producers.remove(&header.producer_id);
        }
        Ok(Some(FetchedBatch { header, is_aborted, bytes: self.bytes.split_to(header.size_in_bytes()) }))
    }
}

impl FetchedBatch {
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The batch with its records.
    pub fn view(&self) -> Batch<'_> {
        Batch::parse(&self.bytes).ok().flatten().expect("these bytes were parsed before")
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::{messages::fetch_response::AbortedTransaction, protocol::Encodable};
    use milena_protocol::{
        control_record::{EndTransactionMarker, TransactionResult},
        record_batch::set_base_offset,
        records::BatchBuilder,
    };

    use super::*;

    #[test]
    fn every_field_can_be_encoded_in_every_version() {
        let fetch = Fetch { replica_id: DEBUGGING_REPLICA, ..Fetch::new(1, Isolation::Committed) };
        let position = Position { leader_epoch: 3, last_fetched_epoch: 2, ..Position::new("t", Uuid::max(), 0, 7) };
        for version in FetchRequest::VERSIONS.min..=FetchRequest::VERSIONS.max {
            fetch.request(&[position], version).encode(&mut Vec::new(), version).unwrap();
        }
    }

    #[test]
    fn a_transaction_is_aborted_from_its_first_offset_to_its_marker() {
        let data =
            |id| BatchBuilder::new().producer(id, 0, 0).transactional(true).append(0, None, None, []).build().unwrap();
        let marker = |result| EndTransactionMarker { result, coordinator_epoch: 0 }.batch(7, 0, 0);
        let (abort, commit) = (TransactionResult::Abort, TransactionResult::Commit);
        let mut log = [data(7), data(8), marker(abort), data(7), marker(commit), data(7), data(7)];
        (0..).zip(&mut log).for_each(|(offset, batch)| set_base_offset(batch, offset));
        log[6].truncate(30);
        let aborts =
            [5, 0].map(|first| AbortedTransaction::default().with_producer_id(7.into()).with_first_offset(first));
        let data = PartitionData::default()
            .with_records(Some(log.concat().into()))
            .with_aborted_transactions(Some(aborts.into()));

        let mut batches = Batches::new(&data);
        let found: Vec<_> = std::iter::from_fn(|| batches.next_batch().unwrap()).map(|it| it.is_aborted).collect();
        assert_eq!(found, [true, false, true, false, false, true]);
    }
}
