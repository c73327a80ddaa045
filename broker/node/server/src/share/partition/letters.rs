//! Writes the dead letters of a window, and then archives their records. It runs beside the writes of the window's state.
//!
//! A failed attempt is repeated for as long as the window lives. Kafka gives up, and archives the record without a letter.

use std::sync::Arc;
use std::time::Duration;

use milena_metrics::activity::{BlockedLetters, Obstacle};
use milena_share::{DeadLetterConfig, DeadRecord, Window};
use milena_utils::Backoff;

use super::{LOGGER, SharePartition, UNUSED_MS, Usage};
use crate::share::Shares;
use crate::share::dead_letter_topic::{Failure, Written};

/// Maximum letters of one attempt.
const LETTERS_MAX: usize = 1_000;
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// Number of failed writes that are not reported, because a leader change causes a few failures.
const QUIET_FAILURES: u32 = 4;
/// After this many failures, an unused window checks again whether its group was reset or deleted.
/// An abandoned window checks after each failure.
const FAILURES_PER_CHECK: u32 = 12;
/// Maximum characters of a topic's name in a report. The group's config may hold any text.
const NAME_CHARS_MAX: usize = 250;

impl SharePartition {
    /// Why the dead letters of this window are not written.
    pub(in crate::share) fn blocked(&self) -> Option<BlockedLetters> {
        self.state.lock().blocked.clone()
    }

    /// Never returns.
    pub(super) async fn write_letters(&self, shares: &Shares) {
        let (group, mut failures, mut has_warned) = (&self.key.group, 0_u32, false);
        loop {
            let dead = self.dead_records(shares);
            if dead.is_empty() {
                self.letters.notified().await;
                continue;
            }
            let Some(config) = DeadLetterConfig::of(group, &shares.replicas.image()) else {
                let (count, name) = (dead.len(), self.name(shares));
                tracing::warn!(
                    target: LOGGER,
                    "The share group {group:?} archives {count} records of {name} without writing dead letters: the \
                     group's errors.deadletterqueue.topic.name is no longer set"
                );
                self.archive(shares, &dead);
                failures = 0;
                continue;
            };

            match Box::pin(shares.dead_letter_topics.write(&self.key, &config, &dead, &shares.counts)).await {
                Ok(Written { settled, too_large }) => {
                    if let Some(offset) = too_large
                        && !std::mem::replace(&mut has_warned, true)
                    {
                        let (name, topic) = (self.name(shares), &config.topic_name);
                        tracing::warn!(
                            target: LOGGER,
                            "The dead letter of the share group {group:?} for offset {offset} of {name} does not \
                             include a complete copy of the record: the record is too large for {topic}. Read it from \
                             its original topic, and raise the dead-letter topic's max.message.bytes"
                        );
                    }
                    self.archive(shares, &dead[..settled]);
                    failures = 0;
                }
                Err(failure) => {
                    failures = failures.saturating_add(1);
                    if failure.0 != Obstacle::Failing || failures > QUIET_FAILURES {
                        self.block(shares, &config, failure);
                    }
                    let is_abandoned = self.state.lock().usage == Usage::Abandoned;
                    if is_abandoned || failures.is_multiple_of(FAILURES_PER_CHECK) {
                        self.doubt_if_unused(shares);
                    }
                    // The leadership may have ended, or a fetch may wait for the end of this window.
                    self.work.notify_one();
                    tokio::time::sleep(RETRY_BACKOFF.pause_at(failures - 1)).await;
                }
            }
        }
    }

    /// Warns that pending dead letters are discarded because the stored state was replaced. The window ends, and the
    /// doctor no longer reports it.
    pub(super) fn warn_of_dropped_letters(&self, shares: &Shares) {
        let count = self.state.lock().window.as_ref().map_or(0, Window::dead_count);
        if count > 0 {
            let (group, name) = (&self.key.group, self.name(shares));
            tracing::warn!(
                target: LOGGER,
                "The share group {group:?} discards {count} pending dead letters of {name}: the group's offsets were \
                 reset or deleted"
            );
        }
    }

    fn dead_records(&self, shares: &Shares) -> Vec<DeadRecord> {
        let config = shares.config(&self.key.group);
        let state = self.state.lock();
        state.window.iter().flat_map(|window| window.dead_records(&config)).take(LETTERS_MAX).collect()
    }

    fn archive(&self, shares: &Shares, records: &[DeadRecord]) {
        self.doubt_if_unused(shares);
        let was_blocked = {
            let state = &mut *self.state.lock();
            if let Some(window) = &mut state.window {
                window.archive(records);
            }
            state.blocked.take().is_some()
        };
        self.work.notify_one();
        if was_blocked {
            let (group, name) = (&self.key.group, self.name(shares));
            tracing::info!(
                target: LOGGER,
                "The share group {group:?} is no longer waiting to write records of {name} to the dead letter topic"
            );
        }
    }

    /// Dead letters can wait for a long time. Meanwhile a new group may have taken the same id, and must not get this
    /// window's state.
    fn doubt_if_unused(&self, shares: &Shares) {
        let state = &mut *self.state.lock();
        state.is_doubted |= state.usage != Usage::Used || shares.now() - state.used_at > UNUSED_MS;
    }

    /// Records a failure for the doctor, and logs it if its kind has changed.
    fn block(&self, shares: &Shares, config: &DeadLetterConfig, (obstacle, reason): Failure) {
        let mut blocked = BlockedLetters {
            group: self.key.group.to_string(),
            topic: self.topic(shares).to_string(),
            partition: self.key.partition,
            dead_letter_topic: config.topic_name.chars().take(NAME_CHARS_MAX).collect(),
            count: 0,
            obstacle,
            reason,
        };
        if self.blocked().is_none_or(|before| before.obstacle != obstacle) {
            let BlockedLetters { group, topic, partition, dead_letter_topic, reason, .. } = &blocked;
            tracing::warn!(
                target: LOGGER,
                "The dead letters of the share group {group:?} for {topic}-{partition} cannot be written to the topic \
                 {dead_letter_topic:?} yet: {reason}. The broker will retry, and delivery stops soon unless it \
                 succeeds. Run \"milena doctor\""
            );
        }
        let state = &mut *self.state.lock();
        blocked.count = state.window.as_ref().map_or(0, Window::dead_count);
        state.blocked = Some(blocked);
    }

    fn topic(&self, shares: &Shares) -> Arc<str> {
        shares.replicas.image().topics.by_id(self.key.topic_id).map(|topic| Arc::clone(&topic.name)).unwrap_or_default()
    }

    fn name(&self, shares: &Shares) -> String {
        format!("{}-{}", self.topic(shares), self.key.partition)
    }
}
