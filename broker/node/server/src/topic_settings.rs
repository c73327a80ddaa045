//! The settings of each topic's partitions, from the topic's configuration and the broker's.

use std::sync::Arc;

use milena_config::LiveConfig;
use milena_metadata::image::MetadataImage;
use milena_metadata::topic_config;
use milena_replica::replica::TopicSettings;
use milena_storage::LogConfig;

use crate::replaced_metadata::Paused;

/// The current settings. A topic's own values override the broker's.
#[derive(Debug)]
pub(crate) struct LiveTopicSettings(pub(crate) Arc<LiveConfig>, pub(crate) Paused);

impl TopicSettings for LiveTopicSettings {
    fn log_config(&self, image: &MetadataImage, topic: &str) -> Arc<LogConfig> {
        let mut config = milena_config::log_config(image.configs.topic(topic), &self.0.settings().log);
        config.is_retention_paused = self.1.covers(image, topic);
        Arc::new(config)
    }

    fn min_in_sync(&self, image: &MetadataImage, topic: &str) -> i32 {
        min_in_sync(&self.0, image, topic)
    }

    fn producer_id_expiration_ms(&self, _: &MetadataImage) -> i64 {
        i64::from(self.0.settings().producer_id_expiration_ms)
    }

    fn replica_lag_time_max_ms(&self) -> i64 {
        self.0.settings().replica_lag_time_max_ms
    }

    fn delete_topic_retention_ms(&self, image: &MetadataImage) -> i64 {
        self.0.layers(image).deleted_retention_ms()
    }
}

/// A topic's `min.insync.replicas`.
pub(crate) fn min_in_sync(live: &LiveConfig, image: &MetadataImage, topic: &str) -> i32 {
    let own = topic_config::own_value(image.configs.topic(topic), "min.insync.replicas");
    own.and_then(|value| value.as_i64()).map_or_else(|| live.settings().min_insync_replicas, |value| value as i32)
}
