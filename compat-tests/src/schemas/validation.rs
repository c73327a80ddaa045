//! Topics with schema validation accept what Confluent's serializers write, and refuse kcat's plain text.

use std::{fs, process::Command};

use serde_json::json;

use super::{
    clients::{FORMATS, Library, ORDER},
    registry::Registry,
};
use crate::{
    Outcome,
    mirroring::{program::Running, topics},
    moving::site::Site,
    raw::Batch,
    scenarios::produce::now_ms,
    zookeeper::setup::require,
};

const VALIDATION: (&str, &str) = ("confluent.value.schema.validation", "true");
const INVALID_RECORD: i16 = 87;

pub(super) fn run(site: &mut Site, registries: &[Registry]) -> Outcome {
    // The formats share the subject of a record name.
    registries[0].send("PUT", "/config", &json!({"compatibility": "NONE"}))?;
    for strategy in ["TopicName", "RecordName", "TopicRecordName"] {
        let class = format!("io.confluent.kafka.serializers.subject.{strategy}Strategy");
        for place in ["payload", "header"] {
            let names = FORMATS.map(|format| format!("{strategy}-{place}-{format}"));
            topics::create_all(site, &names, 3, &[VALIDATION, ("confluent.value.subject.name.strategy", &class)])?;
            let tasks: Vec<_> = FORMATS
                .iter()
                .zip(&names)
                .map(|(format, topic)| format!("{strategy},{place} {format} {topic} {ORDER}"))
                .collect();

            // Two of the three leaders are not the node that has registered the schema.
            for (library, registry) in [Library::Python, Library::ConfluentNode].into_iter().zip(registries) {
                for (topic, line) in names.iter().zip(library.perform(site, registry, &tasks)?) {
                    let batch = batch_of(&line)?;
                    require(
                        batch.records[0].headers.is_empty() == (place == "payload"),
                        &format!("an id in the {place}: {line}"),
                    )?;
                    (0..3).try_for_each(|partition| topics::append_batch(site, topic, partition, &batch).map(drop))?;
                }
            }
        }
    }

    topics::create(site, "orders", 1, &[VALIDATION])?;
    let foreign = Library::Python.perform(site, &registries[0], &[format!("register avsc others {ORDER}")])?;
    let (error, _) = topics::write(site, "orders", 0, &batch_of(&foreign[0])?)?;
    require(error == INVALID_RECORD, &format!("another topic's schema is refused, not with {error}"))?;

    let file = site.node(1).scratch_dir().join("text");
    fs::write(&file, "plain text")?;
    Running::start(Command::new("kcat").args(["-P", "-b", &site.bootstrap(), "-t", "orders"]).arg(file))?
        .refuses("Broker failed to validate record")?;
    require(topics::offsets(site, "orders")?[0].is_empty(), "the topic has none of the refused records")
}

/// A batch of one record. The line has its value, and perhaps its header with the schema's id, in hex.
fn batch_of(line: &str) -> Outcome<Batch> {
    let (value, header) = line.split_once(' ').unwrap_or((line, ""));
    let mut batch = Batch::new(now_ms(), &[""]);
    batch.records[0].value = Some(hex::decode(value)?);
    if !header.is_empty() {
        batch.records[0].headers.push(("__value_schema_id".into(), Some(hex::decode(header)?)));
    }
    Ok(batch)
}
