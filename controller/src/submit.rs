//! An operation on its way to the active controller, and what its sender hears.

use milena_metadata::{Operation, Response};
use tokio::{sync::oneshot, time::Instant};

use crate::node::NodeId;

/// A decision that became true.
#[derive(Debug, Clone, PartialEq)]
pub struct Submitted<R = Response> {
    /// The answer.
    pub response: R,
    /// Every node whose image has this offset knows what the answer says.
    pub offset: i64,
}

/// Why an operation has no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// Nothing was done.
    #[error("this node is not the active controller")]
    NotController {
        /// Who is, if that is known.
        leader: Option<NodeId>,
    },
    /// The deadline passed; whether the operation happens is unknown.
    #[error("the operation timed out")]
    TimedOut,
    /// Leadership was lost while the operation was under way; whether it happened is unknown.
    #[error("the controller lost the quorum leadership while the operation was in progress")]
    OutcomeUnknown,
    /// Nothing was done: the operation makes more metadata than one entry can hold.
    #[error("the operation would write {bytes} bytes of metadata, more than the limit of {max} for one batch")]
    TooLarge {
        /// What it makes.
        bytes: usize,
        /// What is possible.
        max: usize,
    },
    /// Nothing was done: the disk of the metadata log is full, and what is left of it is kept for making room.
    #[error("the disk of the metadata log is full")]
    DiskFull,
    /// The controller has stopped; whether the operation happened is unknown.
    #[error("the controller thread of this node has stopped")]
    Stopped,
    /// The reply has the wrong type; whether the operation happened is unknown.
    #[error("the controller returned a response for a different operation than the requested one")]
    WrongReply,
    /// Nothing was done: a joined broker cannot have Kafka's controller decide this.
    #[error("{0}")]
    Unsupported(String),
}

/// An operation on its way.
pub(crate) struct Request {
    pub(crate) operation: Operation,
    pub(crate) deadline: Instant,
    pub(crate) responder: Responder,
    /// Another node sent it here: it goes no further.
    pub(crate) forwarded: bool,
    /// The earliest time at which another node can have sent it.
    pub(crate) sent_after: Option<Instant>,
}

impl Request {
    /// An asker that is gone no longer wants to know.
    pub(crate) fn respond(self, outcome: Result<Submitted, SubmitError>) {
        let _ = self.responder.send(outcome);
    }
}

/// Who waits for an operation.
pub(crate) type Responder = oneshot::Sender<Result<Submitted, SubmitError>>;

/// Responses of decisions that become true together, and who waits for them.
pub(crate) struct PendingResponses(pub(crate) Vec<(Response, Responder)>);

impl PendingResponses {
    /// Answers all, with the offset up to which the metadata holds what they say, or with the same error.
    pub(crate) fn send(self, outcome: &Result<i64, SubmitError>) {
        for (response, responder) in self.0 {
            respond(responder, outcome.clone().map(|offset| Submitted { response, offset }));
        }
    }
}

/// An asker that is gone no longer wants to know.
pub(crate) fn respond(responder: Responder, result: Result<Submitted, SubmitError>) {
    let _ = responder.send(result);
}
