//! Serves requests from the registry's copy of its topic, and keeps that copy current.
//!
//! Only the lookup of a known id gets an immediate response. Every other response follows a read to the end of the
//! topic that began after the request arrived. A change is decided at that end, appended if the log still ends there,
//! and otherwise decided again.
//!
//! All of this runs on the registry's thread. Only the requests to the topic's leader run on the broker's runtime.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use milena_metrics::activity::SchemaRegistry;
use milena_registry::{Image, Level, Need, Outcome, Request, Response, Settings};
use milena_server::node::Node;
use milena_server::registry::{self as topic, Appended, Caller, Failure, Position};
use milena_utils::Backoff;
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::LOGGER;
use super::audit::AuditLine;
use super::memory::Budget;
use super::rights::authorize;
use super::state::State;

/// Time limit for a request that changes nothing.
const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// Time limit for a change.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the lookup of a known id waits for a read, if its subject does not have that id.
const CONTEXT_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum requests that wait for the topic. The other connections stay free for known ids.
const WAITING_MAX: usize = super::CONNECTIONS_MAX * 3 / 4;
/// The pauses between the attempts of a request.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(100));
/// How long the leader keeps this broker in its queue of writers, in addition to the time for a new decision.
const TURN_TIMEOUT: Duration = Duration::from_millis(250);
/// How often the topic is read without a request.
pub(super) const FOLLOW_EVERY: Duration = Duration::from_secs(1);
/// The number of failed reads in a row after which a warning is logged. An election causes fewer.
const FAILURES_TO_WARN: u32 = 5;

/// The request of a caller who has logged in.
pub(super) struct Call<'a> {
    pub(super) request: &'a Request,
    pub(super) caller: &'a Caller,
    pub(super) method: &'a str,
    /// The path and the query, for the log.
    pub(super) target: &'a str,
    /// `None` if the request only reads.
    pub(super) audit: Option<&'a AuditLine<'a>>,
}

pub(super) struct Store {
    node: Arc<Node>,
    runtime: Handle,
    compatibility: Level,
    budget: Budget,
    state: RefCell<State>,
    /// When the topic was last read from its start.
    load_began_ms: Cell<i64>,
    /// The number of reads to the end that have begun.
    reads_begun: Cell<u64>,
    /// The number and the result of the last finished read. The lock allows one read at a time.
    last_read: Mutex<(u64, Result<(), Failure>)>,
    /// Orders the changes of this node.
    writing: Mutex<()>,
    waiting: Semaphore,
}

/// The result of one attempt to serve a request.
enum Attempt {
    Done(Response),
    /// The request changes something, and has not waited for the earlier changes of this node.
    OutOfTurn,
    /// The log has changed, so the request must be decided again.
    Again,
    /// The records may or may not be committed, for this reason.
    Unknown(String),
}

impl Store {
    pub(super) fn new(node: Arc<Node>, runtime: Handle, compatibility: Level, budget: Budget) -> Self {
        Self {
            node,
            runtime,
            compatibility,
            budget,
            state: RefCell::new(State::new(budget.image)),
            load_began_ms: Cell::new(0),
            reads_begun: Cell::new(0),
            last_read: Mutex::new((0, Ok(()))),
            writing: Mutex::new(()),
            waiting: Semaphore::new(WAITING_MAX),
        }
    }

    /// Serves a lookup by id if the id is known, even if the topic cannot be read.
    pub(super) async fn known(&self, call: &Call<'_>, names_subject: bool) -> Option<Response> {
        let look_up = || {
            let is_loaded = self.state.borrow().is_loaded;
            is_loaded.then(|| self.decide(call, None).response).filter(|response| response.status == 200)
        };
        let has_subject = |body: &str| serde_json::from_str(body).is_ok_and(|it: Value| it.get("subject").is_some());
        let response = look_up()?;
        if !names_subject || has_subject(&response.body) {
            return Some(response);
        }

        // Each context has its own ids. Another node may just have registered this id for the subject in another context.
        _ = timeout(CONTEXT_TIMEOUT, self.catch_up()).await;
        look_up()
    }

    /// Responds after a read to the end of the topic. Cancel-safe, but a change may still take effect.
    pub(super) async fn respond(&self, call: &Call<'_>) -> Response {
        let Ok(_permit) = self.waiting.try_acquire() else { return unavailable("too many requests are waiting") };
        let limit = if call.request.is_write() { WRITE_TIMEOUT } else { READ_TIMEOUT };
        let mut obstacle =
            "the registry is still reading its topic, or earlier schema changes are still being written".to_owned();
        let settled = timeout(limit, Box::pin(self.retry_until_done(call, &mut obstacle))).await;
        settled.unwrap_or_else(|_| unavailable(&obstacle))
    }

    /// Retries until there is a response. `obstacle` has the reason for the last attempt's failure.
    async fn retry_until_done(&self, call: &Call<'_>, obstacle: &mut String) -> Response {
        let mut turn = if call.request.is_write() { self.writing.try_lock().ok() } else { None };
        let mut backoff = RETRY_BACKOFF;
        let mut is_in_doubt = false;
        loop {
            match self.attempt(call, turn.is_some()).await {
                // The earlier append may be the cause of this refusal.
                Ok(Attempt::Done(response)) if is_in_doubt && response.status >= 400 => {
                    return unavailable(obstacle);
                }
                Ok(Attempt::Done(response)) => return response,
                Ok(Attempt::OutOfTurn) => {
                    turn = Some(self.writing.lock().await);
                    continue;
                }
                Ok(Attempt::Unknown(reason)) => {
                    *obstacle = format!("the requested change may or may not be stored: {reason}");
                    // A second decision could delete another version, for example the next `latest`.
                    if call.method == "DELETE" {
                        return unavailable(obstacle);
                    }
                    is_in_doubt = true;
                }
                Err(failure) if !failure.is_retriable => {
                    return Response::error(500, 50001, format!("The schema registry failed: {}.", failure.message));
                }
                _ if is_in_doubt => {}
                Ok(Attempt::Again) => {
                    "the newest records of the registry's topic are not committed yet, or other clients keep writing \
                     to the topic"
                        .clone_into(obstacle);
                }
                Err(failure) => *obstacle = failure.message,
            }
            sleep(backoff.next_pause()).await;
        }
    }

    async fn attempt(&self, call: &Call<'_>, has_turn: bool) -> Result<Attempt, Failure> {
        self.catch_up().await?;
        let (began, position) = (Instant::now(), self.state.borrow().position);
        let Outcome { response, records } = self.decide(call, None);
        let turn_timeout = TURN_TIMEOUT + began.elapsed() * 3;
        if records.is_empty() {
            return Ok(Attempt::Done(response));
        }
        if !has_turn {
            return Ok(Attempt::OutOfTurn);
        }

        let read_only = self.why_read_only().await?;
        if position != self.state.borrow().position {
            return Ok(Attempt::Again);
        }
        if read_only.is_some() {
            return Ok(Attempt::Done(self.decide(call, read_only).response));
        }
        let Some(at) = position else {
            let node = Arc::clone(&self.node);
            return self.on_broker(async move { topic::create_topic(&node).await }).await.map(|()| Attempt::Again);
        };

        // The audit line must know of the records even if the request is cancelled during the append.
        let note = |differences| call.audit.and_then(|audit| audit.sent.replace(differences));
        let earlier = note(Some(self.state.borrow().image.differences(&records)));
        let appended = self.append(at, records, turn_timeout).await;
        if !matches!(appended, Ok(Appended::Committed(_) | Appended::Unknown(_))) {
            note(earlier);
        }

        match appended? {
            Appended::Committed(_) => {
                let Call { caller: Caller { principal, host, .. }, method, target, .. } = call;
                let principal = principal.as_str().escape_debug().to_string();
                tracing::info!(target: LOGGER, "{principal:.200} at {host} has changed the schemas: {method} {target:.400}");
                Ok(Attempt::Done(response))
            }
            Appended::Conflict => Ok(Attempt::Again),
            Appended::Unknown(reason) => Ok(Attempt::Unknown(reason)),
            Appended::TooLarge(reason) => Ok(Attempt::Done(Response::error(413, 413, reason))),
        }
    }

    async fn append(
        &self,
        at: Position,
        records: Vec<(Vec<u8>, Option<Vec<u8>>)>,
        turn_timeout: Duration,
    ) -> Result<Appended, Failure> {
        let (node, records) = (Arc::clone(&self.node), Arc::new(records));
        let sent = Arc::clone(&records);
        let appended = self.on_broker(async move { topic::append(&node, at, &sent, turn_timeout).await }).await?;
        if let Appended::Committed(end) = appended {
            self.change(|state| state.add_own(at, &records, end));
        }
        Ok(appended)
    }

    /// Writes the reservations of the ids that the topic has lost, so that they outlive this process. After a failure,
    /// the next call writes them.
    async fn save_lost_ids(&self) -> Result<(), Failure> {
        let (position, records) = {
            let state = self.state.borrow();
            (state.position, state.image.owed_records(self.node.now()))
        };
        if let Some(at) = position.filter(|_| !records.is_empty())
            && self.why_read_only().await?.is_none()
        {
            self.append(at, records, TURN_TIMEOUT).await?;
        }
        Ok(())
    }

    fn decide(&self, call: &Call<'_>, read_only: Option<String>) -> Outcome {
        let metadata = self.node.image();
        let may_describe = |topic: &str| call.caller.may_describe(&self.node, &metadata, topic);
        let topic = metadata.topics.by_name(self.node.config.schema_topic());
        let parting = topic.and_then(|topic| metadata.mirrors.partition(topic.id, 0).parting);
        let forced_stop_ms = parting.filter(|parting| parting.is_forced).map(|parting| parting.at_ms);
        let settings = Settings {
            compatibility: self.compatibility,
            read_only,
            forced_stop_ms,
            may_describe: &may_describe,
            authorize: &|need: &Need| authorize(&self.node, call.caller, need),
            list_bytes_max: self.budget.responses,
        };
        self.state.borrow().image.respond(call.request, &settings, self.node.now())
    }

    /// Reads the copy as it is. `None` while it is being loaded.
    pub(super) fn with_loaded<T>(&self, read: impl FnOnce(&Image) -> T) -> Option<T> {
        let state = self.state.borrow();
        state.is_loaded.then(|| read(&state.image))
    }

    /// Changes the copy. If it has new records, the schemas that have passed validation must be checked again.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.borrow_mut();
        let (before, result) = (state.position, change(&mut state));
        if state.position != before {
            self.node.schema_checks.forget();
        }
        result
    }

    /// Reads to the end of the topic. Concurrent callers share one read, which begins after all of them have called.
    pub(super) async fn catch_up(&self) -> Result<(), Failure> {
        let too_old = self.reads_begun.get();
        let mut last = self.last_read.lock().await;
        if last.0 <= too_old {
            let number = self.reads_begun.get() + 1;
            self.reads_begun.set(number);
            *last = (number, self.read_to_end().await);
        }
        // A later read may have been cancelled in the middle of a new load.
        let is_loaded = self.state.borrow().is_loaded;
        last.1
            .clone()
            .and_then(|()| is_loaded.then_some(()).ok_or_else(|| Failure::retriable("it is reading its topic")))
    }

    async fn read_to_end(&self) -> Result<(), Failure> {
        loop {
            let (node, from) = (Arc::clone(&self.node), self.state.borrow().position);
            if from.is_none() {
                self.load_began_ms.set(node.now());
            }
            let read = self.on_broker(async move { topic::read(&node, from).await }).await?;
            let is_late = from.is_some() && self.may_have_lost_tombstones();
            if self.change(|state| state.add(from, read, is_late)) {
                return Ok(());
            }
        }
    }

    /// Whether a tombstone may have expired since the load began.
    /// Uses half of `delete.retention.ms`, because the tombstone's retention may have begun before the load.
    fn may_have_lost_tombstones(&self) -> bool {
        let config = self.node.log_config(&self.node.image(), self.node.config.schema_topic());
        self.node.now() - self.load_began_ms.get() >= config.delete_retention_ms / 2
    }

    /// Loads the topic, keeps the copy fresh, and reports the state to the doctor and the metrics. It ends with the thread.
    pub(super) async fn follow(self: Rc<Self>) {
        let (mut failures, mut counted, mut report) = (0_u32, None, SchemaRegistry::default());
        loop {
            // While the topic does not exist, no request is sent.
            let has_topic = self.node.image().topics.by_name(self.node.config.schema_topic()).is_some();
            let is_idle = !has_topic && self.state.borrow().position.is_none();
            report.failure = if is_idle { None } else { self.catch_up().await.err().map(|failure| failure.message) };
            failures = if report.failure.is_some() { failures.saturating_add(1) } else { 0 };
            if let Some(reason) = report.failure.as_ref().filter(|_| failures == FAILURES_TO_WARN) {
                tracing::warn!(target: LOGGER, "The schema registry cannot read its topic: {reason}");
            }

            let unfitness = self.unfitness();
            if let Some(reason) = unfitness.as_ref().filter(|_| unfitness != report.unfitness) {
                tracing::warn!(target: LOGGER, "The schema registry is read-only: {reason}");
            }
            report.unfitness = unfitness;
            let lost_ids = self.state.borrow().image.lost_ids();
            if let Some(reason) = lost_ids.as_ref().filter(|_| report.lost_ids.is_none()) {
                tracing::warn!(target: LOGGER, "The schema registry cannot assign new schema ids: {reason}");
            }
            report.lost_ids = lost_ids;
            _ = self.save_lost_ids().await;
            report.other_writer = if is_idle { None } else { self.other_writer().await.ok().flatten() };

            let (is_loaded, position) = {
                let state = self.state.borrow();
                (state.is_loaded, state.position)
            };
            report.is_loaded = is_loaded || is_idle;
            let has_checked = is_loaded && self.state.borrow_mut().image.check_texts();
            if position != counted || has_checked {
                counted = position;
                self.state.borrow().count(&mut report);
            }
            *self.node.schema_registry.lock() = Some(report.clone());
            sleep(FOLLOW_EVERY).await;
        }
    }

    fn unfitness(&self) -> Option<String> {
        let unreadable = self.state.borrow().unreadable;
        topic::unfitness(&self.node).or_else(|| {
            (unreadable > 0).then(|| {
                format!(
                    "{unreadable} batches of the topic cannot be read, and may contain schema ids that are already in \
                     use"
                )
            })
        })
    }

    async fn why_read_only(&self) -> Result<Option<String>, Failure> {
        match self.unfitness() {
            None => self.other_writer().await,
            unfitness => Ok(unfitness),
        }
    }

    async fn other_writer(&self) -> Result<Option<String>, Failure> {
        let node = Arc::clone(&self.node);
        self.on_broker(async move { topic::other_writer(&node).await }).await
    }

    /// Runs `work` on the runtime that owns the partitions and the connections to other brokers. Dropping the call ends it.
    async fn on_broker<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) -> Result<T, Failure> {
        let mut task = JoinSet::new();
        task.spawn_on(work, &self.runtime);
        task.join_next()
            .await
            .and_then(Result::ok)
            .unwrap_or_else(|| Err(Failure::retriable("the node is shutting down")))
    }
}

pub(super) fn unavailable(reason: &str) -> Response {
    Response::error(503, 50002, format!("The schema registry is temporarily unavailable: {reason}."))
}
