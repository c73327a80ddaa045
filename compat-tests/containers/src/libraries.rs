//! The Kafka modules of Testcontainers, of which only the image's name is changed.

use std::time::Duration;

use testcontainers_modules::{
    kafka::{self, apache},
    testcontainers::{Image, ImageExt as _, core::ContainerPort, runners::SyncRunner as _},
};

use crate::{
    Outcome,
    shell::{self, expect, round_trip, run},
};

pub(crate) fn rust_apache() -> Outcome {
    rust(apache::Kafka::default(), apache::KAFKA_PORT)
}

/// It starts a ZooKeeper in the container, and sets `advertised.listeners` when the broker runs.
pub(crate) fn rust_confluent() -> Outcome {
    rust(kafka::Kafka::default(), kafka::KAFKA_PORT)
}

fn rust(module: impl Image, port: ContainerPort) -> Outcome {
    let container =
        module.with_name("milena").with_tag("latest").with_startup_timeout(Duration::from_mins(2)).start()?;
    round_trip(&format!("127.0.0.1:{}", container.get_host_port_ipv4(port)?))
}

pub(crate) fn java() -> Outcome {
    expect(&shell::java("Containers"), "apache\nconfluent\nzookeeper\nkraft")
}

pub(crate) fn python() -> Outcome {
    // For KRaft it takes the tag for a version of Confluent's.
    run("docker tag milena milena:7.6.0")?;
    expect("\"$MILENA_TOOLS\"/testcontainers-python-*/bin/python \"$FILES\"/containers.py", "zookeeper\nkraft")
}
