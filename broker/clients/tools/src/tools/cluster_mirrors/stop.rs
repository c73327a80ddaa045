//! `--stop`: takes the steps that `milena_mirror::cutover` decides. With `--force` it needs no source.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use milena_client::{
    Error,
    mirrors::{Change, Comparison, Mirror, State, Topic, Transaction},
};
use milena_mirror::cutover::{CutOver, Step, ending};
use milena_utils::text::counted;
use tokio::time::{Instant, sleep};

use super::{
    describe::{group, is_copied, not_seen, problems, rows, seconds, servers},
    session::{Session, is_retriable_or_timeout, refusal, section},
};

/// The pause between two polls of the mirror's state.
const POLL: Duration = Duration::from_millis(250);
/// How often the command prints what it waits for.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// How long the command waits for the source while it has changed nothing.
const FIRST_REFRESH_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the command tries to copy the group offsets of stopped topics.
const LAST_REFRESH_TIMEOUT: Duration = Duration::from_mins(2);
/// Maximum consecutive rejections of a change. A topic may have started or failed since the last poll.
const REFUSALS_MAX: u32 = 8;
/// Maximum topics in the printed ACL command.
const FENCED_TOPICS_MAX: usize = 100;

/// Retries steps that fail temporarily, and prints what the command waits for.
#[derive(Default)]
struct Waiting {
    said_at: Option<Instant>,
    refusals: u32,
}

impl Waiting {
    async fn pause(&mut self, session: &mut Session<'_>, lines: Vec<String>, time: Duration) {
        if !lines.is_empty() && self.said_at.is_none_or(|said| said.elapsed() >= REPORT_INTERVAL) {
            session.say(lines);
            self.said_at = Some(Instant::now());
        }
        sleep(time).await;
    }

    /// Returns the value. After a timeout or a retriable error, pauses and returns `None`.
    async fn outlast<T>(&mut self, session: &mut Session<'_>, outcome: Result<T, Error>) -> Result<Option<T>, Error> {
        match outcome {
            Err(error) if is_retriable_or_timeout(&error) => {
                self.pause(session, vec![format!("Waiting for this cluster: {error}")], POLL).await;
                Ok(None)
            }
            outcome => outcome.map(Some),
        }
    }

    /// Returns the selected topics. Retries until a broker responds.
    async fn topics(&mut self, session: &mut Session<'_>) -> Result<Vec<Topic>, Error> {
        loop {
            let outcome = session.mirror().await;
            match self.outlast(session, outcome).await? {
                Some(mirror) if mirror.topics.is_empty() => return Err(session.no_topics()),
                Some(mirror) => return Ok(mirror.topics),
                None => {}
            }
        }
    }

    async fn change(&mut self, session: &mut Session<'_>, change: Change) -> Result<bool, Error> {
        let outcome = session.change(change).await;
        self.refusals =
            if outcome.as_ref().is_err_and(|error| !is_retriable_or_timeout(error)) { self.refusals + 1 } else { 0 };
        if (1..REFUSALS_MAX).contains(&self.refusals) {
            sleep(POLL).await;
            return Ok(false);
        }
        Ok(self.outlast(session, outcome).await?.is_some())
    }

    async fn refresh(&mut self, session: &mut Session<'_>, topics: &[Topic]) -> Result<bool, Error> {
        let Some(failure) = session.refresh().await? else { return Ok(true) };
        let line = format!("Waiting for the source's topics and group offsets. {failure}");
        self.pause(session, with_way_out(vec![line], topics), Duration::from_secs(1)).await;
        Ok(false)
    }
}

pub(super) async fn run(session: &mut Session<'_>) -> Result<(), Error> {
    let mirror = session.mirror().await?;
    // A matching topic whose mirroring could not start is not cut over.
    session.say(problems(&mirror));

    let (mut cut_over, mut waiting, began) = (CutOver::default(), Waiting::default(), Instant::now());
    let now_ms = || began.elapsed().as_millis() as i64;
    let topics = loop {
        let topics = waiting.topics(session).await?;
        let step = cut_over.next(&topics, now_ms());
        let is_taken = match &step {
            Step::Refresh => waiting.refresh(session, &topics).await?,
            Step::Stop => waiting.change(session, Change::Stop).await?,
            Step::End => waiting.change(session, Change::End).await?,
            Step::Wait(lines) => {
                waiting.pause(session, with_way_out(lines.clone(), &topics), POLL).await;
                true
            }
            Step::Done => break topics,
            Step::GiveUp(reason) => return Err(given_up(reason, &topics)),
        };
        if is_taken {
            if step == Step::Stop {
                // The refresh may have found new topics, and the fence must cover them.
                let doubts = session.mirror().await.map(|mirror| doubts(&mirror));
                session.say(doubts.unwrap_or_default());
                session.say(warnings(servers(&mirror), &topics));
                session.say([
                    "The topics are STOPPING. Restart their producers with this cluster's address now.".to_owned()
                ]);
            }
            cut_over.confirm(&step, &topics, now_ms());
        } else if began.elapsed() >= FIRST_REFRESH_TIMEOUT
            && step == Step::Refresh
            && topics.iter().all(|it| it.state != State::Stopping)
        {
            return Err(refusal(
                "The cutover has not started. Fix the cause above, and run --stop again. If the source is permanently \
                 lost, add --force.",
            ));
        }
    };
    session.say(stopped(&counted(topics.len(), "topic"), &topics));

    let give_up = Instant::now() + LAST_REFRESH_TIMEOUT;
    while !waiting.refresh(session, &[]).await? {
        if Instant::now() >= give_up {
            return Err(refusal(
                "The groups' final committed offsets could not be copied from the source cluster. Run --stop again \
                 before you move more groups to this cluster.",
            ));
        }
    }
    let outcome = session.mirror().await;
    let doubts =
        outcome.map_or_else(|error| vec![format!("The groups cannot be described: {error}")], |it| doubts(&it));
    let groups = if doubts.is_empty() {
        "Copied the groups' final committed offsets from the source cluster."
    } else {
        "Copied the groups' final committed offsets from the source cluster, except for those listed above."
    };
    session.say(doubts);
    session.say([format!(
        "{groups} Until you delete the mirror, --describe shows any records that the source cluster receives after the \
         cutover."
    )]);
    Ok(())
}

/// Lists the groups whose offsets differ from the source's although they have not moved to this cluster, and all
/// unverified items other than records.
fn doubts(mirror: &Mirror) -> Vec<String> {
    let differing = mirror.groups.iter().filter(|it| matches!(it.offsets(), Comparison::Different(_)));
    let differing = differing.filter(|it| !it.has_members || it.partitions_not_copied > 0);
    let mut without_records = mirror.clone();
    without_records.topics.iter_mut().for_each(|topic| topic.partitions.clear());
    let title = "Groups that may skip or repeat records in this cluster:";
    [section(title, differing.map(group)), not_seen(&without_records)].concat()
}

/// The final message about the topics. An ACL in this cluster may still reject their producers.
fn stopped(how: &str, topics: &[Topic]) -> Vec<String> {
    let fences: BTreeSet<&str> = topics.iter().flat_map(|topic| &topic.fences).map(String::as_str).collect();
    if fences.is_empty() {
        return vec![format!("Stopped {how}. Producers can write to this cluster now.")];
    }
    let title = format!(
        "Stopped {how}, but this cluster denies Write to User:*, so producers cannot write yet. If that DENY ACL is \
         left over from an earlier cutover, remove it from this cluster:"
    );
    let command = |resource| {
        format!("kafka-acls.sh --bootstrap-server HERE --remove --deny-principal 'User:*' --operation Write {resource}")
    };
    section(&title, fences.into_iter().map(command))
}

/// Adds the advice to use `--force` if the source does not respond for a partition. A new partition has not sent a
/// request yet, so it does not count.
fn with_way_out(mut lines: Vec<String>, topics: &[Topic]) -> Vec<String> {
    let mut reported = rows(topics).filter(is_copied).filter_map(|(_, partition)| partition.progress.as_ref());
    if reported.any(|it| it.lag_records.is_none() && (it.source_end.is_some() || it.error.is_some())) {
        lines.push(
            "If the source is permanently lost, run --stop --force. Records that are not yet copied are then lost."
                .to_owned(),
        );
    }
    lines
}

fn given_up(reason: &str, topics: &[Topic]) -> Error {
    let stopping = topics.iter().filter(|topic| topic.state == State::Stopping && !topic.is_ending).count();
    let others = match stopping {
        0 => String::new(),
        _ => format!(" Still STOPPING: {}; use --resume to return to mirroring.", counted(stopping, "topic")),
    };
    let reason = reason.trim_end_matches('.');
    refusal(format!("The cutover cannot continue. {reason}. Once this is resolved, run --stop again.{others}"))
}

/// Warnings for the operator, before the topics accept writes.
fn warnings(source: &str, topics: &[Topic]) -> Vec<String> {
    let open: Vec<&Topic> = topics.iter().filter(|topic| topic.state != State::Stopped).collect();
    if open.is_empty() {
        return Vec::new();
    }
    let quoted = |word: &str| format!("'{}'", word.replace('\'', "'\\''"));
    let topics: Vec<String> =
        open.iter().take(FENCED_TOPICS_MAX).map(|it| format!("--topic {}", quoted(&it.name))).collect();
    let (source, topics) = (quoted(source), topics.join(" "));
    let mut lines = vec![
        "Only an ACL prevents producers from writing to the source cluster after the cutover. Add that ACL with the \
         following command; the mirror does not copy it to this cluster:"
            .to_owned(),
        format!(
            "  kafka-acls.sh --bootstrap-server {source} --add --deny-principal 'User:*' --operation Write {topics}"
        ),
    ];
    if open.len() > FENCED_TOPICS_MAX {
        lines.push(format!(
            "  Add the other {} topics to this command, or use --topic '*' for all.",
            open.len() - FENCED_TOPICS_MAX
        ));
    }
    if let Some(topic) = open.iter().find(|topic| topic.has_schemas) {
        lines.push(format!(
            "Topic {} stores the schemas. Stop every schema registry that writes to it in the source cluster; \
             otherwise two schemas can get the same id.",
            topic.name
        ));
    }
    lines.extend(
        [
            "If the source cluster relies on allow.everyone.if.no.acl.found, adding the first ACL to a topic also \
             locks out its consumers and this mirror. Add ALLOW ACLs for them first.",
            "If the source is a hosted Kafka service, a failback after the first write to this cluster cannot \
             preserve offsets.",
        ]
        .map(str::to_owned),
    );
    lines
}

pub(super) async fn force(session: &mut Session<'_>) -> Result<(), Error> {
    let mut waiting = Waiting::default();
    let mirror = session.mirror().await?;
    if mirror.topics.is_empty() {
        return Err(session.no_topics());
    }
    if let Some(reason) = mirror.topics.iter().find_map(|topic| topic.validation_refusal.as_deref()) {
        return Err(refusal(format!("{reason}.")));
    }
    session.say(warnings(servers(&mirror), &mirror.topics));
    session.say(section("The last known lag:", last_lag(&mirror.topics)));
    session.say(risks(&mirror));
    while !waiting.change(session, Change::Force).await? {}

    let mut aborted = Aborted::default();
    let topics = loop {
        let topics = waiting.topics(session).await?;
        aborted.take(&topics);
        let Step::Wait(lines) = ending(&topics) else { break topics };
        // A topic that began meanwhile, or whose stop another command has undone, would never end.
        if topics.iter().any(|topic| topic.state != State::Stopped && !topic.is_ending) {
            waiting.change(session, Change::Force).await?;
        }
        waiting.pause(session, lines, POLL).await;
    };
    session.say(aborted.lines(&mirror.topics));
    let count = topics.len().saturating_sub(mirror.topics.iter().filter(|it| it.state == State::Stopped).count());
    session.say(stopped(&format!("{} by force", counted(count, "topic")), &topics));
    Ok(())
}

/// Warnings about the topics and groups that a forced cutover opens without checking the source.
fn risks(mirror: &Mirror) -> Vec<String> {
    let failed = mirror.topics.iter().filter(|topic| topic.state == State::Failed);
    let failed =
        failed.map(|topic| format!("{}: {}", topic.name, topic.reason.as_deref().unwrap_or("the reason is unknown")));
    let mut lines =
        section("These topics are FAILED, and become writable with records that may differ from the source's:", failed);
    lines.extend(doubts(mirror));
    if let Some(topic) = mirror.topics.iter().find(|topic| topic.has_schemas && topic.state != State::Stopped) {
        lines.push(format!(
            "Topic {} may be missing the latest schemas, although copied records may use their ids. Milena's schema \
             registry skips a range of ids, so that it does not reuse these ids. Other registries would assign them \
             to new schemas.",
            topic.name
        ));
    }
    lines
}

/// Returns one line for all partitions without lag, and one for each other partition.
fn last_lag(topics: &[Topic]) -> Vec<String> {
    let (mut lines, mut caught_up) = (Vec::new(), 0);
    for (topic, partition) in rows(topics).filter(is_copied) {
        let known = partition.progress.as_ref().and_then(|it| Some((it.source_end?.saturating_sub(it.end).max(0), it)));
        let text = match known {
            None => "unknown".to_owned(),
            Some((0, progress)) if progress.lag_records.is_some() => {
                caught_up += 1;
                continue;
            }
            Some((lag, progress)) => {
                let time = progress.lag_ms.map(|it| format!(" and {} s", seconds(it))).unwrap_or_default();
                format!(
                    "{lag} records{time} behind at the source's last response; the source may have more records now"
                )
            }
        };
        lines.push(format!("{}-{}: {text}", topic.name, partition.index));
    }
    if caught_up > 0 {
        lines.insert(0, format!("0 records in {}", counted(caught_up, "partition")));
    }
    lines
}

/// The transactions that leaders have reported as aborted, by partition. A leader forgets them when it stops leading.
#[derive(Default)]
struct Aborted(BTreeMap<(String, i32), Vec<Transaction>>);

impl Aborted {
    fn take(&mut self, topics: &[Topic]) {
        for (topic, partition) in rows(topics) {
            if let Some(progress) = partition.progress.as_ref().filter(|it| !it.aborted_transactions.is_empty()) {
                self.0.insert((topic.name.clone(), partition.index), progress.aborted_transactions.clone());
            }
        }
    }

    /// `before` has the topics as they were before the cutover.
    fn lines(&self, before: &[Topic]) -> Vec<String> {
        let mut lines = Vec::new();
        for (topic, partition) in rows(before) {
            let name = format!("{}-{}", topic.name, partition.index);
            let (verb, transactions) = match (self.0.get(&(topic.name.clone(), partition.index)), &partition.progress) {
                (Some(aborted), _) => ("Aborted", aborted),
                (None, _) if !is_copied(&(topic, partition)) => continue,
                (None, Some(progress)) => {
                    ("Open before the cutover, and probably aborted", &progress.open_transactions)
                }
                (None, None) => {
                    lines.push(format!("It is unknown whether transactions were aborted in {name}."));
                    continue;
                }
            };
            lines.extend(transactions.iter().map(|Transaction { producer_id, producer_epoch, first_offset }| {
                format!("{verb}: the transaction of producer {producer_id} (epoch {producer_epoch}) in {name} from offset {first_offset}")
            }));
        }
        if lines.is_empty() {
            lines.push("No transaction was aborted.".to_owned());
        }
        lines.push(
            "Mirroring stopped at a different time in each partition, so a committed transaction that spans several \
             partitions may have been copied only in part."
                .to_owned(),
        );
        lines
    }
}

#[cfg(test)]
mod tests {
    use milena_client::mirrors::{Partition, Progress};

    use super::*;

    fn topics(progress: [Option<Progress>; 3]) -> Vec<Topic> {
        let partitions =
            (0..).zip(progress).map(|(index, progress)| Partition { index, progress, ..Partition::default() });
        vec![Topic { name: "t".to_owned(), partitions: partitions.collect(), ..Topic::default() }]
    }

    #[test]
    fn a_wait_for_a_silent_source_names_the_way_out() {
        let lines = |source_end, lag_records| {
            let progress = Progress { source_end, lag_records, ..Progress::default() };
            with_way_out(Vec::new(), &topics([Some(progress), None, None]))
        };
        assert!(lines(Some(3), None)[0].contains("--force"));
        assert!(lines(Some(3), Some(3)).is_empty() && lines(None, None).is_empty());
    }

    #[test]
    fn old_knowledge_is_not_printed_as_no_lag() {
        let old = Progress { end: 5, source_end: Some(5), ..Progress::default() };
        let lines = last_lag(&topics([Some(Progress { lag_records: Some(0), ..old.clone() }), Some(old), None]));
        assert_eq!((&*lines[0], &*lines[2]), ("0 records in 1 partition", "t-2: unknown"));
        assert!(lines[1].starts_with("t-1: 0 records") && lines[1].ends_with("may have more records now"), "{lines:?}");
    }

    #[test]
    fn a_transaction_is_printed_even_if_its_leader_has_forgotten_it() {
        let transactions = vec![Transaction { producer_id: 7, producer_epoch: 1, first_offset: 3 }];
        let open = Progress { open_transactions: transactions.clone(), ..Progress::default() };
        let mut aborted = Aborted::default();
        aborted.take(&topics([
            Some(Progress { aborted_transactions: transactions, ..Progress::default() }),
            None,
            None,
        ]));
        aborted.take(&topics([Some(Progress::default()), None, None]));

        let lines = aborted.lines(&topics([Some(open.clone()), Some(open), None]));
        assert_eq!(lines[0], "Aborted: the transaction of producer 7 (epoch 1) in t-0 from offset 3");
        assert!(lines[1].starts_with("Open before") && lines[2].contains("unknown"), "{lines:?}");
    }
}
