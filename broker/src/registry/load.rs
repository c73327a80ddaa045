//! Decides whether a load of the topic must be repeated. This module does no IO.
//!
//! A load takes several reads. If it outlasts `delete.retention.ms`, compaction may remove a tombstone after the load has read the
//! record that it deletes.
//! The next load then lacks that record too. So if two loads in a row lack the same number of offsets, no tombstone was missed.

/// The offsets that a load has not found.
#[derive(Default)]
pub(super) struct Load {
    missing: i64,
    /// Whether one of them may be a tombstone that was removed during the load.
    is_doubtful: bool,
    /// The `missing` count of the previous load, if this load repeats it.
    missing_before: Option<i64>,
}

impl Load {
    /// Adds the missing offsets of one read. `is_late` means that a tombstone may have expired since the first read.
    pub(super) fn add(&mut self, missing: i64, is_late: bool) {
        self.missing += missing;
        self.is_doubtful |= is_late && missing > 0;
    }

    /// The load that must follow this finished one, if any.
    pub(super) fn repetition(&self) -> Option<Self> {
        let is_sound = !self.is_doubtful || self.missing_before == Some(self.missing);
        (!is_sound).then(|| Self { missing_before: Some(self.missing), ..Self::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second read is late.
    fn finish(mut load: Load, missing: [i64; 2]) -> Option<Load> {
        load.add(missing[0], false);
        load.add(missing[1], true);
        load.repetition()
    }

    #[test]
    fn a_late_gap_repeats_the_load_until_two_agree() {
        assert!(finish(Load::default(), [5, 0]).is_none());

        let second = finish(Load::default(), [0, 1]).unwrap();
        let third = finish(second, [1, 1]).unwrap();
        assert!(finish(third, [1, 1]).is_none());
    }
}
