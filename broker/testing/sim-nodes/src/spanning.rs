//! Transactions that stay open while segments end. Each has a producer of its own, so no later one ends it by chance.
//!
//! They do not mind if acknowledged records are lost.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    ApiKey, EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse, TransactionalId,
};
use milena_protocol::records::BatchBuilder;
use tokio::time::sleep;

use crate::client::Client;
use crate::cluster::Cluster;
use crate::process;
use crate::produce::{self, Acks, PARTITIONS};
use crate::transactions::{Version, ask};
use crate::world::up_to;

const OPEN_MAX: Duration = Duration::from_secs(3);
const TIMEOUT_MS: i32 = 5_000;

/// Writes one after the other until the trouble is over.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    let mut client = produce::client(cluster.world.brokers);
    client.create_topic(PARTITIONS, &[]).await;
    for number in (0_u32..).take_while(|_| !cluster.trouble_left().is_zero()) {
        client.forget_coordinator();
        let end = transact(&mut client, format!("spanning-{number}").leak()).await;
        tracing::info!("spanning transaction {number}: {end:?}");
    }
}

async fn transact(client: &mut Client, id: &'static str) -> Result<(), ResponseError> {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(id.into())))
        .with_transaction_timeout_ms(TIMEOUT_MS);
    let code = |answer: &InitProducerIdResponse| answer.error_code;
    let producer = ask(client, id, (ApiKey::InitProducerId, 4), &request, code).await?;

    for partition in 0..PARTITIONS {
        let batch = BatchBuilder::new().producer(producer.producer_id.0, producer.producer_epoch, 0);
        let mut batch = batch.transactional(true);
        batch.append(process::wall_clock_ms(), None, Some(id.as_bytes()), []);
        let batch = batch.build().expect("nothing is compressed").freeze();
        produce::append(client, partition, Acks::All, Some((id, Version::BumpsEpoch)), batch).await?;
    }
    sleep(up_to(OPEN_MAX)).await;

    let request = EndTxnRequest::default()
        .with_transactional_id(TransactionalId(id.into()))
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(producer.producer_epoch)
        .with_committed(rand::random());
    ask(client, id, (ApiKey::EndTxn, 5), &request, |answer: &EndTxnResponse| answer.error_code).await.map(drop)
}
