//! Protects brokers of an older release during a rolling upgrade: a node stops at a record that it cannot read.
//!
//! An adopted cluster also has registrations that Apache Kafka made. They protect nothing: the guard keeps Kafka from
//! starting, and Milena registers anew.

use kafka_protocol::ResponseError;

use super::response::ApiError;
use crate::image::{BrokerRegistration, MetadataImage, SECURITY_RECORDS};

impl MetadataImage {
    /// Whether Apache Kafka made this registration before the cluster was adopted.
    pub fn is_left_by_kafka(&self, broker: &BrokerRegistration) -> bool {
        self.adopted.is_some() && !has_own_features(broker)
    }

    /// Whether this broker of a joined cluster is an Apache Kafka.
    pub fn runs_kafka(&self, id: i32) -> bool {
        self.is_joined() && self.brokers.get(id).is_some_and(|broker| !has_own_features(broker))
    }
}

fn has_own_features(broker: &BrokerRegistration) -> bool {
    broker.features.iter().any(|feature| feature.name.starts_with("milena."))
}

/// The registrations that Milena made, fenced ones included.
pub(super) fn milena_brokers(image: &MetadataImage) -> impl Iterator<Item = &BrokerRegistration> {
    image.brokers.iter().map(|broker| &**broker).filter(|broker| !image.is_left_by_kafka(broker))
}

/// Checks that every registered broker reads the records of ACLs, credentials and quotas. A fenced broker counts, because
/// it may return with its old release.
pub(super) fn check_security_records(image: &MetadataImage) -> Result<(), ApiError> {
    let older = milena_brokers(image).find(|broker| !broker.has_feature(SECURITY_RECORDS));
    let Some(broker) = older else { return Ok(()) };
    let message = format!(
        "Broker {} runs a release that does not support ACLs, credentials and quotas. Upgrade it, or unregister it if \
         it no longer exists.",
        broker.id
    );
    Err(ApiError::new(ResponseError::UnsupportedVersion, message))
}
