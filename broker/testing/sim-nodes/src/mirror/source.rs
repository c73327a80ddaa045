//! What happens only at a mirror's source: old formats, deleted records, an unclean election, and a last producer.
//!
//! All of it runs at the site of the source.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::{ApiKey, DeleteRecordsRequest, DeleteRecordsResponse};
use milena_metadata::ConfigResourceType;
use milena_metadata::mirror::MirrorState;
use milena_mirror::api::Change;
use milena_protocol::compression::Codec;
use milena_protocol::legacy::{Magic, MessageSetBuilder};
use milena_protocol::records::BatchBuilder;
use tokio::time::sleep;

use super::commands::{ASK_AGAIN, Commands};
use super::pair::Pair;
use crate::client::Client;
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::configs::alter_resource;
use crate::operator::elect_uncleanly;
use crate::produce::{self, Acks};
use crate::world::{Kind, up_to};
use crate::{past, process, recreation, tiering, transactions};

/// Retention and DeleteRecords move the start of this topic. It is the one that is tiered.
pub(crate) const AGING: &str = "aging";
/// This topic keeps all records. It may begin with old formats, and it takes the last records.
pub(super) const PLAIN: &str = "plain";
const DIVERGING: &str = "diverging";
const AGING_CONFIGS: [(&str, &str); 2] = [("retention.ms", "12000"), ("segment.ms", "2000")];
const PLAIN_CONFIGS: [(&str, &str); 1] = [("retention.ms", "-1")];
const BATCH_RECORDS: i64 = 3;
/// DeleteRecords leaves at most so many records, which are those of some seconds.
const KEPT_MAX: i64 = 60;
const PAUSE_MS_MAX: u64 = 200;
const LAST_WRITES_MAX: Duration = Duration::from_secs(6);
/// `delete.retention.ms` is shorter than the patience of the checks by this much. That leaves 5 s in a quick world.
const TOMBSTONE_MARGIN: Duration = Duration::from_secs(15);

/// Creates the topics that need more than their clients give them.
pub(super) async fn prepare(pair: &Pair) {
    let (source, brokers) = (&pair.source, pair.source.world.brokers);
    if pair.has(Kind::OldLogs) {
        past::prepare(source).await;
    }
    if pair.has(Kind::OldFormats) {
        past::install(source, (PLAIN, 1), &PLAIN_CONFIGS, old_formats).await;
    }
    Client::new(brokers, PLAIN).create_topic(1, &PLAIN_CONFIGS).await;
    Client::new(brokers, AGING).create_topic(1, &AGING_CONFIGS).await;
    if pair.has(Kind::Tiering) {
        tiering::switch_on(Arc::clone(source), AGING).await;
    }

    if pair.has(Kind::Compaction) {
        let mut client = Client::new(brokers, transactions::TOPIC);
        client.create_topic(transactions::PARTITIONS, &transactions::CONFIGS).await;
        shorten_tombstones(pair, &mut client).await;
        pair.observer.lock().has_short_tombstones = true;
    }
}

/// Writes until the trouble is over. At times it deletes the older records, up to any offset within a batch.
pub(super) async fn age(source: Arc<Cluster>) {
    let mut client = Client::new(source.world.brokers, AGING);
    while !source.trouble_left().is_zero() {
        let end = write(&mut client).await;
        sleep(LOOK_AGAIN + source.world.client_pause(PAUSE_MS_MAX)).await;
        if rand::random_ratio(1, 6) {
            delete_below(&mut client, (end - rand::random_range(0..KEPT_MAX)).max(0)).await;
        }
    }
}

/// Sends DeleteRecords for the first partition, once.
pub(super) async fn delete_below(client: &mut Client, offset: i64) {
    let row = DeleteRecordsPartition::default().with_offset(offset);
    let topic = DeleteRecordsTopic::default().with_name(client.topic_name()).with_partitions(vec![row]);
    let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(2_000);
    let answer: Option<DeleteRecordsResponse> = client.call_leader(0, ApiKey::DeleteRecords, 2, &request).await;
    tracing::info!("records are deleted: {:?}", answer.map(|it| it.topics));
}

/// Gives the client's topic a `delete.retention.ms` within which a new copy catches up, unless something breaks.
pub(super) async fn shorten_tombstones(pair: &Pair, client: &mut Client) {
    let (lifetime_ms, name) =
        (pair.patience().saturating_sub(TOMBSTONE_MARGIN).as_millis().to_string(), client.topic_name());
    while !alter_resource(client, 1, (ConfigResourceType::Topic, &name), &["delete.retention.ms"], Some(&lifetime_ms))
        .await
    {
        sleep(LOOK_AGAIN).await;
    }
}

/// Writes for some seconds. Returns the end of the acknowledged records.
pub(super) async fn write_last(source: &Cluster) -> i64 {
    let (mut client, until) = (Client::new(source.world.brokers, PLAIN), process::now() + up_to(LAST_WRITES_MAX));
    loop {
        let end = write(&mut client).await;
        if process::now() >= until {
            return end;
        }
        sleep(source.world.client_pause(PAUSE_MS_MAX)).await;
    }
}

/// An unclean election takes a batch that the copy has, and other batches take its offsets. The topic must fail, also after
/// `Resume`. Then the source deletes it. Nothing else may break meanwhile.
pub(super) async fn diverge(pair: &Pair, commands: &mut Commands) {
    pair.begin("an unclean election at the source");
    let source = &pair.source;
    let mut client = Client::new(source.world.brokers, DIVERGING);
    client.create_topic_on(1, &[1, 2], &[("min.insync.replicas", "1")]).await;
    write(&mut client).await;
    let id = source.image().and_then(|image| Some(image.topics.by_name(DIVERGING)?.id)).expect("it has a record");

    let second = source.stop(2).await;
    let end = write(&mut client).await;
    let copied = || pair.observer.lock().end(DIVERGING, 0);
    while copied() < end {
        sleep(LOOK_AGAIN).await;
    }
    // A paused copy never sees the shorter log.
    let is_paused: bool = rand::random();
    if is_paused {
        commands.insist(DIVERGING, Change::Pause).await;
    }

    let first = source.stop(1).await;
    pair.observer.lock().diverged = Some(id);
    drop(second);
    while source.replica(2, DIVERGING, 0).is_none_or(|replica| replica.leader_epoch().is_none()) {
        elect_uncleanly(&mut client, DIVERGING, 0).await;
        sleep(ASK_AGAIN).await;
    }
    while write(&mut client).await <= end {}
    drop(first);

    pair.begin("the diverged topic fails");
    for resumes in [is_paused, true] {
        if resumes {
            commands.insist(DIVERGING, Change::Resume).await;
        }
        let give_up = process::now() + pair.patience() * 2;
        loop {
            sleep(ASK_AGAIN).await;
            let (state, now) = (pair.state(DIVERGING), copied());
            assert!(
                now == end && process::now() < give_up,
                "the source of {DIVERGING} has diverged below {end}, and the copy is {state:?} with the end {now}"
            );
            if state == Some(MirrorState::Failed) {
                break;
            }
        }
    }
    recreation::delete(source, &mut client, id).await;
    pair.until_whole().await;
}

/// Writes one batch to the first partition, and returns the offset after it.
async fn write(client: &mut Client) -> i64 {
    let mut batch = BatchBuilder::new();
    for _ in 0..BATCH_RECORDS {
        batch.append(process::wall_clock_ms(), None, Some(&rand::random::<[u8; 8]>()[..]), []);
    }
    let batch = batch.build().expect("nothing is compressed").freeze();
    let offset = produce::append(client, 0, Acks::All, None, batch).await.expect("a valid batch");
    offset.expect("a batch without a producer is no duplicate") + BATCH_RECORDS
}

/// One segment with messages of both formats, plain and compressed.
fn old_formats() -> Vec<(i64, Vec<u8>)> {
    let (mut segment, mut offset) = (Vec::new(), 0);
    for magic in [Magic::V0, Magic::V0, Magic::V1, Magic::V1] {
        let codec = if rand::random() { Codec::Gzip } else { Codec::None };
        let mut set = MessageSetBuilder::new(magic).compression(codec);
        for _ in 0..BATCH_RECORDS {
            set.append(offset, process::wall_clock_ms(), None, Some(&rand::random::<[u8; 8]>()[..]));
            offset += 1;
        }
        segment.extend(set.build().expect("gzip takes any bytes"));
    }
    vec![(0, segment)]
}
