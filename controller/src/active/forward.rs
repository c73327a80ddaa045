//! Operations that another node decides: sent to the active controller, and sent again if that is lost before it answers.

use std::{io, sync::Arc, time::Duration};

use milena_metadata::Operation;
use tokio::{
    sync::{Semaphore, mpsc},
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::{
    node::NodeId,
    overtaken,
    peers::{
        link::LinkError,
        message::{Request as Message, Response},
        operation::Encoded,
        pool::{IDLE_MAX, Pool},
    },
    raft::RaftNode,
    submit::{Request, SubmitError, Submitted},
};

/// Before a request that did not leave this node goes back into the queue.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// The other node tells that the time is over; only its silence is noticed here.
const GRACE: Duration = Duration::from_secs(1);

/// Sends requests on.
pub(crate) struct Forwarder {
    node: RaftNode,
    pool: Arc<Pool>,
    /// The writer's own queue.
    queue: mpsc::WeakSender<Request>,
    in_flight: JoinSet<()>,
    /// Each request under way takes a connection. Those of clients take no more than the pool keeps.
    client_permits: Arc<Semaphore>,
}

impl Forwarder {
    pub(crate) fn new(node: RaftNode, pool: Arc<Pool>, queue: mpsc::WeakSender<Request>) -> Self {
        Self { node, pool, queue, in_flight: JoinSet::new(), client_permits: Arc::new(Semaphore::new(IDLE_MAX)) }
    }

    /// Has `leader` decide the request, and answers it.
    pub(crate) fn forward(&mut self, leader: NodeId, mut request: Request) {
        if request.forwarded {
            // It came from a node that took this one for the leader: that node looks again.
            request.respond(Err(SubmitError::NotController { leader: Some(leader) }));
            return;
        }
        if let Operation::AlterPartition { request: change, .. } = &mut request.operation {
            overtaken::set_term(self.node.watch().term(), change);
        }

        let node = self.node.clone();
        let pool = Arc::clone(&self.pool);
        let queue = self.queue.clone();
        let client_permits = Arc::clone(&self.client_permits);
        self.in_flight.spawn(async move {
            let sending = async {
                let _permit =
                    if is_broker_request(&request.operation) { None } else { client_permits.acquire().await.ok() };
                send(&pool, leader, &request).await
            };
            let outcome = tokio::select! {
                biased;
                outcome = sending => outcome,
                // A leader that stands still keeps its connections open.
                () = node.replaced(leader) => Err(SubmitError::OutcomeUnknown),
            };

            match outcome {
                Err(error)
                    if may_send_again(&request.operation, &error)
                        && request.deadline > Instant::now() + RETRY_DELAY =>
                {
                    sleep(RETRY_DELAY).await;
                    // Without a queue the controller has stopped, which the asker notices by itself.
                    if let Some(queue) = queue.upgrade() {
                        let _ = queue.send(request).await;
                    }
                }
                outcome => request.respond(outcome),
            }
        });
    }

    /// Waits for the end of a request under way; pending for ever if there is none. Cancel-safe.
    pub(crate) async fn next_done(&mut self) {
        if self.in_flight.join_next().await.is_none() {
            std::future::pending::<()>().await;
        }
    }
}

/// Somebody else may lead by now. The operation may have been decided already: as with Kafka, it is then decided a second time.
///
/// A second copy of an AlterPartition could be refused, and the first one accepted after that. So its leader asks again itself, with a
/// [higher number](crate::overtaken).
fn may_send_again(operation: &Operation, error: &SubmitError) -> bool {
    match error {
        SubmitError::NotController { .. } => true,
        SubmitError::OutcomeUnknown => !matches!(operation, Operation::AlterPartition { .. }),
        _ => false,
    }
}

/// Whether a broker asks this for itself. It has few such requests at a time, and they must not wait for those of its clients.
fn is_broker_request(operation: &Operation) -> bool {
    matches!(
        operation,
        Operation::RegisterBroker { .. }
            | Operation::BrokerHeartbeat { .. }
            | Operation::AlterPartition { .. }
            | Operation::AssignReplicasToDirs { .. }
            | Operation::AllocateProducerIds { .. }
    )
}

async fn send(pool: &Pool, leader: NodeId, request: &Request) -> Result<Submitted, SubmitError> {
    let time_left = || request.deadline.saturating_duration_since(Instant::now());
    if time_left().is_zero() {
        return Err(SubmitError::TimedOut);
    }

    let operation = Encoded::new(&request.operation).map_err(|error| {
        tracing::error!("Cannot send an operation on the cluster metadata to the active controller: {error}");
        SubmitError::OutcomeUnknown
    })?;
    // A connection may take long to open, and the leader must not decide what the asker has given up by then.
    let message =
        || Message::Submit { operation, timeout_ms: time_left().as_millis().min(u128::from(u32::MAX)) as u32 };
    match pool.call_with(leader, message, time_left() + GRACE).await {
        Ok(Response::Submitted(outcome)) => outcome,
        Ok(Response::Refused(reason)) => {
            // It may be starting or stopping.
            tracing::info!(
                "The active controller, node {}, rejected a metadata request from this node: {reason}",
                leader.id
            );
            Err(SubmitError::OutcomeUnknown)
        }
        Err(LinkError::Broken(error)) if error.kind() == io::ErrorKind::InvalidData => {
            tracing::warn!(
                "Cannot decode the response from the active controller, node {}. The metadata change that this node \
                 requested may or may not have been applied",
                leader.id
            );
            Err(SubmitError::OutcomeUnknown)
        }
        Ok(_) | Err(LinkError::Broken(_)) => Err(SubmitError::OutcomeUnknown),
        Err(LinkError::NotSent(reason)) => {
            tracing::debug!("The active controller, node {}, cannot be reached: {reason}", leader.id);
            Err(SubmitError::NotController { leader: Some(leader) })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_the_isr_is_never_under_way_twice_with_one_number() {
        let change = Operation::AlterPartition { version: 3, request: Default::default() };
        assert!(!may_send_again(&change, &SubmitError::OutcomeUnknown));
        assert!(may_send_again(&change, &SubmitError::NotController { leader: None }));

        let heartbeat = Operation::BrokerHeartbeat { version: 1, request: Default::default() };
        assert!(may_send_again(&heartbeat, &SubmitError::OutcomeUnknown));
        assert!(!may_send_again(&heartbeat, &SubmitError::TimedOut));
    }
}
