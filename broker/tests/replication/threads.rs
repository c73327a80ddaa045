//! The threads that a broker starts to act on a change of the metadata. Node 1 runs in this process, beside two others.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::thread::{self, ThreadId};

use milena::Broker;
use milena_protocol::Timestamp;
use milena_storage::disk::OsDisk;
use milena_storage::env::{Clock, Env};

use super::*;

const PARTITIONS: i32 = 8;

/// A clock that notes which threads read it. A partition does so whenever it acts on metadata.
#[derive(Debug)]
struct NotingClock {
    inner: Arc<dyn Clock>,
    threads: Mutex<HashSet<ThreadId>>,
}

impl Clock for NotingClock {
    fn now(&self) -> Timestamp {
        self.inner.now()
    }

    fn monotonic(&self) -> Duration {
        self.threads.lock().unwrap().insert(thread::current().id());
        self.inner.monotonic()
    }
}

/// The threads that node 1 has begun to use in its startup, in the failover of node 2, and at the return of node 2.
fn new_threads(topics: usize) -> [usize; 3] {
    let mut cluster = Cluster::start_with("broker.session.timeout.ms=4000\n");
    for topic in 0..topics {
        // In the failover, node 1 takes over one half, and goes on following the other.
        let replicas = if topic % 2 == 0 { [2, 1, 3] } else { [3, 1, 2] };
        cluster.create_partitions(&format!("topic-{topic}"), PARTITIONS, &replicas);
    }
    cluster.stop(1);

    let runtime = support::runtime(2);
    let env = runtime.block_on(async { milena::env::system() });
    let clock = Arc::new(NotingClock { inner: Arc::clone(&env.clock), threads: Mutex::default() });
    let env = Env { clock: Arc::<NotingClock>::clone(&clock), ..env };
    let broker = runtime.block_on(Broker::start_in(support::config(&cluster, 1), Arc::new(OsDisk), env)).unwrap();
    let threads_when_in_sync = |replicas: usize| {
        until("the replicas are in sync", || {
            let image = broker.node().image();
            let partitions = image.topics.iter().flat_map(|topic| topic.partitions.values());
            let in_sync = partitions.filter(|it| it.isr.len() == replicas && it.isr.contains(&1));
            (in_sync.count() == topics * PARTITIONS as usize).then_some(())
        });
        clock.threads.lock().unwrap().len()
    };

    let started = threads_when_in_sync(3);
    cluster.kill(2);
    let failed_over = threads_when_in_sync(2);
    cluster.start(2);
    let returned = threads_when_in_sync(3);
    runtime.shutdown_background();
    [started, failed_over - started, returned - failed_over]
}

/// Each change started a thread for nearly every partition that it concerned.
#[test]
fn a_startup_a_failover_and_a_return_start_no_thread_for_each_topic() {
    let (few, many) = (new_threads(10), new_threads(110));
    assert!(few.iter().zip(many).all(|(few, many)| many < few + 100), "10 topics: {few:?}, 110 topics: {many:?}");
}
