//! W81: what schema validation adds to the CPU time of Produce on one node.

use std::time::Duration;

use rdkafka::{
    ClientConfig,
    producer::{BaseProducer, BaseRecord, Producer},
};
use serde_json::json;

use super::{brokers::Broker, growth::Growth, machine, report::Contender, usage::Usage, wire, workload::BULK};
use crate::{Outcome, cluster::free_port, kubernetes::api::http, testbed::nodes::until, zookeeper::setup::require};

const TIMEOUT: Duration = Duration::from_mins(1);
const SUBJECT: &str = "/subjects/validated-value/versions";
/// The figure's name, the bytes of a value, and the codec.
const LOADS: [(&str, usize, &str); 3] = [
    ("broker CPU, 1 KB", 1000, "none"),
    ("broker CPU, 100 B", 100, "none"),
    ("broker CPU, 1 KB with lz4", 1000, "lz4"),
];

/// W81
pub(super) fn cost(growth: &mut Growth<'_>) -> Outcome {
    if growth.contender != Contender::Milena {
        return Ok(());
    }
    let (mut nodes, registry) = (growth.start(1)?, format!("127.0.0.1:{}", free_port()?));
    nodes[0].terminate()?;
    // A deleted topic's files must go before the next measurement.
    let settings = format!("schema.registry.listener=http://{registry}\nlog.segment.delete.delay.ms=0\n");
    nodes[0].start_again(growth.program, &settings)?;
    until("the first schema is registered", || {
        let (_, response) = http(&registry, "POST", SUBJECT, &json!({"schema": "\"bytes\""}).to_string(), TIMEOUT)?;
        require(serde_json::from_str::<serde_json::Value>(&response)?["id"] == 1, &response)
    })?;

    let (broker, records) = (&nodes[0], if growth.runs.quick { 20_000 } else { 1_000_000 });
    for (name, value_bytes, codec) in LOADS {
        let bytes = u64::try_from(records)? * value_bytes as u64;
        let mut sides = [("W81/plain", Vec::new()), ("W81/validated", Vec::new())];
        for _ in 0..growth.rounds {
            for ((_, values), (topic, is_on)) in sides.iter_mut().zip([("plain", "false"), ("validated", "true")]) {
                wire::create_topic(broker.cluster(), topic, 1, &[("confluent.value.schema.validation", is_on)])?;
                machine::prime_memory(&growth.runs.dir, bytes + bytes / 4)?;
                let usage = Usage::of_nodes(&nodes)?;
                produce(broker, topic, records, value_bytes, codec)?;
                values.push(usage.spent()?.cpu_seconds / (bytes as f64 / 1e9));
                wire::delete_topic(broker.address(), topic)?;
            }
        }
        let added =
            sides[0].1.iter().zip(&sides[1].1).map(|(plain, validated)| (validated / plain - 1.0) * 100.0).collect();
        for side in sides {
            growth.record(name, "s/GB", &[side]);
        }
        growth.record(name, "% more", &[("W81/validated", added)]);
    }
    nodes.into_iter().try_for_each(Broker::kill)
}

/// Writes values with the schema id 1. They compress to about a half.
fn produce(broker: &Broker, topic: &str, records: i64, value_bytes: usize, codec: &str) -> Outcome {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", broker.address().to_string()).set("compression.type", codec);
    config.extend(BULK.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
    let producer: BaseProducer = config.create()?;

    let value = |_| {
        let mut value: Vec<u8> =
            (0..value_bytes).map(|at| if at < value_bytes / 2 { rand::random() } else { b' ' }).collect();
        value[..5].copy_from_slice(&[0, 0, 0, 0, 1]);
        value
    };
    let values: Vec<_> = (0..1000).map(value).collect();
    for value in values.iter().cycle().take(usize::try_from(records)?) {
        while producer.send(BaseRecord::<(), _>::to(topic).payload(value)).is_err() {
            producer.flush(TIMEOUT)?;
        }
    }
    producer.flush(TIMEOUT)?;
    let end = wire::ends(broker.address(), topic, 1)?[&0];
    require(end == records, &format!("{topic} has {records} records, not {end}"))
}
