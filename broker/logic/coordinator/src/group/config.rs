//! The effective configs of a group: its dynamic configs within the broker's bounds, or else the broker's defaults.
//!
//! Source: `GroupConfig`, `GroupMetadataManager.consumerGroupSessionTimeoutMs` and its neighbours.

use std::fmt;
use std::sync::Arc;

use milena_metadata::image::{ConfigMap, ConfigResource, ConfigResourceType};
use milena_protocol::Timestamp;

use super::GroupMoment;
use super::settings::{Bounded, GroupSettings};

/// The kinds of groups whose coordinator assigns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GroupKind {
    Consumer,
    Share,
    Streams,
}

impl fmt::Display for GroupKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// The configs that each kind of group has under its own prefix, such as `share.session.timeout.ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_field_names, reason = "named as their keys")]
pub(super) struct GroupConfig {
    pub(super) session_timeout_ms: i32,
    pub(super) heartbeat_interval_ms: i32,
    assignment_interval_ms: i32,
}

impl GroupConfig {
    /// The group's current configs.
    pub(super) fn of(kind: GroupKind, group: &Arc<str>, at: GroupMoment<'_>) -> Self {
        let (timing, [session, heartbeat, assignment]) = match kind {
            GroupKind::Consumer => (
                at.settings.consumer,
                ["consumer.session.timeout.ms", "consumer.heartbeat.interval.ms", "consumer.assignment.interval.ms"],
            ),
            GroupKind::Share => (
                at.settings.share,
                ["share.session.timeout.ms", "share.heartbeat.interval.ms", "share.assignment.interval.ms"],
            ),
            GroupKind::Streams => (
                at.settings.streams,
                ["streams.session.timeout.ms", "streams.heartbeat.interval.ms", "streams.assignment.interval.ms"],
            ),
        };
        let configs = configs(group, at);
        Self {
            session_timeout_ms: value(configs, session, timing.session_timeout_ms),
            heartbeat_interval_ms: value(configs, heartbeat, timing.heartbeat_interval_ms),
            assignment_interval_ms: value(configs, assignment, timing.assignment_interval_ms),
        }
    }

    /// Whether the assignment interval has passed since the last target assignment was `computed` (0: never). A time in
    /// the future comes from another clock, and must not block the group until this clock reaches it.
    pub(super) fn may_assign(self, computed: Timestamp, now: Timestamp) -> bool {
        computed == 0 || i128::from(now.abs_diff(computed)) >= self.assignment_interval_ms.into()
    }
}

/// The keys `streams.*` of a group that say how its tasks catch up, and where their standby copies go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskConfig {
    pub num_warmup_replicas: i32,
    pub task_offset_interval_ms: i32,
    pub acceptable_recovery_lag: i64,
    pub rack_aware_assignment_tags: Vec<String>,
}

impl TaskConfig {
    /// The settings of a group that has these configs.
    pub fn of(configs: &ConfigMap, settings: &GroupSettings) -> Self {
        let interval = settings.group_streams_task_offset_interval_ms;
        let warmup = settings.group_streams_num_warmup_replicas;
        let lag = configs.get("streams.acceptable.recovery.lag").and_then(|lag| lag.trim().parse().ok());
        let tags = match configs.get("streams.rack.aware.assignment.tags") {
            Some(tags) => tags.split(',').map(str::trim).filter(|tag| !tag.is_empty()).map(str::to_owned).collect(),
            None => settings.group_streams_rack_aware_assignment_tags.clone(),
        };
        Self {
            num_warmup_replicas: value(configs, "streams.num.warmup.replicas", warmup),
            task_offset_interval_ms: value(configs, "streams.task.offset.interval.ms", interval),
            acceptable_recovery_lag: lag.unwrap_or(settings.group_streams_acceptable_recovery_lag),
            rack_aware_assignment_tags: tags,
        }
    }
}

/// The current [`TaskConfig`] of a streams group.
pub(super) fn task_config(group: &Arc<str>, at: GroupMoment<'_>) -> TaskConfig {
    TaskConfig::of(configs(group, at), at.settings)
}

/// The standby replicas of each stateful task of a streams group.
pub(super) fn standby_replicas(group: &Arc<str>, at: GroupMoment<'_>) -> i32 {
    value(configs(group, at), "streams.num.standby.replicas", at.settings.group_streams_num_standby_replicas)
}

/// How long an empty streams group waits for more members.
pub(super) fn initial_rebalance_delay_ms(group: &Arc<str>, at: GroupMoment<'_>) -> i32 {
    let broker = Bounded { value: at.settings.group_streams_initial_rebalance_delay_ms, min: 0, max: i32::MAX };
    value(configs(group, at), "streams.initial.rebalance.delay.ms", broker)
}

fn configs<'a>(group: &Arc<str>, at: GroupMoment<'a>) -> &'a ConfigMap {
    at.image.configs.get(&ConfigResource { resource_type: ConfigResourceType::Group, name: Arc::clone(group) })
}

fn value(configs: &ConfigMap, key: &str, broker: Bounded) -> i32 {
    let own = configs.get(key).and_then(|value| value.trim().parse::<i32>().ok());
    own.map_or(broker.value, |value| value.min(broker.max).max(broker.min))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_groups_keys_for_tasks_go_before_the_brokers_within_its_bounds() {
        let own = [
            ("streams.num.warmup.replicas", "21"),
            ("streams.task.offset.interval.ms", "1"),
            ("streams.rack.aware.assignment.tags", "zone, row"),
        ];
        let own: ConfigMap = own.iter().map(|&(key, value)| (Arc::<str>::from(key), Arc::<str>::from(value))).collect();
        let expected = TaskConfig {
            num_warmup_replicas: 20,
            task_offset_interval_ms: 15_000,
            acceptable_recovery_lag: 10_000,
            rack_aware_assignment_tags: vec!["zone".into(), "row".into()],
        };
        assert_eq!(TaskConfig::of(&own, &GroupSettings::default()), expected);
    }
}
