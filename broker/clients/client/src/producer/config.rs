//! The keys of Kafka's `ProducerConfig` that the producer acts on.

use std::time::Duration;

use milena_protocol::{Codec, Level};

use super::partitioner::Partitioning;
use crate::{
    client::Error,
    properties::{Properties, config_error},
};

/// The number of batches of an idempotent producer that a broker remembers.
const IN_FLIGHT_MAX: usize = 5;

#[derive(Debug)]
pub(super) struct Config {
    pub(super) acks: i16,
    pub(super) is_idempotent: bool,
    pub(super) retries: u32,
    pub(super) in_flight: usize,
    pub(super) batch_bytes: usize,
    pub(super) request_bytes_max: usize,
    pub(super) buffer_bytes: usize,
    pub(super) codec: Codec,
    pub(super) level: Level,
    pub(super) partitioning: Partitioning,
    pub(super) linger: Duration,
    pub(super) block_max: Duration,
    pub(super) delivery_timeout: Duration,
    pub(super) metadata_age_max: Duration,
    pub(super) transactional_id: Option<String>,
    pub(super) transaction_timeout: Duration,
}

impl Config {
    pub(super) fn read(properties: &Properties) -> Result<Self, Error> {
        properties.refuse_classes("interceptor.classes")?;
        let acks = properties.choice("acks", &[("all", -1), ("-1", -1), ("0", 0), ("1", 1)])?.unwrap_or(-1);
        let retries = properties.number("retries", u32::MAX)?;
        let in_flight = properties.number("max.in.flight.requests.per.connection", IN_FLIGHT_MAX)?;
        let is_idempotent = properties.boolean("enable.idempotence", acks == -1 && retries > 0)?;
        let transactional_id = properties.get("transactional.id").map(str::to_owned);
        if is_idempotent && retries == 0 {
            return Err(config_error("Must set retries to non-zero when using the idempotent producer."));
        }
        if is_idempotent && acks != -1 {
            return Err(config_error(
                "Must set acks to all in order to use the idempotent producer. Otherwise we cannot guarantee idempotence.",
            ));
        }
        if !is_idempotent && transactional_id.is_some() {
            return Err(config_error("Cannot set a transactional.id without also enabling idempotence."));
        }
        let codecs = Codec::ALL.map(|codec| (codec.name(), codec));
        let codec = properties.choice("compression.type", &codecs)?.unwrap_or(Codec::None);
        let key = format!("compression.{}.level", codec.name());
        let level =
            if properties.get(&key).is_some() { Level::new(properties.number(&key, 0)?) } else { Level::DEFAULT };
        if !level.is_valid_for(codec) {
            return Err(properties.invalid(&key, "The codec does not support this level"));
        }
        let classes = [("org.apache.kafka.clients.producer.RoundRobinPartitioner", Partitioning::RoundRobin)];
        let ignores_keys = properties.boolean("partitioner.ignore.keys", false)?;
        let usual = if ignores_keys { Partitioning::Sticky } else { Partitioning::ByKey };
        Ok(Self {
            acks,
            is_idempotent,
            retries,
            in_flight: in_flight.clamp(1, IN_FLIGHT_MAX),
            batch_bytes: properties.number("batch.size", 16 << 10)?,
            request_bytes_max: properties.number("max.request.size", 1 << 20)?,
            buffer_bytes: properties.number("buffer.memory", 32 << 20)?,
            codec,
            level,
            partitioning: properties.choice("partitioner.class", &classes)?.unwrap_or(usual),
            linger: properties.time("linger.ms", 5)?,
            block_max: properties.time("max.block.ms", 60_000)?,
            delivery_timeout: properties.time("delivery.timeout.ms", 120_000)?,
            metadata_age_max: properties.time("metadata.max.age.ms", 300_000)?,
            transactional_id,
            transaction_timeout: properties.time("transaction.timeout.ms", 60_000)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idempotence_gives_way_unless_it_was_asked_for() {
        let idempotent = |pairs: &[&str]| Config::read(&Properties::of(pairs)).ok().map(|config| config.is_idempotent);
        assert_eq!(idempotent(&[]), Some(true));
        assert_eq!(idempotent(&["acks=1"]), Some(false));
        assert_eq!(idempotent(&["acks=1", "enable.idempotence=true"]), None);
        assert_eq!(idempotent(&["retries=0", "transactional.id=a"]), None);
    }
}
