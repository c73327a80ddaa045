//! Holds the commits of all transactions for a moment, so that a backup can read offsets that split no transaction.
//!
//! Between [`acquire`] and [`Hold::release`], read the group offsets without `require_stable`, and the end offsets
//! with `read_uncommitted`. Look the leaders and coordinators up after [`acquire`], with the same client.
//!
//! Reading all groups may take longer than a hold lasts. So call [`watch`] first, and read all groups before the hold.
//! During it, read only those that [`Hold::changed_groups`] names.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use kafka_protocol::ResponseError;
use milena_coordinator::transaction::hold::{
    DURATION_MAX, Gap, KEY, Reports, Request, Response, TRANSACTIONAL_ID, catch_ups, changed_groups, check_complete,
    check_unchanged,
};

use crate::client::{Client, Error, Node, OwnRequest};

/// The timeout of requests that delay no commit. They may need a new connection, or wait three seconds for replicas.
const RESPONSE_TIME: Duration = Duration::from_secs(4);
/// The timeout of requests during a hold. The broker's own limit comes first.
const HELD_RESPONSE_TIME: Duration = DURATION_MAX.saturating_mul(2);

/// A hold on all transaction coordinators. It ends by itself after one second.
#[derive(Debug)]
#[must_use = "only the release tells whether the commits were held"]
pub struct Hold {
    nodes: BTreeMap<i32, Node>,
    acquired: Reports,
}

/// The tokens with which the brokers tell which groups have changed, by broker id.
#[derive(Debug)]
pub struct Watch(BTreeMap<i32, u64>);

/// The reason why commits were not held.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NotHeld {
    /// A broker runs Apache Kafka, or has joined a Kafka cluster.
    Unsupported,
    /// The user lacks the permission.
    Denied,
    /// A broker grants the next hold only after this time.
    TooSoon(Duration),
    /// The hold has reached its time limit on this broker.
    Expired(i32),
    /// A failure, a leader change or a timeout. The next attempt may succeed.
    Interrupted(String),
}

/// The responses to one step.
#[derive(Default)]
struct Responses {
    reports: Reports,
    /// The brokers without a report.
    failures: BTreeMap<i32, NotHeld>,
}

/// Begins to watch the groups of all brokers. `None` if a broker cannot do that, as with Apache Kafka or an older Milena.
pub async fn watch(client: &mut Client) -> Option<Watch> {
    let nodes = client.running_nodes().await.ok()?;
    let requests = nodes.keys().map(|broker| (*broker, Request::Watch)).collect();
    let Responses { reports, failures } = send(client, &nodes, requests, RESPONSE_TIME).await;
    failures.is_empty().then(|| Watch(reports.into_iter().map(|(broker, report)| (broker, report.token)).collect()))
}

/// Delays new commits on all brokers, and returns when the earlier commits have all their markers.
///
/// # Errors
/// Not every coordinator is held. The others are then released.
pub async fn acquire(client: &mut Client) -> Result<Hold, NotHeld> {
    let nodes = client.running_nodes().await.map_err(|error| NotHeld::Interrupted(error.message))?;

    // The probe finds refusals and dead brokers, and opens the connections, before any commit waits.
    let probes = nodes.keys().map(|broker| (*broker, Request::Probe { metadata_offset: -1 })).collect();
    let probed = send(client, &nodes, probes, RESPONSE_TIME).await;
    probed.check_complete()?;
    if let Some(wait) = probed.reports.values().map(|report| report.wait).max().filter(|wait| !wait.is_zero()) {
        return Err(NotHeld::TooSoon(wait));
    }

    let requests = probed.reports.keys().map(|broker| (*broker, Request::Acquire)).collect();
    let acquired = send(client, &nodes, requests, HELD_RESPONSE_TIME).await;
    let mut outcome = acquired.check_complete();
    if outcome.is_ok() {
        let caught_up = send(client, &nodes, catch_ups(&acquired.reports), HELD_RESPONSE_TIME).await;
        outcome = caught_up.failures.into_values().next().map_or(Ok(()), Err);
    }

    let hold = Hold { nodes, acquired: acquired.reports };
    if let Err(error) = outcome {
        hold.send_releases(client).await;
        return Err(error);
    }

    // Any other broker may have stale metadata, and could name a former leader.
    client.disconnect_except(&hold.acquired.keys().map(|broker| &hold.nodes[broker].address).collect::<Vec<_>>());
    Ok(hold)
}

impl Hold {
    /// The groups in which transactions have committed offsets since the watch began, by their coordinator. `None` if
    /// the brokers cannot tell, so that all groups must be read again.
    pub async fn changed_groups(&self, client: &mut Client, watch: &Watch) -> Option<BTreeMap<i32, Vec<String>>> {
        let held = watch.0.iter().filter(|(broker, _)| self.acquired.contains_key(*broker));
        let requests = held.map(|(broker, token)| (*broker, Request::Changes { token: *token })).collect();
        let mut changes = BTreeMap::new();
        for (broker, response) in call(client, &self.nodes, requests, HELD_RESPONSE_TIME).await {
            let Ok(Response::Changes(of_broker)) = response else { return None };
            changes.insert(broker, of_broker);
        }
        changed_groups(&self.acquired, changes)
    }

    /// Ends the hold. `Ok` means that the offsets that were read since [`acquire`] split no transaction.
    ///
    /// # Errors
    /// The hold has expired, or a coordinator has changed or cannot prove that it has not.
    pub async fn release(self, client: &mut Client) -> Result<(), NotHeld> {
        let released = self.send_releases(client).await;
        check_unchanged(&self.acquired, &released.reports).map_err(|gap| released.explain(gap))
    }

    async fn send_releases(&self, client: &mut Client) -> Responses {
        let requests = self.acquired.iter().map(|(broker, report)| (*broker, Request::Release { token: report.token }));
        send(client, &self.nodes, requests.collect(), RESPONSE_TIME).await
    }
}

impl Responses {
    /// Any refusal is an error. A broker that has failed matters only if it is a coordinator.
    fn check_complete(&self) -> Result<(), NotHeld> {
        match self.failures.values().find(|failure| !matches!(failure, NotHeld::Expired(_) | NotHeld::Interrupted(_))) {
            Some(refusal) => Err(refusal.clone()),
            None => check_complete(&self.reports).map_err(|gap| self.explain(gap)),
        }
    }

    /// A broker's failure is the likely cause of a gap.
    fn explain(&self, gap: Gap) -> NotHeld {
        self.failures.values().next().cloned().unwrap_or_else(|| NotHeld::Interrupted(gap.to_string()))
    }
}

/// Like [`call`], for requests whose responses are reports.
async fn send(
    client: &mut Client,
    nodes: &BTreeMap<i32, Node>,
    requests: BTreeMap<i32, Request>,
    time: Duration,
) -> Responses {
    let mut responses = Responses::default();
    for (broker, response) in call(client, nodes, requests, time).await {
        let failure = match response {
            Ok(Response::Done(report)) => {
                responses.reports.insert(broker, report);
                continue;
            }
            Ok(Response::TooSoon(wait)) => NotHeld::TooSoon(wait),
            Ok(Response::Expired) => NotHeld::Expired(broker),
            Ok(Response::Changes(_)) => unreadable(broker),
            Err(failure) => failure,
        };
        responses.failures.insert(broker, failure);
    }
    responses
}

/// Sends each broker its request, all concurrently.
async fn call(
    client: &mut Client,
    nodes: &BTreeMap<i32, Node>,
    requests: BTreeMap<i32, Request>,
    time: Duration,
) -> Vec<(i32, Result<Response, NotHeld>)> {
    let encode = |request: Request| OwnRequest { key: KEY, body: request.encode(), time };
    let encoded: Vec<_> = requests.into_iter().map(|(broker, request)| (broker, encode(request))).collect();
    let requests: Vec<_> = encoded.iter().map(|(broker, request)| (&nodes[broker], request)).collect();

    let replies = client.call_own_on_each(&requests).await;
    replies.into_iter().map(|(broker, reply)| (broker, decode(broker, reply))).collect()
}

fn decode(broker: i32, reply: Result<Option<bytes::Bytes>, Error>) -> Result<Response, NotHeld> {
    let response = reply.map_err(|error| failed(broker, &error.message))?.ok_or(NotHeld::Unsupported)?;
    let (code, body) = response.split_first_chunk().ok_or_else(|| unreadable(broker))?;
    match ResponseError::try_from_code(i16::from_be_bytes(*code)) {
        None => Response::decode(body).ok_or_else(|| unreadable(broker)),
        Some(ResponseError::UnsupportedVersion) => Err(NotHeld::Unsupported),
        Some(ResponseError::TransactionalIdAuthorizationFailed) => Err(NotHeld::Denied),
        Some(error) => Err(failed(broker, &Error::new(error, None).message)),
    }
}

fn failed(broker: i32, why: &str) -> NotHeld {
    NotHeld::Interrupted(format!("broker {broker} failed: {}", why.trim_end_matches('.')))
}

fn unreadable(broker: i32) -> NotHeld {
    failed(broker, "its response cannot be read")
}

impl fmt::Display for NotHeld {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unsupported => write!(
                formatter,
                "the cluster cannot hold commits: that needs a current Milena on all nodes, including the controllers"
            ),
            Self::Denied => write!(
                formatter,
                "the user may not hold commits: grant it Write on the transactional id {TRANSACTIONAL_ID}"
            ),
            Self::TooSoon(wait) => write!(
                formatter,
                "a broker has held commits less than ten seconds ago: try again in {} s",
                wait.as_millis().div_ceil(1000)
            ),
            Self::Expired(broker) => write!(
                formatter,
                "commits could not be held, because the hold reached its time limit on broker {broker}"
            ),
            Self::Interrupted(why) => write!(formatter, "commits could not be held, because {why}"),
        }
    }
}

impl std::error::Error for NotHeld {}
