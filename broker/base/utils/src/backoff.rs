//! The pauses between the attempts of an operation. The caller sleeps, adds jitter, and decides when to give up.

use std::time::Duration;

/// An endless sequence of pauses, in which each is twice the previous one, up to a maximum.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    count: u32,
}

impl Backoff {
    /// The first pause is `first`, even if that exceeds `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, count: 0 }
    }

    /// Returns the next pause, and advances the sequence.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.pause_at(self.count);
        self.count = self.count.saturating_add(1);
        pause
    }

    /// Starts again with the first pause.
    pub fn reset(&mut self) {
        self.count = 0;
    }

    /// Returns the pause with this index, for a caller that counts its failures itself. The first has index 0.
    pub fn pause_at(&self, index: u32) -> Duration {
        match index {
            0 => self.first,
            _ => self.first.saturating_mul(2_u32.saturating_pow(index)).min(self.max),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backoff(first_ms: u64, max_ms: u64) -> Backoff {
        Backoff::new(Duration::from_millis(first_ms), Duration::from_millis(max_ms))
    }

    fn take<const N: usize>(backoff: &mut Backoff) -> [u128; N] {
        std::array::from_fn(|_| backoff.next_pause().as_millis())
    }

    #[test]
    fn pauses_double_up_to_the_maximum() {
        assert_eq!(take(&mut backoff(20, 100)), [20, 40, 80, 100, 100]);
        assert_eq!(take(&mut backoff(0, 100)), [0, 0, 0]);
    }

    #[test]
    fn the_maximum_does_not_shorten_the_first_pause() {
        assert_eq!(take(&mut backoff(500, 100)), [500, 100, 100]);
    }

    #[test]
    fn a_reset_starts_again() {
        let mut backoff = backoff(1, 100);
        assert_eq!(take(&mut backoff), [1, 2]);

        backoff.reset();
        assert_eq!(take(&mut backoff), [1, 2]);
    }

    #[test]
    fn nothing_overflows() {
        let mut late = Backoff { count: u32::MAX, ..backoff(1, 100) };
        assert_eq!(take(&mut late), [100, 100]);
        assert_eq!(Backoff::new(Duration::MAX, Duration::MAX).pause_at(1), Duration::MAX);
    }
}
