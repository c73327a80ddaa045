//! Log dirs that an earlier version wrote are read whole. `tests/data/format-1` says what is in them.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    ApiKey, DescribeConfigsRequest, DescribeConfigsResponse, FetchRequest, FetchResponse, GroupId, OffsetFetchRequest,
    OffsetFetchResponse,
};
use kafka_protocol::protocol::StrBytes;
use milena_protocol::compression::decompress;
use milena_protocol::record_batch::batches;
use milena_protocol::records::records;
use milena_test_nodes::until;

use super::node::Node;
use crate::client::{Client, topic_name};

/// Offset, key and value.
pub(super) type Row = (i64, String, Option<String>);

/// All records from `offset` on, and the first offsets of the aborted transactions among them; an error code if it is refused.
pub(super) fn read(
    client: &mut Client,
    topic: &str,
    partition: i32,
    mut offset: i64,
) -> Result<(Vec<Row>, Vec<i64>), i16> {
    let (mut rows, mut aborted) = (Vec::new(), Vec::new());
    // Each answer ends with a segment.
    while let Some(next) = read_on(client, topic, partition, offset, &mut rows, &mut aborted)? {
        offset = next;
    }
    Ok((rows, aborted))
}

/// Answers where to read on; `None` at the end.
fn read_on(
    client: &mut Client,
    topic: &str,
    partition: i32,
    offset: i64,
    rows: &mut Vec<Row>,
    aborted: &mut Vec<i64>,
) -> Result<Option<i64>, i16> {
    let wanted =
        FetchPartition::default().with_partition(partition).with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
    let request = FetchRequest::default().with_max_bytes(1 << 20).with_isolation_level(1);
    let topic = FetchTopic::default().with_topic(topic_name(topic)).with_partitions(vec![wanted]);
    client.send(ApiKey::Fetch, 12, &request.with_topics(vec![topic]));
    let response: FetchResponse = client.receive(ApiKey::Fetch, 12);
    let found = &response.responses[0].partitions[0];
    if found.error_code != 0 {
        return Err(found.error_code);
    }
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let mut next = None;
    for batch in batches(found.records.as_deref().unwrap_or_default()) {
        let batch = batch.unwrap();
        let header = batch.header();
        next = Some(header.next_offset());
        if header.attributes.is_control() {
            continue;
        }
        let bytes = decompress(header.attributes.codec().unwrap(), batch.record_bytes(), 1 << 20).unwrap();
        for record in records(&bytes, header.records_count) {
            let record = record.unwrap();
            let at = header.base_offset + i64::from(record.offset_delta);
            // A batch comes whole.
            if at >= offset {
                rows.push((at, text(record.key.unwrap()), record.value.map(text)));
            }
        }
    }
    aborted.extend(found.aborted_transactions.iter().flatten().map(|aborted| aborted.first_offset));
    Ok(next)
}

/// Topic, partition, offset and metadata of what a group has committed.
pub(super) type Committed = (String, i32, i64, String);

fn committed(client: &mut Client, group: &str) -> Vec<Committed> {
    until("the coordinator is loaded", || try_committed(client, group))
}

/// `None` while another broker has the coordinator, or nobody, or it is being loaded.
pub(super) fn try_committed(client: &mut Client, group: &str) -> Option<Vec<Committed>> {
    let group = GroupId(StrBytes::from_string(group.to_owned()));
    client.send(ApiKey::OffsetFetch, 7, &OffsetFetchRequest::default().with_group_id(group).with_topics(None));
    let response: OffsetFetchResponse = client.receive(ApiKey::OffsetFetch, 7);
    match response.error_code {
        0 => {}
        14..=16 => return None,
        other => panic!("error {other}"),
    }
    let mut rows = Vec::new();
    for topic in &response.topics {
        for row in &topic.partitions {
            let metadata = row.metadata.as_deref().unwrap_or_default().to_owned();
            rows.push((topic.name.to_string(), row.partition_index, row.committed_offset, metadata));
        }
    }
    rows.sort();
    Some(rows)
}

fn config(client: &mut Client, kind: i8, name: &str, key: &str) -> Option<String> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(StrBytes::from_string(name.to_owned()))
        .with_configuration_keys(Some(vec![StrBytes::from_string(key.to_owned())]));
    client.send(ApiKey::DescribeConfigs, 4, &DescribeConfigsRequest::default().with_resources(vec![resource]));
    let response: DescribeConfigsResponse = client.receive(ApiKey::DescribeConfigs, 4);
    response.results[0].configs[0].value.as_deref().map(str::to_owned)
}

/// Puts a log dir of `tests/data` where there is none yet.
pub(super) fn unpack(archive: &str, log_dir: &Path) {
    let data = format!("{}/tests/data/{archive}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    std::fs::create_dir(log_dir).unwrap();
    let unpacked = Command::new("tar").args(["-xzf", &data, "-C"]).arg(log_dir).status().unwrap();
    assert!(unpacked.success());
}

fn check(archive: &str, log_start_of_lz4: i64) {
    let mut node = Node::new(1);
    // Committed offsets are kept for a week otherwise, and the archives are older.
    node.overrides.push("offsets.retention.minutes=2147483647");
    unpack(&format!("format-1/{archive}"), &node.log_dirs[0]);

    let broker = node.start();
    assert!(!broker.said.contains("ERROR"), "{}", broker.said);
    let mut client = broker.connect();
    assert_eq!(client.milena_version(), 9);
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let topic = format!("codec-{codec}");
        let start = if codec == "lz4" { log_start_of_lz4 } else { 0 };
        let (rows, _) = read(&mut client, &topic, 0, start).unwrap();
        let expected = (start..20).map(|i| (i, format!("key-{i}"), Some(format!("value-{i} ").repeat(5))));
        assert_eq!(rows, expected.collect::<Vec<_>>(), "{topic}");
        if start > 0 {
            assert_eq!(read(&mut client, &topic, 0, start - 1), Err(1), "the records below the log start are deleted");
        }
    }
    for partition in [0, 1] {
        let (rows, aborted) = read(&mut client, "transactions", partition, 0).unwrap();
        let keys: Vec<_> = rows.iter().map(|(_, key, _)| key.clone()).collect();
        let outcomes = ["committed", "aborted", "committed-too"];
        let expected = outcomes.iter().flat_map(|outcome| [0, 2].map(|i| format!("{outcome}-{}", i + partition)));
        assert_eq!(keys, expected.collect::<Vec<_>>());
        assert_eq!(aborted, [rows[2].0]);
    }
    // A cleaning may have passed since, so only what a consumer ends up with is certain.
    let (rows, _) = read(&mut client, "compacted", 0, 0).unwrap();
    let mut table: BTreeMap<String, Option<String>> = rows.into_iter().map(|(_, key, value)| (key, value)).collect();
    table.retain(|_, value| value.is_some());
    let mut expected: BTreeMap<_, _> = (1..10).map(|i| (format!("key-{i}"), Some("round-2".to_owned()))).collect();
    expected.insert("last".to_owned(), Some("one".to_owned()));
    assert_eq!(table, expected);

    let row = |topic: &str, offset, metadata: &str| (topic.to_owned(), 0, offset, metadata.to_owned());
    assert_eq!(committed(&mut client, "readers"), [row("codec-none", 5, "five"), row("codec-zstd", 20, "")]);
    assert_eq!(committed(&mut client, "in-a-transaction"), [row("codec-gzip", 7, "")]);
    assert_eq!(config(&mut client, 2, "codec-none", "flush.messages").as_deref(), Some("1"));
    assert_eq!(config(&mut client, 2, "compacted", "max.message.bytes").as_deref(), Some("123456"));
    assert_eq!(config(&mut client, 4, "1", "log.retention.ms").as_deref(), Some("777000000"));
    assert_eq!(read(&mut client, "deleted", 0, 0), Err(3));
    broker.end("TERM");
}

#[test]
fn a_stopped_broker_of_format_1_is_read_whole() {
    check("clean", 3);
}

/// The log start of a DeleteRecords is written once a minute, as in Kafka: the kill came before.
#[test]
fn a_killed_broker_of_format_1_is_read_whole() {
    check("killed", 0);
}
