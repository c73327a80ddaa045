//! `kafka-transactions.sh find-hanging`: open transactions in partitions that no coordinator knows any more.

use jiff::Timestamp;
use kafka_protocol::messages::describe_producers_response::ProducerState;
use milena_client::{
    Client, Error, TopicPartition, check,
    transactions::{PARTITIONS_AT_ONCE, hanging, old, producers},
};

use super::failed;
use crate::{
    options::Options,
    shell::{End, Shell},
    table::tabbed,
};

const DEFAULT_TIMEOUT_MINUTES: i64 = 15;
const MINUTE_MS: i64 = 60_000;

pub(super) async fn run(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let (topic, broker) = (options.value("topic")?, options.parsed::<i32>("broker-id")?);
    let partition: Option<i32> = options.parsed("partition")?;
    if topic.is_none() && partition.is_some() {
        return Err(End::failed("The --partition argument requires --topic to be provided"));
    }
    if topic.is_none() && broker.is_none() {
        let message =
            "The `find-hanging` command requires either --topic or --broker-id to limit the scope of the search";
        return Err(End::failed(message));
    }
    let timeout = options.parsed("max-transaction-timeout")?.unwrap_or(DEFAULT_TIMEOUT_MINUTES) * MINUTE_MS;
    let searched = if let Some((topic, partition)) = topic.zip(partition) {
        vec![TopicPartition::new(topic, partition)]
    } else {
        let found = client.operation("describeTopics", async |client| replicas(client, topic, broker).await).await;
        found.map_err(failed("describe topics"))?
    };
    let now = Timestamp::now().as_millisecond();
    let mut open = Vec::new();
    for some in searched.chunks(PARTITIONS_AT_ONCE) {
        let found = client.operation("describeProducers", async |client| producers(client, some, broker).await).await;
        open.extend(old(
            found.map_err(failed(&format!("describe producers for {} partitions", some.len())))?,
            now - timeout,
        ));
    }
    let found = client.operation("describeTransactions", async |client| hanging(client, &open).await).await;
    shell.say(table(&found.map_err(failed("describe transactions"))?, now));
    Ok(())
}

/// The partitions of a topic, or of all, that have a replica on this broker.
async fn replicas(client: &mut Client, topic: Option<&str>, broker: Option<i32>) -> Result<Vec<TopicPartition>, Error> {
    let names = topic.map(|topic| [topic]);
    let mut found = Vec::new();
    for topic in client.metadata(names.as_ref().map(<[&str; 1]>::as_slice)).await?.topics {
        check(topic.error_code, None).map_err(Error::at_once)?;
        let name = topic.name.map(|name| name.to_string()).unwrap_or_default();
        let here = topic.partitions.iter().filter(|it| broker.is_none_or(|id| it.replica_nodes.contains(&id.into())));
        found.extend(here.map(|partition| TopicPartition::new(&name, partition.partition_index)));
    }
    Ok(found)
}

fn table(hanging: &[(TopicPartition, ProducerState)], now: i64) -> String {
    let row = |(partition, producer): &(TopicPartition, ProducerState)| {
        vec![
            partition.topic.clone(),
            partition.partition.to_string(),
            producer.producer_id.0.to_string(),
            producer.producer_epoch.to_string(),
            producer.coordinator_epoch.max(-1).to_string(),
            producer.current_txn_start_offset.to_string(),
            producer.last_timestamp.to_string(),
            ((now - producer.last_timestamp) / MINUTE_MS).to_string(),
        ]
    };
    let headers = [
        "Topic",
        "Partition",
        "ProducerId",
        "ProducerEpoch",
        "CoordinatorEpoch",
        "StartOffset",
        "LastTimestamp",
        "Duration(min)",
    ];
    tabbed(&headers, &hanging.iter().map(row).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use milena_client::transactions::Producers;

    use super::*;

    #[test]
    fn only_old_open_transactions_are_suspects() {
        let producer = |id: i64, start, time| {
            let producer = ProducerState::default().with_producer_id(id.into()).with_current_txn_start_offset(start);
            producer.with_last_timestamp(time)
        };
        let producers = vec![producer(1, -1, 0), producer(2, 5, 100), producer(3, 5, 10)];
        let found: Vec<_> = old(Producers::from([(TopicPartition::new("t", 0), producers)]), 50).collect();
        assert_eq!(found.len(), 1);
        assert!(table(&found, 10 + 3 * MINUTE_MS).ends_with("\t3            \t"));
    }
}
