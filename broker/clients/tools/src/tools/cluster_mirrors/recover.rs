//! `--recover`: deletes failed and diverged topics, so that the mirror copies them again. The brokers quarantine the
//! local logs. The command first lists what it will delete, and asks for confirmation.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use milena_client::{
    Client, Error, GroupKind, TopicPartition, groups,
    mirrors::{Change, Mirror, Request, State},
    timestamp,
};
use milena_mirror::failback::may_recover;
use milena_utils::text::counted;
use tokio::time::{Instant, sleep};

use super::{
    describe::problems,
    session::{Session, refusal},
    verify::{group_offsets, log_ranges},
};
use crate::options::Options;

/// Maximum topics in one request.
const TOPICS_PER_REQUEST: usize = 50;
/// How long the command waits for the brokers to apply a change.
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(250);

/// A topic to recover.
struct Doomed {
    name: String,
    reason: String,
    partitions: usize,
    /// Whether clients have written to the topic in this cluster.
    was_own: bool,
    /// Whether the topic has diverged, and is still an ordinary topic rather than a failed copy.
    has_diverged: bool,
}

/// The log of a partition, as its leader reports it.
struct Log {
    leader: i32,
    offsets: Range<i64>,
    /// The local log start offset. Earlier records are only in remote storage.
    local_start: i64,
}

type Logs = BTreeMap<TopicPartition, Log>;

pub(super) async fn run(session: &mut Session<'_>, options: &Options) -> Result<(), Error> {
    // This cluster's own topics are compared with the source only during a refresh.
    let mut mirror = session.mirror().await?;
    if !mirror.diverged.is_empty() || doomed(&mirror).is_empty() {
        session.refresh().await?;
        mirror = session.mirror().await?;
    }
    let topics = doomed(&mirror);
    if topics.is_empty() {
        session.say(problems(&mirror));
        return Err(refusal("No failed topic matches. --recover applies only to failed and diverged topics."));
    }

    let logs = read_logs(&mut session.client, &topics).await;
    let offsets = Box::pin(offsets_of_groups(&mut session.client, &topics)).await;
    session.say(plan(&topics, &logs));
    session.say(offsets.unwrap_or_else(|error| vec![format!("The group offsets cannot be listed: {error}")]));
    let tiered = only_tiered(&logs);
    let is_tiered = |topic: &&Doomed| topic.was_own && tiered.iter().any(|(it, _)| it.topic == topic.name);
    if let Some(topic) = topics.iter().find(is_tiered).filter(|_| !options.has("force")) {
        return Err(refusal(format!(
            "Nothing was deleted: remote storage may contain the only copies of some records of topic {}, and \
             --recover would delete them. Save them with a consumer, then run --recover again with --force.",
            topic.name
        )));
    }
    if !options.has("yes") {
        session.say(["Delete them? (y/n)".to_owned()]);
        let input = std::io::stdin().lines().next().and_then(Result::ok).unwrap_or_default();
        if !["y", "yes"].contains(&input.trim().to_ascii_lowercase().as_str()) {
            return Err(refusal("Nothing was deleted. Add --yes to skip the confirmation."));
        }
    }

    Box::pin(close_diverged(session, &topics)).await?;
    let latest = read_logs(&mut session.client, &topics).await;
    if !options.has("force") && !only_tiered(&latest).is_subset(&tiered) {
        return Err(refusal(
            "Nothing was deleted. After the plan above was printed, more records moved from local disk to remote \
             storage. Recovery would lose these records. Run --recover again to see the new plan.",
        ));
    }
    // The request names each topic, so that it does not delete another topic that fails meanwhile.
    for some in topics.chunks(TOPICS_PER_REQUEST) {
        let names: Vec<String> = some.iter().map(|topic| regex::escape(&topic.name)).collect();
        let (mirror, topics) = (session.name().to_owned(), vec![names.join("|")]);
        session.call(&Request::ChangeMirrorTopics { mirror, topics, change: Change::Recover }).await?;
    }
    session.say([format!("Deleted the copy of {}.", counted(topics.len(), "topic"))]);
    if logs.values().any(|log| log.local_start < log.offsets.end) {
        session.say([
            "The logs are quarantined, not erased. On the brokers listed above, \"milena storage aside\" lists and \
             exports them."
                .to_owned(),
        ]);
    }
    Box::pin(check_result(session, &topics)).await
}

fn doomed(mirror: &Mirror) -> Vec<Doomed> {
    let failed = mirror.topics.iter().filter(|topic| topic.state == State::Failed).map(|topic| Doomed {
        name: topic.name.clone(),
        reason: format!("failed: {}", topic.reason.as_deref().unwrap_or("the reason is unknown")),
        partitions: topic.partitions.len(),
        was_own: topic.partitions.iter().any(|partition| partition.own_from.is_some()),
        has_diverged: false,
    });
    let mut topics: Vec<Doomed> = failed.collect();
    let failed: BTreeSet<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    topics.extend(mirror.diverged.iter().filter(|it| !failed.contains(&it.topic)).map(|diverged| Doomed {
        name: diverged.topic.clone(),
        reason: format!("diverged: {}", diverged.reason),
        partitions: diverged.own_from.len(),
        was_own: true,
        has_diverged: true,
    }));
    topics
}

fn partitions(topic: &Doomed) -> impl Iterator<Item = TopicPartition> {
    (0..).take(topic.partitions).map(|index| TopicPartition::new(&topic.name, index))
}

/// Reads the offsets of each partition. Omits a partition whose leader does not respond.
async fn read_logs(client: &mut Client, topics: &[Doomed]) -> Logs {
    let all: Vec<TopicPartition> = topics.iter().flat_map(partitions).collect();
    let (leaders, _) = Box::pin(client.find_leaders(&all)).await.unwrap_or_default();
    let mut logs = Logs::new();
    for (leader, led) in leaders {
        let led: Vec<TopicPartition> = led.into_iter().cloned().collect();
        let ranges = log_ranges(client, &led).await.unwrap_or_default();
        let times = led.iter().map(|partition| (partition.clone(), timestamp::EARLIEST_LOCAL)).collect();
        let mut starts = Box::pin(client.list_offsets(&times)).await.unwrap_or_default();
        for (partition, range) in led.into_iter().zip(ranges) {
            if let (Ok(offsets), Some(Ok(local_start))) = (range, starts.remove(&partition)) {
                logs.insert(partition, Log { leader, offsets, local_start });
            }
        }
    }
    logs
}

fn only_tiered(logs: &Logs) -> BTreeSet<(&TopicPartition, i64)> {
    let tiered = logs.iter().filter(|(_, log)| log.offsets.start < log.local_start);
    tiered.map(|(partition, log)| (partition, log.local_start)).collect()
}

/// Describes what will happen to each partition. The list is never truncated.
fn plan(topics: &[Doomed], logs: &Logs) -> Vec<String> {
    let mut lines =
        vec!["This deletes the following topics on this cluster, with their configs and group offsets:".to_owned()];
    for topic in topics {
        lines.push(format!("  {} has {}", topic.name, topic.reason));
        for partition in partitions(topic) {
            let fate = match logs.get(&partition) {
                None => "no leader reports its offsets; each broker quarantines the records on its disk".to_owned(),
                Some(log) if log.offsets.is_empty() => "no records".to_owned(),
                Some(log) => fate(log),
            };
            lines.push(format!("    {partition}: {fate}"));
        }
    }
    lines.push(
        "The mirror then copies the topics from the source again. This needs disk space in addition to the \
         quarantined logs."
            .to_owned(),
    );
    if !only_tiered(logs).is_empty() {
        lines.push(
            "Records that are only in remote storage are LOST, unless the source has them. Read them with a consumer \
             first."
                .to_owned(),
        );
    }
    if topics.iter().any(|topic| topic.was_own) {
        lines.push(
            "The ALLOW ACLs of a diverged topic, and the DENY ACL that blocks its producers, are also deleted. ACLs \
             that also exist in the source cluster are kept."
                .to_owned(),
        );
    }
    if let Some(topic) = topics.iter().find(|topic| !topic.has_diverged) {
        let pattern = regex::escape(&topic.name);
        lines.push(format!("To keep a failed topic as it is, run --stop --force --topics '{pattern}' instead."));
    }
    lines
}

fn fate(Log { leader, offsets, local_start }: &Log) -> String {
    let (mut parts, kept) = (Vec::new(), offsets.start.max(*local_start)..offsets.end);
    if offsets.start < kept.start {
        parts.push(format!(
            "the offsets {} to {} are only in remote storage, and are deleted",
            offsets.start,
            kept.start - 1
        ));
    }
    if !kept.is_empty() {
        parts.push(format!("the offsets {} to {} are quarantined on broker {leader}", kept.start, kept.end - 1));
    }
    parts.join("; ")
}

/// A line for each group that has offsets in the topics.
async fn offsets_of_groups(client: &mut Client, topics: &[Doomed]) -> Result<Vec<String>, Error> {
    let names: BTreeSet<&str> = topics.iter().map(|topic| &*topic.name).collect();
    let mut lines = Vec::new();
    for group in Box::pin(client.operation("listGroups", async |client| groups::list(client, &[], &[]).await)).await? {
        let offsets = Box::pin(group_offsets(client, &group.group_id, GroupKind::of(&group))).await?;
        let offsets = offsets.iter().filter(|(partition, _)| names.contains(&*partition.topic));
        let offsets: Vec<String> = offsets.map(|(partition, offset)| format!("{offset} in {partition}")).collect();
        if !offsets.is_empty() {
            lines.push(format!("  {}: {}", group.group_id.as_str(), offsets.join(", ")));
        }
    }
    if !lines.is_empty() {
        let title = "These groups lose their committed offsets in the deleted topics, and get the source's offsets \
            instead. A group without offsets at the source uses its auto.offset.reset:";
        lines.insert(0, title.to_owned());
    }
    Ok(lines)
}

/// Marks the diverged topics as failed, and waits until their leaders confirm that.
async fn close_diverged(session: &mut Session<'_>, topics: &[Doomed]) -> Result<(), Error> {
    let diverged: Vec<String> = topics.iter().filter(|it| it.has_diverged).map(|topic| topic.name.clone()).collect();
    for some in diverged.chunks(TOPICS_PER_REQUEST) {
        session.call(&Request::FailDivergedTopics { mirror: session.name().to_owned(), topics: some.to_vec() }).await?;
    }

    let give_up = Instant::now() + TIMEOUT;
    loop {
        let described = session.mirror().await?.topics;
        let ready: BTreeSet<&str> = described.iter().filter(|it| may_recover(it)).map(|topic| &*topic.name).collect();
        let Some(waiting) = topics.iter().find(|topic| !ready.contains(&*topic.name)) else { return Ok(()) };
        if Instant::now() >= give_up {
            return Err(refusal(format!(
                "Timed out waiting for the partition leaders of topic {} to confirm that its mirroring has failed. \
                 Recovery cannot start before they do. Nothing was deleted; run --recover again.",
                waiting.name
            )));
        }
        sleep(POLL).await;
    }
}

/// Fails if an error prevents the mirror from copying a matching topic, including a topic that could not be recovered.
async fn check_result(session: &mut Session<'_>, topics: &[Doomed]) -> Result<(), Error> {
    let failure = session.refresh().await?;
    let mirror = session.mirror().await?;
    let mirrored: BTreeSet<&str> = mirror.topics.iter().map(|topic| &*topic.name).collect();
    let missing: BTreeSet<&str> =
        topics.iter().map(|topic| &*topic.name).filter(|name| !mirrored.contains(name)).collect();
    let refused: BTreeSet<&str> = mirror
        .errors
        .iter()
        .filter_map(|error| error.topic.as_deref())
        .filter(|name| !mirrored.contains(name))
        .collect();
    if !refused.is_empty() {
        session.say(problems(&mirror));
        return Err(refusal(format!(
            "Could not start to mirror {}. See the errors above.",
            counted(refused.len(), "topic")
        )));
    }
    session.say(missing.iter().map(|name| {
        format!("{name} is not mirrored now. Mirroring starts when the topic appears in the source cluster's metadata.")
    }));
    session.say(failure);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_names_each_reason_and_the_fate_of_every_offset() {
        let topic = Doomed {
            name: "t".to_owned(),
            reason: "failed: why".to_owned(),
            partitions: 4,
            was_own: false,
            has_diverged: false,
        };
        let log =
            |index, offsets, local_start| (TopicPartition::new("t", index), Log { leader: 2, offsets, local_start });
        let logs = [log(0, 3..10, 3), log(2, 5..5, 5), log(3, 0..9, 6)].into();
        let lines = plan(&[topic], &logs);
        let expected = [
            "  t has failed: why",
            "    t-0: the offsets 3 to 9 are quarantined on broker 2",
            "    t-1: no leader reports its offsets; each broker quarantines the records on its disk",
            "    t-2: no records",
            "    t-3: the offsets 0 to 5 are only in remote storage, and are deleted; the offsets 6 to 8 are \
             quarantined on broker 2",
        ];
        assert_eq!(lines[1..6], expected);
        assert!(lines[7].contains("LOST"), "{lines:?}");
    }
}
