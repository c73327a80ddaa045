//! A librdkafka producer that writes to every partition of a topic, and its pauses.
//!
//! Each partition has one record under way. librdkafka sends a request for each partition without waiting for answers, and a
//! backlog of these would count as a pause.

use std::{
    sync::{Arc, Mutex},
    thread,
    time::{Duration, Instant},
};

use rdkafka::{
    ClientConfig, ClientContext, Message as _,
    producer::{BaseRecord, DeliveryResult, Producer as _, ProducerContext, ThreadedProducer},
};

use super::{LIBRDKAFKA_TOPIC, PARTITIONS};
use crate::Outcome;

/// Produces until it is dropped.
pub(super) struct Producer(Arc<ThreadedProducer<Reports>>);

struct Reports(Mutex<Deliveries>);

struct Deliveries {
    /// The last acknowledgement of each partition.
    last: [Instant; PARTITIONS as usize],
    is_under_way: [bool; PARTITIONS as usize],
    longest_pause: Duration,
    failed: u64,
}

impl Producer {
    /// Starts with default settings, apart from the timeout of requests if one is given.
    pub(super) fn start(bootstrap: &str, interval: Duration, request_timeout_ms: Option<u32>) -> Outcome<Self> {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", bootstrap);
        if let Some(timeout_ms) = request_timeout_ms {
            config.set("socket.timeout.ms", timeout_ms.to_string());
        }
        let deliveries = Deliveries {
            last: [Instant::now(); _],
            is_under_way: [false; _],
            longest_pause: Duration::ZERO,
            failed: 0,
        };
        let producer: Arc<ThreadedProducer<_>> = Arc::new(config.create_with_context(Reports(Mutex::new(deliveries)))?);
        let running = Arc::downgrade(&producer);
        thread::spawn(move || {
            while let Some(producer) = running.upgrade() {
                let was_under_way = producer.context().with(|it| std::mem::replace(&mut it.is_under_way, [true; _]));
                for partition in (0..PARTITIONS).filter(|partition| !was_under_way[*partition as usize]) {
                    let record = BaseRecord::<(), _>::to(LIBRDKAFKA_TOPIC).partition(partition).payload("record");
                    if producer.send(record).is_err() {
                        producer.context().with(|deliveries| deliveries.failed += 1);
                    }
                }
                thread::sleep(interval);
            }
        });
        Ok(Self(producer))
    }

    /// The longest pause of a partition in milliseconds, and the number of failed records, both since the last call.
    pub(super) fn pauses(&self) -> (u64, u64) {
        self.0.context().with(|Deliveries { last, longest_pause, failed, .. }| {
            let longest = last.iter().map(Instant::elapsed).fold(std::mem::take(longest_pause), Duration::max);
            (longest.as_millis() as u64, std::mem::take(failed))
        })
    }
}

impl Reports {
    fn with<T>(&self, change: impl FnOnce(&mut Deliveries) -> T) -> T {
        change(&mut self.0.lock().expect("no thread panics with the lock"))
    }
}

impl ClientContext for Reports {}

impl ProducerContext for Reports {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        self.with(|deliveries| match result {
            Ok(message) => {
                let before = std::mem::replace(&mut deliveries.last[message.partition() as usize], Instant::now());
                deliveries.longest_pause = deliveries.longest_pause.max(before.elapsed());
            }
            Err(_) => deliveries.failed += 1,
        });
        let (Ok(message) | Err((_, message))) = result;
        self.with(|deliveries| deliveries.is_under_way[message.partition() as usize] = false);
    }
}
