use milena_metadata::{
    ConfigResourceType, Record,
    record::{ConfigRecord, FeatureLevelRecord, TopicRecord},
};
use milena_protocol::{control_record::ControlRecordType, records::BatchBuilder};
use uuid::Uuid;

use super::*;

const BEGIN: &[u8] = &[1, 23, 0, 0];
const END: &[u8] = &[1, 24, 0, 0];
const ABORT: &[u8] = &[1, 25, 0, 0];

fn batch(offset: i64, values: &[&[u8]]) -> Vec<u8> {
    let mut batch = BatchBuilder::new().base_offset(offset).leader_epoch(1);
    for value in values {
        batch.append(0, None, Some(value), []);
    }
    batch.build().unwrap().into()
}

fn level(feature_level: i16) -> Vec<u8> {
    Record::FeatureLevel(FeatureLevelRecord { name: "metadata.version".into(), feature_level }).encode()
}

fn topic(name: &str) -> Vec<u8> {
    Record::Topic(TopicRecord { name: name.into(), topic_id: Uuid::from_u128(name.as_bytes()[0].into()) }).encode()
}

/// A log that ends at offset 1.
fn begun() -> Committed {
    let mut log = Committed::new(Purpose::JoinedBroker);
    assert_eq!((log.image(), log.append(&batch(0, &[&level(21)]), 1)), (Ok(None), Ok(false)));
    log
}

/// The offset and the topics of the image.
fn shown(log: &Committed) -> Option<(i64, String)> {
    log.image().unwrap().map(|image| (image.offset, image.topics.iter().map(|topic| &*topic.name).collect()))
}

#[test]
fn only_batches_below_the_high_watermark_count() {
    let (mut log, fetched) = (begun(), [batch(1, &[&topic("a")]), batch(2, &[&topic("b")])].concat());
    assert_eq!((log.append(&fetched, -1), shown(&log)), (Ok(true), Some((0, String::new()))));
    assert_eq!((log.append(&fetched, 2), shown(&log)), (Ok(true), Some((1, "a".into()))));
    // The next leader has replaced the uncommitted batch.
    assert_eq!((log.append(&batch(2, &[&topic("c")]), 3), shown(&log)), (Ok(false), Some((2, "ac".into()))));
}

#[test]
fn nothing_is_published_inside_a_transaction() {
    for (end, topics) in [(END, "a"), (ABORT, "")] {
        let mut log = begun();
        assert_eq!((log.append(&batch(1, &[BEGIN, &topic("a")]), 9), shown(&log)), (Ok(false), None));
        assert_eq!((log.append(&batch(3, &[end]), 9), shown(&log)), (Ok(false), Some((3, topics.into()))));
    }
}

#[test]
fn a_gap_a_changed_byte_and_an_unknown_record_end_the_replay() {
    let mut changed = batch(1, &[&topic("a")]);
    *changed.last_mut().unwrap() ^= 1;
    for (fetched, part) in
        [(batch(2, &[&topic("a")]), "expected"), (changed, "checksum"), (batch(1, &[&[1, 99, 0, 0]]), "cannot read")]
    {
        let error = begun().append(&fetched, 9).unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn a_snapshot_arrives_in_pieces_of_any_size_and_counts_only_whole() {
    let mut footer = BatchBuilder::new().base_offset(2).control(true);
    footer.append(0, Some(&ControlRecordType::SnapshotFooter.key()), Some(&[0, 0, 0]), []);
    let bytes = [batch(0, &[&level(21), &topic("a")]), footer.build().unwrap().into()].concat();
    let read = |bytes: &[u8], size| {
        let mut snapshot = Snapshot::new(Purpose::JoinedBroker, 50, 3);
        bytes.chunks(size).try_for_each(|piece| snapshot.append(piece)).and_then(|()| snapshot.finish())
    };
    for size in 1..bytes.len() {
        assert_eq!(shown(&read(&bytes, size).unwrap()), Some((49, "a".into())));
        assert!(read(&bytes[..size], size).is_err());
    }
}

/// Milena would apply them, and stop asking for certificates where Kafka's brokers still do.
#[test]
fn the_image_lacks_the_configs_that_kafka_ignores() {
    let config = |kind: ConfigResourceType, name: &str| {
        let (resource_type, resource_name, value) = (kind.id(), "1".into(), Some("0".into()));
        Record::Config(ConfigRecord { resource_type, resource_name, name: name.into(), value }).encode()
    };
    let configs = [
        config(ConfigResourceType::Broker, "listener.name.ssl.ssl.client.auth"),
        config(ConfigResourceType::Topic, "message.timestamp.difference.max.ms"),
        config(ConfigResourceType::Topic, "retention.ms"),
    ];
    let counts =
        |log: &Committed| log.image().unwrap().map(|it| (it.configs.broker(1).len(), it.configs.topic("1").len()));

    let mut log = begun();
    log.append(&batch(1, &configs.each_ref().map(Vec::as_slice)), 9).unwrap();
    assert_eq!(counts(&log), Some((0, 2)));
    log.append(&batch(4, &[&level(22)]), 9).unwrap();
    assert_eq!(counts(&log), Some((0, 1)), "Kafka 4 has removed a key");
}

/// One such record stopped all joined brokers, and `milena storage release` failed for the same reason.
#[test]
fn a_broker_skips_only_unknown_quotas_and_a_release_all_that_it_does_not_check() {
    let quota = |entity: &[u8; 4], key: &[u8]| {
        [&[1, 14, 0, 2, 5], &entity[..], &[0, 0, key.len() as u8 + 1], key, &[0; 10]].concat()
    };
    let is_read = |record: &[u8]| {
        [Purpose::JoinedBroker, Purpose::Release].map(|purpose| {
            let mut log = Committed::new(purpose);
            let appended = log.append(&batch(0, &[&level(21), record, &topic("a")]), 9);
            appended.is_ok() && shown(&log) == Some((2, "a".into()))
        })
    };

    assert_eq!(is_read(&quota(b"user", b"later_rate")), [true, true]);
    assert_eq!(is_read(&quota(b"rack", b"producer_byte_rate")), [true, true]);
    assert_eq!(is_read(&[1, 99, 0, 0]), [false, true], "an unknown type");
    assert_eq!(is_read(&[1, 18, 9, 0]), [false, true], "an ACL of a later version");
    assert_eq!(is_read(&[1, 5, 9, 0]), [false, false], "a partition change of a later version");
}
