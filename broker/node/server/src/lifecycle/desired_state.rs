//! What a broker asks for in its heartbeats. Pure.
//!
//! A broker whose disk is full, or that gets no metadata, asks to be fenced while the others have all that it has. They lead its
//! partitions, and `acks=all` does not wait for it. It goes on following them. Kafka's broker would end with a full disk.

use std::time::Duration;

use tokio::time::Instant;

/// How long a disk counts as full after an append has found no room.
const DISK_FULL_DURATION: Duration = Duration::from_secs(10);

/// What this broker wants to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DesiredState {
    Serve,
    /// To lead nothing and to be in no ISR.
    Fenced,
    Leave,
}

/// Whether a disk is full, as far as appends tell.
#[derive(Debug, Default)]
pub(super) struct DiskFullness {
    refused: u64,
    until: Option<Instant>,
}

impl DiskFullness {
    /// `refused`: how many appends have found no room so far.
    pub(super) fn is_full(&mut self, refused: u64, now: Instant) -> bool {
        if refused != self.refused {
            (self.refused, self.until) = (refused, Some(now + DISK_FULL_DURATION));
        }
        self.until.is_some_and(|until| now < until)
    }
}

/// How long metadata has been missing that the controller is known to have.
#[derive(Debug, Default)]
pub(super) struct MetadataLag {
    /// An offset of the controller, and when it was heard.
    awaited: Option<(i64, Instant)>,
}

impl MetadataLag {
    /// The controller has the metadata up to `offset`.
    pub(super) fn on_controller_offset(&mut self, offset: i64, now: Instant) {
        self.awaited.get_or_insert((offset, now));
    }

    /// This broker has the metadata up to `offset`.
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
