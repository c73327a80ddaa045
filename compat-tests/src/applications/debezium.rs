//! Debezium copies the rows of a PostgreSQL table to a topic, as an exactly-once source of Kafka Connect.

use std::{fmt::Write as _, fs};

use serde_json::{Value, json};

use super::{
    postgres::{Postgres, USER},
    site::{OUTPUT, Site},
    traffic::Traffic,
};
use crate::{
    Outcome,
    cluster::{Release, free_port},
    daemon::Daemon,
    kubernetes::api::http,
    mirroring::applications::worker_properties,
    testbed::nodes::PATIENCE,
};

pub(super) fn run(site: &mut Site<'_>) -> Outcome<String> {
    let postgres = Postgres::start()?;
    postgres.execute("CREATE TABLE numbers (number integer PRIMARY KEY)")?;
    // The first rows are older than the replication slot, so only the snapshot has them. Only the stream has the others.
    let traffic = Traffic::begin(&site.nodes, |numbers| {
        postgres.execute(&format!("INSERT INTO numbers SELECT generate_series({}, {})", numbers.start, numbers.end - 1))
    })?;

    let port = free_port()?;
    let mut worker = start_worker(site, port)?;
    let (address, connector) = (format!("127.0.0.1:{port}"), connector(postgres.port).to_string());
    worker.until("Connect accepts the connector", |_| {
        match http(&address, "PUT", "/connectors/numbers/config", &connector, PATIENCE) {
            Ok((200 | 201, _)) => Ok(Some(())),
            Ok((400, refusal)) => Err(refusal.into()),
            _ => Ok(None),
        }
    })?;
    traffic.run(&mut site.nodes, &mut worker)?.exactly_once()
}

fn start_worker(site: &Site<'_>, port: u16) -> Outcome<Daemon> {
    // Of two lines with the same key, the later one counts.
    let mut properties = worker_properties(&site.nodes.bootstrap(), port)?;
    for storage in ["config", "offset", "status"] {
        writeln!(properties, "{storage}.storage.replication.factor=3")?;
    }
    writeln!(properties, "exactly.once.source.support=enabled")?;
    writeln!(properties, "plugin.path={}", site.tools.dir.join("debezium").display())?;
    let file = site.scratch.path().join("worker.properties");
    fs::write(&file, properties)?;

    let mut java = site.java(&site.tools.kafka_class_path(Release::V4_4_0));
    Daemon::start(java.args(["-Dlog4j2.level=WARN", "org.apache.kafka.connect.cli.ConnectDistributed"]).arg(file))
}

/// The transforms reduce each event to its number, and send it to the output.
fn connector(database_port: u16) -> Value {
    json!({
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "exactly.once.support": "required",
        "database.hostname": "127.0.0.1",
        "database.port": database_port.to_string(),
        "database.user": USER,
        "database.dbname": "postgres",
        "plugin.name": "pgoutput",
        "topic.prefix": "database",
        "transforms": "number,topic",
        "transforms.number.type": "org.apache.kafka.connect.transforms.ExtractField$Value",
        "transforms.number.field.syntax.version": "V2",
        "transforms.number.field": "after.number",
        "transforms.topic.type": "org.apache.kafka.connect.transforms.RegexRouter",
        "transforms.topic.regex": ".+",
        "transforms.topic.replacement": OUTPUT,
    })
}
