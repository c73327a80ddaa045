//! The defaults of all brokers that Milena sets itself, or asks the operator to set. They are configs so that every release reads their records.

use super::tiers::STORE_ID;
use super::{ConfigResource, ConfigResourceType, MIN_INSYNC_REPLICAS, MetadataImage, REMOVAL_PAUSED, RETENTION_PAUSED};
use crate::config_def::{ConfigDef, ConfigType};

/// Names the one upload that the operator gives up, so it allows no later loss.
pub const ACCEPT_LOSS: &str = "remote.log.accept.loss";

const OWN_CONFIGS: [ConfigDef; 4] = [
    ConfigDef::new(RETENTION_PAUSED, ConfigType::Boolean, None),
    ConfigDef::new(REMOVAL_PAUSED, ConfigType::Boolean, None),
    ConfigDef::new(STORE_ID, ConfigType::String, None),
    ConfigDef::new(ACCEPT_LOSS, ConfigType::String, None),
];

/// The definition of a broker key that Kafka lacks, and that Milena stores as a default.
pub fn own_config(name: &str) -> Option<ConfigDef> {
    OWN_CONFIGS.into_iter().find(|definition| definition.name == name)
}

impl MetadataImage {
    /// Whether a key stays if AlterConfigs omits it. The application has not set it, and does not know about it.
    pub fn outlasts_alter_configs(&self, resource: &ConfigResource, key: &str) -> bool {
        let is_default = resource.resource_type == ConfigResourceType::Broker && resource.name.is_empty();
        is_default && (own_config(key).is_some() || key == MIN_INSYNC_REPLICAS && self.features.elr_enabled())
    }
}
