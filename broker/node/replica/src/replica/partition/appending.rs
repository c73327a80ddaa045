//! A leader's appends, and the steps that follow every append.

use bytes::BytesMut;
use milena_partition_core::SequenceGap;
use milena_protocol::{LeaderEpoch, Offset, Timestamp};
use milena_storage::error::{DiskError, UnexpectedAppendOffset};
use milena_storage::{
    AppendError, AppendInfo, AppendOrigin, Log, Prepared, TransactionalWriter, Verification, VerificationGuard,
};
use tokio::sync::MutexGuard;

use super::{AccessError, AppendFailure, Appended, Partition};
use crate::env::FewTasks;
use crate::metrics::traffic::Counted;

/// Decides whether the batch of an idempotent producer that leaves a gap has to wait for an earlier one.
type HoldsBatch<'a> = &'a mut (dyn FnMut(SequenceGap) -> bool + Send);

impl Partition {
    /// Appends records as the leader. The acknowledgement may have to wait: see [`Appended::wait`].
    ///
    /// Not cancel-safe: a dropped call may still have appended.
    pub async fn append(
        &self,
        records: BytesMut,
        origin: AppendOrigin,
        acks: i16,
        now: Timestamp,
    ) -> Result<Appended, AppendFailure> {
        self.append_in(None, None, self.prepare(records, origin, now).await, None, acks, now).await
    }

    /// See [`Validator::prepare`](super::Validator::prepare). Cancel-safe.
    pub async fn prepare(&self, records: BytesMut, origin: AppendOrigin, now: Timestamp) -> Prepared {
        self.validator(&records).await.prepare(records, origin, now, None)
    }

    /// Whether the topic's configs ask for a check of the schema ids in a client's records.
    pub fn has_schema_validation(&self) -> bool {
        self.config.load().has_schema_validation
    }

    /// As [`Partition::append`], for the result of [`Partition::prepare`].
    ///
    /// # Errors
    /// Also `EarlierBatchExpected`, if `holds` returns `true`.
    pub async fn append_prepared(
        &self,
        prepared: Prepared,
        holds: HoldsBatch<'_>,
        acks: i16,
        now: Timestamp,
    ) -> Result<Appended, AppendFailure> {
        self.append_in(None, None, prepared, Some(holds), acks, now).await
    }

    /// Appends a coordinator's records with `acks=all`, if this broker still leads in the epoch in which the
    /// coordinator created them.
    pub async fn append_in_term(
        &self,
        leader_epoch: LeaderEpoch,
        records: BytesMut,
        origin: AppendOrigin,
        now: Timestamp,
    ) -> Result<Appended, AppendFailure> {
        // The caller holds its shard's lock.
        let prepared = self.urgent_validator(&records, FewTasks::OfNode).prepare(records, origin, now, None);
        self.append_in(Some(leader_epoch), None, prepared, None, -1, now).await
    }

    /// Appends a client's batch with `acks=all`, if the log ends at the offset `at` in this leader epoch.
    ///
    /// # Errors
    /// `UnexpectedAppendOffset` if it ends elsewhere; otherwise as [`Partition::append_in_term`].
    pub async fn append_at(
        &self,
        leader_epoch: LeaderEpoch,
        at: Offset,
        records: BytesMut,
        now: Timestamp,
    ) -> Result<Appended, AppendFailure> {
        self.append_in(
            Some(leader_epoch),
            Some(at),
            self.prepare(records, AppendOrigin::Client, now).await,
            None,
            -1,
            now,
        )
        .await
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

    async fn append_in(
        &self,
        term: Option<LeaderEpoch>,
        at: Option<Offset>,
        prepared: Prepared,
        holds: Option<HoldsBatch<'_>>,
        acks: i16,
        now: Timestamp,
    ) -> Result<Appended, AppendFailure> {
        self.count(Counted::ProduceRequests, 1);

        let mut locked = self.lock_to_append(term, acks).await;
        if matches!(locked, Err(AccessError::NotLeader)) || self.host.mandate.has_lapsed() {
            drop(locked);
            Box::pin(self.host.mandate.renewed()).await;
            Box::pin(self.host.handovers.finished()).await;
            // This broker may be the next leader. It must not reject this batch and then accept the next one.
            locked = self.lock_to_append(term, acks).await;
        }
        let (mut log, leader_epoch) = locked?;

        self.admit(&log)?;
        if let Some((writer, holds)) = prepared.writer().zip(holds) {
            let gap = self.core.lock().gap_before(writer, log.last_sequence(writer.producer_id));
            if gap.is_some_and(holds) {
                return Err(AccessError::EarlierBatchExpected.into());
            }
        }
        if let Some(first_offset) = at
            && first_offset != log.log_end_offset()
        {
            let unexpected = UnexpectedAppendOffset { first_offset, log_end_offset: log.log_end_offset() };
            return Err(AppendError::from(unexpected).into());
        }

        self.predict_write(&log, prepared.records(), now);
        let result = self.write(|| log.append_prepared(prepared, leader_epoch)).await;
        let info = self.on_appended(&mut log, result)?;
        let wait = self.core.lock().acknowledgement(acks, info.last_offset + 1);
        drop(log);

        if !info.duplicate {
            self.count(Counted::MessagesIn, info.records as u64);
            self.count(Counted::BytesIn, info.bytes as u64);
        }
        Ok(Appended { info, wait: wait.and_then(|wait| self.until(wait)) })
    }

    /// Takes the append lock, and returns the leader epoch in which records may be appended.
    pub(super) async fn lock_to_append(
        &self,
        term: Option<LeaderEpoch>,
        acks: i16,
    ) -> Result<(MutexGuard<'_, Log>, LeaderEpoch), AccessError> {
        let log = self.lock_while_leading().await?;
        if self.is_offline() {
            return Err(AccessError::Offline);
        }
        let leader_epoch = self.core.lock().check_append(term, acks)?;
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
