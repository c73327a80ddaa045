//! What the registry serves survives a client: it fetches a schema, parses it, prints it, looks it up, and gets the same id.
//! It also decodes the same records as with the text that was sent.
//!
//! `schema_round_trip.py` registers our schemas and generated ones, checks them, and lists them in a file. `SchemaRoundTrip.java`
//! then checks that list. Both fail at the first difference. They print Protobuf records, each as `HEX FIELD`, with the message
//! indexes that their serializers would write. Only the message of the record has that field, and no other has its number.

use std::process::Command;

use super::{
    clients::PYTHON,
    registry::{Registry, append},
};
use crate::{
    Outcome,
    cluster::SOURCES,
    java,
    mirroring::{program::Running, topics},
    moving::site::Site,
    zookeeper::setup::require,
};

pub(super) fn run(site: &Site, registry: &Registry) -> Outcome {
    let (tools, work) = (site.tools.dir.canonicalize()?, tempfile::tempdir()?);
    let list = work.path().join("registered.json");
    let mut python = Command::new(tools.join(PYTHON));
    python.args(["-B", "compat-tests/python/schema_round_trip.py", &registry.url()]).arg(&list);
    let of_python = Running::start(python.current_dir(SOURCES).env("no_proxy", "127.0.0.1"))?.succeeds()?;

    let jars = format!("{}/schema-clients-java/libs/*", tools.display());
    let class_path = format!("{}:{jars}", java::compile("SchemaRoundTrip", &jars, work.path())?.display());
    let mut command = Command::new("java");
    command.args(java::SHORT_LIVED_JVM).args(["-cp", &class_path, "SchemaRoundTrip", &registry.url()]).arg(&list);
    let of_java = Running::start(&mut command)?.succeeds()?;

    decode(site, registry, "python", &of_python)?;
    decode(site, registry, "java", &of_java)
}

/// The console consumer must read each record as its message.
fn decode(site: &Site, registry: &Registry, topic: &str, lines: &str) -> Outcome {
    let records: Vec<(&str, &str)> = lines.lines().filter_map(|line| line.split_once(' ')).collect();
    require(records.len() > 100, &format!("{topic} prints many records, not:\n{lines}"))?;
    topics::create(site, topic, 1, &[])?;
    append(
        site,
        topic,
        records.iter().map(|(hex, _)| Ok((Vec::new(), Some(hex::decode(hex)?)))).collect::<Outcome<_>>()?,
    )?;

    let words = format!(
        "console-consumer --topic {topic} --partition 0 --offset earliest --max-messages {} --formatter-property schema.registry.url={}",
        records.len(),
        registry.url()
    );
    let output = Running::milena(&site.tools, &site.bootstrap(), &words)?.succeeds()?;
    require(output.lines().count() == records.len(), &format!("a line for each record, not:\n{output}"))?;
    for ((hex, field), line) in records.iter().zip(output.lines()) {
        let has_field = serde_json::from_str::<serde_json::Value>(line).is_ok_and(|json| json[field] == "here");
        require(has_field, &format!("the record {hex} of {topic} has {field}, not {line}"))?;
    }
    Ok(())
}
