//! A leader's appends, and the steps that follow every append.

use bytes::BytesMut;
use milena_partition_core::{AckWait, SequenceGap};
use milena_protocol::{BrokenInvariant, LeaderEpoch, Offset, Timestamp, invariant};
use milena_storage::error::{DiskError, UnexpectedAppendOffset};
use milena_storage::{
    AppendError, AppendInfo, AppendOrigin, Log, Prepared, TransactionalWriter, Verification, VerificationGuard,
};
use tokio::sync::MutexGuard;

use super::{AccessError, Acks, AppendFailure, Appended, Partition};
use crate::env::FewTasks;
use crate::metrics::traffic::Counted;

/// What must hold for an append, beside this broker's leadership. It is checked under the append lock.
#[derive(Default)]
pub struct Preconditions<'a> {
    /// The broker leads in this epoch. Otherwise the append fails with `NotLeader`.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The log ends at this offset. Otherwise the append fails with `UnexpectedAppendOffset`.
    pub log_end_offset: Option<Offset>,
    /// Decides whether a batch that leaves a gap in its producer's sequence has to wait for an earlier one. The append
    /// then fails with `EarlierBatchExpected`.
    pub must_wait: Option<&'a mut (dyn FnMut(SequenceGap) -> bool + Send)>,
}

impl Partition {
    /// [`Partition::prepare`], and then [`Partition::append_if`] without preconditions.
    pub async fn append(
        &self,
        records: BytesMut,
        origin: AppendOrigin,
        acks: Acks,
        now: Timestamp,
    ) -> Result<Appended, AppendFailure> {
        let prepared = self.prepare(records, origin, now).await;
        self.append_if(Preconditions::default(), prepared, acks, now).await
    }

    /// See [`Validator::prepare`](super::Validator::prepare). Cancel-safe.
    pub async fn prepare(&self, records: BytesMut, origin: AppendOrigin, now: Timestamp) -> Prepared {
        self.validator(&records).await.prepare(records, origin, now, None)
    }

    /// As [`Partition::prepare`], for a coordinator. It may hold its shard's lock, so it does not queue behind clients.
    pub fn prepare_urgently(&self, records: BytesMut, origin: AppendOrigin, now: Timestamp) -> Prepared {
        self.urgent_validator(&records, FewTasks::OfNode).prepare(records, origin, now, None)
    }

    /// Whether the topic's configs ask for a check of the schema ids in a client's records.
    pub fn has_schema_validation(&self) -> bool {
        self.config.load().has_schema_validation
    }

    /// Whether the coordinator must verify the transaction before a batch is appended: see [`Log::begin_verification`].
    pub async fn begin_verification(
        &self,
        writer: TransactionalWriter,
        kind: Verification,
        now: Timestamp,
    ) -> Result<Option<VerificationGuard>, AppendFailure> {
        let mut log = self.lock_while_leading().await?;
        self.check_leader(-1)?;
        self.admit(&log)?;
        Ok(log.begin_verification(writer, kind, now).map_err(AppendError::Producer)?)
    }

    /// Appends a batch as the leader. The acknowledgement may have to wait: see [`Appended::wait`].
    ///
    /// Not cancel-safe: a dropped call may still have appended.
    pub async fn append_if(
        &self,
        expected: Preconditions<'_>,
        prepared: Prepared,
        acks: Acks,
        now: Timestamp,
    ) -> Result<Appended, AppendFailure> {
        self.count(Counted::ProduceRequests, 1);

        let mut locked = self.lock_to_append(expected.leader_epoch, acks).await;
        if matches!(locked, Err(AccessError::NotLeader)) || self.host.mandate.has_lapsed() {
            drop(locked);
            Box::pin(self.host.mandate.renewed()).await;
            Box::pin(self.host.handovers.finished()).await;
            // This broker may be the next leader. It must not reject this batch and then accept the next one.
            locked = self.lock_to_append(expected.leader_epoch, acks).await;
        }
        let (mut log, leader_epoch) = locked?;

        self.admit(&log)?;
        let transactional = prepared.transactional();
        if let Some((header, origin)) = &transactional {
            self.inherited.lock().admit(header, *origin)?;
        }
        if let Some((writer, must_wait)) = prepared.writer().zip(expected.must_wait) {
            let gap = self.core.lock().gap_before(writer, log.last_sequence(writer.producer_id));
            if gap.is_some_and(must_wait) {
                return Err(AccessError::EarlierBatchExpected.into());
            }
        }
        let log_end_offset = log.log_end_offset();
        if let Some(first_offset) = expected.log_end_offset
            && first_offset != log_end_offset
        {
            return Err(AppendError::from(UnexpectedAppendOffset { first_offset, log_end_offset }).into());
        }

        self.predict_write(&log, prepared.records(), now);
        let result = self.write(|| log.append_prepared(prepared, leader_epoch)).await;
        let info = self.on_appended(&mut log, result)?;
        if let Some((header, _)) = &transactional
            && header.attributes.is_control()
        {
            self.inherited.lock().on_marker(header.producer_id);
        }
        let wait = check_position(&info, log_end_offset)
            .and_then(|()| self.acknowledgement(acks, info.last_offset + 1))
            .map_err(|broken| self.on_broken_invariant(&broken))?;
        drop(log);

        if !info.duplicate {
            self.count(Counted::MessagesIn, info.records as u64);
            self.count(Counted::BytesIn, info.bytes as u64);
        }
        Ok(Appended { info, wait: wait.and_then(|wait| self.until(wait)) })
    }

    /// What the acknowledgement of the records below `end_offset` waits for. With `acks=all`, it never precedes their commit.
    fn acknowledgement(&self, acks: Acks, end_offset: Offset) -> Result<Option<AckWait>, BrokenInvariant> {
        let core = self.core.lock();
        let wait = core.acknowledgement(acks, end_offset);
        let committed = wait.and_then(|wait| wait.high_watermark).unwrap_or(core.high_watermark());
        invariant!(
            acks != Acks::All || committed >= end_offset,
            "the records below {end_offset} are acknowledged with acks=all at the high watermark {committed}"
        );
        Ok(wait)
    }

    /// Takes the append lock, and returns the leader epoch in which records may be appended.
    pub(super) async fn lock_to_append(
        &self,
        expected_epoch: Option<LeaderEpoch>,
        acks: Acks,
    ) -> Result<(MutexGuard<'_, Log>, LeaderEpoch), AccessError> {
        let log = self.lock_while_leading().await?;
        if self.is_offline() {
            return Err(AccessError::Offline);
        }
        let leader_epoch = self.core.lock().check_append(expected_epoch, acks)?;
        Ok((log, leader_epoch))
    }

    pub(super) fn on_appended(
        &self,
        log: &mut Log,
        result: Result<AppendInfo, AppendError>,
    ) -> Result<AppendInfo, AppendError> {
        match &result {
            Ok(info) if !info.duplicate => self.note_space_available(),
            Err(AppendError::DiskFull(error)) => self.note_full(error),
            Err(AppendError::Corrupt(corruption)) => _ = self.on_corruption(corruption),
            _ => {}
        }
        self.on_log_changed(log);
        self.request_write_back(log);

        let info = result?;
        if self.has_failed_alone() { Err(AppendError::Offline) } else { Ok(info) }
    }

    pub(super) fn note_full(&self, error: &DiskError) {
        if self.directory().health.note_full() {
            let pause = if self.config().is_retention_paused {
                ". Retention is paused after a restore of the metadata, so it frees no space. Run \"milena doctor\" to \
                 see how to resume it"
            } else {
                ""
            };
            tracing::error!(
                target: "kafka.log.LogManager",
                "No disk space left for {}. Produce requests are rejected until space is freed; other requests are \
                 still served. Cause: {error}{pause}",
                self.topic_partition
            );
        }
    }

    pub(super) fn note_space_available(&self) {
        if self.directory().health.note_space_available() {
            let name = &self.topic_partition;
            tracing::info!(
                target: "kafka.log.LogManager",
                "Disk space is available for {name} again: produce requests are accepted"
            );
        }
    }
}

/// A new batch fills exactly the offsets by which the log has grown. A duplicate or an empty request adds none.
fn check_position(info: &AppendInfo, end_before: Offset) -> Result<(), BrokenInvariant> {
    let is_new = !info.duplicate && info.first_offset >= 0;
    let written = if is_new { info.first_offset..info.last_offset + 1 } else { end_before..end_before };
    invariant!(written == (end_before..info.log_end_offset), "an append at offset {end_before} results in {info:?}");
    Ok(())
}
