//! Counts how often each record is in the output, with new consumers.

use std::ops::Range;

use rdkafka::{Message, message::BorrowedMessage};

use super::site::OUTPUT;
use crate::{
    Outcome,
    crash_groups::outsider::{ends, read_whole},
    testbed::nodes::until,
};

pub(super) struct Counts {
    /// How often a `read_committed` consumer gets each number.
    committed: Vec<usize>,
    /// The records of aborted transactions.
    pub(super) aborted: usize,
    /// From the count of the output to the count of the input, when the node was killed.
    at_kill: Range<usize>,
}

impl Counts {
    /// Reads the output, which should have the numbers below `records`.
    pub(super) fn read(bootstrap: &str, records: usize, at_kill: Range<usize>) -> Outcome<Self> {
        // An open transaction would hide the duplicates after it.
        until("no transaction is open", || {
            let (all, stable) = (ends(bootstrap, OUTPUT, 0)?, ends(bootstrap, OUTPUT, 1)?);
            if all == stable { Ok(()) } else { Err(format!("the output ends at {all:?}, stable at {stable:?}").into()) }
        })?;

        let count = |isolation| -> Outcome<Vec<usize>> {
            let mut counts = vec![0; records];
            read_whole(bootstrap, OUTPUT, isolation, |message| {
                let number = number_in(message)?;
                *counts.get_mut(number).ok_or_else(|| format!("record {number} was never written"))? += 1;
                Ok(())
            })?;
            Ok(counts)
        };
        let committed = count("read_committed")?;
        let aborted = count("read_uncommitted")?.iter().sum::<usize>() - committed.iter().sum::<usize>();
        Ok(Self { committed, aborted, at_kill })
    }

    /// Returns a summary if no record is missing or repeated.
    pub(super) fn exactly_once(&self) -> Outcome<String> {
        self.check(|count| count == 1)
    }

    /// Returns a summary if no record is missing.
    pub(super) fn at_least_once(&self) -> Outcome<String> {
        self.check(|count| count >= 1)
    }

    fn check(&self, is_right: fn(usize) -> bool) -> Outcome<String> {
        let Self { committed, aborted, at_kill: Range { start: arrived, end: written } } = self;
        let wrong: Vec<_> = committed.iter().enumerate().filter(|(_, count)| !is_right(**count)).collect();
        if let Some((number, count)) = wrong.first() {
            return Err(format!("record {number} has the count {count}; {} counts are wrong", wrong.len()).into());
        }

        let (records, repeated) = (committed.len(), committed.iter().sum::<usize>() - committed.len());
        Ok(format!(
            "{records} records, {repeated} repeated, {aborted} aborted; {arrived} of {written} had arrived at the kill"
        ))
    }
}

pub(super) fn number_in(message: &BorrowedMessage<'_>) -> Outcome<usize> {
    let text = String::from_utf8_lossy(message.payload().unwrap_or_default());
    text.parse().map_err(|_| format!("the output has {text:?}, which is no number").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_fails_both_checks_and_a_duplicate_fails_exactly_once() {
        let verdicts = |committed: [usize; 3]| {
            let counts = Counts { committed: committed.into(), aborted: 0, at_kill: 1..2 };
            (counts.exactly_once().is_ok(), counts.at_least_once().is_ok())
        };
        assert_eq!([[1, 1, 1], [1, 2, 1], [1, 0, 2]].map(verdicts), [(true, true), (false, true), (false, false)]);
    }
}
