//! Builds this broker's requests for automatic topic creation, and fits the internal topics of a container to its cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_config::ServerConfig;
use milena_config::internal_topics::{FittedKeys, REPLICAS_MAX};
use milena_metadata::decide::{AutoCreateTopics, is_internal};
use milena_replica::replica::Replicas;
use tokio::time::{Instant, timeout_at};

/// How long after its startup a broker waits for the other brokers, which usually start at the same time.
const REGISTRATION_WAIT: Duration = Duration::from_secs(10);

pub(crate) struct AutoCreation {
    static_config: Arc<BTreeMap<String, String>>,
    fitted_keys: FittedKeys,
    replicas: Arc<Replicas>,
    waits_until: Instant,
}

impl AutoCreation {
    pub(crate) fn new(config: &ServerConfig, replicas: &Arc<Replicas>) -> Arc<Self> {
        Arc::new(Self {
            static_config: Arc::clone(&config.static_config),
            fitted_keys: config.fitted_keys.clone(),
            replicas: Arc::clone(replicas),
            waits_until: Instant::now() + REGISTRATION_WAIT,
        })
    }

    /// The request that creates these topics.
    pub(crate) async fn request(&self, names: Vec<Arc<str>>) -> AutoCreateTopics {
        if self.fitted_keys.is_empty() || !names.iter().any(|name| is_internal(name)) {
            return AutoCreateTopics::new(names, &self.static_config);
        }

        let brokers = || self.replicas.image().brokers.len();
        let mut changes = self.replicas.changes();
        _ = timeout_at(self.waits_until, changes.wait_for(|_| brokers() >= REPLICAS_MAX)).await;
        AutoCreateTopics::new(names, &self.fitted_keys.fit(&self.static_config, brokers()))
    }
}
