//! The audit log: one JSON line on the logger `milena.audit` for each resource that a request changes or tries to change.
//!
//! The node that receives the client's request writes the line, so a request that is forwarded to a controller has one.
//! A request that only validates has none. A line has the name of an error and never its message, which may quote a secret.
//!
//! [`Audited`] describes a type of request, and `apis!` says which APIs have one. `line` formats, and `limit` omits
//! repeated lines. `docs/audit-log.md` is the manual.

mod cluster;
mod configs;
mod deciding_groups;
mod deleted_topics;
mod groups;
mod limit;
mod line;
mod mirrors;
mod outcome;
mod restores;
mod security;
mod topics;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use milena_config::ServerConfig;
use milena_metadata::acl::Permission;
use milena_metadata::image::MetadataImage;
use milena_replica::node::ReplicaNode;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::logging::{self, AUDIT_UNFILTERED, Levels};
pub use deciding_groups::DecidingGroups;
pub(crate) use deleted_topics::UNCONFIRMED;
use limit::{Key, Limits};
pub use line::{Actor, Field};
pub(crate) use mirrors::{of_copied_acls, of_copied_topics};
pub use outcome::Outcome;
use outcome::Verdict;
pub(crate) use restores::RestoreStep;
pub(crate) use topics::AutoCreation;

/// How often the counts of omitted lines are written, and the limits are reset.
const WINDOW: Duration = Duration::from_mins(5);

/// The type and the name of a resource.
pub type Resource<'a> = (&'static str, &'a str);

pub(crate) const CLUSTER: Resource<'static> = ("cluster", milena_metadata::acl::CLUSTER_NAME);

/// The audit log of one node.
pub struct AuditLog {
    node: Arc<ReplicaNode>,
    /// Finds the id of a delegation token that a request names by its HMAC.
    token_secret_key: String,
    limits: Mutex<Limits>,
}

impl AuditLog {
    pub(crate) fn new(node: &Arc<ReplicaNode>, config: &ServerConfig) -> Arc<Self> {
        let key = config.static_config.get("delegation.token.secret.key").map_or("", |key| key.trim());
        Arc::new(Self { node: Arc::clone(node), token_secret_key: key.to_owned(), limits: Mutex::default() })
    }

    /// Call this before the change is made, because it takes the old values.
    pub fn begin(self: &Arc<Self>, actor: Actor, action: &'static str) -> Audit {
        Audit {
            log: Arc::clone(self),
            actor,
            action,
            before: self.node.image(),
            levels: logging::levels(),
            deciding_groups: DecidingGroups::default(),
            offsets: BTreeMap::new(),
            is_first_of_connection: false,
            failure: Outcome::UNKNOWN,
        }
    }

    /// Audits a change that this node makes because of its configuration or a mirror. `purpose` is the line's client id.
    pub fn begin_own(self: &Arc<Self>, purpose: &str, action: &'static str) -> Audit {
        self.begin(Actor::new(&format!("Node:{}", self.node.id), None, purpose), action)
    }

    /// Ends a window at each interval, until the node stops.
    pub(crate) async fn run(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        while tokio::time::timeout(WINDOW, stop.wait_for(|stop| *stop)).await.is_err() {
            self.end_window();
        }
    }

    /// Writes the counts of the omitted lines, and resets the limits.
    pub(crate) fn end_window(&self) {
        let limits = std::mem::take(&mut *self.limits.lock());
        if logging::levels().has_audit_log() {
            for (key, count) in limits.into_omitted() {
                line::of_omitted(&self.head(&count.actor, &key), count.omitted, count.fields, &mut emit);
            }
        }
    }

    fn head<'a>(&self, actor: &'a Actor, key: &'a Key) -> line::Head<'a> {
        let Key { action, resource_type, resource, outcome, .. } = key;
        line::Head {
            now: self.node.now(),
            node: self.node.id,
            actor,
            action,
            resource_type,
            resource,
            outcome: *outcome,
            group: None,
        }
    }
}

impl std::fmt::Debug for AuditLog {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("AuditLog").finish_non_exhaustive()
    }
}

fn emit(line: &str) {
    tracing::info!(target: AUDIT_UNFILTERED, "{line}");
}

/// The audit of one request: its sender, and the state before it.
#[derive(Debug)]
pub struct Audit {
    log: Arc<AuditLog>,
    actor: Actor,
    action: &'static str,
    pub(crate) before: Arc<MetadataImage>,
    levels: Arc<Levels>,
    deciding_groups: DecidingGroups,
    /// The offsets before the request, by group or topic, and then by the name of the partition.
    pub(crate) offsets: BTreeMap<String, BTreeMap<String, i64>>,
    /// Whether no earlier request of the connection was one that clients repeat. A tool opens a new connection.
    pub(crate) is_first_of_connection: bool,
    /// The outcome of a resource that no response names.
    failure: Outcome,
}

impl Audit {
    /// Lets the lines name the group that has allowed or denied the request. It may be authorized after this call.
    #[must_use]
    pub fn decided_by(self, deciding_groups: DecidingGroups) -> Self {
        Self { deciding_groups, ..self }
    }

    /// Keeps a request until its response is known.
    pub fn of<R: Audited>(self, request: R) -> Pending<R> {
        Pending { audit: self, request: Some(request) }
    }

    /// Writes the line of one resource. Many fields are split over several lines. A change that took effect is never omitted.
    pub fn write(&self, resource: Resource<'_>, outcome: Outcome, fields: impl IntoIterator<Item = Field>) {
        let key = self.key(resource, outcome);
        if outcome == Outcome::SUCCESS || self.log.limits.lock().admit(&key, &self.actor) {
            self.emit(&key, resource, &mut fields.into_iter());
        }
    }

    /// As [`Self::write`], for a change that clients repeat by themselves. Its successes are limited too.
    pub(crate) fn write_repeated(
        &self,
        resource: Resource<'_>,
        outcome: Outcome,
        fields: impl IntoIterator<Item = Field>,
    ) {
        let key = self.key(resource, outcome);
        if self.log.limits.lock().admit(&key, &self.actor) {
            self.emit(&key, resource, &mut fields.into_iter());
        }
    }

    /// As [`Self::write_repeated`], for a change that cannot be undone. The line of the omitted successes has their values.
    fn write_merged(&self, resource: Resource<'_>, outcome: Outcome, fields: Vec<Field>) {
        let key = self.key(resource, outcome);
        if self.log.limits.lock().admit_or_merge(&key, &self.actor, &fields) {
            self.emit(&key, resource, &mut fields.into_iter());
        }
    }

    /// Whether [`Self::write_repeated`] would write a success now.
    fn would_write(&self, resource: Resource<'_>) -> bool {
        self.log.limits.lock().would_admit(&self.key(resource, Outcome::SUCCESS))
    }

    fn key(&self, (resource_type, name): Resource<'_>, outcome: Outcome) -> Key {
        Key {
            principal: Arc::clone(&self.actor.principal),
            action: self.action,
            resource_type,
            resource: line::name(name),
            outcome,
            is_first_of_connection: self.is_first_of_connection,
        }
    }

    fn emit(&self, key: &Key, resource: Resource<'_>, fields: &mut dyn Iterator<Item = Field>) {
        // Otherwise a request could turn the logger off, and so hide itself.
        if key.resource_type == configs::LOGGERS || self.levels.has_audit_log() || logging::levels().has_audit_log() {
            let permission = if key.outcome.is_denial() { Permission::Deny } else { Permission::Allow };
            let group = self.deciding_groups.of(resource, permission);
            let head = line::Head { group: group.as_deref(), ..self.log.head(&self.actor, key) };
            line::of_change(&head, fields, &mut emit);
        }
    }

    /// The outcome for an error code of a response, or for a missing one.
    pub(crate) fn outcome(&self, code: Option<i16>) -> Outcome {
        code.map_or(self.failure, Outcome::of_code)
    }

    /// The current metadata. It has the change if the response has reported a success.
    pub(crate) fn after(&self) -> Arc<MetadataImage> {
        self.log.node.image()
    }

    /// Groups the partitions of one resource by their outcomes. Each outcome gets its own line.
    fn by_outcome<T>(&self, entries: impl Iterator<Item = (Option<i16>, T)>) -> BTreeMap<Outcome, Vec<T>> {
        let mut grouped: BTreeMap<Outcome, Vec<T>> = BTreeMap::new();
        for (code, entry) in entries {
            grouped.entry(self.outcome(code)).or_default().push(entry);
        }
        grouped
    }

    /// The offset that a partition had in a group or a topic.
    fn old_offset(&self, resource: &str, partition: &str) -> Option<i64> {
        self.offsets.get(resource)?.get(partition).copied()
    }
}

/// A request that changes something.
pub trait Audited: Send + 'static {
    /// The response that has its results.
    type Response;

    /// Whether clients repeat it by themselves.
    const IS_REPEATED: bool = false;

    /// False if this request changes nothing, or is the ordinary work of a client.
    fn is_audited(&self) -> bool {
        true
    }

    /// Stores the old values that the metadata does not have.
    fn prepare(&self, _audit: &mut Audit) {}

    /// The offsets that the caller must read from the coordinators before the change.
    fn old_offsets(&self, _audit: &Audit) -> OldOffsets<'_> {
        OldOffsets::None
    }

    /// Writes the lines. `responses` is empty if the request was cancelled. It has two entries if the client did not wait
    /// for the result, and so got another response than the controller's.
    fn write(&self, audit: &Audit, responses: &[&Self::Response]);
}

/// The result of [`Audited::old_offsets`].
pub enum OldOffsets<'a> {
    /// The request changes no offset of a group.
    None,
    /// The committed offsets of these groups.
    Committed(Box<dyn Iterator<Item = OffsetFetchRequestGroup> + Send + 'a>),
    /// The start offsets of this share group.
    OfShareGroup(&'a str),
}

impl std::fmt::Debug for OldOffsets<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("OldOffsets")
    }
}

/// A request whose response is not known yet. If it is dropped, its lines have the result `unknown`.
#[derive(Debug)]
pub struct Pending<R: Audited> {
    audit: Audit,
    request: Option<R>,
}

impl<R: Audited> Pending<R> {
    /// Writes the lines. See [`Audited::write`].
    pub fn end(mut self, responses: &[&R::Response]) {
        if let Some(request) = self.request.take() {
            request.write(&self.audit, responses);
        }
    }

    /// Writes the lines for the result of a request to the controller.
    pub fn end_with(mut self, result: &Result<R::Response, ResponseError>) {
        match result {
            Ok(response) => self.end(&[response]),
            Err(error) => self.audit.failure = Outcome::of_code(error.code()),
        }
    }
}

impl<R: Audited> Drop for Pending<R> {
    fn drop(&mut self) {
        if let Some(request) = self.request.take().filter(|_| !std::thread::panicking()) {
            request.write(&self.audit, &[]);
        }
    }
}

/// The error code of each resource in the responses.
struct Codes<K> {
    each: BTreeMap<K, i16>,
    /// The error of the whole request.
    all: Option<i16>,
}

impl<K: Ord> Codes<K> {
    /// If a resource has several codes, a success counts before a failure, and a failure before an unknown outcome.
    fn of(entries: impl Iterator<Item = (K, i16)>) -> Self {
        let mut each = BTreeMap::new();
        for (key, code) in entries {
            let known = each.entry(key).or_insert(code);
            if *known != code && Outcome::of_code(code) < Outcome::of_code(*known) {
                *known = code;
            }
        }
        Self { each, all: None }
    }

    /// Adds the top-level error codes, which apply to the resources without an entry.
    fn or(self, top_level: impl Iterator<Item = i16>) -> Self {
        Self { all: top_level.min_by_key(|code| Outcome::of_code(*code)), ..self }
    }

    fn get(&self, key: &K) -> Option<i16> {
        self.each.get(key).copied().or(self.all)
    }
}

/// The name of a partition in a line. It has at most the length of a valid one.
pub(crate) fn partition_name(topic: &str, index: i32) -> String {
    format!("{topic:.255}-{index}")
}

/// A list as one value, with commas. A longer list than a line can show is not read to its end.
pub(crate) fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    let items = items.into_iter().take(line::VALUE_BYTES_MAX);
    items.map(|item| format!("{item:.0$}", line::VALUE_BYTES_MAX)).collect::<Vec<_>>().join(",")
}
