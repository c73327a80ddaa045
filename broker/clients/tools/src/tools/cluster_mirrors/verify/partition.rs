//! Reads one partition from both clusters, and passes the batches and records to `milena_mirror::verify`.

use std::{ops::Range, time::Duration};

use futures_util::future::try_join;
use milena_client::{Error, Isolation, ResponseError, TopicPartition, fetch::FetchedBatch, mirrors::State, timestamp};
use milena_mirror::verify::{
    Bounds, Finding, Marker, Stop, first_difference, is_same_batch,
    keys::{Difference, Keys, Read},
};
use tokio::time::Instant;

use super::reader::{Reader, Side, is_abort_marker, records_of};

/// Maximum keys that the comparison of one partition keeps in memory.
const KEYS_MAX: usize = 500_000;
/// How long a read of the newest records may try to catch up with the producers.
const TAIL_TIMEOUT: Duration = Duration::from_mins(10);

/// A partition to compare.
pub(super) struct Job {
    pub(super) partition: TopicPartition,
    pub(super) state: State,
    pub(super) stop_offset: Option<i64>,
    pub(super) is_compacted: bool,
    pub(super) bounds: Bounds,
}

/// The clients of one worker.
pub(super) struct Sides {
    pub(super) source: Side,
    pub(super) copy: Side,
}

impl Sides {
    /// Adds to `findings`, and returns how many offsets it has compared.
    pub(super) async fn compare(&mut self, job: &Job, findings: &mut Vec<Finding>) -> Result<i64, Error> {
        let (partition, mut bounds) = (&job.partition, job.bounds.clone());
        (self.source.is_compacted, self.copy.is_compacted) = (job.is_compacted, job.is_compacted);
        // A copy begins with the first batch, which compaction may have left above the source's log start.
        if bounds.source.start < bounds.copy.start && bounds.copy.start <= bounds.source.end {
            let lacking = bounds.source.start..bounds.copy.start;
            if self.source.first_batch(partition, lacking).await?.is_none() {
                bounds.source.start = bounds.copy.start;
            }
        }
        let stop = match job.stop_offset {
            Some(offset) => Some(Box::pin(self.stop(job, offset)).await?),
            None => None,
        };
        // The copy lacks nothing if compaction has removed the source's last batches, and no newer one follows.
        let (copied, source_end) = (stop.as_ref().map_or(bounds.copy.end, Stop::copied_end), bounds.source.end);
        if job.is_compacted
            && bounds.source.contains(&copied)
            && Box::pin(self.source.first_batch(partition, copied..source_end)).await?.is_none()
            && self.source.stable_end(partition, source_end).await? == source_end
        {
            bounds.source.end = copied;
        }
        let (mut offsets, found) = bounds.judge(job.state, stop.as_ref());
        findings.extend(found);

        let mut compared = 0;
        while !offsets.is_empty() {
            let (start, outcome) = (offsets.start, Box::pin(self.records(job, &mut offsets, stop.as_ref())).await);
            compared += offsets.start - start;
            match outcome {
                Ok(finding) => {
                    findings.extend(finding);
                    break;
                }
                // Retention has deleted the next records to read. Continue at the new log start offset.
                Err(error) if error.is(ResponseError::OffsetOutOfRange) => match self.start(partition).await? {
                    start if start > offsets.start => offsets.start = start,
                    _ => return Err(error),
                },
                Err(error) => return Err(error),
            }
        }
        Ok(compared)
    }

    /// The higher of the two log start offsets.
    async fn start(&mut self, partition: &TopicPartition) -> Result<i64, Error> {
        let mut start = 0;
        for side in [&mut self.source, &mut self.copy] {
            for listed in Box::pin(side.client.list_offsets(&[(partition.clone(), timestamp::EARLIEST)].into()))
                .await?
                .into_values()
            {
                start = listed?.max(start);
            }
        }
        Ok(start)
    }

    /// Reads the abort markers below the stop offset, backwards.
    async fn stop(&mut self, job: &Job, stop_offset: i64) -> Result<Stop, Error> {
        let mut markers = Vec::new();
        for offset in (job.bounds.copy.start..stop_offset).rev() {
            let (partition, next) = (&job.partition, offset + 1);
            let producer_id = match self.copy.first_batch(partition, offset..next).await? {
                Some(batch) if is_abort_marker(&batch)? => batch.header.producer_id,
                _ => break,
            };
            let is_at_source = offset < job.bounds.source.end
                && match self.source.first_batch(partition, offset..next).await? {
                    Some(batch) => {
                        batch.header.producer_id == producer_id
                            && (batch.header.records_count == 0 || is_abort_marker(&batch)?)
                    }
                    None => true,
                };
            markers.push(Marker { offset, producer_id, is_at_source });
        }
        markers.reverse();

        let beyond_source = job.bounds.source.end.max(job.bounds.copy.start)..stop_offset;
        let has_own_records = self.copy.has_records(&job.partition, beyond_source).await?;
        Ok(Stop { offset: stop_offset, markers, has_own_records })
    }

    /// Compares records, and advances the start of `offsets` past them.
    async fn records(
        &mut self,
        job: &Job,
        offsets: &mut Range<i64>,
        stop: Option<&Stop>,
    ) -> Result<Option<Finding>, Error> {
        if !job.is_compacted {
            return self.batches(&job.partition, offsets).await;
        }

        // The last value of a key is decided only below the last stable offsets.
        let source_end = self.source.stable_end(&job.partition, offsets.end).await?;
        let copy_end = self.copy.stable_end(&job.partition, offsets.end).await?;
        let end = source_end.min(copy_end).clamp(offsets.start, offsets.end);
        let finding = self.keys(&job.partition, offsets.start..end, stop).await?;
        offsets.start = end;

        let open = || format!("a transaction is open from offset {end} on");
        Ok(finding.or_else(|| (stop.is_some() && end < offsets.end).then(|| Finding::NotSeen(open()))))
    }

    async fn batches(
        &mut self,
        partition: &TopicPartition,
        offsets: &mut Range<i64>,
    ) -> Result<Option<Finding>, Error> {
        let mut source = Reader::new(&mut self.source, partition, offsets.clone(), Isolation::Uncommitted);
        let mut copy = Reader::new(&mut self.copy, partition, offsets.clone(), Isolation::Uncommitted);
        loop {
            match try_join(source.batch(), copy.batch()).await? {
                (None, None) => {
                    offsets.start = offsets.end;
                    return Ok(None);
                }
                (Some(source), Some(copy)) if is_same_batch(source.bytes(), copy.bytes()) => {
                    offsets.start = source.header.next_offset().min(offsets.end);
                }
                (source, copy) => {
                    let records =
                        |batch: Option<FetchedBatch>| batch.and_then(|it| records_of(&it).ok()).unwrap_or_default();
                    let offset = first_difference(&records(source), &records(copy)).unwrap_or(offsets.start);
                    return Ok(Some(Finding::Different(format!("the first difference is at offset {offset}"))));
                }
            }
        }
    }

    async fn keys(
        &mut self,
        partition: &TopicPartition,
        offsets: Range<i64>,
        stop: Option<&Stop>,
    ) -> Result<Option<Finding>, Error> {
        let mut keys = Keys::new(KEYS_MAX, stop.into_iter().flat_map(Stop::forced).map(|it| it.producer_id).collect());
        let mut is_tail_compacted = false;
        while let Some(read) = keys.next_read() {
            if read == Read::Tails {
                for side in [&mut self.copy, &mut self.source] {
                    is_tail_compacted |= read_tail(Reader::tail(side, partition, offsets.end), &mut keys).await?;
                }
                continue;
            }
            let mut source = Reader::new(&mut self.source, partition, offsets.clone(), Isolation::Committed);
            let mut copy = Reader::new(&mut self.copy, partition, offsets.clone(), Isolation::Committed);
            loop {
                try_join(source.fill(), copy.fill()).await?;
                if !keys.take(&mut source.records, &mut copy.records) {
                    break;
                }
            }
        }

        Ok(keys.difference().map(|(offset, difference)| {
            let what = match difference {
                Difference::Changed => "the records differ",
                Difference::Missing => "the copy is missing the last value of a key",
                Difference::Revived => "the copy has a value that the source does not have or has deleted",
            };
            if stop.is_some() && is_tail_compacted && difference != Difference::Changed {
                Finding::NotSeen(format!(
                    "at offset {offset} {what}; this may be harmless: the key may have been deleted after the \
                     cutover, by a tombstone that has since expired"
                ))
            } else {
                Finding::Different(format!("the first difference is at offset {offset}: {what}"))
            }
        }))
    }
}

/// Returns whether compaction has removed a record of the tail.
async fn read_tail(mut tail: Reader<'_>, keys: &mut Keys) -> Result<bool, Error> {
    let give_up = Instant::now() + TAIL_TIMEOUT;
    while keys.has_doubts() {
        tail.fill().await?;
        if tail.records.is_empty() {
            break;
        }
        while let Some(record) = tail.records.pop_front() {
            keys.take_later(&record);
        }
        if Instant::now() >= give_up {
            return Err(Error::local(
                "KafkaException",
                "this command cannot reach the end of the log, because producers write faster than it reads",
            ));
        }
    }
    Ok(tail.has_gap)
}
