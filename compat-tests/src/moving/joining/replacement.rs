//! The rest of the cluster sees the same from Milena as from the Kafka that it replaces.

use std::{fs, thread};

use super::{KAFKA, LAST_FETCH, MILENA, begin, tool, until_values};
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
        groups::coordinator_of,
        requests::Topic,
        transactions::{Producer, add_partitions, batch, end, init, produce_in},
    },
    zookeeper::setup::{require, until},
};

const PRODUCERS: usize = 40;

fn port_of(site: &Site, id: usize) -> Outcome<u16> {
    Ok(site.node(id).bootstrap().rsplit(':').next().unwrap_or_default().parse()?)
}

/// Milena registered the machine's short name where Kafka registers its canonical one, and the dry run compared no addresses.
/// For a new broker, the dry run did not warn of ACLs for networks.
pub(super) fn same_file(site: &mut Site) -> Outcome {
    let registered_host = |site: &Site| -> Outcome<String> {
        let brokers = site.metadata(KAFKA)?.brokers;
        Ok(brokers.iter().find(|it| it.node_id.0 == MILENA as i32).ok_or("no such broker")?.host.to_string())
    };
    let port = port_of(site, MILENA)?;
    site.node(MILENA).add_settings(&format!("listeners=PLAINTEXT://:{port}\n"))?;
    site.format()?;
    site.start(Kafka, &site.all())?;
    let of_kafka = registered_host(site)?;
    site.beside(MILENA, "adopt --dry-run", 0)?;

    let file = fs::read_to_string(site.node(MILENA).properties())?;
    site.node(MILENA).add_settings(&format!("advertised.listeners=PLAINTEXT://other.invalid:{port}\n"))?;
    let difference = format!("at {of_kafka}:{port}, but Milena would register other.invalid:{port}");
    let refused = site.said_beside(MILENA, "adopt --dry-run", 1).and_then(|it| require(it.contains(&difference), &it));

    tool(site, "acls --add --deny-principal User:x --deny-host 127.0.0.0/8 --operation Read --topic t")?;
    let empty = site.node(MILENA).scratch_dir().join("empty");
    fs::create_dir(&empty)?;
    site.node(MILENA).add_settings(&format!("node.id=9\nlog.dirs={}\n", empty.display()))?;
    let said = site.said_beside(MILENA, "adopt --dry-run", 0)?;
    let warned = require(said.contains("127.0.0.0/8"), "a warning of the ACL for a network");

    fs::write(site.node(MILENA).properties(), file)?;
    site.stop(&[MILENA])?;
    site.start(Milena, &[MILENA])?;
    let of_milena = registered_host(site)?;
    let kept = require(of_milena == of_kafka, &format!("the host {of_kafka}, not {of_milena}"));

    let failures: Vec<_> = [kept, warned, refused].into_iter().filter_map(|it| Some(it.err()?.to_string())).collect();
    require(failures.is_empty(), &failures.join("; "))
}

/// The open connections of this machine to a port.
fn connections_to(port: u16) -> Outcome<usize> {
    const ESTABLISHED: &str = "01";
    let tables = fs::read_to_string("/proc/net/tcp")? + &fs::read_to_string("/proc/net/tcp6").unwrap_or_default();
    let is_to_port = |line: &&str| {
        let mut fields = line.split_whitespace().skip(2);
        fields.next().is_some_and(|remote| remote.ends_with(&format!(":{port:04X}")))
            && fields.next() == Some(ESTABLISHED)
    };
    Ok(tables.lines().filter(is_to_port).count())
}

/// Returns an open transaction with one record if Milena coordinates this id.
fn open_transaction(site: &Site, id: &str) -> Outcome<Option<Producer>> {
    let mut milena = Connection::open(&site.node(MILENA).bootstrap())?;
    let coordinator = until(|| {
        let found = milena.call(3, &coordinator_of(3, id, 1))?.response().ok_or("no FindCoordinator")?;
        require(found.error_code == 0, "a coordinator").map(|()| found.node_id.0)
    })?;
    if coordinator != MILENA as i32 {
        return Ok(None);
    }

    let producer = Producer::new(id);
    let producer = until(|| {
        let given = milena.call(4, &init(&producer))?.response().ok_or("no InitProducerId")?;
        require(given.error_code == 0, "a producer id")?;
        Ok(producer.with_id(given.producer_id.0).in_epoch(given.producer_epoch))
    })?;
    milena.call(3, &add_partitions(3, &producer, &[("paid", &[0])]))?;
    let topic = Topic { name: "paid", id: uuid::Uuid::nil() };
    let request = produce_in(9, &producer, topic, &[(0, batch(&producer, 0, "line", 1))]);
    until(|| {
        let response = Connection::open(&site.node(KAFKA).bootstrap())?.call(9, &request)?.response();
        let row = response.as_ref().and_then(|it| it.responses.first()?.partition_responses.first());
        require(row.is_some_and(|it| it.error_code == 0), &format!("an appended record, not {response:?}"))
    })?;
    Ok(Some(producer))
}

/// Milena opened one connection to the partition's leader for each transaction that was ending.
pub(super) fn markers_share_a_connection(site: &mut Site) -> Outcome {
    for id in [KAFKA, MILENA] {
        site.node(id).add_settings("transaction.state.log.replication.factor=1\nlog.retention.ms=-1\n")?;
    }
    begin(site)?;
    create_topic(site, "paid", &format!("--replica-assignment {KAFKA}:{MILENA}"))?;
    let opened = (0..).filter_map(|number| open_transaction(site, &format!("task-{number}")).transpose());
    let producers = opened.take(PRODUCERS).collect::<Outcome<Vec<_>>>()?;

    // All transactions are ending at once while the leader stands still.
    let port = port_of(site, KAFKA)?;
    let before = connections_to(port)?;
    site.node(KAFKA).freeze()?;
    for producer in &producers {
        Connection::open(&site.node(MILENA).bootstrap())?.call(3, &end(producer, true))?;
    }
    thread::sleep(LAST_FETCH);
    let added = connections_to(port)?.saturating_sub(before);
    site.node(KAFKA).thaw()?;

    require(added < PRODUCERS / 4, &format!("a few connections for {PRODUCERS} transactions, not {added}"))?;
    until_values(site, "paid", &["line"; PRODUCERS])
}
