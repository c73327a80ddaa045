//! Tiered storage as clients see it. Kafka runs with `LocalTieredStorage` of its own tests.
//!
//! Each scenario has a topic with five segments of ten records. Offsets 0 to 39 are tiered, and 30 to 49 are local.

use std::{
    fs,
    path::{Path, PathBuf},
};

use kafka_protocol::messages::{
    CreateTopicsRequest, IncrementalAlterConfigsRequest,
    create_topics_request::{CreatableTopic, CreatableTopicConfig},
    incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
};
use serde_json::{Value, json};

use super::{Scenario, offsets::delete_records, produce::A_TIME, with};
use crate::{
    Outcome,
    cluster::Config,
    context::Context,
    raw::{
        Batch, records,
        requests::{Topic, fetch, from_offset, list_offsets, produce},
        text, topic_name,
    },
};

/// The keys of Kafka's quick start, with short intervals.
const TIERED: Config = &[
    ("remote.log.storage.system.enable", "true"),
    ("remote.log.storage.manager.class.name", "org.apache.kafka.server.log.remote.storage.LocalTieredStorage"),
    ("rsm.config.dir", "(dir)/tier"),
    ("remote.log.metadata.manager.listener.name", "PLAINTEXT"),
    ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
    ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
    ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
    ("remote.log.manager.task.interval.ms", "100"),
    ("log.initial.task.delay.ms", "100"),
    ("log.retention.check.interval.ms", "100"),
    ("log.retention.ms", "-1"),
    ("log.segment.delete.delay.ms", "100"),
];

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("tiering/both-tiers", TIERED, both_tiers),
    with("tiering/delete-records", TIERED, delete_some_records),
    with("tiering/configs", TIERED, configs),
    with("tiering/switching-off", TIERED, switching_off),
    with("tiering/copy-lag", TIERED, copy_lag),
    with("tiering/lost-objects", TIERED, lost_objects),
    with("tiering/damaged-objects", TIERED, damaged_objects),
];

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

const TOPIC_RESOURCE: i8 = 2;
const ENABLED: (&str, &str) = ("remote.storage.enable", "true");
/// Two batches with such values do not fit into one segment.
const VALUE_BYTES: usize = 60_000;
/// The first timestamp of each batch, after [`A_TIME`]. The largest one is only in the tier.
const TIMES: [i64; 5] = [0, 100, 900, 300, 400];

fn both_tiers(context: &mut Context<'_>) -> Outcome {
    let topic = tiered_topic(context, "tiering-both")?;
    record_offsets(context, "offsets", topic)?;
    for time in [0, 105, 110, 305, 909, 910] {
        context.record(format!("time:{time}"), search(context, topic, A_TIME + time)?);
    }
    context.record("largest-timestamp", search(context, topic, MAX_TIMESTAMP)?);
    record_reads(context, "fetch", topic, &[0, 9, 15, 29, 30, 49, 51])
}

fn delete_some_records(context: &mut Context<'_>) -> Outcome {
    let topic = tiered_topic(context, "tiering-deleted")?;
    context.ask("delete", &mut context.connect()?, 2, &delete_records(topic.name, &[(0, 15)]))?;
    record_offsets(context, "offsets", topic)?;
    record_reads(context, "fetch", topic, &[0, 14, 15, 20])?;
    context.record("time-below-the-start", search(context, topic, A_TIME)?);

    until_objects(context, topic, 3)
}

fn configs(context: &mut Context<'_>) -> Outcome {
    let cases: [(&str, &[(&str, &str)]); 12] = [
        ("compact", &[("cleanup.policy", "compact")]),
        ("compact-and-delete", &[("cleanup.policy", "compact,delete")]),
        ("no-policy", &[("cleanup.policy", "")]),
        ("more-local-bytes", &[("retention.bytes", "100"), ("local.retention.bytes", "101")]),
        ("longer-local-time", &[("retention.ms", "100"), ("local.retention.ms", "101")]),
        ("unlimited-local-time", &[("retention.ms", "100"), ("local.retention.ms", "-1")]),
        ("no-copies", &[("remote.log.copy.disable", "true"), ("retention.ms", "100"), ("local.retention.ms", "99")]),
        ("longer-lag", &[("retention.ms", "100"), ("remote.copy.lag.ms", "101")]),
        ("larger-lag", &[("local.retention.bytes", "100"), ("remote.copy.lag.bytes", "101")]),
        ("equal-lag", &[("local.retention.ms", "100"), ("remote.copy.lag.ms", "100")]),
        ("lag-without-retention", &[("remote.copy.lag.ms", "100"), ("remote.copy.lag.bytes", "100")]),
        ("equal", &[("remote.log.copy.disable", "true"), ("retention.ms", "100"), ("local.retention.ms", "100")]),
    ];
    for (step, configs) in cases {
        let config = |(key, value): &(&str, &str)| {
            CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
        };
        let topic = CreatableTopic::default()
            .with_name(topic_name(&format!("tiering-{step}")))
            .with_num_partitions(1)
            .with_replication_factor(1)
            .with_configs(configs.iter().chain([&ENABLED]).map(config).collect());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_validate_only(true);
        let answer = context.demand(7, &request.with_timeout_ms(30_000))?;
        let row = answer.topics.first().ok_or("CreateTopics has no row")?;
        context.record(step, json!([row.error_code, row.error_message.as_deref()]));
    }

    context.create_topic("tiering-altered", 1, &[ENABLED])?;
    alter(context, "compact-later", "tiering-altered", &[("cleanup.policy", "compact")])?;
    context.create_topic("tiering-compacted", 1, &[("cleanup.policy", "compact")])?;
    alter(context, "enable-later", "tiering-compacted", &[ENABLED])
}

fn switching_off(context: &mut Context<'_>) -> Outcome {
    let topic = tiered_topic(context, "tiering-off")?;
    let no_copies = ("remote.log.copy.disable", "true");
    alter(context, "no-copies-with-local-retention", topic.name, &[no_copies])?;
    alter(context, "no-copies", topic.name, &[no_copies, ("local.retention.bytes", "-2")])?;
    record_reads(context, "no-copies-fetch", topic, &[0])?;

    let off = ("remote.storage.enable", "false");
    alter(context, "off-without-deletion", topic.name, &[off])?;
    alter(context, "off", topic.name, &[off, ("remote.log.delete.on.disable", "true")])?;
    until_offset(context, topic, EARLIEST, 30)?;
    until_objects(context, topic, 0)?;
    record_offsets(context, "off-offsets", topic)?;
    record_reads(context, "off-fetch", topic, &[29, 30])
}

/// Without a limit of time, a segment waits until two others follow it.
fn copy_lag(context: &mut Context<'_>) -> Outcome {
    let configs = [("remote.copy.lag.ms", "-1"), ("remote.copy.lag.bytes", "1000000")];
    let topic = filled_topic(context, "tiering-lag", &configs)?;
    until_offset(context, topic, LATEST_TIERED, 29)?;
    until_offset(context, topic, EARLIEST_LOCAL, 30)?;
    record_offsets(context, "waiting", topic)?;

    alter(context, "at-once", topic.name, &[("remote.copy.lag.ms", "0")])?;
    until_offset(context, topic, LATEST_TIERED, 39)?;
    record_reads(context, "fetch", topic, &[0, 30])
}

fn lost_objects(context: &mut Context<'_>) -> Outcome {
    let topic = tiered_topic(context, "tiering-lost")?;
    until_only_in_the_store(context, topic)?;
    objects_of(context, topic).iter().try_for_each(fs::remove_file)?;

    record_reads(context, "fetch", topic, &[0, 30])?;
    context.record("time", search(context, topic, A_TIME + 105)?);
    record_offsets(context, "offsets", topic)
}

fn damaged_objects(context: &mut Context<'_>) -> Outcome {
    let topic = tiered_topic(context, "tiering-damaged")?;
    until_only_in_the_store(context, topic)?;
    for path in objects_of(context, topic) {
        let mut bytes = fs::read(&path)?;
        bytes[VALUE_BYTES / 2] ^= 1;
        fs::write(path, bytes)?;
    }
    record_reads(context, "fetch", topic, &[0, 30])
}

/// Creates and fills a topic. Returns when its segments are in their tiers.
fn tiered_topic(context: &Context<'_>, name: &'static str) -> Outcome<Topic<'static>> {
    let topic = filled_topic(context, name, &[])?;
    until_offset(context, topic, LATEST_TIERED, 39)?;
    until_offset(context, topic, EARLIEST_LOCAL, 30)?;
    Ok(topic)
}

fn filled_topic(context: &Context<'_>, name: &'static str, more: &[(&str, &str)]) -> Outcome<Topic<'static>> {
    let mut configs = vec![ENABLED, ("segment.bytes", "1048576"), ("local.retention.bytes", "1000000")];
    configs.extend_from_slice(more);
    let topic = Topic { name, id: context.create_topic(name, 1, &configs)? };
    let value = name.to_owned() + &".".repeat(VALUE_BYTES - name.len());
    for time in TIMES {
        let batch = Batch::new(A_TIME + time, &[value.as_str(); 10]).encode();
        let answer = context.demand(9, &produce(9, -1, topic, &[(0, batch)]))?;
        if answer.responses[0].partition_responses[0].error_code != 0 {
            return Err(format!("{answer:?}").into());
        }
    }
    Ok(topic)
}

fn alter(context: &mut Context<'_>, step: &str, topic: &str, configs: &[(&str, &str)]) -> Outcome {
    let config =
        |(key, value): &(&str, &str)| AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
    let resource = AlterConfigsResource::default()
        .with_resource_type(TOPIC_RESOURCE)
        .with_resource_name(text(topic))
        .with_configs(configs.iter().map(config).collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    context.ask(step, &mut context.connect()?, 1, &request).map(|_| ())
}

/// Asks ListOffsets in version 11, which has the bytes of version 10.
fn search(context: &Context<'_>, topic: Topic<'_>, time: i64) -> Outcome<Value> {
    let request = list_offsets(topic.name, &[(0, time)]).with_timeout_ms(15_000);
    let answer = context.connect()?.call_like(11, 10, &request)?.response().ok_or("ListOffsets has no answer")?;
    let row = &answer.topics[0].partitions[0];
    Ok(json!({"error": row.error_code, "offset": row.offset, "time": row.timestamp, "epoch": row.leader_epoch}))
}

fn until_offset(context: &Context<'_>, topic: Topic<'_>, time: i64, offset: i64) -> Outcome {
    context.until(&format!("ListOffsets of {time} gives {offset}"), |context| {
        Ok((search(context, topic, time)?["offset"] == offset).then_some(()))
    })
}

fn record_offsets(context: &mut Context<'_>, step: &str, topic: Topic<'_>) -> Outcome {
    for time in [LATEST, EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD] {
        context.record(format!("{step}:{time}"), search(context, topic, time)?);
    }
    Ok(())
}

/// Records the first batch from each offset on. An answer is empty until the store has answered.
fn record_reads(context: &mut Context<'_>, step: &str, topic: Topic<'_>, offsets: &[i64]) -> Outcome {
    for offset in offsets {
        let request = fetch(12, topic, vec![from_offset(0, *offset)]);
        let seen = context.until("a Fetch gives records or an error", |context| {
            let answer = context.demand(12, &request)?;
            let row = &answer.responses[0].partitions[0];
            let batch = records::describe_batch(&mut row.records.clone().unwrap_or_default());
            let batch = batch.map(|batch| json!([batch["base_offset"], batch["count"], batch["crc_is_right"]]));
            let offsets = [row.log_start_offset, row.last_stable_offset, row.high_watermark];
            let is_final = row.error_code != 0 || batch.is_some();
            Ok(is_final.then(|| json!({"error": row.error_code, "offsets": offsets, "batch": batch})))
        })?;
        context.record(format!("{step}:{offset}"), seen);
    }
    Ok(())
}

/// A follower of Milena checks the objects before it deletes its own segments, and uploads them again if they are lost.
fn until_only_in_the_store(context: &Context<'_>, topic: Topic<'_>) -> Outcome {
    let is_old_segment = |path: &PathBuf| {
        let base_offset = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".log")?.parse::<i64>().ok());
        base_offset.is_some_and(|base_offset| base_offset < 30)
    };
    context.until("no replica has a segment below offset 30", |context| {
        let logs = context.cluster.data_dirs().into_iter().map(|dir| dir.join(format!("{}-0", topic.name)));
        Ok((!logs.flat_map(|log| files_below(&log)).any(|path| is_old_segment(&path))).then_some(()))
    })
}

fn until_objects(context: &Context<'_>, topic: Topic<'_>, count: usize) -> Outcome {
    context.until(&format!("the store has {count} segments"), |context| {
        Ok((objects_of(context, topic).len() == count).then_some(()))
    })
}

/// The files of the store that hold batches of this topic. Its values begin with its name.
fn objects_of(context: &Context<'_>, topic: Topic<'_>) -> Vec<PathBuf> {
    let begin = format!("{}...", topic.name);
    let holds_records = |path: &PathBuf| {
        let bytes = fs::read(path).unwrap_or_default();
        bytes.windows(begin.len()).take(100).any(|window| window == begin.as_bytes())
    };
    files_below(&context.cluster.node().path().join("tier")).into_iter().filter(holds_records).collect()
}

/// The brokers remove files and directories meanwhile.
fn files_below(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}
