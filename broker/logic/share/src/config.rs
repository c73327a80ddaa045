//! The effective configs of a share group: its own configs within the broker's bounds, or else the broker's values.
//!
//! Source: `ShareGroupConfig`, `ShareGroupConfigProvider`.

use std::sync::Arc;

use milena_metadata::group_config::OffsetReset;
use milena_metadata::image::{ConfigResource, ConfigResourceType, MetadataImage};

/// The broker's value of a key, and the bounds for a group's own value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounded {
    pub min: i32,
    pub default: i32,
    pub max: i32,
}

/// The broker's keys `group.share.*` and `errors.*` that concern the delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareSettings {
    pub record_lock_duration_ms: Bounded,
    pub delivery_count_limit: Bounded,
    pub partition_max_record_locks: Bounded,
    pub max_share_sessions: i32,
    pub deadletterqueue_auto_create_topics_enable: bool,
    pub deadletterqueue_topic_name_prefix: String,
}

/// The keys `share.*` of a group that concern the delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareConfig {
    pub record_lock_duration_ms: i32,
    pub delivery_count_limit: i16,
    pub partition_max_record_locks: i32,
    pub auto_offset_reset: OffsetReset,
    pub renew_acknowledge_enable: bool,
    /// Whether `share.isolation.level` is `read_committed`.
    pub is_read_committed: bool,
    /// Whether the group names a dead-letter topic, and `share.version` allows that.
    pub has_dead_letter_topic: bool,
}

impl ShareConfig {
    /// The delivery count from which a portion is delivered alone, and is halved with each attempt.
    pub fn halved_from(&self) -> i16 {
        ((self.delivery_count_limit + 1) / 2).max(2)
    }

    /// The group's current configs.
    pub fn of(group: &Arc<str>, image: &MetadataImage, settings: &ShareSettings) -> Self {
        let resource = ConfigResource { resource_type: ConfigResourceType::Group, name: Arc::clone(group) };
        let configs = image.configs.get(&resource);
        let own = |key: &str| configs.get(key).map(|value| value.trim());
        let number = |key: &str, Bounded { min, default, max }| {
            own(key).and_then(|value| value.parse::<i32>().ok()).map_or(default, |value| value.min(max).max(min))
        };
        Self {
            record_lock_duration_ms: number("share.record.lock.duration.ms", settings.record_lock_duration_ms),
            delivery_count_limit: number("share.delivery.count.limit", settings.delivery_count_limit) as i16,
            partition_max_record_locks: number("share.partition.max.record.locks", settings.partition_max_record_locks),
            auto_offset_reset: own("share.auto.offset.reset").and_then(OffsetReset::parse).unwrap_or_default(),
            renew_acknowledge_enable: !own("share.renew.acknowledge.enable")
                .is_some_and(|value| value.eq_ignore_ascii_case("false")),
            is_read_committed: own("share.isolation.level") == Some("read_committed"),
            has_dead_letter_topic: own("errors.deadletterqueue.topic.name").is_some_and(|name| !name.is_empty())
                && image.features.has_dead_letter_topics(),
        }
    }
}

/// The keys `errors.deadletterqueue.*` of a group that names a dead-letter topic, and of that topic (KIP-1191).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterConfig {
    /// The group's `errors.deadletterqueue.topic.name`. The topic may not exist, and the name may be invalid.
    pub topic_name: Arc<str>,
    /// The group's `errors.deadletterqueue.copy.record.enable`.
    pub copy_record_enable: bool,
    /// The topic's `errors.deadletterqueue.group.enable`.
    pub group_enable: bool,
}

impl DeadLetterConfig {
    /// The group's current settings; `None` if it names no topic.
    pub fn of(group: &Arc<str>, image: &MetadataImage) -> Option<Self> {
        let resource = ConfigResource { resource_type: ConfigResourceType::Group, name: Arc::clone(group) };
        let configs = image.configs.get(&resource);
        let topic_name = configs.get("errors.deadletterqueue.topic.name")?.trim();
        let is_set = |value: Option<&Arc<str>>| value.is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
        (!topic_name.is_empty()).then(|| Self {
            topic_name: topic_name.into(),
            copy_record_enable: is_set(configs.get("errors.deadletterqueue.copy.record.enable")),
            group_enable: is_set(image.configs.topic(topic_name).get("errors.deadletterqueue.group.enable")),
        })
    }
}
