//! The active controller: the one place where the metadata is changed.
//!
//! Requests wait in a bounded queue. While this node leads, the writer takes all waiting requests and decides them in
//! order, each on the applied image plus the records of the earlier ones. It proposes the records as one bounded entry
//! that is fenced by the term, waits until the entry is applied, and responds. Only one batch is in flight, so each
//! decision sees all earlier decisions.
//!
//! After an error, no request of the batch gets a success, and the entry may or may not be committed. A batch without
//! records gets its responses when a majority has confirmed the leader; a heartbeat does not wait for that. While
//! another node leads, the writer forwards requests to it.

mod fencing;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::ControlFlow,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use milena_metadata::{
    MetadataImage, Operation, Record,
    decide::{
        ControllerVersions, LogReports, MutationQuotas, common_level, formatted_records, raise_min_isr,
        raises_kraft_version,
    },
    deleted::DeletedChange,
    image::BrokerRegistration,
    mirror::{ChangeMirror, MirrorChange},
    record::{ClusterRecord, encode_all},
    upgrade::{self, MILENA_VERSION_MIN},
};
use milena_protocol::kafka_uuid;
use milena_storage::env::Env;
use parking_lot::Mutex;
use rand::{Rng, SeedableRng, rngs::SmallRng};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep, timeout_at},
};
use uuid::Uuid;

use crate::{
    active::{
        balance::AutoRebalance,
        batch::{Batch, BatchContext, is_small},
        forward::Forwarder,
        late_copies::LateCopies,
        propagation::Propagation,
        sessions::Sessions,
        takeover::Takeover,
        token_sweep::next_sweep,
        unclean_elections::{ElectionLog, next_unclean_election},
        upgrade::ensure_level,
    },
    changes::Published,
    config::ControllerConfig,
    node::NodeId,
    offload::offload,
    overtaken::{NewestRequestNumbers, is_for_other_term},
    peers::{Peers, deaths::DeathDetector, pool::Pool},
    raft::{NoLeadership, ProposeError, RaftNode},
    submit::{PendingResponses, Request, SubmitError},
    timers::at,
};

/// Capacity of the writer's queue.
pub(crate) const REQUESTS_MAX: usize = 1024;
/// Timeout of the controller's own operations. The controller repeats them later.
const INTERNAL_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Delay between two checks whether this leader has a majority again.
const NO_QUORUM_DELAY: Duration = Duration::from_millis(50);
/// A heartbeat waits for other heartbeats, to share a batch. The wait grows by one millisecond for this many brokers.
const BROKERS_PER_MILLISECOND: usize = 10;
/// Minimum time between two handovers for a full disk. All disks may be full, and the leadership must not circulate
/// then.
const DISK_FULL_HANDOVER_INTERVAL: Duration = Duration::from_mins(1);

/// Decides or forwards requests while [`Writer::run`] is polled.
pub(crate) struct Writer {
    node: RaftNode,
    published: Arc<Published>,
    env: Env,
    node_id: i32,
    broker_session_timeout: Duration,
    static_config: Arc<BTreeMap<String, String>>,
    bootstrap_records: Vec<Record>,
    mutation_quotas: Arc<Mutex<MutationQuotas>>,
    log_reports: Arc<Mutex<LogReports>>,
    log_dir: usize,
    random: SmallRng,
    requests: mpsc::Receiver<Request>,
    /// Taken from the channel, not yet in a batch.
    waiting: VecDeque<Request>,
    peers: Arc<Peers>,
    forwarder: Forwarder,
    propagation: Propagation,
    isr_request_numbers: NewestRequestNumbers,
    election_log: ElectionLog,
    late_copies: Arc<Mutex<LateCopies>>,
    /// When this node last requested a transfer of the leadership because its disk is full.
    last_disk_full_handover: Option<Instant>,
}

impl Writer {
    pub(crate) fn new(
        config: &ControllerConfig,
        env: Env,
        node: RaftNode,
        published: Arc<Published>,
        (peers, pool): (Arc<Peers>, Arc<Pool>),
        requests: mpsc::Receiver<Request>,
        weak_requests: mpsc::WeakSender<Request>,
    ) -> Self {
        Self {
            forwarder: Forwarder::new(node.clone(), Arc::clone(&pool), weak_requests),
            propagation: Propagation::new(pool, Arc::clone(&published)),
            isr_request_numbers: NewestRequestNumbers::default(),
            late_copies: Arc::new(Mutex::new(LateCopies::new(Instant::now()))),
            last_disk_full_handover: None,
            election_log: ElectionLog::default(),
            peers,
            node,
            published,
            node_id: config.node_id,
            broker_session_timeout: config.broker_session_timeout,
            static_config: Arc::new(config.static_config.clone()),
            bootstrap_records: config.bootstrap_records.clone(),
            mutation_quotas: Arc::default(),
            log_reports: Arc::default(),
            log_dir: config.log_dir,
            random: SmallRng::seed_from_u64(env.seed),
            env,
            requests,
            waiting: VecDeque::new(),
        }
    }

    /// Returns when Raft has stopped or every handle is gone.
    pub(crate) async fn run(&mut self) {
        loop {
            let flow = match self.node.leadership().await {
                Ok(term) => {
                    tracing::info!(
                        "Becoming the active controller at epoch {term}, offset {}",
                        self.published.image().offset
                    );
                    self.lead(term).await
                }
                Err(NoLeadership::OtherLeader(leader)) => self.forward(leader).await,
                Err(NoLeadership::Stopped) => ControlFlow::Break(()),
            };
            if flow.is_break() {
                return;
            }
        }
    }

    /// Forwards requests to `leader` until the leader changes. Returns `Break` when the controller has stopped.
    async fn forward(&mut self, leader: NodeId) -> ControlFlow<()> {
        for request in self.waiting.drain(..) {
            self.forwarder.forward(leader, request);
        }

        let mut watch = self.node.watch();
        while watch.leader() == Some(leader) {
            tokio::select! {
                changed = watch.changed() => if !changed { return ControlFlow::Break(()) },
                request = self.requests.recv() => {
                    let Some(request) = request else { return ControlFlow::Break(()) };
                    self.forwarder.forward(leader, request);
                }
                () = self.forwarder.next_done() => {}
            }
        }
        ControlFlow::Continue(())
    }

    /// Decides requests as the leader of `term`. Returns `Break` when the controller has stopped.
    async fn lead(&mut self, term: u64) -> ControlFlow<()> {
        *self.late_copies.lock() = LateCopies::new(Instant::now());
        *self.log_reports.lock() = LogReports::default();
        let mut watch = self.node.watch();

        let records = self.initial_records();
        let has_begun = records.is_empty() || self.propose(term, encode_all(&records).into()).await.is_ok();
        if !(has_begun && ensure_level(&self.node, term, self.broker_session_timeout).await) {
            // No request can be decided before these records. This node may lead without reaching a majority.
            sleep(NO_QUORUM_DELAY).await;
            return ControlFlow::Continue(());
        }

        let mut sessions = Sessions::begin(&self.published.image(), self.broker_session_timeout, Instant::now());
        if let Some((last_leader, last_contact)) = self.node.leader_heard.last() {
            sessions.silent_since(last_leader, last_contact, Instant::now());
        }
        let mut takeover = Takeover::begin(&self.published.image(), Instant::now());
        let mut deaths =
            DeathDetector::new(Arc::clone(&self.peers), self.published.image().brokers.alive().map(|broker| broker.id));
        let mut rebalance = AutoRebalance::begin(&self.static_config, Instant::now());
        let mut token_sweep = next_sweep(&self.static_config, Instant::now());
        let mut unclean_election = next_unclean_election(&self.static_config, Instant::now());

        while watch.leads_in(term) {
            if self.waiting.is_empty() {
                tokio::select! {
                    request = self.requests.recv() => {
                        let Some(request) = request else { return ControlFlow::Break(()) };
                        self.waiting.push_back(request);
                    }
                    changed = watch.changed() => if changed { continue } else { return ControlFlow::Break(()) },
                    () = at(sessions.next_expiry()) => {}
                    () = at(takeover.next_check(Instant::now())) => {}
                    () = at(rebalance.next()) => {
                        let operation = rebalance.elect(Instant::now());
                        self.enqueue_internal(operation);
                    }
                    () = at(unclean_election) => {
                        unclean_election = next_unclean_election(&self.static_config, Instant::now());
                        self.enqueue_internal(Operation::ElectUncleanLeaders);
                    }
                    () = at(token_sweep) => {
                        token_sweep = next_sweep(&self.static_config, Instant::now());
                        self.enqueue_internal(Operation::RemoveExpiredTokens);
                    }
                    (broker_id, broker_epoch) = deaths.next(|id| live_registration(&self.published.image(), &sessions, id)) => {
                        tracing::info!("The process of broker {broker_id} has stopped: nothing is listening at its \
                            address");
                        sessions.expire_now(broker_id, broker_epoch, Instant::now());
                    }
                }
            }

            self.gather_heartbeats().await;
            while self.waiting.len() < REQUESTS_MAX
                && let Ok(request) = self.requests.try_recv()
            {
                self.waiting.push_back(request);
            }

            if !self.node.has_quorum_lease().await {
                // This node's metadata may be stale, so it sends no response and fences no broker.
                sleep(NO_QUORUM_DELAY).await;
                continue;
            }
            if self.hand_over_if_disk_full().await {
                continue;
            }

            self.update_sessions(&mut sessions, &mut takeover);
            self.advance_takeover(&mut takeover);
            let kraft_refusal = self.make_quorum_dynamic().await;
            self.write_batch(term, kraft_refusal).await;
        }

        self.waiting.extend(takeover.take_registrations());
        ControlFlow::Continue(())
    }

    /// The records that a term begins with: those of a new cluster, or a higher `min.insync.replicas` from this node's file.
    fn initial_records(&mut self) -> Vec<Record> {
        let image = self.published.image();
        let mut records = Vec::new();
        if image.features.metadata_version() == 0 {
            let mut formatted = self.bootstrap_records.clone();
            formatted.extend(common_level(&self.controller_versions()));
            records = formatted_records(&self.static_config, &formatted);
        } else if let Some((value, raising)) = raise_min_isr(&image, &self.static_config) {
            tracing::warn!(
                "Raising the cluster's min.insync.replicas to {value}, as in this node's configuration file. A file \
                 cannot lower it again. For that, run kafka-configs.sh --bootstrap-server HOST:PORT --alter \
                 --entity-type brokers --entity-default --add-config min.insync.replicas=N"
            );
            records = raising;
        }
        if image.cluster.is_none() {
            records.push(Record::Cluster(self.new_cluster_record()));
        }
        records
    }

    /// A batch costs time for each broker, however few requests it has. So in a large cluster a heartbeat waits a few milliseconds for
    /// others. Any other request ends the wait.
    async fn gather_heartbeats(&mut self) {
        let image = self.published.image();
        let wait = Duration::from_millis((image.brokers.len() / BROKERS_PER_MILLISECOND) as u64)
            .min(self.broker_session_timeout / 100);
        let may_wait = |request: &Request| {
            matches!(request.operation, Operation::BrokerHeartbeat { .. }) && is_small(&request.operation, &image)
        };

        let deadline = Instant::now() + wait;
        let mut keeps_waiting = !wait.is_zero() && !self.waiting.is_empty() && self.waiting.iter().all(may_wait);
        while keeps_waiting && let Ok(Some(request)) = timeout_at(deadline, self.requests.recv()).await {
            keeps_waiting = may_wait(&request) && self.waiting.len() + 1 < REQUESTS_MAX;
            self.waiting.push_back(request);
        }
    }

    /// Transfers the leadership if the disk is full, because this node would reject new topics and producers. Another
    /// voter may have disk space. Returns whether a transfer was requested.
    async fn hand_over_if_disk_full(&mut self) -> bool {
        let now = Instant::now();
        let may_hand_over =
            self.last_disk_full_handover.is_none_or(|before| now >= before + DISK_FULL_HANDOVER_INTERVAL);
        let handed_over = may_hand_over && self.node.is_low_on_disk_space().await && self.node.hand_over().await;
        if handed_over {
            self.last_disk_full_handover = Some(now);
        }
        handed_over
    }

    /// This node, and those that respond to it as the leader of the quorum.
    fn running_nodes(&self) -> BTreeSet<i32> {
        self.node.living_others().iter().map(|node| node.id).chain([self.node_id]).collect()
    }

    /// Queues an operation of the controller itself, and ignores the response. It is not forwarded: the next active
    /// controller creates its own.
    fn enqueue_internal(&mut self, operation: Operation) {
        let (responder, _) = oneshot::channel();
        let deadline = Instant::now() + INTERNAL_REQUEST_TIMEOUT;
        self.waiting.push_back(Request { operation, deadline, responder, forwarded: true, sent_after: None });
    }

    /// Raises `kraft.version` if a waiting request asks for it. That level is stored in the quorum's membership, not in
    /// metadata records. Returns the reason for a failure.
    async fn make_quorum_dynamic(&self) -> Option<String> {
        let mut wanted = self.waiting.iter().filter_map(|request| match &request.operation {
            Operation::UpdateFeatures { version, request } if raises_kraft_version(*version, request) => Some(request),
            _ => None,
        });
        let first = wanted.next()?;
        if !self.peers.is_static() {
            return None;
        }

        let validate_only = first.validate_only && wanted.all(|request| request.validate_only);
        self.node.make_dynamic(validate_only).await.err()
    }

    /// Applies UnregisterController requests, which change the quorum's membership and not metadata records. Returns
    /// the requests that remain to be decided.
    async fn unregister_controllers(
        &self,
        due: VecDeque<Request>,
        registered: &[i32],
        voters: &[i32],
    ) -> VecDeque<Request> {
        let is_possible = self.published.image().features.unregisters_controllers();
        let mut remaining = VecDeque::with_capacity(due.len());
        for request in due {
            let named = match &request.operation {
                Operation::UnregisterController { request, .. } if is_possible => Some(request.controller_id),
                _ => None,
            };
            if let Some(id) = named
                && !voters.contains(&id)
                && registered.contains(&id)
                && let Err(reason) = self.node.unregister(id).await
            {
                // The sender retries.
                tracing::debug!("Controller {id} is not unregistered yet: {reason}");
                request.respond(Err(SubmitError::OutcomeUnknown));
            } else {
                remaining.push_back(request);
            }
        }
        remaining
    }

    /// The feature levels that the other voters and the running observers support. An observer that returns with an
    /// earlier release is refused.
    fn controller_versions(&self) -> Vec<ControllerVersions> {
        let members = self.node.members().0.voters.into_iter().chain(self.node.living_others());
        let others = members.map(|member| member.id).filter(|id| *id != self.node_id);
        let supported = |node_id| self.peers.profiles.of(node_id).map(|profile| profile.levels);
        others.map(|node_id| ControllerVersions { node_id, supported: supported(node_id) }).collect()
    }

    /// The record of a new cluster. Its id is the one that this node was given, or else a random one.
    fn new_cluster_record(&mut self) -> ClusterRecord {
        let cluster_id = self.peers.cluster_id().unwrap_or_else(|| random_cluster_id(&mut self.random));
        ClusterRecord { cluster_id: cluster_id.into(), founder: self.peers.me.directory_id }
    }

    /// Decides as many waiting requests as fit into one entry, commits the entry, and responds.
    async fn write_batch(&mut self, term: u64, kraft_refusal: Option<String>) {
        let is_low_on_disk_space = self.node.is_low_on_disk_space().await;
        let due = self.take_due(term, is_low_on_disk_space);
        let applied = self.published.image();
        assert!(!upgrade::is_pending(&applied), "no decision is made below milena.version {MILENA_VERSION_MIN}");
        let are_small = due.iter().all(|request| is_small(&request.operation, &applied));

        // These lists cost time for each member, and no small operation reads them.
        let controllers = if are_small { Vec::new() } else { self.node.registered_controllers() };
        let voters = if are_small { Vec::new() } else { self.node.voter_ids() };
        let due = self.unregister_controllers(due, &controllers, &voters).await;
        if !are_small {
            self.log_reports.lock().observe(
                &applied,
                self.env.clock.monotonic(),
                self.broker_session_timeout,
                self.running_nodes(),
            );
        }

        let batch_context = BatchContext {
            applied: self.published.image(),
            term,
            clock: Arc::clone(&self.env.clock),
            node_id: self.node_id,
            controllers,
            voters,
            static_config: Arc::clone(&self.static_config),
            mutation_quotas: Arc::clone(&self.mutation_quotas),
            log_reports: Arc::clone(&self.log_reports),
            late_copies: Arc::clone(&self.late_copies),
            started: Instant::now(),
            random: SmallRng::from_rng(&mut self.random),
            kraft_version: self.peers.kraft_version(),
            kraft_refusal,
            controller_versions: if are_small { Vec::new() } else { self.controller_versions() },
            is_low_on_disk_space,
        };
        let decided = if are_small {
            Ok(batch_context.run(due))
        } else {
            offload(|job| self.env.disk_threads.compute(self.log_dir, job), move || batch_context.run(due)).await
        };
        let batch = match decided {
            Ok((batch, remaining)) => {
                self.waiting = remaining;
                batch
            }
            Err(error) => {
                return tracing::error!(
                    "The active controller failed to process a batch of requests: {error}. Please report this as a \
                     bug in Milena. Restart this node if this repeats"
                );
            }
        };

        let Batch { records, responses, elections, .. } = batch;
        if records.is_empty() {
            return self.respond_without_records(PendingResponses(responses)).await;
        }
        match self.propose_batch(term, records.into()).await {
            Ok(offset) => {
                self.propagation.respond(self.node.living_others(), offset, PendingResponses(responses));
                self.election_log.write(elections, self.env.clock.monotonic());
            }
            error => PendingResponses(responses).send(&error),
        }
    }

    /// A response without records is correct only if this node still leads. Its lease does not prove that: voters that
    /// consider it dead elect another leader at once.
    async fn respond_without_records(&self, responses: PendingResponses) {
        if responses.0.is_empty() {
            return;
        }
        let offset = self.published.image().offset;
        let leads = self.node.confirms_leadership().await;
        responses.send(&if leads { Ok(offset) } else { Err(SubmitError::NotController { leader: None }) });
    }

    /// Takes the waiting requests. Fails those that have timed out, are stale, or need disk space that is not
    /// available.
    fn take_due(&mut self, term: u64, is_low_on_disk_space: bool) -> VecDeque<Request> {
        let now = Instant::now();
        let mut due = VecDeque::with_capacity(self.waiting.len());
        for request in self.waiting.drain(..) {
            let error = match &request.operation {
                _ if request.deadline <= now => SubmitError::TimedOut,
                Operation::AlterPartition { request: change, .. }
                    if request.forwarded && is_for_other_term(term, change) =>
                {
                    SubmitError::NotController { leader: None }
                }
                Operation::AlterPartition { request: change, .. } if self.isr_request_numbers.has_overtaken(change) => {
                    SubmitError::OutcomeUnknown
                }
                operation if is_low_on_disk_space && makes_metadata_larger(operation) => SubmitError::DiskFull,
                _ => {
                    due.push_back(request);
                    continue;
                }
            };
            request.respond(Err(error));
        }
        due
    }

    async fn propose_batch(&self, term: u64, records: Bytes) -> Result<i64, SubmitError> {
        match self.propose(term, records).await {
            Ok(()) => Ok(self.published.image().offset),
            Err(ProposeError::NotLeader { .. }) => Err(SubmitError::NotController { leader: None }),
            Err(ProposeError::Unknown) => Err(SubmitError::OutcomeUnknown),
            Err(ProposeError::Stopped(_)) => Err(SubmitError::Stopped),
        }
    }

    async fn propose(&self, term: u64, records: Bytes) -> Result<(), ProposeError> {
        let bytes = records.len();
        let started = Instant::now();
        let result = self.node.propose(term, records).await;
        match &result {
            Ok(()) => self.peers.statistics.committed(started.elapsed()),
            Err(error) => tracing::warn!("A metadata change of {bytes} bytes failed: {error}"),
        }
        result
    }
}

fn random_cluster_id(random: &mut SmallRng) -> String {
    loop {
        let id = kafka_uuid::encode(Uuid::from_u128(random.random()));
        // As in Kafka, the id must not look like a command-line option.
        if !id.starts_with('-') {
            return id;
        }
    }
}

/// The registration of a broker that has a session and is not fenced.
fn live_registration(image: &MetadataImage, sessions: &Sessions, broker_id: i32) -> Option<Arc<BrokerRegistration>> {
    let epoch = sessions.epoch_of(broker_id)?;
    image.brokers.get(broker_id).filter(|broker| broker.epoch == epoch && !broker.fenced).cloned()
}

/// Whether an operation is rejected on a full disk. Deletions and config changes are allowed because they can free
/// space, and brokers must be able to start and stop.
fn makes_metadata_larger(operation: &Operation) -> bool {
    if let Operation::Charged { operation, .. } = operation {
        return makes_metadata_larger(operation);
    }
    matches!(
        operation,
        Operation::CreateTopics { .. }
            | Operation::AutoCreateTopics(_)
            | Operation::CreatePartitions { .. }
            | Operation::AllocateProducerIds { .. }
            | Operation::UpdateFeatures { .. }
            | Operation::CreateDelegationToken { .. }
            | Operation::ChangeMirror(ChangeMirror {
                change: MirrorChange::Create { .. }
                    | MirrorChange::Follow(_)
                    | MirrorChange::Restore(_)
                    | MirrorChange::Deleted(DeletedChange::Undelete(_) | DeletedChange::Replace { .. }),
                ..
            })
    )
}
