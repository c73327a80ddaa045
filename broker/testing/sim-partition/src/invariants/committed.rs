//! One offset has one value for ever: below their high watermarks all replicas are equal, leader epochs included, and an
//! idempotent producer's records stand there once, without a gap and in order.
//!
//! Deleted, replaced and deleting records may be gone or still there, but they are never others. A leader whose log begins after the last record of a
//! producer does not know it, and takes any number as its first.

use std::collections::BTreeMap;

use milena_protocol::Offset;

use crate::broker::{Broker, Process};
use crate::clients::Producer;
use crate::contents::Record;
use crate::history::History;
use crate::world::BROKERS;

#[derive(Debug, Default)]
pub(super) struct Committed {
    /// The next number of each producer.
    next: BTreeMap<u64, u64>,
}

impl Committed {
    pub(super) fn check(
        &mut self,
        history: &mut History,
        brokers: &mut [Broker],
        agreed: &mut [Offset; BROKERS],
    ) -> Result<(), String> {
        let committed_before = history.committed.len();
        for (broker, agreed) in brokers.iter_mut().zip(agreed.iter_mut()) {
            *agreed = (*agreed).min(broker.contents.take_lowest_change());
            self.compare(history, broker, agreed)?;
        }
        // One broker commits first; the others have the same records already.
        if history.committed.len() > committed_before {
            for (broker, agreed) in brokers.iter().zip(agreed) {
                self.compare(history, broker, agreed)?;
            }
        }
        Ok(())
    }

    fn compare(&mut self, history: &mut History, broker: &Broker, agreed: &mut Offset) -> Result<(), String> {
        let high_watermark = broker.process.as_ref().map_or(0, Process::high_watermark);
        loop {
            let at = *agreed;
            let here = broker.contents.get(at);
            match history.committed.get(at as usize) {
                Some(_) if at < history.needed_from().min(broker.contents.start()) => {}
                Some(committed) if here == Some(committed) => {}
                Some(committed) if broker.contents.has_gap_at(at) && history.may_be_compacted(at, committed) => {}
                Some(committed) if at < high_watermark => {
                    return Err(format!("broker {}: {here:?} at {at}, {committed:?} was committed", broker.id));
                }
                None if at < high_watermark => {
                    let record = *here.ok_or_else(|| format!("broker {}: nothing at {at}", broker.id))?;
                    self.follow(&record, history).map_err(|error| format!("at {at}: {error}"))?;
                    history.commit(record);
                }
                _ => return Ok(()),
            }
            *agreed += 1;
        }
    }

    fn follow(&mut self, record: &Record, history: &History) -> Result<(), String> {
        let (producer, number) = Record::origin(record.value);
        let next = self.next.insert(producer, number + 1).unwrap_or(0);
        if Producer::is_idempotent(producer) && number != next && !history.is_taken_as_first(record) {
            return Err(format!("record {number} of producer {producer} follows {next} records"));
        }
        Ok(())
    }
}
