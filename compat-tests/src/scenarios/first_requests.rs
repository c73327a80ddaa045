//! Each call that needs an internal topic, as a real client's first call to a cluster that has none.

use std::time::Duration;

use rdkafka::{
    ClientConfig, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer as _},
    producer::{BaseProducer, Producer as _},
};

use super::{Scenario, alone};
use crate::{
    Outcome,
    context::Context,
    raw::transactions::add_offsets,
    scenarios::transactions::{begin, describe, finish},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    first("first_requests/librdkafka-offsets-in-a-transaction", offsets_of_librdkafka),
    alone("first_requests/abort-after-adding-offsets", &[], abort_after_adding).about_one_node(),
    first("first_requests/java-offsets-in-a-transaction", |context| call_first(context, "sendOffsets")),
    first("first_requests/java-records-in-a-transaction", |context| call_first(context, "send")),
    first("first_requests/java-describe-transactions", |context| call_first(context, "describeTransactions")),
    first("first_requests/java-lists", |context| call_first(context, "list")),
    first("first_requests/java-classic-group", |context| call_first(context, "classic")),
    first("first_requests/java-consumer-group", |context| call_first(context, "consumer")),
    first("first_requests/java-commit", |context| call_first(context, "commit")),
    first("first_requests/java-committed", |context| call_first(context, "committed")),
    first("first_requests/java-describe-groups", |context| call_first(context, "describeGroups")),
    first("first_requests/java-delete-groups", |context| call_first(context, "deleteGroups")),
    first("first_requests/java-delete-offsets", |context| call_first(context, "deleteOffsets")),
    first("first_requests/java-remove-members", |context| call_first(context, "removeMembers")),
    first("first_requests/java-share-group", |context| call_first(context, "share")),
    first("first_requests/java-describe-share-groups", |context| call_first(context, "describeShareGroups")),
    first("first_requests/java-list-share-offsets", |context| call_first(context, "listShareOffsets")),
    first("first_requests/java-alter-share-offsets", |context| call_first(context, "alterShareOffsets")),
    first("first_requests/java-delete-share-offsets", |context| call_first(context, "deleteShareOffsets")),
    first("first_requests/java-describe-streams-groups", |context| call_first(context, "describeStreamsGroups")),
];

const FIRST: &str = "first";
const CALL_TIMEOUT: Duration = Duration::from_mins(1);

#[track_caller]
const fn first(name: &'static str, run: fn(&mut Context<'_>) -> Outcome) -> Scenario {
    alone(name, &[], run).with_clients()
}

fn call_first(context: &mut Context<'_>, call: &str) -> Outcome {
    context.create_topic(FIRST, 1, &[])?;
    context.java_client("4.4.0", &["FirstCall"], &[&context.cluster.bootstrap(), call])
}

/// AddOffsetsToTxn comes before the client looks for the group's coordinator.
fn offsets_of_librdkafka(context: &mut Context<'_>) -> Outcome {
    context.create_topic(FIRST, 1, &[])?;
    let mut config = ClientConfig::new();
    // Without brokers, this consumer cannot look for its coordinator.
    let unconnected: BaseConsumer = config.clone().set("group.id", FIRST).create()?;
    config.set("bootstrap.servers", context.cluster.bootstrap());
    let producer: BaseProducer = config.clone().set("transactional.id", FIRST).create()?;

    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(FIRST, 0, Offset::Offset(7))?;
    producer.init_transactions(CALL_TIMEOUT)?;
    producer.begin_transaction()?;
    producer.send_offsets_to_transaction(&offsets, &unconnected.group_metadata().ok_or("no group")?, CALL_TIMEOUT)?;
    producer.commit_transaction(CALL_TIMEOUT)?;

    offsets.set_all_offsets(Offset::Invalid)?;
    let consumer: BaseConsumer = config.set("group.id", FIRST).create()?;
    let committed = consumer.committed_offsets(offsets, CALL_TIMEOUT)?.elements()[0].offset();
    context.record("committed", committed.to_raw().into());
    Ok(())
}

fn abort_after_adding(context: &mut Context<'_>) -> Outcome {
    let (mut producer, mut connection) = (begin(context, FIRST, "producer")?, context.connect()?);
    context.ask("add", &mut connection, 3, &add_offsets(&producer, FIRST))?;
    finish(context, "abort", &mut connection, 3, &mut producer, false)?;
    describe(context, "aborted", &[FIRST])
}
