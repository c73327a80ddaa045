//! Counts what happens on one connection: each request once, when its answer is sent.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use milena_metrics::activity::RefusalKind;
use milena_protocol::api;
use milena_protocol::errors::name as error_name;

use crate::handlers::Outcome;
use crate::metrics::Counters;
use crate::metrics::clients::Connected;

/// The errors that a client's owner must cure. They count as refusals.
const REFUSED: [ResponseError; 16] = [
    ResponseError::CorruptMessage,
    ResponseError::FencedInstanceId,
    ResponseError::GroupMaxSizeReached,
    ResponseError::InconsistentGroupProtocol,
    ResponseError::InvalidRecord,
    ResponseError::InvalidRequiredAcks,
    ResponseError::InvalidSessionTimeout,
    ResponseError::InvalidTimestamp,
    ResponseError::InvalidTopicException,
    ResponseError::InvalidTransactionTimeout,
    ResponseError::MessageTooLarge,
    ResponseError::ProducerFenced,
    ResponseError::RecordListTooLarge,
    ResponseError::UnsupportedAssignor,
    ResponseError::UnsupportedCompressionType,
    ResponseError::UnsupportedForMessageFormat,
];

/// The counters of the node and of one connection.
pub(super) struct Counting {
    pub(super) counters: Arc<Counters>,
    pub(super) connected: Arc<Connected>,
}

/// A request that is not answered yet.
#[derive(Clone, Copy)]
pub(super) struct Received {
    pub(super) key: i16,
    version: i16,
    at: Duration,
}

impl Counting {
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

        for (code, _) in outcome.errors.iter().filter(|(code, _)| REFUSED.iter().any(|error| error.code() == *code)) {
            let api = api::find(key).map_or("A request", |api| api.name);
            self.refuse(RefusalKind::Request, &format!("{api} failed with {}", error_name(*code)));
        }
    }

    pub(super) fn refuse(&self, kind: RefusalKind, reason: &str) {
        self.counters.clients.refuse(self.counters.clock.now(), &self.connected, kind, reason, None);
    }
}
