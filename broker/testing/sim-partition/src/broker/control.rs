//! A broker and its controller: registration, heartbeats, metadata, changes of the in-sync set; and the regular work.

use std::sync::Arc;

use milena_metadata::MetadataImage;
use milena_metadata::log_report::{LogReport, Trust};
use milena_partition_core::{AlterPartition, AlterPartitionOutcome, Standing, log_tail};
use milena_protocol::Timestamp;
use rand::Rng;

use super::Process;
use crate::contents::Contents;
use crate::controller::TOPIC;
use crate::messages::{Address, Message};
use crate::planted::Planted;
use crate::world::World;

const REQUEST_TIMEOUT_MS: i64 = 80;
const HEARTBEAT_MS: i64 = 20;

impl Process {
    pub(super) fn on_tick(&mut self, world: &mut World) {
        if self.broker_epoch < 0 {
            if world.now - self.control_sent > HEARTBEAT_MS {
                let previous_broker_epoch =
                    if world.has(Planted::ForgetCleanStop) { -1 } else { self.previous_broker_epoch };
                let register = Message::Register { incarnation: self.incarnation, previous_broker_epoch };
                self.control_connection = world.next_connection();
                self.ask_controller(register, world);
                self.control_sent = world.now;
            }
            return;
        }
        if world.now - self.control_heard > REQUEST_TIMEOUT_MS {
            (self.control_connection, self.control_heard) = (world.next_connection(), world.now);
        }
        if world.now - self.control_sent > HEARTBEAT_MS {
            let heartbeat = Message::Heartbeat {
                broker_epoch: self.broker_epoch,
                metadata_offset: self.image.offset,
                wants_shut_down: self.wants_shut_down,
            };
            self.ask_controller(heartbeat, world);
            if let Some(report) = self.log_report() {
                self.ask_controller(Message::ReportLog { broker_epoch: self.broker_epoch, report }, world);
            }
            self.control_sent = world.now;
        }
        if let Some((change, _)) = self.change.take_if(|(_, sent)| world.now - *sent > REQUEST_TIMEOUT_MS) {
            self.control_connection = world.next_connection();
            let unknown = AlterPartitionOutcome::Unknown;
            self.run(world, |core, _, context| ((), core.on_alter_partition(&change, &unknown, context)));
        }
        self.run(world, |core, _, context| ((), core.on_tick(context)));
        self.fetch_if_idle(world);
        match world.random.random_range(0..40) {
            _ if !self.is_replica => {}
            0 | 1 => self.write_checkpoints(),
            2 => self.begin_sync(world),
            _ => {}
        }
    }

    /// The report for an election, while the partition has no leader.
    fn log_report(&self) -> Option<LogReport> {
        let topic = self.image.topics.by_name(TOPIC)?;
        let partition = topic.partitions.get(&0).filter(|partition| self.is_replica && !partition.has_leader())?;
        let tail = log_tail(&self.log.reader());
        Some(LogReport {
            topic_id: topic.id,
            partition_id: 0,
            leader_epoch: partition.leader_epoch,
            loss: None,
            tail,
            trust: Trust::Intact,
        })
    }

    pub(super) fn ask_controller(&self, message: Message, world: &mut World) {
        world.send(Address::Broker(self.id), Address::Controller, self.control_connection, message);
    }

    pub(super) fn on_registered(&mut self, incarnation: u128, broker_epoch: Option<i64>, now: Timestamp) {
        self.control_heard = now;
        if let Some(broker_epoch) = broker_epoch.filter(|_| incarnation == self.incarnation && self.broker_epoch < 0) {
            self.broker_epoch = broker_epoch;
        }
    }

    /// Metadata older than this broker's own registration speaks of an earlier incarnation.
    pub(super) fn on_metadata(&mut self, image: &Arc<MetadataImage>, contents: &mut Contents, world: &mut World) {
        if self.broker_epoch < 0 || image.offset < self.broker_epoch.max(self.image.offset + 1) {
            return;
        }
        self.image = Arc::clone(image);
        let Some(partition) = image.topics.partition(TOPIC, 0) else { return };
        if !self.host(partition, contents, world) {
            return;
        }
        let epoch_before = self.core.published().leader_epoch;
        self.run(world, |core, _, context| ((), core.on_metadata(partition, context)));
        let published = self.core.published();
        if published.leader_epoch != epoch_before {
            self.forgets_epoch &= published.standing != Standing::Led;
            self.fetch = None;
            self.fetch_connection = world.next_connection();
            let follows = matches!(published.standing, Standing::Followed { leader } if leader >= 0);
            if follows && world.has(Planted::TruncateToHighWatermark) {
                self.truncate(published.high_watermark, contents, world);
            }
        }
        self.fetch_if_idle(world);
    }

    pub(super) fn on_alter_partition_answer(
        &mut self,
        connection: u64,
        change: &AlterPartition,
        outcome: &AlterPartitionOutcome,
        world: &mut World,
    ) {
        if connection != self.control_connection || self.change.as_ref().is_none_or(|(sent, _)| sent != change) {
            return;
        }
        self.change = None;
        self.run(world, |core, _, context| ((), core.on_alter_partition(change, outcome, context)));
    }
}
