//! The applications that copy one topic to another: Flink, Spring Kafka and the OpenTelemetry Collector.

use std::{process::Command, time::Duration};

use milena_test_nodes::tied_command;
use rdkafka::{
    ClientConfig,
    producer::{BaseProducer, BaseRecord},
};

use super::{
    counts::Counts,
    site::{INPUT, Site},
    traffic::Traffic,
};
use crate::{Outcome, cluster::SOURCES, daemon::Daemon};

/// `SpringCopy.java` rolls back each hundredth record, apart from the first.
const ROLLBACKS: usize = 39;

pub(super) fn flink(site: &mut Site<'_>) -> Outcome<String> {
    let mut java = site.java(&class_path(site, "flink"));
    java.args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "FlinkCopy", &site.nodes.bootstrap()]);
    copy(site, &mut java)?.exactly_once()
}

pub(super) fn spring(site: &mut Site<'_>) -> Outcome<String> {
    let mut java = site.java(&class_path(site, "spring"));
    java.arg("SpringCopy").arg(format!("--spring.kafka.bootstrap-servers={}", site.nodes.bootstrap())).args([
        "--spring.kafka.producer.transaction-id-prefix=spring-",
        "--spring.kafka.consumer.auto-offset-reset=earliest",
        "--spring.kafka.listener.concurrency=3",
        "--logging.level.root=warn",
    ]);

    let counts = copy(site, &mut java)?;
    if counts.aborted < ROLLBACKS {
        return Err(format!("{ROLLBACKS} rollbacks have left only {} aborted records", counts.aborted).into());
    }
    counts.exactly_once()
}

pub(super) fn collector(site: &mut Site<'_>) -> Outcome<String> {
    let mut collector = tied_command([site.tools.dir.join("collector/collector")]);
    collector.arg(format!("--config=file:{SOURCES}/compat-tests/applications/collector/collector.yaml"));
    collector.env("BROKERS", format!("[{}]", site.nodes.bootstrap()));
    copy(site, &mut collector)?.at_least_once()
}

fn class_path(site: &Site<'_>, application: &str) -> String {
    format!("{0}/classes:{0}/libs/*", site.tools.dir.join(application).display())
}

/// Runs the application while a producer fills its input.
fn copy(site: &mut Site<'_>, application: &mut Command) -> Outcome<Counts> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", site.nodes.bootstrap()).set("enable.idempotence", "true");
    let producer: BaseProducer = config.create()?;

    let traffic = Traffic::begin(&site.nodes, |numbers| {
        for number in numbers.map(|number| number.to_string()) {
            producer.send(BaseRecord::to(INPUT).key(&number).payload(&number)).map_err(|(error, _)| error)?;
            producer.poll(Duration::ZERO);
        }
        Ok(())
    })?;
    traffic.run(&mut site.nodes, &mut Daemon::start(application)?)
}
