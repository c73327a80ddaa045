//! The errors of this crate: one struct per fact and one enum per operation. The broker turns them into Kafka's codes.

use std::io;
use std::path::{Path, PathBuf};

use milena_protocol::BrokenInvariant;
use milena_protocol::types::{Offset, ProducerEpoch, ProducerId};
use uuid::Uuid;

use crate::validate::ValidationError;

/// A disk operation failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot {operation} {}: {source}", path.display())]
pub struct DiskError {
    /// The operation, as a verb.
    pub operation: &'static str,
    pub path: PathBuf,
    pub source: io::Error,
}

impl DiskError {
    /// `operation` (a verb) on `path` failed with `source`; made for `map_err`.
    pub fn new(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DiskError {
        move |source| DiskError { operation, path: path.to_owned(), source }
    }

    /// Whether disk space, quota or file descriptors are exhausted. The disk itself is healthy, and works again when
    /// they are available.
    pub fn is_full(&self) -> bool {
        let used_up = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded, io::ErrorKind::FileTooLarge];
        used_up.contains(&self.source.kind()) || self.is_out_of_descriptors()
    }

    /// Whether a file could not be opened for lack of descriptors. Nothing was written then.
    pub fn is_out_of_descriptors(&self) -> bool {
        is_out_of_descriptors(&self.source)
    }

    /// Whether the device or its file system has failed, whatever the operation was: EIO and similar errors.
    pub fn is_device_failure(&self) -> bool {
        // EIO ENXIO ENODEV EROFS EBADMSG ESHUTDOWN ESTALE EUCLEAN EREMOTEIO ENOMEDIUM
        matches!(self.source.raw_os_error(), Some(5 | 6 | 19 | 30 | 74 | 108 | 116 | 117 | 121 | 123))
    }
}

/// Whether the error is EMFILE or ENFILE, which have no kind of their own.
pub(crate) fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

/// A file has corrupt bytes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} is corrupt at byte {position}: {reason}", path.display())]
pub struct CorruptFile {
    pub path: PathBuf,
    /// The position at which the corrupt batch or other part begins.
    pub position: u64,
    pub reason: String,
}

/// The base offset in the name of a segment's file.
pub fn segment_of(path: &Path) -> Option<Offset> {
    let (digits, _) = path.file_name()?.to_str()?.split_once('.')?;
    digits.parse().ok().filter(|_| digits.len() == 20)
}

/// An offset that the log does not hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("offset {offset} is out of range: the log starts at {log_start_offset} and ends before {log_end_offset}")]
pub struct OffsetOutOfRange {
    /// The requested offset.
    pub offset: Offset,
    /// First offset of the log.
    pub log_start_offset: Offset,
    /// End of the log, exclusive.
    pub log_end_offset: Offset,
}

/// A sequence that does not follow the producer's last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "out of order sequence number for producer {producer_id} at offset {offset}: {sequence} (incoming seq. number), {last_sequence} (current end sequence number)"
)]
pub struct OutOfOrderSequence {
    pub producer_id: ProducerId,
    /// The offset that the batch would have got.
    pub offset: Offset,
    /// First sequence of the batch.
    pub sequence: i32,
    /// Last sequence known of this producer.
    pub last_sequence: i32,
}

/// A producer epoch older than the one last seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "epoch of producer {producer_id} at offset {offset} is {producer_epoch}, which is smaller than the last seen epoch {current_epoch}"
)]
pub struct InvalidProducerEpoch {
    pub producer_id: ProducerId,
    /// The offset that the batch would have got.
    pub offset: Offset,
    /// Epoch of the batch.
    pub producer_epoch: ProducerEpoch,
    /// The last epoch seen.
    pub current_epoch: ProducerEpoch,
}

/// A non-transactional batch of a producer with an open transaction, or a transactional batch whose transaction is not
/// open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidTxnState {
    pub producer_id: ProducerId,
    /// The offset that the batch would have got.
    pub offset: Offset,
    /// First offset of the open transaction. `None` if no transaction is open, and the coordinator has not verified
    /// one.
    pub first_offset: Option<Offset>,
}

impl std::error::Error for InvalidTxnState {}

impl std::fmt::Display for InvalidTxnState {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { producer_id, offset, first_offset } = self;
        match first_offset {
            Some(first_offset) => write!(
                formatter,
                "expected transactional write from producer {producer_id} at offset {offset}: its transaction is open since offset {first_offset}"
            ),
            None => write!(
                formatter,
                "the batch of producer {producer_id} at offset {offset} is not part of an ongoing transaction"
            ),
        }
    }
}

/// A transaction marker of a coordinator that has been replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid coordinator epoch for producer {producer_id}: {coordinator_epoch} (zombie), {current_epoch} (current)"
)]
pub struct TransactionCoordinatorFenced {
    pub producer_id: ProducerId,
    /// Epoch in the marker.
    pub coordinator_epoch: i32,
    /// The last epoch seen.
    pub current_epoch: i32,
}

/// Why the producer state rejects a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProducerStateError {
    /// OUT_OF_ORDER_SEQUENCE_NUMBER.
    #[error(transparent)]
    OutOfOrderSequence(#[from] OutOfOrderSequence),
    /// INVALID_PRODUCER_EPOCH.
    #[error(transparent)]
    InvalidProducerEpoch(#[from] InvalidProducerEpoch),
    /// INVALID_TXN_STATE.
    #[error(transparent)]
    InvalidTxnState(#[from] InvalidTxnState),
    /// TRANSACTION_COORDINATOR_FENCED.
    #[error(transparent)]
    TransactionCoordinatorFenced(#[from] TransactionCoordinatorFenced),
}

/// Replicated records that do not continue this log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unexpected offset in append: first offset {first_offset}, log end offset {log_end_offset}")]
pub struct UnexpectedAppendOffset {
    /// First offset of the records.
    pub first_offset: Offset,
    /// End of this log, exclusive.
    pub log_end_offset: Offset,
}

/// Why nothing was appended. After any of these the log is as before, or [offline](crate::Log::is_offline).
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// The batch itself is refused; each variant names its code.
    #[error(transparent)]
    Validation(#[from] ValidationError),
    /// The producer's sequence, epoch or transaction is refused.
    #[error(transparent)]
    Producer(#[from] ProducerStateError),
    /// Replicated records do not continue this log.
    #[error(transparent)]
    UnexpectedAppendOffset(#[from] UnexpectedAppendOffset),
    /// KAFKA_STORAGE_ERROR: the disk is full. The partly written batch has been removed again.
    #[error("the disk is full: {0}")]
    DiskFull(#[source] DiskError),
    /// KAFKA_STORAGE_ERROR: the disk failed; the log, and with it the log dir, is offline.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// KAFKA_STORAGE_ERROR: the log holds bytes that are not those that were written.
    #[error(transparent)]
    Corrupt(CorruptFile),
    /// KAFKA_STORAGE_ERROR: an earlier failure took this log offline.
    #[error("the log is offline after an earlier failure of its disk")]
    Offline,
}

/// Why nothing could be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// OFFSET_OUT_OF_RANGE.
    #[error(transparent)]
    OffsetOutOfRange(#[from] OffsetOutOfRange),
    /// KAFKA_STORAGE_ERROR.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The log holds bytes that are not a batch, or not the one that was written.
    #[error(transparent)]
    Corrupt(#[from] CorruptFile),
    /// The bytes are those that were written, but they cannot be decoded.
    #[error("{0}")]
    Undecodable(CorruptFile),
}

impl ReadError {
    /// Whether the read would have waited for the device: see [`crate::disk::without_waiting`].
    pub fn would_block(&self) -> bool {
        matches!(self, ReadError::Disk(error) if error.source.kind() == io::ErrorKind::WouldBlock)
    }
}

/// A partition directory that belongs to another topic of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the partition directory belongs to topic id {found}, not to the expected topic id {expected}")]
pub struct InconsistentTopicId {
    pub expected: Uuid,
    /// The id in `partition.metadata`.
    pub found: Uuid,
}

/// Why a log could not be opened, changed or closed.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Bytes below the recovery point, or of a cleanly closed log, are corrupt. Truncating there would lose durable
    /// records.
    #[error(transparent)]
    Corrupt(#[from] CorruptFile),
    /// Another topic's directory.
    #[error(transparent)]
    InconsistentTopicId(#[from] InconsistentTopicId),
    /// The directory of another topic that still exists.
    #[error(
        "its directory belongs to the topic {0}. If the file system ignores case, two topics whose names differ only \
         in case get the same directory: keep {0} and delete the other topic"
    )]
    DirectoryInUse(String),
    /// An offset outside the log.
    #[error(transparent)]
    OffsetOutOfRange(#[from] OffsetOutOfRange),
    /// A bug has taken this log offline.
    #[error(transparent)]
    Broken(#[from] BrokenInvariant),
    /// An earlier failure took this log offline.
    #[error("the log is offline after an earlier failure of its disk")]
    Offline,
}

impl From<ReadError> for StorageError {
    fn from(error: ReadError) -> StorageError {
        match error {
            ReadError::OffsetOutOfRange(error) => StorageError::OffsetOutOfRange(error),
            ReadError::Disk(error) => StorageError::Disk(error),
            ReadError::Corrupt(error) | ReadError::Undecodable(error) => StorageError::Corrupt(error),
        }
    }
}
