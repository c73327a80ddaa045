//! How long a request may take.

use std::time::Duration;

/// A request's timeout; `None` if it is zero or negative: Kafka then answers REQUEST_TIMED_OUT and does nothing.
pub(crate) fn timeout(timeout_ms: i32) -> Option<Duration> {
    (timeout_ms > 0).then(|| Duration::from_millis(timeout_ms as u64))
}

/// For requests without a timeout field: the default of `request.timeout.ms`.
pub(crate) const ADMIN_TIMEOUT: Duration = Duration::from_secs(30);
