//! A leader sends ahead to a follower that is far away, and an idle follower still hears its news.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;

use super::*;

const DELAY: Duration = Duration::from_millis(100);
const VALUE_BYTES: usize = 1_000;
/// Each row has one batch.
const KEYS: &str = "replica.fetch.max.bytes=1200\nreplica.lag.time.max.ms=600000\n";

/// What the link to broker 1 has carried.
#[derive(Default)]
pub(super) struct Link {
    /// The bytes from broker 1 that are on their way, and the most so far.
    under_way: AtomicUsize,
    most: AtomicUsize,
    /// While this is set, the link delivers nothing as soon as several rows are on their way.
    holds_streams: AtomicBool,
    /// The connections that followers have closed.
    closed: AtomicUsize,
}

impl Link {
    fn has_carried_a_stream(&self) -> bool {
        self.most.load(Ordering::SeqCst) > 6 * VALUE_BYTES
    }
}

/// As [`start_without_topic`], with a partition on the brokers 1 and 2.
fn start(keys: &str) -> (Cluster, Arc<Link>) {
    let (cluster, link) = start_without_topic(keys);
    cluster.create_topic(&[1, 2]);
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
    (cluster, link)
}

/// Starts a cluster in which the followers reach broker 1 through a link with a delay.
pub(super) fn start_without_topic(keys: &str) -> (Cluster, Arc<Link>) {
    let (mut cluster, link) = (Cluster::configure(keys), Arc::<Link>::default());
    let (listener, target, counted) = (TcpListener::bind("127.0.0.1:0").unwrap(), cluster.port(1), Arc::clone(&link));
    cluster.set(1, &format!("advertised.listeners=PLAINTEXT://{}", listener.local_addr().unwrap()));
    thread::spawn(move || {
        for mut near in listener.incoming().flatten() {
            let Ok(mut far) = TcpStream::connect(("127.0.0.1", target)) else { continue };
            delay(far.try_clone().unwrap(), near.try_clone().unwrap(), Arc::clone(&counted));
            let link = Arc::clone(&counted);
            thread::spawn(move || {
                _ = (io::copy(&mut near, &mut far), far.shutdown(Shutdown::Both));
                link.closed.fetch_add(1, Ordering::SeqCst);
            });
        }
    });
    cluster.start_all();
    (cluster, link)
}

fn delay(mut from: TcpStream, mut to: TcpStream, link: Arc<Link>) {
    let ((sent, arriving), counted) = (mpsc::channel(), Arc::clone(&link));
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            counted.most.fetch_max(counted.under_way.fetch_add(count, Ordering::SeqCst) + count, Ordering::SeqCst);
            _ = sent.send((Instant::now() + DELAY, buffer[..count].to_vec()));
        }
    });
    thread::spawn(move || {
        for (due, bytes) in arriving {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            while link.holds_streams.load(Ordering::SeqCst) && link.has_carried_a_stream() {
                thread::sleep(DELAY);
            }
            link.under_way.fetch_sub(bytes.len(), Ordering::SeqCst);
            _ = to.write_all(&bytes);
        }
        to.shutdown(Shutdown::Both)
    });
}

fn write_backlog(cluster: &Cluster, batches: usize) {
    for number in 0..batches {
        cluster.produce_with(1, &format!("{number:VALUE_BYTES$}"));
    }
}

fn segment(cluster: &Cluster, id: i32) -> Vec<u8> {
    std::fs::read(cluster.log_of(id, 0).join("00000000000000000000.log")).unwrap_or_default()
}

fn until_equal(cluster: &Cluster, id: i32) {
    until("the follower has the leader's log", || (segment(cluster, id) == segment(cluster, 1)).then_some(()));
}

#[test]
fn a_follower_gets_several_rows_in_a_round_trip_and_survives_a_kill_among_them() {
    let (mut cluster, link) = start(KEYS);
    cluster.stop(2);
    write_backlog(&cluster, 400);
    link.most.store(0, Ordering::SeqCst);
    cluster.launch(2);
    until("the leader sends ahead", || link.has_carried_a_stream().then_some(()));

    cluster.kill(2);
    cluster.launch(2);
    cluster.until_in_sync(&[1, 2]);
    cluster.produce("last");
    until_equal(&cluster, 2);
}

/// The follower only stopped asking, and the leader went on sending at 20 times the throttle's rate.
#[test]
fn a_new_follower_throttle_ends_a_stream() {
    let (mut cluster, link) = start(&format!("{KEYS}replication.quota.window.size.seconds=3600\n"));
    cluster.stop(2);
    write_backlog(&cluster, 400);
    link.most.store(0, Ordering::SeqCst);
    link.holds_streams.store(true, Ordering::SeqCst);
    cluster.launch(2);
    until("the leader sends ahead", || link.has_carried_a_stream().then_some(()));

    cluster.alter_config(ConfigResourceType::Topic, "follower.replication.throttled.replicas", Some("*"));
    cluster.alter_config(ConfigResourceType::Broker, "follower.replication.throttled.rate", Some("0"));
    let closed = link.closed.load(Ordering::SeqCst);
    link.holds_streams.store(false, Ordering::SeqCst);
    until("the follower closes the connection", || (link.closed.load(Ordering::SeqCst) > closed).then_some(()));
    assert!(segment(&cluster, 2).len() < segment(&cluster, 1).len());

    cluster.alter_config(ConfigResourceType::Broker, "follower.replication.throttled.rate", None);
    until_equal(&cluster, 2);
}

/// The rows after a failed append are on their way already.
#[test]
fn a_follower_whose_disk_fills_in_a_stream_goes_on_where_its_log_ends() {
    let (mut cluster, _link) = start(KEYS);
    write_backlog(&cluster, 300);
    cluster.limit_files(3, Some(200 * VALUE_BYTES as u64));
    cluster.reassign(&[1, 3]);
    cluster.until_printed(3, "Cannot apply the fetch response from broker 1");

    cluster.limit_files(3, None);
    cluster.until_in_sync(&[1, 3]);
    until_equal(&cluster, 3);
}

/// Nothing but the high watermark moves when the other follower returns. That news must not wait for the idle request.
#[test]
fn an_idle_follower_hears_of_a_new_high_watermark() {
    let mut cluster = Cluster::start_with(
        "replica.socket.timeout.ms=3600000\nreplica.fetch.wait.max.ms=20\nreplica.high.watermark.checkpoint.interval.ms=100\nbroker.session.timeout.ms=600000\nreplica.lag.time.max.ms=600000\n",
    );
    cluster.create_topic(&[1, 2, 3]);
    cluster.produce("first");
    cluster.kill(3);
    cluster.produce_with(1, "second");
    until_equal(&cluster, 2);
    // The follower has had an empty answer by then.
    thread::sleep(DELAY * 3);

    cluster.launch(3);
    let checkpoint = cluster.log_of(2, 0).with_file_name("replication-offset-checkpoint");
    until("the follower knows it", || std::fs::read_to_string(&checkpoint).ok()?.contains("t 0 2").then_some(()));
}
