//! Checkpoints list partitions by name, so a new topic must not meet the entries of a deleted one.

use milena_protocol::TopicPartition;

use super::*;

const KEEP: &[(&str, &str)] = &[("retention.ms", "-1")];

/// The bytes of the checkpoint files that `action` changes.
fn checkpoint_bytes_of(disks: &Disks, action: impl FnOnce()) -> usize {
    let before = disks.logs.files();
    action();
    let changed = disks.logs.files().into_iter().filter(|(path, bytes)| before.get(path) != Some(bytes));
    changed.filter(|(path, _)| path.to_string_lossy().ends_with("offset-checkpoint")).map(|it| it.1.len()).sum()
}

/// After any deletion, the next creation rewrote the entries of all partitions.
#[test]
fn only_a_topic_with_the_name_of_a_deleted_one_writes_checkpoints() {
    for partitions in [10, 100] {
        let disks = Disks::new(11);
        let broker = start(&disks, "/one");
        let mut client = broker.connect();
        client.create_topic("others", partitions, KEEP);
        client.create_topic("old", 1, KEEP);
        broker.stop();

        let broker = start(&disks, "/one");
        let mut client = broker.connect();
        let for_new_name = checkpoint_bytes_of(&disks, || {
            assert_eq!(client.delete_topic("old"), 0);
            client.create_topic("new", 1, KEEP);
            assert_eq!(client.produce("new", 0, b"first"), (0, 0));
        });
        assert_eq!(for_new_name, 0, "beside {partitions} partitions");
        assert!(checkpoint_bytes_of(&disks, || client.create_topic("old", 1, KEEP)) > 0);
        broker.stop();
    }
}

/// Leaves a topic `t` in the first log dir, whose checkpoint says that the log starts at offset 2.
fn with_deleted_records(log_dirs: &str) -> Disks {
    let disks = Disks::new(12);
    let broker = start(&disks, log_dirs);
    let mut client = broker.connect();
    client.create_topic("t", 1, KEEP);
    for offset in 0..3 {
        assert_eq!(client.produce("t", 0, b"old"), (0, offset));
    }
    client.delete_records("t", 2);
    broker.stop();
    assert_eq!(disks.logs.bytes(Path::new("/one/log-start-offset-checkpoint")).unwrap(), b"0\n1\nt 0 2\n");
    disks
}

/// Replaces `t` by a new topic in the first log dir, and checks that its record survives a crash.
fn check_successor(broker: InProcess, disks: &Disks, log_dirs: &str) {
    let mut client = broker.connect();
    assert_eq!(client.delete_topic("t"), 0);
    client.create_topic("unrelated", 2, KEEP);
    broker.node().replicas.directories().set_preferred_log_dir(&TopicPartition::new("t", 0), 0);
    client.create_topic("t", 1, KEEP);
    assert_eq!(client.produce("t", 0, b"new"), (0, 0));
    broker.crash(disks);

    let broker = start(disks, log_dirs);
    let (code, bytes) = broker.connect().fetch("t", 0, 0);
    assert_eq!((code, bytes > 0), (0, true));
    broker.stop();
}

#[test]
fn a_crash_keeps_the_records_of_a_topic_whose_namesake_had_left_the_log_dir() {
    let disks = with_deleted_records("/one,/two");
    let broker = start(&disks, "/one,/two");
    let replicas = Arc::clone(&broker.node().replicas);
    crate::support::runtime(2).block_on(replicas.alter_log_dir(&TopicPartition::new("t", 0), "/two")).unwrap();
    until_equal(&1, move || replicas.all()[0].log_dir());
    check_successor(broker, &disks, "/one,/two");
}

#[test]
fn a_crash_keeps_the_records_of_a_topic_whose_namesake_could_not_be_opened() {
    let disks = with_deleted_records("/one");
    let log = Path::new("/one/t-0/00000000000000000000.log");
    disks.logs.set_bytes(log, &vec![0xff; disks.logs.bytes(log).unwrap().len()]);
    let broker = start(&disks, "/one");
    assert!(broker.node().replicas.all().is_empty());
    check_successor(broker, &disks, "/one");
}

/// A creation or a truncation wrote the checkpoints during a shutdown, and they omitted the logs that were closed already.
#[test]
fn a_checkpoint_during_a_shutdown_lists_the_closed_logs() {
    let disks = with_deleted_records("/one");
    let broker = start(&disks, "/one");
    let replicas = &broker.node().replicas;
    let partition = replicas.all().remove(0);

    partition.retire();
    replicas.write_bounds(&partition).unwrap();
    assert_eq!(disks.logs.bytes(Path::new("/one/log-start-offset-checkpoint")).unwrap(), b"0\n1\nt 0 2\n");
}
