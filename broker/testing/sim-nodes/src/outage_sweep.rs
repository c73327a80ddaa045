//! Sweeps all states in which an outage of all nodes can leave three replicas, and checks two rules:
//!
//! 1. If a running replica provably has all committed records, the partition gets a leader without an operator. It accepts writes
//!    once enough replicas run.
//! 2. The product's advice gives up no committed record if another way out loses nothing. What it gives up is named and quarantined.
//!
//! A seed selects the states of the three brokers. Each combination of the states of their logs is a partition in each of four
//! topics. Node 4 is the only controller, so the quorum needs no broker.
//!
//! These logs have one leader epoch and no transactions, and were all in sync. The [`wide`] sweep samples other histories.
//!
//! Any 126 consecutive seeds have each case once. In every second such pass, the cleaners run after the outage.

mod cases;
mod clients;
mod operator;
mod script;
mod verdict;
pub(crate) mod wide;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use milena_integrity::recovery::{Plan, Way};
use milena_metadata::PartitionRegistration;
use milena_protocol::TopicPartition;
use milena_storage::disk::Crash;
use tokio::time::sleep;

use self::cases::{BROKERS, Case, Phase, Reports, State, TOPICS};
use self::clients::Reading;
use self::operator::{Advice, Operator};
use self::script::{COMMITTED, LOG_DIR, Record};
use self::verdict::Story;
use crate::client::Client;
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::consume::Isolation;
use crate::produce::Acks;
use crate::trouble::{Lasting, Trouble};
use crate::volume::{self, Volume};
use crate::{files, process, produce};

/// Sessions are short, checkpoints are current, all partitions are in the second log dir, and no cleaner runs.
pub(crate) const PROPERTIES: &str = "broker.session.timeout.ms=2000\nlog.flush.offset.checkpoint.interval.ms=500\n\
    replica.high.watermark.checkpoint.interval.ms=500\ncordoned.log.dirs=/data\nlog.cleaner.enable=false\n";
/// Some seeds add this after the outage.
const CLEANERS: &str =
    "\nlog.cleaner.enable=true\nlog.cleaner.backoff.ms=500\nlog.cleaner.dedupe.buffer.size=2000000\n";
const CONTROLLER: i32 = 4;
/// Each broker writes its checkpoints within this time.
const CHECKPOINT_TIME: Duration = Duration::from_millis(700);
/// A session, and the time for the reports before it and for the election after it.
const ELECTION_TIME: Duration = Duration::from_secs(4);
/// Between two runs of `milena recover-partitions`.
const ADVICE_PAUSE: Duration = Duration::from_secs(2);
/// Between two rounds of the clients.
const PAUSE: Duration = Duration::from_millis(250);

/// The partitions of one simulation, and what is known about them. The vectors have the order of `cases`.
struct Sweep {
    cluster: Arc<Cluster>,
    client: Client,
    operator: Operator,
    cases: Vec<Case>,
    stories: Vec<Story>,
    /// Of each broker's replicas, in the current phase.
    readings: [Vec<Reading>; 3],
    /// Whether a write was acknowledged in the current phase.
    is_written: Vec<bool>,
    /// The first broken promise of each case that has one.
    violations: BTreeMap<usize, String>,
}

/// The active faults of an outage. They keep brokers down and log dirs offline.
struct Outage {
    down: BTreeMap<i32, Lasting>,
    dead_log_dirs: Vec<(i32, Volume)>,
}

/// Any 126 seeds in a row have each case once. Any 252 have each with and without cleaners.
pub(crate) async fn run(cluster: Arc<Cluster>, seed: u64) {
    let mut sweep = Sweep::new(cluster, cases::of_seed(seed));
    tracing::info!("SWEEP of {} cases, with the brokers {:?}", sweep.cases.len(), sweep.cases[0].states);
    sweep.write_script().await;
    let mut outage = sweep.cut_power().await;

    // These report, and leave before an election can choose them.
    for id in sweep.brokers(|state| state == State::Gone) {
        sweep.start(&mut outage, &[id]).await;
        outage.down.insert(id, sweep.cluster.stop(id).await);
    }

    let first = sweep.brokers(|state| !matches!(state, State::Absent | State::Late | State::Gone));
    sweep.start(&mut outage, &first).await;
    sweep.check_rule_1(Phase::First).await;

    let late = sweep.brokers(|state| state == State::Late);
    if !late.is_empty() {
        sweep.start(&mut outage, &late).await;
        sweep.check_rule_1(Phase::WithLate).await;
    }
    sweep.recover(Phase::WithLate).await;

    for (id, log_dir) in std::mem::take(&mut outage.dead_log_dirs) {
        outage.down.insert(id, sweep.cluster.stop(id).await);
        log_dir.mount(&sweep.cluster.machine(id).disk(), Path::new(LOG_DIR));
    }
    sweep.start(&mut outage, &BROKERS).await;
    sweep.recover(Phase::WithAll).await;
    sweep.until_refilled().await;
    sweep.judge().await;
}

impl Sweep {
    fn new(cluster: Arc<Cluster>, cases: Vec<Case>) -> Self {
        Self {
            client: produce::client(3),
            operator: Operator::new(&cluster),
            cluster,
            stories: vec![Story::default(); cases.len()],
            readings: Default::default(),
            is_written: Vec::new(),
            violations: BTreeMap::new(),
            cases,
        }
    }

    /// Creates the topics, and commits the same records in all partitions.
    async fn write_script(&mut self) {
        for id in BROKERS {
            self.cluster.until_whole(id).await;
        }
        for topic in TOPICS {
            let configs = [
                ("cleanup.policy", if topic.is_compacted { "compact" } else { "delete" }),
                ("flush.messages", if topic.is_synced { "1" } else { "1000000" }),
                ("segment.ms", "3600000"),
                ("min.cleanable.dirty.ratio", "0.01"),
                ("delete.retention.ms", "500"),
            ];
            let partitions = (self.cases.len() / TOPICS.len()) as i32;
            Client::new(3, topic.name).create_topic_on(partitions, &BROKERS, &configs).await;
        }
        sleep(CHECKPOINT_TIME).await;

        let names: Vec<_> = self.cases.iter().map(Case::name).collect();
        for offset in 0..COMMITTED {
            let batch = Record::at(offset).batch(offset);
            let offsets = clients::write(&mut self.client, BROKERS[0], &names, Acks::All, &batch).await;
            assert!(offsets.iter().all(|it| *it == Some(offset)), "a healthy cluster answers {offsets:?}");
        }
        sleep(CHECKPOINT_TIME * 2).await;
    }

    /// Ends all processes, and damages the disks. Returns once the controller is back, and has fenced all brokers.
    async fn cut_power(&self) -> Outage {
        let down = BROKERS.into_iter().map(|id| (id, Trouble::Down(id).begin())).collect();
        for machine in &self.cluster.machines {
            machine.crash(Crash::Process);
        }

        if self.cases.iter().any(|case| case.is_cleaned) {
            for id in BROKERS {
                let properties = files::properties(&self.cluster.world, id, &[CONTROLLER].into());
                self.cluster.machine(id).set_properties(properties + CLEANERS);
            }
        }

        for case in &self.cases {
            for (id, state) in case.replicas() {
                script::damage(&self.cluster.machine(id).disk(), case, id, state);
            }
        }
        for id in self.brokers(|state| state == State::Wiped) {
            self.cluster.machine(id).replace_disk();
        }

        // A file in the place of the log dir makes each access fail.
        let mut dead_log_dirs = Vec::new();
        for id in self.brokers(|state| state == State::DeadLogDir) {
            let disk = self.cluster.machine(id).disk();
            dead_log_dirs.push((id, Volume::copy(&disk, Path::new(LOG_DIR))));
            volume::remove(&disk, Path::new(LOG_DIR));
            disk.set_bytes(Path::new(LOG_DIR), b"");
        }

        until_all_fenced(&self.cluster).await;
        Outage { down, dead_log_dirs }
    }

    /// Starts these brokers, and waits until they serve.
    async fn start(&self, outage: &mut Outage, brokers: &[i32]) {
        outage.down.retain(|id, _| !brokers.contains(id));
        self.cluster.until_serving(brokers).await;
    }

    /// Lets the cluster work without an operator, at least until an election is due.
    async fn check_rule_1(&mut self, phase: Phase) {
        self.begin_phase(phase);
        let begin = process::now();
        loop {
            self.use_leaders(phase).await;
            let mut waiting = self.unjudged();
            waiting.retain(|at| self.stories[*at].must_lead(&self.cases[*at], phase) && !self.is_served(*at, phase));

            let elapsed = process::now().saturating_sub(begin);
            if waiting.is_empty() && elapsed > ELECTION_TIME {
                return;
            }
            if elapsed > self.cluster.world.patience() {
                return self.report_waiting(&waiting, &format!("waits beside a provably complete log ({phase:?})"));
            }
            sleep(PAUSE).await;
        }
    }

    /// Follows the product's advice, until no partition waits for more than a broker.
    async fn recover(&mut self, phase: Phase) {
        self.begin_phase(phase);
        let begin = process::now();
        let mut advice_at = if phase == Phase::WithAll { begin + ELECTION_TIME } else { begin };
        loop {
            self.use_leaders(phase).await;
            if phase == Phase::WithAll {
                self.read_all_replicas().await;
            }

            let mut waiting = self.unjudged();
            waiting.retain(|at| !self.is_recovered(*at, phase));
            if waiting.is_empty() {
                return;
            }
            if process::now() > begin + self.cluster.world.patience() * 2 {
                return self
                    .report_waiting(&waiting, &format!("waits although the operator follows the advice ({phase:?})"));
            }

            if process::now() >= advice_at {
                self.follow_advice(phase).await;
                advice_at = process::now() + ADVICE_PAUSE;
            }
            sleep(PAUSE).await;
        }
    }

    /// Takes one step for each partition that the product lists as waiting.
    async fn follow_advice(&mut self, phase: Phase) {
        let judged: Vec<_> = self.violations.keys().map(|at| self.cases[*at].name()).collect();
        let shown = self.operator.show_plans(&judged).await;
        for Advice { name, plan, .. } in &shown {
            let at = self.position(name);
            self.stories[at].last_way = Some(plan.way);
            if matches!(plan.way, Way::Compare | Way::EndTransactions) {
                self.report_waiting(&[at], "the advice does not fit");
            }
        }

        for Advice { name, plan, .. } in self.operator.execute_all(&shown).await {
            self.note_consent(self.position(&name), plan, phase);
        }

        let Some((broker, taken)) = self.operator.stop_a_broker(&shown).await else { return };
        if taken.iter().any(|it| self.cases[self.position(&it.name)].states[broker as usize - 1] == State::Corrupt) {
            self.stories.iter_mut().for_each(|story| story.reports = Reports::Outdated);
        }
        for Advice { name, plan, .. } in taken {
            self.note_consent(self.position(&name), plan, phase);
        }
    }

    fn note_consent(&mut self, at: usize, plan: Plan, phase: Phase) {
        let story = &mut self.stories[at];
        let is_needless = story.consents.is_empty() && story.must_lead(&self.cases[at], phase);
        story.on_consent(&self.cases[at], phase, plan);
        if is_needless {
            self.report_waiting(&[at], "needs an operator beside a provably complete log");
        }
    }

    /// Waits until the replicas have copied back what `milena repair` has removed, if one of them has returned with it.
    async fn until_refilled(&mut self) {
        let deadline = process::now() + self.cluster.world.patience();
        let mut unequal = self.unjudged();
        unequal.retain(|at| self.stories[*at].has_repaired_offline());
        loop {
            unequal.retain(|at| !(self.is_read_everywhere(*at) && self.are_readings_equal(*at)));
            if unequal.is_empty() || process::now() > deadline {
                return;
            }

            // A refill changes batches that were read already.
            for at in &unequal {
                if self.is_read_everywhere(*at) {
                    for readings in &mut self.readings {
                        readings[*at] = Reading::default();
                    }
                }
            }
            sleep(PAUSE).await;
            self.read_all_replicas().await;
        }
    }

    /// Reads all replicas once more, and panics if any case has broken a promise.
    async fn judge(&mut self) {
        self.begin_phase(Phase::WithAll);
        let deadline = process::now() + self.cluster.world.patience();
        while process::now() < deadline && !self.unjudged().into_iter().all(|at| self.is_read_everywhere(at)) {
            self.read_all_replicas().await;
            sleep(LOOK_AGAIN).await;
        }

        for at in self.unjudged() {
            let logs = self.readings.each_ref().map(|readings| &readings[at].records[..]);
            if !self.is_read_everywhere(at) {
                self.report_waiting(&[at], "a replica cannot be read");
            } else if let Err(violation) = verdict::judge(&self.cluster, &self.cases[at], &self.stories[at], logs) {
                self.violations.insert(at, violation);
            }
        }

        let lines: Vec<_> = self.violations.iter().map(|(at, it)| format!("{}: {it}", self.cases[*at])).collect();
        assert!(lines.is_empty(), "{} of {} cases fail:\n{}", lines.len(), self.cases.len(), lines.join("\n"));
        let mut history = self.cluster.history.lock();
        history.faults = self.cases.len();
        history.other_writes = self.stories.iter().map(|story| COMMITTED as usize + story.probes.len()).sum();
    }

    fn begin_phase(&mut self, phase: Phase) {
        tracing::info!("SWEEP {phase:?}");
        self.readings = BROKERS.map(|_| vec![Reading::default(); self.cases.len()]);
        self.is_written = vec![false; self.cases.len()];
    }

    /// Reads from each leader, and writes to it, unless that has succeeded in this phase.
    async fn use_leaders(&mut self, phase: Phase) {
        for id in BROKERS {
            let mut led = self.unjudged();
            led.retain(|at| self.partition(*at).leader == id);
            self.read(id, &led).await;

            led.retain(|at| !self.is_written[*at] && self.cases[*at].has_min_isr(phase));
            led.retain(|at| self.partition(*at).isr.len() >= 2);
            if led.is_empty() {
                continue;
            }

            let probe = Record::probe();
            let names: Vec<_> = led.iter().map(|at| self.cases[*at].name()).collect();
            let offsets = clients::write(&mut self.client, id, &names, Acks::All, &probe.batch(COMMITTED)).await;
            for (at, offset) in led.into_iter().zip(offsets) {
                if let Some(offset) = offset {
                    self.is_written[at] = true;
                    self.stories[at].on_acknowledged(phase, offset, probe.clone());
                }
            }
        }
    }

    /// This also finds the corrupt batches of followers.
    async fn read_all_replicas(&mut self) {
        for id in BROKERS {
            self.read(id, &self.unjudged()).await;
        }
    }

    /// Fetches once from the replicas on this broker that are not yet read to the end.
    async fn read(&mut self, broker: i32, cases: &[usize]) {
        let mut unread = Vec::new();
        for (at, reading) in self.readings[broker as usize - 1].iter_mut().enumerate() {
            if cases.contains(&at) && !reading.has_reached(self.stories[at].acknowledged_end()) {
                unread.push((self.cases[at].name(), reading));
            }
        }
        if !unread.is_empty() {
            clients::read(&mut self.client, broker, Isolation::ReadUncommitted, unread).await;
        }
    }

    /// Whether the leader has served its whole log, and has accepted a write if enough replicas run.
    fn is_served(&self, at: usize, phase: Phase) -> bool {
        let leader = self.partition(at).leader;
        BROKERS.contains(&leader)
            && self.is_read(at, leader)
            && (self.is_written[at] || !self.cases[at].has_min_isr(phase))
    }

    fn is_recovered(&self, at: usize, phase: Phase) -> bool {
        let case = &self.cases[at];
        if phase == Phase::WithAll {
            return self.is_served(at, phase) && self.partition(at).isr.len() == 3 && self.is_read_everywhere(at);
        }
        self.is_served(at, phase) || !case.states.iter().any(|state| state.runs(phase))
    }

    fn is_read(&self, at: usize, broker: i32) -> bool {
        self.readings[broker as usize - 1][at].has_reached(self.stories[at].acknowledged_end())
    }

    fn is_read_everywhere(&self, at: usize) -> bool {
        BROKERS.into_iter().all(|id| self.is_read(at, id))
    }

    fn are_readings_equal(&self, at: usize) -> bool {
        self.readings.iter().all(|readings| readings[at].records == self.readings[0][at].records)
    }

    fn report_waiting(&mut self, cases: &[usize], what: &str) {
        for at in cases {
            let partition = self.partition(*at);
            let PartitionRegistration { leader, isr, elr, last_known_elr, integrity, .. } = &*partition;
            let Story { last_way, consents, .. } = &self.stories[*at];
            let violation = format!(
                "{what}: leader {leader}, ISR {isr:?}, ELR {elr:?}, last known {last_known_elr:?}, {integrity:?}, \
                 advice {last_way:?} after {consents:?}"
            );
            self.violations.entry(*at).or_insert(violation);
        }
    }

    /// The positions of the cases that have broken no promise so far.
    fn unjudged(&self) -> Vec<usize> {
        (0..self.cases.len()).filter(|at| !self.violations.contains_key(at)).collect()
    }

    /// The brokers whose state as a whole is wanted.
    fn brokers(&self, is_wanted: impl Fn(State) -> bool) -> Vec<i32> {
        self.cases[0].replicas().filter(|(_, state)| is_wanted(state.of_broker())).map(|(id, _)| id).collect()
    }

    fn position(&self, name: &TopicPartition) -> usize {
        self.cases.iter().position(|case| case.name() == *name).expect("each partition is a case")
    }

    fn partition(&self, at: usize) -> Arc<PartitionRegistration> {
        registration(&self.cluster, &self.cases[at].name())
    }
}

/// Waits until the controller is back after an outage, and has fenced all brokers.
async fn until_all_fenced(cluster: &Cluster) {
    while cluster.machine(CONTROLLER).node().is_none() || BROKERS.into_iter().any(|id| cluster.is_active(id)) {
        sleep(LOOK_AGAIN).await;
    }
}

fn registration(cluster: &Cluster, name: &TopicPartition) -> Arc<PartitionRegistration> {
    let image = cluster.image().expect("the controller runs");
    Arc::clone(image.topics.partition(&name.topic, name.partition).expect("it was created"))
}
