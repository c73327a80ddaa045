//! The writer's steps that fence dead brokers.

use milena_metadata::Operation;
use tokio::time::Instant;

use super::Writer;
use crate::active::{
    batch::awaits_fencing,
    sessions::Sessions,
    takeover::{Released, Takeover},
};

impl Writer {
    /// Renews sessions, and fences the brokers whose sessions have expired. Queued heartbeats count first, because this
    /// node may have been stalled itself.
    pub(super) fn update_sessions(&mut self, sessions: &mut Sessions, takeover: &mut Takeover) {
        let now = Instant::now();
        let image = self.published.image();
        let is_registered = |id, epoch| image.brokers.get(id).is_some_and(|broker| broker.epoch == epoch);
        for request in &self.waiting {
            if let Operation::BrokerHeartbeat { request, .. } = &request.operation
                && is_registered(request.broker_id.0, request.broker_epoch)
            {
                sessions.on_heartbeat(request.broker_id.0, request.broker_epoch, now);
                takeover.on_heartbeat(request.broker_id.0);
            }
        }

        // The broker of a single-node cluster sends no heartbeats. A node that has lost the broker role may still be
        // registered.
        let is_lone = |id| id == self.node_id && self.peers.incarnation_id.is_some() && !self.node.has_company();
        let is_active = |id, epoch| is_registered(id, epoch) && image.brokers.is_unfenced(id) && !is_lone(id);
        for (broker_id, broker_epoch) in sessions.expired(now, is_active) {
            if awaits_fencing(&self.waiting, broker_id, broker_epoch) || takeover.defers_fencing(broker_id) {
                continue;
            }
            tracing::warn!(
                "Fencing broker {broker_id} at epoch {broker_epoch} because its session has ended. The broker is down \
                 or unreachable"
            );
            self.enqueue_internal(Operation::FenceBroker { broker_id, broker_epoch });
        }
    }

    /// Defers changes that would remove only some of the dead members of an ISR, and releases them when all dead
    /// members are known.
    pub(super) fn advance_takeover(&mut self, takeover: &mut Takeover) {
        let now = Instant::now();
        let image = self.published.image();
        takeover.defer_registrations(&mut self.waiting, &image, self.node_id, now);
        if takeover.next_check(now).is_none() {
            return;
        }
        if takeover.has_callers() {
            // The waiting brokers send nothing else. This node must not conclude that its port is unreachable.
            *self.peers.last_called.lock() = now;
        }

        // Raft gets responses from the nodes long before their brokers send the next heartbeats.
        let running = self.running_nodes();
        let runs = |id| {
            running.contains(&id) && image.brokers.get(id).is_some_and(|it| self.peers.is_connected(it.incarnation_id))
        };
        let Some(Released { dead, registrations }) = takeover.release(&image, runs, now) else { return };

        for (broker_id, broker_epoch) in &dead {
            tracing::warn!(
                "Fencing broker {broker_id} at epoch {broker_epoch} because its session has ended. The broker is down \
                 or unreachable"
            );
        }
        if !dead.is_empty() {
            self.enqueue_internal(Operation::FenceBrokers(dead));
        }
        self.waiting.extend(registrations);
    }
}
