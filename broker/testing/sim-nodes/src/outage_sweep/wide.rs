//! Samples outages with longer histories than the [sweep](super) has, and with further failures during the recovery.
//!
//! It checks the two rules of the sweep, and a third one:
//!
//! 3. A `read_committed` consumer gets the committed records, and no aborted one. It gets no deleted record, and the end offset does
//!    not fall, unless a plan has said so. No transaction stays open if the operator follows the advice.
//!
//! A seed selects what happens to the brokers, and a sample of partitions. `--case` runs one of these partitions alone.

mod cases;
mod history;
mod producer;
mod verdict;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_integrity::recovery::Way;
use milena_metadata::PartitionRegistration;
use milena_protocol::TopicPartition;
use milena_protocol::records::BatchBuilder;
use milena_replica::replica::partition::Partition;
use milena_storage::disk::Crash;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use self::cases::{BEGIN, Case, Fate, SecondOutage, Setting};
use self::verdict::{Consent, Story};
use super::cases::BROKERS;
use super::clients::{self, Reading};
use super::operator::{Advice, Operator};
use super::script::Record;
use super::{ADVICE_PAUSE, CONTROLLER, ELECTION_TIME, PAUSE, registration, until_all_fenced};
use crate::client::Client;
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::consume::Isolation;
use crate::operator::advice::end_transaction;
use crate::produce::Acks;
use crate::trouble::{Lasting, Trouble};
use crate::{checks, process, produce, slow_start, tiering};

/// The cache has room for all tiered partitions, the checkpoints of the start offsets are current, and leaders stay.
const PROPERTIES: &str = "rsm.config.fetch.chunk.cache.size=100000000\n\
    log.flush.start.offset.checkpoint.interval.ms=500\nauto.leader.rebalance.enable=false\n";
/// How long a slow broker stays fenced.
const STARTUP_TIME: Duration = Duration::from_secs(5);
/// The operator accepts the plans so long after the slow broker's registration. It is longer than a session.
const IMPATIENCE: Duration = Duration::from_millis(2_500);

/// The partitions of one simulation, and what is known about them. The vectors have the order of `cases`.
struct Sweep {
    cluster: Arc<Cluster>,
    client: Client,
    operator: Operator,
    setting: Setting,
    cases: Vec<Case>,
    stories: Vec<Story>,
    /// The nodes that do not start.
    down: BTreeMap<i32, Lasting>,
    /// The transactional producers after the outage, by the number of their case.
    producers: BTreeMap<usize, JoinHandle<()>>,
    /// Of each broker's replicas, in the current phase.
    readings: [Vec<Reading>; 3],
    /// Whether a write was acknowledged in the current phase.
    is_written: Vec<bool>,
    /// The first broken rule of each case that has one.
    violations: BTreeMap<usize, String>,
}

/// What the nodes have in addition to the properties of the sweep.
pub(crate) fn properties() -> String {
    format!("{}{PROPERTIES}", tiering::PROPERTIES)
}

/// Any 72 seeds in a row have each [`Setting`] once.
pub(crate) async fn run(cluster: Arc<Cluster>, seed: u64) {
    // The check of the followers' fetches needs this to recognize a rebuild.
    tokio::spawn(checks::promises::run(Arc::clone(&cluster)));
    let mut sweep = Sweep::new(cluster, seed);
    let setting = sweep.setting;
    tracing::info!("SWEEP of {} cases in {setting:?}", sweep.cases.len());
    for case in &sweep.cases {
        tracing::info!("SWEEP has {case}");
    }

    let producers = sweep.write_history().await;
    sweep.kill_all();
    sweep.damage_logs();
    for id in setting.brokers(&[Fate::Wiped]) {
        sweep.cluster.machine(id).replace_disk();
    }
    sweep.start_controller().await;
    for producer in producers {
        let number = producer.case.number;
        sweep.producers.insert(number, tokio::spawn(producer.resume(Arc::clone(&sweep.cluster))));
    }

    sweep.start_first_brokers().await;
    sweep.check_rule_1("after the outage").await;
    for id in setting.brokers(&[Fate::Starting]) {
        sweep.start_slowly(id).await;
        sweep.check_rule_1("after the slow startup").await;
    }
    if let Some(outage) = setting.second_outage {
        sweep.interrupt_recovery(outage).await;
        sweep.check_rule_1("after the second outage").await;
    }
    sweep.recover("before the last brokers return", Sweep::is_served).await;

    sweep.start(&BROKERS).await;
    sweep.recover("with all brokers", Sweep::is_recovered).await;
    sweep.judge().await;
    sweep.report();
}

impl Sweep {
    fn new(cluster: Arc<Cluster>, seed: u64) -> Self {
        let cases = cases::of_seed(seed, cluster.world.case);
        assert!(!cases.is_empty(), "no case has the number {:?}", cluster.world.case);
        Self {
            client: produce::client(3),
            operator: Operator::new(&cluster),
            cluster,
            setting: Setting::of_seed(seed),
            stories: vec![Story::default(); cases.len()],
            cases,
            down: BTreeMap::new(),
            producers: BTreeMap::new(),
            readings: Default::default(),
            is_written: Vec::new(),
            violations: BTreeMap::new(),
        }
    }

    /// Starts the brokers that return by themselves. Those that die again come first.
    async fn start_first_brokers(&mut self) {
        for id in self.setting.brokers(&[Fate::DiesAfterElection]) {
            self.start(&[id]).await;
            self.check_rule_1("with one broker").await;
            self.kill(id);
        }

        let unnoticed = self.setting.brokers(&[Fate::DiesBeforeElection]);
        for id in &unnoticed {
            self.start(&[*id]).await;
            self.kill(*id);
        }

        let returning = self.setting.brokers(&[Fate::Returns, Fate::Wiped]);
        self.start(&returning).await;
        for id in unnoticed {
            assert!(self.cluster.is_active(id), "the setup fails: broker {id} is fenced before the others report");
        }
    }

    /// The operator sees the plans, starts this broker, and does not wait for it.
    async fn start_slowly(&mut self, id: i32) {
        let shown = self.show_plans().await;
        let old_epoch = self.broker_epoch(id);
        slow_start::begin(id, STARTUP_TIME);
        self.down.retain(|other, _| *other != id);
        while self.broker_epoch(id) == old_epoch {
            sleep(LOOK_AGAIN).await;
        }
        sleep(IMPATIENCE).await;
        assert!(self.cluster.machine(id).is_starting(), "the setup fails: broker {id} has started too quickly");

        self.execute_all(&shown).await;
        self.follow_advice().await;
        self.cluster.until_serving(&[id]).await;
    }

    /// Kills all nodes again, and restarts those that ran.
    async fn interrupt_recovery(&mut self, outage: SecondOutage) {
        self.begin_phase("until the second outage");
        let mut shown = Vec::new();
        match outage {
            SecondOutage::BeforeConsent => shown = self.show_plans().await,
            SecondOutage::AfterConsent => self.follow_advice().await,
            SecondOutage::ControllerFirst => {
                self.kill(CONTROLLER);
                let listed = self.operator.list().await;
                assert!(listed.is_none(), "rule 2: without a quorum, the command says that {listed:?} wait");
            }
        }

        let running = self.running();
        self.kill_all();
        self.start_controller().await;
        self.start(&running).await;
        self.execute_all(&shown).await;
    }

    /// Lets the cluster work without an operator, at least until an election is due.
    async fn check_rule_1(&mut self, phase: &str) {
        self.begin_phase(phase);
        let begin = process::now();
        let running = self.running();
        loop {
            self.use_leaders().await;
            let mut waiting = self.unjudged();
            waiting.retain(|at| self.stories[*at].consents.is_empty() && self.cases[*at].must_lead(&running));
            waiting.retain(|at| !self.is_served(*at));

            let elapsed = process::now().saturating_sub(begin);
            if waiting.is_empty() && elapsed > ELECTION_TIME {
                return;
            }
            if elapsed > self.cluster.world.patience() {
                return self.report_waiting(&waiting, &format!("rule 1: waits beside a provably complete log {phase}"));
            }
            sleep(PAUSE).await;
        }
    }

    /// Follows the product's advice until each case `is_done`.
    async fn recover(&mut self, phase: &str, is_done: fn(&Self, usize) -> bool) {
        self.begin_phase(phase);
        let deadline = process::now() + self.cluster.world.patience() * 2;
        let mut advice_at = process::now();
        loop {
            if process::now() >= advice_at {
                self.follow_advice().await;
                advice_at = process::now() + ADVICE_PAUSE;
            }

            self.use_leaders().await;
            let mut waiting = self.unjudged();
            waiting.retain(|at| !is_done(self, *at));
            if waiting.is_empty() {
                return;
            }
            if process::now() > deadline {
                return self
                    .report_waiting(&waiting, &format!("waits although the operator follows the advice {phase}"));
            }
            sleep(PAUSE).await;
        }
    }

    /// Takes one step for each partition that the product lists as waiting, also in the internal topics.
    async fn follow_advice(&mut self) {
        let shown = self.show_plans().await;
        self.execute_all(&shown).await;
        for advice in &shown {
            if advice.plan.way == Way::EndTransactions {
                self.end_transactions(advice).await;
            }
        }
        if let Some((_, taken)) = self.operator.stop_a_broker(&shown).await {
            self.note_consents(taken);
        }
    }

    /// Ends the transactions that their coordinators cannot decide. The application tells the operator the outcome of a case's
    /// first transaction. No check depends on the others, so they are aborted.
    async fn end_transactions(&mut self, advice: &Advice) {
        let Some(leader) = advice.state.leader else { return };
        for open in advice.state.undecided().unwrap_or_default() {
            if !open.is_checked {
                continue;
            }

            let mut commits = false;
            if let Some(at) = self.position(&advice.name)
                && open.first_offset == BEGIN
            {
                let case = self.cases[at];
                commits = case.commits();
                if case.is_outcome_provable() {
                    self.report_waiting(&[at], "rule 3: needs an operator although the coordinator knows the outcome");
                }
            }
            end_transaction(leader, &advice.name, open.first_offset, commits).await;
        }
    }

    async fn show_plans(&mut self) -> Vec<Advice> {
        let judged: Vec<_> = self.violations.keys().map(|at| self.cases[*at].name()).collect();
        let shown = self.operator.show_plans(&judged).await;
        for advice in &shown {
            if let Some(at) = self.position(&advice.name) {
                self.stories[at].last_way = Some(advice.plan.way);
            }
        }
        shown
    }

    async fn execute_all(&mut self, shown: &[Advice]) {
        let taken = self.operator.execute_all(shown).await;
        self.note_consents(taken);
    }

    fn note_consents(&mut self, taken: Vec<Advice>) {
        for Advice { name, plan, .. } in taken {
            if let Some(at) = self.position(&name) {
                let running = self.running();
                self.stories[at].consents.push(Consent { plan, running });
            }
        }
    }

    /// Reads from each leader, and writes to it once in each phase.
    async fn use_leaders(&mut self) {
        for id in self.running() {
            let mut led = self.unjudged();
            led.retain(|at| self.partition(*at).leader == id);
            self.read(id, &led).await;
            for at in &led {
                let reading = &self.readings[id as usize - 1][*at];
                if let Err(violation) = verdict::judge_delivered(&self.cases[*at], &self.stories[*at], reading) {
                    self.note_violation(*at, violation);
                }
            }

            led.retain(|at| !self.is_written[*at] && self.partition(*at).isr.len() >= 2);
            if led.is_empty() {
                continue;
            }

            let probe = Record::probe();
            let names: Vec<_> = led.iter().map(|at| self.cases[*at].name()).collect();
            let batch = probe.build(BatchBuilder::new(), process::wall_clock_ms());
            let offsets = clients::write(&mut self.client, id, &names, Acks::All, &batch).await;
            for (at, offset) in led.into_iter().zip(offsets) {
                if let Some(offset) = offset {
                    self.is_written[at] = true;
                    self.stories[at].probes.push((offset, probe.clone()));
                }
            }
        }
    }

    /// Reads all replicas from their start, and judges them. Repairs may still run, so a case fails only after a while.
    async fn judge(&mut self) {
        let deadline = process::now() + self.cluster.world.patience();
        let mut pending = self.unjudged();
        while !pending.is_empty() {
            self.begin_phase("of the verdict");
            let is_last = process::now() > deadline;
            let unread = self.read_everywhere(&pending).await;
            self.report_waiting(&unread, "a consumer does not reach the end of each replica");
            pending.retain(|at| !unread.contains(at));

            for at in std::mem::take(&mut pending) {
                let readings = self.readings.each_ref().map(|readings| &readings[at]);
                match verdict::judge(&self.cluster, &self.cases[at], &self.stories[at], readings) {
                    Ok(()) => {}
                    Err(violation) if is_last => self.note_violation(at, violation),
                    Err(_) => pending.push(at),
                }
            }
            if !pending.is_empty() {
                sleep(PAUSE * 2).await;
            }
        }
    }

    /// Reads all replicas of these cases up to their high watermarks. Returns the cases in which that fails.
    async fn read_everywhere(&mut self, cases: &[usize]) -> Vec<usize> {
        let deadline = process::now() + self.cluster.world.patience();
        let mut unread = cases.to_vec();
        while !unread.is_empty() && process::now() < deadline {
            sleep(LOOK_AGAIN).await;
            for id in BROKERS {
                self.read(id, &unread).await;
            }
            unread.retain(|at| !BROKERS.into_iter().all(|id| self.is_read_to_high_watermark(*at, id)));
        }
        unread
    }

    /// Fetches once from these replicas on one broker.
    async fn read(&mut self, broker: i32, cases: &[usize]) {
        let mut readings = Vec::new();
        for (at, reading) in self.readings[broker as usize - 1].iter_mut().enumerate() {
            if cases.contains(&at) {
                readings.push((self.cases[at].name(), reading));
            }
        }
        if !readings.is_empty() {
            clients::read(&mut self.client, broker, Isolation::ReadCommitted, readings).await;
        }
    }

    /// Panics if any case has broken a rule.
    fn report(&self) {
        let lines: Vec<_> = self.violations.iter().map(|(at, it)| format!("{}: {it}", self.cases[*at])).collect();
        assert!(
            lines.is_empty(),
            "{} of {} cases fail in {:?}. To run one alone, add --case NUMBER.\n{}",
            lines.len(),
            self.cases.len(),
            self.setting,
            lines.join("\n")
        );

        let mut history = self.cluster.history.lock();
        history.faults = self.cases.len();
        let writes = self.cases.iter().zip(&self.stories).map(|(case, story)| case.end() as usize + story.probes.len());
        history.other_writes = writes.sum();
    }

    fn begin_phase(&mut self, phase: &str) {
        tracing::info!("SWEEP phase {phase}");
        self.readings = BROKERS.map(|_| vec![Reading::default(); self.cases.len()]);
        self.is_written = vec![false; self.cases.len()];
        // Each phase has a deadline that names the cases. The simulation's own deadline must not come first.
        *self.cluster.calm_at.lock() = process::now();
    }

    /// Whether the leader serves consumers, and has accepted a write if enough replicas run.
    fn is_served(&self, at: usize) -> bool {
        let leader = self.partition(at).leader;
        let running = self.running();
        running.contains(&leader)
            && self.readings[leader as usize - 1][at].is_at_end
            && (self.is_written[at] || running.len() < 2)
    }

    /// Whether all replicas are in sync, and all transactions have ended.
    fn is_recovered(&self, at: usize) -> bool {
        let partition = self.partition(at);
        self.is_served(at)
            && partition.isr.len() == BROKERS.len()
            && self.is_read_to_high_watermark(at, partition.leader)
            && !self.is_producing(at)
    }

    fn is_read_to_high_watermark(&self, at: usize, broker: i32) -> bool {
        let reading = &self.readings[broker as usize - 1][at];
        reading.is_at_end && !reading.has_open_transaction
    }

    fn is_producing(&self, at: usize) -> bool {
        self.producers.get(&self.cases[at].number).is_some_and(|task| !task.is_finished())
    }

    fn report_waiting(&mut self, cases: &[usize], what: &str) {
        for at in cases {
            let partition = self.partition(*at);
            let PartitionRegistration { leader, isr, elr, last_known_elr, integrity, .. } = &*partition;
            let Story { last_way, consents, .. } = &self.stories[*at];
            let readings = self.readings.each_ref().map(|readings| &readings[*at]);
            let positions = readings.map(|reading| reading.position);
            let is_blocked = readings.iter().any(|reading| reading.has_open_transaction);
            let violation = format!(
                "{what}: {}leader {leader}, ISR {isr:?}, ELR {elr:?}, last known {last_known_elr:?}, {integrity:?}, \
                 consumers at {positions:?}, written {}, producing {}, advice {last_way:?} after {consents:?}",
                if is_blocked { "rule 3: a transaction stays open; " } else { "" },
                self.is_written[*at],
                self.is_producing(*at),
            );
            self.note_violation(*at, violation);
        }
    }

    fn note_violation(&mut self, at: usize, violation: String) {
        tracing::info!("SWEEP fails in {}: {violation}", self.cases[at]);
        self.violations.entry(at).or_insert(violation);
    }

    /// Ends the process of a node, and keeps it down. The controller notices that only after a session.
    fn kill(&mut self, id: i32) {
        self.down.entry(id).or_insert_with(|| Trouble::Down(id).begin());
        self.cluster.machine(id).crash(Crash::Process);
    }

    fn kill_all(&mut self) {
        for id in BROKERS.into_iter().chain([CONTROLLER]) {
            self.kill(id);
        }
    }

    async fn start_controller(&mut self) {
        self.down.retain(|id, _| *id != CONTROLLER);
        until_all_fenced(&self.cluster).await;
    }

    /// Starts these brokers, and waits until they serve.
    async fn start(&mut self, brokers: &[i32]) {
        self.down.retain(|id, _| !brokers.contains(id));
        self.cluster.until_serving(brokers).await;
    }

    /// The brokers that run or are starting.
    fn running(&self) -> Vec<i32> {
        BROKERS.into_iter().filter(|id| !self.down.contains_key(id)).collect()
    }

    fn broker_epoch(&self, id: i32) -> Option<i64> {
        Some(self.cluster.image()?.brokers.get(id)?.epoch)
    }

    /// The positions of the cases that have broken no rule so far.
    fn unjudged(&self) -> Vec<usize> {
        (0..self.cases.len()).filter(|at| !self.violations.contains_key(at)).collect()
    }

    /// Returns `None` for a partition that is no case.
    fn position(&self, name: &TopicPartition) -> Option<usize> {
        self.cases.iter().position(|case| case.name() == *name)
    }

    fn partition(&self, at: usize) -> Arc<PartitionRegistration> {
        registration(&self.cluster, &self.cases[at].name())
    }

    fn replica(&self, broker: i32, case: &Case) -> Option<Arc<Partition>> {
        self.cluster.replica(broker, case.topic.name, case.index)
    }
}
