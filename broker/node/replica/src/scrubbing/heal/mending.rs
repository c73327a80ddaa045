//! One mending, from its plan to the exchange of the segments.

use std::sync::Arc;

use milena_metrics::verification::Repair;
use milena_protocol::TopicPartition;
use milena_storage::compaction::Pace;
use milena_storage::scrub::{Aim, Mended, Mending, Piece, ScrubError, Wanted};
use milena_storage::{LogConfig, LogReader, Replacement};
use parking_lot::Mutex;

use crate::replica::partition::Partition;
use crate::scrubbing::api::{Answer, Ask, Urgency};
use crate::scrubbing::scrubber::{Scrubber, TARGET};
use crate::store_access::Place;

/// The log that is mended.
pub(super) enum Patient<'a> {
    Open(&'a Arc<Partition>),
    Refused { place: Place, name: &'a TopicPartition, log_dir: usize, reader: Arc<LogReader>, config: Arc<LogConfig> },
}

/// The threads of the steps take it in turns.
type Shared = Arc<Mutex<Mending>>;

impl Scrubber {
    /// Returns a sentence about the repair, or `None` if no source has anything for a gap. The error says why nothing has changed.
    pub(super) async fn mend(
        &self,
        patient: &Patient<'_>,
        aim: Aim,
        reason: String,
        sources: &[i32],
    ) -> Result<Option<String>, String> {
        let (place, name, reader, config) = match patient {
            Patient::Open(it) => (it.place(), &it.topic_partition, it.shared_reader(), it.config()),
            Patient::Refused { place, name, reader, config, .. } => {
                (*place, *name, Arc::clone(reader), Arc::clone(config))
            }
        };
        let now = self.node.now();
        if let Patient::Open(partition) = patient {
            // A write there would count as a failure of the whole disk.
            let (dir, directories) = (partition.with_log(|log| log.dir()).await, self.node.replicas.directories());
            if crate::env::blocking(|| directories.names_in(partition.log_dir(), &dir)).is_empty() {
                return Err(
                    "its directory is missing; restart the broker, and it copies the partition again".to_owned()
                );
            }
            partition
                .with_log(|log| log.close_for_mending(&aim.offsets(), now))
                .await
                .map_err(|error| error.to_string())?;
            partition.request_commit();
        }

        let (planned, of_plan) = (aim.clone(), Arc::clone(&reader));
        let mending = self.step(move |pace| Mending::plan(&of_plan, planned, config, now, pace)).await?;
        let mending = Arc::new(Mutex::new(mending));
        let built = self.build(&mending, place, sources).await;
        if built.is_ok() && matches!(aim, Aim::Gaps(_)) && mending.lock().mended().copied_bytes == 0 {
            crate::env::blocking(|| mending.lock().abandon());
            return Ok(None);
        }
        let (to_finish, partition) = (Arc::clone(&mending), name.clone());
        let finished = async {
            built?;
            self.step(move |_| to_finish.lock().finish(&reader, &partition)).await?;
            self.exchange(patient, &mending).await
        };
        let log_dir = finished.await.inspect_err(|_| crate::env::blocking(|| mending.lock().abandon()))?;

        let Mended { offsets, copied_bytes, aside_bytes } = mending.lock().mended().clone();
        let directory = self.node.replicas.directories().get(log_dir);
        directory.note_aside();
        self.damage().change(place, |it| it.segments.retain(|base_offset, _| !offsets.contains(base_offset)));
        let sentence = format!(
            "Broker {} has mended the offsets {} to {} of {name}, with {copied_bytes} bytes of other replicas. \
             milena storage aside lists the {aside_bytes} bytes that it has replaced. Before the repair: {reason}",
            self.node.id,
            offsets.start,
            offsets.end - 1
        );
        tracing::warn!(target: TARGET, "{sentence}");
        let log_dir = matches!(aim, Aim::Damage(_) | Aim::Refused(..) | Aim::Head(_))
            .then(|| directory.path.display().to_string());
        let (time_ms, topic) = (self.node.now(), name.topic.to_string());
        self.damage().note_repair(Repair { time_ms, topic, partition: name.partition, offsets, log_dir, reason });
        Ok(Some(sentence))
    }

    /// Runs a step on a thread of its own. It ends early when the broker stops.
    async fn step<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut Pace<'_>) -> Result<T, ScrubError> + Send + 'static,
    ) -> Result<T, String> {
        let stopping = self.stopping.subscribe();
        let outcome = self.reading.run(Urgency::Now, move |pace| step(&mut |bytes| pace(bytes) && !*stopping.borrow()));
        outcome.await.map_err(|error| error.to_string())
    }

    async fn build(&self, mending: &Shared, place: Place, sources: &[i32]) -> Result<(), String> {
        let mut piece: Option<Piece> = None;
        loop {
            let (shared, last) = (Arc::clone(mending), piece.take());
            let advance = move |pace: &mut Pace<'_>| {
                let mut mending = shared.lock();
                last.map_or(Ok(()), |piece| mending.fill(&piece))?;
                mending.advance(pace)
            };
            let Some(wanted) = self.step(advance).await? else { return Ok(()) };
            match self.fetch(place, &wanted, sources).await {
                Ok(Some(fetched)) => piece = Some(fetched),
                Ok(None) if mending.lock().pass_over() => {}
                Ok(None) => return Err(format!("no other replica has a good copy of offset {}", wanted.offsets.start)),
                Err(reason) => return Err(reason),
            }
        }
    }

    /// Returns the first piece with some of the wanted offsets. `None` means that every source has answered, and none has any.
    async fn fetch(&self, place: Place, wanted: &Wanted, sources: &[i32]) -> Result<Option<Piece>, String> {
        let mut failure = None;
        for broker in sources {
            match self.ask_other(*broker, place, Ask::Piece(wanted.clone())).await {
                Ok(Answer::Piece(piece)) if piece.end_offset > wanted.offsets.start => return Ok(Some(piece)),
                Ok(_) => {}
                Err(reason) => failure = Some(format!("broker {broker} gives no batches: {reason}")),
            }
        }
        failure.map_or(Ok(None), Err)
    }

    /// Returns the log dir.
    async fn exchange(&self, patient: &Patient<'_>, mending: &Shared) -> Result<usize, String> {
        let (replicas, start) = (&self.node.replicas, mending.lock().mended().offsets.start);
        let unwritten = || "the cleaner's checkpoint cannot be written".to_owned();
        match patient {
            Patient::Open(partition) => {
                if partition.reader().first_dirty_offset().is_some() {
                    partition.with_log(|log| log.mark_dirty(start)).await;
                    crate::env::blocking(|| replicas.write_bounds(partition)).map_err(|_| unwritten())?;
                    partition.tell_of_cleaning();
                }
                let replacement = partition.with_log(|log| log.mend(&mut mending.lock())).await;
                partition.request_commit();
                match replacement.map_err(|error| error.to_string())? {
                    Replacement::Done(deletion) => replicas.schedule_deletion(partition.log_dir(), deletion),
                    Replacement::Outdated => {
                        return Err("the log has changed meanwhile, or lacks the end of a transaction".to_owned());
                    }
                }
                Ok(partition.log_dir())
            }
            Patient::Refused { name, log_dir, .. } => crate::env::blocking(|| {
                replicas.directories().mark_dirty(*log_dir, name, start);
                replicas.directories().write_bounds(*log_dir, &replicas.all()).then_some(()).ok_or_else(unwritten)?;
                mending.lock().leave_for_start().map(|()| *log_dir).map_err(|error| error.to_string())
            }),
        }
    }
}
