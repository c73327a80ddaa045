//! The unacknowledged batches of one partition, and the handling of their Produce results. No IO.
//!
//! A batch gets its sequence number from its position in the queue, so a retry carries the same number and the broker
//! recognises a duplicate. A batch that fails permanently leaves a gap: the queue then continues under a new producer
//! id. A batch that is too large for its topic is split in two and sent again.

use std::{collections::VecDeque, mem};

use bytes::Bytes;
use milena_protocol::{
    compression::Codec,
    record_batch::{BatchView, increment_sequence},
    records::{BatchBuilder, Header, records},
};

use super::{Outcome, Record, Sent, config::Config, identity::Identity};
use crate::client::{Error, ResponseError};

#[derive(Default)]
pub(super) struct Queue {
    batches: VecDeque<Batch>,
    /// `None` before the first batch, after a gap, and without idempotence.
    pub(super) identity: Option<Identity>,
    /// The sequence number of the first batch.
    sequence: i32,
}

struct Batch {
    builder: BatchBuilder,
    records: Vec<Sent>,
    /// The sum of `Record::bytes`.
    bytes: usize,
    failures: u32,
}

impl Batch {
    fn new(config: &Config) -> Self {
        let builder = BatchBuilder::new().compression(config.codec, config.level);
        Self {
            builder: builder.transactional(config.transactional_id.is_some()),
            records: Vec::new(),
            bytes: 0,
            failures: 0,
        }
    }

    /// Keeps the first half of the records, and returns the others.
    fn split(&mut self, config: &Config) -> Self {
        let Self { builder, records: mut sent, bytes, .. } = mem::replace(self, Self::new(config));
        let mut second = Self { records: sent.split_off(sent.len() / 2), bytes: bytes / 2, ..Self::new(config) };
        (self.records, self.bytes) = (sent, bytes / 2);

        let plain = builder.compression(Codec::None, config.level).build().expect("nothing is compressed");
        let batch = BatchView::parse(&plain).expect("it was just built");
        for (index, record) in records(batch.record_bytes(), batch.header().records_count).flatten().enumerate() {
            let half = if index < self.records.len() { &mut self.builder } else { &mut second.builder };
            half.append_view(batch.header().base_timestamp.wrapping_add(record.timestamp_delta), &record);
        }
        second
    }
}

impl Queue {
    pub(super) fn len(&self) -> usize {
        self.batches.len()
    }

    pub(super) fn records(&self) -> usize {
        self.batches.iter().map(|batch| batch.records.len()).sum()
    }

    /// Adds a record. No batch of the queue may have been sent yet.
    pub(super) fn append(&mut self, record: &Record, config: &Config) {
        if self.batches.back().is_none_or(|batch| batch.bytes + record.bytes() > config.batch_bytes) {
            self.batches.push_back(Batch::new(config));
        }
        let batch = self.batches.back_mut().expect("there is a batch with room");
        let headers = record.headers.iter().map(|(key, value)| Header { key: key.as_bytes(), value: value.as_deref() });
        batch.builder.append(record.timestamp, record.key.as_deref(), record.value.as_deref(), headers);
        batch.records.push(record.sent());
        batch.bytes += record.bytes();
    }

    /// Maximum uncompressed bytes that the next window adds to one request.
    pub(super) fn largest_batch_bytes(&self, config: &Config) -> usize {
        self.batches.iter().take(config.in_flight).map(|batch| batch.bytes).max().unwrap_or_default()
    }

    /// The batches to send now, in order.
    pub(super) fn window(&mut self, config: &Config) -> Vec<Bytes> {
        // A broker that does not know the producer accepts any sequence, so the second batch could overtake a rejected
        // first batch.
        let count = if self.identity.is_some() && self.sequence == 0 { 1 } else { config.in_flight };
        let (identity, mut sequence) = (self.identity, self.sequence);
        let encode = |batch: &mut Batch| {
            if let Some(Identity { id, epoch }) = identity {
                batch.builder = mem::take(&mut batch.builder).producer(id, epoch, sequence);
                sequence = increment_sequence(sequence, batch.records.len() as i32);
            }
            batch.builder.build().expect("the level was checked with the config").freeze()
        };
        self.batches.iter_mut().take(count).map(encode).collect()
    }

    /// Processes the results of the last window. Batches that must be retried stay in the queue.
    pub(super) fn settle(&mut self, results: Vec<Result<(), Error>>, config: &Config, outcomes: &mut Vec<Outcome>) {
        let (mut kept, mut has_gap) = (0, false);
        for result in results {
            let follows_a_retry = config.is_idempotent && kept > 0;
            let batch = &mut self.batches[kept];
            let stays = match &result {
                Ok(()) => false,
                Err(error) if error.is(ResponseError::MessageTooLarge) && batch.records.len() > 1 => {
                    let second = batch.split(config);
                    kept += 1;
                    self.batches.insert(kept, second);
                    true
                }
                Err(error)
                    if error.is(ResponseError::OutOfOrderSequenceNumber)
                        || error.is(ResponseError::UnknownProducerId) =>
                {
                    if kept == 0 && !has_gap {
                        batch.failures += 1;
                        has_gap = true;
                    }
                    config.transactional_id.is_none() && batch.failures <= config.retries
                }
                // The batch may be in the log, and a retry under the next producer id would duplicate it.
                Err(_) if config.is_idempotent && has_gap => false,
                // These retries cannot write a duplicate, so only `delivery.timeout.ms` limits them.
                Err(error) if config.is_idempotent && leader_is_gone(error) => true,
                Err(error) => {
                    batch.failures += 1;
                    error.is_retriable && batch.failures <= config.retries
                }
            };
            if stays || follows_a_retry {
                kept += 1;
            } else if let Some(Batch { records, .. }) = self.batches.remove(kept) {
                self.sequence = increment_sequence(self.sequence, records.len() as i32);
                has_gap = result.is_err();
                outcomes.push(Outcome { records, result });
            }
        }
        if has_gap {
            (self.identity, self.sequence) = (None, 0);
        }
    }

    /// Fails all batches with this error.
    pub(super) fn fail(&mut self, error: &Error, outcomes: &mut Vec<Outcome>) {
        if !self.batches.is_empty() {
            let batches = mem::take(self).batches.into_iter();
            outcomes.extend(batches.map(|batch| Outcome { records: batch.records, result: Err(error.clone()) }));
        }
    }
}

fn leader_is_gone(error: &Error) -> bool {
    let codes =
        [ResponseError::UnknownTopicOrPartition, ResponseError::LeaderNotAvailable, ResponseError::NotLeaderOrFollower];
    error.is_retriable && error.code.is_none_or(|code| codes.contains(&code))
}

#[cfg(test)]
mod tests {
    use milena_protocol::BatchHeader;

    use super::*;
    use crate::{client::check, properties::Properties};

    /// Queues four batches and answers each window with these codes. Returns the producer id and sequence of every batch
    /// that was sent, and the code with which each batch ended.
    fn play(windows: &[&[i16]]) -> (Vec<(i64, i32)>, Vec<i16>) {
        let config = Config::read(&Properties::of(&["batch.size=0", "retries=1"])).unwrap();
        let (mut queue, mut sent, mut outcomes, mut ids) = (Queue::default(), Vec::new(), Vec::new(), 1..);
        (0..4).for_each(|_| queue.append(&Record::new(None, None), &config));
        for codes in windows {
            queue.identity.get_or_insert_with(|| Identity { id: ids.next().unwrap(), epoch: 0 });
            let headers = queue.window(&config).into_iter().map(|bytes| BatchHeader::parse(&bytes).unwrap());
            sent.extend(headers.map(|header| (header.producer_id, header.base_sequence)));
            queue.settle(codes.iter().map(|code| check(*code, None)).collect(), &config, &mut outcomes);
        }
        (
            sent,
            outcomes.into_iter().map(|it| it.result.map_or_else(|error| error.code.unwrap().code(), |()| 0)).collect(),
        )
    }

    #[test]
    fn a_retry_keeps_its_sequence_and_its_order() {
        let sent = [0, 1, 2, 3, 2, 3, 2, 3].map(|sequence| (1, sequence));
        assert_eq!(play(&[&[0], &[0, 6, 45], &[6, 0], &[0, 0]]), (sent.to_vec(), vec![0; 4]));
    }

    #[test]
    fn batches_after_a_refused_one_get_a_new_producer_id() {
        let sent = vec![(1, 0), (1, 1), (1, 2), (1, 3), (2, 0), (2, 1)];
        assert_eq!(play(&[&[0], &[10, 45, 45], &[0], &[0]]), (sent, vec![0, 10, 0, 0]));
    }

    /// The console producer dropped every batch above the topic's `max.message.bytes`.
    #[test]
    fn a_batch_that_is_too_large_is_halved_until_only_a_single_record_fails() {
        let config = Config::read(&Properties::of(&["retries=1"])).unwrap();
        let (mut queue, mut outcomes, mut delivered) = (Queue::default(), Vec::new(), Vec::new());
        let lengths = [1, 2, 3, 500, 60, 70, 80];
        for length in lengths {
            queue.append(&Record::new(None, Some(vec![0; length])), &config);
        }
        while queue.len() > 0 {
            let result_of = |bytes: Bytes| {
                check(if bytes.len() > 200 { ResponseError::MessageTooLarge.code() } else { 0 }, None)?;
                let batch = BatchView::parse(&bytes).unwrap();
                let all = records(batch.record_bytes(), batch.header().records_count).flatten();
                delivered.extend(all.map(|record| record.value.unwrap().len()));
                Ok(())
            };
            let results = queue.window(&config).into_iter().take(1).map(result_of).collect();
            queue.settle(results, &config, &mut outcomes);
        }
        assert_eq!(delivered, [1, 2, 3, 60, 70, 80]);
        let failed = outcomes.iter().filter(|outcome| outcome.result.is_err());
        assert_eq!(failed.map(|outcome| outcome.records.len()).collect::<Vec<_>>(), [1]);
    }

    #[test]
    fn a_batch_fails_when_its_retries_are_used_up() {
        assert_eq!(play(&[&[19], &[19]]), (vec![(1, 0), (1, 0)], vec![19]));
    }
}
