//! Records the metrics of one connection. Each request is counted once, when its response is sent.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;
use milena_metrics::activity::Subject;

use crate::handlers::Outcome;
use crate::metrics::Counters;
use crate::metrics::clients::Connected;

/// The APIs whose requests concern the group that the client has joined.
const GROUP_MEMBER_APIS: [ApiKey; 5] =
    [ApiKey::JoinGroup, ApiKey::SyncGroup, ApiKey::Heartbeat, ApiKey::OffsetCommit, ApiKey::ConsumerGroupHeartbeat];

/// The counters of the node and of one connection.
pub(super) struct ConnectionMetrics {
    pub(super) counters: Arc<Counters>,
    pub(super) connected: Arc<Connected>,
}

/// A request whose response has not been sent yet.
#[derive(Clone, Copy)]
pub(super) struct Received {
    pub(super) key: i16,
    version: i16,
    at: Duration,
}

impl ConnectionMetrics {
    pub(super) fn received(&self, frame: &[u8]) -> Received {
        self.connected.requests.add(1);
        self.connected.bytes_in.add(frame.len() as u64);
        let [a, b, c, d] = frame.first_chunk().copied().unwrap_or([0xff; 4]);
        Received {
            key: i16::from_be_bytes([a, b]),
            version: i16::from_be_bytes([c, d]),
            at: self.counters.clock.monotonic(),
        }
    }

    pub(super) fn sent(&self, Received { key, version, at }: Received, outcome: &Outcome, bytes: usize) {
        self.connected.bytes_out.add(bytes as u64);
        let took = self.counters.clock.monotonic().saturating_sub(at);
        self.counters.requests.add(key, version, outcome.is_replication, &outcome.errors, took);

        // The Produce handler records its own errors, with their topics.
        for &(code, _) in outcome.errors.iter().filter(|_| key != ApiKey::Produce as i16) {
            let (now, connection) = (self.counters.clock.now(), &self.connected);
            let group = GROUP_MEMBER_APIS.iter().any(|api| *api as i16 == key).then(|| connection.group()).flatten();
            if let Some(group) = group.as_ref().filter(|_| is_expulsion(key, code)) {
                self.counters.groups.on_expulsion(now, connection, group);
            }
            self.counters.clients.on_error(now, connection, (key, code), || (group.map(Subject::Group), String::new()));
        }
    }
}

/// Whether this error tells a member that its group has removed it.
fn is_expulsion(key: i16, code: i16) -> bool {
    key != ApiKey::JoinGroup as i16 && code == ResponseError::UnknownMemberId.code()
}
