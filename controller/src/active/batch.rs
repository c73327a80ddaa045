//! A batch of requests whose records are committed together, as one entry of the metadata log.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use milena_metadata::{
    Context, Decision, MetadataImage, Operation, Record, Response,
    decide::{ControllerVersions, LogReports, MutationQuotas},
    deleted::DeletedRecord,
    record::encode_all,
};
use milena_storage::env::Clock;
use parking_lot::Mutex;
use rand::{RngCore, rngs::SmallRng};
use tokio::time::Instant;

use super::late_copies::{self, LateCopies};
use super::unclean_elections::UncleanElection;
use crate::submit::{Request, Responder, SubmitError, Submitted, respond};

/// A batch is closed when its records reach this size (`KafkaRaftClient.MAX_BATCH_SIZE_BYTES`).
const BATCH_BYTES: usize = 8 << 20;
/// A batch is also closed after this much time for decisions. Hundreds of brokers may wait to be fenced.
const BATCH_TIME: Duration = Duration::from_millis(250);
/// Maximum size of one decision's records. The log could not hold more.
const DECISION_BYTES_MAX: usize = 32 << 20;

/// The inputs of a batch's decisions, other than the requests.
pub(crate) struct BatchContext {
    pub(crate) applied: Arc<MetadataImage>,
    pub(crate) term: u64,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) node_id: i32,
    pub(crate) controllers: Vec<i32>,
    pub(crate) voters: Vec<i32>,
    pub(crate) static_config: Arc<BTreeMap<String, String>>,
    pub(crate) mutation_quotas: Arc<Mutex<MutationQuotas>>,
    pub(crate) log_reports: Arc<Mutex<LogReports>>,
    pub(crate) late_copies: Arc<Mutex<LateCopies>>,
    /// All requests had arrived by this time.
    pub(crate) started: Instant,
    pub(crate) random: SmallRng,
    pub(crate) kraft_version: i16,
    pub(crate) kraft_refusal: Option<String>,
    pub(crate) controller_versions: Vec<ControllerVersions>,
    /// Whether the metadata log is using its reserve.
    pub(crate) is_low_on_disk_space: bool,
}

impl BatchContext {
    /// Decides the requests in order, until the batch reaches its size or time limit. Also returns the undecided
    /// requests.
    ///
    /// Heartbeats that change nothing are decided even after that, so that live brokers keep their leases while
    /// hundreds are fenced.
    pub(crate) fn run(mut self, requests: VecDeque<Request>) -> (Batch, VecDeque<Request>) {
        let mut batch = Batch::new(&self.applied, self.term);
        let mut remaining = VecDeque::new();
        let deadline = self.clock.monotonic() + BATCH_TIME;
        let mut is_closed = false;

        for request in requests {
            if is_closed && !may_overtake(&request.operation, &remaining, &batch.image) {
                remaining.push_back(request);
            } else {
                self.decide(&mut batch, request);
                is_closed = batch.records.len() >= BATCH_BYTES || self.clock.monotonic() >= deadline;
            }
        }
        (batch, remaining)
    }

    fn decide(&mut self, batch: &mut Batch, request: Request) {
        let mut log_reports = self.log_reports.lock();
        log_reports.note(&batch.image, &request.operation);
        let deletes_by_age = matches!(request.operation, Operation::RemoveExpiredTokens);
        let context = Context {
            image: &batch.image,
            now: if deletes_by_age { self.clock.bounds().earliest } else { self.clock.now() },
            next_offset: batch.image.offset + 1,
            node_id: self.node_id,
            controllers: &self.controllers,
            voters: &self.voters,
            static_config: &self.static_config,
            seed: self.random.next_u64(),
            log_reports: &log_reports,
            kraft_version: self.kraft_version,
            kraft_refusal: self.kraft_refusal.as_deref(),
            controller_versions: &self.controller_versions,
        };

        let is_heartbeat = matches!(request.operation, Operation::BrokerHeartbeat { .. });
        let checksum = late_copies::checksum(&request.operation);
        let mut decision = self.mutation_quotas.lock().decide(&context, request.operation);
        if self.is_low_on_disk_space && matches!(decision.response, Response::DeleteTopics(_)) {
            keep_no_topic(&mut decision.records, &batch.image);
        }

        let sent_after = if decision.records.is_empty() { None } else { request.sent_after };
        if let Some(checksum) = checksum
            && !self.late_copies.lock().admit(checksum, sent_after, self.started)
        {
            return respond(request.responder, Err(SubmitError::NotController { leader: None }));
        }
        batch.add(decision, request.responder, is_heartbeat);
    }
}

/// Removes the entries that a deletion adds for its topics. They could use up the reserve, and so stop the node.
fn keep_no_topic(records: &mut Vec<Record>, before: &MetadataImage) {
    records.retain(|record| match record {
        Record::Deleted(DeletedRecord::Set(entry)) => before.deleted.get(entry.id).is_some(),
        Record::Deleted(DeletedRecord::Removed { topic_id }) => before.deleted.get(*topic_id).is_some(),
        _ => true,
    });
}

/// A heartbeat never overtakes the fencing of its broker: the response would renew a lease that must end.
fn may_overtake(operation: &Operation, waiting: &VecDeque<Request>, image: &MetadataImage) -> bool {
    let Operation::BrokerHeartbeat { request, .. } = operation else { return false };
    is_small(operation, image) && !awaits_fencing(waiting, request.broker_id.0, request.broker_epoch)
}

/// Whether the fencing of this registration is among the requests.
pub(crate) fn awaits_fencing(waiting: &VecDeque<Request>, id: i32, epoch: i64) -> bool {
    waiting.iter().any(|request| match &request.operation {
        Operation::FenceBroker { broker_id, broker_epoch } => (*broker_id, *broker_epoch) == (id, epoch),
        Operation::FenceBrokers(brokers) => brokers.contains(&(id, epoch)),
        _ => false,
    })
}

/// Whether an operation touches only a few records, whatever the number of partitions.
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

/// Decisions that are committed together.
pub(crate) struct Batch {
    image: MetadataImage,
    term: u64,
    pub(crate) records: Vec<u8>,
    pub(crate) responses: Vec<(Response, Responder)>,
    pub(crate) elections: Vec<UncleanElection>,
}

impl Batch {
    fn new(applied: &MetadataImage, term: u64) -> Self {
        Self { image: applied.clone(), term, records: Vec::new(), responses: Vec::new(), elections: Vec::new() }
    }

    /// A heartbeat that changes nothing may get its response at once. Other responses wait until a majority has
    /// confirmed the leader.
    fn add(&mut self, decision: Decision, responder: Responder, is_heartbeat: bool) {
        let Decision { records, response } = decision;
        if records.is_empty() {
            if self.records.is_empty() && is_heartbeat {
                // The response depends only on applied metadata.
                respond(responder, Ok(Submitted { response, offset: self.image.offset }));
            } else {
                self.responses.push((response, responder));
            }
            return;
        }

        let encoded = encode_all(&records);
        let bytes = encoded.len();
        if bytes > DECISION_BYTES_MAX {
            // The controller ignores the responses to its own operations, so the error is logged here.
            tracing::warn!(
                "Rejected an operation that is too large for one batch of the metadata log: {} metadata records in \
                 {bytes} bytes. If a client sent it, split it into smaller requests",
                records.len()
            );
            respond(responder, Err(SubmitError::TooLarge { bytes, max: DECISION_BYTES_MAX }));
            return;
        }

        self.elections.extend(records.iter().filter_map(|record| UncleanElection::of(&self.image, record)));
        let offset = self.image.offset + records.len() as i64;
        self.image = self.image.apply(&records, offset, self.term as i32).0;
        self.records.extend(encoded);
        self.responses.push((response, responder));
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use kafka_protocol::messages::{
        BrokerHeartbeatRequest, BrokerId, DeleteTopicsRequest, TopicName, UnregisterBrokerRequest,
    };
    use milena_metadata::image::{MILENA_VERSION, MILENA_VERSION_MAX};
    use milena_metadata::record::{FeatureLevelRecord, RegisterBrokerRecord, TopicRecord};
    use rand::SeedableRng as _;
    use tokio::sync::oneshot;
    use uuid::Uuid;

    use super::*;

    /// Each decision takes the time of a whole batch.
    #[derive(Debug, Default)]
    struct SlowClock(AtomicU32);

    impl Clock for SlowClock {
        fn now(&self) -> i64 {
            0
        }

        fn monotonic(&self) -> Duration {
            BATCH_TIME * self.0.fetch_add(1, Ordering::Relaxed)
        }
    }

    pub(crate) fn registration(broker_id: i32) -> Record {
        Record::RegisterBroker(RegisterBrokerRecord {
            broker_id,
            is_migrating_zk_broker: false,
            incarnation_id: Uuid::nil(),
            broker_epoch: 0,
            end_points: Vec::new(),
            features: Vec::new(),
            rack: None,
            fenced: false,
            in_controlled_shutdown: false,
            log_dirs: Vec::new(),
            cordoned_log_dirs: None,
        })
    }

    pub(crate) fn forwarded(operation: Operation, sent_after: Instant) -> Request {
        let responder = oneshot::channel().0;
        Request { operation, deadline: sent_after, responder, forwarded: true, sent_after: Some(sent_after) }
    }

    /// With these brokers, one second after the start of the term.
    fn batch_context(brokers: &[i32], start: Instant) -> BatchContext {
        let records: Vec<_> = brokers.iter().copied().map(registration).collect();
        BatchContext {
            applied: Arc::new(MetadataImage::from_records(&records, 3, 1)),
            term: 1,
            clock: Arc::new(SlowClock::default()),
            node_id: 1,
            controllers: Vec::new(),
            voters: Vec::new(),
            static_config: Arc::default(),
            mutation_quotas: Arc::default(),
            log_reports: Arc::default(),
            late_copies: Arc::new(Mutex::new(LateCopies::new(start))),
            started: start + Duration::from_secs(1),
            random: SmallRng::seed_from_u64(0),
            kraft_version: 0,
            kraft_refusal: None,
            controller_versions: Vec::new(),
            is_low_on_disk_space: false,
        }
    }

    #[test]
    fn only_a_copy_that_changes_something_is_refused() {
        let start = Instant::now();
        let removal = |id| {
            let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(id));
            forwarded(Operation::UnregisterBroker { version: 0, request }, start)
        };
        let first = batch_context(&[2, 3], start);
        let late_copies = Arc::clone(&first.late_copies);
        let responses = |brokers: &[i32], requests| {
            BatchContext { late_copies: Arc::clone(&late_copies), ..batch_context(brokers, start) }
                .run(requests)
                .0
                .responses
                .len()
        };

        let (_, remaining) = first.run([removal(2), removal(3)].into());
        assert_eq!(responses(&[3], remaining), 1, "a request that has waited for the next batch is no copy of itself");
        assert_eq!(responses(&[], [removal(3)].into()), 1, "a copy without effect is harmless");
        assert_eq!(responses(&[3], [removal(3)].into()), 0, "the broker has registered again");
    }

    #[test]
    fn a_deletion_on_a_full_disk_writes_no_entry() {
        let (start, topic_id) = (Instant::now(), Uuid::from_u128(7));
        let records = [
            Record::FeatureLevel(FeatureLevelRecord { name: MILENA_VERSION.into(), feature_level: MILENA_VERSION_MAX }),
            Record::Topic(TopicRecord { name: "t-repartition".into(), topic_id }),
        ];
        for is_low_on_disk_space in [false, true] {
            let applied = Arc::new(MetadataImage::from_records(&records, 3, 1));
            let context = BatchContext { applied, is_low_on_disk_space, ..batch_context(&[], start) };
            let request = DeleteTopicsRequest::default().with_topic_names(vec![TopicName("t-repartition".into())]);
            let (batch, _) = context.run([forwarded(Operation::DeleteTopics { version: 5, request }, start)].into());
            assert!(batch.image.topics.is_empty());
            assert_eq!(batch.image.deleted.is_empty(), is_low_on_disk_space);
        }
    }

    #[test]
    fn a_slow_batch_ends_early_and_answers_the_heartbeats_of_brokers_that_stay() {
        let fence = |broker_id| Operation::FenceBroker { broker_id, broker_epoch: 0 };
        let heartbeat = |id| {
            let request = BrokerHeartbeatRequest::default().with_broker_id(BrokerId(id)).with_broker_epoch(0);
            Operation::BrokerHeartbeat { version: 1, request }
        };
        let start = Instant::now();
        let requests = [fence(1), fence(2), heartbeat(2), heartbeat(3)].map(|operation| forwarded(operation, start));

        let (batch, remaining) = batch_context(&[1, 2, 3], start).run(requests.into());
        assert_eq!([1, 2, 3].map(|id| batch.image.brokers.is_unfenced(id)), [false, true, true]);
        assert!(matches!(batch.responses[..], [(Response::FenceBroker, _), (Response::BrokerHeartbeat(_), _)]));
        assert!(awaits_fencing(&remaining, 2, 0) && remaining.len() == 2);
        assert!(
            matches!(&remaining[1].operation, Operation::BrokerHeartbeat { request, .. } if request.broker_id.0 == 2)
        );
    }
}
