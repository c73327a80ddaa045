//! Slow work waits for a permit, so the number of threads does not depend on the number of clients.

use kafka_protocol::messages::{ApiKey, ProduceResponse};
use rand::{Rng as _, SeedableRng as _};

use super::{Broker, Client};
use crate::client::requests::{one_record, produce_to};

/// Each producer whose batch had to be compressed got a thread. With 1,200 producers, no thread was left for the sockets.
#[test]
fn slow_validations_share_a_few_threads() {
    let broker = Broker::start("", &["log.retention.ms=-1"]);
    broker.connect().create_topic("t", 1, &[("compression.type", "gzip")]);
    let mut random = rand::rngs::SmallRng::seed_from_u64(1);
    let value: Vec<u8> = (0..200_000).map(|_| random.random_range(b'a'..=b'p')).collect();
    let request = produce_to("t", 0, 1, one_record(&value));

    // Each of the runtime's threads may validate and have a successor, and 32 more may write.
    let cores = std::thread::available_parallelism().unwrap().get();
    let threads_max = broker.threads() + 32 + 6 * (cores + 1);
    for producers in [30, 300] {
        let mut clients: Vec<Client> = (0..producers).map(|_| broker.connect()).collect();
        for client in &mut clients {
            client.send(ApiKey::Produce, 9, &request);
        }
        for client in &mut clients {
            let response: ProduceResponse = client.receive(ApiKey::Produce, 9);
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
            assert!(broker.threads() <= threads_max, "{} threads for {producers} producers", broker.threads());
        }
    }
}
