//! Producer ids and transactions. Transactions use the requests from before KIP-890, which every broker serves.

use std::time::Duration;

use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, add_partitions_to_txn_request::AddPartitionsToTxnTopic,
};

use super::config::Config;
use crate::{
    client::{Client, Coordinated, Error, Link, check, text, topic_name},
    transactions::init_producer_id,
};

const ADD_PARTITIONS_VERSION_MAX: i16 = 3;
const END_TXN_VERSION_MAX: i16 = 4;

/// A producer id and its epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) id: i64,
    pub(super) epoch: i16,
}

impl Identity {
    /// Sends InitProducerId. With a transactional id this aborts an open transaction.
    pub(super) async fn obtain(client: &mut Client, config: &Config) -> Result<Self, Error> {
        let timeout_ms = config.transaction_timeout.as_millis() as i32;
        let (id, epoch) = init_producer_id(client, config.transactional_id.as_deref(), timeout_ms).await?;
        Ok(Self { id, epoch })
    }

    /// Adds partitions to the transaction, and begins one if none is open.
    pub(super) async fn add_partitions(
        self,
        client: &mut Client,
        id: &str,
        topic: &str,
        partitions: Vec<i32>,
    ) -> Result<(), Error> {
        let topic = AddPartitionsToTxnTopic::default().with_name(topic_name(topic)).with_partitions(partitions);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(text(id).into())
            .with_v3_and_below_producer_id(self.id.into())
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic]);
        let response =
            coordinator(client, id).await?.call(ADD_PARTITIONS_VERSION_MAX, Duration::ZERO, |_| request).await?;
        let mut entries = response.results_by_topic_v3_and_below.iter().flat_map(|topic| &topic.results_by_partition);
        entries.try_for_each(|entry| check(entry.partition_error_code, None))
    }

    /// Commits the open transaction.
    pub(super) async fn commit(self, client: &mut Client, id: &str) -> Result<(), Error> {
        let request = EndTxnRequest::default()
            .with_transactional_id(text(id).into())
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_committed(true);
        let response = coordinator(client, id).await?.call(END_TXN_VERSION_MAX, Duration::ZERO, |_| request).await?;
        check(response.error_code, None)
    }
}

async fn coordinator(client: &mut Client, id: &str) -> Result<Link, Error> {
    let node = client.coordinator(Coordinated::Transaction, id).await?;
    client.link(node).await
}
