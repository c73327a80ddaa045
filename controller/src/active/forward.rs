//! Forwards operations to the active controller, and resends them if that controller is lost before it responds.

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

/// Delay before a failed request returns to the writer's queue.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// Extra time beyond the deadline. The active controller reports a timeout itself, so this only detects that it does
/// not respond.
const GRACE: Duration = Duration::from_secs(1);

/// Forwards requests to the active controller.
pub(crate) struct Forwarder {
    node: RaftNode,
    pool: Arc<Pool>,
    /// The writer's own queue.
    queue: mpsc::WeakSender<Request>,
    in_flight: JoinSet<()>,
    /// Each request in flight uses a connection. The requests of clients use at most as many as the pool keeps.
    client_permits: Arc<Semaphore>,
}

impl Forwarder {
    pub(crate) fn new(node: RaftNode, pool: Arc<Pool>, queue: mpsc::WeakSender<Request>) -> Self {
        Self { node, pool, queue, in_flight: JoinSet::new(), client_permits: Arc::new(Semaphore::new(IDLE_MAX)) }
    }

    /// Sends the request to `leader`, and passes the response to the caller.
    pub(crate) fn forward(&mut self, leader: NodeId, mut request: Request) {
        if request.forwarded {
            // The sender assumed that this node leads. It must find the leader itself.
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
                // A stalled leader keeps its connections open.
                () = node.replaced(leader) => Err(SubmitError::OutcomeUnknown),
            };

            match outcome {
                Err(error)
                    if may_send_again(&request.operation, &error)
                        && request.deadline > Instant::now() + RETRY_DELAY =>
                {
                    sleep(RETRY_DELAY).await;
                    // If the queue is gone, the controller has stopped, and the caller notices that itself.
                    if let Some(queue) = queue.upgrade() {
                        let _ = queue.send(request).await;
                    }
                }
                outcome => request.respond(outcome),
            }
        });
    }

    /// Waits until a request in flight completes; pending for ever if there is none. Cancel-safe.
    pub(crate) async fn next_done(&mut self) {
        if self.in_flight.join_next().await.is_none() {
            std::future::pending::<()>().await;
        }
    }
}

/// Whether to retry, because another node may lead by now. If the operation was decided already, it is decided a second
/// time, as in Kafka.
///
/// The controller could reject the retry of an AlterPartition, and accept the original afterwards. So the partition's
/// leader retries it itself, with a [higher number](crate::overtaken).
fn may_send_again(operation: &Operation, error: &SubmitError) -> bool {
    match error {
        SubmitError::NotController { .. } => true,
        SubmitError::OutcomeUnknown => !matches!(operation, Operation::AlterPartition { .. }),
        _ => false,
    }
}

/// Whether this is a broker's own request. A broker has few of these at a time, and they must not wait for its clients'
/// requests.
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
        tracing::error!(
            "Cannot send an operation on the cluster metadata to the active controller: {error}. If it is too large, \
             repeat the change in smaller requests"
        );
        SubmitError::OutcomeUnknown
    })?;
    // The timeout is computed after connecting, which may be slow. The leader must not decide a request that its caller
    // has abandoned.
    let message =
        || Message::Submit { operation, timeout_ms: time_left().as_millis().min(u128::from(u32::MAX)) as u32 };
    match pool.call_with(leader, message, time_left() + GRACE).await {
        Ok(Response::Submitted(outcome)) => outcome,
        Ok(Response::Refused(reason)) => {
            // The controller may be starting or stopping.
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
