//! Chooses the tiered batches that may replace corrupt batches of a local log.

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::{LeaderEpoch, Offset};
use milena_storage::batch_headers;
use milena_storage::scrub::{Piece, Wanted};

/// Returns the first wanted batches of a chunk whose checksum is verified. `epoch_at` gives the local log's leader epoch
/// of an offset.
///
/// The piece has only batches of the local log's history, and has every offset from the first wanted one to its end. It
/// ends before a gap, and before an empty batch, which stands for lost records.
pub fn piece_of(chunk: &[u8], wanted: &Wanted, epoch_at: impl Fn(Offset) -> Option<LeaderEpoch>) -> Piece {
    let mut piece = Piece { end_offset: wanted.offsets.start, ..Piece::default() };
    let mut rest = chunk;
    for header in batch_headers(chunk) {
        let batch;
        (batch, rest) = rest.split_at(header.size_in_bytes());
        if header.next_offset() <= wanted.offsets.start {
            continue;
        }

        // A log may not know that an epoch began among its corrupt batches, but a later offset of that epoch proves the
        // same. Tiered records are committed, so a log without leader epochs accepts them, as it does from a replica.
        let is_same_history = epoch_at(header.base_offset).is_none_or(|epoch| epoch == header.leader_epoch)
            || wanted.witnesses.iter().any(|(_, epoch)| *epoch == header.leader_epoch);
        // An old message does not tell its first offset.
        let is_gap =
            BatchHeader::parse(batch).is_ok() && (header.base_offset > piece.end_offset || header.records_count == 0);
        if !is_same_history || is_gap || header.next_offset() > wanted.offsets.end {
            break;
        }

        piece.batches.extend_from_slice(batch);
        piece.end_offset = header.next_offset();
    }
    piece
}
