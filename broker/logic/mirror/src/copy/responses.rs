//! Interprets the source's responses for the copy of a partition.

use std::ops::Range;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use milena_metadata::integrity::{common, cover};
use milena_metadata::mirror::Reached;
use milena_protocol::{LeaderEpoch, Offset};

use super::batches::{self, Batch};
use super::routing::describe_error;
use super::{BACKOFF_MAX_MS, BACKOFF_MIN_MS, Fetch, Gap, GapState, LocalLog, Now, PartitionCopy, Phase, SourceRequest};
use crate::gap::Evidence;

/// How long a compacted partition gets no records before the first probe, and the pause between probes.
const PROBE_DELAY_MS: i64 = 1_000;
/// The backoff after an empty response at a gap. The source responds to such a fetch without waiting.
const GAP_PAUSE_MS: i64 = 250;

/// The source's response for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SourceResponse {
    /// The fetch has succeeded.
    Records {
        /// Zero or more batches. The last one may be incomplete.
        records: Bytes,
        /// The source's log start offset.
        start: Offset,
        /// The source's high watermark. The records may extend beyond it.
        end: Offset,
        /// A range that covers the offsets that the source has declared lost. Only a Milena source reports them.
        lost: Range<Offset>,
        /// Why there are no records. Only the response to a probe can be conclusive.
        evidence: Evidence,
    },
    /// The source's log matches `last_fetched_epoch` at most below this offset.
    Diverging(Offset),
    /// The response to ListOffsets. A new leader rejects the request until its high watermark is as high as any earlier
    /// one (KIP-207).
    Bounds {
        /// The source's log start offset.
        start: Offset,
        /// The source's high watermark.
        end: Offset,
        /// The source's log end offset, if it was requested and returned.
        log_end: Option<Offset>,
    },
    /// An error code.
    Refused(i16),
    /// There is no response, for this reason.
    Broken(String),
}

/// Batches to append.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Append {
    /// Whether the log has no records, and must first move to `at`.
    pub moves_log: bool,
    /// The expected log end offset before the append.
    pub at: Offset,
    /// Whole batches. There may be none if the log moves.
    pub records: Bytes,
    last_epoch: Option<(LeaderEpoch, Offset)>,
}

/// A fetch that the source has served.
struct Served<'a> {
    request: &'a SourceRequest,
    fetch: Fetch,
    records: Bytes,
    start: Offset,
    end: Offset,
    evidence: Evidence,
    local: LocalLog,
    now: Now,
}

impl PartitionCopy {
    /// Processes a response. If the fetch compares and returned records, `last_batch` must be the last local batch.
    pub fn on_response(
        &mut self,
        request: &SourceRequest,
        response: SourceResponse,
        last_batch: Option<&[u8]>,
        local: LocalLog,
        now: Now,
    ) -> Option<Append> {
        if request.step != self.step || (self.metadata.copies() && local.end != self.end) {
            return None;
        }
        match (response, request.fetch) {
            (SourceResponse::Records { records, start, end, lost, evidence }, Some(fetch)) if end >= 0 => {
                self.source_lost = cover(&self.source_lost, &lost);
                let served = Served { request, fetch, records, start, end, evidence, local, now };
                return self.on_served(&served, last_batch).unwrap_or_else(|error| {
                    self.start_over(format!("the batches at offset {} cannot be read: {error}", fetch.offset), now);
                    None
                });
            }
            (SourceResponse::Bounds { start, end, log_end }, None) if start >= 0 && end >= 0 => {
                self.on_bounds(request, start..end, log_end, local, now);
            }
            (SourceResponse::Diverging(shared), Some(fetch)) if fetch.last_fetched_epoch >= 0 => self.fail(format!(
                "the source has lost records (leader epoch {}) that this cluster has already copied. The logs diverge \
                 at offset {} or before, and this cluster's log ends at {}",
                fetch.last_fetched_epoch,
                shared.min(local.end - 1),
                local.end
            )),
            (SourceResponse::Refused(code), Some(fetch)) if code == ResponseError::OffsetOutOfRange.code() => {
                self.enter(Phase::Locating { refused: Some(fetch.offset) });
            }
            (SourceResponse::Refused(code), _) => self.start_over(describe_error(code), now),
            (SourceResponse::Broken(reason), _) => self.start_over(reason, now),
            _ => self.start_over("the source's response does not match the request".to_owned(), now),
        }
        None
    }

    /// Processes the result of an append: the new log end offset, or an error.
    pub fn on_appended(&mut self, append: &Append, outcome: Result<Offset, String>, now: Now) {
        match outcome {
            Ok(end) => {
                (self.end, self.last_epoch) = (end, append.last_epoch);
                (self.is_new, self.failure_count, self.error) = (false, 0, None);
            }
            Err(error) => self.back_off(format!("this broker cannot append at offset {}: {error}", append.at), now),
        }
    }

    fn on_served(&mut self, served: &Served<'_>, last_batch: Option<&[u8]>) -> Result<Option<Append>, String> {
        let &Served { request, fetch, end, local, .. } = served;
        let batches = batches::walk(&served.records)?;
        if batches.first().is_some_and(|first| first.end() <= fetch.offset) {
            return Err("the source returned a batch that ends before the requested offset".to_owned());
        }
        if batches.is_empty() && end < local.end.max(self.lag.source_end().unwrap_or(0)) {
            // Either the source has lost records, or its new leader does not know the high watermark yet.
            self.lag.on_route_lost();
            self.enter(Phase::Locating { refused: None });
            return Ok(None);
        }

        let is_exhausted = if batches.is_empty() && end > fetch.offset {
            self.proves_gap(served)
        } else {
            self.gap = None;
            batches.is_empty()
        };
        if !fetch.compares {
            return self.copy(served, &batches, is_exhausted);
        }
        match batches.first() {
            Some(theirs) => self.compare(served, theirs, last_batch)?,
            // Compaction has removed the batch, and everything after it.
            None if is_exhausted => self.checked = Some(request.route),
            None => {}
        }
        Ok(None)
    }

    fn compare(&mut self, served: &Served<'_>, theirs: &Batch<'_>, last_batch: Option<&[u8]>) -> Result<(), String> {
        let (request, end) = (served.request, served.local.end);
        let ours = batches::walk(last_batch.unwrap_or_default())?;
        theirs.check_crc()?;
        let first = theirs.first_offset()?;

        let differs = match ours.first() {
            _ if first < end && theirs.end() > end => true,
            Some(ours) if first < ours.end() => !batches::are_same(ours, theirs)?,
            _ => false,
        };
        if differs {
            let last = end - 1;
            self.fail(format!(
                "the source has different records than this cluster at the offsets {first} to {last}, and perhaps \
                 before them"
            ));
            return Ok(());
        }

        // Keep an epoch from an earlier response: with it, the next fetch shows whether the source still has that history.
        if theirs.end() == end && self.last_epoch.is_none_or(|(_, known)| known != end) {
            self.last_epoch = theirs.epoch();
        }
        self.last_timestamp = ours.first().map_or(0, Batch::max_timestamp).min(served.now.wall_ms);
        self.checked = Some(request.route);
        Ok(())
    }

    fn copy(
        &mut self,
        served: &Served<'_>,
        batches: &[Batch<'_>],
        is_exhausted: bool,
    ) -> Result<Option<Append>, String> {
        let &Served { request, fetch, end, local, now, .. } = served;
        let first = batches.first().map(Batch::first_offset).transpose()?;
        let at = first.map_or(fetch.offset, |first| first.min(fetch.offset));
        if fetch.offset > local.end {
            if first.is_none() && !is_exhausted {
                return Ok(None);
            }
            if at > local.end && !(self.is_new && local.is_empty()) {
                let (from, to) = (local.end, at - 1);
                let verb = if common(&self.source_lost, &(from..at)).is_empty() { "deleted" } else { "lost" };
                self.fail(format!("the source has {verb} the offsets {from} to {to} before they were copied"));
                return Ok(None);
            }
            self.enter(Phase::Fetching);
        }
        if at < local.end && !local.is_empty() {
            let last = local.end - 1;
            self.fail(format!(
                "the source has different records than this cluster at the offsets {at} to {last}: this cluster's log \
                 ends in the middle of one of the source's batches"
            ));
            return Ok(None);
        }

        if self.has_lost_history(served) {
            let (theirs, ours) = (served.start, local.start);
            let reason = format!(
                "the source starts at offset {theirs}, although it had deleted all records below {ours}: it may have \
                 been restored from a backup"
            );
            self.fail_if_certain(reason, now);
            return Ok(None);
        }

        self.checked = Some(request.route);
        self.routing.trust();
        if self.metadata.stored.joins_at.is_some() {
            self.enter(Phase::Joined);
            return Ok(None);
        }
        let at_the_end = (is_exhausted && end > local.end).then_some(local.end..end);
        let gap = if local.is_empty() { None } else { batches::first_gap(batches, local.end)?.or(at_the_end) };
        if gap.is_some_and(|gap| !self.may_cross(gap, served)) {
            return Ok(None);
        }
        if is_exhausted && let Some(gap) = &mut self.gap {
            gap.state = GapState::Crossed;
        }
        self.source_start = served.start.min(fetch.offset);
        self.lag.on_end(end, request.at, now);

        if batches.is_empty() && at == local.end {
            self.on_nothing_new(served, is_exhausted);
            return Ok(None);
        }
        if local.is_empty() {
            self.lag.begin(Reached { offset: at, at_ms: request.at.wall_ms });
        }
        let records = served.records.slice(..batches.iter().map(Batch::size).sum::<usize>());
        let append =
            Append { moves_log: at != local.end, at, records, last_epoch: batches.last().and_then(Batch::epoch) };
        Ok(self.passes(self.check_append(&append, request.route, local)).then_some(append))
    }

    fn on_nothing_new(&mut self, served: &Served<'_>, is_exhausted: bool) {
        let &Served { end, local, now, .. } = served;
        self.lag.on_committed(self.committed_up_to(local), local.high_watermark);
        if !is_exhausted {
            return;
        }
        (self.is_new, self.failure_count, self.error) = (false, 0, None);
        if self.is_ending() && local.high_watermark == local.end && !local.has_open_transaction {
            self.enter(Phase::Locating { refused: None });
        } else if end > local.end {
            self.backoff_until_ms = now.steady_ms + GAP_PAUSE_MS;
        }
    }

    /// Processes a response without records below the source's end offset, and returns whether the source has proven
    /// that it has none. Until then, a compacted partition sends probes.
    fn proves_gap(&mut self, served: &Served<'_>) -> bool {
        let &Served { fetch, end, evidence, local, now, .. } = served;
        let is_compacted = self.tombstones_ms(self.reached(local)).is_some();
        let state = match self.gap.filter(|gap| gap.offset == fetch.offset) {
            Some(Gap { state: GapState::Proven | GapState::Crossed, source_end, .. }) if source_end == end => {
                return true;
            }
            _ if evidence.proves_gap(is_compacted) => GapState::Proven,
            Some(Gap { state: state @ GapState::Unproven { .. }, .. }) if !fetch.is_probe => state,
            _ => GapState::Unproven { evidence, next_probe_ms: now.steady_ms + PROBE_DELAY_MS },
        };
        self.gap = is_compacted.then_some(Gap { offset: fetch.offset, source_end: end, state });
        state == GapState::Proven
    }

    /// An empty log has no batch to compare. But it took its log start offset from the source, so the source must not
    /// start below it.
    fn has_lost_history(&self, served: &Served<'_>) -> bool {
        let &Served { fetch, start, local, .. } = served;
        let is_own_start = self.metadata.stored.joined_at.is_some_and(|joined_at| local.start <= joined_at);
        local.is_empty()
            && !self.is_new
            && !is_own_start
            && fetch.last_fetched_epoch < 0
            && (0..local.start).contains(&start)
    }

    /// Whether the copy may continue across a gap. It first waits for the source's configs. It fails if the source may
    /// have removed a tombstone or a marker that the copied records need.
    fn may_cross(&mut self, gap: Range<Offset>, served: &Served<'_>) -> bool {
        let &Served { request, local, now, .. } = served;
        if !self.cleanup_history.on_gap(request.at) {
            let read_error = self.cleanup_history.read_error.as_ref();
            self.error = read_error.map(|reason| {
                format!(
                    "the source has a gap in its offsets, and the topic's configs cannot be \
                    read to check whether compaction caused it: {reason}"
                )
            });
            self.backoff_until_ms = now.steady_ms + GAP_PAUSE_MS;
            return false;
        }

        // A gap above an earlier end offset of the source proves compaction, even if the configs never showed that
        // policy.
        let reached = self.reached(local);
        let is_new = self.lag.has_been_complete || self.metadata.stored.reached.is_some_and(|it| it.offset > 0);
        let unseen = self.cleanup_history.current().filter(|_| is_new).map(|cleanup| cleanup.delete_retention_ms);
        let Some(retention_ms) = self.tombstones_ms(reached).or(unseen) else { return true };
        if reached.is_some_and(|it| now.wall_ms.saturating_sub(it.at_ms) < retention_ms) {
            return true;
        }
        self.fail(format!(
            "the mirror may have missed tombstones or transaction markers. The source has compacted the offsets {} to \
             {}, and the mirror is more than delete.retention.ms ({retention_ms}) behind",
            gap.start,
            gap.end - 1
        ));
        false
    }

    fn on_bounds(
        &mut self,
        request: &SourceRequest,
        bounds: Range<Offset>,
        log_end: Option<Offset>,
        local: LocalLog,
        now: Now,
    ) {
        let Range { start, end } = bounds;
        self.lag.on_certain_end(end);
        let Phase::Locating { refused } = self.phase else {
            // The partition has a stop offset.
            self.lag.on_end(end, request.at, now);
            (self.backoff_until_ms, self.failure_count, self.error) = (now.steady_ms + BACKOFF_MAX_MS, 0, None);
            return;
        };

        self.enter(Phase::Fetching);
        if end < local.end {
            let last = local.end - 1;
            let reason =
                format!("the source ends at offset {end}, and only this cluster has the offsets {end} to {last}");
            self.fail_if_certain(reason, now);
        } else if let Some(offset) = refused.filter(|offset| *offset >= start) {
            // The source also refuses the offset if it does not know `last_fetched_epoch`.
            self.last_epoch = None;
            self.start_over(
                format!("the source has the offset {offset}, but does not serve it to the mirror's Fetch requests"),
                now,
            );
        } else if start > local.end {
            self.enter(Phase::Skipping(start));
        } else if refused.is_some() {
            // The source has deleted the batch to compare, but nothing after it.
            self.checked = Some(request.route);
        } else if !self.may_end_at(end, request, local) {
            self.backoff_until_ms = now.steady_ms + BACKOFF_MIN_MS;
        } else if let Some(log_end) = log_end.filter(|log_end| *log_end > end) {
            // The source has acknowledged these records if their producer uses acks=1.
            let last = log_end - 1;
            let error = format!(
                "the source has not committed the offsets {end} to {last}: start its missing replicas, or lower its \
                 min.insync.replicas (both in the source cluster)"
            );
            self.enter(Phase::Locating { refused: None });
            self.back_off(error, now);
        } else {
            self.enter(Phase::Complete(end));
        }
    }

    fn may_end_at(&self, end: Offset, request: &SourceRequest, local: LocalLog) -> bool {
        self.is_ending()
            && self.metadata.stored.joins_at.is_none()
            && self.checked == Some(request.route)
            && self.committed_up_to(local) == end
            && !local.has_open_transaction
    }

    /// Fails the copy only after all brokers have confirmed the leader, because the response may come from a former
    /// leader.
    fn fail_if_certain(&mut self, reason: String, now: Now) {
        if self.routing.is_certain() {
            self.fail(reason);
        } else {
            self.routing.doubt_leader(now.steady_ms);
            self.start_over(reason, now);
        }
    }
}
