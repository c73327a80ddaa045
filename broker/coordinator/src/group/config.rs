//! What is configured for one group: its own dynamic configuration, within the broker's bounds, else the broker's defaults.
//!
//! Source: `GroupConfig`, `GroupMetadataManager.consumerGroupSessionTimeoutMs` and its neighbours.

use std::sync::Arc;

use milena_metadata::image::{ConfigResource, ConfigResourceType};

use crate::group::At;

/// The keys `consumer.*` of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_field_names, reason = "named as their keys")]
pub(super) struct GroupConfig {
    /// `consumer.session.timeout.ms`
    pub(super) session_timeout_ms: i32,
    /// `consumer.heartbeat.interval.ms`
    pub(super) heartbeat_interval_ms: i32,
    /// `consumer.assignment.interval.ms`
    pub(super) assignment_interval_ms: i32,
}

impl GroupConfig {
    /// What holds for this group now.
    pub(super) fn of(group: &Arc<str>, at: At<'_>) -> Self {
        let settings = at.settings;
        let resource = ConfigResource { resource_type: ConfigResourceType::Group, name: Arc::clone(group) };
        let configs = at.image.configs.get(&resource);
        let value = |key: &str, default: i32, min: i32, max: i32| {
            let own = configs.get(key).and_then(|value| value.trim().parse::<i32>().ok());
            own.map_or(default, |value| value.min(max).max(min))
        };
        Self {
            session_timeout_ms: value(
                "consumer.session.timeout.ms",
                settings.group_consumer_session_timeout_ms,
                settings.group_consumer_min_session_timeout_ms,
                settings.group_consumer_max_session_timeout_ms,
            ),
            heartbeat_interval_ms: value(
                "consumer.heartbeat.interval.ms",
                settings.group_consumer_heartbeat_interval_ms,
                settings.group_consumer_min_heartbeat_interval_ms,
                settings.group_consumer_max_heartbeat_interval_ms,
            ),
            assignment_interval_ms: value(
                "consumer.assignment.interval.ms",
                settings.group_consumer_assignment_interval_ms,
                settings.group_consumer_min_assignment_interval_ms,
                settings.group_consumer_max_assignment_interval_ms,
            ),
        }
    }
}
