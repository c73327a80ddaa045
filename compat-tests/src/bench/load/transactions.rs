//! `transactions`: one producer of librdkafka, one transaction after the other.
//!
//! A commit is timed from the transaction's last `send`.

use std::{
    sync::mpsc::{Receiver, Sender, channel},
    thread::sleep,
    time::{Duration, Instant},
};

use clap::Args;
use rdkafka::{
    ClientConfig, ClientContext,
    message::DeliveryResult,
    producer::{BaseRecord, Producer, ProducerContext, ThreadedProducer},
};
use serde_json::json;

use super::{PATIENCE, microseconds, timed};
use crate::{Outcome, print_line};

const MESSAGES: usize = 100;
const MESSAGE: [u8; 100] = [b'm'; 100];

/// What to commit, and how often.
#[derive(Args)]
pub(crate) struct Plan {
    #[arg(long)]
    broker: String,
    #[arg(long)]
    topic: String,
    #[arg(long, default_value_t = 0)]
    seconds: u64,
    /// A commit each time this is over; as fast as they can be without it.
    #[arg(long)]
    interval_ms: Option<u64>,
}

/// Tells of every message that was delivered, or was not.
struct Deliveries(Sender<bool>);

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        // Nobody listens when the time is over.
        let _ = self.0.send(result.is_ok());
    }
}

/// Commits transactions of 100 messages until the time is over, one at least.
pub(crate) fn run(plan: &Plan) -> Outcome {
    let (producer, delivered) = connect(&plan.broker, &plan.topic)?;
    // The first one finds the partition and its leader.
    transact(&producer, &delivered, &plan.topic)?;
    print_line("ready");
    let interval = Duration::from_millis(plan.interval_ms.unwrap_or(0));
    let (started, time) = (Instant::now(), Duration::from_secs(plan.seconds));
    let mut next = started;
    let mut commits = Vec::new();
    loop {
        commits.push(transact(&producer, &delivered, &plan.topic)?);
        next += interval;
        sleep(next.saturating_duration_since(Instant::now()));
        if started.elapsed() >= time {
            break;
        }
    }
    let seconds = started.elapsed().as_secs_f64();
    print_line(&json!({ "seconds": seconds, "latencies_us": microseconds(&commits) }).to_string());
    Ok(())
}

fn connect(broker: &str, transactional_id: &str) -> Outcome<(ThreadedProducer<Deliveries>, Receiver<bool>)> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", broker).set("transactional.id", transactional_id).set("linger.ms", "0");
    let (sender, delivered) = channel();
    let producer: ThreadedProducer<Deliveries> = config.create_with_context(Deliveries(sender))?;
    producer.init_transactions(PATIENCE)?;
    Ok((producer, delivered))
}

/// How long the commit took, the messages' acknowledgements included. The client's own wait for them looks only every
/// tenth of a second.
fn transact(producer: &ThreadedProducer<Deliveries>, delivered: &Receiver<bool>, topic: &str) -> Outcome<Duration> {
    producer.begin_transaction()?;
    for _ in 0..MESSAGES {
        producer.send(BaseRecord::<(), _>::to(topic).payload(&MESSAGE)).map_err(|(error, _)| error)?;
    }
    timed(|| {
        if !delivered.iter().take(MESSAGES).all(|delivered| delivered) {
            return Err("a message was not delivered".into());
        }
        Ok(producer.commit_transaction(PATIENCE)?)
    })
}
