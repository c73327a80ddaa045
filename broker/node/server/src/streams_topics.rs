//! Remembers which internal topics of streams groups are being created, and why others could not be.
//!
//! Every heartbeat of a group names its missing topics again. Source: `DefaultAutoTopicCreationManager`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Maximum failures that are remembered.
const FAILURES_MAX: usize = 1_000;
/// Maximum bytes of a failure's message. It may quote a client's configuration.
const MESSAGE_BYTES_MAX: usize = 2_000;

/// Times are those of the monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct StreamsTopics {
    /// The topics whose creation is in flight.
    creating: BTreeSet<Arc<str>>,
    /// For each topic: the error message, and the time until which its creation is not retried.
    failures: BTreeMap<Arc<str>, (String, Duration)>,
}

impl StreamsTopics {
    /// Returns whether the caller should create the topic. If so, the caller must call [`StreamsTopics::end`].
    pub(crate) fn begin(&mut self, topic: &Arc<str>, now: Duration) -> bool {
        self.failure(topic, now).is_none() && self.creating.insert(Arc::clone(topic))
    }

    /// Records the controller's response. A failure is remembered `until` that time.
    pub(crate) fn end(&mut self, topic: &str, failure: Option<&str>, until: Duration) {
        self.creating.remove(topic);
        let Some(message) = failure else { return };
        let message = &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)];
        self.failures.insert(topic.into(), (message.to_owned(), until));

        if self.failures.len() > FAILURES_MAX
            && let Some(oldest) = self.failures.iter().min_by_key(|(_, (_, until))| *until).map(|it| Arc::clone(it.0))
        {
            self.failures.remove(&oldest);
        }
    }

    /// Why the topic was not created, if that is recent.
    pub(crate) fn failure(&self, topic: &str, now: Duration) -> Option<&str> {
        self.failures.get(topic).filter(|(_, until)| now < *until).map(|(message, _)| message.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_created_once_at_a_time_and_not_soon_after_a_failure() {
        let (mut topics, topic, at) = (StreamsTopics::default(), "changelog".into(), Duration::from_secs);
        assert_eq!([topics.begin(&topic, at(0)), topics.begin(&topic, at(1))], [true, false]);
        topics.end(&topic, Some("too few brokers"), at(10));
        assert_eq!((topics.begin(&topic, at(9)), topics.failure(&topic, at(9))), (false, Some("too few brokers")));
        assert_eq!((topics.begin(&topic, at(10)), topics.failure(&topic, at(10))), (true, None));

        for index in 0..FAILURES_MAX {
            topics.end(&index.to_string(), Some("no"), at(20));
        }
        assert_eq!((topics.failures.len(), topics.failure(&topic, at(9))), (FAILURES_MAX, None));
    }
}
