//! Dead-letter topics (KIP-1191): which records get a letter, what it contains, and where it goes.
//!
//! The order, batches and times of letters vary in Kafka, so they are not recorded. Neither is a topic that takes no letters:
//! Kafka archives the record without one, and Milena tries again.

use kafka_protocol::messages::{
    DescribeConfigsRequest, IncrementalAlterConfigsRequest,
    describe_configs_request::DescribeConfigsResource,
    incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{FROM_THE_START, ShareQueue, ShareSession, acquired_ranges};
use crate::{
    Outcome,
    context::Context,
    raw::{
        Batch,
        message_set::Codec,
        records::{contents, letter_header},
        requests::{Topic, fetch, from_offset, metadata},
        share::{ACCEPT, GAP, REJECT, RELEASE, Ranges, share_offsets},
        text,
        transactions::{batch, produce_in},
    },
    scenarios::{
        Scenario,
        groups::settings::{PROMPT_GROUPS, configure_group},
        produce::run_time,
        transactions::{begin, finish},
        with,
    },
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("share_dead_letters/rejected-ranges", PROMPT_GROUPS, rejected_ranges),
    with("share_dead_letters/delivery-limit", PROMPT_GROUPS, delivery_limit),
    with("share_dead_letters/lock-timeout", PROMPT_GROUPS, lock_timeout),
    with("share_dead_letters/copies", PROMPT_GROUPS, copies),
    with("share_dead_letters/gaps", PROMPT_GROUPS, gaps),
    with("share_dead_letters/partitions", PROMPT_GROUPS, partitions),
    with("share_dead_letters/auto-creation", PROMPT_GROUPS, auto_creation).about_one_node(),
];

const TOPIC_KEY: &str = "errors.deadletterqueue.topic.name";
const COPY: (&str, &str) = ("errors.deadletterqueue.copy.record.enable", "true");
const TWO_DELIVERIES: (&str, &str) = ("share.delivery.count.limit", "2");
const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;
const TOPIC_CONFIG_SOURCE: i8 = 1;
const BATCH_HEADER_BYTES: usize = 61;

fn rejected_ranges(context: &mut Context<'_>) -> Outcome {
    let queue = with_letters(context, "share-rejected", (1, 1), &[COPY])?;
    let mut session = queue.session(context, "member", 2)?;
    for values in [["a", "b", "c"], ["d", "e", "f"], ["g", "h", "i"], ["j", "k", "l"]] {
        queue.append_batch(context, 0, Batch::new(run_time(), &values).encode())?;
    }
    session.fetch(context, "acquire")?;

    session.acknowledge(context, "across-batches", &[(0, 0, &[ACCEPT]), (1, 6, &[REJECT])])?;
    session.acknowledge(context, "a-type-for-each-offset", &[(7, 10, &[ACCEPT, REJECT, RELEASE, REJECT])])?;
    session.fetch(context, "only-the-released-one")?;
    let rest: Ranges<'_> = &[(9, 9, &[REJECT]), (11, 11, &[ACCEPT])];
    session.ask(context, "in-a-fetch", &session.fetching_none(rest))?;
    record_end(context, &queue, &mut session, 12, 9)
}

fn delivery_limit(context: &mut Context<'_>) -> Outcome {
    let queue = with_letters(context, "share-exhausted", (1, 1), &[COPY, TWO_DELIVERIES])?;
    let mut session = queue.session(context, "member", 2)?;
    queue.append_batch(context, 0, Batch::new(run_time(), &["a", "b", "c", "d", "e"]).encode())?;
    session.fetch(context, "first")?;
    session.acknowledge(context, "release", &[(0, 4, &[RELEASE])])?;

    session.fetch(context, "last")?;
    session.acknowledge(context, "each-type", &[(0, 4, &[RELEASE, RELEASE, REJECT, ACCEPT, RELEASE])])?;
    record_end(context, &queue, &mut session, 5, 4)
}

fn lock_timeout(context: &mut Context<'_>) -> Outcome {
    let configs = [TWO_DELIVERIES, ("share.record.lock.duration.ms", "1000")];
    let queue = with_letters(context, "share-timed-out", (1, 1), &configs)?;
    let mut session = queue.session(context, "member", 2)?;
    queue.append(context, &[2])?;
    session.fetch(context, "first")?;
    session.fetch(context, "last")?;

    // The next lock outlasts the scenario.
    configure_group(context, &queue.group, &[("share.record.lock.duration.ms", "500000")])?;
    record_end(context, &queue, &mut session, 2, 2)
}

/// Two groups have one dead-letter topic, and only one of them copies records.
fn copies(context: &mut Context<'_>) -> Outcome {
    let copying = with_letters(context, "share-copies", (1, 1), &[COPY])?;
    let configs = [FROM_THE_START[0], (TOPIC_KEY, "dlq.share-copies")];
    let plain = copying.read_by(context, "share-copies-off", &configs)?;

    let varied = Batch::new(run_time(), &["both", "no key", "", "", "", "headers"]).keyed("key").with(|batch| {
        let all = &mut batch.records;
        (all[1].key, all[2].value) = (None, None);
        (all[3].key, all[3].value) = (None, None);
        all[4].key = Some(Vec::new());
        all[5].headers = vec![("own".to_owned(), None), ("__dlq.errors.group".to_owned(), Some(b"other".to_vec()))];
    });
    copying.append_batch(context, 0, varied.encode())?;
    let gzip = Batch::new(run_time(), &["accepted", &"long".repeat(5000), "short"]).keyed("gzip");
    let compressed = Codec::Gzip.compress(&gzip.encode()[BATCH_HEADER_BYTES..]);
    copying.append_batch(context, 0, gzip.with(|batch| batch.attributes = 1).encode_around(&compressed))?;

    for queue in [&copying, &plain] {
        let mut session = queue.session(context, "member", 2)?;
        session.fetch(context, &format!("{}:acquire", queue.group))?;
        let ranges: Ranges<'_> = &[(0, 5, &[REJECT]), (6, 6, &[ACCEPT]), (7, 8, &[REJECT])];
        session.acknowledge(context, &format!("{}:reject", queue.group), ranges)?;
    }
    record_letters(context, "letters", &copying, 0, 16)
}

/// Aborted records and transaction markers get no letters.
fn gaps(context: &mut Context<'_>) -> Outcome {
    let configs = [COPY, ("share.isolation.level", "read_committed")];
    let queue = with_letters(context, "share-letter-gaps", (1, 1), &configs)?;
    let (connection, mut producer) = (&mut context.connect()?, begin(context, "share-letter-gaps", "producer")?);
    queue.append(context, &[1])?;
    for (step, commits) in [("abort", false), ("commit", true)] {
        let request = produce_in(12, &producer, queue.topic(), &[(0, batch(&producer, 0, step, run_time()))]);
        context.until("the transaction takes a record", |context| {
            Ok((context.demand(12, &request)?.responses[0].partition_responses[0].error_code == 0).then_some(()))
        })?;
        finish(context, step, connection, 5, &mut producer, commits)?;
    }
    queue.append(context, &[1])?;

    // As a client does, it answers GAP for an acquired offset without a record. The markers are at 2 and 4.
    let mut session = queue.session(context, "member", 2)?;
    let offsets = acquired_ranges(&session.fetch(context, "acquire")?).into_iter().flat_map(|(from, to)| from..=to);
    let verdict = |offset: i64| -> &'static [i8] { if matches!(offset, 2 | 4) { &[GAP] } else { &[REJECT] } };
    let ranges: Vec<_> = offsets.map(|offset| (offset, offset, verdict(offset))).collect();
    session.acknowledge(context, "reject", &ranges)?;
    record_end(context, &queue, &mut session, 6, 3)
}

fn partitions(context: &mut Context<'_>) -> Outcome {
    let queue = with_letters(context, "share-letter-partitions", (3, 2), &[])?;
    for (partition, member) in [(0, "zero"), (1, "one"), (2, "two")] {
        let mut session = ShareSession { partition, ..queue.session(context, member, 2)? };
        queue.append_to(context, partition, run_time(), 1)?;
        session.fetch(context, &format!("{member}:acquire"))?;
        session.acknowledge(context, &format!("{member}:reject"), &[(0, 0, &[REJECT])])?;
    }
    record_letters(context, "letters-in-0", &queue, 0, 2)?;
    record_letters(context, "letters-in-1", &queue, 1, 1)
}

fn auto_creation(context: &mut Context<'_>) -> Outcome {
    const CREATED: &str = "dlq.share-created";
    set_auto_creation(context, Some("true"))?;
    let queue = ShareQueue::joined(context, "share-created", 1, FROM_THE_START)?;
    configure_group(context, &queue.group, &[(TOPIC_KEY, CREATED)])?;
    let mut session = queue.session(context, "member", 2)?;
    queue.append(context, &[1])?;
    session.fetch(context, "acquire")?;
    let before = context.demand(9, &metadata(&[CREATED]))?;
    context.record("error-before-the-first-letter", json!(before.topics[0].error_code));

    session.acknowledge(context, "reject", &[(0, 0, &[REJECT])])?;
    record_end(context, &queue, &mut session, 1, 1)?;
    let after = context.demand(9, &metadata(&[CREATED]))?;
    let replicas = after.topics[0].partitions.iter().map(|row| row.replica_nodes.len());
    context.record("replicas-of-each-partition", replicas.collect());

    let resource = DescribeConfigsResource::default()
        .with_resource_type(TOPIC_RESOURCE)
        .with_resource_name(text(CREATED))
        .with_configuration_keys(None);
    let described = context.demand(4, &DescribeConfigsRequest::default().with_resources(vec![resource]))?;
    let own = described.results[0].configs.iter().filter(|config| config.config_source == TOPIC_CONFIG_SOURCE);
    let mut own: Vec<_> = own.map(|config| (config.name.as_str(), config.value.as_deref())).collect();
    own.sort_unstable();
    context.record("configs", json!(own));
    set_auto_creation(context, None)
}

/// Sets or removes the config for the whole cluster. The scenario then needs no cluster of its own.
fn set_auto_creation(context: &Context<'_>, value: Option<&str>) -> Outcome {
    let config = AlterableConfig::default()
        .with_name(text("errors.deadletterqueue.auto.create.topics.enable"))
        .with_config_operation(value.is_none().into())
        .with_value(value.map(text));
    let resource = AlterConfigsResource::default().with_resource_type(BROKER_RESOURCE).with_configs(vec![config]);
    let response = context.demand(1, &IncrementalAlterConfigsRequest::default().with_resources(vec![resource]))?;
    if response.responses[0].error_code == 0 { Ok(()) } else { Err(format!("{response:?}").into()) }
}

/// A group with one member, its topic, and its dead-letter topic `dlq.<name>`.
fn with_letters(
    context: &Context<'_>,
    name: &str,
    (source_partitions, letter_partitions): (i32, i32),
    configs: &[(&str, &str)],
) -> Outcome<ShareQueue> {
    let topic = format!("dlq.{name}");
    context.create_topic(&topic, letter_partitions, &[("errors.deadletterqueue.group.enable", "true")])?;
    let mut all = vec![FROM_THE_START[0], (TOPIC_KEY, topic.as_str())];
    all.extend_from_slice(configs);
    let queue = ShareQueue::new(context, name, source_partitions, &all)?;
    queue.join(context)?;
    Ok(queue)
}

/// Waits until the group's start offset has reached `end`, and records all its letters, which are at least `count`.
fn record_end(
    context: &mut Context<'_>,
    queue: &ShareQueue,
    session: &mut ShareSession,
    end: i64,
    count: usize,
) -> Outcome {
    // Kafka stores a moved start offset only with a later acknowledgement.
    context.until("the start offset passes the dead letters", |context| {
        queue.append(context, &[1])?;
        session.send(&session.fetching(&[]))?;
        let acquired = acquired_ranges(&session.receive()?);
        if acquired.iter().any(|(first, _)| *first < end) {
            return Err(format!("finished records come again: {acquired:?}").into());
        }
        let accepted: Vec<_> = acquired.into_iter().map(|(first, last)| (first, last, &[ACCEPT][..])).collect();
        session.send(&session.fetching_none(&accepted))?;
        session.receive()?;
        let offsets = context.demand(1, &share_offsets(&queue.group, None))?;
        Ok((offsets.groups[0].topics[0].partitions[0].start_offset >= end).then_some(()))
    })?;
    record_letters(context, "letters", queue, 0, count)
}

/// Waits for `count` letters in a partition, and records them in the order of their groups and source records.
fn record_letters(context: &mut Context<'_>, step: &str, queue: &ShareQueue, partition: i32, count: usize) -> Outcome {
    let name = format!("dlq.{}", queue.name);
    let request = fetch(12, Topic { name: &name, id: Uuid::nil() }, vec![from_offset(partition, 0)]);
    let mut letters = context.until(&format!("{name} has {count} letters"), |context| {
        let response = context.demand(12, &request)?;
        let rows = response.responses.iter().flat_map(|topic| &topic.partitions);
        let found = rows.filter_map(|row| row.records.as_ref()).flat_map(contents);
        let letters: Vec<Value> = found.map(|(_, letter)| letter).collect();
        Ok((letters.len() >= count).then_some(letters))
    })?;
    letters.sort_by_key(|letter| {
        (letter_header::<String>(letter, "group"), ["partition", "offset"].map(|key| letter_header::<i64>(letter, key)))
    });
    context.record(step, Value::Array(letters));
    Ok(())
}
