//! Kafka's coordinators load whatever Milena's coordinators have written, before and after a compaction.

mod earlier_release;
mod history;
mod members;
mod producers;
mod strings;

use std::{collections::BTreeMap, fs, process::Command, sync::Mutex, thread};

use kafka_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest, create_topics_request::CreatableTopic};
use milena_protocol::coordinator_key::partition_for;
use uuid::Uuid;

use super::site::{
    EXIT_AFTER_TERM,
    Side::{Kafka, Milena},
    Site,
};
use crate::{
    Outcome,
    logged_errors::LoggedErrors,
    raw::{
        Connection,
        groups::{Identity, commit, committed, coordinator_of, offsets_of},
        requests::Topic,
        topic_name,
        transactions::{Producer, init},
    },
    zookeeper::setup::{require, until},
};
pub(super) use earlier_release::follow_the_advice;
use history::{History, Tally};

/// Kafka reports only the first fault of a partition, so there are many partitions.
pub(super) const SETTINGS: &str = "offsets.topic.num.partitions=16\n\
    group.initial.rebalance.delay.ms=20\n\
    group.min.session.timeout.ms=1\n\
    group.consumer.assignment.interval.ms=0\n\
    group.share.assignment.interval.ms=0\n\
    group.streams.assignment.interval.ms=0\n\
    group.streams.initial.rebalance.delay.ms=0\n\
    log.cleaner.backoff.ms=100\n";

const OFFSETS: (&str, i32) = ("__consumer_offsets", 16);
const TRANSACTIONS: (&str, i32) = ("__transaction_state", 3);
const SHARE_STATES: (&str, i32) = ("__share_group_state", 3);

/// The last topic is deleted after the first requests.
const TOPICS: [&str; 3] = ["a", "b", "doomed"];
const PARTITIONS: i32 = 4;

const GROUPS: usize = 160;
/// Most of a thread's time is spent waiting for rebalances.
const THREADS: usize = 16;
const STEPS_BEFORE_COMPACTION: usize = 60;
const STEPS_AFTER_COMPACTION: usize = 10;

/// Several of the longest strings do not fit into one batch.
const TOO_LARGE: &str = "An internal topic's log rejected a coordinator's records";

type Topics = [(&'static str, Uuid)];

pub(super) fn random_requests(site: &mut Site) -> Outcome {
    let seed = crate::seed();
    run(site, seed).map_err(|error| format!("with MILENA_SEED={seed}: {error}").into())
}

fn run(site: &mut Site, seed: u64) -> Outcome {
    let topics = begin(site)?;
    let address = site.bootstrap();
    let mut histories: Vec<_> = (0..GROUPS).map(|index| History::new(seed, index, &address, &topics)).collect();
    let groups: Vec<_> = histories.iter().map(|history| history.group.clone()).collect();

    in_parallel(&mut histories, |history| history.run(STEPS_BEFORE_COMPACTION))?;
    let deletion = DeleteTopicsRequest::default().with_topic_names(vec![topic_name("doomed")]).with_timeout_ms(60_000);
    Connection::open(&address)?.call(5, &deletion)?;
    until(|| {
        require(offsets(site, &groups)?.keys().all(|(_, topic, _)| topic != "doomed"), "its offsets are deleted")
    })?;
    let before = hand_to_kafka(site, &groups).map_err(|error| format!("before the compaction: {error}"));

    // Open transactions would hold the cleaner back.
    site.restore()?;
    site.start(Milena, &[1])?;
    until_loaded(site)?;
    in_parallel(&mut histories, History::restart_producer)?;
    compact(site, &topics)?;
    in_parallel(&mut histories[..GROUPS / 2], |history| history.run(STEPS_AFTER_COMPACTION))?;
    let after = hand_to_kafka(site, &groups).map_err(|error| format!("after the compaction: {error}"));

    let answered =
        histories.into_iter().map(|history| history.tally).sum::<Tally>().check().map_err(|it| it.to_string());
    let failures: Vec<_> = [before, after, answered].into_iter().filter_map(Result::err).collect();
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n    ").into()) }
}

/// Starts Milena, and creates the topics.
fn begin(site: &mut Site) -> Outcome<Vec<(&'static str, Uuid)>> {
    site.start(Milena, &[1])?;
    let topic = |name| {
        CreatableTopic::default().with_name(topic_name(name)).with_num_partitions(PARTITIONS).with_replication_factor(1)
    };
    let request = CreateTopicsRequest::default().with_topics(TOPICS.map(topic).into()).with_timeout_ms(60_000);
    let mut connection = Connection::open(&site.bootstrap())?;
    let created = connection.call(7, &request)?.response().ok_or("no CreateTopics")?.topics;

    for (key, kind) in [("g", 0), ("t", 1), ("g:AQIDBAUGBwgJCgsMDQ4PEA:0", 2)] {
        connection.call(6, &coordinator_of(6, key, kind))?;
    }
    site.until_whole(&[OFFSETS.0, TRANSACTIONS.0, SHARE_STATES.0])?;
    until_loaded(site)?;
    Ok(TOPICS.into_iter().zip(created.iter().map(|topic| topic.topic_id)).collect())
}

fn in_parallel(histories: &mut [History], work: impl Fn(&mut History) -> Outcome + Sync) -> Outcome {
    let waiting = Mutex::new(histories.iter_mut());
    let next = || waiting.lock().ok()?.next();
    thread::scope(|scope| {
        let threads: Vec<_> =
            (0..THREADS).map(|_| scope.spawn(|| std::iter::from_fn(next).try_for_each(&work))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| "a thread has panicked")?)
    })
}

/// A group or transactional id for each partition of an internal topic.
fn keys((_, partitions): (&str, i32)) -> impl Iterator<Item = String> {
    let names = || (0..u16::MAX).map(|number| format!("probe-{number}"));
    (0..partitions).filter_map(move |partition| names().find(|name| partition_for(name, partitions) == partition))
}

/// Waits for the group and transaction coordinators. This writes to each partition of `__transaction_state`.
fn until_loaded(site: &Site) -> Outcome {
    until(|| offsets(site, &keys(OFFSETS).collect::<Vec<_>>()))?;
    let mut connection = Connection::open(&site.bootstrap())?;
    keys(TRANSACTIONS).try_for_each(|id| {
        until(|| {
            let response = connection.call(4, &init(&Producer::new(&id)))?.response();
            require(response.is_some_and(|it| it.error_code == 0), "the transaction coordinator is loaded")
        })
    })
}

/// The committed offsets, by the index of their group, their topic and their partition.
fn offsets(site: &Site, groups: &[String]) -> Outcome<BTreeMap<(usize, String, i32), i64>> {
    let (mut connection, mut offsets) = (Connection::open(&site.bootstrap())?, BTreeMap::new());
    for (index, group) in groups.iter().enumerate() {
        let response = connection.call(7, &offsets_of(7, group, None))?.response().ok_or("no OffsetFetch")?;
        require(response.error_code == 0, &format!("the offsets of group {index}, not error {}", response.error_code))?;
        for topic in response.topics {
            let key = |partition| (index, topic.name.to_string(), partition);
            offsets.extend(topic.partitions.iter().map(|row| (key(row.partition_index), row.committed_offset)));
        }
    }
    Ok(offsets)
}

/// Stops Milena, saves the directories and releases them. Kafka must load all internal partitions, and have the same offsets.
fn hand_to_kafka(site: &mut Site, groups: &[String]) -> Outcome {
    let expected = offsets(site, groups)?;
    site.node(1).terminate()?;
    site.require_end(1, EXIT_AFTER_TERM, "")?;
    let log_of_milena = site.said(1);
    site.save()?;
    site.release(&[1], "release")?;

    site.start(Kafka, &[1])?;
    let failures = until(|| load_failures(&site.said(1)))?;
    require(failures.is_empty(), &format!("Kafka loads all partitions, but:\n    {}", failures.join("\n    ")))?;
    let actual = until(|| offsets(site, groups))?;
    let different = expected.keys().chain(actual.keys()).find(|key| expected.get(key) != actual.get(key));
    require(different.is_none(), &format!("Kafka has Milena's offset for {different:?}"))?;
    site.kill(&[1])?;

    let mut errors = LoggedErrors::default();
    errors.declare(&[TOO_LARGE]);
    errors.check(&log_of_milena)
}

/// The partitions that Kafka has failed to load, and the exceptions. An error while it still loads.
fn load_failures(log: &str) -> Outcome<Vec<String>> {
    let is_failure =
        |line: &str| line.contains("Failed to load metadata") || line.contains("Error loading transactions");
    let ends: Vec<_> = log.lines().filter(|line| is_failure(line) || line.contains("Finished loading")).collect();
    for (topic, partitions) in [OFFSETS, TRANSACTIONS, SHARE_STATES] {
        for name in (0..partitions).map(|partition| format!(" {topic}-{partition} ")) {
            require(ends.iter().any(|line| line.contains(&name)), &format!("Kafka tries to load{name}"))?;
        }
    }

    let failures: Vec<_> = ends.into_iter().filter(|line| is_failure(line)).collect();
    let causes = log.lines().filter(|line| !failures.is_empty() && line.starts_with("java.lang."));
    Ok(failures.iter().copied().chain(causes).map(|line| line.chars().take(200).collect()).collect())
}

/// Compacts all that is in `__consumer_offsets` and `__transaction_state`. `__share_group_state` is never compacted.
fn compact(site: &Site, topics: &Topics) -> Outcome {
    let (mut connection, data) = (Connection::open(&site.bootstrap())?, site.node(1).data_dir());
    let mut ends = Vec::new();
    for (topic, partitions) in [OFFSETS, TRANSACTIONS] {
        let asked: Vec<_> = (0..partitions).map(|partition| (partition, -1)).collect();
        let response = connection.call(4, &crate::raw::requests::list_offsets(topic, &asked))?.response();
        let rows = response.ok_or("no ListOffsets")?.topics.into_iter().flat_map(|topic| topic.partitions);
        ends.extend(rows.map(|row| (format!("{topic} {} ", row.partition_index), row.offset)));
        set_compaction_lag(site, topic, "--add-config max.compaction.lag.ms=1")?;
    }

    until(|| {
        // Only a write closes a segment.
        until_loaded(site)?;
        for group in keys(OFFSETS) {
            let who = Identity { group, generation: -1, ..Identity::default() };
            connection
                .call(8, &commit(8, &who, Topic { name: topics[0].0, id: topics[0].1 }, vec![committed(0, 0)]))?;
        }
        let checkpoint = fs::read_to_string(data.join("cleaner-offset-checkpoint"))?;
        ends.iter().try_for_each(|(partition, end)| {
            let cleaned = checkpoint.lines().find_map(|line| line.strip_prefix(partition)?.parse::<i64>().ok());
            require(cleaned >= Some(*end), &format!("{partition}is compacted up to {end}, not {cleaned:?}"))
        })
    })?;
    [OFFSETS.0, TRANSACTIONS.0]
        .iter()
        .try_for_each(|it| set_compaction_lag(site, it, "--delete-config max.compaction.lag.ms"))
}

fn set_compaction_lag(site: &Site, topic: &str, change: &str) -> Outcome {
    tool(site, &format!("configs --alter --entity-type topics --entity-name {topic} {change}"))
}

/// Runs one of Kafka's tools, as Milena has it.
fn tool(site: &Site, line: &str) -> Outcome {
    let mut command = Command::new(&site.tools.milena);
    let output = command.args(line.split(' ')).args(["--bootstrap-server", &site.bootstrap()]).output()?;
    require(output.status.success(), &format!("{line} succeeds: {output:?}"))
}
