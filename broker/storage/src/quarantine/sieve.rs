//! Which batches of a log an export takes. It reads the log twice, because a marker follows the records of its transaction.

use std::collections::BTreeMap;

use milena_protocol::control_record::ControlRecordType;
use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{Offset, ProducerId};

/// Whether a batch is exported, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Consumers could read it before the first offset of the export, or it is a marker.
    Skipped,
    /// Its records from this offset on are exported.
    Committed(Offset),
    /// Its transaction was aborted.
    Aborted,
    /// Its transaction has no marker.
    Open,
}

/// Batches are numbered in the order in which they are read, because files from different cuts may repeat offsets.
#[derive(Debug, Default)]
pub struct Sieve {
    from: Offset,
    /// The number and the offset of the first batch of each open transaction.
    open: BTreeMap<ProducerId, (u64, Offset)>,
    /// By producer and first batch: the last batch and the fate of each transaction whose offsets do not decide it.
    exceptions: BTreeMap<(ProducerId, u64), (u64, Fate)>,
    end: Offset,
}

impl Sieve {
    /// Takes the records from this offset on, and the earlier ones of a transaction that was still open there.
    pub fn new(from: Offset) -> Self {
        Self { from, ..Self::default() }
    }

    /// Notes a batch in the first pass. `marker` is the type of a control batch's record.
    pub fn note(&mut self, number: u64, header: &BatchHeader, marker: Option<ControlRecordType>) {
        if header.base_offset < std::mem::replace(&mut self.end, header.next_offset()) {
            let open = std::mem::take(&mut self.open).into_iter();
            self.exceptions.extend(open.map(|(producer, (first, _))| ((producer, first), (number - 1, Fate::Open))));
        }
        if header.attributes.is_control() {
            // A marker may be empty. The cleaner has then removed its transaction's records too, so none is open.
            let Some((first, first_offset)) = self.open.remove(&header.producer_id) else { return };
            let fate = match marker {
                _ if header.base_offset < self.from => return,
                Some(ControlRecordType::Commit) if first_offset >= self.from => return,
                Some(ControlRecordType::Commit) => Fate::Committed(first_offset),
                Some(ControlRecordType::Abort) => Fate::Aborted,
                _ => Fate::Open,
            };
            self.exceptions.insert((header.producer_id, first), (number, fate));
        } else if header.attributes.is_transactional() {
            self.open.entry(header.producer_id).or_insert((number, header.base_offset));
        }
    }

    /// Decides about a batch in the second pass.
    pub fn fate(&self, number: u64, header: &BatchHeader) -> Fate {
        let producer = header.producer_id;
        if header.attributes.is_control() {
            return Fate::Skipped;
        }
        if header.attributes.is_transactional() {
            if self.open.get(&producer).is_some_and(|(first, _)| *first <= number) {
                return Fate::Open;
            }
            let latest = self.exceptions.range((producer, 0)..=(producer, number)).next_back();
            if let Some((_, (_, fate))) = latest.filter(|(_, (last, _))| number <= *last) {
                return *fate;
            }
        }
        if header.next_offset() > self.from { Fate::Committed(self.from) } else { Fate::Skipped }
    }
}

#[cfg(test)]
mod tests {
    use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
    use milena_protocol::records::BatchBuilder;

    use super::Fate::{Aborted, Committed, Open, Skipped};
    use super::*;

    /// Each batch is an offset, a producer, and `r` for a record, `t` for one in a transaction, `c` to commit or `a` to abort.
    fn fates(from: Offset, log: &[(Offset, ProducerId, char)]) -> Vec<Fate> {
        let header = |&(base_offset, producer, kind): &(Offset, ProducerId, char)| {
            let mut batch = BatchBuilder::new().producer(producer, 0, 0).transactional(kind == 't');
            batch.append(0, None, None, []);
            let marker = EndTransactionMarker { result: TransactionResult::Commit, coordinator_epoch: 0 };
            let bytes = if "ca".contains(kind) { marker.batch(producer, 0, 0) } else { batch.build().unwrap() };
            BatchHeader { base_offset, ..BatchHeader::parse(&bytes).unwrap() }
        };
        let mut sieve = Sieve::new(from);
        for (number, batch) in (0..).zip(log) {
            let marker = if batch.2 == 'a' { ControlRecordType::Abort } else { ControlRecordType::Commit };
            sieve.note(number, &header(batch), Some(marker));
        }
        (0..).zip(log).map(|(number, batch)| sieve.fate(number, &header(batch))).collect()
    }

    #[test]
    fn a_transaction_that_was_open_at_the_first_offset_is_taken_whole() {
        let log = [(0, 1, 't'), (1, 1, 'c'), (2, 1, 't'), (3, 2, 'r'), (4, 2, 'r'), (5, 1, 't'), (6, 1, 'c')];
        assert_eq!(fates(4, &log), [Skipped, Skipped, Committed(2), Skipped, Committed(4), Committed(2), Skipped]);
    }

    #[test]
    fn each_transaction_has_the_fate_of_its_own_marker() {
        let log = [(0, 1, 't'), (1, 1, 'a'), (2, 1, 't'), (3, 1, 'c'), (4, 1, 't')];
        assert_eq!(fates(0, &log), [Aborted, Skipped, Committed(0), Skipped, Open]);
        assert_eq!(fates(0, &[(5, 1, 't'), (5, 1, 't'), (6, 1, 'c')]), [Open, Committed(0), Skipped]);
    }
}
