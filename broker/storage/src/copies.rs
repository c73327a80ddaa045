//! Copies of a segment's newest small appends, for readers at the end of the log. Pure.
//!
//! They are copies because a slice would keep the producer's whole request in memory. Kafka has no such thing.

use std::collections::VecDeque;

use bytes::Bytes;

/// Appends of this size and larger are not copied: `sendfile` sends them.
const APPEND_BYTES_BELOW: usize = 8 * 1024;
/// Memory that the copies of one segment may take.
pub(crate) const COPIES_BYTES_MAX: usize = 16 * 1024;
/// Memory overhead of one copy.
const OVERHEAD_BYTES: usize = 96;
/// After this many appends without a read, the copies are dropped.
const UNREAD_APPENDS_MAX: usize = 256;

/// Consecutive appends with their positions in the .log, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    appends: VecDeque<(u64, Bytes)>,
    weight: usize,
    unread_appends: usize,
}

impl Copies {
    /// Notes an append. Returns whether it is worth keeping these copies.
    pub(crate) fn push(&mut self, position: u64, bytes: &[u8]) -> bool {
        self.unread_appends += 1;
        let follows = self.appends.back().is_none_or(|(start, last)| start + last.len() as u64 == position);
        if !follows || bytes.len() >= APPEND_BYTES_BELOW {
            self.appends.clear();
            self.weight = 0;
        }
        if bytes.len() < APPEND_BYTES_BELOW {
            self.weight += bytes.len() + OVERHEAD_BYTES;
            self.appends.push_back((position, Bytes::copy_from_slice(bytes)));
        }
        while self.weight > COPIES_BYTES_MAX
            && let Some((_, oldest)) = self.appends.pop_front()
        {
            self.weight -= oldest.len() + OVERHEAD_BYTES;
        }
        self.unread_appends < UNREAD_APPENDS_MAX
    }

    /// These bytes of the .log, if all are here. Only bytes of several appends are copied again.
    pub(crate) fn read(&mut self, position: u64, len: usize) -> Option<Bytes> {
        self.unread_appends = 0;
        let first = self.appends.partition_point(|(start, _)| *start <= position).checked_sub(1)?;
        let (start, bytes) = self.appends.get(first)?;
        let skip = (position - start) as usize;
        if skip + len <= bytes.len() {
            return Some(bytes.slice(skip..skip + len));
        }

        let rest = bytes.get(skip..)?;
        let mut joined = Vec::with_capacity(len);
        joined.extend_from_slice(rest);
        for (_, later) in self.appends.range(first + 1..) {
            joined.extend_from_slice(&later[..later.len().min(len - joined.len())]);
        }
        (joined.len() == len).then(|| Bytes::from(joined))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serves_every_range_that_it_has_and_no_other() {
        let (mut copies, log) = (Copies::default(), b"..abcdefghi");
        for range in [2..5, 5..6, 6..11] {
            copies.push(range.start as u64, &log[range]);
        }
        for (from, to) in (0..14).flat_map(|from| (from + 1..14).map(move |to| (from, to))) {
            let expected = log.get(from..to).filter(|_| from >= 2);
            assert_eq!(copies.read(from as u64, to - from).as_deref(), expected, "{from}..{to}");
        }
    }

    #[test]
    fn forgets_what_the_next_append_does_not_follow() {
        let mut copies = Copies::default();
        copies.push(0, b"old bytes");
        copies.push(4, b"new");
        assert_eq!((copies.read(0, 7), copies.read(4, 3)), (None, Some(Bytes::from_static(b"new"))));
        copies.push(7, &vec![0; APPEND_BYTES_BELOW]);
        assert_eq!((copies.read(4, 3), copies.read(7, 1)), (None, None));
    }

    #[test]
    fn is_bounded_and_ends_without_readers() {
        let mut copies = Copies::default();
        let mut positions = (0..).step_by(100);
        for position in positions.by_ref().take(1_000) {
            assert!(copies.push(position, &[7; 100]) && copies.read(position, 100).is_some());
            assert!(copies.appends.len() * (100 + OVERHEAD_BYTES) <= COPIES_BYTES_MAX);
        }
        let kept = positions.take(1_000).take_while(|position| copies.push(*position, &[7; 100])).count();
        assert_eq!(kept, UNREAD_APPENDS_MAX - 1);
    }
}
