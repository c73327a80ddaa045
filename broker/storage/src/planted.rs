//! Bugs that a test build can be made to have, so that the tests themselves can be tested: each must be caught.
//!
//! Without the feature `planted-bugs` no bug is ever there: [`is`] is a constant `false` and [`disk`] hands back what it got. With
//! it, `MILENA_PLANTED_BUG` names the one bug of the process. `docs/planted-bugs.md` is generated from the comments of [`Bug`].

use std::sync::Arc;

use crate::disk::Disk;

#[cfg(feature = "planted-bugs")]
mod lying_disk;

/// A bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    /// Records are written 5 ms after they were acknowledged.
    AcknowledgeBeforeWrite,
    /// With `flush.messages=1`, records are acknowledged without a sync.
    AcknowledgeBeforeSync,
    /// Entries of the metadata log are acknowledged without a sync.
    AcknowledgeMetadataBeforeSync,
    /// A failed write of records counts as done.
    IgnoreWriteErrors,
    /// A failed sync counts as done.
    IgnoreSyncErrors,
    /// The checksums of producers' batches are not verified.
    SkipCrcOfProducers,
    /// Bytes that come from the device are sent unverified.
    SkipCrcOfColdReads,
    /// Opening a log forgets its producers.
    ForgetProducerState,
    /// Recovery keeps the bytes after the last good batch.
    KeepTornTail,
    /// After a crash, a log is opened as after a clean stop.
    TrustStaleCheckpoint,
    /// The recovery point is the log end, synced or not.
    RecoveryPointAhead,
    /// An opened log ends one offset too early.
    ReuseOffset,
    /// Fetch serves up to the log end.
    ServeAboveHighWatermark,
    /// Fetch serves open transactions to readers of committed ones.
    ServeOpenTransactions,
    /// A partition that moves to another log dir loses its newest records.
    LoseEndOfMove,
    /// A coordinator that loads its partition leaves out the last record.
    ForgetLastDecision,
    /// A coordinator answers before it has loaded its partition.
    ServeBeforeLoad,
    /// An active controller answers although it has lost its majority.
    AnswerWithoutQuorum,
    /// A vote that arrives after a later acknowledgement counts as proof of an older disk.
    JudgeLateVote,
    /// The quorum waits 100 ms for the answer to a heartbeat and 200 ms for a vote.
    ImpatientQuorum,
    /// A controller whose port is out of reach gets no metadata. Its broker is unfenced all the same, and goes on leading.
    LeadWithoutMetadata,
    /// An emptied disk gets empty logs at once, and the last known leader is elected whatever is left of its log.
    LeadWithEmptyDisk,
    /// The cleaner removes tombstones and markers that another replica lacks.
    ForgetAbsentReplicas,
    /// Each marker of a request waits for the replication of the one before.
    WriteMarkersInTurn,
    /// A compaction that begins inside a segment treats transactions that were aborted earlier as open.
    ReopenAbortedTransactions,
    /// A truncated log forgets its high watermark, and treats all its transactions as undecided.
    ForgetHighWatermark,
    /// Followers are not told of the leader's retention.
    RetainInSilence,
    /// Gaps in a log that this broker has not compacted count as damage.
    CallGapsDamage,
    /// A follower names a segment after its log end, however wide the gap before the next batch is.
    OverflowSegment,
    /// An adoption takes the oldest copy of Kafka's metadata.
    AdoptOldestLog,
    /// Producer ids begin at 0 again after an adoption.
    RestartProducerIds,
    /// An adoption raises the features as for a new cluster.
    RaiseAdoptedFeatures,
    /// The coordinators write their newest record versions at every feature level.
    WriteNewestValues,
    /// A new leader treats the holes between the stored ranges of a share group as finished records.
    SkipUnstoredRecords,
    /// A share consumer that ends its session releases the records of all members.
    ReleaseOthersRecords,
    /// An acknowledgement is confirmed before the share coordinator has stored it.
    ConfirmAcceptBeforeWrite,
    /// A rejected or exhausted record is archived before its dead letter is written.
    ArchiveBeforeDeadLetter,
    /// Local retention removes closed segments that are not in the tier yet.
    RetainBeforeCommit,
    /// A read that the store fails is answered with OFFSET_OUT_OF_RANGE.
    SkipUnreadableTier,
    /// A broker without its lease still answers reads.
    AnswerAsFormerLeader,
    /// The logs of a disk that was away while the broker ran count as complete.
    TrustReturnedDisk,
    /// A replica whose log starts after the tiered end gets in sync, and as the leader moves the log start there.
    DropTierAtGap,
    /// After a restore the tier ends where the metadata says, although the log starts after that.
    CutTierToMetadata,
    /// The manifest with the highest version counts, also if it does not continue the committed one.
    TakeNewestManifest,
    /// Every store with a marker is accepted as the cluster's store.
    AcceptAnyStore,
    /// A follower with a full disk keeps segments that the tier has.
    KeepTieredOnFullDisk,
    /// A replica that restarts from the tier treats the transactions at its end as open.
    ReopenTieredTransactions,
    /// A mirror's batches keep the leader epochs of the source.
    KeepSourceEpochs,
    /// A log remembers the source's producers after the stop offset of its mirror.
    KeepSourceProducers,
    /// A mirror copies across a gap although the source may have removed markers and tombstones there.
    CopyAcrossLateGap,
    /// A mirror continues although the source has other records than the copy.
    IgnoreSourceDivergence,
    /// Mirrored group offsets keep the leader epochs of the source.
    CopyOffsetEpochs,
    /// A mirror copies only the configs that are set on a topic, and not the source's defaults.
    CopyOnlySetConfigs,
    /// A mirror copies the ACL that stops the source's producers.
    MirrorTheFence,
    /// A follower treats each row of its leader as the answer to its newest fetch of that partition.
    RowAnswersNewestFetch,
    /// A leader counts the records that it has sent ahead as written by the follower.
    CountSentRecords,
    /// A broker opens its logs before its metadata has reached its registration.
    ActBeforeRegistration,
    /// The way back names only the first partition that has records of its own.
    NameFirstPartition,
    /// A forced cut-over treats its stop offset as the end of the shared history.
    PartAtStopOffset,
    /// A topic that joins a mirror counts as complete at that moment.
    JoinInTime,
    /// A copied group offset stays below the log start after the cut-over.
    KeepOffsetsBelowStart,
}

/// Whether this process has this bug.
#[cfg(not(feature = "planted-bugs"))]
#[inline]
pub const fn is(_: Bug) -> bool {
    false
}

/// The disk to use: the given one, or one that lies.
#[cfg(not(feature = "planted-bugs"))]
#[inline]
pub fn disk(disk: Arc<dyn Disk>) -> Arc<dyn Disk> {
    disk
}

/// Whether this process has this bug.
#[cfg(feature = "planted-bugs")]
pub fn is(bug: Bug) -> bool {
    chosen() == Some(bug)
}

/// The disk to use: the given one, or one that lies.
#[cfg(feature = "planted-bugs")]
pub fn disk(disk: Arc<dyn Disk>) -> Arc<dyn Disk> {
    if chosen().is_some() { Arc::new(lying_disk::LyingDisk(disk)) } else { disk }
}

/// The bug that the environment names. A name that does not exist ends the process: a test would wait for it in vain.
#[cfg(feature = "planted-bugs")]
fn chosen() -> Option<Bug> {
    static CHOSEN: std::sync::OnceLock<Option<Bug>> = std::sync::OnceLock::new();
    *CHOSEN.get_or_init(|| {
        let name = std::env::var("MILENA_PLANTED_BUG").ok().filter(|name| !name.is_empty())?;
        let bug = BUGS.iter().find(|bug| format!("{bug:?}") == name);
        Some(*bug.unwrap_or_else(|| panic!("there is no bug {name} among {BUGS:?}")))
    })
}

#[cfg(feature = "planted-bugs")]
const BUGS: [Bug; 61] = [
    Bug::AcknowledgeBeforeWrite,
    Bug::AcknowledgeBeforeSync,
    Bug::AcknowledgeMetadataBeforeSync,
    Bug::IgnoreWriteErrors,
    Bug::IgnoreSyncErrors,
    Bug::SkipCrcOfProducers,
    Bug::SkipCrcOfColdReads,
    Bug::ForgetProducerState,
    Bug::KeepTornTail,
    Bug::TrustStaleCheckpoint,
    Bug::RecoveryPointAhead,
    Bug::ReuseOffset,
    Bug::LoseEndOfMove,
    Bug::ServeAboveHighWatermark,
    Bug::ServeOpenTransactions,
    Bug::ForgetLastDecision,
    Bug::ServeBeforeLoad,
    Bug::AnswerWithoutQuorum,
    Bug::JudgeLateVote,
    Bug::ImpatientQuorum,
    Bug::LeadWithoutMetadata,
    Bug::LeadWithEmptyDisk,
    Bug::ForgetAbsentReplicas,
    Bug::WriteMarkersInTurn,
    Bug::ReopenAbortedTransactions,
    Bug::ForgetHighWatermark,
    Bug::RetainInSilence,
    Bug::CallGapsDamage,
    Bug::OverflowSegment,
    Bug::AdoptOldestLog,
    Bug::RestartProducerIds,
    Bug::RaiseAdoptedFeatures,
    Bug::WriteNewestValues,
    Bug::SkipUnstoredRecords,
    Bug::ReleaseOthersRecords,
    Bug::ConfirmAcceptBeforeWrite,
    Bug::ArchiveBeforeDeadLetter,
    Bug::RetainBeforeCommit,
    Bug::SkipUnreadableTier,
    Bug::AnswerAsFormerLeader,
    Bug::TrustReturnedDisk,
    Bug::DropTierAtGap,
    Bug::CutTierToMetadata,
    Bug::TakeNewestManifest,
    Bug::AcceptAnyStore,
    Bug::KeepTieredOnFullDisk,
    Bug::ReopenTieredTransactions,
    Bug::KeepSourceEpochs,
    Bug::KeepSourceProducers,
    Bug::CopyAcrossLateGap,
    Bug::IgnoreSourceDivergence,
    Bug::CopyOffsetEpochs,
    Bug::CopyOnlySetConfigs,
    Bug::MirrorTheFence,
    Bug::RowAnswersNewestFetch,
    Bug::CountSentRecords,
    Bug::ActBeforeRegistration,
    Bug::NameFirstPartition,
    Bug::PartAtStopOffset,
    Bug::JoinInTime,
    Bug::KeepOffsetsBelowStart,
];
