//! Classifies the errors of requests.

use milena_client::Error;

pub(crate) const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
pub(crate) const GROUP_AUTHORIZATION_FAILED: i16 = 30;
pub(crate) const CLUSTER_AUTHORIZATION_FAILED: i16 = 31;
pub(crate) const TRANSACTIONAL_ID_AUTHORIZATION_FAILED: i16 = 53;

/// Whether the error is of this Java class, named without its package.
pub(crate) fn is_of_class(error: &Error, class: &str) -> bool {
    error.class.rsplit('.').next() == Some(class)
}
