//! The state machine with which a partition's leader copies the partition from the source.
//!
//! [`PartitionCopy::next_request`] chooses the next request to the source, and `responses` interprets each response.
//! `duties` has the operations on the local log, the reports to the controller and the progress. Every committed offset
//! holds the source's record, or the copy fails.
//!
//! Absent: truncation. A failure leaves the log as it is.
//!
//! # Divergence checks
//!
//! Every Fetch carries the source's leader epoch, so the target notices leader changes there. After an error, a pause,
//! or a leader change in either cluster, the target fetches the last copied batch again, and compares it with its own
//! copy. If compaction has changed the batch, only the remaining records are compared. Later fetches carry
//! `last_fetched_epoch`. The target follows the source's deletions of old records only after these checks pass.
//! `docs/mirroring.md` names the divergence that these checks do not detect.
//!
//! | if the source | then the copy on the target |
//! |---|---|
//! | has a different batch, a batch that spans the copy's end offset, or a diverging leader epoch | fails |
//! | reports a high watermark below the copy's end offset | checks with ListOffsets, which a newly elected source leader rejects until its high watermark is correct |
//! | has a shorter log than the copy, lacks the topic, or has another topic id | fails if this lasts 5 s and all source brokers return the same Metadata |
//! | has a log start offset above the copy's end offset | fails, unless the source's first batch begins at that end offset, or the copy is new |
//! | has a lower log start offset than an empty copy | fails, unless that log start offset dates from before a failback |
//! | has a gap in its offsets | continues, unless the copy is late |
//! | returns no records below its high watermark | waits, unless the source proves a gap |
//!
//! # Late copies
//!
//! A missed tombstone or transaction marker could keep a deleted key, or make an aborted record look committed. The
//! target therefore tracks `Reached`: the latest time up to which it has copied and committed all of the source's
//! records. If `Reached` is older than `delete.retention.ms`, the copy is *late*, and any offset gap fails the topic.
//! This rule does not apply while the target's partition is empty.
//!
//! * The target polls the source's `cleanup.policy` and `delete.retention.ms`, even while paused. Before it accepts an
//!   offset gap, it must have read these configs within the last 5 s.
//! * Compaction may have been enabled on the source only briefly. The mirror might never see that setting. So after its
//!   first catch-up, it assumes that compaction caused any new offset gap, whatever `cleanup.policy` says now.
//! * A new leader must know when the mirror last caught up, and the source's lowest `delete.retention.ms` since then.
//!   So the leader periodically stores both in the cluster metadata.
//! * When a topic is mirrored back to its old source (failback), its lag is measured from the original cutover.
//!
//! # Cutover
//!
//! In a normal cutover (`Ending`), the target leader first asks all source brokers who leads the source partition,
//! because one broker's metadata may be stale. It copies until no transaction is open and both logs have the same end
//! offset, according to ListOffsets. If the source's log ends with an offset gap, the target leader appends an empty
//! batch to reach the same end offset. The source may have acknowledged `acks=1` records above its high watermark, so
//! the target also waits until those are committed. To see them, it sends ListOffsets with Kafka's debugging replica id
//! (-2). If that request fails, it does not wait.
//!
//! With `--stop --force`, the target leader aborts open transactions instead of waiting. Every cutover ends when the
//! leader has committed its whole log, and reports its end offset (the *stop offset*) to the controller.
//!
//! After the cutover, the target checks every 3 s whether producers still write to the source.

pub mod batches;
mod cleanup_history;
mod duties;
mod invariants;
mod lag;
mod losses;
mod responses;
mod routing;
mod session;
#[cfg(test)]
mod tests;

use std::ops::Range;

use milena_metadata::mirror::{MirrorState, MirroredPartition, Reached};
use milena_protocol::types::NO_LEADER_EPOCH;
use milena_protocol::{LeaderEpoch, Offset, Timestamp};
use uuid::Uuid;

pub(crate) use batches::empty_batch;
pub use cleanup_history::CleanupConfig;
pub use duties::{LogOperation, Notice};
pub use losses::Quarantine;
pub use responses::{Append, SourceResponse};
pub use routing::{Listing, Listings, MetadataNeed, Route};
pub use session::{Limits, PartitionRequest, Session};

use crate::api::Transaction;
use crate::gap::Evidence;
use cleanup_history::CleanupHistory;
use lag::Lag;
use routing::{Routing, Verdict};

/// The backoff after the first failure. It doubles with each further failure.
const BACKOFF_MIN_MS: i64 = 50;
/// The maximum backoff, and the interval between requests after the stop.
const BACKOFF_MAX_MS: i64 = 3_000;

/// Both clocks of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// The monotonic clock.
    pub steady_ms: i64,
    /// The wall clock, which is comparable between nodes.
    pub wall_ms: Timestamp,
}

/// The partition's state in this cluster's metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyMetadata {
    /// The epoch in which this broker leads.
    pub leader_epoch: LeaderEpoch,
    /// The state of the topic.
    pub state: MirrorState,
    /// Nil if the source has no topic ids.
    pub source_topic_id: Uuid,
    /// The state that the partition's leaders have reported to the controller.
    pub stored: MirroredPartition,
    /// This cluster's configs. They are used until the source's configs have been read.
    pub cleanup: CleanupConfig,
    /// Whether records that the source has lost can be quarantined.
    pub quarantine: Quarantine,
}

/// The bounds and the state of the local log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LocalLog {
    /// The log start offset.
    pub start: Offset,
    /// The log end offset.
    pub end: Offset,
    pub high_watermark: Offset,
    /// Whether a transaction lacks a committed marker.
    pub has_open_transaction: bool,
}

/// A request to the source. Its response is ignored if the copy's `step` has changed meanwhile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceRequest {
    /// The source's leader that receives the request.
    pub route: Route,
    /// `None` means a ListOffsets request for the log start offset and the high watermark.
    pub fetch: Option<Fetch>,
    step: u64,
    at: Now,
}

/// A fetch of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fetch {
    /// The fetch offset.
    pub offset: Offset,
    /// The source's epoch of our last batch, or -1.
    pub last_fetched_epoch: LeaderEpoch,
    /// Whether the response is compared with our last batch, and not appended.
    pub compares: bool,
    /// Whether the source has more records for us.
    pub is_behind: bool,
    /// Whether the copy needs [`Evidence`] for an empty response. The fetch goes into a request with only probes, so
    /// that busy partitions cannot cause that response.
    pub is_probe: bool,
}

/// The state machine of one partition. It lives for as long as this broker leads.
#[derive(Debug)]
pub struct PartitionCopy {
    metadata: CopyMetadata,
    phase: Phase,
    /// Increases whenever the requests in flight become obsolete.
    step: u64,
    routing: Routing,
    /// The source's leader and epoch whose log is known to continue the local log.
    checked: Option<Route>,
    /// The log end offset that this copy expects.
    end: Offset,
    /// Whether the copy has not begun yet, so that the log may start at any offset.
    is_new: bool,
    /// The source's leader epoch of a batch, and the offset after that batch.
    last_epoch: Option<(LeaderEpoch, Offset)>,
    /// The log start to follow.
    source_start: Offset,
    /// Covers the offsets that the source has declared lost.
    source_lost: Range<Offset>,
    /// The value of `source_lost` at the last warning.
    warned_lost: Range<Offset>,
    gap: Option<Gap>,
    lag: Lag,
    cleanup_history: CleanupHistory,
    /// In a failback: the timestamp of the last local batch. The source's own records are newer.
    last_timestamp: Timestamp,
    failure_count: u32,
    backoff_until_ms: i64,
    error: Option<String>,
    next_report_ms: i64,
    has_warned: bool,
    /// Whether the source's records after the stop offset are a copy of ours. `None` until the source has such records.
    is_followed_back: Option<bool>,
    next_writer_check_ms: i64,
    /// After a forced cutover: where the aborted transactions begin, and where their markers begin.
    aborts: Option<(Offset, Offset)>,
    /// After the cutover: the checksum of the source's last batch.
    last_crc: Option<u32>,
    open_transactions: Vec<Transaction>,
    aborted_transactions: Vec<Transaction>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Phase {
    /// Compares the last batch until the route is checked, and then copies.
    Fetching,
    /// Requests the source's log start offset and high watermark. `refused` is the fetch offset that was out of range.
    Locating { refused: Option<Offset> },
    /// The source's log starts at this offset, above our log end offset. Its first batch may begin earlier.
    Skipping(Offset),
    /// The source's log continues the local log. The metadata must record that before the first append.
    Joined,
    /// The source ends at this offset, and the local log has all its records.
    Complete(Offset),
    /// The log ends at this offset. The copy appends nothing more in this leader epoch.
    Closed(Offset),
    /// The copy has failed for this reason. The phase lasts until the controller has stored the failure.
    Failed(String),
}

/// A possible gap: the source reports the end `source_end`, but sends no records for `offset`.
#[derive(Debug, Clone, Copy)]
struct Gap {
    offset: Offset,
    source_end: Offset,
    state: GapState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum GapState {
    /// The source may have records there. `evidence` is the result of the last probe.
    Unproven { evidence: Evidence, next_probe_ms: i64 },
    /// The source has no records there, but may have removed tombstones that the copy needs.
    Proven,
    /// The copy lacks nothing up to `source_end`.
    Crossed,
}

impl CopyMetadata {
    fn inherited_tombstones_ms(&self) -> Option<i64> {
        self.stored.tombstones_ms.or(self.cleanup.tombstones_ms())
    }

    fn copies(&self) -> bool {
        self.stored.stop_offset.is_none()
            && matches!(self.state, MirrorState::Mirroring | MirrorState::Stopping | MirrorState::Ending)
    }
}

impl Gap {
    /// An offset in remote storage needs no further probe, because it stays there.
    fn is_probe_due(self, now: Now) -> bool {
        let GapState::Unproven { evidence, next_probe_ms } = self.state else { return false };
        evidence != Evidence::Remote && next_probe_ms <= now.steady_ms
    }

    /// What the copy waits for, once a probe has failed to prove the gap.
    fn warning(self) -> Option<String> {
        match self.state {
            GapState::Unproven { evidence: Evidence::Inconclusive, .. } | GapState::Proven | GapState::Crossed => None,
            GapState::Unproven { evidence, .. } => Some(format!(
                "{}. The copy waits for them. To give them up, run --stop --force",
                evidence.explain(&(self.offset..self.source_end))
            )),
        }
    }
}

impl LocalLog {
    fn is_empty(&self) -> bool {
        self.start >= self.end
    }
}

impl PartitionCopy {
    /// Creates a copy that has no information about the source yet.
    pub fn new(metadata: CopyMetadata, local: LocalLog) -> Self {
        Self {
            metadata,
            phase: Phase::Fetching,
            step: 0,
            routing: Routing::new(metadata.source_topic_id),
            checked: None,
            end: local.end,
            is_new: local.end == 0,
            last_epoch: None,
            source_start: 0,
            source_lost: 0..0,
            warned_lost: 0..0,
            gap: None,
            lag: Lag::default(),
            cleanup_history: CleanupHistory::default(),
            last_timestamp: 0,
            failure_count: 0,
            backoff_until_ms: 0,
            error: None,
            next_report_ms: 0,
            has_warned: false,
            is_followed_back: None,
            next_writer_check_ms: 0,
            aborts: None,
            last_crc: None,
            open_transactions: Vec::new(),
            aborted_transactions: Vec::new(),
        }
    }

    /// The epoch in which this broker leads.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.metadata.leader_epoch
    }

    /// Whether the cutover waits for this partition.
    pub fn is_ending(&self) -> bool {
        self.metadata.stored.stop_offset.is_none()
            && matches!(self.metadata.state, MirrorState::Ending | MirrorState::Forced)
    }

    /// Applies a change of the metadata.
    pub fn on_metadata(&mut self, metadata: CopyMetadata) {
        let before = std::mem::replace(&mut self.metadata, metadata);
        if before.stored.stop_offset.is_some() && metadata.stored.stop_offset.is_none() {
            // A stopped partition is mirrored again, perhaps from another topic.
            *self = Self { step: self.step + 1, is_new: false, ..Self::new(metadata, LocalLog::default()) };
            return;
        }
        let identity =
            |metadata: &CopyMetadata| (metadata.leader_epoch, metadata.stored.joins_at, metadata.stored.stop_offset);
        let continues = before.state == metadata.state || (before.copies() && metadata.copies());
        if identity(&before) != identity(&metadata) || !continues {
            self.restart();
        } else if before.state != metadata.state && self.is_ending() {
            // The source's broker may have lost its leadership, and then its high watermark no longer advances.
            self.routing.forget_route();
            self.step += 1;
        }
    }

    /// Repeats all checks.
    pub fn restart(&mut self) {
        self.enter(Phase::Fetching);
        self.lose_route();
        self.routing.trust();
        (self.failure_count, self.backoff_until_ms, self.next_report_ms, self.error) = (0, 0, 0, None);
    }

    /// The last known leader at the source. `None` if the copy needs no requests to the source.
    pub fn source_leader(&self) -> Option<i32> {
        self.routing.last_leader().filter(|_| self.needs_source())
    }

    /// Which Metadata of the source the copy waits for. `None` if it needs no requests to the source, or is backing
    /// off.
    pub fn metadata_need(&self, now: Now) -> Option<MetadataNeed> {
        if !self.needs_source() || now.steady_ms < self.backoff_until_ms {
            return None;
        }
        // A single broker may have stale metadata.
        let is_stuck = self.routing.has_doubt() || self.failure_count % 4 == 3;
        Some(match self.routing.route() {
            Some(_) => MetadataNeed::Nothing,
            None if self.is_ending() || (self.metadata.copies() && is_stuck) => MetadataNeed::AllBrokers,
            None => MetadataNeed::AnyBroker,
        })
    }

    /// Processes the partition's Metadata from brokers of the source. `are_all` is true if every broker has responded.
    pub fn on_listings(&mut self, listings: &[Listing], are_all: bool, now: Now) {
        if !self.needs_source() {
            return;
        }
        match self.routing.on_listings(listings, are_all, now.steady_ms) {
            Verdict::Unchanged => {}
            Verdict::Routed => self.enter(Phase::Fetching),
            Verdict::Lost(reason) if self.metadata.copies() => self.fail(reason),
            Verdict::Lost(error) | Verdict::Unclear(error) => self.start_over(error, now),
        }
    }

    /// Handles a failed Metadata request to the source.
    pub fn on_no_listing(&mut self, error: String, now: Now) {
        if self.needs_source() && self.routing.route().is_none() {
            self.start_over(error, now);
        }
    }

    /// Returns the next request to the source. Do not call it while an [`Append`] is in progress.
    pub fn next_request(&mut self, local: LocalLog, now: Now) -> Option<SourceRequest> {
        self.metadata_need(now)?;
        let route = self.routing.route()?;
        if !self.metadata.copies() {
            return Some(SourceRequest { route, fetch: None, step: self.step, at: now });
        }
        if local.end != self.end {
            (self.end, self.checked) = (local.end, None);
            self.enter(Phase::Fetching);
        }
        if let Some(joins_at) = self.metadata.stored.joins_at.filter(|joins_at| *joins_at != local.end) {
            let (first, last) = (joins_at.min(local.end), joins_at.max(local.end) - 1);
            let owner = if local.end > joins_at { "this cluster" } else { "the source" };
            self.fail(format!(
                "the failback cannot continue, because only {owner} has the offsets {first} to {last}. The earlier \
                 mirroring from this cluster to the source stopped at offset {joins_at}"
            ));
            return None;
        }

        let (offset, compares) = match self.phase {
            Phase::Locating { .. } => return Some(SourceRequest { route, fetch: None, step: self.step, at: now }),
            Phase::Skipping(start) => (start, false),
            _ if self.checked != Some(route) && !local.is_empty() => (local.end - 1, true),
            _ => (local.end, false),
        };
        let epoch = self.last_epoch.filter(|(_, end)| *end == offset && offset == local.end);
        let fetch = Fetch {
            offset,
            last_fetched_epoch: epoch.map_or(NO_LEADER_EPOCH, |(epoch, _)| epoch),
            compares,
            is_behind: !compares && self.lag.source_end().is_some_and(|end| end > offset),
            is_probe: self.gap.is_some_and(|gap| gap.offset == offset && gap.is_probe_due(now)),
        };
        Some(SourceRequest { route, fetch: Some(fetch), step: self.step, at: now })
    }

    /// Whether the source's [`CleanupConfig`] should be read now. A paused copy also follows its changes.
    pub fn needs_cleanup(&self, interval_ms: i64, now: Now) -> bool {
        let may_continue = self.metadata.stored.stop_offset.is_none() && self.metadata.state != MirrorState::Forced;
        may_continue && self.cleanup_history.is_due(interval_ms, now)
    }

    /// Stores the source's `cleanup.policy` and `delete.retention.ms`. If the source lacks one, this cluster's value is
    /// used.
    pub fn on_cleanup(&mut self, reading: Result<(Option<bool>, Option<i64>), String>, now: Now) {
        let here = self.metadata.cleanup;
        let cleanup = reading.map(|(is_compacted, delete_retention_ms)| CleanupConfig {
            is_compacted: is_compacted.unwrap_or(here.is_compacted),
            delete_retention_ms: delete_retention_ms.unwrap_or(here.delete_retention_ms),
        });
        self.cleanup_history.on_reading(cleanup, self.metadata.inherited_tombstones_ms(), now);
    }

    /// Why the copy has failed. Call [`PartitionCopy::restart`] when the controller has stored that.
    pub fn failure(&self) -> Option<&str> {
        if let Phase::Failed(reason) = &self.phase { Some(reason) } else { None }
    }

    fn needs_source(&self) -> bool {
        let is_requesting = matches!(self.phase, Phase::Fetching | Phase::Locating { .. } | Phase::Skipping(_));
        is_requesting && (self.metadata.copies() || self.metadata.stored.stop_offset.is_some())
    }

    fn enter(&mut self, phase: Phase) {
        if self.passes(self.check_transition(&phase)) {
            self.phase = phase;
            self.step += 1;
        }
    }

    fn fail(&mut self, reason: String) {
        self.enter(Phase::Failed(reason));
        self.lose_route();
    }

    fn lose_route(&mut self) {
        self.routing.forget_route();
        self.lag.on_route_lost();
        self.cleanup_history.on_route_lost();
        (self.checked, self.gap, self.source_start) = (None, None, 0);
    }

    /// Backs off, then finds the source's leader and compares the last batch again.
    fn start_over(&mut self, error: String, now: Now) {
        self.enter(Phase::Fetching);
        self.lose_route();
        self.back_off(error, now);
    }

    fn back_off(&mut self, error: String, now: Now) {
        self.backoff_until_ms = now.steady_ms + (BACKOFF_MIN_MS << self.failure_count.min(10)).min(BACKOFF_MAX_MS);
        self.failure_count = self.failure_count.saturating_add(1);
        self.error = Some(error);
    }

    /// The offset below which our log has every record of the source.
    fn complete_up_to(&self, local: LocalLog) -> Offset {
        let gap = self.gap.filter(|gap| gap.offset == local.end && gap.state == GapState::Crossed);
        gap.map_or(local.end, |gap| gap.source_end)
    }

    /// The offset below which every record of the source is committed here.
    fn committed_up_to(&self, local: LocalLog) -> Offset {
        if local.high_watermark < local.end { local.high_watermark } else { self.complete_up_to(local) }
    }

    /// The smallest `delete.retention.ms` with which the source has compacted since the copy was complete.
    fn tombstones_ms(&self, reached: Option<Reached>) -> Option<i64> {
        self.cleanup_history.tombstones_ms(reached.map_or(0, |it| it.at_ms), self.metadata.inherited_tombstones_ms())
    }

    /// The newest end offset of the source that this or an earlier leader has reached, if the local log extends to it.
    fn reached(&self, local: LocalLog) -> Option<Reached> {
        let both = self.lag.reached().into_iter().chain(self.metadata.stored.reached);
        both.filter(|reached| reached.offset <= local.end).max_by_key(|reached| (reached.offset, reached.at_ms))
    }
}
