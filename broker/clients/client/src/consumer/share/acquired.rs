//! The acquired offsets of one partition in a response. Each offset gets exactly one acknowledgement.

use std::{collections::VecDeque, ops::ControlFlow};

use bytes::Bytes;
use milena_protocol::messages::share_fetch::{AcknowledgementBatch, AcquiredRecords, FetchedPartition};

use crate::{
    client::Error,
    records::{Batch, Record, corrupt},
};

/// The acknowledge type of an offset without a record.
const GAP: i8 = 0;

/// The acknowledge type of a delivered record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acknowledge {
    /// The record was processed.
    Accept = 1,
    /// The record should be delivered again.
    Release = 2,
    /// The record cannot be processed, and is not delivered again.
    Reject = 3,
}

/// A record that the member holds.
#[derive(Debug)]
pub struct Delivery<'a> {
    /// The partition's index.
    pub partition: i32,
    pub record: &'a Record<'a>,
    /// 1 at the first delivery.
    pub delivery_count: i16,
}

pub(super) struct Acquired {
    partition: i32,
    batches: Bytes,
    /// The offsets that have no acknowledgement yet, ascending.
    open: VecDeque<AcquiredRecords>,
    acknowledgements: Vec<AcknowledgementBatch>,
}

impl Acquired {
    pub(super) fn of(partition_response: &FetchedPartition) -> Self {
        Self {
            partition: partition_response.partition_index,
            batches: partition_response.records.in_memory().unwrap_or_default(),
            open: partition_response.acquired_records.iter().cloned().collect(),
            acknowledgements: Vec::new(),
        }
    }

    /// Passes the acquired records to `take` until it returns `Break`. The batches may also contain records that were
    /// not acquired.
    pub(super) fn deliver(
        &mut self,
        checks_crcs: bool,
        mut take: impl FnMut(&Delivery<'_>) -> ControlFlow<Acknowledge, Acknowledge>,
    ) -> Result<ControlFlow<()>, Error> {
        let batches = self.batches.clone();
        let (mut bytes, mut scratch) = (&batches[..], Vec::new());
        while let Some(batch) = Batch::parse(bytes)? {
            let header = batch.header();
            bytes = &bytes[header.size_in_bytes()..];
            if checks_crcs && !batch.crc_is_valid() {
                return Err(corrupt(format!("Record batch at offset {} has a wrong checksum", header.base_offset)));
            }

            for record in batch.records(&mut scratch)?.filter(|_| !header.attributes.is_control()) {
                let record = record?;
                self.settle_through(record.offset.saturating_sub(1), GAP);
                let Some(range) = self.open.front().filter(|range| range.first_offset <= record.offset) else {
                    continue;
                };

                let flow = take(&Delivery {
                    partition: self.partition,
                    record: &record,
                    delivery_count: range.delivery_count,
                });
                let (ControlFlow::Continue(decision) | ControlFlow::Break(decision)) = flow;
                self.settle_through(record.offset, decision as i8);
                if flow.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            self.settle_through(header.last_offset(), GAP);
        }
        Ok(ControlFlow::Continue(()))
    }

    /// All acknowledgements. Offsets that were not delivered are released.
    pub(super) fn finish(mut self) -> Vec<AcknowledgementBatch> {
        self.settle_through(i64::MAX, Acknowledge::Release as i8);
        self.acknowledgements
    }

    /// Acknowledges the open offsets up to `last`, inclusive.
    fn settle_through(&mut self, last: i64, acknowledge_type: i8) {
        while let Some(range) = self.open.front_mut().filter(|range| range.first_offset <= last) {
            let (first_offset, last_offset) = (range.first_offset, range.last_offset.min(last));
            if last_offset == range.last_offset {
                self.open.pop_front();
            } else {
                range.first_offset = last_offset + 1;
            }

            match self.acknowledgements.last_mut() {
                Some(batch)
                    if batch.acknowledge_types == [acknowledge_type]
                        && batch.last_offset.checked_add(1) == Some(first_offset) =>
                {
                    batch.last_offset = last_offset;
                }
                _ => self.acknowledgements.push(AcknowledgementBatch {
                    first_offset,
                    last_offset,
                    acknowledge_types: vec![acknowledge_type],
                }),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use milena_protocol::{
        control_record::{EndTransactionMarker, TransactionResult},
        messages::flexible::Records,
        record_batch::set_base_offset,
        records::BatchBuilder,
    };

    use super::*;

    /// The log has records at 0 to 3, a marker at 4, nothing at 5, and records at 6 to 9. The caller stops at `stop`.
    #[track_caller]
    fn check(ranges: &[(i64, i64)], stop: i64, delivered: &[i64], acknowledged: &[(i64, i64, i8)]) {
        let mut four = BatchBuilder::new();
        for _ in 0..4 {
            four.append(0, None, None, []);
        }
        let marker = EndTransactionMarker { result: TransactionResult::Commit, coordinator_epoch: 0 }.batch(7, 0, 0);
        let mut log = [four.build().unwrap(), marker, four.build().unwrap()];
        log.iter_mut().zip([0, 4, 6]).for_each(|(batch, offset)| set_base_offset(batch, offset));

        let range = |&(first_offset, last_offset)| AcquiredRecords { first_offset, last_offset, delivery_count: 1 };
        let mut acquired = Acquired::of(&FetchedPartition {
            records: Records(vec![Bytes::from(log.concat()).into()]),
            acquired_records: ranges.iter().map(range).collect(),
            ..FetchedPartition::default()
        });
        let mut seen = Vec::new();
        let flow = acquired.deliver(true, |delivery| {
            seen.push(delivery.record.offset);
            if delivery.record.offset == stop {
                ControlFlow::Break(Acknowledge::Reject)
            } else {
                ControlFlow::Continue(Acknowledge::Accept)
            }
        });

        assert_eq!((flow.unwrap().is_break(), &seen[..]), (delivered.contains(&stop), delivered));
        let batches =
            acquired.finish().into_iter().map(|it| (it.first_offset, it.last_offset, it.acknowledge_types[0]));
        assert_eq!(batches.collect::<Vec<_>>(), acknowledged);
    }

    #[test]
    fn only_acquired_records_are_delivered() {
        check(&[(1, 1), (3, 3), (7, 7), (8, 8)], -1, &[1, 3, 7, 8], &[(1, 1, 1), (3, 3, 1), (7, 8, 1)]);
    }

    #[test]
    fn a_marker_and_a_removed_record_are_gaps() {
        check(&[(3, 6)], -1, &[3, 6], &[(3, 3, 1), (4, 5, 0), (6, 6, 1)]);
    }

    #[test]
    fn offsets_that_the_caller_has_not_seen_are_released() {
        check(&[(0, 9)], 1, &[0, 1], &[(0, 0, 1), (1, 1, 3), (2, 9, 2)]);
        check(&[(9, 12)], -1, &[9], &[(9, 9, 1), (10, 12, 2)]);
    }
}
