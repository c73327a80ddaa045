//! The other work of a copy: operations on the local log, reports to the controller, and the progress for operators.

use std::ops::Range;

use bytes::BytesMut;
use milena_metadata::mirror::{Finding, MirrorState, Parting, Reached};
use milena_protocol::{LeaderEpoch, Offset};

use super::{Gap, LocalLog, Now, PartitionCopy, Phase, batches};
use crate::api::{Progress, Topic, Transaction};
use crate::failback::follows_back;

/// The shortest pause between two reports.
const REPORT_MIN_MS: i64 = 1_000;
/// The longest pause between two reports of `Reached`.
const REPORT_MAX_MS: i64 = 3_600_000;
/// A copy with less lag than this gets no warning, however short `delete.retention.ms` is.
const WARNING_MIN_MS: i64 = 2_000;
/// The interval between checks whether the source mirrors a stopped partition back from this cluster.
const WRITER_CHECK_INTERVAL_MS: i64 = 10_000;

/// An operation on the local log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogOperation {
    /// Raise the log start to this offset.
    FollowStart(Offset),
    /// Record in this cluster's metadata that the source has lost these offsets.
    RecordLoss(Range<Offset>),
    /// End the copy.
    Close {
        /// A batch to append first at this log end. It closes the gap before the source's end.
        filler: Option<(Offset, BytesMut)>,
    },
    /// Abort the open transactions, and end the copy.
    Force,
}

/// A warning to log once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Notice {
    /// The copy is half of `delete.retention.ms` behind.
    FallsBehind,
    /// The source has received records after the stop.
    LateRecords,
}

impl PartitionCopy {
    /// Returns the next operation on the local log. Call it regularly, but not while an operation is in progress.
    pub fn next_log_operation(&mut self, local: LocalLog, now: Now) -> Option<LogOperation> {
        self.lag.on_committed(self.committed_up_to(local), local.high_watermark);
        if let Some(lost) = self.loss_to_record(local) {
            return Some(LogOperation::RecordLoss(lost));
        }

        let start = self.start_to_follow(local).min(local.high_watermark);
        if start > local.start && self.passes(self.check_log_start(start, local)) {
            // The next response reports the log start again.
            // Clearing it keeps a log start that cannot move from blocking the cutover.
            if start == self.source_start {
                self.source_start = 0;
            }
            return Some(LogOperation::FollowStart(start));
        }

        match self.phase {
            _ if !self.is_ending() || now.steady_ms < self.backoff_until_ms => None,
            Phase::Complete(end) => {
                Some(LogOperation::Close { filler: (end > local.end).then(|| (local.end, batches::empty_batch(end))) })
            }
            Phase::Fetching if self.metadata.state == MirrorState::Forced => Some(LogOperation::Force),
            _ => None,
        }
    }

    /// Processes the result of ending the copy in `leader_epoch`: the log end offset, or `None` if a transaction is
    /// open.
    pub fn on_closed(&mut self, leader_epoch: LeaderEpoch, outcome: Result<Option<Offset>, String>, now: Now) {
        let is_closing = matches!(self.phase, Phase::Complete(_)) || self.metadata.state == MirrorState::Forced;
        if leader_epoch != self.metadata.leader_epoch || !self.is_ending() || !is_closing {
            return;
        }
        match outcome {
            Ok(Some(end)) => {
                (self.next_report_ms, self.error) = (0, None);
                self.enter(Phase::Closed(end));
            }
            Ok(None) => self.start_over("a transaction is open".to_owned(), now),
            Err(error) => self.back_off(format!("this broker cannot stop mirroring the partition: {error}"), now),
        }
    }

    /// Records why the log start offset could not be advanced.
    pub fn on_start_refused(&mut self, error: &str) {
        self.error = Some(format!("this broker cannot advance its log start offset to that of the source: {error}"));
    }

    /// Whether the caller should list the open transactions again.
    pub fn lists_transactions(&self, local: LocalLog) -> bool {
        let is_copy = self.metadata.stored.stop_offset.is_none();
        is_copy && (local.has_open_transaction || !self.open_transactions.is_empty())
    }

    /// Stores the list of open transactions.
    pub fn on_open_transactions(&mut self, open: Vec<Transaction>) {
        self.open_transactions = open;
    }

    /// Records the transactions that a forced cutover has aborted.
    pub fn on_aborted(&mut self, aborted: &[Transaction]) {
        self.aborted_transactions.extend_from_slice(aborted);
    }

    /// Stores the first offset of the transactions that this or an earlier leader has aborted, and the first offset of
    /// their markers.
    pub fn on_last_aborts(&mut self, offsets: (Offset, Offset)) {
        self.aborts = Some(offsets);
    }

    /// Where the source's batches end in a log that is closed at `end`.
    pub fn copied_end(&self, end: Offset) -> Offset {
        self.aborts.map_or(end, |(_, markers)| markers)
    }

    /// Stores the checksum of the batch before [`PartitionCopy::copied_end`].
    pub fn on_last_crc(&mut self, crc: Option<u32>) {
        self.last_crc = crc;
    }

    /// Returns the next report to the controller. The same report is returned again later, until the metadata has it.
    pub fn finding(&mut self, local: LocalLog, now: Now) -> Option<Finding> {
        if now.steady_ms < self.next_report_ms || self.metadata.stored.stop_offset.is_some() {
            return None;
        }
        let finding = match self.phase {
            Phase::Closed(end) => {
                (local.high_watermark >= end).then(|| Finding::Ended(end, Some(self.parting(end, local, now))))
            }
            Phase::Joined => {
                // An older source does not say when it has stopped. Its own records are newer than our last batch.
                let is_unknown = self.metadata.stored.reached.is_none_or(|stored| stored.at_ms == 0);
                let parted = Reached { offset: local.end, at_ms: self.last_timestamp };
                let reports = is_unknown && parted.at_ms > 0;
                Some(if reports { Finding::Reached(parted, self.tombstones_ms(None)) } else { Finding::Joined })
            }
            _ if self.metadata.state == MirrorState::Forced => None,
            _ => self.state_to_report(local),
        }?;
        self.next_report_ms = now.steady_ms + REPORT_MIN_MS;
        self.passes(self.check_finding(finding, local)).then_some(finding)
    }

    fn parting(&self, end: Offset, local: LocalLog, now: Now) -> Parting {
        let (shared_end, copied_end) = self.aborts.unwrap_or((end, end));
        let log_start = local.start;
        Parting {
            shared_end,
            copied_end,
            last_crc: self.last_crc,
            log_start,
            at_ms: now.wall_ms,
            is_forced: self.aborts.is_some(),
        }
    }

    /// Returns the state that the next leader needs to evaluate a gap, if the metadata has an older `Reached` or a
    /// longer `delete.retention.ms`.
    fn state_to_report(&self, local: LocalLog) -> Option<Finding> {
        let stored = self.metadata.stored;
        let known_ms = self.tombstones_ms(stored.reached);
        let interval_ms = known_ms.map_or(REPORT_MAX_MS, |ms| (ms / 10).clamp(REPORT_MIN_MS, REPORT_MAX_MS));
        let is_due = |new: &Reached| {
            let is_newer =
                |old: Reached| old.offset <= new.offset && new.at_ms.saturating_sub(old.at_ms) >= interval_ms;
            (known_ms.is_some() || self.lag.has_been_complete) && stored.reached.is_none_or(is_newer)
        };
        if let Some(reached) = self.lag.reached().filter(|new| new.offset <= local.high_watermark).filter(is_due) {
            return Some(Finding::Reached(reached, self.tombstones_ms(Some(reached))));
        }
        let is_shorter = known_ms.is_some_and(|known| stored.tombstones_ms.is_none_or(|stored| known < stored));
        if !is_shorter {
            return None;
        }
        Some(Finding::Reached(stored.reached?, known_ms))
    }

    /// Whether to check if the source mirrors this partition back from this cluster. That is possible if the source has
    /// records after the stop offset, or another topic of this name.
    pub fn needs_writer_check(&self, now: Now) -> bool {
        let Some(stop_offset) = self.metadata.stored.stop_offset else { return false };
        let has_changed = self.routing.has_doubt() || self.lag.recent_end(now).is_some_and(|end| end > stop_offset);
        has_changed && self.is_followed_back != Some(true) && now.steady_ms >= self.next_writer_check_ms
    }

    /// Processes the result of that check. `copy` is the source's mirror of this topic, if it has one.
    pub fn on_copy_at_source(&mut self, copy: Option<&Topic>, index: i32, now: Now) {
        let stored = self.metadata.stored;
        let Some(stop_offset) = stored.stop_offset else { return };
        let follows = |copy| follows_back(copy, index, stop_offset, stored.parting.map(|parting| parting.at_ms));
        self.is_followed_back = Some(copy.is_some_and(follows));
        self.next_writer_check_ms = now.steady_ms + WRITER_CHECK_INTERVAL_MS;
    }

    /// The next warning to log, if any.
    pub fn notice(&mut self, local: LocalLog, now: Now) -> Option<Notice> {
        let notice = match self.is_followed_back {
            Some(false) if self.lag.source_end() > self.metadata.stored.stop_offset => Some(Notice::LateRecords),
            _ => self.dangerous_lag(local, now).map(|_| Notice::FallsBehind),
        };
        let has_warned = std::mem::replace(&mut self.has_warned, notice.is_some());
        notice.filter(|_| !has_warned)
    }

    /// The progress that operators see.
    pub fn progress(&self, local: LocalLog, now: Now) -> Progress {
        let known = Progress {
            end: local.high_watermark,
            source_end: self.lag.source_end(),
            aborted_transactions: self.aborted_transactions.clone(),
            error: self.failure().map(str::to_owned).or_else(|| self.error.clone()),
            ..Progress::default()
        };
        let recent_end = self.lag.recent_end(now);
        if let Some(stop_offset) = self.metadata.stored.stop_offset {
            let late_records = match self.is_followed_back {
                Some(true) => return Progress { late_records: Some(0), error: None, ..known },
                Some(false) if known.source_end > Some(stop_offset) => known.source_end.map(|end| end - stop_offset),
                _ => recent_end.filter(|end| *end <= stop_offset).map(|_| 0),
            };
            return Progress { late_records, ..known };
        }

        let lag_records = recent_end.map(|end| (end - self.committed_up_to(local)).max(0));
        let age_ms = self.lag.reached().map(|reached| now.wall_ms.saturating_sub(reached.at_ms).max(1));
        let lag_warning = self.dangerous_lag(local, now).map(|(behind_ms, retention_ms)| {
            format!(
                "the copy is {behind_ms} ms behind the source. If this lag exceeds {retention_ms} ms \
                 (delete.retention.ms), mirroring fails at the first offset that compaction has removed. Let the copy \
                 catch up. A higher delete.retention.ms at the source helps only after the copy has caught up"
            )
        });
        let errors = [known.error.clone(), self.gap.and_then(Gap::warning), lag_warning, self.log_start_warning(local)];
        let errors: Vec<String> = errors.into_iter().flatten().collect();
        Progress {
            lag_records,
            lag_ms: lag_records.and_then(|lag| if lag == 0 { Some(0) } else { age_ms }),
            quiet_ms: self.lag.quiet_ms(now),
            open_transactions: self.open_transactions.clone(),
            error: (!errors.is_empty()).then(|| errors.join("; ")),
            ..known
        }
    }

    /// The copy's lag and `delete.retention.ms`, if the lag has reached half of that time.
    fn dangerous_lag(&self, local: LocalLog, now: Now) -> Option<(i64, i64)> {
        let reached = self.reached(local)?;
        let (retention_ms, behind_ms) = (self.tombstones_ms(Some(reached))?, now.wall_ms.saturating_sub(reached.at_ms));
        let may_continue = self.metadata.copies() || self.metadata.state == MirrorState::Paused;
        let is_near = behind_ms >= (retention_ms / 2).max(WARNING_MIN_MS);
        (may_continue && is_near && !local.is_empty()).then_some((behind_ms, retention_ms))
    }
}
