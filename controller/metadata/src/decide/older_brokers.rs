//! Protects brokers of an older release during a rolling upgrade: a node stops at a record that it cannot read.

use kafka_protocol::ResponseError;

use super::answer::ApiError;
use crate::image::{MetadataImage, SECURITY_RECORDS};

/// Checks that every registered broker reads the records of ACLs, credentials and quotas. A fenced broker counts, because
/// it may return with its old release.
pub(super) fn check_security_records(image: &MetadataImage) -> Result<(), ApiError> {
    let older = image.brokers.iter().find(|broker| !broker.has_feature(SECURITY_RECORDS));
    let Some(broker) = older else { return Ok(()) };
    let message = format!(
        "Broker {} runs a release without ACLs, credentials and quotas. Upgrade it, or unregister it if it is gone.",
        broker.id
    );
    Err(ApiError::new(ResponseError::UnsupportedVersion, message))
}
