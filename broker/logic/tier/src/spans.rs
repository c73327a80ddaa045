//! The in-memory index of a cached chunk. It locates batches, and verifies the bytes that are read from the cache file.

use std::ops::Range;

use milena_protocol::Offset;
use milena_storage::batch_headers;

/// Small batches share a span up to this size.
const SPAN_BYTES: usize = 16 << 10;

/// One batch, or several small ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    /// Its position in the chunk.
    pub bytes: Range<usize>,
    /// The end of its last batch, exclusive.
    pub end: Offset,
    /// Whether it has several batches.
    pub is_shared: bool,
    checksum: u32,
}

/// The spans of a chunk, in order.
#[derive(Debug, Clone)]
pub struct Spans(Vec<Span>);

impl Span {
    /// Whether `bytes` match the span's checksum.
    pub fn is_intact(&self, bytes: &[u8]) -> bool {
        milena_protocol::checksum::crc32c(bytes) == self.checksum
    }

    /// The position in the chunk of the first batch that ends after `offset`. `bytes` are those of the span.
    pub fn find(&self, bytes: &[u8], offset: Offset) -> Option<Range<usize>> {
        let mut position = self.bytes.start;
        batch_headers(bytes).find_map(|header| {
            position += header.size_in_bytes();
            (header.last_offset() >= offset).then(|| position - header.size_in_bytes()..position)
        })
    }
}

impl Spans {
    /// Divides a chunk into spans. The caller has verified the chunk's checksum.
    pub fn of(chunk: &[u8]) -> Self {
        let (mut spans, mut position) = (Vec::<Span>::new(), 0);
        for header in batch_headers(chunk) {
            let (next, end) = (position + header.size_in_bytes(), header.next_offset());
            match spans.last_mut().filter(|last| next - last.bytes.start <= SPAN_BYTES) {
                Some(last) => (last.bytes.end, last.end, last.is_shared) = (next, end, true),
                None => spans.push(Span { bytes: position..next, end, is_shared: false, checksum: 0 }),
            }
            position = next;
        }
        for span in &mut spans {
            span.checksum = milena_protocol::checksum::crc32c(&chunk[span.bytes.clone()]);
        }
        Self(spans)
    }

    /// The span with the first batch that ends after `offset`.
    pub fn holding(&self, offset: Offset) -> Option<&Span> {
        self.0.get(self.0.partition_point(|span| span.end <= offset))
    }

    /// The spans that overlap these bytes of the chunk.
    pub fn covering(&self, bytes: Range<usize>) -> &[Span] {
        let rest = &self.0[self.0.partition_point(|span| span.bytes.end <= bytes.start)..];
        &rest[..rest.partition_point(|span| span.bytes.start < bytes.end)]
    }
}
