//! The data path of the real binary over a raw socket: what only a restart, a failing disk or a rude client shows.

mod accidents;
mod earlier;
mod growing;
mod neighbours;
pub(crate) mod node;
mod pipelines;
mod restarts;
mod retries;

use std::io::{Read as _, Write as _};
use std::time::{SystemTime, UNIX_EPOCH};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiKey, FetchResponse};
use milena_protocol::records::BatchBuilder;
use milena_test_nodes::until;

use node::{Node, batch, copy_dir};

/// After kill -9 the records are there, but only in the page cache: the recovery point stood before them. A producer
/// whose answer was lost sends its batch again; the log knows it as a duplicate, the acknowledgement waited for a sync
/// that covers it, and nobody asked for one: REQUEST_TIMED_OUT, again and again, until somebody else appended.
#[test]
fn a_duplicate_that_is_not_on_stable_storage_yet_asks_for_its_sync() {
    let node = Node::new(1);
    let mut builder = BatchBuilder::new().producer(7, 0, 0);
    builder.append(1_000, None, Some(b"once"), []);
    let records = builder.build().unwrap().freeze();

    let broker = node.start();
    let mut client = broker.connect();
    client.create_topic("t", 1, &[("flush.messages", "1")]);
    assert_eq!(client.produce("t", 0, records.clone()), (0, 0));
    broker.end("KILL");

    let broker = node.start();
    assert_eq!(broker.connect().produce("t", 0, records), (0, 0));
}

/// Logs that were open when `producer.id.expiration.ms` changed kept the old value until the next start.
#[test]
fn open_logs_forget_their_producers_by_a_new_expiration_time() {
    let mut node = Node::new(1);
    node.overrides = vec!["producer.id.expiration.check.interval.ms=1"];
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
    let records = |sequence| {
        let mut builder = BatchBuilder::new().producer(7, 0, sequence);
        builder.append(now, None, Some(b"x"), []);
        builder.build().unwrap().freeze()
    };
    let broker = node.start();
    let mut client = broker.connect();
    client.create_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, records(0)), (0, 0));
    assert_eq!(client.produce("t", 0, records(5)).0, ResponseError::OutOfOrderSequenceNumber.code());

    assert_eq!(client.set_broker_config("producer.id.expiration.ms", "1"), 0);

    // A producer that is not known may begin with any sequence.
    until("the producer is forgotten", || (client.produce("t", 0, records(5)) == (0, 1)).then_some(()));
}

/// On a file system that ignores case, `Orders` took the directory of `orders`. A link gives one directory both names here.
#[test]
fn a_new_topic_leaves_the_directory_of_a_live_topic_alone() {
    let node = Node::new(1);
    let mut broker = node.start();
    let mut client = broker.connect();
    client.create_topic("orders", 1, &[]);
    std::os::unix::fs::symlink("orders-0", node.log_dirs[0].join("Orders-0")).unwrap();
    client.create_topic("Orders", 1, &[]);

    for offset in 0..2 {
        let mut client = broker.connect();
        assert_ne!(client.produce("Orders", 0, batch(10)).0, 0);
        assert_eq!(client.produce("orders", 0, batch(10)), (0, offset));
        broker.process.until_printed("Orders-0 stays offline: its directory belongs to the topic orders.");
        broker.end("TERM");
        broker = node.start();
    }
    assert!(node.directories("Orders-0.").is_empty() && node.directories("orders-0.").is_empty());
}

/// A crash between the record that deletes a topic and the renaming of its directories left them on disk, and a topic
/// of the same name could never be used again: its log found another topic's id in the way and stayed offline.
#[test]
fn the_directory_of_a_deleted_topic_makes_room_for_a_new_topic_of_that_name() {
    let node = Node::new(1);
    let left_over = node.dir.path().join("left-behind");

    let broker = node.start();
    let mut client = broker.connect();
    client.create_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, batch(10)), (0, 0));
    assert_eq!(client.produce("t", 0, batch(10)), (0, 1));
    copy_dir(&node.directories("t-0")[0], &left_over);
    assert_eq!(client.delete_topic("t"), 0);
    broker.end("KILL");
    let in_the_way = node.log_dirs[0].join("t-0");
    std::fs::rename(&left_over, &in_the_way).unwrap();

    let broker = node.start();
    assert!(!in_the_way.exists(), "a log of an unknown topic is set aside");
    let mut client = broker.connect();
    client.create_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, batch(10)), (0, 0));
    let stray = node.directories("t-0.").into_iter().find(|path| path.to_string_lossy().ends_with("-stray")).unwrap();
    assert!(stray.join("00000000000000000000.log").metadata().unwrap().len() > 100, "the old records are kept");
    broker.end("KILL");

    let broker = node.start();
    assert_eq!(broker.connect().produce("t", 0, batch(10)), (0, 1));
}

/// The checkpoints still list a deleted topic until they are written again. After a crash in between, a new topic of
/// that name began at the log start of the old one.
#[test]
fn a_new_topic_begins_at_zero_whatever_the_checkpoints_say_of_an_old_one() {
    let node = Node::new(1);
    let broker = node.start();
    broker.end("TERM");
    for name in ["log-start-offset-checkpoint", "recovery-point-offset-checkpoint", "replication-offset-checkpoint"] {
        std::fs::write(node.log_dirs[0].join(name), "0\n1\nt 0 50\n").unwrap();
    }
    let broker = node.start();
    let mut client = broker.connect();
    client.create_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, batch(10)), (0, 0));
}

/// With its last log dir gone a broker answered KAFKA_STORAGE_ERROR for ever, where Kafka stops and lets its
/// supervisor act. Before that the partitions of the other log dirs are served.
#[test]
fn a_broker_stops_with_its_last_log_dir() {
    let node = Node::new(2);
    let mut broker = node.start();
    let mut client = broker.connect();
    client.create_topic("t", 2, &[("segment.bytes", "1048576")]);
    // A full segment and no directory for the next one: the log dir fails. The one of the metadata log goes last, or the
    // broker would end with it.
    let is_in_first = |partition: i32| !node.directories(&format!("t-{partition}"))[0].starts_with(&node.log_dirs[1]);
    let partitions = if is_in_first(0) { [1, 0] } else { [0, 1] };
    for (index, partition) in partitions.into_iter().enumerate() {
        assert_eq!(client.produce("t", partition, batch(600_000)), (0, 0));
        for directory in node.directories(&format!("t-{partition}")) {
            std::fs::remove_dir_all(directory).unwrap();
        }
        // The second time the broker may end before its answer leaves: nobody waits for it.
        client.send_produce("t", partition, batch(600_000));
        if index == 0 {
            assert_eq!(client.receive_produced().0, 56);
        }
    }
    assert_eq!(broker.process.until_ended(), Some(1));
    assert!(broker.process.stdout().contains("all log dirs"));
}

/// `connections.max.idle.ms` was read and forgotten: peers that had gone without a word were kept for ever, and one that
/// left during a long poll for as long as it had asked to wait, up to 24 days.
#[test]
fn idle_connections_are_closed_and_so_are_those_that_wait_for_ever() {
    let mut node = Node::new(1);
    // A topic may take longer than an idle connection has.
    let broker = node.start();
    broker.connect().create_topic("t", 1, &[]);
    broker.end("TERM");
    node.overrides.push("connections.max.idle.ms=400");
    let broker = node.start();
    let mut idle = broker.connect();
    let mut waits = broker.connect();
    waits.send_fetch("t", i32::MAX);
    for client in [&mut idle, &mut waits] {
        assert_eq!(client.socket.read(&mut [0; 1]).unwrap(), 0, "the broker closes");
    }
}

/// While a topic was being deleted its partitions were gone and the metadata still named them: that is how a partition
/// on a failed disk looks, and consumers were told KAFKA_STORAGE_ERROR. Later they were told that this broker, which led
/// it, does not, and looked for the topic again.
#[test]
fn a_fetch_that_waits_for_a_topic_being_deleted_is_told_that_it_is_unknown() {
    let node = Node::new(1);
    let broker = node.start();
    let (mut consumer, mut admin) = (broker.connect(), broker.connect());
    admin.create_topic("t", 200, &[]);
    consumer.send_fetch("t", 60_000);
    assert_eq!(admin.delete_topic("t"), 0);
    let response: FetchResponse = consumer.receive(ApiKey::Fetch, 12);
    let code = response.responses[0].partitions[0].error_code;
    assert_eq!(code, 3);
}

/// A log that could not be opened after a crash was forgotten: an empty one was made in its place in another log dir as
/// soon as the broker was unfenced, the next clean stop vouched for the whole log dir, and the start after it took the
/// crash's torn tail for what a clean stop had left. Its log start offset was lost, too.
#[test]
fn a_log_that_could_not_be_opened_is_recovered_by_a_later_start() {
    let node = Node::new(2);
    let broker = node.start();
    let mut client = broker.connect();
    client.create_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, batch(10)), (0, 0));
    assert_eq!(client.produce("t", 0, batch(10)), (0, 1));
    broker.end("KILL");
    let dir = node.log_dirs[0].clone();
    std::fs::write(dir.join("log-start-offset-checkpoint"), "0\n1\nt 0 1\n").unwrap();
    // A torn tail, and something in the way.
    let log = dir.join("t-0/00000000000000000000.log");
    let whole = log.metadata().unwrap().len();
    let torn = &batch(100)[..90];
    std::fs::OpenOptions::new().append(true).open(&log).unwrap().write_all(torn).unwrap();
    let (epochs, kept) = (dir.join("t-0/leader-epoch-checkpoint"), dir.join("kept"));
    std::fs::rename(&epochs, &kept).unwrap();
    std::fs::create_dir(&epochs).unwrap();

    let broker = node.start();
    assert_eq!(broker.connect().produce("t", 0, batch(10)).0, 56);
    broker.end("TERM");
    assert_eq!(node.directories("t-0").len(), 1, "no empty log in the other log dir");
    assert!(!dir.join(".kafka_cleanshutdown").exists());
    assert_eq!(std::fs::read_to_string(dir.join("log-start-offset-checkpoint")).unwrap(), "0\n1\nt 0 1\n");
    std::fs::remove_dir(&epochs).unwrap();
    std::fs::rename(&kept, &epochs).unwrap();

    let broker = node.start();
    assert_eq!(log.metadata().unwrap().len(), whole, "the tail is cut");
    assert_eq!(broker.connect().produce("t", 0, batch(10)), (0, 2));
}

/// Log dirs in another order, or without the first, made an empty cluster beside the data: the topic was unknown, and a
/// producer created it again.
#[test]
fn log_dirs_whose_metadata_lies_elsewhere_are_refused_untouched() {
    let mut node = Node::new(2);
    let broker = node.start();
    broker.connect().create_topic("kept", 2, &[]);
    broker.end("TERM");
    node.log_dirs.reverse();
    let files = || -> Vec<_> {
        let entries = node.log_dirs.iter().flat_map(|dir| std::fs::read_dir(dir).unwrap());
        entries.map(|entry| entry.unwrap().path()).collect()
    };
    let before = files();
    assert!(node.refused().contains("contains this node's metadata log"));
    assert_eq!(files(), before);

    node.log_dirs.pop();
    assert!(node.refused().contains("no log dir contains the metadata log"));
    assert!(!node.log_dirs[0].join("milena-metadata").exists());
}

#[test]
fn log_dirs_of_a_kafka_with_zookeeper_are_refused_untouched() {
    let node = Node::new(1);
    let old = node.log_dirs[0].join("old-0");
    std::fs::create_dir_all(&old).unwrap();
    std::fs::write(node.log_dirs[0].join("meta.properties"), "version=0\nbroker.id=1\n").unwrap();
    assert!(node.refused().contains("ZooKeeper-based Kafka cluster"));
    assert!(old.exists() && !node.log_dirs[0].join("milena-metadata").exists());
}

#[test]
fn the_copy_of_a_log_dir_is_refused() {
    let mut node = Node::new(2);
    node.start().end("TERM");
    let copy = node.dir.path().join("copy");
    std::fs::create_dir(&copy).unwrap();
    std::fs::copy(node.log_dirs[1].join("meta.properties"), copy.join("meta.properties")).unwrap();
    node.log_dirs.push(copy);
    assert!(node.refused().contains("have the same directory.id"));
    node.log_dirs.pop();
    node.start().end("TERM");
}

/// Format version 1 did not bind the controller's port, so two such nodes could share a machine.
#[test]
fn a_lone_node_starts_although_the_controllers_port_is_taken() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://{}", taken.local_addr().unwrap());
    let running = Node { overrides: vec![listeners.leak()], ..Node::new(1) }.start();
    assert!(running.said.contains("WARN The controller's listener could not be opened"), "{}", running.said);
}
