//! Copies topics, configs and ACLs in periodic rounds. Only the unfenced broker with the lowest id does this.
//!
//! A round only compares both clusters and submits the difference, so it can be cancelled or repeated at any point.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ListPartitionReassignmentsRequest;
use milena_metadata::MetadataImage;
use milena_metadata::mirror::{Mirror, MirrorState};
use milena_metadata::topic_config::awaits_cutover;
use milena_mirror::api::{self, Comparison, Diverged, MirrorError};
use milena_mirror::validation::Wanted;
use milena_protocol::errors;
use parking_lot::Mutex;

use super::{LOGGER, Link, RETRY, topics};
use crate::node::Node;

pub(super) const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(30);
/// Minimum time between two checks of the metadata, which may change thousands of times a second.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Maximum new errors that one round logs.
const LOGGED_MAX: usize = 10;

/// The report of the last round, and the lock that serializes the rounds.
#[derive(Default)]
pub(super) struct Status {
    /// Held during a round.
    turn: tokio::sync::Mutex<()>,
    found: Mutex<Arc<RoundReport>>,
}

/// The results of one round.
#[derive(Default)]
pub(super) struct RoundReport {
    pub(super) errors: BTreeSet<MirrorError>,
    /// The users of copied ACLs, and the source's SCRAM users.
    pub(super) users: BTreeSet<String>,
    pub(super) acls: Option<Comparison>,
    /// By topic.
    pub(super) configs: BTreeMap<String, Comparison>,
    /// The topics that the source validates. An entry outlasts the rounds that do not see its topic.
    pub(super) validated: BTreeMap<String, Wanted>,
    pub(super) diverged: Vec<Diverged>,
    /// Why no cutover may begin. The round does all its work, and then fails with this reason.
    pub(super) refusal: Option<String>,
    /// Why the round has ended early.
    failure: Option<String>,
}

impl Status {
    pub(super) fn found(&self) -> Arc<RoundReport> {
        Arc::clone(&self.found.lock())
    }
}

impl RoundReport {
    /// Adds the comparisons to the description. A comparison that the round has not made is `NotSeen`.
    pub(super) fn add_comparisons(&self, described: &mut api::Mirror) {
        let reason =
            self.failure.as_deref().unwrap_or("the mirror has not compared this cluster with the source cluster yet");
        let or_unseen = |it: Option<&Comparison>| it.cloned().or_else(|| Some(Comparison::NotSeen(reason.to_owned())));
        described.acls = or_unseen(self.acls.as_ref());
        described.diverged.clone_from(&self.diverged);
        for topic in described.topics.iter_mut().filter(|topic| topic.is_copied()) {
            topic.configs = or_unseen(self.configs.get(&topic.name));
        }
    }

    /// Records an error of one topic, or of the whole mirror.
    pub(super) fn error(&mut self, topic: Option<&str>, message: impl Into<String>) {
        let message = message.into().replace(char::is_control, " ");
        self.errors.insert(MirrorError { topic: topic.map(str::to_owned), group: None, message });
    }
}

/// Runs a round at each interval, and soon after an operator's change.
pub(super) async fn run(link: Arc<Link>) {
    let interval = Duration::from_millis(link.settings.refresh_interval_ms);
    let mut changes = link.node.replicas.changes();
    loop {
        let before = RoundTrigger::of(&link);
        let pause = if Box::pin(round(&link)).await.is_ok() { interval } else { interval.min(RETRY) };
        let changed = async {
            while changes.changed().await.is_ok() && RoundTrigger::of(&link) == before {
                tokio::time::sleep(CHECK_INTERVAL_MIN).await;
            }
        };
        _ = tokio::time::timeout(pause, changed).await;
        tokio::time::sleep(CHECK_INTERVAL_MIN).await;
    }
}

/// Runs a round, after any round in progress has ended. Does nothing unless this broker is in charge.
///
/// # Errors
/// The source or the controller does not respond, or no cutover may begin. A topic that cannot be copied appears only in
/// the round's report.
pub(super) async fn round(link: &Link) -> Result<(), String> {
    let _turn = link.admin.turn.lock().await;
    let before = link.admin.found();
    let mut found = RoundReport { validated: before.validated.clone(), ..RoundReport::default() };
    let outcome = Box::pin(copy(link, &mut found)).await;
    found.validated.retain(|topic, _| awaits_cutover(&link.node.image(), topic));
    if let Err(reason) = &outcome {
        found.error(None, reason.as_str());
        found.failure = Some(reason.replace(char::is_control, " "));
        found.configs.clear();
        found.users.clone_from(&before.users);
    }

    for MirrorError { topic, message, .. } in found.errors.difference(&before.errors).take(LOGGED_MAX) {
        let topic = topic.as_ref().map(|topic| format!(" with topic {topic}")).unwrap_or_default();
        tracing::warn!(target: LOGGER, "Mirror {} has a problem{topic}: {message}", link.name);
    }
    let refusal = found.refusal.clone();
    *link.admin.found.lock() = Arc::new(found);
    outcome.and(refusal.map_or(Ok(()), Err))
}

async fn copy(link: &Link, found: &mut RoundReport) -> Result<(), String> {
    let node = &link.node;
    if is_in_charge(node, &node.image()) {
        catch_up(node).await.map_err(no_controller)?;
    }
    let image = node.image();
    match image.mirrors.get(&link.name) {
        Some(mirror) if is_in_charge(node, &image) => topics::copy(link, &image, mirror, found).await,
        _ => Ok(()),
    }
}

/// Waits until this broker has all metadata that is committed now.
pub(super) async fn catch_up(node: &Node) -> Result<(), ResponseError> {
    // The request changes nothing, and its response waits for the active controller's offset.
    let request = ListPartitionReassignmentsRequest::default().with_topics(Some(Vec::new()));
    node.submit((0, request), CONTROLLER_TIMEOUT).await.map(|_| ())
}

pub(super) fn no_controller(error: ResponseError) -> String {
    format!("the request to this cluster's controller failed: {}", errors::name(error.code()))
}

pub(super) fn is_in_charge(node: &Node, image: &MetadataImage) -> bool {
    image.brokers.alive().next().is_some_and(|broker| broker.id == node.id)
}

/// The part of the metadata whose change triggers a round.
#[derive(PartialEq, Eq)]
struct RoundTrigger {
    mirror: Arc<Mirror>,
    topics: usize,
    mirroring: usize,
}

impl RoundTrigger {
    /// `None` unless this broker runs the rounds.
    fn of(link: &Link) -> Option<Self> {
        let image = link.node.image();
        let mirror = Arc::clone(image.mirrors.get(&link.name).filter(|_| is_in_charge(&link.node, &image))?);
        let topics = image.mirrors.topics_of(&link.name).count();
        let mirroring =
            image.mirrors.topics_of(&link.name).filter(|(_, it)| it.state == MirrorState::Mirroring).count();
        Some(Self { mirror, topics, mirroring })
    }
}
