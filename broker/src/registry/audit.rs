//! Writes the audit line of a request that changes the registry. Registering a known schema changes nothing, and has none.

use std::cell::{Cell, RefCell};

use milena_registry::{Change, Differences};
use milena_server::audit::{Actor, Audit, Field, Outcome};
use milena_server::node::Node;
use milena_server::registry::Caller;

/// The line of one request. It is written when this is dropped, so a request that is cancelled has one too.
pub(super) struct AuditLine<'a> {
    audit: Audit,
    change: Change<'a>,
    /// The effect of records that are committed, or may be.
    pub(super) sent: RefCell<Option<Differences>>,
    /// The status of the response.
    pub(super) status: Cell<Option<u16>>,
}

impl<'a> AuditLine<'a> {
    pub(super) fn new(node: &Node, caller: &Caller, user_agent: &str, change: Change<'a>) -> Self {
        let actor = Actor::new(caller.principal.as_str(), Some(caller.host), user_agent);
        Self {
            audit: node.audit_log.begin(actor, change.action).decided_by(caller.deciding_groups.clone()),
            change,
            sent: RefCell::default(),
            status: Cell::default(),
        }
    }
}

impl Drop for AuditLine<'_> {
    fn drop(&mut self) {
        let sent = self.sent.take();
        let outcome = match (&sent, self.status.get()) {
            (Some(_), Some(..300)) => Outcome::SUCCESS,
            (Some(_), _) => Outcome::UNKNOWN,
            (None, None | Some(..300)) => return,
            (None, Some(status)) => Outcome::of_refusal(status),
        };
        let fields = sent.into_iter().flatten().map(|(key, [old, new])| Field::changed(&key, old, new));
        self.audit.write((self.change.resource_type, self.change.resource), outcome, fields);
    }
}
