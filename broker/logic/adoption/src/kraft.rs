//! Reads the metadata log of a Kafka in KRaft mode: its newest snapshot, then the segments from the snapshot's end.
//!
//! No file is changed, and Kafka may be running. Kafka stores no commit point, so the whole log counts. Only the last segment
//! may end in a torn batch or in zeros. Source: `KafkaRaftLog`, `Snapshots`, `BootstrapMetadata`.

use std::io;
use std::path::{Path, PathBuf};

use milena_metadata::MetadataImage;
pub use milena_metadata::kraft::Voter;
use milena_metadata::kraft::{Purpose, Replay, ReplayError};
use milena_protocol::{BatchHeader, BatchView};
use milena_storage::disk::{DirEntry, Disk};

use crate::Blocker;
use crate::batches::{BatchFile, number, segment_base_offset};

/// The directory of the log, in Kafka's `metadata.log.dir`.
pub const DIRECTORY: &str = "__cluster_metadata-0";
/// The records that `kafka-storage.sh format` before Kafka 4.4 leaves for the first leader.
pub const BOOTSTRAP: &str = "bootstrap.checkpoint";
/// The snapshot that a format writes. It may have the first voters, and from Kafka 4.4 on it has the bootstrap records.
const BOOTSTRAP_SNAPSHOT: &str = "00000000000000000000-0000000000.checkpoint";
/// Maximum reads of a log whose files keep changing.
const ATTEMPTS: usize = 3;

/// One node's copy of the metadata log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KraftLog {
    /// The epoch of the last record.
    pub epoch: i32,
    /// The end of the log, exclusive. It is 0 if Kafka never wrote a record.
    pub end_offset: i64,
    /// The metadata as Kafka had it.
    pub image: MetadataImage,
    /// The voters, if `kraft.version` is 1.
    pub voters: Option<Vec<Voter>>,
}

/// Why a copy of the metadata log cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This copy is corrupt. Another node may have an intact one.
    #[error("{0}")]
    Corrupt(String),
    /// The cluster cannot be migrated.
    #[error(transparent)]
    Refused(#[from] Blocker),
}

impl From<ReplayError> for ReadError {
    fn from(error: ReplayError) -> Self {
        let remedy = match error {
            ReplayError::Corrupt(reason) => return Self::Corrupt(reason),
            ReplayError::Unknown(_) => "Milena reads the logs of Apache Kafka 3.3 to 4.4. Try a newer Milena",
            ReplayError::Migrating => "Finish or revert the migration to KRaft with Kafka",
        };
        Blocker::new(error.to_string(), remedy).into()
    }
}

impl ReadError {
    fn of_disk(path: &Path) -> impl Fn(io::Error) -> Self {
        move |error| {
            let reason = format!("{} cannot be read: {error}", path.display());
            match error.kind() {
                io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof => Self::Corrupt(reason),
                _ => Blocker::new(reason, "Run Milena as the user that ran Kafka, and check the disk").into(),
            }
        }
    }

    fn in_file(self, path: &Path) -> Self {
        match self {
            Self::Corrupt(reason) => Self::corrupt(path, &reason),
            refused @ Self::Refused(_) => refused,
        }
    }

    fn corrupt(path: &Path, reason: &str) -> Self {
        Self::Corrupt(format!("{} is corrupt: {reason}", path.display()))
    }
}

/// Reads the log in `metadata_log_dir`. If it has no metadata yet, the image is that of the bootstrap records, or else empty.
pub fn read(disk: &dyn Disk, metadata_log_dir: &Path) -> Result<KraftLog, ReadError> {
    let dir = metadata_log_dir.join(DIRECTORY);
    let list = || match disk.read_dir(&dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listing => listing.map_err(ReadError::of_disk(&dir)),
    };

    // A running Kafka removes and truncates files, which looks like corruption.
    let mut attempts = 1;
    let mut log = loop {
        let listing = list()?;
        match read_listed(disk, &dir, &listing) {
            Err(ReadError::Corrupt(_)) if attempts < ATTEMPTS && list()? != listing => attempts += 1,
            result => break result?,
        }
    };

    for bootstrap in [dir.join(BOOTSTRAP_SNAPSHOT), metadata_log_dir.join(BOOTSTRAP)] {
        if !log.image.records().is_empty() {
            break;
        }
        if disk.exists(&bootstrap).map_err(ReadError::of_disk(&bootstrap))? {
            let mut replay = Replay::new(Purpose::Adoption);
            read_snapshot(disk, &bootstrap, &mut replay)?;
            log.image = replay.image(log.end_offset, log.epoch)?;
        }
    }
    Ok(log)
}

/// The snapshot of a format, if it is the only file of the log and names no voters. It then holds the same records as [`BOOTSTRAP`].
pub fn lone_bootstrap_snapshot(disk: &dyn Disk, metadata_log_dir: &Path) -> Option<PathBuf> {
    let dir = metadata_log_dir.join(DIRECTORY);
    let is_alone = matches!(&disk.read_dir(&dir).ok()?[..], [only] if only.name == BOOTSTRAP_SNAPSHOT);
    let lacks_voters = is_alone && read(disk, metadata_log_dir).ok()?.voters.unwrap_or_default().is_empty();
    lacks_voters.then(|| dir.join(BOOTSTRAP_SNAPSHOT))
}

/// The name of the snapshot with this end offset and epoch.
pub(crate) fn snapshot_name(end_offset: i64, epoch: i32) -> String {
    format!("{end_offset:020}-{epoch:010}.checkpoint")
}

fn snapshot_id(name: &str) -> Option<(i64, i32)> {
    let (end_offset, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
    Some((number(end_offset, 20)?, number(epoch, 10)?))
}

fn read_listed(disk: &dyn Disk, dir: &Path, listing: &[DirEntry]) -> Result<KraftLog, ReadError> {
    let mut replay = Replay::new(Purpose::Adoption);
    let snapshot = listing.iter().filter_map(|entry| snapshot_id(&entry.name)).max();
    if let Some((end_offset, epoch)) = snapshot {
        read_snapshot(disk, &dir.join(snapshot_name(end_offset, epoch)), &mut replay)?;
        if end_offset == 0 {
            // Only the bootstrap records of the first leader count, and it has written them to the log.
            replay.forget_metadata();
        }
    }

    let (end_offset, epoch) = snapshot.unwrap_or_default();
    let segments: Vec<_> =
        listing.iter().filter_map(|entry| Some((segment_base_offset(&entry.name)?, dir.join(&entry.name)))).collect();
    let first = segments.iter().rposition(|(base_offset, _)| *base_offset <= end_offset).unwrap_or(0);
    let next_offset = segments.get(first).map_or(end_offset, |(base_offset, _)| end_offset.min(*base_offset));
    let mut walk = Walk { replay, end_offset, epoch, next_offset, last_epoch: None };

    for (index, (base_offset, path)) in segments.iter().enumerate().skip(first) {
        walk.expect_offset(*base_offset).map_err(|error| error.in_file(path))?;
        let mut file = BatchFile::open(disk, path).map_err(ReadError::of_disk(path))?;
        while let Some(batch) = file.next_batch().map_err(ReadError::of_disk(path))? {
            walk.batch(&batch).map_err(|error| error.in_file(path))?;
        }

        // No batch follows a torn one.
        let is_later_batch = |header: &BatchHeader| header.base_offset > walk.next_offset && is_of_kraft(header);
        if let Some(position) = file.stopped_at()
            && (index + 1 < segments.len()
                || file.has_later_header(is_later_batch).map_err(ReadError::of_disk(path))?)
        {
            return Err(ReadError::corrupt(path, &format!("the batch at byte {position} is invalid")));
        }
    }
    let Walk { replay, end_offset, epoch, .. } = walk;
    Ok(KraftLog { epoch, end_offset, image: replay.image(end_offset, epoch)?, voters: replay.voters().map(Vec::from) })
}

fn is_of_kraft(header: &BatchHeader) -> bool {
    (header.producer_id, header.producer_epoch, header.base_sequence) == (-1, -1, -1)
        && header.last_offset_delta.checked_add(1) == Some(header.records_count)
}

fn read_snapshot(disk: &dyn Disk, path: &Path, replay: &mut Replay) -> Result<(), ReadError> {
    let mut file = BatchFile::open(disk, path).map_err(ReadError::of_disk(path))?;
    let mut next_offset = None;
    while let Some(batch) = file.next_batch().map_err(ReadError::of_disk(path))? {
        if next_offset.replace(batch.header().next_offset()).is_some_and(|next| next != batch.header().base_offset) {
            return Err(ReadError::corrupt(path, "a batch is missing"));
        }
        replay.batch(&batch, i64::MIN).map_err(|error| ReadError::from(error).in_file(path))?;
    }

    match file.stopped_at() {
        Some(position) => Err(ReadError::corrupt(path, &format!("the batch at byte {position} is invalid"))),
        None if !replay.is_at_footer() => Err(ReadError::corrupt(path, "the snapshot has no footer")),
        None => Ok(()),
    }
}

/// The state of a walk through the segments.
struct Walk {
    replay: Replay,
    /// The end offset of the replayed records, exclusive.
    end_offset: i64,
    /// The epoch of the last replayed record.
    epoch: i32,
    /// The offset at which the next batch must begin. It may lie below the snapshot's end.
    next_offset: i64,
    /// The epoch of the previous batch.
    last_epoch: Option<i32>,
}

impl Walk {
    fn batch(&mut self, batch: &BatchView<'_>) -> Result<(), ReadError> {
        // The checksum covers neither the offset nor the epoch. Each leader begins with a control batch.
        let header = batch.header();
        let epoch = header.leader_epoch;
        self.expect_offset(header.base_offset)?;
        let is_epoch_valid = |last| epoch == last || (epoch > last && header.attributes.is_control());
        if !self.last_epoch.replace(epoch).is_none_or(is_epoch_valid) || header.next_offset() <= header.base_offset {
            return Err(ReadError::Corrupt(format!(
                "the batch at offset {} has an invalid header",
                header.base_offset
            )));
        }
        self.next_offset = header.next_offset();

        // A follower that crashed after it had fetched a snapshot still has its old log, which may have diverged.
        if self.next_offset <= self.end_offset || epoch < self.epoch {
            return Ok(());
        }
        if header.base_offset > self.end_offset {
            return Err(ReadError::Corrupt(format!(
                "the log skips offset {}, where the snapshot ends",
                self.end_offset
            )));
        }
        self.replay.batch(batch, self.end_offset)?;
        (self.end_offset, self.epoch) = (self.next_offset, epoch);
        Ok(())
    }

    fn expect_offset(&self, offset: i64) -> Result<(), ReadError> {
        if offset == self.next_offset {
            return Ok(());
        }
        Err(ReadError::Corrupt(format!("it has offset {offset} where offset {} is expected", self.next_offset)))
    }
}
