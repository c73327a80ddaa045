//! Creates a topic, and fills it with saved batches at their original offsets. Only Milena supports this.
//!
//! For each topic, call [`begin`], and continue by the [`State`] that it returns:
//!
//! | state | calls |
//! |---|---|
//! | `Restoring` | [`positions`], [`append`] for the batches after these positions, [`seal`], [`finish`] |
//! | `Finishing` | [`finish`] |
//! | `Finished` | none |
//!
//! Every function may be repeated, and retries leader changes and lost responses until `default.api.timeout.ms`. If a log has
//! lost records meanwhile, the call fails, and a new run continues from [`positions`].

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use bytes::Bytes;
use milena_mirror::restore::{Entry, KEY, Request, Response, Step, check_end, padding};
pub use milena_mirror::restore::{NewTopic, State, Status, Target};
use tokio::time::sleep;

use crate::client::{Client, Error, OwnRequest, ResponseError, To};

/// The name of the operation in timeout errors.
const OPERATION: &str = "restoreTopic";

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

/// The end of one partition's batches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seal {
    pub partition: i32,
    /// As [`Append::at`]: the end of the last batch, or the end from [`positions`] if no batch was left to append.
    pub at: i64,
    /// The log start offset and the log end offset that the partition must get.
    pub range: Range<i64>,
}

/// Returns what [`begin`] would find or create, and changes nothing.
///
/// # Errors
/// As [`begin`].
pub async fn plan(client: &mut Client, topic: &NewTopic) -> Result<Status, Error> {
    Ok(call_any(client, &Request::Plan(topic.clone())).await?.status)
}

/// Creates the topic, unless a restore with the same id has created it. Groups can then commit offsets for it. Commit
/// them without a leader epoch, because the restored batches get new epochs.
///
/// # Errors
/// Another topic has this name (`TOPIC_ALREADY_EXISTS`), a permission is missing, the cluster does not support restores,
/// or it does not accept the replication factor or a config of retention or compaction.
pub async fn begin(client: &mut Client, topic: &NewTopic) -> Result<Status, Error> {
    Ok(call_any(client, &Request::Begin(topic.clone())).await?.status)
}

/// The log start offset and the committed log end offset of each partition, by its index. A partition without records
/// has `0..0`.
///
/// # Errors
/// The restore has not created the topic, or a partition has no leader.
pub async fn positions(client: &mut Client, target: &Target) -> Result<Vec<Range<i64>>, Error> {
    let logs = read_logs(client, target).await?.1;
    // Followers may not know yet that an empty log has moved, so its offsets could decrease again.
    Ok(logs.into_iter().map(|log| if log.is_empty() { 0..0 } else { log }).collect())
}

/// Appends batches, with concurrent requests to their leaders, and returns when all are committed. A leader skips the
/// batches that it has. Name each partition at most once, and send about 16 MiB at most, or one larger batch.
///
/// # Errors
/// A batch is invalid, a log ends below `at`, or another process has finished the restore.
pub async fn append(client: &mut Client, target: &Target, appends: Vec<Append>) -> Result<(), Error> {
    let entries =
        appends.iter().map(|it| Entry { partition: it.partition, start: it.start, at: it.at, records: &it.records });
    call_leaders(client, target, Step::Append, entries.collect()).await.map(drop)
}

/// Gives each partition its final range of offsets. Call it for every partition, after its last [`append`]. An empty
/// batch fills any gap between `at` and the end of the range.
///
/// # Errors
/// As [`append`]. So an empty batch never takes the place of lost records.
pub async fn seal(client: &mut Client, target: &Target, seals: Vec<Seal>) -> Result<(), Error> {
    let appends = seals.into_iter().map(|Seal { partition, at, range }| Append {
        partition,
        start: range.start,
        at,
        records: padding(at, &range).freeze(),
    });
    append(client, target, appends.collect()).await
}

/// Ends the restore, and returns when the topic serves producers and consumers. `ends` has the end of each partition's
/// range, by its index. Open transactions are aborted, so a log may end a little higher.
///
/// # Errors
/// The batches of a partition end at another offset.
pub async fn finish(client: &mut Client, target: &Target, ends: Vec<i64>) -> Result<(), Error> {
    if i32::try_from(ends.len()) != Ok(target.partitions) {
        return Err(invalid(format!("The restore of {} needs one end offset for each partition.", target.name)));
    }

    // The first leader that finishes ends the appends for all, so every log must be complete before that.
    let (state, logs) = read_logs(client, target).await?;
    if state == State::Restoring {
        for (index, (log, end)) in logs.iter().zip(&ends).enumerate() {
            check_end(state, log.end, log.end, *end).map_err(|refusal| {
                let message = format!("Cannot restore {}-{index}: {refusal}.", target.name);
                Error::new(ResponseError::OffsetOutOfRange, Some(&message))
            })?;
        }
    }

    let entries = (0..).zip(ends).map(|(partition, at)| Entry { partition, at, ..Entry::default() });
    call_leaders(client, target, Step::Finish, entries.collect()).await.map(drop)
}

/// The offsets of each log. The state is `Restoring` if no leader has seen another one.
async fn read_logs(client: &mut Client, target: &Target) -> Result<(State, Vec<Range<i64>>), Error> {
    let entries = (0..target.partitions).map(|partition| Entry { partition, ..Entry::default() });
    let (mut state, mut logs) = (State::Restoring, BTreeMap::new());
    for (partitions, response) in call_leaders(client, target, Step::Positions, entries.collect()).await? {
        if response.positions.len() != partitions.len() {
            return Err(unreadable());
        }
        if response.status.state != State::Restoring {
            state = response.status.state;
        }
        logs.extend(partitions.into_iter().zip(response.positions));
    }
    Ok((state, logs.into_values().collect()))
}

async fn call_any(client: &mut Client, request: &Request<'_>) -> Result<Response, Error> {
    let request = encode(request, client.settings().request_timeout);
    let call = async |client: &mut Client| decode(client.call_own(To::Any, &request).await?);
    let response = Box::pin(client.operation(OPERATION, call)).await?;
    throttle(response.throttle_time_ms).await;
    Ok(response)
}

/// Sends each entry to its leader until it succeeds. Returns each response with the partitions of its request.
async fn call_leaders(
    client: &mut Client,
    target: &Target,
    step: Step,
    mut entries: Vec<Entry<'_>>,
) -> Result<Vec<(Vec<i32>, Response)>, Error> {
    let partitions: BTreeSet<_> = entries.iter().map(|entry| entry.partition).collect();
    if partitions.len() < entries.len() || partitions.iter().any(|index| !(0..target.partitions).contains(index)) {
        return Err(invalid(format!("A partition of {} is named twice, or does not exist.", target.name)));
    }

    let mut responses = Vec::new();
    let call = async |client: &mut Client| attempt(client, target, step, &mut entries, &mut responses).await;
    Box::pin(client.operation(OPERATION, call)).await?;
    throttle(responses.iter().map(|(_, response)| response.throttle_time_ms).max().unwrap_or(0)).await;
    Ok(responses)
}

/// Sends one request to each leader, and removes the entries that have succeeded.
async fn attempt(
    client: &mut Client,
    target: &Target,
    step: Step,
    entries: &mut Vec<Entry<'_>>,
    responses: &mut Vec<(Vec<i32>, Response)>,
) -> Result<(), Error> {
    let name = target.name.as_str();
    let deleted = || {
        Error::new(
            ResponseError::UnknownTopicOrPartition,
            Some(&format!("The topic {name} was deleted during its restore.")),
        )
    };
    let topic = client.topics(Some(&[name]), false).await?.remove(name).ok_or_else(deleted)?;
    let topic =
        topic.map_err(|error| if error.is(ResponseError::UnknownTopicOrPartition) { deleted() } else { error })?;

    let nodes = client.cluster().await?.nodes.clone();
    let (mut by_leader, mut failure) = (BTreeMap::<i32, Vec<Entry<'_>>>::new(), None);
    for entry in entries.iter() {
        let leader = topic.leaders.get(entry.partition as usize).copied().flatten();
        if let Some(leader) = leader.filter(|leader| nodes.contains_key(&leader.node)) {
            by_leader.entry(leader.node).or_default().push(*entry);
        } else {
            let message = format!("Cannot restore {name}-{}: the partition has no leader.", entry.partition);
            failure = Some(Error::new(ResponseError::LeaderNotAvailable, Some(&message)));
        }
    }

    // The broker gives up first, so that its response says what it has waited for.
    let time = client.settings().request_timeout;
    let timeout_ms = i32::try_from(time.as_millis() * 2 / 3).unwrap_or(i32::MAX);
    let requests = by_leader.iter().map(|(leader, entries)| {
        let request = Request::Leader { target: target.clone(), step, timeout_ms, entries: entries.clone() };
        (&nodes[leader], encode(&request, time))
    });
    let requests: Vec<_> = requests.collect();
    let replies =
        client.call_own_on_each(&requests.iter().map(|(node, request)| (*node, request)).collect::<Vec<_>>()).await;

    let mut done = BTreeSet::new();
    for (leader, reply) in replies {
        match reply.and_then(decode) {
            Ok(response) => {
                let partitions: Vec<_> = by_leader[&leader].iter().map(|entry| entry.partition).collect();
                done.extend(partitions.iter().copied());
                responses.push((partitions, response));
            }
            Err(error) if error.is_retriable => failure = Some(error),
            Err(error) => return Err(error),
        }
    }
    entries.retain(|entry| !done.contains(&entry.partition));
    failure.map_or(Ok(()), Err)
}

/// Waits for a quota here, so that the time does not count against the timeout of the next call.
async fn throttle(time_ms: i32) {
    if time_ms > 0 {
        sleep(Duration::from_millis(time_ms as u64)).await;
    }
}

fn encode(request: &Request<'_>, time: Duration) -> OwnRequest {
    OwnRequest { key: KEY, body: request.encode(), time }
}

fn decode(body: Option<Bytes>) -> Result<Response, Error> {
    let body = body.ok_or_else(|| {
        let message = "The broker cannot restore topics: it runs Apache Kafka or an older Milena. Restore into a current \
            Milena cluster. To get a Kafka cluster, run \"milena storage release\" there afterwards.";
        Error::local("UnsupportedVersionException", message)
    })?;
    let (code, rest) = body.split_first_chunk().ok_or_else(unreadable)?;
    match i16::from_be_bytes(*code) {
        0 => Response::decode(rest).ok_or_else(unreadable),
        code => Err(Error::of_code(code, std::str::from_utf8(rest).ok().filter(|message| !message.is_empty()))),
    }
}

fn unreadable() -> Error {
    invalid("The response cannot be read.".to_owned())
}

fn invalid(message: String) -> Error {
    Error::local("InvalidRequestException", message)
}
