//! The state that a broker requests in its heartbeats. This module does no IO.
//!
//! A broker whose disk is full, or that receives no metadata, asks to be fenced, unless it is the last in-sync replica
//! of a partition. Other brokers then lead its partitions, and `acks=all` does not wait for it. It keeps replicating
//! from them. Kafka's broker would exit on a full disk.

use std::time::Duration;

use tokio::time::Instant;

/// How long a disk counts as full after an append has failed for lack of space.
const DISK_FULL_DURATION: Duration = Duration::from_secs(10);

/// The state that this broker requests from the controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DesiredState {
    Serve,
    /// The broker leads no partition and is in no ISR.
    Fenced,
    Leave,
}

/// Detects a full disk from failed appends.
#[derive(Debug, Default)]
pub(super) struct DiskFullness {
    refused: u64,
    until: Option<Instant>,
}

impl DiskFullness {
    /// `refused` is the total number of appends that have failed for lack of space.
    pub(super) fn is_full(&mut self, refused: u64, now: Instant) -> bool {
        if refused != self.refused {
            (self.refused, self.until) = (refused, Some(now + DISK_FULL_DURATION));
        }
        self.until.is_some_and(|until| now < until)
    }
}

/// Measures how long this broker has lacked metadata that the controller is known to have.
#[derive(Debug, Default)]
pub(super) struct MetadataLag {
    /// A metadata offset of the controller, and the time when this broker learned of it.
    awaited: Option<(i64, Instant)>,
}

impl MetadataLag {
    /// Records that the controller has the metadata up to `offset`.
    pub(super) fn on_controller_offset(&mut self, offset: i64, now: Instant) {
        self.awaited.get_or_insert((offset, now));
    }

    /// Returns the lag, given that this broker has the metadata up to `offset`.
    pub(super) fn measure(&mut self, offset: i64, now: Instant) -> Duration {
        self.awaited = self.awaited.filter(|(awaited, _)| offset < *awaited);
        self.awaited.map_or(Duration::ZERO, |(_, since)| now - since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_full_until_no_append_was_refused_for_a_while() {
        let (mut fullness, start) = (DiskFullness::default(), Instant::now());
        assert!(!fullness.is_full(0, start));
        assert!(fullness.is_full(1, start));
        assert!(fullness.is_full(1, start + DISK_FULL_DURATION / 2));
        assert!(fullness.is_full(5, start + DISK_FULL_DURATION));
        assert!(fullness.is_full(5, start + DISK_FULL_DURATION * 3 / 2));
        assert!(!fullness.is_full(5, start + DISK_FULL_DURATION * 2));
    }

    #[test]
    fn a_broker_that_follows_a_busy_controller_does_not_lag_more_and_more() {
        let (mut lag, start) = (MetadataLag::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        lag.on_controller_offset(10, at(0));
        lag.on_controller_offset(20, at(1));
        assert_eq!(lag.measure(9, at(2)), Duration::from_secs(2));
        assert_eq!(lag.measure(10, at(3)), Duration::ZERO);
        lag.on_controller_offset(30, at(3));
        assert_eq!(lag.measure(20, at(4)), Duration::from_secs(1));
    }
}
