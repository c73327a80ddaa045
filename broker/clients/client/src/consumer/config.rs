//! The keys of Kafka's `ConsumerConfig` that the consumer acts on.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo, Timestamp, Unit};
use milena_protocol::iso_duration;

use super::assignor::Assignor;
use crate::{
    client::{Error, Isolation, timestamp},
    properties::Properties,
};

/// How records are fetched.
#[derive(Debug, Clone, Copy)]
pub(super) struct Config {
    /// `auto.offset.reset` as a timestamp of ListOffsets.
    pub(super) reset_to: Option<i64>,
    pub(super) reads_committed: bool,
    pub(super) checks_crcs: bool,
    pub(super) creates_topics: bool,
    pub(super) excludes_internal: bool,
    pub(super) fetch_bytes_min: i32,
    pub(super) fetch_bytes_max: i32,
    pub(super) partition_bytes_max: i32,
    pub(super) fetch_wait: Duration,
    pub(super) metadata_age_max: Duration,
}

/// How the consumer takes part in its group.
#[derive(Debug)]
pub(super) struct GroupConfig {
    pub(super) id: String,
    pub(super) instance_id: Option<String>,
    pub(super) is_classic: bool,
    pub(super) assignors: Vec<Assignor>,
    pub(super) remote_assignor: Option<String>,
    pub(super) session_timeout: Duration,
    pub(super) rebalance_timeout: Duration,
    pub(super) heartbeat_interval: Duration,
    /// `None` without `enable.auto.commit`.
    pub(super) commit_interval: Option<Duration>,
}

impl Config {
    pub(super) fn isolation(&self) -> Isolation {
        if self.reads_committed { Isolation::Committed } else { Isolation::Uncommitted }
    }

    pub(super) fn read(properties: &Properties) -> Result<Self, Error> {
        properties.refuse_classes("interceptor.classes")?;
        let levels = [("read_committed", true), ("read_uncommitted", false)];
        let reset_to = match properties.get("auto.offset.reset").map_or("latest", str::trim) {
            "latest" => Some(timestamp::LATEST),
            "earliest" => Some(timestamp::EARLIEST),
            "none" => None,
            other => Some(other.strip_prefix("by_duration:").and_then(time_before).ok_or_else(|| {
                properties.invalid("auto.offset.reset", "Use earliest, latest, none or by_duration:PnDTnHnMn.nS")
            })?),
        };
        Ok(Self {
            reset_to,
            reads_committed: properties.choice("isolation.level", &levels)?.unwrap_or(false),
            checks_crcs: properties.boolean("check.crcs", true)?,
            creates_topics: properties.boolean("allow.auto.create.topics", true)?,
            excludes_internal: properties.boolean("exclude.internal.topics", true)?,
            fetch_bytes_min: properties.number("fetch.min.bytes", 1)?,
            fetch_bytes_max: properties.number("fetch.max.bytes", 50 << 20)?,
            partition_bytes_max: properties.number("max.partition.fetch.bytes", 1 << 20)?,
            fetch_wait: properties.time("fetch.max.wait.ms", 500)?,
            metadata_age_max: properties.time("metadata.max.age.ms", 300_000)?,
        })
    }
}

impl GroupConfig {
    pub(super) fn read(properties: &Properties) -> Result<Self, Error> {
        const STRATEGY: &str = "partition.assignment.strategy";
        let named = |classes: &str| classes.split(',').filter_map(Assignor::of_class).collect();
        let assignors = properties.get(STRATEGY).map_or_else(|| vec![Assignor::Range], named);
        if assignors.is_empty() {
            return Err(properties.invalid(STRATEGY, "This tool supports RangeAssignor and RoundRobinAssignor"));
        }
        let commit_interval = properties.time("auto.commit.interval.ms", 5_000)?;
        Ok(Self {
            id: properties.text("group.id", ""),
            instance_id: properties.get("group.instance.id").map(str::to_owned),
            is_classic: properties.choice("group.protocol", &[("classic", true), ("consumer", false)])?.unwrap_or(true),
            assignors,
            remote_assignor: properties.get("group.remote.assignor").map(str::to_owned),
            session_timeout: properties.time("session.timeout.ms", 45_000)?,
            rebalance_timeout: properties.time("max.poll.interval.ms", 300_000)?,
            heartbeat_interval: properties.time("heartbeat.interval.ms", 3_000)?,
            commit_interval: properties.boolean("enable.auto.commit", true)?.then_some(commit_interval),
        })
    }
}

/// The current time minus `duration`, in milliseconds since 1970.
pub fn time_before(duration: &str) -> Option<i64> {
    Some(Timestamp::now().as_millisecond().saturating_sub(duration_ms(duration)?).max(0))
}

/// Parses Java's durations, the other forms of ISO 8601, and forms such as `90m`.
fn duration_ms(text: &str) -> Option<i64> {
    iso_duration::parse_ms(text).or_else(|| {
        let span: Span = text.parse().ok()?;
        Some(span.total((Unit::Millisecond, SpanRelativeTo::days_are_24_hours())).ok()? as i64)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_the_forms_of_java_and_some_more() {
        assert_eq!(["PT2H-30M", "PT1.5H", "90m"].map(duration_ms), [Some(5_400_000); 3]);
        assert_eq!(duration_ms("soon"), None);
    }
}
