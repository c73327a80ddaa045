//! `kafka-delete-records.sh` (`org.apache.kafka.tools.DeleteRecordsCommand`).

use std::collections::BTreeMap;

use milena_client::{
    Client, TopicPartition, by_topic,
    deleted_topics::{Removal, removable_bytes},
    topics::delete_records,
};
use milena_utils::text::size;

use crate::{
    json_file::JsonFile,
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, value},
    shell::{End, Shell},
    topic_changes::CHANGE_TIMEOUT_MS,
};

pub(super) const OPTIONS: [Opt; 3] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    value(
        &["offset-json-file"],
        "file",
        "The offsets before which records are deleted: \
         {\"partitions\": [{\"topic\": \"foo\", \"partition\": 1, \"offset\": 1}], \"version\": 1}",
    ),
];

/// Each estimate may wait for a broker that hangs, so only the first topics get one.
const ESTIMATED_TOPICS_MAX: usize = 20;

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "This tool helps to delete records of the given partitions down to the specified offset.";
    let options = Options::parse(purpose, &OPTIONS, arguments)?;
    options.required("bootstrap-server")?;
    let offsets = offsets(&JsonFile::read(options.required("offset-json-file")?)?)?;
    let mut client = shell.client(&options)?;
    shell.say("Executing records delete operation");
    for (topic, cuts) in by_topic(&offsets).into_iter().take(ESTIMATED_TOPICS_MAX) {
        let cuts = cuts.into_iter().map(|(index, offset)| (index, *offset)).collect();
        let bytes = removable_bytes(&mut client, topic, Removal::Before(cuts)).await;
        if bytes > 0 {
            shell.complain(format_args!("WARN The deletion permanently removes at least {} of {topic}.", size(bytes)));
        }
    }

    let mut left = offsets;
    let mut done = BTreeMap::new();
    // A retry covers only the partitions that have no result yet.
    let attempt = async |client: &mut Client| delete_records(client, &mut left, &mut done, CHANGE_TIMEOUT_MS).await;
    let outcome = client.operation("deleteRecords", attempt).await;
    shell.say("Records delete operation completed:");
    done.extend(left.into_keys().filter_map(|partition| Some((partition, Err(outcome.clone().err()?)))));
    for (partition, low_watermark) in &done {
        shell.say(match low_watermark {
            Ok(offset) => format!("partition: {partition}\tlow_watermark: {offset}"),
            Err(error) => format!("partition: {partition}\terror: {}", error.with_class()),
        });
    }

    let failed: Vec<String> = done.iter().filter(|(_, result)| result.is_err()).map(|(it, _)| it.to_string()).collect();
    if failed.is_empty() {
        return Ok(());
    }
    Err(End::failed(format!("Failed to delete records for partitions [{}]", failed.join(", "))))
}

fn offsets(file: &JsonFile) -> Result<BTreeMap<TopicPartition, i64>, End> {
    file.check_version()?;
    if !file.has("partitions") {
        return Err(file.error("Missing partitions field"));
    }
    let mut offsets = BTreeMap::new();
    let mut duplicates = Vec::new();
    for (partition, entry) in file.partitions()? {
        let offset = entry.field("offset", "a number", serde_json::Value::as_i64)?;
        if offsets.insert(partition.clone(), offset).is_some() {
            duplicates.push(partition.to_string());
        }
    }
    if duplicates.is_empty() {
        return Ok(offsets);
    }
    Err(End::failed(format!("Offset json file contains duplicate topic partitions: {}", duplicates.join(","))))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_partition_has_one_offset() {
        let entry = |partition| json!({"topic": "a", "partition": partition, "offset": 7});
        let offsets = |json: &serde_json::Value| offsets(&JsonFile::parse("a.json", &json.to_string())?);
        let read = offsets(&json!({"partitions": [entry(0), entry(1)], "version": 1})).unwrap();
        assert_eq!(read[&TopicPartition::new("a", 1)], 7);
        let message = |json| offsets(&json).unwrap_err().stderr;
        assert_eq!(
            message(json!({"partitions": [entry(1), entry(1)]})),
            "Offset json file contains duplicate topic partitions: a-1"
        );
        assert_eq!(message(json!({"partitions": [], "version": 2})), "Not supported version field value 2 in a.json");
        assert_eq!(message(json!({})), "Missing partitions field in a.json");
    }

    #[test]
    fn files_are_read_as_kafka_reads_them() {
        crate::accepted::check("delete-records", |text| {
            let offsets = offsets(&JsonFile::parse("", text).ok()?).ok()?;
            Some(offsets.iter().map(|(partition, offset)| format!("{partition} {offset}")).collect())
        });
    }
}
