//! The transactional producer of one case.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ApiKey, EndTxnRequest, EndTxnResponse,
    InitProducerIdRequest, InitProducerIdResponse, ProducerId, TransactionalId,
};
use milena_protocol::records::BatchBuilder;
use tokio::time::sleep;

use super::cases::{self, BEGIN, Case, Next, Transaction};
use crate::client::Client;
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::process;
use crate::produce::{self, Acks};
use crate::transactions::{Version, ask};

/// The topic of [`Next::Elsewhere`]. It has one partition, which is not judged.
pub(super) const ELSEWHERE: &str = "elsewhere";
/// Longer than a simulation, so that no timeout ends a transaction.
const TIMEOUT_MS: i32 = 600_000;

pub(super) struct Producer {
    pub(super) case: Case,
    transaction: Transaction,
    /// `transactional.id`
    name: &'static str,
    /// For the requests to the coordinator.
    client: Client,
    id: i64,
    epoch: i16,
}

impl Producer {
    /// Writes the record of the case's transaction, and leaves the transaction open.
    pub(super) async fn begin(case: Case, transaction: Transaction) -> Self {
        let name: &'static str = format!("case-{}", case.number).leak();
        let mut producer = Self { case, transaction, name, client: produce::client(3), id: -1, epoch: -1 };
        producer.init().await.expect("a healthy cluster gives out a producer id");
        let offset = producer.write(case.topic.name, case.index, 0, transaction.commits).await;
        assert_eq!(offset, Ok(Some(BEGIN)), "the setup fails to write the transaction of {case}");
        producer
    }

    /// Does the rest of its work before the outage.
    pub(super) async fn finish(mut self) -> Self {
        let Transaction { commits, next, .. } = self.transaction;
        self.end(commits).await.expect("a healthy cluster ends a transaction");
        if next == Next::Elsewhere {
            self.transact(ELSEWHERE, 0, 0).await.expect("a healthy cluster accepts a transaction");
        }
        self
    }

    /// Does its work after the outage, once its partition accepts writes.
    pub(super) async fn resume(mut self, cluster: Arc<Cluster>) {
        let case = self.case;
        while !has_min_isr(&cluster, &case) {
            sleep(LOOK_AGAIN).await;
        }

        // If the coordinator has lost the end of the first transaction, the next one would continue it. An application
        // must restart after such a loss.
        let mut must_restart = !case.setting.keeps_outcomes();
        if !must_restart && self.transaction.next == Next::Here {
            let sequence = i32::from(self.transaction.version == Version::KeepsEpoch);
            let result = self.transact(case.topic.name, case.index, sequence).await;
            tracing::info!("the next transaction of {case}: {result:?}");
            must_restart = result.is_err();
        }
        if must_restart {
            let result = self.init().await;
            tracing::info!("the producer of {case} restarts: {result:?}");
        }
    }

    /// Runs the next transaction.
    async fn transact(&mut self, topic: &'static str, index: i32, sequence: i32) -> Result<(), ResponseError> {
        let commits = !self.transaction.commits;
        self.write(topic, index, sequence, commits).await?;
        self.end(commits).await
    }

    /// The coordinator aborts the transaction that is still open.
    async fn init(&mut self) -> Result<(), ResponseError> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(self.name.into())))
            .with_transaction_timeout_ms(TIMEOUT_MS);
        let code = |response: &InitProducerIdResponse| response.error_code;
        let response = ask(&mut self.client, self.name, (ApiKey::InitProducerId, 4), &request, code).await?;
        (self.id, self.epoch) = (response.producer_id.0, response.producer_epoch);
        Ok(())
    }

    /// Writes the only record of a transaction with this outcome. Returns its offset, if the response has it.
    async fn write(
        &mut self,
        topic: &'static str,
        index: i32,
        sequence: i32,
        commits: bool,
    ) -> Result<Option<i64>, ResponseError> {
        let mut client = Client::new(3, topic);
        let version = self.transaction.version;
        if version == Version::KeepsEpoch {
            let added = AddPartitionsToTxnTopic::default().with_name(client.topic_name()).with_partitions(vec![index]);
            let request = AddPartitionsToTxnRequest::default()
                .with_v3_and_below_transactional_id(TransactionalId(self.name.into()))
                .with_v3_and_below_producer_id(ProducerId(self.id))
                .with_v3_and_below_producer_epoch(self.epoch)
                .with_v3_and_below_topics(vec![added]);
            let code = |response: &AddPartitionsToTxnResponse| {
                response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
            };
            ask(&mut self.client, self.name, (ApiKey::AddPartitionsToTxn, 3), &request, code).await?;
        }

        let batch = BatchBuilder::new().producer(self.id, self.epoch, sequence).transactional(true);
        let batch = cases::in_transaction(commits).build(batch, process::wall_clock_ms());
        produce::append(&mut client, index, Acks::All, Some((self.name, version)), batch).await
    }

    async fn end(&mut self, commits: bool) -> Result<(), ResponseError> {
        let request = EndTxnRequest::default()
            .with_transactional_id(TransactionalId(self.name.into()))
            .with_producer_id(ProducerId(self.id))
            .with_producer_epoch(self.epoch)
            .with_committed(commits);
        let bumps_epoch = self.transaction.version == Version::BumpsEpoch;
        let api = (ApiKey::EndTxn, if bumps_epoch { 5 } else { 3 });
        let code = |response: &EndTxnResponse| response.error_code;
        let response = ask(&mut self.client, self.name, api, &request, code).await?;
        if bumps_epoch {
            (self.id, self.epoch) = (response.producer_id.0, response.producer_epoch);
        }
        Ok(())
    }
}

fn has_min_isr(cluster: &Cluster, case: &Case) -> bool {
    let Some(image) = cluster.image() else { return false };
    image.topics.partition(case.topic.name, case.index).is_some_and(|partition| partition.isr.len() >= 2)
}
