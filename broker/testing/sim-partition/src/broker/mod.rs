//! One broker: a disk that outlives it, and a process that starts, registers, serves the partition and stops.

mod aging;
mod control;
mod following;
mod healing;
mod hosting;
mod leading;
mod log;
mod tiering;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use milena_metadata::MetadataImage;
use milena_partition_core::{AlterPartition, FollowerFetch, PartitionCore};
use milena_protocol::{Timestamp, TopicPartition};
use milena_storage::disk::Crash;
use milena_storage::log_dir::{OffsetCheckpoint, PartitionDirKind};
use milena_storage::{Descriptors, Log, LogDir, SimDisk, SyncHandle};
use rand::Rng;

use crate::contents::Contents;
use crate::controller::TOPIC;
use crate::messages::{Address, Envelope, Message};
use crate::world::{Event, World};
pub(crate) use healing::Source;
use leading::Append;
use tiering::Upload;

const TICK_MS_MAX: i64 = 8;
const SEGMENT_BYTES: i32 = 8_000;

/// How a process ended, the worst last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stop {
    /// Logs closed, marker written.
    Clean,
    /// `kill -9`: all that was written stays.
    Killed,
    /// The power failed: of what was not synced a part stays.
    PowerCut,
}

pub(crate) struct Broker {
    pub(crate) id: i32,
    disk: SimDisk,
    /// What its log holds; after a power cut what it held, until it is opened again.
    pub(crate) contents: Contents,
    last_stop: Stop,
    /// What came before each incarnation, the first one first.
    stops: Vec<Stop>,
    pub(crate) process: Option<Process>,
    pub(crate) paused_until: Timestamp,
    /// The worst way in which it stopped uncleanly, until it is in sync again.
    pub(crate) is_out_since: Option<Stop>,
    /// It may have lost committed records, and the controller does not know yet.
    pub(crate) has_lost_records: bool,
}

pub(crate) struct Process {
    pub(crate) id: i32,
    pub(crate) incarnation: u128,
    dir: LogDir,
    pub(crate) log: Log,
    pub(crate) core: PartitionCore,
    /// Whether it has a replica, as far as it knows. If not, `log` and `core` are those of the last one.
    is_replica: bool,
    pub(crate) image: Arc<MetadataImage>,
    /// -1 until the controller has registered this incarnation.
    pub(crate) broker_epoch: i64,
    previous_broker_epoch: i64,
    control_connection: u64,
    control_sent: Timestamp,
    /// When the controller last answered on this connection.
    control_heard: Timestamp,
    change: Option<(AlterPartition, Timestamp)>,
    fetch_connection: u64,
    fetch: Option<(FollowerFetch, Timestamp)>,
    sync: Option<SyncHandle>,
    upload: Option<Upload>,
    /// Appends that have not been answered.
    pub(crate) appends: BTreeMap<u64, Append>,
    next_append: u64,
    wants_shut_down: bool,
    may_stop: bool,
    /// What a planted bug takes for flushed.
    overstated_flushed: i64,
    forgets_epoch: bool,
}

fn topic_partition() -> TopicPartition {
    TopicPartition::new(TOPIC, 0)
}

impl Broker {
    pub(crate) fn new(id: i32, seed: u64) -> Broker {
        Broker {
            id,
            disk: SimDisk::new(seed),
            contents: Contents::default(),
            last_stop: Stop::Clean,
            process: None,
            stops: Vec::new(),
            paused_until: 0,
            is_out_since: None,
            has_lost_records: false,
        }
    }

    /// The present incarnation, or the last one.
    pub(crate) fn incarnation(&self) -> u128 {
        self.stops.len() as u128
    }

    /// How the broker had stopped before an incarnation began.
    pub(crate) fn stop_before(&self, incarnation: u128) -> Option<Stop> {
        self.stops.get((incarnation as usize).checked_sub(1)?).copied()
    }

    pub(crate) fn is_incarnation(&self, incarnation: u128) -> bool {
        self.process.as_ref().is_some_and(|process| process.incarnation == incarnation)
    }

    /// Opens the log dir as `startup` does. An error means that the broker refuses its own disk.
    pub(crate) fn start(&mut self, world: &mut World) -> Result<(), String> {
        if self.process.is_some() {
            return Ok(());
        }
        self.stops.push(self.last_stop);
        let text = |error: &dyn std::error::Error| format!("broker {} does not start: {error}", self.id);
        let disk = Arc::new(self.disk.clone());
        let dir = LogDir::open(disk, Descriptors::new(10, 10_000), Path::new("/data")).map_err(|error| text(&error))?;
        dir.begin().map_err(|error| text(&error))?;
        let high_watermark = dir.checkpointed(OffsetCheckpoint::HighWatermark, &topic_partition()).unwrap_or(0);
        let has_log =
            dir.partitions().map_err(|error| text(&error))?.iter().any(|it| it.kind == PartitionDirKind::Current);
        let load = hosting::load_log(world);
        let opened = if has_log { dir.load_one(load) } else { dir.create_one(load) };
        let (log, _) = opened.map_err(|error| text(&error))?;
        let found = self.contents.read_again(&log.reader())?;
        if self.last_stop != Stop::PowerCut && found.end() != self.contents.end() {
            return Err(format!("broker {} lost records without a power cut", self.id));
        }
        self.contents = found;
        let (log, core) = hosting::begin(self.id, log, if has_log { high_watermark } else { 0 }, world);
        let incarnation = self.incarnation();
        let process = self.process.insert(Process {
            id: self.id,
            incarnation,
            previous_broker_epoch: dir.previous_broker_epoch().unwrap_or(-1),
            dir,
            log,
            core,
            is_replica: true,
            image: Arc::new(MetadataImage::empty()),
            broker_epoch: -1,
            control_connection: 0,
            control_sent: Timestamp::MIN / 2,
            control_heard: world.now,
            change: None,
            fetch_connection: 0,
            fetch: None,
            sync: None,
            upload: None,
            appends: BTreeMap::new(),
            next_append: 0,
            wants_shut_down: false,
            may_stop: false,
            overstated_flushed: 0,
            forgets_epoch: false,
        });
        if !has_log {
            // They may list the log that was there before.
            process.write_checkpoints();
        }
        world.soon(TICK_MS_MAX, Event::BrokerTicks { broker: self.id, incarnation });
        Ok(())
    }

    /// Ends the process at once.
    pub(crate) fn crash(&mut self, stop: Stop, world: &mut World) {
        if self.process.is_none() {
            return;
        }
        self.disk.crash(if stop == Stop::PowerCut { Crash::Power(world.random.random()) } else { Crash::Process });
        self.process = None;
        self.last_stop = stop;
        world.network.reset(Address::Broker(self.id));
    }

    /// Begins a controlled shutdown.
    pub(crate) fn ask_to_stop(&mut self) {
        if let Some(process) = &mut self.process {
            process.wants_shut_down = true;
        }
    }

    pub(crate) fn on_tick(&mut self, incarnation: u128, world: &mut World) {
        let Some(process) = &mut self.process else { return };
        if process.may_stop {
            process.close(world.now);
            let stopped = self.process.take().expect("it was there");
            stopped.dir.close(stopped.broker_epoch).expect("the disk is sound");
            self.last_stop = Stop::Clean;
            world.network.reset(Address::Broker(self.id));
            world.soon(world.profile.absence_ms_max, Event::BrokerStarts(self.id));
            return;
        }
        process.on_tick(world);
        if world.profile.ages && process.is_replica && world.random.random_ratio(1, 10) {
            process.age(&mut self.contents, world);
        }
        if world.profile.is_tiered && process.is_replica {
            process.keep_tier(world);
        }
        let delay = world.random.random_range(1..=TICK_MS_MAX);
        world.after(delay, Event::BrokerTicks { broker: self.id, incarnation });
    }

    pub(crate) fn on_sync_end(&mut self, world: &mut World) {
        if let Some(process) = &mut self.process {
            process.on_sync_end(world);
        }
    }

    pub(crate) fn on_acknowledge(&mut self, append: u64, world: &mut World) {
        if let Some(process) = &mut self.process {
            process.go_on(append, world);
        }
    }

    pub(crate) fn on_message(&mut self, envelope: Envelope, world: &mut World) {
        let Some(process) = &mut self.process else { return world.network.refuse(&envelope) };
        let contents = &mut self.contents;
        let Envelope { from, connection, message, .. } = envelope;
        match message {
            Message::Registered { incarnation, broker_epoch } => {
                process.on_registered(incarnation, broker_epoch, world.now);
            }
            Message::HeartbeatAnswer { broker_epoch, should_shut_down } => {
                process.control_heard = world.now;
                process.may_stop |= should_shut_down && broker_epoch == process.broker_epoch;
            }
            Message::Metadata(image) => process.on_metadata(&image.0, contents, world),
            Message::AlterPartitionAnswer { change, outcome } => {
                process.on_alter_partition_answer(connection, &change, &outcome, world);
            }
            Message::Fetch { fetch, high_watermark } => {
                process.on_fetch(from, connection, &fetch, high_watermark, world);
            }
            Message::FetchOutcome { fetch, answer, records } if process.takes_answer(connection, &fetch) => {
                // A refusal ends when newer metadata arrives here or there.
                let Ok(answer) = answer else { return };
                process.on_fetch_response(&fetch, answer, records, contents, world);
            }
            Message::RowAhead { fetch, answer, records } if connection == process.fetch_connection => {
                process.on_fetch_response(&fetch, answer, records, contents, world);
            }
            Message::Produce { batch, acks, records } => {
                process.on_produce(from, connection, batch, acks, &records.0, contents, world);
            }
            Message::Read { leader_epoch, offset, last_fetched_epoch } => {
                process.on_read(from, connection, leader_epoch, offset, last_fetched_epoch, world);
            }
            Message::DeleteRecords => process.on_delete_records(world),
            Message::Register { .. }
            | Message::Heartbeat { .. }
            | Message::AlterPartition { .. }
            | Message::ReportLog { .. }
            | Message::ChangeTier(_)
            | Message::FetchOutcome { .. }
            | Message::RowAhead { .. }
            | Message::ProduceAnswer { .. }
            | Message::ReadAnswer { .. } => {}
        }
    }
}
