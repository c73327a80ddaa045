//! Rules of a joined broker whose violation running clients would seldom notice.

use std::{fs, thread};

use kafka_protocol::messages::{
    CreateTopicsRequest, create_topics_request::CreatableTopic, fetch_request::ReplicaState,
};

use super::{KAFKA, LAST_FETCH, MILENA, active_controller, begin, tool, until_values, write};
use crate::{
    Outcome,
    moving::{
        clients::create_topic,
        site::{
            Side::{Kafka, Milena},
            Site,
        },
    },
    raw::{
        Connection,
        requests::{Topic, fetch, from_offset},
        topic_name,
    },
    zookeeper::setup::{require, until},
};

/// The version in which Kafka 3.9 follows.
const FETCH_VERSION: i16 = 17;

/// Kafka would append the records for an earlier position at its newest one. The test fetches in the name of the stopped Kafka.
pub(super) fn only_the_newest_fetch_is_answered(site: &mut Site) -> Outcome {
    begin(site)?;
    create_topic(site, "moved", &format!("--replica-assignment {MILENA}:{KAFKA}"))?;
    write(site, MILENA, "moved", "-1", "first\n")?;
    site.stop(&[KAFKA])?;

    let mut leader = Connection::open(&site.node(MILENA).bootstrap())?;
    let described = leader.call(12, &crate::raw::requests::metadata(&["moved"]))?.response().ok_or("no Metadata")?;
    let topic = Topic { name: "moved", id: described.topics.first().ok_or("no topic")?.topic_id };
    let follower = ReplicaState::default().with_replica_id((KAFKA as i32).into()).with_replica_epoch(i64::MAX);
    let (mut session_id, mut epochs) = (0, 0..);
    let mut sizes_of_rows = |offset: Option<i64>| -> Outcome<Vec<usize>> {
        let named = offset.map(|offset| from_offset(0, offset).with_last_fetched_epoch(0).with_log_start_offset(0));
        let mut request = fetch(FETCH_VERSION, topic, named.into_iter().collect()).with_replica_state(follower.clone());
        (request.session_id, request.session_epoch) = (session_id, epochs.next().unwrap_or_default());
        let response = leader.call(FETCH_VERSION, &request)?.response().ok_or("no Fetch")?;
        require(response.error_code == 0, &format!("a session: {response:?}"))?;
        session_id = response.session_id;
        let rows = response.responses.iter().flat_map(|topic| &topic.partitions);
        Ok(rows.map(|row| row.records.as_ref().map_or(0, bytes::Bytes::len)).collect())
    };

    // The leader now waits at offset 1, and then gets a record for that wait.
    sizes_of_rows(Some(1))?;
    until(|| require(sizes_of_rows(None)?.is_empty(), "a fetch without news"))?;
    write(site, MILENA, "moved", "1", "second\n")?;
    let sizes = sizes_of_rows(Some(1_000))?;
    require(sizes == [0], &format!("one row without records for a position beyond the log, not {sizes:?}"))
}

/// The active controller writes a topic that no other voter gets, and dies. That topic must never show.
pub(super) fn uncommitted_metadata_is_ignored(site: &mut Site) -> Outcome {
    begin(site)?;
    let (broker, active) = (site.all().len(), active_controller(site)?);
    let mut voters = site.with_role("controller");
    voters.retain(|id| *id != active);
    site.kill(&voters)?;

    let topic = CreatableTopic::default().with_name(topic_name("uncommitted")).with_num_partitions(1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic.with_replication_factor(1)]);
    let mut client = Connection::open(&site.node(broker).bootstrap())?;
    client.send(7, &request.with_timeout_ms(1_000))?;
    until(|| require(site.said(active).contains("TopicRecord for topic uncommitted"), "the controller's record"))?;
    thread::sleep(LAST_FETCH);

    let topics = site.metadata(broker)?.topics;
    require(topics.is_empty(), &format!("no uncommitted topic, not {topics:?}"))?;

    // The broker may repeat the request at the next controller, so only the absence of errors is certain from here on.
    site.kill(&[active])?;
    site.launch(Kafka, &voters)?;
    until(|| tool(site, "topics --create --if-not-exists --topic committed --replication-factor 1"))?;
    site.until_whole(&["committed"])?;
    site.require_no_errors(broker)
}

/// After a clean shutdown, Kafka's controller would still count a replica without a log as eligible (KIP-966).
pub(super) fn a_lost_log_is_not_eligible(site: &mut Site) -> Outcome {
    begin(site)?;
    create_topic(site, "safe", &format!("--replica-assignment {MILENA}:{KAFKA} --config min.insync.replicas=2"))?;
    write(site, MILENA, "safe", "-1", "first\n")?;
    site.stop(&[KAFKA])?;
    site.stop(&[MILENA])?;
    fs::remove_dir_all(site.node(MILENA).data_dir().join("safe-0"))?;

    site.launch(Milena, &[MILENA])?;
    let said = until(|| tool(site, "topics --describe --topic safe"))?;
    require(said.contains(&format!("\tElr: {KAFKA}\t")), &format!("only Kafka's replica is eligible: {said}"))?;
    site.start(Kafka, &[KAFKA])?;
    until_values(site, "safe", &["first"])
}
