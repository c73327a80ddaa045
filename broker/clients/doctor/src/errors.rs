//! Classifies the errors of requests.

use milena_client::Error;

/// Whether the error is of this Java class, named without its package.
pub(crate) fn is_of_class(error: &Error, class: &str) -> bool {
    error.class.rsplit('.').next() == Some(class)
}
