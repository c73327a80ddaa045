//! Everything that travels between the parts of a run.

use std::fmt;
use std::sync::Arc;

use milena_metadata::MetadataImage;
use milena_metadata::decide::ChangeTier;
use milena_metadata::log_report::LogReport;
use milena_partition_core::{AccessError, Acks, AlterPartition, AlterPartitionOutcome, FetchOutcome, FollowerFetch};
use milena_protocol::file_range::FileRange;
use milena_protocol::record_batch::BatchHeader;
use milena_protocol::{LeaderEpoch, Offset};

/// Who sends and receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Address {
    Controller,
    Broker(i32),
    Producer(usize),
    Consumer,
}

/// A message on its way. Both ends count their connections: an answer on an earlier one reaches nobody.
#[derive(Clone, Debug)]
pub(crate) struct Envelope {
    pub(crate) from: Address,
    pub(crate) to: Address,
    pub(crate) connection: u64,
    pub(crate) message: Message,
}

#[derive(Clone, Debug)]
pub(crate) enum Message {
    Register {
        incarnation: u128,
        previous_broker_epoch: i64,
    },
    Registered {
        incarnation: u128,
        broker_epoch: Option<i64>,
    },
    Heartbeat {
        broker_epoch: i64,
        metadata_offset: i64,
        wants_shut_down: bool,
    },
    HeartbeatAnswer {
        broker_epoch: i64,
        should_shut_down: bool,
    },
    AlterPartition {
        broker_epoch: i64,
        change: AlterPartition,
    },
    AlterPartitionAnswer {
        change: AlterPartition,
        outcome: AlterPartitionOutcome,
    },
    ReportLog {
        broker_epoch: i64,
        report: LogReport,
    },
    Metadata(Image),
    Fetch {
        fetch: FollowerFetch,
        high_watermark: Offset,
    },
    FetchOutcome {
        fetch: FollowerFetch,
        answer: Result<FetchOutcome, AccessError>,
        records: Payload,
    },
    /// A row that the leader has read for a fetch that the follower has not sent yet.
    RowAhead {
        fetch: FollowerFetch,
        answer: FetchOutcome,
        records: Payload,
    },
    Produce {
        batch: u64,
        acks: Acks,
        records: Bytes,
    },
    ProduceAnswer {
        batch: u64,
        outcome: Result<Offset, ProduceError>,
    },
    Read {
        leader_epoch: LeaderEpoch,
        offset: Offset,
        last_fetched_epoch: LeaderEpoch,
    },
    ReadAnswer {
        outcome: Result<ReadAnswer, AccessError>,
    },
    DeleteRecords,
    ChangeTier(Box<ChangeTier>),
}

/// Why a batch was not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProduceError {
    Refused(AccessError),
    OutOfOrderSequence {
        sequence: i32,
        last_sequence: i32,
        /// The log has the batch, but too far back to recognise it. Only the check looks at this.
        is_far_back: bool,
    },
    Storage,
}

/// What a consumer gets.
#[derive(Clone, Debug)]
pub(crate) struct ReadAnswer {
    /// `None`: OFFSET_NOT_AVAILABLE.
    pub(crate) latest_offset: Option<Offset>,
    pub(crate) diverges_at: Option<Offset>,
    pub(crate) records: Bytes,
}

/// Metadata; shown by its offset.
#[derive(Clone)]
pub(crate) struct Image(pub(crate) Arc<MetadataImage>);

impl fmt::Debug for Image {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.0.offset)
    }
}

/// Batches; shown by their length.
#[derive(Clone, Default)]
pub(crate) struct Bytes(pub(crate) Vec<u8>);

impl fmt::Debug for Bytes {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} bytes", self.0.len())
    }
}

/// Records for a follower. `sendfile` reads a file when the kernel gets to it, which may be after the log was truncated and
/// written again.
#[derive(Clone, Default)]
pub(crate) enum Payload {
    #[default]
    Nothing,
    Copied(Vec<u8>),
    OnDisk(FileRange),
}

impl Payload {
    /// The header of the last whole batch.
    pub(crate) fn last_batch(&self) -> Option<BatchHeader> {
        milena_storage::batch_headers(&self.clone().arrive()?).last()
    }

    /// The bytes that arrive; `None` if the file has become too short, which breaks the connection.
    pub(crate) fn arrive(self) -> Option<Vec<u8>> {
        match self {
            Payload::Nothing => Some(Vec::new()),
            Payload::Copied(bytes) => Some(bytes),
            Payload::OnDisk(range) => {
                let mut bytes = vec![0; range.len];
                range.source.read_exact_at(&mut bytes, range.position).ok().map(|()| bytes)
            }
        }
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Payload::Nothing => formatter.write_str("nothing"),
            Payload::Copied(bytes) => write!(formatter, "{} bytes", bytes.len()),
            Payload::OnDisk(range) => write!(formatter, "{} bytes on disk", range.len),
        }
    }
}
