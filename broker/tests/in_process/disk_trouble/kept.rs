//! The kept logs of deleted topics, across restarts and on a full disk.

use milena_protocol::TopicPartition;
use milena_storage::kept::KeptLog;
use milena_storage::{Descriptors, LogDir};

use super::*;

fn has_segment_in(disks: &Disks, suffix: &str) -> bool {
    let segment = format!("{suffix}/00000000000000000000.log");
    disks.logs.files().iter().any(|(path, bytes)| path.to_string_lossy().ends_with(&segment) && !bytes.is_empty())
}

/// A broker with one record in the topic `t`.
fn with_record(disks: &Disks, value: &[u8]) -> (InProcess, uuid::Uuid) {
    let broker = start(disks, "/one");
    let mut client = broker.connect();
    client.create_topic("t", 1, &[("retention.ms", "-1")]);
    assert_eq!(client.produce("t", 0, value), (0, 0));
    let topic_id = broker.node().image().topics.by_name("t").unwrap().id;
    (broker, topic_id)
}

#[test]
fn a_kept_log_is_intact_after_a_restart_and_goes_before_a_write_fails() {
    let disks = Disks::new(21);
    let (broker, topic_id) = with_record(&disks, &[1; 10_000]);
    assert_eq!(broker.connect().delete_topic("t"), 0);
    broker.stop();

    let broker = start(&disks, "/one");
    let kept = broker.node().replicas.kept_logs(topic_id);
    assert_eq!(kept.iter().map(|it| (it.is_intact, it.log_end_offset)).collect::<Vec<_>>(), [(true, Some(1))]);

    let mut client = broker.connect();
    client.create_topic("t", 1, &[]);
    disks.logs.limit_free_space(Some(1000));
    assert_eq!(client.produce("t", 0, &[2; 5000]), (0, 0));
    assert!(!has_segment_in(&disks, "-delete"));
    until_equal(&true, || broker.node().image().deleted.is_empty());
    broker.stop();
}

/// The metadata is restored from a backup that was made before the topic was deleted.
#[test]
fn a_kept_log_that_the_metadata_does_not_list_is_quarantined_and_no_empty_log_replaces_it() {
    let disks = Disks::new(22);
    let (broker, topic_id) = with_record(&disks, b"last copy");
    broker.stop();
    let dir = LogDir::open(Arc::new(disks.clone()), Descriptors::new(2, 500), Path::new("/one")).unwrap();
    KeptLog::keep_closed(&dir, &TopicPartition::new("t", 0), topic_id, true).unwrap().unwrap();
    drop(dir);

    let broker = start(&disks, "/one");
    assert!(has_segment_in(&disks, "-stray") && !has_segment_in(&disks, "-delete"));
    assert!(broker.node().replicas.all().is_empty());
    broker.stop();
}
