//! Logs the authorizer's decisions with Kafka's messages: denials at INFO, grants at DEBUG.
//!
//! A client without any permission can cause denials, so their number and their length are limited.

use std::fmt::Display;

use milena_metadata::authorizer::{Action, Rule, host_address};
use milena_storage::env::Clock;
use parking_lot::Mutex;

const LOGGER: &str = "kafka.authorizer.logger";
/// Maximum denials logged in one second. Further ones are counted.
const DENIALS_PER_SECOND_MAX: u64 = 100;
/// Maximum characters of a name or a rule in a line.
const TEXT_CHARS_MAX: usize = 500;

/// Writes the decisions of one node.
#[derive(Debug, Default)]
pub(crate) struct AuthorizerLog {
    window: Mutex<Window>,
}

/// The latest second that had a denial.
#[derive(Debug, Default)]
struct Window {
    second: u64,
    denials: u64,
}

impl AuthorizerLog {
    /// Logs the decision about an action on the resource `name`, for a request of the API `api`.
    pub(crate) fn write(&self, clock: &dyn Clock, api: &str, action: Action<'_>, name: &str, rule: Rule<'_>) {
        if rule.allows() {
            tracing::debug!(target: LOGGER, "{}", line(api, action, name, rule));
            return;
        }
        let Some(omitted) = self.window.lock().admit(clock.monotonic().as_secs()) else { return };
        if omitted > 0 {
            tracing::info!(target: LOGGER, "{omitted} more denials by the authorizer were not logged");
        }
        tracing::info!(target: LOGGER, "{}", line(api, action, name, rule));
    }
}

impl Window {
    /// Counts a denial. If it may be logged, returns how many were omitted before it.
    fn admit(&mut self, second: u64) -> Option<u64> {
        if second > self.second {
            let before = std::mem::replace(self, Self { second, denials: 1 });
            return Some(before.denials.saturating_sub(DENIALS_PER_SECOND_MAX));
        }
        self.denials += 1;
        (self.denials <= DENIALS_PER_SECOND_MAX).then_some(0)
    }
}

fn line(api: &str, action: Action<'_>, name: &str, rule: Rule<'_>) -> String {
    let Action { principal, host, operation, resource_type, .. } = action;
    let verdict = if rule.allows() { "Allowed" } else { "Denied" };
    let advice = rule.advice().map(|advice| format!(". {advice}")).unwrap_or_default();
    let (principal, host, name, rule) = (escaped(principal), host_address(host), escaped(name), escaped(rule));
    format!(
        "Principal = {principal} is {verdict} operation = {operation} from host = {host} on resource = \
         {resource_type:?}:LITERAL:{name} for request = {api} with resourceRefCount = 1 based on rule {rule}{advice}"
    )
}

fn escaped(text: impl Display) -> String {
    text.to_string().chars().take(TEXT_CHARS_MAX).flat_map(char::escape_debug).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_denials_is_counted_and_not_logged() {
        let mut window = Window::default();
        assert_eq!((0..250).filter_map(|_| window.admit(7)).count(), 100);
        assert_eq!([window.admit(9), window.admit(9), window.admit(10)], [Some(150), Some(0), Some(0)]);
    }
}
