//! The committed part of Kafka's metadata log, as an image. Pure.
//!
//! Kafka also sends records that are not committed. They are dropped and fetched again, so nothing here is ever truncated.

use milena_metadata::{
    MetadataImage,
    kraft::{BATCH_BYTES_MAX, Purpose, Replay, ReplayError, Voter},
};
use milena_protocol::{BatchView, record_batch::batches};

/// The log from its start or from a snapshot.
pub(super) struct Committed {
    replay: Replay,
    /// Exclusive.
    pub(super) end_offset: i64,
    /// The epoch of the last record.
    pub(super) epoch: i32,
}

impl Committed {
    pub(super) fn new(purpose: Purpose) -> Self {
        Self { replay: Replay::new(purpose), end_offset: 0, epoch: 0 }
    }

    /// Applies the batches of a Fetch response that are below its high watermark. Returns whether uncommitted batches
    /// remain.
    pub(super) fn append(&mut self, records: &[u8], high_watermark: i64) -> Result<bool, ReplayError> {
        let mut fetched = batches(records);
        for batch in fetched.by_ref() {
            let batch = verified(batch)?;
            let header = batch.header();
            if header.next_offset() > high_watermark {
                return Ok(true);
            }
            if header.base_offset > self.end_offset || header.next_offset() <= self.end_offset {
                let found = header.base_offset;
                let expected = self.end_offset;
                return Err(ReplayError::Corrupt(format!("it has offset {found} where offset {expected} is expected")));
            }

            self.replay.batch(&batch, self.end_offset)?;
            self.end_offset = header.next_offset();
            self.epoch = header.leader_epoch;
        }
        Ok(false)
    }

    /// `None` inside a metadata transaction, and before the first leader has written `metadata.version`.
    pub(super) fn image(&self) -> Result<Option<MetadataImage>, ReplayError> {
        let image = self.replay.image(self.end_offset, self.epoch)?;
        Ok((!self.replay.is_in_transaction() && image.features.metadata_version() > 0).then_some(image))
    }

    pub(super) fn voters(&self) -> Option<&[Voter]> {
        self.replay.voters()
    }
}

/// A snapshot that arrives in pieces, which may end anywhere.
pub(super) struct Snapshot {
    log: Committed,
    /// The beginning of a batch.
    rest: Vec<u8>,
}

impl Snapshot {
    pub(super) fn new(purpose: Purpose, end_offset: i64, epoch: i32) -> Self {
        Self { log: Committed { end_offset, epoch, ..Committed::new(purpose) }, rest: Vec::new() }
    }

    pub(super) fn append(&mut self, piece: &[u8]) -> Result<(), ReplayError> {
        self.rest.extend_from_slice(piece);
        let mut whole = batches(&self.rest);
        for batch in whole.by_ref() {
            self.log.replay.batch(&verified(batch)?, i64::MIN)?;
        }

        let position = whole.position();
        self.rest.drain(..position);
        if self.rest.len() > BATCH_BYTES_MAX {
            return Err(ReplayError::Corrupt("a batch of the snapshot is too large".to_owned()));
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Result<Committed, ReplayError> {
        if !self.rest.is_empty() || !self.log.replay.is_at_footer() {
            return Err(ReplayError::Corrupt("the snapshot has no footer".to_owned()));
        }
        Ok(self.log)
    }
}

fn verified(batch: Result<BatchView<'_>, impl ToString>) -> Result<BatchView<'_>, ReplayError> {
    let batch = batch.map_err(|error| ReplayError::Corrupt(error.to_string()))?;
    let offset = batch.header().base_offset;
    if !batch.crc_is_valid() {
        return Err(ReplayError::Corrupt(format!("the batch at offset {offset} has an invalid checksum")));
    }
    Ok(batch)
}

#[cfg(test)]
mod tests;
