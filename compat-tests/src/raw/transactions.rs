//! The requests of transactional producers, with the fields that matter as arguments.

use bytes::Bytes;
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, ProduceRequest,
    TransactionalId, TxnOffsetCommitRequest,
    add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction},
    txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic},
};
use uuid::Uuid;

use super::{
    Batch,
    requests::{Topic, produce},
    text, topic_name,
};

/// Who sends a request of a transaction.
#[derive(Clone, Debug)]
pub(crate) struct Producer {
    pub(crate) transactional_id: String,
    pub(crate) id: i64,
    pub(crate) epoch: i16,
}

impl Producer {
    /// One that has not asked for an id yet.
    pub(crate) fn new(transactional_id: &str) -> Self {
        Self { transactional_id: transactional_id.to_owned(), id: -1, epoch: -1 }
    }

    /// The same in another epoch.
    pub(crate) fn in_epoch(&self, epoch: i16) -> Self {
        Self { epoch, ..self.clone() }
    }

    /// The same under another producer id.
    pub(crate) fn with_id(&self, id: i64) -> Self {
        Self { id, ..self.clone() }
    }

    /// The same under another transactional id.
    pub(crate) fn of(&self, transactional_id: &str) -> Self {
        Self { transactional_id: transactional_id.to_owned(), ..self.clone() }
    }

    fn name(&self) -> TransactionalId {
        text(&self.transactional_id).into()
    }
}

/// InitProducerId as who starts anew.
pub(crate) fn init(who: &Producer) -> InitProducerIdRequest {
    InitProducerIdRequest::default()
        .with_transactional_id(Some(who.name()))
        .with_transaction_timeout_ms(600_000)
        .with_producer_id((-1).into())
        .with_producer_epoch(-1)
}

/// InitProducerId as who goes on after an error (KIP-360).
pub(crate) fn go_on(who: &Producer) -> InitProducerIdRequest {
    init(who).with_producer_id(who.id.into()).with_producer_epoch(who.epoch)
}

/// AddPartitionsToTxn of a client up to version 3, of a broker above.
pub(crate) fn add_partitions(version: i16, who: &Producer, topics: &[(&str, &[i32])]) -> AddPartitionsToTxnRequest {
    let rows = topics.iter().map(|(topic, partitions)| {
        AddPartitionsToTxnTopic::default().with_name(topic_name(topic)).with_partitions(partitions.to_vec())
    });
    let rows: Vec<_> = rows.collect();
    if version < 4 {
        return AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(who.name())
            .with_v3_and_below_producer_id(who.id.into())
            .with_v3_and_below_producer_epoch(who.epoch)
            .with_v3_and_below_topics(rows);
    }
    let transaction = AddPartitionsToTxnTransaction::default()
        .with_transactional_id(who.name())
        .with_producer_id(who.id.into())
        .with_producer_epoch(who.epoch)
        .with_topics(rows);
    AddPartitionsToTxnRequest::default().with_transactions(vec![transaction])
}

/// A transactional batch of one record.
pub(crate) fn batch(who: &Producer, sequence: i32, value: &str, time: i64) -> Bytes {
    let batch = Batch::new(time, &[value]).by_producer(who.id, who.epoch, sequence);
    batch.with(|batch| batch.attributes = 0x10).encode()
}

/// Produce inside a transaction.
pub(crate) fn produce_in(version: i16, who: &Producer, topic: Topic<'_>, batches: &[(i32, Bytes)]) -> ProduceRequest {
    produce(version, -1, topic, batches).with_transactional_id(Some(who.name()))
}

/// AddOffsetsToTxn.
pub(crate) fn add_offsets(who: &Producer, group: &str) -> AddOffsetsToTxnRequest {
    AddOffsetsToTxnRequest::default()
        .with_transactional_id(who.name())
        .with_producer_id(who.id.into())
        .with_producer_epoch(who.epoch)
        .with_group_id(text(group).into())
}

/// TxnOffsetCommit of one partition, by who names no member of the group.
pub(crate) fn commit_in(
    who: &Producer,
    group: &str,
    topic: &str,
    partition: i32,
    offset: i64,
) -> TxnOffsetCommitRequest {
    let row = TxnOffsetCommitRequestPartition::default()
        .with_partition_index(partition)
        .with_committed_offset(offset)
        .with_committed_leader_epoch(-1)
        .with_committed_metadata(Some(text("in a transaction")));
    let topic = TxnOffsetCommitRequestTopic::default().with_name(topic_name(topic)).with_partitions(vec![row]);
    TxnOffsetCommitRequest::default()
        .with_transactional_id(who.name())
        .with_group_id(text(group).into())
        .with_producer_id(who.id.into())
        .with_producer_epoch(who.epoch)
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic])
}

/// The same request for version 6, which names topics by id. A topic that is not `known` gets an id that does not exist.
pub(crate) fn by_topic_id(request: &TxnOffsetCommitRequest, known: &[Topic<'_>]) -> TxnOffsetCommitRequest {
    let mut request = request.clone();
    for topic in &mut request.topics {
        let found = known.iter().find(|known| known.name == topic.name.as_str());
        topic.topic_id = found.map_or(Uuid::from_u128(77), |known| known.id);
    }
    request
}

/// EndTxn.
pub(crate) fn end(who: &Producer, committed: bool) -> EndTxnRequest {
    EndTxnRequest::default()
        .with_transactional_id(who.name())
        .with_producer_id(who.id.into())
        .with_producer_epoch(who.epoch)
        .with_committed(committed)
}
