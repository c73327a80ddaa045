//! The loads on connections and logs. Each function sets up one size, and adds its clients to the load.

use std::{future::pending, rc::Rc, time::Duration};

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, FetchRequest, FetchResponse, ProduceRequest,
    alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
};
use milena_metadata::image::ConfigResourceType;
use milena_protocol::{Codec, Level, compression::compress};
use rand::{Rng, SeedableRng, rngs::SmallRng};
use tokio::time::sleep;
use uuid::Uuid;

use super::{
    link::{Frame, Link, Security, tls_connector},
    meter::Load,
    site::Site,
};
use crate::{
    Outcome,
    raw::{
        Batch,
        requests::{Topic, fetch, from_offset, list_offsets, metadata, produce},
        topic_name,
    },
    scenarios::produce::now_ms,
};

/// The last versions of Produce and Fetch that name their topics.
pub(super) const PRODUCE: i16 = 12;
const FETCH: i16 = 12;

const BATCH_HEADER_BYTES: usize = 61;
const DAY_MS: i64 = 86_400_000;
/// Uncompressed size of the records that one round of compaction reads.
const COMPACTED_KILOBYTES: usize = 9000;

/// While `size` connections are open, a client connects, sends one request and disconnects.
pub(super) async fn connections(site: &Site, size: usize, load: &mut Load, security: Security) -> Outcome {
    let (address, tls) = match security {
        Security::Plain => (site.address(), None),
        Security::Tls => (site.tls_address()?, Some(tls_connector()?)),
    };
    let mut idle = Vec::new();
    for _ in 0..size {
        idle.push(Link::open(address, tls.as_ref()).await?);
    }
    load.background(async move {
        let _idle = idle;
        pending().await
    });
    for tls in [tls.clone(), tls] {
        load.client(1.0, async move || Link::open(address, tls.as_ref()).await?.close().await);
    }
    Ok(())
}

/// Each producer sends one record at a time to the same partition, which has a replica on each node.
pub(super) async fn producers(site: &Site, size: usize, load: &mut Load) -> Outcome {
    site.placed_topic(&site.name(), 1, site.pids().len())?;
    repeat(site, size, load, 1.0, &write(&site.name(), 1, &one_record())?).await
}

/// The same on a partition with three replicas, of which only the leader is in sync.
///
/// Stopping two of three nodes would end the quorum. So the followers are added later, and a throttle keeps them behind.
pub(super) async fn producers_with_shrunk_isr(site: &Site, size: usize, load: &mut Load) -> Outcome {
    let (topic, mut link) = (site.name(), site.link().await?);
    site.placed_topic(&topic, 1, 1)?;
    site.configure(ConfigResourceType::Broker, "1", "leader.replication.throttled.rate", "1").await?;
    site.configure(ConfigResourceType::Topic, &topic, "leader.replication.throttled.replicas", "*").await?;
    let filler = write(&topic, 1, &Batch::new(now_ms(), &[&"x".repeat(500_000)]).encode())?;
    for _ in 0..40 {
        link.call(&filler).await?;
    }

    let row = ReassignablePartition::default().with_replicas(Some([1, 2, 3].map(Into::into).to_vec()));
    let rows = ReassignableTopic::default().with_name(topic_name(&topic)).with_partitions(vec![row]);
    link.ask(0, &AlterPartitionReassignmentsRequest::default().with_topics(vec![rows])).await?;
    let describe = Frame::new(12, &metadata(&[&topic]))?;
    while link.call(&describe).await?.topics[0].partitions[0].replica_nodes.len() < 3 {
        sleep(Duration::from_millis(10)).await;
    }
    load.background(async move {
        while link.call(&describe).await?.topics[0].partitions[0].isr_nodes.len() == 1 {
            sleep(Duration::from_millis(250)).await;
        }
        Err("a throttled follower has joined the ISR".into())
    });
    repeat(site, size, load, 1.0, &write(&topic, 1, &one_record())?).await
}

/// All consumers wait at the end of one partition, and then one record arrives.
pub(super) async fn consumers(site: &Site, size: usize, load: &mut Load) -> Outcome {
    let (topic, mut producer, mut consumers) = (site.topic(&[])?, site.link().await?, Vec::new());
    for _ in 0..size {
        consumers.push(site.link().await?);
    }
    let (record, mut offset) = (write(&topic, 1, &one_record())?, 0);
    load.client(size as f64, async move || {
        let poll = Frame::new(FETCH, &read(&topic, offset, 1 << 20).with_max_wait_ms(30_000))?;
        for consumer in &mut consumers {
            consumer.send(&poll).await?;
        }
        producer.call(&record).await?;
        for consumer in &mut consumers {
            expect_records(&consumer.receive(FETCH).await?, 1)?;
        }
        offset += 1;
        Ok(())
    });
    Ok(())
}

/// One producer sends a record for each of `size` partitions in a request.
pub(super) async fn produce_partitions(site: &Site, size: usize, load: &mut Load) -> Outcome {
    let (topic, record) = (site.wide_topic(size)?, one_record());
    load.writes(size * record.len() * site.pids().len());
    repeat(site, 1, load, size as f64, &write(&topic, size, &record)?).await
}

/// One consumer without a fetch session gets a record from each of `size` partitions in a request.
pub(super) async fn fetch_partitions(site: &Site, size: usize, load: &mut Load) -> Outcome {
    let (topic, record, mut link) = (site.wide_topic(size)?, one_record(), site.link().await?);
    let written = link.call(&write(&topic, size, &record)?).await?;
    let rows = written.responses[0].partition_responses.iter().map(|row| from_offset(row.index, row.base_offset));
    let request = Frame::new(FETCH, &fetch(FETCH, by_name(&topic), rows.collect()))?;
    load.client(size as f64, async move || expect_records(&link.call(&request).await?, size));
    Ok(())
}

/// Two producers send batches of `size` KB to a topic with this `compression.type`.
pub(super) async fn batches(site: &Site, size: usize, load: &mut Load, sent: Codec, stored: &str) -> Outcome {
    let topic = site.topic(&[("compression.type", stored)])?;
    let batch = compressed(json_batch(size), sent)?;
    load.writes(batch.len());
    repeat(site, 2, load, size as f64 / 1e3, &write(&topic, 1, &batch)?).await
}

/// Each step fills a segment with batches of `size` KB, rolls it, and waits for the cleaner. Filling does not count.
///
/// Every second record has the same key, so the cleaner rewrites each batch. The other keys replace those of the step before.
pub(super) async fn compaction(site: &Site, size: usize, load: &mut Load, codec: Codec) -> Outcome {
    let configs = [("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.01"), ("segment.ms", "60000")];
    let (topic, mut link, mut batch) = (site.topic(&configs)?, site.link().await?, json_batch(size));
    let mut frames = Vec::new();
    for number in 0..COMPACTED_KILOBYTES.div_ceil(size) {
        for (index, record) in batch.records.iter_mut().enumerate() {
            record.key = Some(if index % 2 == 0 { format!("{number}-{index}").into() } else { b"same".into() });
        }
        frames.push(write(&topic, 1, &compressed(batch.clone(), codec)?)?);
    }

    // A marker's timestamp rolls the segment. It is the first record of the next one, until the cleaner removes it.
    let (mut time, marked) = (batch.max_timestamp, topic.clone());
    let mut roll = async move |link: &mut Link| -> Outcome<i64> {
        time += 61_000;
        let marker = write(&marked, 1, &Batch::new(time, &["marker"]).keyed("same").encode())?;
        Ok(link.call(&marker).await?.responses[0].partition_responses[0].base_offset)
    };
    let (mut marker, meter, pids) = (roll(&mut link).await?, Rc::clone(&load.meter), site.pids());
    load.client((frames.len() * size) as f64 / 1e3, async move || {
        let fill = async {
            for frame in &frames {
                link.call(frame).await?;
            }
            Ok(())
        };
        meter.exclude(&pids, fill).await?;

        let (next_marker, probe) = (roll(&mut link).await?, Frame::new(FETCH, &read(&topic, marker, 1))?);
        while first_offset(&link.call(&probe).await?).is_none_or(|offset| offset == marker) {
            sleep(Duration::from_millis(40)).await;
        }
        marker = next_marker;
        Ok(())
    });
    Ok(())
}

/// ListOffsets finds the first record of each quarter of a batch of `size` KB, by its timestamp.
pub(super) async fn search(site: &Site, size: usize, load: &mut Load, codec: Codec) -> Outcome {
    let (topic, mut link, batch) = (site.topic(&[])?, site.link().await?, json_batch(size));
    let mut searches = Vec::new();
    for offset in (0..4).map(|quarter| i64::from(batch.count) * quarter / 4) {
        searches.push((offset, Frame::new(7, &list_offsets(&topic, &[(0, batch.base_timestamp + offset)]))?));
    }
    link.call(&write(&topic, 1, &compressed(batch, codec)?)?).await?;
    load.client((searches.len() * size) as f64 / 1e3, async move || {
        for (expected, search) in &searches {
            let found = link.call(search).await?.topics[0].partitions[0].offset;
            if found != *expected {
                return Err(format!("the search found offset {found} instead of {expected}").into());
            }
        }
        Ok(())
    });
    Ok(())
}

/// Adds clients that send the same request again and again.
async fn repeat(site: &Site, clients: usize, load: &mut Load, units: f64, frame: &Frame<ProduceRequest>) -> Outcome {
    for _ in 0..clients {
        let (mut link, frame) = (site.link().await?, frame.clone());
        load.client(units, async move || link.call(&frame).await.map(drop));
    }
    Ok(())
}

pub(super) fn by_name(name: &str) -> Topic<'_> {
    Topic { name, id: Uuid::nil() }
}

/// Produce with `acks=all`, and the same batch for the first `partitions`.
pub(super) fn write(topic: &str, partitions: usize, batch: &Bytes) -> Outcome<Frame<ProduceRequest>> {
    let batches: Vec<_> = (0..partitions as i32).map(|index| (index, batch.clone())).collect();
    Frame::new(PRODUCE, &produce(PRODUCE, -1, by_name(topic), &batches))
}

/// Fetch from partition 0.
fn read(topic: &str, offset: i64, bytes_max: i32) -> FetchRequest {
    fetch(FETCH, by_name(topic), vec![from_offset(0, offset).with_partition_max_bytes(bytes_max)])
}

fn record_sets(response: &FetchResponse) -> impl Iterator<Item = &Bytes> {
    let rows = response.responses.iter().flat_map(|topic| &topic.partitions);
    rows.filter_map(|row| row.records.as_ref()).filter(|records| records.len() >= BATCH_HEADER_BYTES)
}

fn first_offset(response: &FetchResponse) -> Option<i64> {
    record_sets(response).next().map(|records| records.clone().get_i64())
}

fn expect_records(response: &FetchResponse, partitions: usize) -> Outcome {
    match record_sets(response).count() {
        count if count == partitions => Ok(()),
        count => Err(format!("a Fetch got records of {count} partitions instead of {partitions}").into()),
    }
}

/// A batch with one record of 1 KB.
pub(super) fn one_record() -> Bytes {
    Batch::new(now_ms(), &[&"x".repeat(1000)]).encode()
}

/// A batch of yesterday, with JSON records of 200 bytes.
fn json_batch(kilobytes: usize) -> Batch {
    let mut random = SmallRng::seed_from_u64(0);
    let mut value = || {
        let (id, user, cents): (u64, u16, u16) = random.random();
        let event = ["view", "cart", "sale"][usize::from(cents) % 3];
        format!(
            r#"{{"id":"{id:016x}","user":"user-{user:05}","event":"{event}","cents":"{cents:05}","currency":"EUR","page":"/catalog/items/{:04}","agent":"Mozilla/5.0 (X11; Linux x86_64) Firefox/128.0","ok":true}}"#,
            id % 10_000
        )
    };
    let values: Vec<_> = (0..kilobytes * 5).map(|_| value()).collect();
    Batch::new(now_ms() - DAY_MS, &values.iter().map(String::as_str).collect::<Vec<_>>())
}

fn compressed(mut batch: Batch, codec: Codec) -> Outcome<Bytes> {
    batch.attributes = codec.id().into();
    Ok(batch.encode_around(&compress(codec, Level::DEFAULT, &batch.encode()[BATCH_HEADER_BYTES..])?))
}
