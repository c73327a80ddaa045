//! For mirrors: appends another cluster's batches in this cluster's leader epoch, and ends their open transactions.

use bytes::BytesMut;
use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_protocol::record_batch::{self, BatchHeader};
use milena_protocol::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};

use super::{AppendInfo, Log, Replicated};
use crate::error::{AppendError, ReadError, UnexpectedAppendOffset};
use crate::validate::ValidationError;

/// The highest offset that a source may name. Sums of offsets below it do not overflow.
pub const MIRRORED_OFFSET_MAX: Offset = 1 << 61;

impl<'a> Replicated<'a> {
    /// As [`Replicated::new`], for the batches of a mirror's source. Those of format 2 get `leader_epoch`, which lies outside
    /// their checksum. All other bytes stay.
    ///
    /// # Errors
    /// A checksum or an offset is wrong.
    pub fn stamped(records: &'a mut [u8], leader_epoch: LeaderEpoch) -> Result<Self, ValidationError> {
        let mut headers = Replicated::new(records)?.headers;
        let mut position = 0;
        for header in &mut headers {
            let base_offset = header.base_offset;
            let last_offset = header.last_offset();
            if !(0..=last_offset).contains(&base_offset) || last_offset > MIRRORED_OFFSET_MAX {
                return Err(ValidationError::OffsetRange { base_offset, last_offset });
            }
            let batch = &mut records[position..];
            if BatchHeader::parse(batch).is_ok() {
                record_batch::set_leader_epoch(batch, leader_epoch);
                header.leader_epoch = leader_epoch;
            }
            position += header.size_in_bytes();
        }
        Ok(Self { records: &records[..position], headers })
    }
}

impl Log {
    /// Appends [stamped](Replicated::stamped) batches as the leader, if the log ends at `at`. No limit for producers applies.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was appended.
    pub fn append_mirrored(
        &mut self,
        stamped: &Replicated<'_>,
        at: Offset,
        leader_epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<AppendInfo, AppendError> {
        if at != self.log_end_offset {
            return Err(UnexpectedAppendOffset { first_offset: at, log_end_offset: self.log_end_offset }.into());
        }
        let info = self.append_replicated(stamped, now)?;
        // Messages of formats 0 and 1 belong to no epoch, so the leader's epoch begins again after them.
        if self.leader_epochs.latest() != Some(leader_epoch) {
            self.start_leader_epoch(leader_epoch).map_err(|_| AppendError::Offline)?;
        }
        Ok(info)
    }

    /// The producer and the first offset of each open transaction, ordered by producer id.
    pub fn open_transactions(&self) -> Vec<(ProducerId, ProducerEpoch, Offset)> {
        let producers = self.producers.producers().iter();
        producers.filter_map(|(id, it)| Some((*id, it.producer_epoch, it.current_txn_first_offset?))).collect()
    }

    /// Appends an abort marker for each open transaction, with one write. No coordinator here knows these transactions.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was appended.
    pub fn abort_open_transactions(
        &mut self,
        leader_epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<AppendInfo, AppendError> {
        self.end_transactions(&self.open_transactions(), TransactionResult::Abort, leader_epoch, now)
    }

    /// Appends a marker for each of these [open transactions](Self::open_transactions), with one write.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was appended.
    pub fn end_transactions(
        &mut self,
        open: &[(ProducerId, ProducerEpoch, Offset)],
        result: TransactionResult,
        leader_epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<AppendInfo, AppendError> {
        let end = EndTransactionMarker { result, coordinator_epoch: 0 };
        let at = self.log_end_offset;
        let mut markers = BytesMut::new();
        for (offset, &(producer_id, producer_epoch, _)) in (at..).zip(open) {
            let mut marker = end.batch(producer_id, producer_epoch, now);
            record_batch::set_base_offset(&mut marker, offset);
            record_batch::set_leader_epoch(&mut marker, leader_epoch);
            markers.extend_from_slice(&marker);
        }
        self.append_as_follower(&markers, now)
    }

    /// The first offset of the aborted transactions whose markers end the log, and the offset of the first of these markers. Both
    /// are the log end if there is no such marker. They come from the log, because an earlier leader may have aborted.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn last_aborts(&self) -> Result<(Offset, Offset), ReadError> {
        let end = self.log_end_offset;
        let mut window = 64_i64;
        loop {
            let mut first = end;
            let mut markers = end;
            let from = end.saturating_sub(window).max(self.log_start_offset());
            for aborted in self.reader().aborted_transactions(from, end)?.iter().rev() {
                if aborted.last_offset + 1 == markers {
                    first = first.min(aborted.first_offset);
                    markers = aborted.last_offset;
                }
            }
            if markers > from || from == self.log_start_offset() {
                return Ok((first, markers));
            }
            window = window.saturating_mul(16);
        }
    }
}
