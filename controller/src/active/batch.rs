//! Requests that are decided together and become true together, as one entry of the metadata log.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use milena_metadata::{
    Context, Decision, MetadataImage, Operation, Response,
    decide::{ControllerVersions, LogReports, MutationQuotas},
    record::encode_all,
};
use milena_storage::env::Clock;
use parking_lot::Mutex;
use rand::{RngCore, rngs::SmallRng};

use crate::submit::{Answer, Request, SubmitError, Submitted, answer};

/// A batch takes no further request once its records have so many bytes (`KafkaRaftClient.MAX_BATCH_SIZE_BYTES`).
const BATCH_BYTES: usize = 8 << 20;
/// No single decision may have more; the log could not hold it.
const DECISION_BYTES_MAX: usize = 32 << 20;

/// What decisions depend on besides the requests.
pub(crate) struct Deciding {
    pub(crate) applied: Arc<MetadataImage>,
    pub(crate) term: u64,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) node_id: i32,
    pub(crate) controllers: Vec<i32>,
    pub(crate) static_config: Arc<BTreeMap<String, String>>,
    pub(crate) mutation_quotas: Arc<Mutex<MutationQuotas>>,
    pub(crate) log_reports: Arc<Mutex<LogReports>>,
    pub(crate) random: SmallRng,
    pub(crate) kraft_version: i16,
    pub(crate) kraft_refusal: Option<String>,
    pub(crate) controller_versions: Vec<ControllerVersions>,
}

impl Deciding {
    /// Decides one after the other as long as they fit into one entry. Returns the others, too.
    pub(crate) fn run(mut self, mut requests: VecDeque<Request>) -> (Batch, VecDeque<Request>) {
        let mut batch = Batch::new(&self.applied, self.term);
        while batch.records.len() < BATCH_BYTES
            && let Some(request) = requests.pop_front()
        {
            let mut log_reports = self.log_reports.lock();
            log_reports.note(&batch.image, &request.operation);
            let context = Context {
                image: &batch.image,
                now: self.clock.now(),
                next_offset: batch.image.offset + 1,
                node_id: self.node_id,
                controllers: &self.controllers,
                static_config: &self.static_config,
                seed: self.random.next_u64(),
                log_reports: &log_reports,
                kraft_version: self.kraft_version,
                kraft_refusal: self.kraft_refusal.as_deref(),
                controller_versions: &self.controller_versions,
            };
            let is_heartbeat = matches!(request.operation, Operation::BrokerHeartbeat { .. });
            let decision = self.mutation_quotas.lock().decide(&context, request.operation);
            batch.add(decision, request.answer, is_heartbeat);
        }
        (batch, requests)
    }
}

/// Whether an operation concerns a few records however many partitions there are.
pub(crate) fn is_small(operation: &Operation, image: &MetadataImage) -> bool {
    match operation {
        Operation::BrokerHeartbeat { request, .. } => {
            let wants_more = request.want_shut_down || request.want_fence || !request.offline_log_dirs.is_empty();
            !wants_more && image.brokers.get(request.broker_id.0).is_some_and(|broker| !broker.fenced)
        }
        Operation::AllocateProducerIds { .. } => true,
        _ => false,
    }
}

/// Decisions that become true together.
pub(crate) struct Batch {
    image: MetadataImage,
    term: u64,
    pub(crate) records: Vec<u8>,
    pub(crate) answers: Vec<(Response, Answer)>,
}

impl Batch {
    fn new(applied: &MetadataImage, term: u64) -> Self {
        Self { image: applied.clone(), term, records: Vec::new(), answers: Vec::new() }
    }

    /// A broker's heartbeat that changes nothing may be answered at once. Other answers wait until a majority has confirmed the leader.
    fn add(&mut self, decision: Decision, to: Answer, is_heartbeat: bool) {
        let Decision { records, response } = decision;
        if records.is_empty() {
            if self.records.is_empty() && is_heartbeat {
                // It says nothing that is not applied already.
                answer(to, Ok(Submitted { response, offset: self.image.offset }));
            } else {
                self.answers.push((response, to));
            }
            return;
        }
        let encoded = encode_all(&records);
        let bytes = encoded.len();
        if bytes > DECISION_BYTES_MAX {
            // The controller does not wait for the answers to its own operations.
            tracing::warn!(
                "An operation with {} metadata records in {bytes} bytes is too large, and is refused",
                records.len()
            );
            answer(to, Err(SubmitError::TooLarge { bytes, max: DECISION_BYTES_MAX }));
            return;
        }
        let offset = self.image.offset + records.len() as i64;
        self.image = self.image.apply(&records, offset, self.term as i32).0;
        self.records.extend(encoded);
        self.answers.push((response, to));
    }

    /// The entry, and who waits for it.
    pub(crate) fn into_parts(self) -> (Bytes, Vec<(Response, Answer)>) {
        (self.records.into(), self.answers)
    }
}
