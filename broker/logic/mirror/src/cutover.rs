//! The steps of a cutover, for the command that drives it.
//!
//! The command describes the topics, calls [`CutOver::next`], performs the step, and confirms it if it succeeds. All
//! durable state is in the metadata, so a new run of the command can continue at any step. It only measures the quiet
//! time again.

use std::collections::BTreeMap;

use crate::api::{Partition, Progress, QUIET_MS, State, Topic};
use crate::selection::PAUSED;

/// What the command does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Make all brokers copy topics, configs, ACLs and group offsets.
    Refresh,
    /// Send `Change::Stop`.
    Stop,
    /// Send `Change::End`.
    End,
    /// Describe the topics again later. Each line names one thing that is missing.
    Wait(Vec<String>),
    /// All topics are stopped.
    Done,
    /// The cutover cannot end, for this reason.
    GiveUp(String),
}

/// The state of one run of the command.
#[derive(Debug, Default)]
pub struct CutOver {
    /// Whether a refresh has succeeded since the last change or wait.
    is_refreshed: bool,
    stopped_at_ms: Option<i64>,
    /// The topics that were seen before the stop, by name. Each partition has the part of its quiet time that does not count.
    early_quiet_ms: BTreeMap<String, Vec<Option<i64>>>,
}

impl CutOver {
    /// The next step for these topics.
    pub fn next(&mut self, topics: &[Topic], now_ms: i64) -> Step {
        if let Some(topic) = topics.iter().find(|topic| topic.state == State::Failed) {
            let reason = topic.reason.as_deref().unwrap_or("the reason is unknown");
            return Step::GiveUp(format!("The topic {} has failed: {reason}", topic.name));
        }
        if let Some(topic) = topics.iter().find(|topic| topic.state == State::Paused) {
            return Step::GiveUp(format!("The topic {} {PAUSED}", topic.name));
        }
        let open: Vec<&Topic> = topics.iter().filter(|it| it.state != State::Stopped && !it.is_ending).collect();
        if open.is_empty() {
            return ending(topics);
        }

        let Some(stopped_at_ms) = self.stopped_at_ms else {
            return if self.is_refreshed { unless_refused(&open, Step::Stop) } else { Step::Refresh };
        };
        let is_new = |topic: &&Topic| self.early_quiet_ms.get(&topic.name).map_or(0, Vec::len) < topic.partitions.len();
        if open.iter().any(is_new) {
            return Step::Stop;
        }

        // Brokers need a moment to learn of the stop.
        let is_late = now_ms - stopped_at_ms >= QUIET_MS;
        if let Some(topic) = open.iter().find(|topic| is_late && topic.state != State::Stopping) {
            return Step::GiveUp(format!(
                "Another command has changed the topic {} to {}",
                topic.name,
                topic.state.name()
            ));
        }

        let mut obstacles = Obstacles::default();
        for topic in &open {
            let early = self.early_quiet_ms.get_mut(&topic.name).into_iter().flatten();
            for (partition, early_quiet_ms) in topic.partitions.iter().zip(early) {
                let quiet_ms = partition.progress.as_ref().and_then(|it| quiet_since_stop(it, early_quiet_ms));
                if let Some((what, detail)) = obstacle(partition, quiet_ms.filter(|_| is_late)) {
                    obstacles.add(what, topic, partition, &detail);
                }
            }
        }
        if !obstacles.0.is_empty() {
            self.is_refreshed = false;
            return Step::Wait(obstacles.lines());
        }
        if self.is_refreshed { unless_refused(&open, Step::End) } else { Step::Refresh }
    }

    /// Notes that a step has succeeded. `topics` are those for which it was chosen.
    pub fn confirm(&mut self, step: &Step, topics: &[Topic], now_ms: i64) {
        match step {
            Step::Refresh => self.is_refreshed = true,
            Step::Stop => {
                let unknown = topics.iter().map(|topic| (topic.name.clone(), vec![None; topic.partitions.len()]));
                *self = Self { is_refreshed: false, stopped_at_ms: Some(now_ms), early_quiet_ms: unknown.collect() };
            }
            Step::End | Step::Wait(_) | Step::Done | Step::GiveUp(_) => {}
        }
    }
}

fn unless_refused(topics: &[&Topic], step: Step) -> Step {
    if let Some(refusal) = topics.iter().find_map(|topic| topic.validation_refusal.clone()) {
        return Step::GiveUp(refusal);
    }

    // Two registries would give the same id to different schemas.
    let written = topics.iter().find_map(|topic| Some((&topic.name, topic.source_registry.as_ref()?)));
    written.map_or(step, |(topic, group)| {
        Step::GiveUp(format!("A schema registry in the source's group {group} still writes to {topic}. Stop it first"))
    })
}

/// The step after `Change::End` or `Change::Force`: `Wait` or `Done`.
pub fn ending(topics: &[Topic]) -> Step {
    let mut obstacles = Obstacles::default();
    for topic in topics.iter().filter(|topic| topic.state != State::Stopped) {
        for partition in topic.partitions.iter().filter(|partition| partition.stop_offset.is_none()) {
            let detail = match &partition.progress {
                Some(progress) => progress.error.as_deref().unwrap_or("its leader is committing the last records"),
                None => "no leader reports its state",
            };
            obstacles.add("the stop offset", topic, partition, detail);
        }
    }
    if topics.iter().all(|topic| topic.state == State::Stopped) { Step::Done } else { Step::Wait(obstacles.lines()) }
}

/// For how long the source has reported the same end offset, counted from the first report after the stop.
fn quiet_since_stop(progress: &Progress, early_quiet_ms: &mut Option<i64>) -> Option<i64> {
    let quiet_ms = progress.quiet_ms?;
    let early = early_quiet_ms.get_or_insert(quiet_ms);
    // The source's end has moved, or a new leader has restarted the quiet time.
    if quiet_ms < *early {
        *early = 0;
    }
    Some(quiet_ms - *early)
}

/// The condition that a partition does not meet yet for `Change::End`, and a detail.
fn obstacle(partition: &Partition, quiet_ms: Option<i64>) -> Option<(&'static str, String)> {
    let Some(progress) = &partition.progress else {
        return Some(("a leader here", "no leader reports its state".to_owned()));
    };
    let error = progress.error.as_ref().map(|error| format!("; {error}")).unwrap_or_default();
    match (progress.lag_records, progress.open_transactions.first()) {
        (None, _) => Some(("a response from the source", format!("the lag is unknown{error}"))),
        (Some(0), None) if quiet_ms.is_some_and(|quiet_ms| quiet_ms >= QUIET_MS) => None,
        (Some(0), None) => {
            Some(("10 s without a write at the source", format!("the end offset is {}{error}", progress.end)))
        }
        (Some(0), Some(open)) => {
            let detail = format!("producer {} began it at offset {}", open.producer_id, open.first_offset);
            Some(("the end of a transaction", detail))
        }
        (Some(lag), _) => {
            Some(("the copy to catch up", format!("the lag is {lag} records, from offset {} on{error}", progress.end)))
        }
    }
}

/// For each unmet condition: the number of affected partitions, and the first of them.
#[derive(Default)]
struct Obstacles(BTreeMap<&'static str, (usize, String)>);

impl Obstacles {
    fn add(&mut self, what: &'static str, topic: &Topic, partition: &Partition, detail: &str) {
        self.0.entry(what).or_insert_with(|| (0, format!("{}-{}: {detail}", topic.name, partition.index))).0 += 1;
    }

    fn lines(&self) -> Vec<String> {
        let line = |(what, (count, first)): (&&str, &(usize, String))| match count {
            1 => format!("Waiting for {what} in {first}"),
            _ => format!("Waiting for {what} in {count} partitions, such as {first}"),
        };
        self.0.iter().map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Transaction;

    fn quiet(quiet_ms: i64) -> Progress {
        Progress { end: 5, lag_records: Some(0), quiet_ms: Some(quiet_ms), ..Progress::default() }
    }

    fn topic(state: State, progress: Option<Progress>) -> Topic {
        let partitions = vec![Partition { progress, ..Partition::default() }];
        Topic { name: "t".to_owned(), state, partitions, ..Topic::default() }
    }

    fn stopping(quiet_ms: i64) -> Topic {
        topic(State::Stopping, Some(quiet(quiet_ms)))
    }

    /// Takes the next step with success.
    fn step(cut_over: &mut CutOver, topics: &[Topic], now_ms: i64) -> Step {
        let step = cut_over.next(topics, now_ms);
        cut_over.confirm(&step, topics, now_ms);
        step
    }

    #[track_caller]
    fn waits(cut_over: &mut CutOver, topic: Topic, now_ms: i64, what: &str) {
        let step = step(cut_over, &[topic], now_ms);
        assert!(matches!(&step, Step::Wait(lines) if lines.len() == 1 && lines[0].contains(what)), "{step:?}");
    }

    /// A cutover that has sent the stop at the time 0, when the source had been quiet for a minute.
    fn stopped() -> CutOver {
        let (mut cut_over, topics) = (CutOver::default(), [topic(State::Mirroring, Some(quiet(60_000)))]);
        assert_eq!(step(&mut cut_over, &topics, 0), Step::Refresh);
        assert_eq!(step(&mut cut_over, &topics, 0), Step::Stop);
        waits(&mut cut_over, stopping(60_000), 0, "without a write");
        cut_over
    }

    #[test]
    fn a_quiet_topic_is_refreshed_and_ended() {
        let mut cut_over = stopped();
        assert_eq!(step(&mut cut_over, &[stopping(70_000)], 10_000), Step::Refresh);
        assert_eq!(step(&mut cut_over, &[stopping(70_100)], 10_100), Step::End);
        waits(&mut cut_over, Topic { is_ending: true, ..stopping(0) }, 10_200, "the stop offset in t-0");
        assert_eq!(step(&mut cut_over, &[topic(State::Stopped, None)], 10_300), Step::Done);
    }

    #[test]
    fn only_answers_after_the_stop_count_as_quiet_time() {
        let mut cut_over = stopped();
        waits(&mut cut_over, stopping(70_000), 9_999, "without a write");
        waits(&mut cut_over, stopping(69_999), 20_000, "without a write");
        waits(&mut cut_over, stopping(9_999), 30_000, "without a write");
        assert_eq!(step(&mut cut_over, &[stopping(10_000)], 30_001), Step::Refresh);
    }

    #[test]
    fn unknown_lag_records_and_transactions_hold_it() {
        let open_transactions = vec![Transaction::default()];
        for (progress, what) in [
            (None, "a leader"),
            (Some(Progress { lag_records: None, ..quiet(90_000) }), "unknown"),
            (Some(Progress { lag_records: Some(3), ..quiet(90_000) }), "3 records"),
            (Some(Progress { quiet_ms: None, ..quiet(90_000) }), "without a write"),
            (Some(Progress { open_transactions, ..quiet(90_000) }), "transaction"),
        ] {
            waits(&mut stopped(), topic(State::Stopping, progress), 30_000, what);
        }
    }

    #[test]
    fn a_refresh_is_repeated_after_its_failure_or_a_write() {
        let mut cut_over = stopped();
        assert_eq!(cut_over.next(&[stopping(70_000)], 10_000), Step::Refresh);
        assert_eq!(step(&mut cut_over, &[stopping(70_000)], 10_000), Step::Refresh);
        waits(&mut cut_over, stopping(0), 11_000, "without a write");
        assert_eq!(step(&mut cut_over, &[stopping(10_000)], 21_000), Step::Refresh);
    }

    #[test]
    fn a_new_topic_or_partition_begins_it_again() {
        let added = Topic { name: "new".to_owned(), ..topic(State::Mirroring, None) };
        let grown = Topic { partitions: vec![Partition::default(); 2], ..stopping(70_000) };
        for topics in [vec![added, stopping(70_000)], vec![grown]] {
            let mut cut_over = stopped();
            assert_eq!(step(&mut cut_over, &topics, 10_000), Step::Stop);
            waits(&mut cut_over, stopping(70_000), 10_000, "without a write");
        }
    }

    #[test]
    fn a_new_command_takes_over_at_every_step() {
        let mut cut_over = CutOver::default();
        assert_eq!(step(&mut cut_over, &[stopping(60_000)], 0), Step::Refresh);
        assert_eq!(step(&mut cut_over, &[stopping(60_000)], 0), Step::Stop);
        waits(&mut CutOver::default(), Topic { is_ending: true, ..stopping(0) }, 0, "the stop offset");
        assert_eq!(CutOver::default().next(&[topic(State::Stopped, None)], 0), Step::Done);
    }

    #[test]
    fn it_gives_up_on_a_failed_or_resumed_topic() {
        assert!(matches!(CutOver::default().next(&[topic(State::Failed, None)], 0), Step::GiveUp(_)));
        let resumed = topic(State::Mirroring, Some(quiet(70_000)));
        waits(&mut stopped(), resumed.clone(), 100, "without a write");
        assert!(matches!(stopped().next(&[resumed], 10_000), Step::GiveUp(_)));
    }

    #[test]
    fn it_changes_nothing_beside_a_paused_topic_a_running_registry_or_a_lost_validation() {
        let step_for = |topic: Topic| CutOver { is_refreshed: true, ..CutOver::default() }.next(&[topic], 0);
        assert!(matches!(step_for(topic(State::Paused, None)), Step::GiveUp(reason) if reason.contains("--force")));
        let validation_refusal = Some("reason".to_owned());
        assert!(matches!(step_for(Topic { validation_refusal, ..topic(State::Mirroring, None) }), Step::GiveUp(_)));
        let source_registry = Some("registry".to_owned());
        assert!(matches!(step_for(Topic { source_registry, ..topic(State::Mirroring, None) }), Step::GiveUp(_)));
    }
}
