//! Random histories of one transactional id: producers that fence each other, lost answers, delayed writes, markers in any order, and
//! coordinators that are replaced at any point, the old one still writing markers.
//!
//! What must hold is checked at every step: a transaction ends one way in all of its partitions, and never in the next one's place; who
//! is fenced never succeeds again; epochs never go back; what is prepared completes; the log alone gives the live state.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::control_record::TransactionResult::{self, Abort, Commit};
use milena_protocol::{ProducerEpoch, ProducerId};
use proptest::prelude::*;

use super::super::request::{TransactionEffect, TransactionReply, TransactionRequest};
use super::super::state::TransactionState;
use super::super::transition::{LAST_EPOCH, Transaction};
use super::driver::{Driver, ID, topic};
use crate::shard::{ProducerIdAndEpoch, RecordContext, Shard};

const PARTITIONS: i32 = 3;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// A client begins; or goes on with what it has (KIP-360).
    Init {
        client: usize,
        keeps: bool,
    },
    /// A client adds a partition; its records arrive later.
    Add {
        client: usize,
        partition: i32,
    },
    /// Records arrive, in any order.
    Write {
        which: usize,
    },
    /// EndTxn, perhaps once more because the answer was lost.
    End {
        client: usize,
        result: TransactionResult,
        is_lost: bool,
    },
    /// What a coordinator wants done, in any order; a marker perhaps twice.
    Effect {
        which: usize,
        twice: bool,
    },
    Sleep {
        millis: i64,
    },
    Reload,
}

#[derive(Clone, Copy, Debug, Default)]
struct Client {
    /// `transaction.version`
    version: i16,
    producer: Option<ProducerIdAndEpoch>,
    lost: Option<TransactionResult>,
    is_fenced: bool,
}

/// Records on their way to a partition.
#[derive(Clone, Copy, Debug)]
struct InFlight {
    partition: i32,
    producer: ProducerIdAndEpoch,
    version: i16,
    transaction: usize,
    /// The verification's guard: markers in the partition when the coordinator was asked.
    markers: usize,
}

/// What a partition knows of a producer: the rules of `milena-storage`.
#[derive(Clone, Copy, Debug, Default)]
struct Known {
    epoch: ProducerEpoch,
    coordinator_epoch: i32,
    markers: usize,
    open: Option<usize>,
}

/// One marker, or one transaction to abort.
#[derive(Clone, Debug)]
struct Job {
    effect: TransactionEffect,
    partition: i32,
}

struct World {
    driver: Driver,
    clients: [Client; 3],
    in_flight: Vec<InFlight>,
    jobs: Vec<Job>,
    partitions: BTreeMap<(i32, ProducerId), Known>,
    /// Records of the log that have been looked at.
    seen: usize,
    /// The transactions begun so far, and how they were decided.
    transactions: usize,
    decided: BTreeMap<usize, TransactionResult>,
    completed: BTreeSet<usize>,
}

impl World {
    fn new(server: i16, first_epoch: ProducerEpoch) -> Self {
        let mut driver = Driver::new(server);
        driver.init(None).unwrap();
        driver.set_epoch(first_epoch);
        // Clients speak what the cluster has finalized, or less.
        let client = |version: i16| Client { version: version.min(server), ..Client::default() };
        Self {
            seen: driver.log.len(),
            driver,
            clients: [client(2), client(0), client(2)],
            in_flight: Vec::new(),
            jobs: Vec::new(),
            partitions: BTreeMap::new(),
            transactions: 0,
            decided: BTreeMap::new(),
            completed: BTreeSet::new(),
        }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Init { client, keeps } => self.init(client, keeps),
            Step::Add { client, partition } => self.add(client, partition),
            Step::Write { which } if !self.in_flight.is_empty() => {
                let records = self.in_flight.swap_remove(which % self.in_flight.len());
                self.write(records);
            }
            Step::End { client, result, is_lost } => self.end(client, result, is_lost),
            Step::Effect { which, twice } if !self.jobs.is_empty() => {
                let job = self.jobs.swap_remove(which % self.jobs.len());
                self.carry_out(&job, twice);
            }
            Step::Write { .. } | Step::Effect { .. } => {}
            Step::Sleep { millis } => self.driver.sleep(millis),
            Step::Reload => {
                self.compare();
                self.driver.reload();
            }
        }
        self.look();
    }

    fn init(&mut self, index: usize, keeps: bool) {
        let client = self.clients[index];
        let expected = client.producer.filter(|_| keeps);
        let Ok(producer) = self.driver.init(expected) else { return };
        assert!(expected.is_none() || !client.is_fenced, "{client:?} goes on with {producer:?}");
        for other in self.clients.iter_mut().filter(|_| expected.is_none()) {
            other.is_fenced = other.producer.is_some();
        }
        self.clients[index] = Client { producer: Some(producer), lost: None, is_fenced: false, ..client };
    }

    fn add(&mut self, index: usize, partition: i32) {
        let client = self.clients[index];
        let Some(producer) = client.producer else { return };
        if self.driver.add(producer, &[partition], client.version).is_ok() {
            assert!(!client.is_fenced, "{client:?} writes");
            self.look();
            let markers = self.known(partition, producer.producer_id).markers;
            let transaction = self.transactions;
            self.in_flight.push(InFlight { partition, producer, version: client.version, transaction, markers });
        }
    }

    fn write(&mut self, records: InFlight) {
        let InFlight { partition, producer, version, transaction, markers } = records;
        let is_complete = self.completed.contains(&transaction);
        let known = self.known(partition, producer.producer_id);
        if producer.producer_epoch < known.epoch || (version < 2 && markers != known.markers) {
            return;
        }
        assert!(!is_complete, "records of {records:?} would hang for ever");
        assert!(known.open.is_none_or(|open| open == transaction), "{records:?} slip into {:?}", known.open);
        known.epoch = producer.producer_epoch;
        known.open = Some(transaction);
    }

    fn end(&mut self, index: usize, result: TransactionResult, is_lost: bool) {
        let client = self.clients[index];
        let Some(producer) = client.producer else { return };
        let result = client.lost.unwrap_or(result);
        let ended = self.driver.end(producer, result, client.version);
        self.clients[index].lost = None;
        let Ok(next) = ended else { return };
        assert!(!client.is_fenced, "{client:?} ends a transaction");
        let name = if result == Commit { "Commit" } else { "Abort" };
        assert!(self.driver.state().ends_with(name), "{client:?} was told {result:?}");
        if is_lost {
            self.clients[index].lost = Some(result);
        } else {
            self.clients[index].producer = Some(next);
        }
    }

    fn carry_out(&mut self, job: &Job, twice: bool) {
        let request = match job.effect.clone() {
            TransactionEffect::AbortTimedOut { transactional_id, producer } => {
                TransactionRequest::AbortTimedOut { transactional_id, producer, new_producer_id: None }
            }
            TransactionEffect::WriteMarkers {
                transactional_id,
                producer,
                coordinator_epoch,
                result,
                transaction_version,
                ..
            } => {
                for _ in 0..=i32::from(twice) {
                    if !self.mark(job.partition, producer, coordinator_epoch, result, transaction_version) {
                        return;
                    }
                }
                let partitions = topic(&[job.partition]);
                TransactionRequest::MarkersWritten { transactional_id, producer, coordinator_epoch, partitions }
            }
        };
        assert_eq!(self.driver.submit(request), TransactionReply::Done);
    }

    /// Writes a marker; false if it is refused, which nobody tries again.
    fn mark(
        &mut self,
        partition: i32,
        producer: ProducerIdAndEpoch,
        coordinator_epoch: i32,
        result: TransactionResult,
        version: i16,
    ) -> bool {
        let known = self.known(partition, producer.producer_id);
        let is_late = version >= 2 && known.open.is_some() && producer.producer_epoch == known.epoch;
        if producer.producer_epoch < known.epoch || is_late || coordinator_epoch < known.coordinator_epoch {
            return false;
        }
        let open = known.open.take();
        *known = Known { epoch: producer.producer_epoch, coordinator_epoch, markers: known.markers + 1, open: None };
        if let Some(open) = open {
            assert_eq!(self.decided.get(&open), Some(&result), "transaction {open} in partition {partition}");
        }
        true
    }

    fn known(&mut self, partition: i32, producer_id: ProducerId) -> &mut Known {
        self.partitions.entry((partition, producer_id)).or_default()
    }

    /// Reads what the coordinator has written and wants.
    fn look(&mut self) {
        for effect in std::mem::take(&mut self.driver.effects) {
            let partitions: Vec<i32> = match &effect {
                TransactionEffect::WriteMarkers { partitions, .. } => partitions["first"].iter().copied().collect(),
                TransactionEffect::AbortTimedOut { .. } => vec![0],
            };
            self.jobs.extend(partitions.into_iter().map(|partition| Job { effect: effect.clone(), partition }));
        }
        while self.seen < self.driver.log.len() {
            let state = |at: usize| {
                let value = self.driver.log[at].value.as_ref()?;
                Some((TransactionState::from_id(value.transaction_status).unwrap(), value.producer()))
            };
            let (before, after) = (state(self.seen - 1), state(self.seen));
            self.seen += 1;
            let (Some((before, old)), Some((after, new))) = (before, after) else {
                // The id is forgotten, or begins anew: nobody remembers who was fenced.
                self.clients.iter_mut().for_each(|client| client.is_fenced = false);
                continue;
            };
            assert!(new >= old, "{old:?} is followed by {new:?}");
            let result = match after {
                TransactionState::PrepareCommit | TransactionState::CompleteCommit => Some(Commit),
                TransactionState::PrepareAbort | TransactionState::CompleteAbort => Some(Abort),
                _ => None,
            };
            match (before, result) {
                (TransactionState::Ongoing, Some(result)) => {
                    assert_eq!(self.decided.insert(self.transactions, result), None);
                }
                (TransactionState::PrepareCommit | TransactionState::PrepareAbort, result) => {
                    assert_eq!(result, self.decided.get(&self.transactions).copied());
                    self.completed.insert(self.transactions);
                    let is_open = |known: &Known| known.open == Some(self.transactions);
                    assert!(!self.partitions.values().any(is_open), "{:?}", self.partitions);
                }
                (before, None) if after == TransactionState::Ongoing && before != after => self.transactions += 1,
                _ => {}
            }
        }
    }

    /// The whole log, and what compaction leaves of it, give the live state.
    fn compare(&self) {
        let live = &self.driver.shard;
        for skipped in [0, self.driver.log.len() - 1] {
            let mut replayed = super::TransactionShard::new(0);
            for record in &self.driver.log[skipped..] {
                replayed.apply(RecordContext { offset: 0, producer: None }, record.clone());
            }
            // Markers that are written already are known to the live coordinator only.
            let of = |shard: &super::TransactionShard| {
                let transaction: Option<&Transaction> = shard.transactions.get(ID);
                transaction.map(|transaction| {
                    let mut value = transaction.value.clone();
                    value.transaction_partitions =
                        value.transaction_partitions.filter(|_| transaction.state == TransactionState::Ongoing);
                    (transaction.state, value)
                })
            };
            assert_eq!(of(&replayed), of(live));
            assert_eq!(replayed.ages, live.ages);
        }
    }

    /// Everything that is wanted gets done, and time passes: nothing stays open.
    fn finish(mut self) {
        self.compare();
        for _ in 0..3 {
            self.driver.sleep(80_000);
            self.look();
            while let Some(job) = self.jobs.pop() {
                self.carry_out(&job, false);
                self.look();
            }
        }
        if let Some(transaction) = self.driver.shard.transactions.get(ID) {
            assert!(transaction.state.is_idle(), "{transaction:?}");
        }
        for records in std::mem::take(&mut self.in_flight) {
            self.write(records);
        }
        assert!(self.partitions.values().all(|known| known.open.is_none()), "{:?}", self.partitions);
    }
}

fn step() -> impl Strategy<Value = Step> {
    let client = 0..3_usize;
    let which = any::<prop::sample::Index>().prop_map(|index| index.index(1000));
    prop_oneof![
        3 => (client.clone(), any::<bool>()).prop_map(|(client, keeps)| Step::Init { client, keeps }),
        6 => (client.clone(), 0..PARTITIONS).prop_map(|(client, partition)| Step::Add { client, partition }),
        5 => which.clone().prop_map(|which| Step::Write { which }),
        4 => (client, prop_oneof![Just(Commit), Just(Abort)], any::<bool>())
            .prop_map(|(client, result, is_lost)| Step::End { client, result, is_lost }),
        8 => (which, any::<bool>()).prop_map(|(which, twice)| Step::Effect { which, twice }),
        1 => prop_oneof![8 => 0..90_000_i64, 1 => Just(700_000_000)].prop_map(|millis| Step::Sleep { millis }),
        1 => Just(Step::Reload),
    ]
}

proptest! {
    #[test]
    fn every_transaction_ends_one_way_whoever_fails_in_between(
        server in prop_oneof![3 => Just(2_i16), 1 => Just(0)],
        first_epoch in prop_oneof![Just(0), LAST_EPOCH - 4..=LAST_EPOCH],
        steps in prop::collection::vec(step(), 1..120),
    ) {
        let mut world = World::new(server, first_epoch);
        for step in steps {
            world.step(step);
        }
        world.finish();
    }
}
