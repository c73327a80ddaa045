//! One run: the loop over events, with every invariant checked after each.

use milena_metadata::PartitionRegistration;
use milena_partition_core::PartitionCore;
use milena_protocol::LeaderEpoch;
use rand::Rng;

use crate::broker::{Broker, Stop};
use crate::clients::{Consumer, Producer};
use crate::controller::{Controller, TOPIC};
use crate::faults;
use crate::invariants::{Invariants, Violation};
use crate::messages::{Address, Message};
use crate::planted::Planted;
use crate::profile::Profile;
use crate::scrubs;
use crate::trace::Trace;
use crate::world::{BROKERS, Event, World};

const PRODUCERS: usize = 3;
/// After this time without trouble the partition must be whole.
const CONVERGES_WITHIN_MS: i64 = 5_000;

/// A run that ended well.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Its configuration.
    pub profile: Profile,
    /// Events that happened.
    pub steps: u64,
    /// Records that were committed.
    pub committed: usize,
    /// Leader epochs that there were.
    pub leader_epochs: i32,
    /// Damaged segments that have healed.
    pub healings: u32,
}

/// A run in which an invariant did not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Its configuration.
    pub profile: Profile,
    /// The event after which it did not.
    pub step: u64,
    /// Which invariant: the name of its file.
    pub invariant: &'static str,
    /// What was found.
    pub violation: String,
}

struct Simulation {
    world: World,
    controller: Controller,
    brokers: Vec<Broker>,
    producers: Vec<Producer>,
    consumer: Consumer,
    invariants: Invariants,
    heals_at: i64,
    steps: u64,
}

/// Runs the simulation of a seed to its end.
///
/// # Errors
/// [`Failure`] as soon as an invariant does not hold.
pub fn run(seed: u64, planted: Option<Planted>) -> Result<Outcome, Box<Failure>> {
    Simulation::new(seed, planted, Trace::default()).run()
}

/// Runs it with a line for each event.
pub fn trace(seed: u64, planted: Option<Planted>) -> (String, Result<Outcome, Box<Failure>>) {
    let mut simulation = Simulation::new(seed, planted, Trace::with_lines());
    let result = simulation.run();
    (simulation.world.trace.into_text(), result)
}

impl Simulation {
    fn new(seed: u64, planted: Option<Planted>, trace: Trace) -> Simulation {
        let mut world = World::new(seed, planted, trace);
        let brokers: Vec<Broker> = (1..=BROKERS as i32).map(|id| Broker::new(id, world.random.random())).collect();
        for broker in &brokers {
            world.after(0, Event::BrokerStarts(broker.id));
        }
        world.after(0, Event::ControllerTicks);
        Simulation {
            world,
            controller: Controller::new(),
            brokers,
            producers: (0..PRODUCERS).map(Producer::new).collect(),
            consumer: Consumer::new(),
            invariants: Invariants::default(),
            heals_at: i64::MAX,
            steps: 0,
        }
    }

    fn run(&mut self) -> Result<Outcome, Box<Failure>> {
        let profile = self.world.profile;
        match self.run_to_the_end() {
            Ok(()) => Ok(Outcome {
                profile,
                steps: self.steps,
                committed: self.world.history.committed.len(),
                leader_epochs: self.controller.partition().map_or(0, |partition| partition.leader_epoch),
                healings: self.world.history.healings,
            }),
            Err(Violation { invariant, text }) => {
                Err(Box::new(Failure { profile, step: self.steps, invariant, violation: text }))
            }
        }
    }

    fn run_to_the_end(&mut self) -> Result<(), Violation> {
        loop {
            let (number, event) = self.world.next().expect("the controller always ticks");
            if let Some(until) = self.stands_still_until(&event) {
                self.world.postpone(until, number, event);
                continue;
            }
            self.steps += 1;
            self.world.note(format_args!("{event:?}"));
            self.happen(event)?;
            self.invariants.check(&mut self.world, &mut self.controller, &mut self.brokers)?;
            if self.controller.partition().is_none() {
                self.begin_when_ready();
            } else if self.world.now >= self.heals_at {
                if self.is_whole() {
                    return Ok(());
                }
                if self.world.now > self.heals_at + CONVERGES_WITHIN_MS {
                    return Err(Violation { invariant: "converges", text: self.describe() });
                }
            }
        }
    }

    /// Creates the topic once all brokers serve, and lets the trouble begin.
    fn begin_when_ready(&mut self) {
        if !(1..=BROKERS as i32).all(|id| self.controller.image.brokers.is_active(id)) {
            return;
        }
        self.controller.create_topic(&self.world.profile);
        self.controller.tell(&mut self.world);
        self.heals_at = self.world.now + self.world.profile.trouble_ms;
        for index in 0..PRODUCERS {
            self.world.soon(20, Event::ProducerTicks(index));
        }
        self.world.soon(20, Event::ConsumerTicks);
        self.world.soon(self.world.profile.fault_every_ms * 2, Event::Fault);
    }

    fn stands_still_until(&self, event: &Event) -> Option<i64> {
        let id = match event {
            Event::Arrives(envelope) => match envelope.to {
                Address::Broker(id) => id,
                _ => return None,
            },
            Event::BrokerTicks { broker, .. } | Event::SyncEnds { broker, .. } | Event::Acknowledges { broker, .. } => {
                *broker
            }
            _ => return None,
        };
        let paused_until = self.broker(id).paused_until;
        (paused_until > self.world.now).then_some(paused_until)
    }

    fn broker(&self, id: i32) -> &Broker {
        &self.brokers[id as usize - 1]
    }

    fn broker_mut(&mut self, id: i32) -> (&mut Broker, &mut World) {
        (&mut self.brokers[id as usize - 1], &mut self.world)
    }

    fn happen(&mut self, event: Event) -> Result<(), Violation> {
        match event {
            Event::Arrives(envelope) => {
                let Some(envelope) = self.world.network.arrive(envelope) else { return Ok(()) };
                match envelope.to {
                    Address::Controller => self.controller.on_message(&envelope, &mut self.world),
                    Address::Broker(id) => {
                        let (broker, world) = self.broker_mut(id);
                        broker.on_message(envelope, world);
                    }
                    Address::Producer(index) => {
                        if let Message::ProduceAnswer { batch, outcome } = envelope.message {
                            let leader = self.leader_according_to_somebody().map(|(leader, _)| leader);
                            let producer = &mut self.producers[index];
                            producer.on_response(envelope.connection, batch, &outcome, leader, &mut self.world);
                        }
                    }
                    Address::Consumer => {
                        if let Message::ReadAnswer { outcome } = envelope.message {
                            self.consumer.on_response(envelope.connection, &outcome, &mut self.world);
                        }
                    }
                }
            }
            Event::BrokerStarts(id) => {
                let (broker, world) = self.broker_mut(id);
                broker.start(world).map_err(|text| Violation { invariant: "starts", text })?;
            }
            Event::BrokerTicks { broker, incarnation } => {
                let (broker, world) = self.broker_mut(broker);
                if broker.is_incarnation(incarnation) {
                    broker.on_tick(incarnation, world);
                }
            }
            Event::SyncEnds { broker, incarnation } => {
                let (broker, world) = self.broker_mut(broker);
                if broker.is_incarnation(incarnation) {
                    broker.on_sync_end(world);
                }
            }
            Event::Acknowledges { broker, incarnation, append } => {
                let (broker, world) = self.broker_mut(broker);
                if broker.is_incarnation(incarnation) {
                    broker.on_acknowledge(append, world);
                }
            }
            Event::ControllerTicks => self.controller.on_tick(&mut self.world),
            Event::ProducerTicks(index) => {
                let leader = self.leader_according_to_somebody().map(|(leader, _)| leader);
                self.producers[index].on_tick(leader, &mut self.world);
            }
            Event::ConsumerTicks => {
                let leader = self.leader_according_to_somebody();
                self.consumer.on_tick(leader, &mut self.world);
            }
            Event::Fault => {
                if let Some(partition) = self.controller.partition().filter(|_| self.world.profile.scrubs) {
                    scrubs::happen(&mut self.brokers, partition, &mut self.world)
                        .map_err(|text| Violation { invariant: "scrubs", text })?;
                }
                self.trouble();
            }
            Event::DeletesRecords => faults::delete_records(&self.controller, &mut self.world),
            Event::Killed(id) => faults::stop(&mut self.brokers, id as usize - 1, Stop::Killed, &mut self.world),
            Event::Reassigns(replicas) => self.controller.reassign(Some(replicas), &mut self.world),
            Event::Heals => faults::heal(&mut self.world),
            Event::StoreCompletes(object, bytes) => self.world.store.apply(object, bytes),
        }
        Ok(())
    }

    fn trouble(&mut self) {
        if self.world.now < self.heals_at {
            self.world.trouble_the_store();
            faults::happen(&mut self.brokers, &mut self.controller, &mut self.world);
            let delay_ms_max =
                if self.world.random.random_bool(0.3) { 20 } else { self.world.profile.fault_every_ms * 2 };
            let delay = self.world.random.random_range(0..=delay_ms_max);
            self.world.after(delay.min(self.heals_at - self.world.now), Event::Fault);
            return;
        }
        faults::heal(&mut self.world);
        self.world.store.heal();
        (self.world.profile.lost_one_in, self.world.profile.slow_one_in) = (0, 0);
        self.producers.iter_mut().for_each(|producer| producer.is_done = true);
    }

    /// What a client learns that asks any broker for metadata.
    fn leader_according_to_somebody(&mut self) -> Option<(i32, LeaderEpoch)> {
        let index = self.world.random.random_range(0..self.brokers.len());
        let process = self.brokers[index].process.as_ref()?;
        let partition = process.image.topics.partition(TOPIC, 0)?;
        partition.has_leader().then_some((partition.leader, partition.leader_epoch))
    }

    /// Everybody is in sync and has everything, and every producer has its answers.
    fn is_whole(&self) -> bool {
        let Some(partition) = self.controller.partition() else { return false };
        let PartitionRegistration { isr, leader, replicas, .. } = partition;
        let ends: Vec<_> = self
            .brokers
            .iter()
            .filter(|broker| replicas.contains(&broker.id))
            .filter_map(|broker| broker.process.as_ref())
            .map(|process| (process.core.log().log_end_offset, process.core.published().high_watermark))
            .collect();
        let is_settled =
            self.producers.iter().all(|producer| producer.is_done && producer.has_everything_acknowledged());
        *leader > 0
            && !partition.is_reassigning()
            && isr.len() == replicas.len()
            && is_settled
            && ends.len() == replicas.len()
            && ends.iter().all(|(end, high_watermark)| (end, high_watermark) == (&ends[0].0, &ends[0].0))
    }

    fn describe(&self) -> String {
        let cores = self.brokers.iter().map(|broker| {
            let core = broker.process.as_ref().map(|process| &process.core);
            let (log, published) = (core.map(PartitionCore::log), core.map(PartitionCore::published));
            format!("\n  broker {}: {log:?} {published:?}", broker.id)
        });
        let cores: String = cores.collect();
        format!("after {CONVERGES_WITHIN_MS} ms without trouble: {:?}{cores}", self.controller.partition())
    }
}
