//! Tracks the open connections, and the clients that were refused.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use kafka_protocol::ResponseError;
use milena_metrics::Meter;
use milena_metrics::activity::{Denied, Peer, RefusalKind, RefusedClient, Subject};
use milena_protocol::errors::name as error_name;
use milena_protocol::principal::Principal;
use milena_protocol::{Timestamp, api};
use parking_lot::Mutex;

/// Maximum bytes kept of a text that a client has chosen.
pub(super) const TEXT_BYTES_MAX: usize = 256;
/// Maximum groups that are listed for a connection.
const GROUPS_MAX: usize = 8;
const REFUSALS_MAX: usize = 256;

/// The errors that a retry does not fix: the client's owner must act. They count as refusals.
const REFUSAL_ERRORS: [ResponseError; 18] = [
    ResponseError::CorruptMessage,
    ResponseError::FencedInstanceId,
    ResponseError::GroupMaxSizeReached,
    ResponseError::InconsistentGroupProtocol,
    ResponseError::InvalidProducerEpoch,
    ResponseError::InvalidRecord,
    ResponseError::InvalidRequiredAcks,
    ResponseError::InvalidSessionTimeout,
    ResponseError::InvalidTimestamp,
    ResponseError::InvalidTopicException,
    ResponseError::InvalidTransactionTimeout,
    ResponseError::MessageTooLarge,
    ResponseError::PolicyViolation,
    ResponseError::ProducerFenced,
    ResponseError::RecordListTooLarge,
    ResponseError::UnsupportedAssignor,
    ResponseError::UnsupportedCompressionType,
    ResponseError::UnsupportedForMessageFormat,
];

/// Each kind of refusal, with its label.
pub const REFUSAL_KINDS: [(RefusalKind, &str); 5] = [
    (RefusalKind::Authentication, "authentication"),
    (RefusalKind::Authorization, "authorization"),
    (RefusalKind::Limit, "limit"),
    (RefusalKind::Protocol, "protocol"),
    (RefusalKind::Request, "request"),
];

/// The clients of a node.
#[derive(Debug, Default)]
pub struct Clients {
    /// Keyed by the pointer of each `Arc`.
    open: Mutex<BTreeMap<usize, Arc<Connected>>>,
    /// The newest first.
    refusals: Mutex<VecDeque<RefusedClient>>,
    /// In the order of [`REFUSAL_KINDS`].
    pub refused: [Meter; 5],
}

/// One connection.
#[derive(Debug)]
pub struct Connected {
    pub listener: Arc<str>,
    pub(crate) address: SocketAddr,
    pub(crate) opened: Timestamp,
    principal: Mutex<Option<Principal>>,
    /// The principals of the groups whose ACLs have allowed a request since the last authentication.
    allowing_groups: Mutex<Vec<Arc<str>>>,
    client_id: OnceLock<Box<str>>,
    software: OnceLock<[Box<str>; 2]>,
    /// The group that the client has joined last.
    group: Mutex<String>,
    /// The time of the client's last offset commit, and a digest of those offsets.
    pub(super) last_commit: Mutex<Option<(Timestamp, u64)>>,
    pub requests: Meter,
    pub bytes_in: Meter,
    pub bytes_out: Meter,
}

/// Lists a connection as open until it is dropped.
pub(crate) struct ConnectionGuard<'a>(&'a Clients, usize);

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        self.0.open.lock().remove(&self.1);
    }
}

impl Clients {
    pub(crate) fn list(&self, connected: &Arc<Connected>) -> ConnectionGuard<'_> {
        let key = Arc::as_ptr(connected).addr();
        self.open.lock().insert(key, Arc::clone(connected));
        ConnectionGuard(self, key)
    }

    /// The connections that are open now.
    pub fn open(&self) -> Vec<Arc<Connected>> {
        self.open.lock().values().cloned().collect()
    }

    /// Records a refusal. A repeated refusal of the same client only increases a count, so that a retry loop does not
    /// displace other entries.
    pub(crate) fn refuse(
        &self,
        now: Timestamp,
        connection: &Connected,
        kind: RefusalKind,
        reason: &str,
        denied: Option<Denied>,
    ) {
        let denied = denied.map(|denied| Denied { name: shortened(&denied.name).into(), ..denied });
        self.add(
            now,
            connection,
            RefusedClient { kind, reason: shortened(reason).into(), denied, ..RefusedClient::default() },
        );
    }

    /// Records the error of a request, if a retry does not fix it. `about` returns the subject and the detail.
    pub(crate) fn on_error(
        &self,
        now: Timestamp,
        connection: &Connected,
        (key, code): (i16, i16),
        about: impl FnOnce() -> (Option<Subject>, String),
    ) {
        if REFUSAL_ERRORS.iter().any(|error| error.code() == code) {
            let reason =
                format!("{} failed with {}", api::find(key).map_or("A request", |api| api.name), error_name(code));
            let (subject, detail) = about();
            self.add(
                now,
                connection,
                RefusedClient { reason, subject, detail: shortened(&detail).into(), ..RefusedClient::default() },
            );
        }
    }

    fn add(&self, now: Timestamp, connection: &Connected, refusal: RefusedClient) {
        if let Some(index) = REFUSAL_KINDS.iter().position(|(known, _)| *known == refusal.kind) {
            self.refused[index].add(1);
        }
        let mut new = RefusedClient { time_ms: now, count: 1, peer: connection.peer(), ..refusal };

        let mut refusals = self.refusals.lock();
        let same = refusals.iter().position(|old| {
            (&old.reason, &old.denied, &old.subject, &old.peer) == (&new.reason, &new.denied, &new.subject, &new.peer)
        });
        new.count += same.and_then(|index| refusals.remove(index)).map_or(0, |old| old.count);
        refusals.truncate(REFUSALS_MAX - 1);
        refusals.push_front(new);
    }

    pub(crate) fn refusals(&self) -> Vec<RefusedClient> {
        self.refusals.lock().iter().cloned().collect()
    }
}

impl Connected {
    pub(crate) fn new(listener: &Arc<str>, address: SocketAddr, opened: Timestamp) -> Self {
        Self { listener: Arc::clone(listener), address, opened, ..Self::default() }
    }

    pub(crate) fn set_principal(&self, principal: &Principal) {
        *self.principal.lock() = Some(principal.clone());
        self.allowing_groups.lock().clear();
    }

    pub(crate) fn add_allowing_group(&self, principal: &Arc<str>) {
        let mut groups = self.allowing_groups.lock();
        if groups.len() < GROUPS_MAX && !groups.contains(principal) {
            groups.push(Arc::clone(principal));
        }
    }

    pub(crate) fn allowing_groups(&self) -> Vec<String> {
        self.allowing_groups.lock().iter().map(|principal| shortened(principal).to_owned()).collect()
    }

    /// Only the first call has an effect.
    pub(crate) fn set_client_id(&self, client_id: &str) {
        self.client_id.get_or_init(|| shortened(client_id).into());
    }

    /// Only the first call has an effect.
    pub(crate) fn set_software(&self, name: &str, version: &str) {
        self.software.get_or_init(|| [name, version].map(|text| shortened(text).into()));
    }

    /// An id above [`TEXT_BYTES_MAX`] is not stored, because its truncated form could name another group.
    pub(crate) fn set_group(&self, group: &str) {
        let kept = if group.len() <= TEXT_BYTES_MAX { group } else { "" };
        kept.clone_into(&mut self.group.lock());
    }

    pub(crate) fn group(&self) -> Option<String> {
        Some(self.group.lock().clone()).filter(|group| !group.is_empty())
    }

    /// Name and version of the client's library (KIP-511).
    pub fn software(&self) -> Option<[&str; 2]> {
        self.software.get().map(|[name, version]| [&**name, version])
    }

    pub(crate) fn peer(&self) -> Peer {
        Peer {
            host: self.address.ip().to_canonical().to_string(),
            listener: self.listener.to_string(),
            principal: self.principal.lock().as_ref().map(|it| shortened(&it.to_string()).into()).unwrap_or_default(),
            client_id: self.client_id.get().map(ToString::to_string).unwrap_or_default(),
            software: self.software().map(|words| words.join(" ")).unwrap_or_default(),
        }
    }
}

/// A connection without a socket, for a caller that dispatches frames by itself.
impl Default for Connected {
    fn default() -> Self {
        Self {
            listener: Arc::default(),
            address: ([0; 4], 0).into(),
            opened: 0,
            principal: Mutex::default(),
            allowing_groups: Mutex::default(),
            client_id: OnceLock::new(),
            software: OnceLock::new(),
            group: Mutex::default(),
            last_commit: Mutex::default(),
            requests: Meter::default(),
            bytes_in: Meter::default(),
            bytes_out: Meter::default(),
        }
    }
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_refusal_displaces_no_other_and_many_take_bounded_memory() {
        let (clients, connection) = (Clients::default(), Connected::default());
        let refuse = |reason: &str| clients.refuse(7, &connection, RefusalKind::Protocol, reason, None);
        refuse("rare");
        (0..1000).for_each(|_| refuse("frequent"));
        let seen: Vec<_> = clients.refusals().into_iter().map(|it| (it.reason, it.count)).collect();
        assert_eq!(seen, [("frequent".to_owned(), 1000), ("rare".to_owned(), 1)]);

        (0..1000).for_each(|number| refuse(&format!("{number}{}", "é".repeat(1000))));
        assert_eq!(clients.refusals().len(), REFUSALS_MAX);
        assert!(clients.refusals().iter().all(|it| it.reason.len() <= TEXT_BYTES_MAX));
    }
}
