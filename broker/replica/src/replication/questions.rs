//! The fetches of one connection that the leader has not answered, and which of them a row answers.
//!
//! A follower repeats a fetch to report something new, so the leader may answer one position twice. The second row can arrive
//! after the follower has asked for its next position, and must not count as that answer.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Weak;

use milena_partition::FetchPosition;

use super::messages::{Asked, Row};
use crate::replica::followed::Key;
use crate::replica::partition::Partition;

/// The newest unanswered fetch of each partition. A partition is weak, because it may be deleted before the answer arrives.
#[derive(Default)]
pub(super) struct Questions(BTreeMap<Key, (Asked, Weak<Partition>)>);

impl Questions {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the same fetch is already in flight.
    pub(super) fn has(&self, question: &Asked) -> bool {
        let asked = self.0.get(&question.key);
        asked.is_some_and(|(asked, _)| asked.fetch == question.fetch && asked.has_readers >= question.has_readers)
    }

    pub(super) fn add(&mut self, question: Asked, partition: Weak<Partition>) {
        self.0.insert(question.key, (question, partition));
    }

    pub(super) fn remove(&mut self, key: &Key) {
        self.0.remove(key);
    }

    /// The partition of a row, and the position that the row was read for. `None` if it answers an earlier fetch: the answer to the
    /// newest one is still to come.
    ///
    /// A leader of an earlier release names only the leader epoch, so its row counts for the newest fetch. That is safe while the
    /// log only grows: an earlier row then overlaps the log, or continues it. After a cut, the fetcher must leave the connection.
    pub(super) fn answered(&mut self, row: &Row) -> Option<(Weak<Partition>, FetchPosition)> {
        let Entry::Occupied(entry) = self.0.entry(row.key) else { return None };
        let asked = entry.get().0.fetch.position();
        let read_for = row.read_for.unwrap_or(FetchPosition { leader_epoch: row.leader_epoch, ..asked });
        if read_for != asked {
            return None;
        }
        let partition = if row.keeps_waiting { Weak::clone(&entry.get().1) } else { entry.remove().1 };
        Some((partition, read_for))
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::ResponseError;
    use milena_partition::FollowerFetch;

    use super::super::messages::Answer;
    use super::*;

    const KEY: Key = (7, 3);
    const NEWEST: FetchPosition = FetchPosition { leader_epoch: 2, fetch_offset: 30, last_fetched_epoch: 1 };

    fn asked() -> Questions {
        let fetch = FollowerFetch {
            replica_id: 1,
            broker_epoch: 1,
            leader_epoch: 2,
            fetch_offset: 30,
            last_fetched_epoch: 1,
            log_start_offset: 0,
            cleaned: 0,
        };
        let mut questions = Questions::default();
        questions.add(Asked { key: KEY, fetch, high_watermark: 0, has_readers: false }, Weak::new());
        questions
    }

    fn row(read_for: FetchPosition) -> Row {
        let answer = Answer::Refused(ResponseError::NotLeaderOrFollower);
        Row { key: KEY, leader_epoch: read_for.leader_epoch, read_for: Some(read_for), keeps_waiting: false, answer }
    }

    fn answered(questions: &mut Questions, row: &Row) -> Option<FetchPosition> {
        questions.answered(row).map(|(_, read_for)| read_for)
    }

    /// A row for a high offset counted as the answer for offset 0, and a new replica joined without the beginning of its log.
    #[test]
    fn a_row_for_another_position_leaves_the_newest_fetch_open() {
        let mut questions = asked();
        for earlier in [
            FetchPosition { fetch_offset: 500, ..NEWEST },
            FetchPosition { last_fetched_epoch: 0, ..NEWEST },
            FetchPosition { leader_epoch: 1, ..NEWEST },
        ] {
            assert_eq!(answered(&mut questions, &row(earlier)), None);
        }
        assert_eq!(answered(&mut questions, &Row { keeps_waiting: true, ..row(NEWEST) }), Some(NEWEST));
        assert_eq!(answered(&mut questions, &row(NEWEST)), Some(NEWEST));
        assert_eq!(answered(&mut questions, &row(NEWEST)), None);
    }

    #[test]
    fn a_row_of_an_earlier_release_counts_for_the_newest_fetch_of_its_epoch() {
        let mut questions = asked();
        assert_eq!(answered(&mut questions, &Row { read_for: None, leader_epoch: 1, ..row(NEWEST) }), None);
        assert_eq!(answered(&mut questions, &Row { read_for: None, ..row(NEWEST) }), Some(NEWEST));
    }
}
