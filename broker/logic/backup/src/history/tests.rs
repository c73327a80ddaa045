//! Series of points of one topic, with the marks and the advice that they get.

use super::*;
use crate::chunk::{Chunk, Extent};
use crate::manifest::Topic;
use crate::object::ObjectRef;
use crate::partition::{Partition, Saved};

const MINUTE: i64 = 60_000;
const DAY: i64 = 86_400_000;
const RECORD_BYTES: usize = 100;
const WEEK: &str = "retention.ms=604800000";
const SECONDS: &str = "retention.ms=7000";

/// A backup of one topic. Points are known by their positions.
struct Backup {
    topic: &'static str,
    now: Timestamp,
    /// The time between points.
    interval_ms: i64,
    /// The age of new records when they are saved.
    age_ms: i64,
    points: Vec<(Name, Manifest, Snapshot)>,
    extents: Extents,
    /// The end of the saved records, by partition and chain.
    ends: BTreeMap<(i32, u64), Offset>,
    history: History,
}

impl Backup {
    fn new() -> Self {
        Self {
            topic: "orders",
            now: 100 * DAY,
            interval_ms: 5 * MINUTE,
            age_ms: 1,
            points: Vec::new(),
            extents: Extents::default(),
            ends: BTreeMap::new(),
            history: History::default(),
        }
    }

    /// Adds a point in which the topic has this id, these configs, and this start and end in each partition. Without
    /// partitions, the point lacks the topic.
    fn point(&mut self, id: u64, configs: &str, offsets: &[(Offset, Offset)]) {
        self.now += self.interval_ms;
        let mut topic = Topic { id: id.to_string(), ..Topic::default() };
        let configs = configs.split(' ').filter_map(|config| config.split_once('='));
        topic.configs = configs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        for (index, &(start, end)) in (0..).zip(offsets) {
            let mut partition = Partition::default();
            partition.saved = Some(Saved { chain: id, start, batches_end: end, end, is_late: false });
            topic.partitions.push(partition);

            let start = self.ends.insert((index, id), end).unwrap_or(start).min(end);
            let size = (end - start) as usize * RECORD_BYTES;
            let oldest_ms = Some(self.now - self.age_ms);
            let extents = vec![Extent { partition: index, chain: id, start, end, size, oldest_ms }];
            let object = ObjectRef::new(Name { time_ms: self.now, random: index as u64 }, b"");
            self.extents.add(Chunk { object, topic: self.topic.to_owned(), extents });
        }
        let mut manifest = Manifest::default();
        if !offsets.is_empty() {
            manifest.topics.insert(self.topic.to_owned(), topic);
        }

        let (name, new) = (Name { time_ms: self.now, random: 0 }, Snapshot::new(self.now, &manifest, |_| true));
        let earlier = self.points.iter().rev().map(|(name, _, snapshot)| (*name, snapshot));
        let length = window_length(self.now, earlier.clone().map(|(_, snapshot)| snapshot.time_ms));
        let window: Vec<_> = earlier.take(length).collect();
        let none = Extents::default();
        let extents = if self.history.suspects(&window, &new).is_empty() { &none } else { &self.extents };
        let changes = self.history.compare(&window, &new, Some(extents));

        let stored: Changes = serde_json::from_str(&serde_json::to_string(&changes).unwrap()).unwrap();
        self.history.add(name, &stored, |_| true);
        self.points.push((name, manifest, new));
    }

    fn position(&self, name: Name) -> usize {
        self.points.iter().position(|(it, ..)| *it == name).unwrap()
    }

    /// Each mark's cause, with the last point before it, and the first one after it.
    fn marks(&self) -> Vec<(Cause, usize, usize)> {
        let marks = self.history.changes(self.topic).filter_map(|(name, it)| Some((*name, it.mark.as_ref()?)));
        marks.map(|(name, mark)| (mark.cause, self.position(mark.before), self.position(name))).collect()
    }

    /// The advice for the newest point, after a prune of the points before `oldest`.
    fn advice(&self, oldest: usize) -> Vec<(Option<usize>, bool)> {
        let listed = self.points[oldest..].iter().map(|(name, ..)| *name).collect();
        let (chosen, manifest, _) = self.points.last().unwrap();
        let advice = self.history.advice(&listed, *chosen, manifest);
        advice.iter().map(|it| (it.point.map(|name| self.position(name)), it.is_recent)).collect()
    }
}

/// The marks of a topic with one partition, one id and young records.
fn marks(points: &[(&str, Offset, Offset)]) -> Vec<(Cause, usize, usize)> {
    let mut backup = Backup::new();
    for &(configs, start, end) in points {
        backup.point(1, configs, &[(start, end)]);
    }
    backup.marks()
}

/// A backup whose points have these ids and end offsets. The id 0 stands for a point without the topic.
fn recreated(points: &[(u64, Offset)]) -> Backup {
    let mut backup = Backup::new();
    for &(id, end) in points {
        backup.point(id, WEEK, &[(0, end)][..usize::from(id != 0)]);
    }
    backup
}

#[test]
fn a_topic_that_loses_most_of_its_young_records_gets_a_mark() {
    assert_eq!(marks(&[(WEEK, 0, 100), (WEEK, 100, 120)]), [(Cause::Lost(100), 0, 1)]);
    assert_eq!(marks(&[("", 0, 100), ("", 0, 110), ("", 60, 110)]), [(Cause::Lost(60), 1, 2)]);
    assert_eq!(marks(&[(WEEK, 0, 100), (WEEK, 0, 10)]), [(Cause::Lost(90), 0, 1)], "the log has lost its end");
    assert_eq!(marks(&[(WEEK, 0, 100), (WEEK, 50, 100)]), []);
}

#[test]
fn a_loss_over_several_points_names_the_point_before_all_of_it() {
    assert_eq!(marks(&[(WEEK, 0, 100), (WEEK, 30, 100), (WEEK, 60, 100)]), [(Cause::Lost(60), 0, 2)]);
    let with_pause = [(WEEK, 0, 100), (SECONDS, 40, 101), (SECONDS, 40, 102), (SECONDS, 102, 103)];
    assert_eq!(marks(&with_pause), [(Cause::Lost(100), 0, 3)]);

    // One broker after the other deletes, once a day.
    let mut backup = Backup { interval_ms: DAY, ..Backup::new() };
    for starts in [[0, 0, 0], [9, 0, 0], [9, 9, 0], [9, 9, 9]] {
        backup.point(1, WEEK, &starts.map(|start| (start, 9)));
    }
    assert_eq!(backup.marks(), [(Cause::Lost(18), 0, 2), (Cause::Lost(9), 2, 3)]);
    assert_eq!(backup.advice(0), [(Some(0), true), (Some(2), true)]);
    assert_eq!(backup.advice(1), [(Some(1), true), (Some(2), true)], "the next best point takes its place");
}

#[test]
fn a_lowered_retention_gets_one_mark_however_late_it_acts() {
    let mut backup = Backup::new();
    backup.point(1, WEEK, &[(0, 100)]);
    for end in 101..=140 {
        backup.point(1, SECONDS, &[(0, end)]);
    }
    for start in [140, 150, 160] {
        backup.point(1, SECONDS, &[(start, start + 10)]);
    }
    assert_eq!(backup.marks(), [(Cause::Lost(140), 40, 41)]);

    let raised = |position: usize| {
        let (name, manifest, _) = &backup.points[position];
        let (topic, retention) = backup.history.wrong_retentions(*name).next()?;
        Some(retention.raise(&mut manifest.topics[topic].clone()).join(" "))
    };
    assert_eq!([0, 1, 40, 41].map(raised), [None, Some(WEEK.to_owned()), Some(WEEK.to_owned()), None]);
}

#[test]
fn a_lowered_size_or_a_new_policy_gets_a_mark() {
    let lost = [(Cause::Lost(90), 1, 2)];
    let (large, small) = ("retention.bytes=99999", "retention.bytes=1000");
    assert_eq!(marks(&[(large, 0, 99), (small, 0, 100), (small, 90, 100)]), lost);
    let compact = "cleanup.policy=compact retention.ms=7000";
    assert_eq!(marks(&[(compact, 0, 99), (SECONDS, 0, 100), (SECONDS, 90, 100)]), lost);
}

#[test]
fn unchanged_retention_and_compaction_get_no_mark() {
    for configs in [SECONDS, "retention.bytes=1000", "cleanup.policy=compact"] {
        assert_eq!(marks(&[(configs, 0, 100), (configs, 100, 150), (configs, 140, 150)]), [], "{configs}");
    }

    // A quiet topic loses its only segment. Only the age of the records tells this from DeleteRecords.
    for (age_ms, marks) in [(7 * DAY, 0), (6 * DAY, 1)] {
        let mut backup = Backup { age_ms, ..Backup::new() };
        backup.point(1, WEEK, &[(0, 100)]);
        backup.point(1, WEEK, &[(100, 100)]);
        assert_eq!(backup.marks().len(), marks, "{age_ms}");
    }
}

#[test]
fn a_young_record_among_expired_ones_shows_an_accident() {
    for (start, marks) in [(100, vec![]), (110, vec![(Cause::Lost(110), 1, 2)])] {
        let mut backup = Backup { age_ms: 8 * DAY, ..Backup::new() };
        backup.point(1, WEEK, &[(0, 100)]);
        backup.age_ms = 1;
        backup.point(1, WEEK, &[(0, 110)]);
        backup.point(1, WEEK, &[(start, 110)]);
        assert_eq!(backup.marks(), marks);
    }
}

#[test]
fn a_repartition_topic_gets_no_mark() {
    let mut backup = Backup { topic: "app-counts-repartition", ..Backup::new() };
    backup.point(1, "", &[(0, 100)]);
    backup.point(1, "", &[(100, 100)]);
    backup.point(2, "", &[(0, 1)]);
    backup.point(0, "", &[]);
    assert_eq!(backup.marks(), []);
}

#[test]
fn the_first_advice_is_the_point_with_the_most_offsets() {
    for (points, advice) in [
        (&[(1, 9), (1, 1_000), (2, 1)][..], &[1][..]),
        (&[(1, 1_000), (2, 3), (0, 0), (3, 1), (3, 2)], &[0, 1]),
        (&[(1, 5), (2, 1), (2, 1_000), (0, 0)], &[2, 0]),
        // A busy producer has filled the new topic.
        (&[(1, 10), (2, 50)], &[0]),
        (&[(1, 1_000), (2, 0), (3, 1)], &[0]),
        // The topic was only hidden.
        (&[(1, 10), (0, 0), (1, 20)], &[]),
        (&[(1, 10), (0, 0), (1, 20), (2, 1)], &[2]),
    ] {
        let advice: Vec<_> = advice.iter().map(|position: &usize| (Some(*position), true)).collect();
        assert_eq!(recreated(points).advice(0), advice, "{points:?}");
    }
}

#[test]
fn a_restore_undoes_the_marks_whose_offsets_it_brings_back() {
    for (start, end, stands) in [(0, 1_010, false), (0, 900, true), (1_000, 1_000, true)] {
        let mut backup = recreated(&[(1, 1_000), (2, 3), (0, 0)]);
        backup.age_ms = DAY;
        backup.point(3, WEEK, &[(start, end)]);
        assert_eq!(backup.advice(0).contains(&(Some(0), true)), stands, "{start}..{end}");
    }

    let mut backup = recreated(&[(1, 1_000), (2, 3)]);
    backup.age_ms = DAY;
    backup.point(3, WEEK, &[(0, 1_000)]);
    assert_eq!(backup.advice(0), []);
    backup.point(3, WEEK, &[(1_000, 1_000)]);
    assert_eq!(backup.advice(0), [(Some(2), true)], "a later accident counts again");

    let mut backup = recreated(&[(1, 10), (2, 1_000)]);
    backup.age_ms = DAY;
    backup.point(3, WEEK, &[(0, 10)]);
    assert_eq!(backup.advice(0), [(Some(1), true)], "the restore has replaced a larger topic");
}

#[test]
fn old_and_pruned_marks_come_last() {
    let mut backup = recreated(&[(1, 1_000), (2, 1)]);
    backup.now += 90 * DAY;
    backup.point(2, WEEK, &[(0, 500)]);
    assert_eq!(backup.advice(0), [(Some(0), false)]);

    backup.point(3, WEEK, &[(0, 1)]);
    assert_eq!(backup.advice(0), [(Some(2), true), (Some(0), false)]);
    assert_eq!(backup.advice(1), [(Some(2), true), (None, false)]);
}

#[test]
fn only_a_period_with_a_large_change_is_searched() {
    for (id, configs, offsets, is_searched) in [
        (1, WEEK, &[(25, 900)][..], false),
        (1, WEEK, &[(26, 900)], true),
        (1, WEEK, &[(0, 99)], true),
        (1, SECONDS, &[(0, 100)], true),
        (2, WEEK, &[(0, 100)], true),
        (0, WEEK, &[], true),
    ] {
        let mut backup = recreated(&[(1, 100)]);
        backup.point(id, configs, offsets);
        assert_eq!(backup.points[0].2.may_have_marks_until(&backup.points[1].2), is_searched, "{id} {offsets:?}");
    }
}
