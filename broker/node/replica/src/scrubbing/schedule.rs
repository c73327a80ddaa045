//! Decides when a leader verifies each partition, and stores the progress in a file, the *note*, so that it survives a
//! restart.
//!
//! Each partition has its own time in the interval, from a hash of its id. So the reads are spread out, and every
//! leader computes the same time. Each log dir has a copy of the note, once there is something to store.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use milena_metrics::verification::{Repair, Verdict};
use milena_protocol::{Timestamp, TopicIdPartition};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::api::{Record, Urgency};
use super::scrubber::Scrubber;
use crate::env::{self, FewTasks};
use crate::replica::partition::Partition;
use crate::replica::repair::integrity::stored::SCRUB_NOTE;

/// The bounds of the interval at which a broker checks the schedule. It saves its progress every `CHECK_INTERVAL_MAX`.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);
const CHECK_INTERVAL_MAX: Duration = Duration::from_mins(1);
/// Number of retries per interval for a partition that could not be verified.
const RETRIES: i64 = 24;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Note {
    /// By the id of the topic and the index of the partition.
    records: Vec<((u64, u64), i32, Record)>,
    repairs: Vec<Repair>,
}

/// The partition's latest scheduled time, at or before `now`.
fn last_turn(
    TopicIdPartition { topic_id, partition: index }: TopicIdPartition,
    interval_ms: i64,
    now: Timestamp,
) -> Timestamp {
    let (high, low) = topic_id.as_u64_pair();
    // The golden ratio spreads the partitions of one topic evenly.
    let share = (high ^ low).wrapping_add((index as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15));
    let phase = ((u128::from(share) * interval_ms as u128) >> 64) as i64;
    now.saturating_sub(now.saturating_sub(phase).rem_euclid(interval_ms))
}

impl Record {
    /// Notes the end of an attempt.
    pub(super) fn conclude(
        &mut self,
        verdict: Verdict,
        finding: String,
        urgency: Urgency,
        now: Timestamp,
        interval_ms: i64,
    ) {
        if verdict != Verdict::NotSeen || self.verdict <= Verdict::NotSeen {
            (self.verdict, self.finding) = (verdict, finding);
        }
        self.ended = Some(now);
        self.verified = if verdict == Verdict::Equal { Some(now) } else { self.verified };
        match (verdict, urgency) {
            (Verdict::NotSeen, Urgency::Scheduled) => self.due = Some(now.saturating_add(interval_ms / RETRIES)),
            // The attempt may have taken the place of a scheduled one.
            (Verdict::NotSeen, _) => self.due = self.due.or(Some(now.saturating_add(interval_ms / RETRIES))),
            _ => (self.due, self.resume_at) = (None, 0),
        }
    }
}

impl Scrubber {
    /// Runs for ever. It verifies one partition at a time, the one that has waited longest first.
    pub(super) async fn keep_schedule(self: &Arc<Self>) {
        let (started, mut changes) = (self.node.now(), self.node.live.changes());
        let interval = || Some(self.node.settings().log_scrub_interval_ms).filter(|ms| *ms > 0 && self.is_enabled());
        loop {
            let check_interval = interval().map_or(CHECK_INTERVAL_MAX, |ms| {
                Duration::from_millis(ms as u64 / 10).clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX)
            });
            _ = timeout(check_interval, changes.changed()).await;
            for partition in interval().map(|interval_ms| self.due(interval_ms, started)).unwrap_or_default() {
                if partition.leader_epoch().is_none() {
                    continue;
                }
                let turned_off = async { while interval().is_some() && changes.changed().await.is_ok() {} };
                tokio::select! {
                    biased;
                    () = turned_off => break,
                    _ = Box::pin(self.verify(&partition, Urgency::Scheduled, None)) => {}
                }
            }
        }
    }

    fn due(&self, interval_ms: i64, started: Timestamp) -> Vec<Arc<Partition>> {
        let (now, mut records, mut due) = (self.node.now(), self.records.lock(), Vec::new());
        for partition in self.node.replicas.all().into_iter().filter(|partition| partition.leader_epoch().is_some()) {
            let (partition_id, record) = (partition.id(), records.get(&partition.id()));
            let (turn, ended) = (last_turn(partition_id, interval_ms, now), record.and_then(|record| record.ended));
            // A clock that was set back must not postpone the scrubs.
            let has_turn = !(turn..=now.saturating_add(interval_ms)).contains(&ended.unwrap_or(started));
            let is_whole =
                || self.node.replicas.registration(&partition).is_some_and(|it| it.isr.len() == it.replicas.len());
            // Another attempt would read the in-sync replicas again, and see no more than the last one.
            let is_pending = record.and_then(|record| record.due).is_some_and(|due| due <= now);
            if has_turn || (is_pending && (ended.is_none() || is_whole())) {
                let record = records.entry(partition_id).or_default();
                due.push((*record.due.get_or_insert(turn), partition_id, partition));
            }
        }
        due.sort_by_key(|(due, partition_id, _)| (*due, *partition_id));
        due.into_iter().map(|(.., partition)| partition).collect()
    }

    /// Loads the note of an earlier run. An unreadable note only causes a repeated scrub.
    pub(super) fn read_note(&self) {
        let directories = self.node.replicas.directories();
        let texts = env::blocking(FewTasks::OfNode, || {
            (0..directories.len()).filter_map(|it| directories.read_note(it, SCRUB_NOTE)).collect::<Vec<_>>()
        });
        let notes = texts.iter().filter_map(|text| serde_json::from_str::<Note>(text).ok());
        let note =
            notes.max_by_key(|note| note.records.iter().map(|(.., record)| record.ended).max()).unwrap_or_default();

        let mut records = self.records.lock();
        for (topic, index, record) in note.records {
            records.entry(TopicIdPartition::new(Uuid::from_u64_pair(topic.0, topic.1), index)).or_insert(record);
        }
        drop(records);
        self.host().integrity.repairs.lock().extend(note.repairs);
        *self.noted.lock() = hash(&self.note_text());
    }

    /// Runs for ever.
    pub(super) async fn keep_note(&self) {
        loop {
            sleep(CHECK_INTERVAL_MAX).await;
            self.write_note().await;
        }
    }

    /// Writes the note if it has changed.
    pub(super) async fn write_note(&self) {
        let (text, replicas) = (self.note_text(), Arc::clone(&self.node.replicas));
        if std::mem::replace(&mut *self.noted.lock(), hash(&text)) == hash(&text) {
            return;
        }
        let write = move || {
            let directories = replicas.directories().iter().enumerate();
            for (log_dir, _) in directories.filter(|(_, it)| !it.health.is_offline() && !it.health.progress.hangs()) {
                replicas.directories().write_note(log_dir, SCRUB_NOTE, &text);
            }
        };
        // Only a panic makes it fail.
        _ = env::spawn_blocking(FewTasks::OfNode, write).await;
    }

    /// Also forgets the partitions that have left this broker.
    fn note_text(&self) -> String {
        let (image, mut records) = (self.node.image(), self.records.lock());
        records.retain(|partition_id, _| {
            image
                .topics
                .partition_by_id(partition_id.topic_id, partition_id.partition)
                .is_some_and(|it| it.replicas.contains(&self.node.id))
        });
        let note = Note {
            records: records
                .iter()
                .map(|(TopicIdPartition { topic_id, partition: index }, record)| {
                    (topic_id.as_u64_pair(), *index, record.clone())
                })
                .collect(),
            repairs: self.host().integrity.repairs.lock().iter().cloned().collect(),
        };
        serde_json::to_string(&note).unwrap_or_default()
    }
}

fn hash(text: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEEK_MS: i64 = 604_800_000;

    #[test]
    fn the_partitions_of_a_topic_have_their_turns_on_all_days() {
        let (topic_id, now) = (Uuid::from_u128(7), 1_700_000_000_000);
        let mut days = [0; 7];
        for index in 0..70 {
            let turn = last_turn(TopicIdPartition::new(topic_id, index), WEEK_MS, now);
            assert_eq!(last_turn(TopicIdPartition::new(topic_id, index), WEEK_MS, turn + WEEK_MS - 1), turn);
            days[((now - turn) * 7 / WEEK_MS) as usize] += 1;
        }
        assert!(days.iter().all(|count| (8..=12).contains(count)), "{days:?}");
    }

    #[test]
    fn an_attempt_that_sees_nothing_keeps_a_difference_and_the_progress() {
        let mut record = Record::default();
        record.conclude(Verdict::Different, "offset 5".to_owned(), Urgency::Scheduled, 1, WEEK_MS);
        record.resume_at = 3;
        record.conclude(Verdict::NotSeen, "no answer".to_owned(), Urgency::Scheduled, 2, WEEK_MS);
        assert_eq!((record.verdict, &*record.finding, record.resume_at), (Verdict::Different, "offset 5", 3));
        assert_eq!((record.verified, record.due), (None, Some(2 + WEEK_MS / RETRIES)));

        record.conclude(Verdict::Equal, String::new(), Urgency::Scheduled, 3, WEEK_MS);
        assert_eq!((record.verdict, record.verified, record.due, record.resume_at), (Verdict::Equal, Some(3), None, 0));
    }
}
