//! Feeds an application with numbered records, kills a node in the middle, and brings it back.
//!
//! The input is never more than [`AHEAD`] records ahead of the committed output. So most of the records that a step waits
//! for are written after the step before it, and no step depends on time.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use rdkafka::consumer::BaseConsumer;

use super::{
    counts::{Counts, number_in},
    site::OUTPUT,
};
use crate::{
    Outcome,
    crash_groups::outsider::reader,
    daemon::Daemon,
    testbed::{
        changes::elect_preferred,
        nodes::{Nodes, until},
    },
};

/// Each step waits until the output has this many different records.
const KILL_AT: usize = 1000;
const RESTART_AT: usize = 2000;
const ELECTION_AT: usize = 3000;
const RECORDS: usize = 4000;

/// Maximum records that are in the input, but not yet in the output.
const AHEAD: usize = 300;
/// Maximum records written between two looks at the output.
const BATCH: usize = 20;

pub(super) struct Traffic<W> {
    /// Writes these numbers to the application's input.
    write: W,
    written: usize,
    consumer: BaseConsumer,
    arrived: BTreeSet<usize>,
}

impl<W: FnMut(Range<usize>) -> Outcome> Traffic<W> {
    /// Writes the first records. No more follow until some of these have arrived.
    pub(super) fn begin(nodes: &Nodes<'_>, mut write: W) -> Outcome<Self> {
        write(0..AHEAD)?;
        let consumer = reader(&nodes.bootstrap(), OUTPUT, "read_committed")?;
        Ok(Self { write, written: AHEAD, consumer, arrived: BTreeSet::new() })
    }

    /// Writes all other records, while the leader of the output is killed, returns, and leads again.
    pub(super) fn run(mut self, nodes: &mut Nodes<'_>, application: &mut Daemon) -> Outcome<Counts> {
        self.flow_until(KILL_AT, application)?;
        let leader = until("the output has a leader", || {
            Ok(usize::try_from(nodes.partitions(1, OUTPUT)?.first().ok_or("no partition")?.leader_id.0)?)
        })?;
        nodes.kill(leader)?;
        let at_kill = self.arrived.len()..self.written;

        self.flow_until(RESTART_AT, application)?;
        nodes.launch(leader)?;
        self.flow_until(ELECTION_AT, application)?;
        nodes.until_whole(&[OUTPUT])?;
        elect_preferred(nodes)?;
        self.flow_until(RECORDS, application)?;

        Counts::read(&nodes.bootstrap(), RECORDS, at_kill)
    }

    fn flow_until(&mut self, wanted: usize, application: &mut Daemon) -> Outcome {
        let outcome = application.until(&format!("{wanted} records arrive"), |_| {
            while let Some(message) = self.consumer.poll(Duration::ZERO) {
                // The consumer recovers from the errors that the kill causes.
                let Ok(message) = message else { continue };
                self.arrived.insert(number_in(&message)?);
            }

            let end = (self.written + BATCH).min(self.arrived.len() + AHEAD).min(RECORDS);
            if end > self.written {
                (self.write)(self.written..end)?;
                self.written = end;
            }
            Ok((self.arrived.len() >= wanted).then_some(()))
        });
        outcome
            .map_err(|error| format!("{} of {} records have arrived: {error}", self.arrived.len(), self.written).into())
    }
}
