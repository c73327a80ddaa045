//! The steps of a restore that the leader of a partition takes. Each may be repeated, also concurrently.
//!
//! The first error ends a request. Its earlier appends stay, and a retry skips them. No task runs between requests: the
//! client repeats a step until every leader has taken it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use milena_metadata::mirror::{Finding, MirrorChange, MirrorState, Parting, PartitionReport};
use milena_mirror::restore::{Entry, Refusal, Response, State, Status, Step, Target, check_end};
use milena_protocol::{LeaderEpoch, Offset};
use milena_replica::env::blocking;
use milena_replica::mirroring::{follow_source_start, start_mirror_at};
use milena_replica::replica::partition::{AccessError, AppendFailure, Partition, PartitionError};
use milena_storage::validate::{ValidateConfig, ValidationError};
use milena_storage::{AppendError, check_restored};
use tokio::time::{Instant, timeout_at};

use super::{Failure, deleted, submit};
use crate::handlers::support::errors::code_of;
use crate::node::Node;

/// The longest time for which a request keeps its memory.
const TIMEOUT_MAX_MS: i32 = 30_000;
/// Maximum reports in one request to the controller.
const REPORTS_MAX: usize = 2_000;

/// A partition that this broker leads, for the time of one request.
struct Led<'a> {
    node: &'a Node,
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
    deadline: Instant,
}

/// Why a step fails for one partition.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("a batch is invalid: {0}")]
    Invalid(#[from] ValidationError),
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error(transparent)]
    Log(AppendError),
    #[error("its replicas have not stored the records in time")]
    TimedOut,
}

impl From<AppendFailure> for StepError {
    fn from(failure: AppendFailure) -> Self {
        match failure {
            AppendFailure::Partition(error) => Self::Partition(error),
            AppendFailure::Log(AppendError::Validation(error)) => Self::Invalid(error),
            AppendFailure::Log(error) => Self::Log(error),
        }
    }
}

pub(super) async fn serve(
    node: &Node,
    target: &Target,
    step: Step,
    timeout_ms: i32,
    entries: &[Entry<'_>],
) -> Result<Response, Failure> {
    let state = state_of(node, target)?;
    let deadline = Instant::now() + Duration::from_millis(timeout_ms.clamp(0, TIMEOUT_MAX_MS) as u64);
    let mut all = Vec::with_capacity(entries.len());
    for entry in entries {
        all.push((Led::find(node, target, entry.partition, deadline)?, *entry));
    }

    let mut positions = Vec::new();
    match step {
        Step::Positions => {
            for (led, _) in &all {
                positions.push(led.checked(led.committed_log().await).await?);
            }
        }
        Step::Append if state != State::Restoring => return Err(finished(&target.name)),
        Step::Append => {
            for (led, entry) in &mut all {
                led.checked(Box::pin(led.append(entry)).await).await?;
            }
            for (led, entry) in &all {
                led.checked(led.until_committed(entry.at).await).await?;
                led.partition.request_uploads();
            }
            Box::pin(raise_starts(node, &all)).await?;
        }
        Step::Finish => Box::pin(finish(node, target, &all)).await?,
    }
    let status = Status { state: state_of(node, target)?, ..Status::default() };
    Ok(Response { status, positions, ..Response::default() })
}

/// The state of the topic, if the client's restore has created it.
pub(super) fn state_of(node: &Node, target: &Target) -> Result<State, Failure> {
    let (image, name) = (node.replicas.host().newest_image(), &target.name);
    let topic = image.topics.by_name(name).filter(|it| it.id == target.topic_id).ok_or_else(|| deleted(name))?;
    let restored = image.mirrors.topic(topic.id).filter(|it| it.restore_id == Some(target.restore_id));
    // The restore id of an undelete is the id of the deleted topic, which is no secret.
    let restored = restored.filter(|_| image.undeleting(topic.id).is_none());
    let Some(state) = restored.map(|restored| State::of(restored.state)) else {
        let message = format!("This restore has not created the topic {name}, so it cannot write to it.");
        return Err(Failure::new(ResponseError::PolicyViolation, message));
    };
    if state != State::Finished && topic.partition_count() != target.partitions {
        let message =
            format!("The topic {name} has {} partitions, not {}.", topic.partition_count(), target.partitions);
        return Err(Failure::new(ResponseError::InvalidPartitions, message));
    }
    Ok(state)
}

fn finished(topic: &str) -> Failure {
    let message = format!("Another process has finished the restore of the topic {topic}. Run the restore again.");
    Failure::new(ResponseError::PolicyViolation, message)
}

/// Raises the log starts that are inside a batch. It stores them at once, or a crash would expose deleted records.
async fn raise_starts(node: &Node, all: &[(Led<'_>, Entry<'_>)]) -> Result<(), Failure> {
    let (mut by_log_dir, mut outcome) = (BTreeMap::new(), Ok(()));
    for (led, entry) in all.iter().filter(|(led, entry)| led.partition.log_start_offset() < entry.start) {
        let raised = follow_source_start(node, &led.partition, led.leader_epoch, entry.start).await;
        outcome = outcome.and(led.checked(raised.map_err(StepError::from)).await);
        by_log_dir.insert(led.partition.log_dir(), led);
    }
    for led in by_log_dir.into_values() {
        let scanner = led.partition.progress().scanners.permit().await;
        let written = blocking(scanner, || node.replicas.write_bounds(&led.partition));
        led.checked(written.map_err(|error| StepError::Partition(error.into()))).await?;
    }
    outcome
}

/// Ends the restore of these partitions as a forced cutover does, and succeeds once they accept producers.
async fn finish(node: &Node, target: &Target, all: &[(Led<'_>, Entry<'_>)]) -> Result<(), Failure> {
    if state_of(node, target)? == State::Restoring {
        for (led, entry) in all {
            led.checked(led.check_end(entry.at).await).await?;
        }
        let topics = vec![target.topic_id];
        submit(node, MirrorChange::SetState { topics, state: MirrorState::Forced, rules: Vec::new() }, None).await?;
    }

    let mut reports = Vec::new();
    for (led, entry) in all {
        reports.extend(led.checked(Box::pin(led.close(entry.at)).await).await?);
    }
    for some in reports.chunks(REPORTS_MAX) {
        let (broker_id, broker_epoch) = (node.id, node.broker_epoch);
        submit(node, MirrorChange::Report { broker_id, broker_epoch, reports: some.to_vec() }, None).await?;
    }

    // The controller ignores the report of a former leader.
    for (led, _) in all {
        led.checked(led.partition.check_writable().map_err(|_| not_leader())).await?;
    }
    Ok(())
}

fn not_leader() -> StepError {
    StepError::Partition(AccessError::NotLeader.into())
}

impl<'a> Led<'a> {
    fn find(node: &'a Node, target: &Target, index: i32, deadline: Instant) -> Result<Self, Failure> {
        let partition = node.replicas.get(target.topic_id, index).map_err(PartitionError::from);
        let led =
            partition.and_then(|it| Ok(Self { node, leader_epoch: it.check_leader(-1)?, partition: it, deadline }));
        led.map_err(|error| Failure::new(code_of(&error), format!("Cannot restore {}-{index}: {error}.", target.name)))
    }

    /// Converts the error of a step.
    async fn checked<T>(&self, outcome: Result<T, StepError>) -> Result<T, Failure> {
        let mut error = match outcome {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        // The log of a former leader says nothing about the partition.
        if matches!(error, StepError::Refused(_)) {
            let doubtful = Box::pin(self.node.successors.doubtful(|| BTreeSet::from([self.partition.id()]))).await;
            if !doubtful.is_empty() || self.partition.leader_epoch() != Some(self.leader_epoch) {
                error = not_leader();
            }
        }

        let name = &self.partition.topic_partition;
        let code = match &error {
            StepError::Refused(Refusal::Malformed) | StepError::Invalid(_) => ResponseError::InvalidRecord,
            StepError::Refused(_) => ResponseError::OffsetOutOfRange,
            // Another client has changed the log or the topic's state. A retry begins with the new ones.
            StepError::Partition(PartitionError::Refused(AccessError::NotCopying | AccessError::OffsetOutOfRange))
            | StepError::Log(AppendError::UnexpectedAppendOffset(_))
            | StepError::TimedOut => ResponseError::RequestTimedOut,
            StepError::Partition(error) => code_of(error),
            StepError::Log(_) => ResponseError::KafkaStorageError,
        };
        Err(Failure::new(code, format!("Cannot restore {name}: {error}.")))
    }

    /// The offsets of the log, including uncommitted records.
    fn local(&self) -> Range<Offset> {
        self.partition.log_start_offset()..self.partition.reader().log_end_offset()
    }

    async fn until_committed(&self, end: Offset) -> Result<(), StepError> {
        let Some(wait) = self.partition.until_committed(self.leader_epoch, end) else { return Ok(()) };
        Ok(timeout_at(self.deadline, wait.done()).await.map_err(|_| StepError::TimedOut)??)
    }

    async fn committed_log(&self) -> Result<Range<Offset>, StepError> {
        let log = self.local();
        self.until_committed(log.end).await?;
        Ok(log)
    }

    /// Appends the batches that the log lacks. Afterwards `entry.at` is the end of the last batch.
    async fn append(&self, entry: &mut Entry<'_>) -> Result<(), StepError> {
        let Self { node, partition, leader_epoch, .. } = self;
        entry.check()?;
        loop {
            let mut log = self.local();
            entry.skip_to(log.end)?;
            if entry.records.is_empty() {
                return Ok(());
            }
            if Instant::now() >= self.deadline {
                return Err(StepError::TimedOut);
            }

            let config = partition.config();
            let check = || check_restored(entry.records, &ValidateConfig::new(&partition.topic_partition, &config));
            let checked = node.replicas.host().workers.compute(check).await?;
            if let Some(offset) = entry.moves_log(&log, checked.first_offset) {
                Box::pin(start_mirror_at(node, partition, *leader_epoch, offset, node.now())).await?;
                log.end = offset;
            }
            if checked.first_offset < log.end {
                return Err(Refusal::Different { log_end: log.end }.into());
            }

            let records = BytesMut::from(&entry.records[..checked.bytes]);
            match partition.append_mirrored(*leader_epoch, log.end, records, node.now()).await {
                // Another request has appended first.
                Ok(_) | Err(AppendFailure::Log(AppendError::UnexpectedAppendOffset(_))) => {}
                Err(failure) => return Err(failure.into()),
            }
        }
    }

    /// Checks that the saved batches end at `expected`.
    async fn check_end(&self, expected: Offset) -> Result<(), StepError> {
        let (image, id) = (self.node.replicas.host().newest_image(), self.partition.id());
        if let Some(parting) = image.mirrors.partition(id.topic_id, id.partition).parting {
            return Ok(check_end(State::Finished, parting.copied_end, parting.copied_end, expected)?);
        }
        let log_end = self.local().end;
        let aborts_from = if log_end > expected { self.partition.last_aborts().await?.1 } else { log_end };

        // Another request may have appended markers, or ended the restore, since the metadata was read.
        let image = self.node.replicas.host().newest_image();
        let state = image.mirrors.refuses_writes(id.topic_id, id.partition).ok_or_else(not_leader)?;
        Ok(check_end(State::of(state), log_end, aborts_from, expected)?)
    }

    /// Aborts the open transactions, and commits the log. Returns the report, unless the controller already has one.
    async fn close(&self, copied_end: Offset) -> Result<Option<PartitionReport>, StepError> {
        let Self { node, partition, leader_epoch, .. } = self;
        let (topic_id, partition_id) = (partition.topic_id, partition.topic_partition.partition);
        self.check_end(copied_end).await?;
        if node.replicas.host().newest_image().mirrors.refuses_writes(topic_id, partition_id).is_none() {
            return Ok(None);
        }

        let aborted = partition.abort_mirrored_transactions(*leader_epoch, node.now()).await?;
        if !aborted.is_empty() {
            let (name, count) = (&partition.topic_partition, aborted.len());
            tracing::info!(target: "kafka.log.LogManager", "The restore of {name} aborted {count} open transaction(s)");
        }
        let end = partition.end_mirror(*leader_epoch).await?.ok_or(StepError::TimedOut)?;
        // An append that began before the topic's state changed may have ended after the first check.
        self.check_end(copied_end).await?;
        self.until_committed(end).await?;

        // A restored topic has no source, so it shares no offsets with one.
        let log_start = partition.log_start_offset();
        let parting = Parting { copied_end, log_start, at_ms: node.now(), is_forced: true, ..Parting::default() };
        let finding = Finding::Ended(end, Some(parting));
        Ok(Some(PartitionReport { topic_id, partition_id, leader_epoch: *leader_epoch, finding }))
    }
}
