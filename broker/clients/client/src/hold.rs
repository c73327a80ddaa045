//! Holds the commits of all transactions for a moment, so that a backup can read offsets that split no transaction.
//!
//! Between [`acquire`] and [`Hold::release`], read the group offsets without `require_stable`, and the end offsets
//! with `read_uncommitted`. Look the leaders and coordinators up after [`acquire`], with the same client.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use kafka_protocol::ResponseError;
use milena_coordinator::transaction::hold::{
    DURATION_MAX, Gap, KEY, Report, Reports, Request, Response, TRANSACTIONAL_ID, catch_ups, check_complete,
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

/// The reason why commits were not held.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NotHeld {
    /// A broker runs Apache Kafka, or has joined a Kafka cluster.
    Unsupported,
    /// The user lacks the permission.
    Denied,
    /// A broker grants the next hold only after this time.
    TooSoon(Duration),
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
        match self.failures.values().find(|failure| !matches!(failure, NotHeld::Interrupted(_))) {
            Some(refusal) => Err(refusal.clone()),
            None => check_complete(&self.reports).map_err(|gap| self.explain(gap)),
        }
    }

    /// A broker's failure is the likely cause of a gap.
    fn explain(&self, gap: Gap) -> NotHeld {
        self.failures.values().next().cloned().unwrap_or_else(|| NotHeld::Interrupted(gap.to_string()))
    }
}

/// Sends each broker its request, all concurrently.
async fn send(
    client: &mut Client,
    nodes: &BTreeMap<i32, Node>,
    requests: BTreeMap<i32, Request>,
    time: Duration,
) -> Responses {
    let encode = |request: Request| OwnRequest { key: KEY, body: request.encode(), time };
    let encoded: Vec<_> = requests.into_iter().map(|(broker, request)| (broker, encode(request))).collect();
    let requests: Vec<_> = encoded.iter().map(|(broker, request)| (&nodes[broker], request)).collect();

    let mut responses = Responses::default();
    for (broker, reply) in client.call_own_on_each(&requests).await {
        match report_of(broker, reply) {
            Ok(report) => _ = responses.reports.insert(broker, report),
            Err(failure) => _ = responses.failures.insert(broker, failure),
        }
    }
    responses
}

fn report_of(broker: i32, reply: Result<Option<bytes::Bytes>, Error>) -> Result<Report, NotHeld> {
    let failed = |why: &str| NotHeld::Interrupted(format!("broker {broker} failed: {}", why.trim_end_matches('.')));
    let unreadable = || failed("its response cannot be read");
    let response = reply.map_err(|error| failed(&error.message))?.ok_or(NotHeld::Unsupported)?;
    let (code, body) = response.split_first_chunk().ok_or_else(unreadable)?;
    match ResponseError::try_from_code(i16::from_be_bytes(*code)) {
        None => {}
        Some(ResponseError::UnsupportedVersion) => return Err(NotHeld::Unsupported),
        Some(ResponseError::TransactionalIdAuthorizationFailed) => return Err(NotHeld::Denied),
        Some(error) => return Err(failed(&Error::new(error, None).message)),
    }

    match Response::decode(body).ok_or_else(unreadable)? {
        Response::Done(report) => Ok(report),
        Response::TooSoon(wait) => Err(NotHeld::TooSoon(wait)),
        Response::Expired => Err(NotHeld::Interrupted(format!("the hold reached its time limit on broker {broker}"))),
    }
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
            Self::Interrupted(why) => write!(formatter, "commits could not be held, because {why}"),
        }
    }
}

impl std::error::Error for NotHeld {}
