//! A restore and an undelete suspend a retention that would delete their records at once.

use milena_protocol::Timestamp;

/// The value of a retention key that sets no limit.
pub const NO_LIMIT: &str = "-1";
/// The keys that may be suspended.
pub const KEYS: [&str; 2] = ["retention.ms", "retention.bytes"];

/// The keys that would delete records at once. `config` returns a value in force, and `bytes` is the size of the
/// largest partition.
pub fn exceeded<'a>(
    config: impl Fn(&str) -> Option<&'a str>,
    oldest_ms: Option<Timestamp>,
    bytes: Option<i64>,
    now: Timestamp,
) -> Vec<&'static str> {
    if !config("cleanup.policy").is_none_or(|policy| policy.contains("delete")) {
        return Vec::new();
    }

    // The records grow older during the restore, and until somebody reads them.
    let age_ms = oldest_ms.map(|oldest_ms| now.saturating_sub(oldest_ms)).map(|age| age.saturating_add(age / 10));
    let limit = |key: &str| config(key).and_then(|value| value.parse::<i64>().ok()).filter(|limit| *limit >= 0);
    let measures = KEYS.into_iter().zip([age_ms, bytes]);
    let exceeded = measures.filter(|(key, measure)| limit(key).is_some_and(|limit| *measure > Some(limit)));
    exceeded.map(|(key, _)| key).collect()
}
