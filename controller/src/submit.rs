//! Requests to the active controller, and their outcomes.

use milena_metadata::{Operation, Response};
use tokio::{sync::oneshot, time::Instant};

use crate::node::NodeId;

/// The outcome of an operation whose records are committed.
#[derive(Debug, Clone, PartialEq)]
pub struct Submitted<R = Response> {
    pub response: R,
    /// An image with this offset contains all metadata on which the response is based.
    pub offset: i64,
}

/// Why an operation got no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// Nothing was done.
    #[error("this node is not the active controller")]
    NotController {
        /// The active controller, if it is known.
        leader: Option<NodeId>,
    },
    /// The deadline passed; whether the operation happens is unknown.
    #[error("the operation timed out")]
    TimedOut,
    /// The leadership was lost while the operation was in progress. It may or may not have been applied.
    #[error("the controller lost the quorum leadership while the operation was in progress")]
    OutcomeUnknown,
    /// Nothing was done: the operation makes more metadata than one entry can hold.
    #[error("the operation would write {bytes} bytes of metadata, more than the limit of {max} for one batch")]
    TooLarge {
        /// The size of the operation's records.
        bytes: usize,
        /// The size limit.
        max: usize,
    },
    /// Nothing was done: the disk of the metadata log is full, and the reserve is kept for operations that free space.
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

/// An operation in the writer's queue.
pub(crate) struct Request {
    pub(crate) operation: Operation,
    pub(crate) deadline: Instant,
    pub(crate) responder: Responder,
    /// The request must not be forwarded (again): another node or the controller itself has sent it.
    pub(crate) forwarded: bool,
    /// The earliest time at which another node can have sent it.
    pub(crate) sent_after: Option<Instant>,
}

impl Request {
    /// Sends the outcome. The caller may have stopped waiting.
    pub(crate) fn respond(self, outcome: Result<Submitted, SubmitError>) {
        let _ = self.responder.send(outcome);
    }
}

/// Sends the outcome of an operation to its caller.
pub(crate) type Responder = oneshot::Sender<Result<Submitted, SubmitError>>;

/// The responses of one batch, each with its responder.
pub(crate) struct PendingResponses(pub(crate) Vec<(Response, Responder)>);

impl PendingResponses {
    /// Sends all responses with the metadata offset that contains their changes, or sends the same error to all
    /// callers.
    pub(crate) fn send(self, outcome: &Result<i64, SubmitError>) {
        for (response, responder) in self.0 {
            respond(responder, outcome.clone().map(|offset| Submitted { response, offset }));
        }
    }
}

/// Sends the outcome. The caller may have stopped waiting.
pub(crate) fn respond(responder: Responder, result: Result<Submitted, SubmitError>) {
    let _ = responder.send(result);
}
