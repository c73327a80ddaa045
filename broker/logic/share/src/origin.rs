//! Detects that an administrator has replaced the stored state since a window loaded it.
//!
//! A former member's session can keep a window through a reset or a deletion. The state epoch shows a reset, but it begins
//! again with a new group of the same name.
//!
//! So the leader rereads the stored state at a consumer's first fetch, and after two seconds without a fetch. That can
//! delay the fetch by up to three seconds, regardless of `fetch.max.wait.ms`.

use milena_protocol::Offset;

/// A summary of the state that the share coordinator stores for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    pub state_epoch: i32,
    /// The start offset; -1 until a leader has stored one.
    pub start_offset: Offset,
    /// Whether records from the start offset on have a state.
    pub has_batches: bool,
}

impl Origin {
    /// Whether the window's own writes explain the change from `confirmed` to this state. `last_sent` is the start
    /// offset of the window's last write, whose response may have been lost.
    pub fn continues(self, confirmed: Self, last_sent: Offset) -> bool {
        self.state_epoch == confirmed.state_epoch
            && (confirmed.start_offset..=last_sent).contains(&self.start_offset)
            && (self.has_batches || !confirmed.has_batches || self.start_offset > confirmed.start_offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_whose_answer_was_lost_continues_a_state() {
        let origin = |(state_epoch, start_offset, has_batches)| Origin { state_epoch, start_offset, has_batches };
        let continues = |stored| origin(stored).continues(origin((2, 10, true)), 20);
        assert!([(2, 10, true), (2, 20, false)].into_iter().all(continues));
        assert!(![(3, 10, true), (2, -1, false), (2, 10, false), (2, 21, false)].into_iter().any(continues));
    }
}
