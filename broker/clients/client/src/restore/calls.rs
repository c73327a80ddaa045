//! Sends the steps of a restore for many topics, in requests of bounded size.
//!
//! Only the parts of a request that have failed are repeated. Each part that succeeds restarts `default.api.timeout.ms`, so
//! that timeout does not have to cover a whole request that a quota slows down.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use bytes::Bytes;
use milena_mirror::restore::{
    DELAYED, Entry, KEY, NewTopic, Request, Response, State, Status, Step, TOPICS_MAX, Target, decode_batch,
};
use tokio::time::sleep;

use crate::client::{Client, Error, Node, Outcome, OwnRequest, ResponseError, To};

/// The name of the operation in timeout errors.
const OPERATION: &str = "restoreTopic";
/// Topics share a request up to this many partitions, so that a broker creates or opens them well within its timeout.
const PARTITIONS_PER_REQUEST: usize = 1_000;

/// One step for partitions of one topic.
pub(super) struct Call<'a> {
    target: &'a Target,
    /// The entries that have not succeeded yet, in the order of their partitions.
    entries: Vec<Entry<'a>>,
    /// `Restoring` if no leader has seen another state.
    pub(super) state: State,
    /// For [`Step::Positions`]: the offsets of each log, by its index.
    pub(super) logs: BTreeMap<i32, Range<i64>>,
}

impl<'a> Call<'a> {
    pub(super) fn new(target: &'a Target, entries: impl Iterator<Item = Entry<'a>>) -> Result<Self, Error> {
        let mut entries: Vec<_> = entries.collect();
        entries.sort_by_key(|entry| entry.partition);
        let is_repeated = entries.windows(2).any(|pair| pair[0].partition == pair[1].partition);
        if is_repeated || entries.iter().any(|entry| !(0..target.partitions).contains(&entry.partition)) {
            return Err(invalid(format!("A partition of {} is named twice, or does not exist.", target.name)));
        }
        Ok(Self { target, entries, state: State::Restoring, logs: BTreeMap::new() })
    }

    /// `sent` are the entries of the request.
    fn on_response(&mut self, step: Step, sent: &[Entry<'_>], response: Response) -> Result<(), Error> {
        if step == Step::Positions && response.positions.len() != sent.len() {
            return Err(unreadable());
        }
        if response.status.state != State::Restoring {
            self.state = response.status.state;
        }
        self.logs.extend(sent.iter().map(|entry| entry.partition).zip(response.positions));
        self.entries.retain(|entry| sent.binary_search_by_key(&entry.partition, |it| it.partition).is_err());
        Ok(())
    }
}

/// The results of the requests of one attempt.
#[derive(Default)]
struct Attempt {
    /// The longest throttle time of the requests that have ended; `None` if none has.
    throttle_time_ms: Option<i32>,
    failure: Option<Error>,
}

impl Attempt {
    fn on_end(&mut self, throttle_time_ms: i32) {
        self.throttle_time_ms = self.throttle_time_ms.max(Some(throttle_time_ms.max(0)));
    }

    /// Keeps the first error that ends the operation, or else the last one.
    fn on_failure(&mut self, error: Error) {
        if self.failure.as_ref().is_none_or(|failure| failure.is_retriable) {
            self.failure = Some(error);
        }
    }

    /// Returns how long to wait for a quota. The caller waits, so that the time does not count against a timeout.
    fn end(self) -> Result<Duration, Error> {
        match self.failure {
            Some(error) if !error.is_retriable || self.throttle_time_ms.is_none() => Err(error),
            _ => Ok(Duration::from_millis(self.throttle_time_ms.unwrap_or(0) as u64)),
        }
    }
}

/// Sends a request for each topic to any broker. Returns the outcomes in the order of the topics.
pub(super) async fn call_any(
    client: &mut Client,
    topics: &[NewTopic],
    request: impl Fn(NewTopic) -> Request<'static>,
) -> Result<Vec<Outcome<Status>>, Error> {
    let mut outcomes = BTreeMap::<usize, Outcome<Status>>::new();
    for batch in batches(topics.iter().map(|topic| topic.partitions.max(0) as usize)) {
        while outcomes.len() < batch.end {
            let open: Vec<usize> = batch.clone().filter(|index| !outcomes.contains_key(index)).collect();
            let requests = open.iter().map(|index| request(topics[*index].clone())).collect();
            let own = encode(client, &Request::Batch(requests));
            let call = async |client: &mut Client| attempt_any(client, &own, &open, &mut outcomes).await;
            let throttle_time = Box::pin(client.operation(OPERATION, call)).await?;
            throttle(throttle_time).await;
        }
    }
    Ok(outcomes.into_values().collect())
}

/// Sends the request for the topics with the indexes `open`, and adds the outcomes that are final.
async fn attempt_any(
    client: &mut Client,
    request: &OwnRequest,
    open: &[usize],
    outcomes: &mut BTreeMap<usize, Outcome<Status>>,
) -> Result<Duration, Error> {
    let body = client.call_own(To::Any, request).await?;
    let mut attempt = Attempt::default();
    for (index, outcome) in open.iter().zip(decode_all(body, open.len())?) {
        match outcome {
            Err(error) if error.is_retriable => attempt.on_failure(error),
            outcome => {
                attempt.on_end(outcome.as_ref().map_or(0, |response| response.throttle_time_ms));
                outcomes.insert(*index, outcome.map(|response| response.status));
            }
        }
    }
    attempt.end()
}

/// Sends each entry to its leader until it succeeds. After the error [`DELAYED`], another call sends the remaining entries.
pub(super) async fn call_leaders(client: &mut Client, step: Step, calls: &mut [Call<'_>]) -> Result<(), Error> {
    for batch in batches(calls.iter().map(|call| call.entries.len())) {
        let calls = &mut calls[batch];
        while calls.iter().any(|call| !call.entries.is_empty()) {
            let call = async |client: &mut Client| attempt_leaders(client, step, calls).await;
            let throttle_time = Box::pin(client.operation(OPERATION, call)).await?;
            throttle(throttle_time).await;
        }
    }
    Ok(())
}

/// The entries for one leader, by the index of their call.
type Led<'a> = BTreeMap<usize, Vec<Entry<'a>>>;

/// Sends one request to each leader, and removes the entries that have succeeded.
async fn attempt_leaders(client: &mut Client, step: Step, calls: &mut [Call<'_>]) -> Result<Duration, Error> {
    let mut attempt = Attempt::default();
    let (nodes, by_leader) = find_leaders(client, calls, &mut attempt).await?;

    // The broker gives up first, so that its response says what it has waited for.
    let timeout_ms = i32::try_from(client.settings().request_timeout.as_millis() * 2 / 3).unwrap_or(i32::MAX);
    let mut requests = Vec::new();
    for (leader, led) in &by_leader {
        let batch = led.iter().map(|(index, entries)| Request::Leader {
            target: calls[*index].target.clone(),
            step,
            timeout_ms,
            entries: entries.clone(),
        });
        requests.push((&nodes[leader], encode(client, &Request::Batch(batch.collect()))));
    }
    let replies =
        client.call_own_on_each(&requests.iter().map(|(node, request)| (*node, request)).collect::<Vec<_>>()).await;

    for (leader, reply) in replies {
        let led = &by_leader[&leader];
        let outcomes = reply.and_then(|body| decode_all(body, led.len()));
        for ((index, sent), outcome) in led.iter().zip(outcomes.unwrap_or_else(|error| vec![Err(error); led.len()])) {
            match outcome {
                Ok(response) => {
                    attempt.on_end(response.throttle_time_ms);
                    calls[*index].on_response(step, sent, response)?;
                }
                Err(error) if error.is(DELAYED) => attempt.on_failure(error.at_once()),
                Err(error) => attempt.on_failure(error),
            }
        }
    }
    attempt.end()
}

/// Returns the running brokers, and the entries for each leader among them.
async fn find_leaders<'a>(
    client: &mut Client,
    calls: &[Call<'a>],
    attempt: &mut Attempt,
) -> Result<(BTreeMap<i32, Node>, BTreeMap<i32, Led<'a>>), Error> {
    let names: Vec<&str> = calls.iter().map(|call| call.target.name.as_str()).collect();
    let topics = client.topics(Some(&names), false).await?;
    let nodes = client.cluster().await?.nodes.clone();

    let mut by_leader = BTreeMap::<i32, Led<'a>>::new();
    for (index, call) in calls.iter().enumerate().filter(|(_, call)| !call.entries.is_empty()) {
        let name = &call.target.name;
        let topic = match topics.get(name) {
            Some(Ok(topic)) => topic,
            Some(Err(error)) if !error.is(ResponseError::UnknownTopicOrPartition) => return Err(error.clone()),
            _ => {
                let message = format!("The topic {name} was deleted during its restore.");
                return Err(Error::new(ResponseError::UnknownTopicOrPartition, Some(&message)));
            }
        };
        for entry in &call.entries {
            let leader = topic.leaders.get(entry.partition as usize).copied().flatten();
            if let Some(leader) = leader.filter(|leader| nodes.contains_key(&leader.node)) {
                by_leader.entry(leader.node).or_default().entry(index).or_default().push(*entry);
            } else {
                let message = format!("Cannot restore {name}-{}: the partition has no leader.", entry.partition);
                attempt.on_failure(Error::new(ResponseError::LeaderNotAvailable, Some(&message)));
            }
        }
    }
    Ok((nodes, by_leader))
}

/// Splits topics with these numbers of partitions into runs that each fit into one request.
fn batches(partitions: impl Iterator<Item = usize>) -> Vec<Range<usize>> {
    let (mut batches, mut total) = (Vec::<Range<usize>>::new(), 0);
    for (index, count) in partitions.enumerate() {
        total += count;
        match batches.last_mut() {
            Some(batch) if batch.end - batch.start < TOPICS_MAX && total <= PARTITIONS_PER_REQUEST => batch.end += 1,
            _ => {
                batches.push(Range { start: index, end: index + 1 });
                total = count;
            }
        }
    }
    batches
}

async fn throttle(time: Duration) {
    if !time.is_zero() {
        sleep(time).await;
    }
}

pub(super) fn encode(client: &Client, request: &Request<'_>) -> OwnRequest {
    OwnRequest { key: KEY, body: request.encode(), time: client.settings().request_timeout }
}

/// The bytes after the error code 0.
pub(super) fn content(body: Option<Bytes>) -> Result<Bytes, Error> {
    let unsupported = || {
        let message = "The broker cannot restore topics: it runs Apache Kafka or an older Milena. Upgrade all brokers to \
            the release of this tool, or restore into a current Milena cluster. To get a Kafka cluster, run \"milena \
            storage release\" there afterwards.";
        Error::local("UnsupportedVersionException", message)
    };
    let body = body.ok_or_else(unsupported)?;
    let (code, rest) = body.split_first_chunk().ok_or_else(unreadable)?;
    match i16::from_be_bytes(*code) {
        0 => Ok(body.slice_ref(rest)),
        code if code == ResponseError::InvalidRequest.code() => Err(unsupported()),
        code => Err(failure(code, rest)),
    }
}

/// The outcomes of a batch of `count` requests.
fn decode_all(body: Option<Bytes>, count: usize) -> Result<Vec<Outcome<Response>>, Error> {
    let content = content(body)?;
    let responses = decode_batch(&content).filter(|responses| responses.len() == count).ok_or_else(unreadable)?;
    let outcomes = responses.into_iter().map(|(code, rest)| match code {
        0 => Response::decode(rest).ok_or_else(unreadable),
        code => Err(failure(code, rest)),
    });
    Ok(outcomes.collect())
}

fn failure(code: i16, message: &[u8]) -> Error {
    Error::of_code(code, std::str::from_utf8(message).ok().filter(|message| !message.is_empty()))
}

pub(super) fn unreadable() -> Error {
    invalid("The response cannot be read.".to_owned())
}

pub(super) fn invalid(message: String) -> Error {
    Error::local("InvalidRequestException", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_share_a_request_up_to_its_limits() {
        assert_eq!(batches(std::iter::repeat_n(1, 250)), [0..100, 100..200, 200..250]);
        assert_eq!(batches([600, 400, 1, 5_000, 0, 7].into_iter()), [0..2, 2..3, 3..4, 4..6]);
        assert!(batches(std::iter::empty()).is_empty());
    }

    #[test]
    fn a_broker_that_cannot_read_a_batch_needs_an_upgrade() {
        let body = Bytes::copy_from_slice(&ResponseError::InvalidRequest.code().to_be_bytes());
        let error = decode_all(Some(body), 1).unwrap_err();
        assert!(error.is_unsupported_version() && error.message.contains("Upgrade all brokers"), "{error}");
    }
}
