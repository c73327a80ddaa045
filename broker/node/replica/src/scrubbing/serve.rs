//! What a replica does for another broker, and for its own leader.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_protocol::Offset;
use milena_storage::LogReader;
use milena_storage::scrub::{Piece, Question, Wanted};
use uuid::Uuid;

use super::api::{self, Answer, Ask, Job, Reply, Request, Status, Urgency};
use super::scrubber::{Scrubber, TARGET};
use crate::replica::partition::Partition;
use crate::store_access::Place;

/// The batches in one answer, unless its only batch is larger.
const PIECE_BYTES: usize = 4 << 20;

/// A replica that can be read, whether its log is open or not.
struct Readable {
    reader: Arc<LogReader>,
    high_watermark: Offset,
    log_dir: usize,
}

impl Scrubber {
    /// Answers the body of a ReplicaCheck request. Cancel-safe.
    ///
    /// # Errors
    /// The body is not that of such a request.
    pub async fn serve(self: &Arc<Self>, body: &[u8]) -> Result<Vec<u8>, ResponseError> {
        let Request { topic, partition, ask } =
            serde_json::from_slice(body).map_err(|_| ResponseError::InvalidRequest)?;
        let reply = self.answer((Uuid::from_u64_pair(topic.0, topic.1), partition), ask).await;
        api::encode(&reply).map_err(|_| ResponseError::UnknownServerError)
    }

    /// Asks this broker or another one. A refusal names the broker. Cancel-safe.
    pub(super) async fn ask(self: &Arc<Self>, broker: i32, place: Place, ask: Ask) -> Reply {
        let reply = if broker == self.node.id {
            self.answer(place, ask).await
        } else {
            self.ask_other(broker, place, ask).await
        };
        reply.map_err(|reason| format!("broker {broker}: {reason}"))
    }

    /// Has a broker do a job, however long that takes. Cancel-safe: a digest stops, and healing goes on.
    pub(super) async fn run_job(self: &Arc<Self>, broker: i32, place: Place, job: Job) -> Reply {
        let ask = Ask::Job(rand::random(), job);
        loop {
            match self.ask(broker, place, ask.clone()).await? {
                Answer::Running => {}
                answer => return Ok(answer),
            }
        }
    }

    async fn answer(self: &Arc<Self>, place: Place, ask: Ask) -> Reply {
        if !self.is_enabled() {
            return Err("milena.version is below 5".to_owned());
        }
        match ask {
            Ask::Status => self.status(place).await.map(Answer::Status),
            Ask::Piece(wanted) => self.piece(place, wanted).await.map(Answer::Piece),
            Ask::Note(record) => {
                self.hosted(place)?;
                self.records.lock().insert(place, record);
                Ok(Answer::Done(Vec::new()))
            }
            Ask::Job(id, job) => {
                let outcome = self.jobs.wait(id, Box::pin(Arc::clone(self).work(place, job))).await;
                outcome.map_err(|busy| busy.to_string())?.unwrap_or(Ok(Answer::Running))
            }
        }
    }

    async fn work(self: Arc<Self>, place: Place, job: Job) -> Reply {
        match job {
            Job::Digest(question, urgency) => self.digest(place, question, urgency).await,
            mending => self.heal_apart(place, mending).await.map(Answer::Done).map_err(|obstacle| obstacle.reason),
        }
    }

    fn hosted(&self, place: Place) -> Result<Arc<Partition>, String> {
        self.node.replicas.hosted(place).ok_or_else(|| "its replica is offline".to_owned())
    }

    async fn readable(&self, place: Place) -> Result<Readable, String> {
        if let Some((log_dir, _)) = self.damage().get(place).and_then(|damaged| damaged.refusal) {
            let replicas = Arc::clone(&self.node.replicas);
            let read = crate::env::spawn_blocking(move || replicas.read_refused(place, log_dir)).await;
            let (reader, _) = read.map_err(|error| error.to_string())??;
            return Ok(Readable { reader: Arc::new(reader), high_watermark: 0, log_dir });
        }
        let partition = self.hosted(place)?;
        if partition.progress().hangs() {
            return Err("its log dir hangs".to_owned());
        }
        Ok(Readable {
            reader: partition.shared_reader(),
            high_watermark: partition.high_watermark(),
            log_dir: partition.log_dir(),
        })
    }

    async fn status(&self, place: Place) -> Result<Status, String> {
        let Readable { reader, high_watermark, log_dir } = self.readable(place).await?;
        Ok(Status {
            log_start_offset: reader.log_start_offset(),
            lost_from: reader.lost_from(),
            given_up_end: self.given_up.lock().get(&place).copied().unwrap_or(0),
            log_end_offset: reader.log_end_offset(),
            high_watermark,
            last_stable_offset: reader.last_stable_offset(high_watermark),
            first_dirty_offset: reader.first_dirty_offset(),
            is_compacted: reader.is_compacted(),
            is_healing: *self.healed.lock() == Some(place),
            is_source: !self.node.replicas.is_doubted(place, log_dir),
        })
    }

    async fn piece(&self, place: Place, wanted: Wanted) -> Result<Piece, String> {
        let Readable { reader, high_watermark, .. } = self.readable(place).await?;
        // The records below the leader's start are deleted. A follower's start may be a loss of its own.
        let start = reader.deleted_end();
        if wanted.offsets.start < start && self.hosted(place).is_ok_and(|partition| partition.leader_epoch().is_some())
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

    async fn digest(&self, place: Place, question: Question, urgency: Urgency) -> Reply {
        let (partition, offsets) = (self.hosted(place)?, question.offsets.clone());
        let digest = self.reading.digest(partition.shared_reader(), question, urgency).await;
        let digest = digest.map_err(|error| error.to_string())?;
        // The files of a deleted topic are missing, too.
        self.hosted(place)?;

        for reason in self.damage().on_scrub(place, &offsets, &digest.damage) {
            tracing::error!(target: TARGET, "A scrub has found damage in {}: {reason}", partition.topic_partition);
        }
        Ok(Answer::Digest(digest))
    }
}
