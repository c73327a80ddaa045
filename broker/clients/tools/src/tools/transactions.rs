//! `kafka-transactions.sh` (`org.apache.kafka.tools.TransactionsCommand`). Kafka's tool has no `commit`.

mod hanging;

use jiff::Timestamp;
use kafka_protocol::messages::{
    describe_producers_response::ProducerState, describe_transactions_response::TransactionState,
};
use milena_client::{
    Client, Error, TopicPartition,
    transactions::{self, Filter, describe, init_producer_id, list, partitions, producers},
};
use milena_protocol::control_record::TransactionResult;

use crate::{
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Library, Opt, Options, value},
    shell::{End, Shell},
    table::tabbed,
};

pub(super) const OPTIONS: [Opt; 14] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    value(&["duration-filter"], "ms", "list: only transactions that have run longer than this."),
    value(&["transactional-id-pattern"], "regex", "list: only transactional ids that match this pattern."),
    value(&["transactional-id"], "id", "describe: the transactional id."),
    value(&["transactionalId"], "id", "forceTerminateTransaction: the transactional id."),
    value(
        &["broker-id"],
        "number",
        "describe-producers: the broker to query. find-hanging: the broker whose replicas are searched.",
    ),
    value(&["topic"], "topic", "The topic."),
    value(&["partition"], "number", "The partition."),
    value(&["start-offset"], "offset", "abort, commit: the start offset of the transaction in the partition."),
    value(&["producer-id"], "number", "abort, on brokers before Kafka 3.0: the producer that started the transaction."),
    value(&["producer-epoch"], "number", "With --producer-id."),
    value(&["coordinator-epoch"], "number", "With --producer-id."),
    value(
        &["max-transaction-timeout"],
        "minutes",
        "find-hanging: the maximum transaction timeout in minutes; 15 by default.",
    ),
];

pub(super) const COMMANDS: [&str; 7] =
    ["list", "describe", "describe-producers", "abort", "commit", "find-hanging", "forceTerminateTransaction"];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = format!(
        "This tool is used to analyze the transactional state of producers in the cluster. It can be used to detect and \
         recover from hanging transactions. Commands: {}",
        COMMANDS.join(", ")
    );
    let options = Options::parse_as(Library::Argparse4j, &purpose, &OPTIONS, arguments)?;
    let command = options.command(&COMMANDS)?;
    let mut client = shell.client(&options)?;
    match command {
        "list" => {
            let filter = Filter {
                duration_ms: options.parsed("duration-filter")?.unwrap_or(-1),
                pattern: options.value("transactional-id-pattern")?,
                ..Filter::ALL
            };
            let listed = client.operation("listTransactions", async |client| list(client, &filter).await).await;
            shell.say(listing(listed.map_err(failed("list transactions"))?));
        }
        "describe" => {
            let id = options.required("transactional-id")?;
            let described = client.operation("describeTransactions", async |client| describe(client, id).await).await;
            let what = format!("describe transaction state of transactional-id `{id}`");
            let (coordinator, state) = described.map_err(failed(&what))?;
            shell.say(description(coordinator, &state, Timestamp::now().as_millisecond()));
        }
        "describe-producers" => {
            let partition = partition(&options)?;
            let broker: Option<i32> = options.parsed("broker-id")?;
            let target = broker.map_or_else(|| "leader".to_owned(), |id| format!("broker {id}"));
            let what = format!("describe producers for partition {partition} on {target}");
            shell.say(producer_table(&producers_of(&mut client, &partition, broker).await.map_err(failed(&what))?));
        }
        "abort" => end(&mut client, &options, TransactionResult::Abort).await?,
        "commit" => {
            // A producer id alone could name a later transaction.
            options.required("start-offset")?;
            end(&mut client, &options, TransactionResult::Commit).await?;
        }
        "find-hanging" => hanging::run(&mut client, &options, shell).await?,
        _ => {
            let id = options.required("transactionalId")?;
            let attempt = async |client: &mut Client| init_producer_id(client, Some(id), 30_000).await;
            let fenced = client.operation("fenceProducer", attempt).await;
            fenced.map_err(failed(&format!("force terminate transactionalId `{id}`")))?;
        }
    }
    Ok(())
}

/// The message of Kafka's tool for an error from a broker.
fn failed(what: &str) -> impl Fn(Error) -> End {
    move |error| End::failed(format!("Failed to {what}: {error}. Enable debug logging for additional detail."))
}

fn partition(options: &Options) -> Result<TopicPartition, End> {
    let topic = options.required("topic")?;
    options.required("partition")?;
    Ok(TopicPartition::new(topic, options.parsed("partition")?.unwrap_or_default()))
}

/// Shows each transactional id once, with the first coordinator that lists it.
fn listing(mut entries: Vec<[String; 4]>) -> String {
    entries.dedup_by(|[one, ..], [other, ..]| one == other);
    let rows: Vec<Vec<String>> = entries.into_iter().map(Vec::from).collect();
    tabbed(&["TransactionalId", "Coordinator", "ProducerId", "TransactionState"], &rows)
}

fn description(coordinator: i32, state: &TransactionState, now: i64) -> String {
    let started = Some(state.transaction_start_time_ms).filter(|time| *time >= 0);
    let or_none = |number: Option<i64>| number.map_or_else(|| "None".to_owned(), |number| number.to_string());
    let row = vec![
        coordinator.to_string(),
        state.transactional_id.to_string(),
        state.producer_id.0.to_string(),
        state.producer_epoch.to_string(),
        state.transaction_state.to_string(),
        state.transaction_timeout_ms.to_string(),
        or_none(started),
        or_none(started.map(|started| now - started)),
        partitions(state).iter().map(ToString::to_string).collect::<Vec<_>>().join(","),
    ];
    let headers = [
        "CoordinatorId",
        "TransactionalId",
        "ProducerId",
        "ProducerEpoch",
        "TransactionState",
        "TransactionTimeoutMs",
        "CurrentTransactionStartTimeMs",
        "TransactionDurationMs",
        "TopicPartitions",
    ];
    tabbed(&headers, &[row])
}

async fn producers_of(
    client: &mut Client,
    partition: &TopicPartition,
    broker: Option<i32>,
) -> Result<Vec<ProducerState>, Error> {
    let one = std::slice::from_ref(partition);
    let found = client.operation("describeProducers", async |client| producers(client, one, broker).await).await?;
    Ok(found.into_values().flatten().collect())
}

fn producer_table(producers: &[ProducerState]) -> String {
    let row = |producer: &ProducerState| {
        let start = Some(producer.current_txn_start_offset).filter(|offset| *offset >= 0);
        vec![
            producer.producer_id.0.to_string(),
            producer.producer_epoch.to_string(),
            producer.coordinator_epoch.max(-1).to_string(),
            producer.last_sequence.to_string(),
            producer.last_timestamp.to_string(),
            start.map_or_else(|| "None".to_owned(), |offset| offset.to_string()),
        ]
    };
    let headers = [
        "ProducerId",
        "ProducerEpoch",
        "LatestCoordinatorEpoch",
        "LastSequence",
        "LastTimestamp",
        "CurrentTransactionStartOffset",
    ];
    tabbed(&headers, &producers.iter().map(row).collect::<Vec<_>>())
}

/// Ends a hanging transaction, which no coordinator will end.
async fn end(client: &mut Client, options: &Options, result: TransactionResult) -> Result<(), End> {
    let partition = partition(options)?;
    let start: Option<i64> = options.parsed("start-offset")?;
    let (producer, epoch, coordinator_epoch) = if let Some(start) = start {
        let what = format!("validate producer state for partition {partition}");
        let producers = producers_of(client, &partition, None).await.map_err(failed(&what))?;
        let open = producers.into_iter().find(|producer| producer.current_txn_start_offset == start);
        let open = open.ok_or_else(|| {
            let message = "Could not find any open transactions starting at offset";
            End::failed(format!("{message} {start} on partition {partition}"))
        })?;
        (open.producer_id.0, open.producer_epoch as i16, open.coordinator_epoch.max(0))
    } else {
        let Some(producer) = options.parsed("producer-id")? else {
            return Err(End::failed(
                "The transaction to abort must be identified either with --start-offset (for brokers on 3.0 or above) or \
                 with --producer-id, --producer-epoch, and --coordinator-epoch (for older brokers)",
            ));
        };
        let missing = |option: &str| End::failed(format!("Missing required argument --{option}"));
        let epoch = options.parsed("producer-epoch")?.ok_or_else(|| missing("producer-epoch"))?;
        let coordinator: i32 = options.parsed("coordinator-epoch")?.ok_or_else(|| missing("coordinator-epoch"))?;
        (producer, epoch, coordinator.max(0))
    };
    let attempt = async |client: &mut Client| {
        // A failed attempt may have written its marker. A second marker would end the producer's next transaction.
        if let Some(start) = start {
            let found = producers(client, std::slice::from_ref(&partition), None).await?;
            if !found.into_values().flatten().any(|it| it.current_txn_start_offset == start) {
                return Ok(());
            }
        }
        transactions::write_marker(client, &partition, producer, epoch, coordinator_epoch, result).await
    };
    let verb = if result == TransactionResult::Commit { "commit" } else { "abort" };
    let ended = client.operation("abortTransaction", attempt).await;
    ended.map_err(failed(&format!("{verb} transaction of producer {producer} in {partition}")))
}

#[cfg(test)]
mod tests {
    use milena_client::text;

    use super::*;

    #[test]
    fn an_id_that_two_coordinators_list_is_shown_once() {
        let entry = |id, coordinator| [id, coordinator, "7", "Ongoing"].map(str::to_owned);
        assert_eq!(
            listing(vec![entry("a", "2"), entry("a", "10"), entry("b", "10")]),
            listing(vec![entry("a", "2"), entry("b", "10")])
        );
    }

    #[test]
    fn a_transaction_is_described_with_its_duration() {
        let state = TransactionState::default()
            .with_transactional_id(text("t").into())
            .with_producer_id(7.into())
            .with_transaction_start_time_ms(1_000);
        let row: Vec<String> =
            description(1, &state, 1_500).lines().nth(1).unwrap().split('\t').map(|it| it.trim().to_owned()).collect();
        assert_eq!(row[..3], ["1", "t", "7"]);
        assert_eq!(row[6..8], ["1000", "500"]);
        let state = state.with_transaction_start_time_ms(-1);
        assert!(description(1, &state, 0).contains("\tNone "));
    }

    #[test]
    fn a_producer_without_a_transaction_has_no_start() {
        let producer = ProducerState::default().with_producer_id(7.into()).with_current_txn_start_offset(-1);
        assert!(producer_table(&[producer]).ends_with("\tNone                         \t"));
    }
}
