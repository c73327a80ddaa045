//! Producers that write with idempotence and `acks=all`, and never give up: an order that clients keep, too.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    ApiKey, InitProducerIdRequest, InitProducerIdResponse, ProduceRequest, ProduceResponse, TransactionalId,
};
use milena_protocol::records::BatchBuilder;

use crate::client::Client;
use crate::cluster::Cluster;
use crate::process;
use crate::transactions::Version;

/// Batches of one producer to one partition after the last fault.
const CALM_BATCHES: u32 = 3;
const BATCH_RECORDS_MAX: u32 = 4;
const PAUSE_MS_MAX: u64 = 120;
pub(crate) const TOPIC: &str = "records";
pub(crate) const PARTITIONS: i32 = 3;

/// `acks`
#[derive(Clone, Copy, Debug)]
pub(crate) enum Acks {
    All = -1,
    Leader = 1,
}

/// A client of the topic that these producers write to.
pub(crate) fn client(brokers: i32) -> Client {
    Client::new(brokers, TOPIC)
}

/// Writes until the last fault is over, and a few batches more.
pub(crate) async fn run(id: u32, cluster: Arc<Cluster>) {
    let mut client = client(cluster.world.brokers);
    client.create_topic(PARTITIONS, &[]).await;
    let producer = init(&mut client).await;
    write(id, cluster, client, producer).await;
}

/// Asks until it gets a producer id and its epoch.
pub(crate) async fn init(client: &mut Client) -> (i64, i16) {
    loop {
        let request = InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(60_000);
        match client.ask_any::<InitProducerIdResponse>(ApiKey::InitProducerId, 4, &request).await {
            Ok(answer) if answer.error_code == 0 => break (answer.producer_id.0, answer.producer_epoch),
            refused => {
                tracing::info!("no producer id: {refused:?}");
                client.sent_away().await;
            }
        }
    }
}

/// As [`run`], for a producer that has its id and its epoch.
pub(crate) async fn write(
    id: u32,
    cluster: Arc<Cluster>,
    mut client: Client,
    (producer_id, producer_epoch): (i64, i16),
) {
    let history = &cluster.history;
    let mut next: BTreeMap<i32, u32> = (0..PARTITIONS).map(|partition| (partition, 0)).collect();
    let mut left: BTreeMap<i32, u32> = next.keys().map(|partition| (*partition, CALM_BATCHES)).collect();
    while !left.is_empty() {
        let partition = rand::random_range(0..PARTITIONS);
        let (first, count) = (next[&partition], rand::random_range(1..=BATCH_RECORDS_MAX));
        let mut batch = BatchBuilder::new().producer(producer_id, producer_epoch, first as i32);
        for number in first..first + count {
            batch.append(process::wall_clock_ms(), None, Some(format!("{id} {number}").as_bytes()), []);
        }
        let batch = batch.build().expect("nothing is compressed").freeze();
        let offset = match append(&mut client, partition, Acks::All, None, batch.clone()).await {
            Ok(offset) => offset,
            Err(error) => panic!("a producer that did nothing wrong is refused: {error}"),
        };
        next.insert(partition, first + count);
        history.lock().acknowledge_batch(partition, offset, &batch);
        // An answer to a duplicate may not know where the batch stands.
        if let Some(offset) = offset {
            let mut history = history.lock();
            (0..count).for_each(|number| {
                history.acknowledge(partition, (id, first + number), offset + i64::from(number));
            });
        }
        if history.lock().is_calm
            && left.get_mut(&partition).is_some_and(|left| std::mem::replace(left, *left - 1) == 1)
        {
            left.remove(&partition);
        }
        tokio::time::sleep(cluster.world.client_pause(PAUSE_MS_MAX)).await;
    }
    history.lock().producing -= 1;
}

/// Sends a batch until the broker acknowledges it. Returns the batch's first offset if the answer contains it.
///
/// # Errors
/// The broker refuses it for good.
pub(crate) async fn append(
    client: &mut Client,
    partition: i32,
    acks: Acks,
    transaction: Option<(&'static str, Version)>,
    batch: Bytes,
) -> Result<Option<i64>, ResponseError> {
    let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch));
    let topic = TopicProduceData::default().with_name(client.topic_name()).with_partition_data(vec![data]);
    let request = ProduceRequest::default()
        .with_transactional_id(transaction.map(|(id, _)| TransactionalId(id.into())))
        .with_acks(acks as i16)
        .with_timeout_ms(3_000)
        .with_topic_data(vec![topic]);
    let version = if matches!(transaction, Some((_, Version::BumpsEpoch))) { 12 } else { 9 };
    loop {
        let answer: Option<ProduceResponse> = client.call_leader(partition, ApiKey::Produce, version, &request).await;
        let Some(answer) = answer else { continue };
        let row = answer.responses.first().and_then(|topic| topic.partition_responses.first());
        let row = row.expect("an answer names the partition");
        match ResponseError::try_from_code(row.error_code) {
            None => return Ok((row.base_offset >= 0).then_some(row.base_offset)),
            Some(ResponseError::DuplicateSequenceNumber) => return Ok(None),
            Some(error) if error.is_retriable() || error == ResponseError::ConcurrentTransactions => {
                tracing::info!("partition {partition}: {error}");
                client.sent_away().await;
            }
            Some(error) => return Err(error),
        }
    }
}
