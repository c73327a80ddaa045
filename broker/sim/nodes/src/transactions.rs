//! Transactions over two partitions of a compacted topic: all of one is read, or nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ApiKey, EndTxnRequest, EndTxnResponse,
    InitProducerIdRequest, InitProducerIdResponse, ProducerId, TransactionalId,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use milena_protocol::records::BatchBuilder;

use crate::client::{Client, Coordinator};
use crate::cluster::Cluster;
use crate::consume::{Isolation, Source, read};
use crate::process;
use crate::produce::{self, Acks};

/// The transactional id, and the name of the topic.
pub(crate) const ID: &str = "transactions";
pub(crate) const PARTITIONS: i32 = 2;
const CALM_TRANSACTIONS: u32 = 3;
const PAUSE_MS_MAX: u64 = 200;
/// Shorter than the longest outage, so that some are ended by their coordinator.
const TIMEOUT_MS: i32 = 10_000;

/// How a transaction ended, as its producer knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Committed,
    Aborted,
    /// The producer was fenced before it heard whether it had committed.
    Unknown,
}

/// The producer as its coordinator knows it.
struct Producer {
    client: Client,
    id: i64,
    epoch: i16,
    sequences: [i32; PARTITIONS as usize],
}

/// Writes transactions until the last fault is over, and a few more. Then it reads what was committed.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    let (brokers, history) = (cluster.world.brokers, &cluster.history);
    let mut client = Client::new(brokers, ID);
    client.create_topic(PARTITIONS, &[("cleanup.policy", "compact")]).await;
    let mut producer = Producer { client, id: -1, epoch: -1, sequences: [0; 2] };
    producer.begin().await;
    let (mut ends, mut left) = (BTreeMap::new(), CALM_TRANSACTIONS);
    for number in 0u32.. {
        let end = producer.transact(number, rand::random_ratio(3, 4)).await;
        tracing::info!("transaction {number}: {end:?}");
        ends.insert(number, end);
        left -= u32::from(history.lock().is_calm && end != End::Unknown);
        if left == 0 {
            break;
        }
        tokio::time::sleep(cluster.world.client_pause(PAUSE_MS_MAX)).await;
    }
    let mut found = Vec::new();
    for partition in 0..PARTITIONS {
        // No transaction is open any more.
        let is_whole = |end, row: &kafka_protocol::messages::fetch_response::PartitionData| {
            end == row.high_watermark && end == row.last_stable_offset
        };
        let source = Source { partition, replica: None, isolation: Isolation::ReadCommitted };
        let records = read(&mut producer.client, source, 0, is_whole).await;
        let numbers: Vec<u32> = records.iter().filter_map(|found| found.key.parse().ok()).collect();
        assert!(numbers.is_sorted_by(|one, next| one < next), "a duplicate, or another order: {numbers:?}");
        found.push(numbers.into_iter().collect::<BTreeSet<_>>());
    }
    assert_eq!(found[0], found[1], "a half of a transaction");
    for (number, end) in ends {
        let is_found = found[0].contains(&number);
        assert!(
            end == End::Unknown || is_found == (end == End::Committed),
            "transaction {number}: {end:?}, {is_found}"
        );
    }
    history.lock().committed = found.pop();
}

/// The keys and values of a transaction: its number, which stays; a row, which a later one deletes; and a key that all write.
pub(crate) fn records_of(number: u32) -> [(String, Option<String>); 4] {
    let (value, deleted) = (Some(number.to_string()), i64::from(number) - 3);
    [
        (number.to_string(), value.clone()),
        (format!("row {number}"), value.clone()),
        (format!("row {deleted}"), None),
        ("last".to_owned(), value),
    ]
}

impl Producer {
    /// Asks for a producer id. The coordinator aborts the transaction that is still open.
    async fn begin(&mut self) {
        let request =
            InitProducerIdRequest::default().with_transactional_id(Some(id())).with_transaction_timeout_ms(TIMEOUT_MS);
        let answer: InitProducerIdResponse = self
            .ask(ApiKey::InitProducerId, 4, &request, |answer: &InitProducerIdResponse| answer.error_code)
            .await
            .unwrap_or_else(|error| panic!("no producer id: {error}"));
        (self.id, self.epoch, self.sequences) = (answer.producer_id.0, answer.producer_epoch, [0; 2]);
    }

    async fn transact(&mut self, number: u32, commits: bool) -> End {
        match self.write(number).await {
            Ok(()) => {}
            Err(error) => {
                tracing::info!("transaction {number} is given up: {error}");
                self.begin().await;
                return End::Aborted;
            }
        }
        let request = EndTxnRequest::default()
            .with_transactional_id(id())
            .with_producer_id(ProducerId(self.id))
            .with_producer_epoch(self.epoch)
            .with_committed(commits);
        match self.ask(ApiKey::EndTxn, 3, &request, |answer: &EndTxnResponse| answer.error_code).await {
            Ok(_) if commits => End::Committed,
            Ok(_) => End::Aborted,
            Err(error) => {
                tracing::info!("transaction {number} cannot be ended: {error}");
                self.begin().await;
                if commits { End::Unknown } else { End::Aborted }
            }
        }
    }

    async fn write(&mut self, number: u32) -> Result<(), ResponseError> {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(self.client.topic_name())
            .with_partitions((0..PARTITIONS).collect());
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(id())
            .with_v3_and_below_producer_id(ProducerId(self.id))
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic]);
        let code = |answer: &AddPartitionsToTxnResponse| {
            let rows = answer.results_by_topic_v3_and_below.iter().flat_map(|topic| &topic.results_by_partition);
            rows.map(|row| row.partition_error_code).find(|code| *code != 0).unwrap_or(0)
        };
        self.ask(ApiKey::AddPartitionsToTxn, 3, &request, code).await?;
        for partition in 0..PARTITIONS {
            let sequence = &mut self.sequences[partition as usize];
            let mut batch = BatchBuilder::new().producer(self.id, self.epoch, *sequence).transactional(true);
            for (key, value) in records_of(number) {
                batch.append(process::wall_clock_ms(), Some(key.as_bytes()), value.as_deref().map(str::as_bytes), []);
                *sequence += 1;
            }
            let batch = batch.build().expect("nothing is compressed").freeze();
            produce::append(&mut self.client, partition, Acks::All, Some(ID), batch).await?;
        }
        Ok(())
    }

    /// Asks the coordinator until there is an answer that a client does not repeat.
    async fn ask<T: Decodable>(
        &mut self,
        key: ApiKey,
        version: i16,
        request: &impl Encodable,
        code: impl Fn(&T) -> i16,
    ) -> Result<T, ResponseError> {
        loop {
            let answer = self.client.ask_coordinator(Coordinator::Transaction, ID, key, version, request).await;
            let Some(answer): Option<T> = answer else { continue };
            match ResponseError::try_from_code(code(&answer)) {
                None => return Ok(answer),
                Some(error) if error.is_retriable() || error == ResponseError::ConcurrentTransactions => {
                    tracing::info!("{key:?}: {error}");
                    self.client.sent_away().await;
                }
                Some(error) => return Err(error),
            }
        }
    }
}

fn id() -> TransactionalId {
    TransactionalId(StrBytes::from_static_str(ID))
}
