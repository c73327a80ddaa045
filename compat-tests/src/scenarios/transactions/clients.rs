//! Transactional producers as they are: Java clients from 0.11 to 4.4, and librdkafka.

use std::time::Duration;

use rdkafka::{
    ClientConfig, Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer},
    producer::{BaseProducer, BaseRecord, Producer},
};
use serde_json::json;

use crate::{
    Outcome,
    context::Context,
    scenarios::{Scenario, before_4, shared},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    shared("transaction_clients/java-2.8.2", |context| java(context, "2.8.2")).with_clients(),
    shared("transaction_clients/java-3.9.1", |context| java(context, "3.9.1")).with_clients(),
    shared("transaction_clients/java-4.4.0", |context| java(context, "4.4.0")).with_clients(),
    before_4("transaction_clients/java-0.11.0.3", |context| java(context, "0.11.0.3")).with_clients(),
    before_4("transaction_clients/java-1.1.1", |context| java(context, "1.1.1")).with_clients(),
    shared("transaction_clients/librdkafka", librdkafka).with_clients(),
];

const PATIENCE: Duration = Duration::from_mins(3);

fn java(context: &mut Context<'_>, version: &str) -> Outcome {
    let [from, to] = ["from", "to"].map(|what| format!("txn-java-{}-{what}", version.replace('.', "-")));
    for topic in [&from, &to] {
        context.create_topic(topic, 1, &[])?;
    }
    let bootstrap = context.cluster.bootstrap();
    context.java_client(version, &["TransactionClient", "GroupClient"], &[&bootstrap, &from, &to])
}

fn transactional(bootstrap: &str, id: &str) -> Outcome<BaseProducer> {
    let producer: BaseProducer =
        ClientConfig::new().set("bootstrap.servers", bootstrap).set("transactional.id", id).create()?;
    producer.init_transactions(PATIENCE)?;
    Ok(producer)
}

fn reader(bootstrap: &str, group: &str, isolation: &str) -> Outcome<BaseConsumer> {
    Ok(ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("group.id", group)
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .set("isolation.level", isolation)
        .set("enable.partition.eof", "true")
        .create()?)
}

/// Everything up to the end, as a reader of this kind sees it.
fn read(bootstrap: &str, topic: &str, isolation: &str) -> Outcome<Vec<String>> {
    let consumer = reader(bootstrap, "never-joined", isolation)?;
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset(topic, 0, Offset::Beginning)?;
    consumer.assign(&partitions)?;
    let mut seen = Vec::new();
    loop {
        match consumer.poll(PATIENCE).ok_or("no end of the partition")? {
            Ok(message) => {
                let value = String::from_utf8_lossy(message.payload().unwrap_or_default()).into_owned();
                seen.push(format!("{} {value}", message.offset()));
            }
            Err(rdkafka::error::KafkaError::PartitionEOF(_)) => return Ok(seen),
            Err(error) => return Err(error.into()),
        }
    }
}

fn librdkafka(context: &mut Context<'_>) -> Outcome {
    let topic = "txn-librdkafka";
    context.create_topic(topic, 1, &[])?;
    let bootstrap = context.cluster.bootstrap();
    let first = transactional(&bootstrap, topic)?;
    let member = reader(&bootstrap, topic, "read_committed")?;
    member.subscribe(&[topic])?;
    // With an id, but before it has joined, it could not commit.
    context.until("it is a member", |_| {
        let _ = member.poll(Duration::from_millis(20));
        Ok((member.assignment()?.count() == 1).then_some(()))
    })?;
    let send = |producer: &BaseProducer, values: &[&str]| -> Outcome {
        for value in values {
            producer.send(BaseRecord::<(), str>::to(topic).payload(value)).map_err(|(error, _)| error)?;
        }
        Ok(())
    };
    for (step, committed) in [("committed", true), ("aborted", false), ("committed-again", true)] {
        first.begin_transaction()?;
        send(&first, &[step, step])?;
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_offset(topic, 0, Offset::Offset(if committed { 2 } else { 77 }))?;
        let group = member.group_metadata().ok_or("no group metadata")?;
        first.send_offsets_to_transaction(&offsets, &group, PATIENCE)?;
        if committed {
            first.commit_transaction(PATIENCE)?;
        } else {
            first.flush(PATIENCE)?;
            first.abort_transaction(PATIENCE)?;
        }
    }
    // Its successor fences it, and what it left open is aborted.
    first.begin_transaction()?;
    send(&first, &["left open"])?;
    first.flush(PATIENCE)?;
    let second = transactional(&bootstrap, topic)?;
    let refused = first.commit_transaction(PATIENCE).err().and_then(|error| error.rdkafka_error_code());
    context.record("a-zombie-commits", json!(format!("{refused:?}")));
    second.begin_transaction()?;
    send(&second, &["by the successor"])?;
    second.commit_transaction(PATIENCE)?;
    for isolation in ["read_committed", "read_uncommitted"] {
        let seen = read(&bootstrap, topic, isolation)?;
        context.record(isolation, json!(seen));
    }
    let mut asked = TopicPartitionList::new();
    asked.add_partition(topic, 0);
    let committed = member.committed_offsets(asked, PATIENCE)?;
    let committed: Vec<String> = committed.elements().iter().map(|row| format!("{:?}", row.offset())).collect();
    context.record("committed", json!(committed));
    Ok(())
}
