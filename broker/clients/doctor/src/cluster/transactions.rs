//! Finds hanging transactions in the same way as `kafka-transactions.sh find-hanging`.

use jiff::Timestamp;
use kafka_protocol::messages::describe_producers_response::ProducerState;
use milena_client::{
    Client, Error, TopicPartition,
    transactions::{PARTITIONS_AT_ONCE, hanging, old, producers},
};

use super::layout::Layout;
use crate::{
    kinds,
    report::{Finding, Observations, tool, word},
};

const MINUTE_MS: i64 = 60_000;
/// The default of `transaction.max.timeout.ms`.
const IDLE_MAX_MS: i64 = 15 * MINUTE_MS;

pub(super) async fn examine(client: &mut Client, layout: &Layout) -> Result<Vec<Finding>, Error> {
    layout.require_all_brokers()?;
    let now = Timestamp::now().as_millisecond();

    let partitions: Vec<TopicPartition> = layout.served_and_own().cloned().collect();
    let mut open = Vec::new();
    for some in partitions.chunks(PARTITIONS_AT_ONCE) {
        open.extend(old(producers(client, some, None).await?, now - IDLE_MAX_MS));
    }
    Ok(judge(&hanging(client, &open).await?, now))
}

fn judge(hanging: &[(TopicPartition, ProducerState)], now: i64) -> Vec<Finding> {
    let mut seen = Observations::default();
    for (partition, producer) in hanging {
        let (id, start) = (producer.producer_id.0, producer.current_txn_start_offset);
        let minutes = now.saturating_sub(producer.last_timestamp) / MINUTE_MS;
        let evidence = format!("{partition}: open since offset {start}, producer {id}, idle for {minutes} minutes");

        let location = format!("--topic {} --partition {}", word(&partition.topic), partition.partition);
        let abort = tool("transactions", format_args!("abort {location} --start-offset {start}"));
        seen.add(&kinds::TRANSACTION_HANGING, evidence, [abort]);
    }
    seen.findings()
}
