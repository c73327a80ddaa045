//! The idempotent producer that fills the source while brokers come and go.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use rand::{Rng, rngs::SmallRng};
use rdkafka::{
    ClientContext, Message,
    producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer},
};

use super::{
    PARTITIONS, PATIENCE, SOURCE, client,
    event::{Event, Place},
    history::History,
};
use crate::Outcome;

/// Between two records, on average.
const PAUSE_MS: u64 = 8;
/// So many records are waiting for their acknowledgements at most: enough while the broker is away.
pub(crate) const IN_FLIGHT: i32 = 200;

/// Writes down the acknowledgements.
struct Acknowledgements(History);

impl ClientContext for Acknowledgements {}

impl ProducerContext for Acknowledgements {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, name: usize) {
        self.0.record(match result {
            Ok(message) => {
                let at = Place { partition: message.partition(), offset: message.offset() };
                Event::Acknowledged { name, at }
            }
            Err((error, _)) => Event::Refused { name, error: error.to_string() },
        });
    }
}

/// Produces until it is told to stop and everything is acknowledged.
pub(crate) fn produce(
    bootstrap: &str,
    in_flight: i32,
    history: &History,
    random: &mut SmallRng,
    stop: &AtomicBool,
) -> Outcome {
    let producer: ThreadedProducer<Acknowledgements> = client(bootstrap)
        .set("enable.idempotence", "true")
        .set("linger.ms", "2")
        .create_with_context(Acknowledgements(history.clone()))?;
    while !stop.load(Ordering::Acquire) {
        std::thread::sleep(Duration::from_millis(random.random_range(0..=2 * PAUSE_MS)));
        if producer.in_flight_count() >= in_flight {
            continue;
        }
        let name = history.new_name();
        history.record(Event::Sent { name });
        let value = name.to_string();
        let record = BaseRecord::<(), str, usize>::with_opaque_to(SOURCE, name)
            .partition(random.random_range(0..PARTITIONS))
            .payload(&value);
        producer.send(record).map_err(|(error, _)| error)?;
    }
    producer.flush(PATIENCE)?;
    Ok(())
}
