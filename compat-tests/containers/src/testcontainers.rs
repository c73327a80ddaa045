//! The Kafka modules of Testcontainers for Rust, of which only the image's name is changed.

use testcontainers_modules::{
    kafka::apache,
    testcontainers::{ImageExt as _, runners::SyncRunner as _},
};

use crate::{Outcome, shell::round_trip as run_test};

pub(crate) fn apache() -> Outcome {
    let container = apache::Kafka::default().with_name("milena").with_tag("8.0.0").start()?;
    run_test(&format!("127.0.0.1:{}", container.get_host_port_ipv4(apache::KAFKA_PORT)?))
}

/// It starts a ZooKeeper in the container, and sets `advertised.listeners` when the broker runs.
pub(crate) fn confluent() -> Outcome {
    use testcontainers_modules::kafka;

    let container = kafka::Kafka::default().with_name("milena").with_tag("8.0.0").start()?;
    run_test(&format!("127.0.0.1:{}", container.get_host_port_ipv4(kafka::KAFKA_PORT)?))
}
