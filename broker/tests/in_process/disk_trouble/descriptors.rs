//! A broker whose every call that needs a file descriptor fails once.

use milena_protocol::records::BatchBuilder;
use milena_test_nodes::until;

use super::*;

fn start_scarce(disks: &Disks) -> InProcess {
    let config = lone_config(&format!(
        "log.dirs=/one
         metadata.log.dir={METADATA_LOG_DIR}
         metadata.log.max.record.bytes.between.snapshots=1
         log.retention.ms=-1
         log.roll.ms=1
         log.initial.task.delay.ms=0
         log.retention.check.interval.ms=1
         log.segment.delete.delay.ms=0
         delete.topic.retention.ms=0
         log.cleaner.backoff.ms=10
         log.cleaner.min.cleanable.ratio=0
         log.flush.offset.checkpoint.interval.ms=1
         log.flush.start.offset.checkpoint.interval.ms=1"
    ));
    InProcess::start(config, disks.clone(), 4)
}

/// The sync of a directory could not open it. The log dir failed, and the broker exited.
#[test]
fn a_short_lack_of_descriptors_fails_nothing() {
    const TOPICS: [&str; 4] = ["synced", "table", "cut", "gone"];
    let disks = Disks::new(1);
    disks.logs.make_descriptors_scarce();
    disks.metadata.make_descriptors_scarce();
    let has_file = |part: &str| disks.logs.files().keys().any(|path| path.to_string_lossy().contains(part));
    let broker = start_scarce(&disks);
    let mut client = broker.connect();
    client.create_topic("synced", 1, &[("flush.messages", "1")]);
    client.create_topic("table", 1, &[("cleanup.policy", "compact")]);
    client.create_topic("cut", 1, &[]);
    client.create_topic("gone", 1, &[]);

    // Each append rolls its log.
    for offset in 0..4 {
        for topic in TOPICS {
            let mut batch = BatchBuilder::new();
            batch.append(1000 * (offset + 1), Some(b"key".as_slice()), Some(b"value".as_slice()), []);
            assert_eq!(client.append_batch(topic, batch.build().unwrap().freeze()), offset);
        }
    }
    let node = broker.node();
    let partition = |topic| node.replicas.get(node.image().topics.by_name(topic).unwrap().id, 0).unwrap();
    until_equal(&Some(3), || partition("table").reader().first_dirty_offset());
    let cut = partition("cut");
    cut.truncate_to(1, node.now(), || node.replicas.write_bounds(&cut)).unwrap();
    client.delete_records("synced", 2);
    assert_eq!(client.delete_topic("gone"), 0);
    until("the files are removed", || {
        (!has_file("gone-0") && !has_file("synced-0/00000000000000000001")).then_some(())
    });
    assert_eq!(client.log_dirs(), [0]);
    broker.stop();

    let broker = start_scarce(&disks);
    let mut client = broker.connect();
    assert_eq!(client.batches("synced", 3).len(), 1);
    assert_eq!(client.batches("table", 3).len(), 1);
    assert_eq!(["synced", "cut"].map(|topic| client.append(topic, b"next")), [4, 1]);
    broker.stop();
}
