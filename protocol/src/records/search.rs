//! Finds a record without decompressing the rest of its batch.

use super::{RecordError, RecordView, VARINT_BYTES_MAX, records};

/// Looks for a record in a batch whose uncompressed bytes arrive step by step. It reads each record before the match once.
#[derive(Debug)]
pub struct Search<F> {
    is_match: F,
    count: i32,
    /// The number of records that did not match, and their size.
    passed: i32,
    passed_bytes: usize,
}

impl<F: Fn(&RecordView<'_>) -> bool> Search<F> {
    /// A search among the `count` records of a batch.
    pub fn new(count: i32, is_match: F) -> Self {
        Self { is_match, count, passed: 0, passed_bytes: 0 }
    }

    /// Whether the batch's first `bytes` contain the match or a corrupt record, so that later bytes do not matter.
    pub fn is_decided_by(&mut self, bytes: &[u8]) -> bool {
        match self.find(bytes) {
            Ok(found) => found.is_some(),
            Err(RecordError::PrematureEnd) => false,
            // Fewer bytes may be the beginning of a record's length.
            Err(_) => bytes.len() >= self.passed_bytes + VARINT_BYTES_MAX,
        }
    }

    /// The first match with its index. `bytes` begin with the batch's first record in every call.
    ///
    /// # Errors
    /// A record up to the match is corrupt or incomplete.
    pub fn find<'a>(&mut self, bytes: &'a [u8]) -> Result<Option<(usize, RecordView<'a>)>, RecordError> {
        let mut rest = records(bytes.get(self.passed_bytes..).unwrap_or_default(), self.count - self.passed);
        while let Some(record) = rest.next().transpose()? {
            if (self.is_match)(&record) {
                return Ok(Some((self.passed as usize, record)));
            }
            self.passed += 1;
            self.passed_bytes = bytes.len() - rest.bytes.len();
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::BatchBuilder;

    /// Three records of 209 bytes, each with a length of two bytes.
    fn plain() -> Vec<u8> {
        let mut builder = BatchBuilder::new();
        for _ in 0..3 {
            builder.append(0, None, Some(&[7; 200]), []);
        }
        builder.records
    }

    #[test]
    fn a_search_is_decided_at_the_end_of_the_match() {
        let bytes = plain();
        for (wanted, expected_end) in [(0, Some(209)), (2, Some(627)), (3, None)] {
            let mut search = Search::new(3, |record| record.offset_delta == wanted);
            assert_eq!((0..=bytes.len()).find(|end| search.is_decided_by(&bytes[..*end])), expected_end);
            let index = search.find(&bytes).unwrap().map(|(index, _)| index);
            assert_eq!(index, expected_end.map(|_| wanted as usize));
        }
    }

    #[test]
    fn a_corrupt_record_before_the_match_ends_the_search() {
        let mut bytes = plain();
        // The second record's number of headers.
        bytes[417] = 1;
        let mut search = Search::new(3, |record| record.offset_delta == 2);
        assert!(search.is_decided_by(&bytes[..418]));
        assert_eq!(search.find(&bytes[..418]).unwrap_err(), RecordError::HeaderCount { count: -1 });
    }
}
