//! The Kafka modules of Testcontainers for Rust, of which only the image's name is changed.

use std::time::Duration;

use testcontainers_modules::{
    kafka::{self, apache},
    testcontainers::{Image, ImageExt as _, core::ContainerPort, runners::SyncRunner as _},
};

use crate::{Outcome, shell::round_trip};

pub(crate) fn apache() -> Outcome {
    start(apache::Kafka::default(), apache::KAFKA_PORT)
}

/// It starts a ZooKeeper in the container, and sets `advertised.listeners` when the broker runs.
pub(crate) fn confluent() -> Outcome {
    start(kafka::Kafka::default(), kafka::KAFKA_PORT)
}

fn start(module: impl Image, port: ContainerPort) -> Outcome {
    let container =
        module.with_name("milena").with_tag("latest").with_startup_timeout(Duration::from_mins(2)).start()?;
    round_trip(&format!("127.0.0.1:{}", container.get_host_port_ipv4(port)?))
}
