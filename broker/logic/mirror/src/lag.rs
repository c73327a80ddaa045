//! Sums of a topic's progress, for metrics, the doctor and the console. A sum is unknown if one of its parts is.

use crate::api::{Partition, Progress, State, Topic};

impl Topic {
    /// Whether the topic is being copied, so that its lag should be known.
    pub fn is_copied(&self) -> bool {
        matches!(self.state, State::Mirroring | State::Stopping)
    }

    /// The partitions that have no stop offset yet.
    pub fn unstopped(&self) -> impl Iterator<Item = &Partition> {
        self.partitions.iter().filter(|partition| self.state != State::Stopped && partition.stop_offset.is_none())
    }

    /// The partitions that are copied, and whose lag in records or in time is unknown.
    pub fn with_unknown_lag(&self) -> impl Iterator<Item = &Partition> {
        let is_unknown = |partition: &Partition| {
            partition.progress.as_ref().is_none_or(|it| it.lag_records.and(it.lag_ms).is_none())
        };
        self.unstopped().filter(move |partition| self.is_copied() && is_unknown(partition))
    }

    /// How many offsets the source is ahead. `None` also if all partitions are stopped.
    pub fn lag_records(&self) -> Option<i64> {
        known(self.unstopped(), |progress| progress.lag_records)?.into_iter().reduce(i64::saturating_add)
    }

    /// The longest lag of a partition.
    pub fn lag_ms(&self) -> Option<i64> {
        known(self.unstopped(), |progress| progress.lag_ms)?.into_iter().max()
    }

    /// How many offsets the source has beyond the stop offsets. Late records count also while other partitions are unknown.
    pub fn late_records(&self) -> Option<i64> {
        let stopped = self.partitions.iter().filter(|partition| partition.stop_offset.is_some());
        let parts: Vec<_> = stopped.map(|partition| partition.progress.as_ref()?.late_records).collect();
        let sum = parts.iter().flatten().copied().reduce(i64::saturating_add)?;
        (sum > 0 || !parts.contains(&None)).then_some(sum)
    }

    /// The index and the error of each partition that has an error.
    pub fn errors(&self) -> impl Iterator<Item = (i32, &str)> {
        self.partitions.iter().filter_map(|it| Some((it.index, it.progress.as_ref()?.error.as_deref()?)))
    }
}

fn known<'a>(partitions: impl Iterator<Item = &'a Partition>, read: fn(&Progress) -> Option<i64>) -> Option<Vec<i64>> {
    partitions.map(|partition| partition.progress.as_ref().and_then(read)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(state: State, stop_offset: Option<i64>, values: &[Option<i64>]) -> Topic {
        let partition = |&value: &Option<i64>| {
            let progress = Progress { lag_records: value, lag_ms: value, late_records: value, ..Progress::default() };
            Partition { stop_offset, progress: Some(progress), ..Partition::default() }
        };
        Topic { state, partitions: values.iter().map(partition).collect(), ..Topic::default() }
    }

    #[test]
    fn a_lag_is_known_only_if_all_its_parts_are() {
        let lag = |topic: Topic| (topic.lag_records(), topic.lag_ms(), topic.with_unknown_lag().count());
        assert_eq!(lag(topic(State::Mirroring, None, &[Some(2), Some(3)])), (Some(5), Some(3), 0));
        assert_eq!(lag(topic(State::Mirroring, None, &[Some(0), None])), (None, None, 1));
        assert_eq!(lag(topic(State::Paused, None, &[None])), (None, None, 0));
        assert_eq!(lag(topic(State::Stopping, Some(1), &[None])), (None, None, 0));

        let mut restarted = topic(State::Mirroring, None, &[Some(7)]);
        restarted.partitions[0].progress.as_mut().unwrap().lag_ms = None;
        assert_eq!(lag(restarted), (Some(7), None, 1));
    }

    #[test]
    fn late_records_are_0_only_if_all_partitions_say_so() {
        let late = |values: &[Option<i64>]| topic(State::Stopped, Some(1), values).late_records();
        assert_eq!(
            [late(&[Some(0), Some(0)]), late(&[Some(0), None]), late(&[Some(4), None])],
            [Some(0), None, Some(4)]
        );
    }
}
