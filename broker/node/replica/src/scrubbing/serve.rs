//! Serves ReplicaCheck operations, for other brokers and for this one.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use milena_metadata::integrity::cover;
use milena_protocol::{LeaderEpoch, Offset, TopicIdPartition};
use milena_storage::LogReader;
use milena_storage::scrub::{Corruption, Piece, Question, Wanted};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::api::{self, CheckResponse, Job, Operation, Reply, Request, Status, Urgency};
use super::condition::last_epochs;
use super::scrubber::{Scrubber, TARGET};
use crate::events::{self, Event};
use crate::replica::partition::Partition;

/// Maximum bytes of batches in one response, unless its only batch is larger.
pub(super) const PIECE_BYTES: usize = 4 << 20;
/// How long a hold waits for the cleaner to release the log, and how often it checks.
const CLEANER_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A replica that can be read, whether its log is open or not.
struct Readable {
    reader: Arc<LogReader>,
    high_watermark: Offset,
    leads_in: Option<LeaderEpoch>,
}

impl Scrubber {
    /// Handles the body of a ReplicaCheck request, and returns the body of the response. Cancel-safe.
    ///
    /// # Errors
    /// The body is not that of such a request.
    pub async fn serve(self: &Arc<Self>, body: &[u8]) -> Result<Vec<u8>, ResponseError> {
        let Request { topic, partition, operation } =
            serde_json::from_slice(body).map_err(|_| ResponseError::InvalidRequest)?;
        let reply =
            self.handle(TopicIdPartition::new(Uuid::from_u64_pair(topic.0, topic.1), partition), operation).await;
        api::encode(&reply).map_err(|_| ResponseError::UnknownServerError)
    }

    /// Runs an operation on this broker or another one. An error names the broker. Cancel-safe.
    pub(super) async fn call(
        self: &Arc<Self>,
        broker: i32,
        partition_id: TopicIdPartition,
        operation: Operation,
    ) -> Reply {
        let reply = if broker == self.node.id {
            self.handle(partition_id, operation).await
        } else {
            self.call_remote(broker, partition_id, operation).await
        };
        reply.map_err(|reason| format!("a request to broker {broker} failed: {reason}"))
    }

    /// Runs a job on a broker, and waits without a timeout. Cancel-safe: a digest stops, and a repair continues.
    pub(super) async fn run_job(self: &Arc<Self>, broker: i32, partition_id: TopicIdPartition, job: Job) -> Reply {
        let operation = Operation::Job(rand::random(), job);
        loop {
            match self.call(broker, partition_id, operation.clone()).await? {
                CheckResponse::Running => {}
                response => return Ok(response),
            }
        }
    }

    async fn handle(self: &Arc<Self>, partition_id: TopicIdPartition, operation: Operation) -> Reply {
        let (holds, done) = (&self.host().holds, || CheckResponse::Done(Vec::new()));
        self.require_enabled()?;
        match operation {
            Operation::Status => self.status(partition_id).await.map(CheckResponse::Status),
            Operation::Piece(wanted) => self.piece(partition_id, wanted).await.map(CheckResponse::Piece),
            Operation::Note(record) => {
                self.hosted(partition_id)?;
                self.records.lock().insert(partition_id, record);
                Ok(done())
            }
            Operation::Differs(differs) => {
                self.hosted(partition_id)?;
                self.host().change_findings(partition_id, |it| it.integrity.on_comparison(differs));
                self.store_integrity().await;
                Ok(done())
            }
            Operation::Removed(offsets) => {
                self.hosted(partition_id)?;
                self.host().change_findings(partition_id, |it| it.integrity.removed.add(&offsets));
                self.store_integrity().await;
                Ok(done())
            }
            Operation::Hold(id) => self.hold(partition_id, id).await.map(|()| done()),
            Operation::Renew(id) => self.held(partition_id, id).map(|_| done()),
            Operation::Release(id) => {
                holds.end((partition_id, id));
                Ok(done())
            }
            Operation::Start(id) => self.start_of_copy(partition_id, id).await,
            Operation::Copy(id, offsets, bytes) => {
                self.copy(partition_id, id, offsets, bytes).await.map(CheckResponse::Piece)
            }
            Operation::Job(id, job) => {
                let outcome = self.jobs.wait(id, Box::pin(Arc::clone(self).work(partition_id, job))).await;
                outcome.map_err(|busy| busy.to_string())?.unwrap_or(Ok(CheckResponse::Running))
            }
        }
    }

    async fn work(self: Arc<Self>, partition_id: TopicIdPartition, job: Job) -> Reply {
        match job {
            Job::Digest(question, urgency) => self.digest(partition_id, question, urgency).await,
            Job::Describe => Ok(CheckResponse::Condition(self.condition(partition_id).await)),
            repair => self
                .spawn_repair(partition_id, repair)
                .await
                .map(CheckResponse::Done)
                .map_err(|obstacle| obstacle.reason),
        }
    }

    fn hosted(&self, partition_id: TopicIdPartition) -> Result<Arc<Partition>, String> {
        self.node.replicas.hosted(partition_id).ok_or_else(|| "its replica is offline".to_owned())
    }

    async fn readable(&self, partition_id: TopicIdPartition) -> Result<Readable, String> {
        if let Some(log_dir) = self.host().integrity.get(partition_id).refused_in {
            let replicas = Arc::clone(&self.node.replicas);
            let scanner = replicas.directories().get(log_dir).health.progress.scanners.permit().await;
            let read = crate::env::spawn_blocking(scanner, move || replicas.read_refused(partition_id, log_dir)).await;
            let (reader, _) = read.map_err(|error| error.to_string())??;
            return Ok(Readable { reader: Arc::new(reader), high_watermark: 0, leads_in: None });
        }
        let partition = self.hosted(partition_id)?;
        if partition.progress().hangs() {
            return Err("its log dir is not responding".to_owned());
        }
        Ok(Readable {
            reader: partition.shared_reader(),
            high_watermark: partition.high_watermark(),
            leads_in: partition.leader_epoch(),
        })
    }

    async fn status(&self, partition_id: TopicIdPartition) -> Result<Status, String> {
        let Readable { reader, high_watermark, leads_in } = self.readable(partition_id).await?;
        // A loss is recorded before the log start moves, so it is read afterwards.
        let (log_start_offset, deleted_end) = (reader.log_start_offset(), reader.deleted_end());
        let (integrity, image) = (self.host().integrity.get(partition_id).integrity, self.host().newest_image());
        let registration = image
            .topics
            .partition_by_id(partition_id.topic_id, partition_id.partition)
            .ok_or("the topic was deleted")?;
        let lost = cover(&registration.integrity.lost, &integrity.given_up);
        // A new replica may have a log from an earlier assignment.
        let is_settled = !registration.is_newcomer(self.node.id);
        Ok(Status {
            log_start_offset,
            lost_from: Some(deleted_end).filter(|end| *end < log_start_offset),
            given_up_start: lost.start,
            given_up_end: lost.end,
            vanished: reader.vanished(),
            log_end_offset: reader.log_end_offset(),
            epochs: last_epochs(&reader),
            high_watermark,
            last_stable_offset: reader.last_stable_offset(high_watermark),
            first_dirty_offset: reader.first_dirty_offset(),
            is_compacted: reader.is_compacted(),
            is_copying: self.repairs.copying.is_taken(partition_id),
            is_source: is_settled && integrity.may_give_range(),
            may_give_log: is_settled && integrity.may_give_log(),
            leads_in,
            size_in_bytes: reader.size_in_bytes(),
        })
    }

    async fn hold(&self, partition_id: TopicIdPartition, id: u64) -> Result<(), String> {
        let host = self.host();
        host.holds.begin((partition_id, id), &self.hosted(partition_id)?.shared_reader(), host.monotonic());
        let is_free = async {
            while host.rewriting.is_taken(partition_id) {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(CLEANER_TIMEOUT, is_free).await.map_err(|_| {
            host.holds.end((partition_id, id));
            "that broker's log cleaner did not pause in time".to_owned()
        })
    }

    fn held(&self, partition_id: TopicIdPartition, id: u64) -> Result<Arc<LogReader>, String> {
        self.hosted(partition_id)?;
        self.host()
            .holds
            .renew((partition_id, id), self.host().monotonic())
            .ok_or_else(|| "its log changed during the verification or repair".to_owned())
    }

    async fn start_of_copy(&self, partition_id: TopicIdPartition, id: u64) -> Reply {
        let reader = self.held(partition_id, id)?;
        let start = self.reading.run(Urgency::Now, move |_| {
            let start = reader.first_base_offset();
            Ok(CheckResponse::Start(start, reader.producers_at(start)?))
        });
        start.await.map_err(|error| error.to_string())
    }

    async fn copy(
        &self,
        partition_id: TopicIdPartition,
        id: u64,
        offsets: Range<Offset>,
        bytes: usize,
    ) -> Result<Piece, String> {
        let (reader, start) = (self.held(partition_id, id)?, offsets.start);
        let wanted = Wanted { offsets, witnesses: Vec::new(), is_forced: true };
        let piece = self.reading.run(Urgency::Now, move |pace| reader.piece(&wanted, 0, bytes.min(PIECE_BYTES), pace));
        let piece = piece.await.map_err(|error| error.to_string())?;

        if start < self.held(partition_id, id)?.first_base_offset() {
            return Err(format!("retention deleted offset {start} while the log was being copied"));
        }
        if piece.end_offset <= start {
            self.host().change_findings(partition_id, |findings| findings.suspects.insert(start));
            return Err(format!("it cannot read offset {start} from its log"));
        }
        Ok(piece)
    }

    async fn piece(&self, partition_id: TopicIdPartition, wanted: Wanted) -> Result<Piece, String> {
        let Readable { reader, high_watermark, .. } = self.readable(partition_id).await?;
        // The records below the leader's log start are deleted. A follower's log start does not prove that, because the
        // follower may have lost records.
        let start = reader.deleted_end();
        if wanted.offsets.start < start
            && self.hosted(partition_id).is_ok_and(|partition| partition.leader_epoch().is_some())
        {
            let first = self.read_piece(&reader, wanted.clone(), high_watermark).await?;
            let skipped = Piece { end_offset: start.min(wanted.offsets.end), ..Piece::default() };
            return Ok(if first.end_offset > wanted.offsets.start { first } else { skipped });
        }
        self.read_piece(&reader, wanted, high_watermark).await
    }

    async fn read_piece(
        &self,
        reader: &Arc<LogReader>,
        wanted: Wanted,
        high_watermark: Offset,
    ) -> Result<Piece, String> {
        let reader = Arc::clone(reader);
        let piece =
            self.reading.run(Urgency::Now, move |pace| reader.piece(&wanted, high_watermark, PIECE_BYTES, pace));
        piece.await.map_err(|error| error.to_string())
    }

    async fn digest(&self, partition_id: TopicIdPartition, question: Question, urgency: Urgency) -> Reply {
        let (partition, offsets) = (self.hosted(partition_id)?, question.offsets.clone());
        let digest = self.reading.digest(partition.shared_reader(), question, urgency).await;
        let digest = digest.map_err(|error| error.to_string())?;
        // The files of a deleted topic are missing, too.
        self.hosted(partition_id)?;

        self.on_scrub(&partition, &offsets, &digest.corruptions);
        Ok(CheckResponse::Digest(digest))
    }

    /// Records the result of a scrub: the segments that begin in `offsets` were read from the device, and those in
    /// `found` are corrupt.
    pub(super) fn on_scrub(&self, partition: &Partition, offsets: &Range<Offset>, found: &[Corruption]) {
        self.host().change_findings(partition.id(), |findings| {
            // A read takes its bytes from the page cache, which may be corrupt while the device is sound.
            let is_confirmed = |base_offset: Offset| found.iter().any(|it| it.base_offset == base_offset);
            findings
                .integrity
                .corrupt
                .retain(|it, _| findings.is_offline || !offsets.contains(it) || is_confirmed(*it));
            for Corruption { base_offset, reason } in found {
                if findings.add_corrupt(*base_offset, reason.clone()) {
                    events::emit(Event::CorruptionFound(partition.topic_partition.clone()));
                    tracing::error!(
                        target: TARGET,
                        "A scrub (check of the stored data) found corruption in {}: {reason}. Check the disk. \"milena \
                         doctor\" shows the state of the repair",
                        partition.topic_partition
                    );
                }
            }
        });
    }
}
