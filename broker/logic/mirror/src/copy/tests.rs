//! A copy between two logs in memory. The source responds as Kafka does.

mod ending;
mod evidence;
mod gaps;
mod history;
mod losses;
mod requests;

use std::ops::Range;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use milena_metadata::mirror::{Finding, MirrorState, MirroredPartition, Reached};
use milena_protocol::Offset;
use milena_protocol::record_batch::{BatchHeader, recompute_crc, set_leader_epoch};
use milena_protocol::records::BatchBuilder;
use uuid::Uuid;

use super::batches::{Batch, walk};
use super::{
    CleanupConfig, CopyMetadata, Listing, LocalLog, LogOperation, MetadataNeed, Notice, Now, PartitionCopy, Quarantine,
    Route, SourceRequest, SourceResponse,
};
use crate::api::Progress;
use crate::gap::{self, Evidence};

const SOURCE_ID: Uuid = Uuid::from_u128(7);
const START_MS: i64 = 1_000_000;
const STEP_MS: i64 = 100;
const REFRESH_MS: i64 = 30_000;
const DAY_MS: i64 = 86_400_000;

/// Without a value, the topic is not compacted.
fn cleanup(retention_ms: Option<i64>) -> CleanupConfig {
    CleanupConfig { is_compacted: retention_ms.is_some(), delete_retention_ms: retention_ms.unwrap_or(DAY_MS) }
}

/// A batch of the offsets `first..end`, with records at those that `keeps` accepts. Their values begin with `value`.
fn sparse(first: Offset, end: Offset, epoch: i32, value: &str, keeps: impl Fn(Offset) -> bool) -> Bytes {
    let mut builder = BatchBuilder::new().base_offset(first).leader_epoch(epoch);
    for offset in (first..end).filter(|offset| keeps(*offset)) {
        let value = format!("{value}{offset}");
        builder.append_with_offset_delta((offset - first) as i32, START_MS - 500, None, Some(value.as_bytes()), []);
    }
    let mut batch = builder.build().unwrap();
    let header = BatchHeader::parse(&batch).unwrap();
    BatchHeader { last_offset_delta: (end - first - 1) as i32, ..header }.write(&mut batch);
    recompute_crc(&mut batch);
    batch.freeze()
}

fn batch(first: Offset, end: Offset, epoch: i32) -> Bytes {
    sparse(first, end, epoch, "a", |_| true)
}

/// A response from a log that starts at offset 0.
fn fetched(records: Bytes, end: Offset) -> SourceResponse {
    SourceResponse::Records { records, start: 0, end, lost: 0..0, evidence: Evidence::Inconclusive }
}

fn end_of(batch: &[u8]) -> Offset {
    walk(batch).unwrap()[0].end()
}

#[derive(Debug, Clone, Default, PartialEq)]
struct Log {
    start: Offset,
    end: Offset,
    batches: Vec<Bytes>,
}

impl Log {
    fn push(&mut self, batch: Bytes) {
        self.end = end_of(&batch);
        self.batches.push(batch);
    }

    fn of(batches: impl IntoIterator<Item = Bytes>) -> Self {
        let mut log = Self::default();
        for batch in batches {
            log.push(batch);
        }
        log
    }

    fn delete_up_to(&mut self, start: Offset) {
        self.start = start;
        self.batches.retain(|batch| end_of(batch) > start);
    }
}

struct World {
    copy: PartitionCopy,
    metadata: CopyMetadata,
    elapsed_ms: i64,
    ours: Log,
    /// Holds our high watermark.
    committed_max: Offset,
    has_open_transaction: bool,
    /// Whether our controller responds to the report of a loss.
    records_losses: bool,
    source: Log,
    /// The source cluster has declared the records at these offsets lost.
    lost: Range<Offset>,
    route: Route,
    /// `None` while the source does not describe its configs.
    cleanup: Option<CleanupConfig>,
    /// Where the source's earlier epochs end.
    epoch_ends: Vec<(i32, Offset)>,
    /// The high watermark of a leader that does not know the true one yet.
    lower_end: Option<Offset>,
    /// The source's log end offset, if it tells that.
    log_end: Option<Offset>,
    /// The source returns no records below this offset, because its remote storage is slow.
    slow_end: Offset,
    /// The source's local log start offset, if it tells that.
    local_start: Option<Offset>,
    /// Replaces the Metadata of the source's three brokers. A missing one does not respond.
    listings: Option<Vec<Listing>>,
    /// Replaces the responses to Fetch and ListOffsets.
    response: Option<SourceResponse>,
    findings: Vec<Finding>,
    notices: Vec<Notice>,
}

impl World {
    fn new(source: Log) -> Self {
        let stored = MirroredPartition { reached: Some(Reached { offset: 0, at_ms: START_MS }), ..Default::default() };
        let state = MirrorState::Mirroring;
        let quarantine = Quarantine::Recorded { start: 0, end: 0 };
        let metadata = CopyMetadata {
            leader_epoch: 0,
            state,
            source_topic_id: SOURCE_ID,
            stored,
            cleanup: cleanup(None),
            quarantine,
        };
        Self {
            copy: PartitionCopy::new(metadata, LocalLog::default()),
            metadata,
            elapsed_ms: 0,
            ours: Log::default(),
            committed_max: Offset::MAX,
            has_open_transaction: false,
            records_losses: true,
            source,
            lost: 0..0,
            route: Route { topic_id: SOURCE_ID, leader: 1, leader_epoch: 3 },
            cleanup: Some(cleanup(None)),
            epoch_ends: Vec::new(),
            lower_end: None,
            log_end: None,
            slow_end: 0,
            local_start: Some(0),
            listings: None,
            response: None,
            findings: Vec::new(),
            notices: Vec::new(),
        }
    }

    /// A copy that has the offsets 0 to 19 of the source's epoch 3, in two batches.
    fn caught_up() -> Self {
        let mut world = Self::new(Log::of([batch(0, 10, 3), batch(10, 20, 3)]));
        world.run(1_000);
        assert_eq!((world.ours.end, world.progress().lag_records), (20, Some(0)));
        world
    }

    fn now(&self) -> Now {
        Now { steady_ms: self.elapsed_ms, wall_ms: START_MS + self.elapsed_ms }
    }

    fn local(&self) -> LocalLog {
        let (Log { start, end, .. }, has_open_transaction) = (&self.ours, self.has_open_transaction);
        LocalLog { start: *start, end: *end, high_watermark: self.committed_max.min(*end), has_open_transaction }
    }

    fn progress(&self) -> Progress {
        self.copy.progress(self.local(), self.now())
    }

    fn change(&mut self, change: impl FnOnce(&mut CopyMetadata)) {
        change(&mut self.metadata);
        self.copy.on_metadata(self.metadata);
    }

    /// Changes the configs in both clusters.
    fn compact(&mut self, retention_ms: Option<i64>) {
        self.cleanup = Some(cleanup(retention_ms));
        self.change(|metadata| metadata.cleanup = cleanup(retention_ms));
    }

    fn set(&mut self, state: MirrorState) {
        self.change(|metadata| metadata.state = state);
    }

    /// Another broker of ours leads, and knows only the log and the metadata.
    fn elect_here(&mut self) {
        self.metadata.leader_epoch += 1;
        self.copy = PartitionCopy::new(self.metadata, self.local());
    }

    /// The source elects a leader whose log has the present epoch up to `end`.
    fn elect_there(&mut self, end: Offset) {
        self.source.batches.retain(|batch| end_of(batch) <= end);
        self.source.end = end;
        self.epoch_ends.push((self.route.leader_epoch, end));
        self.route = Route { leader: 2, leader_epoch: self.route.leader_epoch + 1, ..self.route };
    }

    fn run(&mut self, time_ms: i64) {
        for _ in 0..time_ms / STEP_MS {
            self.elapsed_ms += STEP_MS;
            self.list();
            if let Some(request) = self.copy.next_request(self.local(), self.now()) {
                let response = self.serve(&request);
                self.take(&request, response);
            }
            self.look();
        }
    }

    fn list(&mut self) {
        if self.copy.needs_cleanup(REFRESH_MS, self.now()) {
            let reading = self.cleanup.map(|it| (Some(it.is_compacted), Some(it.delete_retention_ms)));
            self.copy.on_cleanup(reading.ok_or_else(|| "no right".to_owned()), self.now());
        }
        let listings = self.listings.clone().unwrap_or_else(|| vec![Listing::Found(self.route); 3]);
        match self.copy.metadata_need(self.now()) {
            Some(MetadataNeed::AnyBroker) => self.copy.on_listings(&listings[..1], false, self.now()),
            Some(MetadataNeed::AllBrokers) => self.copy.on_listings(&listings, listings.len() == 3, self.now()),
            Some(MetadataNeed::Nothing) | None => {}
        }
    }

    fn serve(&self, request: &SourceRequest) -> SourceResponse {
        let (start, end) = (self.source.start, self.lower_end.unwrap_or(self.source.end));
        if let Some(response) = &self.response {
            return response.clone();
        }
        if request.route != self.route {
            return SourceResponse::Refused(ResponseError::NotLeaderOrFollower.code());
        }
        let Some(fetch) = request.fetch else {
            let refusal = SourceResponse::Refused(ResponseError::OffsetNotAvailable.code());
            return if self.lower_end.is_some() {
                refusal
            } else {
                SourceResponse::Bounds { start, end, log_end: self.log_end }
            };
        };
        let ends_early = |(epoch, end): &&(i32, Offset)| *epoch == fetch.last_fetched_epoch && *end < fetch.offset;
        if let Some((_, end)) = self.epoch_ends.iter().find(ends_early).filter(|_| fetch.offset >= start) {
            return SourceResponse::Diverging(*end);
        }
        if !(start..=self.source.end).contains(&fetch.offset) {
            return SourceResponse::Refused(ResponseError::OffsetOutOfRange.code());
        }
        let served = self.source.batches.iter().filter(|batch| end_of(batch) > fetch.offset && end_of(batch) <= end);
        let count = if fetch.offset < self.slow_end { 0 } else { 2 };
        let records: Bytes = served.take(count).flat_map(|batch| batch.iter().copied()).collect();
        let evidence = if fetch.is_probe && records.is_empty() {
            gap::evidence(&[(fetch.offset, self.local_start)])[0]
        } else {
            Evidence::Inconclusive
        };
        SourceResponse::Records { records, start, end, lost: self.lost.clone(), evidence }
    }

    fn take(&mut self, request: &SourceRequest, response: SourceResponse) {
        let (local, now, last_batch) = (self.local(), self.now(), self.ours.batches.last().cloned());
        let Some(append) = self.copy.on_response(request, response, last_batch.as_deref(), local, now) else { return };
        if append.moves_log {
            assert!(self.ours.batches.is_empty());
            (self.ours.start, self.ours.end) = (append.at, append.at);
        }
        assert_eq!(append.at, self.ours.end);

        let mut position = 0;
        for batch in walk(&append.records).unwrap() {
            let mut bytes = append.records[position..position + batch.size()].to_vec();
            if matches!(batch, Batch::New(_)) {
                set_leader_epoch(&mut bytes, self.metadata.leader_epoch);
            }
            position += batch.size();
            self.ours.push(bytes.into());
        }
        self.copy.on_appended(&append, Ok(self.ours.end), now);
    }

    /// Does the chores, and plays the controller.
    fn look(&mut self) {
        let now = self.now();
        match self.copy.next_log_operation(self.local(), now) {
            None => {}
            Some(LogOperation::FollowStart(start)) => self.ours.delete_up_to(start),
            Some(LogOperation::RecordLoss(_)) if !self.records_losses => {}
            Some(LogOperation::RecordLoss(Range { start, end })) => self.change(|metadata| {
                metadata.quarantine = Quarantine::Recorded { start, end };
                metadata.leader_epoch += 1;
            }),
            Some(operation) => {
                if let LogOperation::Close { filler: Some((at, batch)) } = operation {
                    assert_eq!(at, self.ours.end);
                    self.ours.push(batch.freeze());
                }
                self.copy.on_closed(self.metadata.leader_epoch, Ok(Some(self.ours.end)), now);
            }
        }
        let local = self.local();
        self.notices.extend(self.copy.notice(local, now));
        let Some(finding) = self.copy.finding(local, now) else { return };
        self.findings.push(finding);
        self.change(|metadata| match finding {
            Finding::Joined => metadata.stored.joins_at = None,
            Finding::Reached(reached, ms) => {
                (metadata.stored.reached, metadata.stored.tombstones_ms) = (Some(reached), ms);
            }
            Finding::Ended(end, _) => {
                (metadata.stored.stop_offset, metadata.leader_epoch) = (Some(end), metadata.leader_epoch + 1);
            }
        });
    }

    #[track_caller]
    fn check_copies_up_to(&mut self, end: Offset) {
        self.run(10_000);
        assert_eq!(self.copy.failure(), None);
        let progress = self.progress();
        assert_eq!((self.ours.end, progress.lag_records, progress.error), (end, Some(0), None));
    }

    /// The copy fails with these words, and our log stays as it is.
    #[track_caller]
    fn check_fails(&mut self, words: &str) {
        let before = self.ours.clone();
        self.run(20_000);
        assert!(self.copy.failure().is_some_and(|reason| reason.contains(words)), "{:?}", self.progress());
        assert_eq!((&self.ours, self.progress().lag_records), (&before, None));
    }

    /// For a minute the copy shows these words, and neither fails nor changes our log.
    #[track_caller]
    fn check_waits(&mut self, words: &str) {
        let before = self.ours.clone();
        self.run(60_000);
        let progress = self.progress();
        assert!(progress.error.as_ref().is_some_and(|error| error.contains(words)), "{progress:?}");
        assert_eq!((self.copy.failure(), &self.ours, progress.lag_records), (None, &before, None));
    }
}

#[test]
fn lag_is_unknown_until_the_source_answers_and_after_it_falls_silent() {
    let mut world = World::new(Log::default());
    assert_eq!(world.progress(), Progress::default());
    world.check_copies_up_to(0);

    world.elapsed_ms += 11_000;
    assert_eq!(world.progress(), Progress { source_end: Some(0), ..Progress::default() });
    world.response = Some(SourceResponse::Broken("no connection".to_owned()));
    world.check_waits("no connection");
}

#[test]
fn lag_counts_what_is_not_committed_here() {
    let mut world = World::caught_up();
    world.committed_max = 20;
    world.source.push(batch(20, 30, 3));
    world.run(2_000);
    let progress = world.progress();
    assert_eq!((world.ours.end, progress.end, progress.lag_records, progress.lag_ms), (30, 20, Some(10), Some(2_000)));
}

#[test]
fn quiet_time_begins_with_each_new_end() {
    let mut world = World::caught_up();
    world.run(5_000);
    assert_eq!(world.progress().quiet_ms, Some(5_900));
    world.source.push(batch(20, 30, 3));
    world.run(300);
    assert_eq!(world.progress().quiet_ms, Some(200));
}

#[test]
fn a_new_copy_begins_with_the_batch_that_holds_the_sources_start() {
    for (start, end) in [(15, 30), (20, 30), (30, 30)] {
        let mut world = World::new(Log::of([batch(0, 10, 3), batch(10, 20, 3), batch(20, 30, 3)]));
        world.source.delete_up_to(start);
        world.check_copies_up_to(end);
        assert_eq!((world.ours.start, world.ours.batches.len()), (start, world.source.batches.len()));
    }
}

#[test]
fn the_log_start_follows_an_idle_source_but_not_during_a_pause() {
    let mut world = World::caught_up();
    world.source.delete_up_to(5);
    world.run(500);
    assert_eq!(world.ours.start, 5);

    world.set(MirrorState::Paused);
    world.source.delete_up_to(20);
    world.run(5_000);
    assert_eq!((world.ours.start, world.progress().lag_records, world.copy.source_leader()), (5, None, None));
    world.set(MirrorState::Mirroring);
    world.check_copies_up_to(20);
    assert_eq!(world.ours.start, 20);
}

#[test]
fn a_start_past_our_end_fails_unless_its_batch_begins_there() {
    let with_start = |start| {
        let mut world = World::caught_up();
        world.source.push(batch(20, 30, 3));
        world.source.push(batch(30, 40, 3));
        world.source.delete_up_to(start);
        world
    };
    with_start(25).check_copies_up_to(40);
    with_start(35).check_fails("deleted the offsets 20 to 29");
    with_start(40).check_fails("deleted the offsets 20 to 39");
}

#[test]
fn an_answer_from_before_a_pause_is_dropped() {
    let mut world = World::caught_up();
    world.source.push(batch(20, 30, 3));
    let request = world.copy.next_request(world.local(), world.now()).unwrap();
    world.set(MirrorState::Paused);
    world.set(MirrorState::Mirroring);
    world.take(&request, world.serve(&request));
    assert_eq!(world.ours.end, 20);
}

#[test]
fn a_refused_append_is_shown_and_asked_for_again_after_a_pause() {
    let mut world = World::caught_up();
    world.source.push(batch(20, 30, 3));
    let (local, now) = (world.local(), world.now());
    let request = world.copy.next_request(local, now).unwrap();
    let append = world.copy.on_response(&request, world.serve(&request), None, local, now).unwrap();
    world.copy.on_appended(&append, Err("the disk is full".to_owned()), now);

    assert!(world.progress().error.unwrap().contains("the disk is full"));
    assert_eq!(world.copy.next_request(local, now), None);
    world.check_copies_up_to(30);
}

#[test]
fn nonsense_of_the_source_is_a_trouble() {
    let unordered: Bytes = [batch(30, 40, 3), batch(20, 30, 3)].concat().into();
    for records in [unordered, batch(0, 10, 3), batch(Offset::MAX - 1, Offset::MAX, 3), vec![0xff; 99].into()] {
        let mut world = World::caught_up();
        world.response = Some(fetched(records, 40));
        world.check_waits("cannot be read");
    }
}

#[test]
fn a_batch_that_is_cut_off_is_left_out() {
    let mut world = World::caught_up();
    let records = [batch(20, 30, 3), batch(30, 40, 3).slice(..70)].concat().into();
    world.response = Some(fetched(records, 40));
    world.run(STEP_MS);
    assert_eq!((world.ours.end, world.progress().lag_records), (30, Some(10)));
}
