//! Consumers that read whole partitions, again and again.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{ApiKey, FetchRequest, FetchResponse};
use milena_protocol::control_record::ControlRecordType;
use milena_protocol::record_batch::batches;
use milena_protocol::records::records;

use crate::client::Client;
use crate::cluster::Cluster;
use crate::history::Value;
use crate::produce::{self, PARTITIONS};
use crate::store;

const PAUSE_MS_MAX: u64 = 200;

/// `isolation.level`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Isolation {
    ReadUncommitted,
    ReadCommitted,
}

/// Which records a consumer reads, and where.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Source {
    pub(crate) partition: i32,
    /// `None` for the leader.
    pub(crate) replica: Option<i32>,
    pub(crate) isolation: Isolation,
}

/// A record that was read.
#[derive(Clone, Debug)]
pub(crate) struct Found {
    pub(crate) offset: i64,
    pub(crate) key: String,
    pub(crate) value: Option<String>,
}

/// Follows all partitions until the producers have ended. Now and then, and at the end, it reads them from their beginning.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    let (brokers, history) = (cluster.world.brokers, &cluster.history);
    let mut client = produce::client(brokers);
    let mut positions = vec![0; PARTITIONS as usize];
    loop {
        let is_last = history.lock().producing == 0;
        for partition in 0..PARTITIONS {
            // The high watermark of a new leader may be below what clients have seen, and then it shows no records yet.
            let is_whole = |end, _: &PartitionData| end >= history.lock().end(partition);
            let position = &mut positions[partition as usize];
            let from = if is_last || rand::random_ratio(1, 20) { 0 } else { *position };
            let source = Source { partition, replica: None, isolation: Isolation::ReadUncommitted };
            let records = read(&mut client, source, from, is_whole).await;
            let records: Vec<(i64, Value)> =
                records.iter().map(|found| (found.offset, value(found.value.as_deref().unwrap_or_default()))).collect();
            let mut history = history.lock();
            for (offset, value) in &records {
                history.read(partition, *offset, *value);
                *position = *offset;
            }
            if is_last {
                history.check_whole(partition, &records);
            }
        }
        if is_last {
            return;
        }
        tokio::time::sleep(cluster.world.client_pause(PAUSE_MS_MAX)).await;
    }
}

fn value(text: &str) -> Value {
    let parsed = text.split_once(' ').and_then(|(id, number)| Some((id.parse().ok()?, number.parse().ok()?)));
    parsed.unwrap_or_else(|| panic!("nobody wrote {text:?}"))
}

/// Reads from an offset until there is nothing more, and `is_whole` agrees.
pub(crate) async fn read(
    client: &mut Client,
    source: Source,
    from: i64,
    is_whole: impl Fn(i64, &PartitionData) -> bool,
) -> Vec<Found> {
    let (mut found, mut offset) = (Vec::new(), from);
    loop {
        let row = fetch(client, source, offset).await;
        let before = offset;
        offset = deliver(&row, before, &mut found);

        let may_be_downloading = store::is_used() && offset < row.last_stable_offset;
        if offset == before && !may_be_downloading && is_whole(offset, &row) {
            return found;
        }
    }
}

/// Adds the records that an application gets from the response to a fetch at `from`. Returns the next fetch offset.
pub(crate) fn deliver(row: &PartitionData, from: i64, found: &mut Vec<Found>) -> i64 {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (mut offset, mut aborted) = (from, BTreeSet::new());
    let mut ahead = row.aborted_transactions.clone().unwrap_or_default();
    for batch in batches(row.records.as_deref().unwrap_or_default()) {
        let batch = batch.expect("a whole batch");
        assert!(batch.crc_is_valid(), "a damaged batch at {}@{offset}", row.partition_index);
        let header = batch.header();
        let begun = ahead.extract_if(.., |it| it.first_offset <= header.last_offset());
        aborted.extend(begun.map(|it| it.producer_id.0));
        offset = offset.max(header.next_offset());
        if header.attributes.is_control() {
            let marker = records(batch.record_bytes(), header.records_count).next();
            let marker = marker.and_then(Result::ok).and_then(|record| ControlRecordType::parse(record.key?));
            if marker == Some(ControlRecordType::Abort) {
                aborted.remove(&header.producer_id);
            }
            continue;
        }
        if header.attributes.is_transactional() && aborted.contains(&header.producer_id) {
            continue;
        }
        for record in records(batch.record_bytes(), header.records_count) {
            let record = record.expect("a record");
            let at = header.base_offset + i64::from(record.offset_delta);
            if at >= from {
                found.push(Found {
                    offset: at,
                    key: text(record.key.unwrap_or_default()),
                    value: record.value.map(text),
                });
            }
        }
    }
    offset
}

/// Asks once; `None` without an answer.
pub(crate) async fn try_fetch(client: &mut Client, source: Source, offset: i64) -> Option<PartitionData> {
    let Source { partition, replica, isolation } = source;
    let row = FetchPartition::default()
        .with_partition(partition)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(16 * 1024);
    let topic = FetchTopic::default().with_topic(client.topic_name()).with_partitions(vec![row]);
    let request = FetchRequest::default()
        .with_isolation_level(i8::from(isolation == Isolation::ReadCommitted))
        .with_max_wait_ms(100)
        .with_min_bytes(1)
        .with_max_bytes(1024 * 1024)
        .with_topics(vec![topic]);
    let answer: FetchResponse = match replica {
        Some(broker) => client.call(broker, ApiKey::Fetch, 11, &request).await.ok()?,
        None => client.call_leader(partition, ApiKey::Fetch, 11, &request).await?,
    };
    Some(answer.responses.into_iter().flat_map(|topic| topic.partitions).next().expect("an answer names the partition"))
}

/// Asks until it is served.
pub(crate) async fn fetch(client: &mut Client, source: Source, offset: i64) -> PartitionData {
    let partition = source.partition;
    loop {
        let Some(row) = try_fetch(client, source, offset).await else { continue };
        match ResponseError::try_from_code(row.error_code) {
            None => return row,
            Some(error)
                if error.is_retriable()
                    || (error == ResponseError::UnknownServerError && store::has_failed_lately()) =>
            {
                tracing::info!("partition {partition}: {error}");
                client.sent_away().await;
            }
            Some(error) => panic!("a consumer at {partition}@{offset} is refused: {error}"),
        }
    }
}
