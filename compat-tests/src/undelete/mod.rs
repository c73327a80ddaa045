//! `compat undelete`: a plain, a compacted and a transactional topic are deleted under load, and come back on three nodes.
//!
//! Every acknowledged record must be at its offset, and a group must continue without a gap or a repeat. A transaction must be
//! whole, except in the partitions where the tool says that it aborts it.

mod clients;

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use rdkafka::{
    admin::{AdminClient, AdminOptions},
    client::DefaultClientContext,
    consumer::{BaseConsumer, CommitMode, Consumer as _},
};

use crate::{
    Outcome,
    cluster::{Program, Release, Tools},
    crash_groups::client,
    java,
    logged_errors::LoggedErrors,
    mirroring::program::{Running, require_words},
    run_command, side_by_side,
    testbed::{
        PAST, keep_if_failed,
        network::Network,
        nodes::{NODES, Nodes, PATIENCE, ids, until},
    },
    zookeeper::setup::require,
};
use clients::{Fate, Record, Round, Writer};

const PLAIN: &str = "plain";
const COMPACTED: &str = "compacted";
const TRANSACTIONAL: &str = "transactional";
const TOPICS: [&str; 3] = [PLAIN, COMPACTED, TRANSACTIONAL];
const PARTITIONS: i32 = 3;
const GROUP: &str = "billing";
/// Each writer is so many rounds ahead of the group at the deletion.
const LAG_ROUNDS: usize = 10;

/// Deletes all topics of the cluster at this address.
type Delete = fn(&Tools, &str) -> Outcome;

const CASES: &[(&str, Delete)] = &[("kafka-topics", with_script), ("librdkafka", with_librdkafka)];

/// True if all chosen cases pass.
pub(crate) fn run(tools: &Tools, only: Option<&str>) -> bool {
    side_by_side::run_with(1, "undelete", CASES, only, |name, delete| {
        let network = Network::loopback(NODES)?;
        let config = [PAST, &[("auto.create.topics.enable", "false")]].concat();
        let mut nodes = Nodes::start(&network, Program::milena(tools), &config)?;
        let outcome = delete_and_undelete(&mut nodes, tools, *delete);
        keep_if_failed(outcome, &mut nodes, &format!("undelete-{name}"))
    })
}

/// Waits until a log dir has the kept log of a deleted topic's first partition.
pub(crate) fn until_kept(log_dir: &Path, topic: &str) -> Outcome {
    until("a deleted log is kept", || {
        let is_kept = fs::read_dir(log_dir)?.flatten().any(|entry| {
            entry.file_name().to_string_lossy().starts_with(&format!("{topic}-0."))
                && entry.path().join("milena-kept.tmp").exists()
        });
        require(is_kept, &format!("a kept log of {topic} in {}", log_dir.display()))
    })
}

fn with_script(tools: &Tools, bootstrap: &str) -> Outcome {
    let mut script = java::beside(&tools.kafka_class_path(Release::V4_4_0));
    script.args(["org.apache.kafka.tools.TopicCommand", "--bootstrap-server", bootstrap]);
    run_command(script.args(["--delete", "--topic", &TOPICS.join("|")]))
}

fn with_librdkafka(_: &Tools, bootstrap: &str) -> Outcome {
    let admin: AdminClient<DefaultClientContext> = client(bootstrap).create()?;
    let options = AdminOptions::new().operation_timeout(Some(PATIENCE / 2));
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let results = runtime.block_on(admin.delete_topics(&TOPICS, &options))?;
    require(results.iter().all(Result::is_ok), &format!("three deletions, not {results:?}"))
}

fn delete_and_undelete(nodes: &mut Nodes<'_>, tools: &Tools, delete: Delete) -> Outcome {
    nodes.create_topic(PLAIN, PARTITIONS)?;
    nodes.create_topic_with(COMPACTED, PARTITIONS, &[("cleanup.policy", "compact")])?;
    nodes.create_topic(TRANSACTIONAL, PARTITIONS)?;
    let bootstrap = nodes.bootstrap();
    let member = clients::consumer(&bootstrap, GROUP, "earliest")?;
    let writers = TOPICS.map(Writer::new);

    let is_deleted = AtomicBool::new(false);
    let mut consumed = thread::scope(|scope| {
        for writer in &writers {
            scope.spawn(|| writer.run(&bootstrap, &is_deleted));
        }
        let consumed = build_history(nodes, &member, &writers);
        let consumed = consumed.and_then(|consumed| delete(tools, &bootstrap).map(|()| consumed));
        is_deleted.store(true, Ordering::SeqCst);
        consumed
    })?;

    let milena = |words: &str| Running::milena(tools, &bootstrap, words)?.succeeds();
    require_words(&milena("topics --list-deleted")?, &TOPICS)?;
    let mut printed = String::new();
    for topic in TOPICS {
        printed.push_str(&milena(&format!("topics --undelete --topic {topic}"))?);
        require_words(&printed, &[&format!("Undeleted topic {topic}.")])?;
    }
    nodes.until_whole(&TOPICS)?;
    require_words(&milena("configs --describe --topic compacted")?, &["cleanup.policy=compact"])?;

    // The member has stayed in its group so far. Its successor fails if an offset is missing.
    drop(member);
    clients::write_ends(&bootstrap)?;
    consumed.extend(clients::read_to_ends(&clients::consumer(&bootstrap, GROUP, "error")?)?);
    let stored = clients::read_to_ends(&clients::consumer(&bootstrap, "from-the-start", "earliest")?)?;
    for writer in writers {
        let (topic, rounds) = (writer.topic, writer.into_rounds());
        check(topic, &rounds, &stored, &printed).map_err(|error| format!("the undeleted topic: {error}"))?;
        check(topic, &rounds, &consumed, &printed).map_err(|error| format!("the group: {error}"))?;
    }

    ids().try_for_each(|id| nodes.stop(id))?;
    [PLAIN, TRANSACTIONAL].into_iter().try_for_each(|topic| nodes.compare_logs(topic, PARTITIONS))?;
    ids().try_for_each(|id| LoggedErrors::default().check(&nodes.node(id).log()))
}

/// Returns what the group has read and committed, once it lags and compaction has removed records.
fn build_history(nodes: &Nodes<'_>, member: &BaseConsumer, writers: &[Writer]) -> Outcome<Vec<Record>> {
    let consumed = clients::read_each_partition(member, |_| true)?;
    member.commit_consumer_state(CommitMode::Sync)?;

    for writer in writers {
        let wanted = writer.count()? + LAG_ROUNDS;
        until("the group lags", || require(writer.count()? >= wanted, &format!("more records in {}", writer.topic)))?;
    }
    let first = clients::value(0, 0);
    until("the topic is compacted", || {
        ids().try_for_each(|id| {
            let log = nodes.stored(id, "compacted-0")?;
            require(log.windows(first.len()).all(|bytes| bytes != first.as_bytes()), "the first record is removed")
        })
    })?;
    Ok(consumed)
}

/// Compares what a `read_committed` consumer has read with what a topic's writer was told, and what the tool has printed.
fn check(topic: &str, rounds: &[Round], read: &[Record], printed: &str) -> Outcome {
    let (mut by_offset, mut ends, mut newest_of_key) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    for record in read.iter().filter(|record| record.topic == topic) {
        if ends.insert(record.partition, record.offset).is_some_and(|last| last >= record.offset) {
            return Err(format!("{record:?} is repeated or out of order").into());
        }
        by_offset.insert((record.partition, record.offset), record);
        newest_of_key.insert(record.key.as_str(), record.offset);
    }

    let is_present = |record: &Record| match by_offset.get(&(record.partition, record.offset)) {
        Some(found) => *found == record,
        None => topic == COMPACTED && newest_of_key.get(record.key.as_str()).is_some_and(|it| *it > record.offset),
    };
    for round in rounds {
        let named = named_partitions(round, printed);
        let (aborted, others): (Vec<&Record>, Vec<&Record>) =
            round.acknowledged.iter().partition(|record| named.contains(&record.partition));
        let present = others.iter().filter(|record| is_present(record)).count();
        let is_right = match round.fate {
            Fate::Visible => present == others.len(),
            Fate::Aborted => present == 0,
            Fate::Unknown => present == 0 || present == others.len(),
        };
        if !is_right || aborted.into_iter().any(is_present) {
            return Err(format!("{present} records are present of {round:?}").into());
        }
    }
    Ok(())
}

/// The partitions in which the tool has aborted a round. A coordinator cannot prove a commit of librdkafka, whose epoch stays.
fn named_partitions(round: &Round, printed: &str) -> Vec<i32> {
    let named = round.acknowledged.iter().filter(|Record { topic, partition, offset, .. }| {
        printed.contains(&format!("from offset {offset} of {topic}-{partition} is aborted"))
    });
    named.map(|record| record.partition).collect()
}
