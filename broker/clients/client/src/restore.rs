//! Creates topics, and fills them with saved batches at their original offsets. Only Milena supports this.
//!
//! Call [`begin`], and continue with each topic by the [`State`] that it returns:
//!
//! | state | calls |
//! |---|---|
//! | `Restoring` | [`positions`], [`append`] for the batches after these positions and then for each [`Seal`], [`finish`] |
//! | `Finishing` | [`finish`] |
//! | `Finished` | none |
//!
//! Every function takes any number of topics, and may be repeated. It retries leader changes and lost responses until
//! `default.api.timeout.ms`. If a log has lost records meanwhile, the call fails, and a new run continues from [`positions`].

mod calls;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use bytes::Bytes;
pub use milena_metadata::deleted::Replaced;
use milena_mirror::restore::space::Disk;
use milena_mirror::restore::{DELAYED, Entry, Request, Step, check_end, decode_disks, padding};
pub use milena_mirror::restore::{NewTopic, State, Status, Target};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::client::{Client, Error, Outcome, ResponseError, To};
use calls::{Call, call_any, call_leaders, content, encode, invalid, unreadable};

/// Batches for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Append {
    pub partition: i32,
    /// The log start offset that the partition must get. It is the same in every call, and may be inside the first
    /// batch, or below it.
    pub start: i64,
    /// The end of the partition's previous batch. For the first call, this is the end from [`positions`]. The next batch
    /// may begin above it.
    pub at: i64,
    /// Whole batches as they were fetched, in any format, with markers.
    pub records: Bytes,
}

/// The end of one partition's batches. Append it for every partition, after its batches, to give it its final range of offsets.
///
/// An empty batch fills any gap between `at` and the end of the range. The append fails if the log ends below `at`, so that batch
/// never takes the place of lost records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seal {
    pub partition: i32,
    /// As [`Append::at`]: the end of the last batch, or the end from [`positions`] if no batch was left to append.
    pub at: i64,
    /// The log start offset and the log end offset that the partition must get.
    pub range: Range<i64>,
}

impl From<Seal> for Append {
    fn from(Seal { partition, at, range }: Seal) -> Self {
        Self { partition, start: range.start, at, records: padding(at, &range).freeze() }
    }
}

/// Returns what [`begin`] would find or create, and changes nothing.
///
/// # Errors
/// As [`begin`].
pub async fn plan(client: &mut Client, topics: &[NewTopic]) -> Result<Vec<Outcome<Status>>, Error> {
    call_any(client, topics, Request::Plan).await
}

/// Creates each topic, unless a restore with the same id has created it, and returns the outcomes in order. Groups can then
/// commit offsets for the topics. Commit them without a leader epoch, because the restored batches get new epochs.
///
/// # Errors
/// The cluster does not support restores. A single topic fails if another one has its name (`TOPIC_ALREADY_EXISTS`), a
/// permission is missing, or the cluster does not accept its replication factor or a config of retention or compaction.
pub async fn begin(client: &mut Client, topics: &[NewTopic]) -> Result<Vec<Outcome<Status>>, Error> {
    call_any(client, topics, Request::Begin).await
}

/// As [`plan`], for [`begin_replacing`].
///
/// # Errors
/// As [`begin_replacing`].
pub async fn plan_replacing(
    client: &mut Client,
    topics: &[NewTopic],
    replaced: &BTreeMap<String, Replaced>,
) -> Result<Vec<Outcome<Status>>, Error> {
    let request = |topic: NewTopic| match replaced.get(&topic.name) {
        Some(&replaced) => Request::Replace { topic, replaced, validate_only: true },
        None => Request::Plan(topic),
    };
    call_any(client, topics, request).await
}

/// As [`begin`], and deletes the topic that `replaced` has for a name in the same change.
///
/// # Errors
/// As [`begin`]. A single topic also fails without Delete on it, or if the replaced topic would be lost against the
/// caller's will.
pub async fn begin_replacing(
    client: &mut Client,
    topics: &[NewTopic],
    replaced: &BTreeMap<String, Replaced>,
) -> Result<Vec<Outcome<Status>>, Error> {
    let request = |topic: NewTopic| match replaced.get(&topic.name) {
        Some(&replaced) => Request::Replace { topic, replaced, validate_only: false },
        None => Request::Begin(topic),
    };
    let outcomes = call_any(client, topics, request).await?;

    // A coordinator with old metadata would accept offsets for the replaced topic, and then delete them.
    let begun = topics.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok());
    let gone: BTreeSet<Uuid> = begun.filter_map(|(topic, _)| Some(replaced.get(&topic.name)?.topic_id)).collect();
    if !gone.is_empty() {
        Box::pin(client.operation("metadata", async |client| check_gone(client, &gone).await)).await?;
    }
    Ok(outcomes)
}

/// Fails with a retriable error while a running broker has one of these topics.
async fn check_gone(client: &mut Client, topic_ids: &BTreeSet<Uuid>) -> Result<(), Error> {
    for broker in client.running_nodes().await?.into_keys() {
        if client.metadata_on(To::Node(broker)).await?.topics.iter().any(|topic| topic_ids.contains(&topic.topic_id)) {
            let message = format!("Broker {broker} still has a replaced topic.");
            return Err(Error::new(ResponseError::RequestTimedOut, Some(&message)));
        }
    }
    Ok(())
}

/// The disks of each running broker, with the replicas of all unfinished restores.
///
/// # Errors
/// A broker does not respond, or the client lacks Describe on the cluster. The request is not retried.
pub async fn disks(client: &mut Client) -> Result<BTreeMap<i32, Vec<Disk>>, Error> {
    let request = encode(client, &Request::DescribeDisks(Vec::new()));
    let mut disks = BTreeMap::new();
    for (broker, reply) in Box::pin(client.call_own_on_all(&request)).await? {
        disks.insert(broker, decode_disks(&content(reply?)?).ok_or_else(unreadable)?);
    }
    Ok(disks)
}

/// For each topic, the log start offset and the committed log end offset of each partition, by its index. A partition without
/// records has `0..0`.
///
/// # Errors
/// The restore has not created a topic, or a partition has no leader.
pub async fn positions(client: &mut Client, targets: &[Target]) -> Result<Vec<Vec<Range<i64>>>, Error> {
    // Followers may not know yet that an empty log has moved, so its offsets could decrease again.
    let stable = |log: Range<i64>| if log.is_empty() { 0..0 } else { log };
    let calls = read_logs(client, targets.iter().collect()).await?;
    Ok(calls.into_iter().map(|call| call.logs.into_values().map(stable).collect()).collect())
}

/// Appends batches, with concurrent requests to their leaders, and returns when all are committed. A leader skips the
/// batches that it has. Name each partition at most once, and send about 16 MiB at most, or one larger batch.
///
/// A leader delays the batches while it has segments to upload, or the disk of a replica is nearly full. Before each pause,
/// `on_wait` gets the reason.
///
/// # Errors
/// A batch is invalid, a log ends below `at`, or another process has finished the restore. [`DELAYED`] if a delay has lasted
/// for `wait_max` without progress.
pub async fn append(
    client: &mut Client,
    topics: &[(Target, Vec<Append>)],
    wait_max: Duration,
    mut on_wait: impl FnMut(&str),
) -> Result<(), Error> {
    let mut calls = Vec::new();
    for (target, appends) in topics {
        let entries = appends.iter().map(|it| Entry {
            partition: it.partition,
            start: it.start,
            at: it.at,
            records: &it.records,
        });
        calls.push(Call::new(target, entries)?);
    }

    let (mut reasons, mut progressed, mut backoff) = (BTreeSet::new(), Instant::now(), client.backoff());
    loop {
        let delay = match call_leaders(client, Step::Append, &mut calls).await {
            Err(error) if error.is(DELAYED) => error,
            outcome => return outcome,
        };
        if reasons.insert(delay.message.clone()) {
            progressed = Instant::now();
        }
        if progressed.elapsed() >= wait_max {
            return Err(delay);
        }
        on_wait(&delay.message);
        sleep(backoff.next_pause()).await;
    }
}

/// Ends the restore of the topics, and returns when they serve producers and consumers. Each comes with the end of each
/// partition's range, by its index. Open transactions are aborted, so a log may end a little higher.
///
/// # Errors
/// The batches of a partition end at another offset. Unless a log changes during the call, no topic is finished then.
pub async fn finish(client: &mut Client, topics: &[(Target, Vec<i64>)]) -> Result<(), Error> {
    // The first leader that finishes a topic ends the appends for all, so every log must be complete before that.
    let reads = read_logs(client, topics.iter().map(|(target, _)| target).collect()).await?;
    let mut calls = Vec::new();
    for ((target, ends), read) in topics.iter().zip(reads) {
        if ends.len() != read.logs.len() {
            return Err(invalid(format!("The restore of {} needs one end offset for each partition.", target.name)));
        }
        if read.state == State::Restoring {
            for ((index, log), end) in read.logs.iter().zip(ends) {
                check_end(read.state, log.end, log.end, *end).map_err(|refusal| {
                    let message = format!("Cannot restore {}-{index}: {refusal}.", target.name);
                    Error::new(ResponseError::OffsetOutOfRange, Some(&message))
                })?;
            }
        }
        let entries = (0..).zip(ends).map(|(partition, &at)| Entry { partition, at, ..Entry::default() });
        calls.push(Call::new(target, entries)?);
    }
    call_leaders(client, Step::Finish, &mut calls).await
}

async fn read_logs<'a>(client: &mut Client, targets: Vec<&'a Target>) -> Result<Vec<Call<'a>>, Error> {
    let mut calls = Vec::new();
    for target in targets {
        calls.push(Call::new(target, (0..target.partitions).map(|partition| Entry { partition, ..Entry::default() }))?);
    }
    call_leaders(client, Step::Positions, &mut calls).await?;
    Ok(calls)
}
