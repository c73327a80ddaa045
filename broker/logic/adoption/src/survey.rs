//! Matches the directories in a node's log dirs with an image. Both adoption and release check the result.
//!
//! Only listings, `partition.metadata` and `leader-epoch-checkpoint` are read.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use milena_metadata::{MetadataImage, PartitionRegistration};
use milena_protocol::TopicPartition;
use milena_storage::LogDir;
use milena_storage::checkpoint::{LEADER_EPOCH_CHECKPOINT, decode_epochs};
use milena_storage::error::DiskError;
use milena_storage::log_dir::{PartitionDir, PartitionDirKind};

use crate::names::Names;
use crate::{Blocker, Findings};

/// The prefix of the directories that hold Milena's own metadata.
const OWN_METADATA: &str = "milena-metadata";
/// Kafka creates this directory for tiered storage, and skips it at startup.
const REMOTE_INDEX_CACHE: &str = "remote-log-index-cache";

/// A partition's directory, with the log dir that holds it.
pub(crate) type Located<'a> = (&'a LogDir, PartitionDir);

/// The directories on one node's disks, classified by the image.
pub(crate) struct Survey<'a> {
    image: &'a MetadataImage,
    node_id: i32,
    dirs: &'a [LogDir],
    /// The logs of the replicas that the image places on this node.
    pub(crate) logs: BTreeMap<TopicPartition, Located<'a>>,
    /// Second logs of those replicas.
    duplicates: Vec<PartitionDir>,
    /// Logs that the image places elsewhere, or whose topic it does not have.
    pub(crate) strays: Vec<Located<'a>>,
    /// Directories with the suffix `-future`, `-stray` or `-delete`.
    pub(crate) renamed: Vec<Located<'a>>,
    /// Directories that are not partitions.
    pub(crate) unknown: Vec<PathBuf>,
}

impl<'a> Survey<'a> {
    pub(crate) fn of(image: &'a MetadataImage, node_id: i32, dirs: &'a [LogDir]) -> Result<Self, DiskError> {
        let (duplicates, strays, renamed, unknown) = Default::default();
        let mut survey = Self { image, node_id, dirs, logs: BTreeMap::new(), duplicates, strays, renamed, unknown };
        for dir in dirs {
            let listing = dir.disk().read_dir(dir.path()).map_err(DiskError::new("list", dir.path()))?;
            let is_known = |name: &str| name.starts_with(OWN_METADATA) || name == REMOTE_INDEX_CACHE;
            let others = listing.iter().filter(|entry| entry.is_dir && !is_known(&entry.name));
            let mut others: BTreeSet<_> = others.map(|entry| dir.path().join(&entry.name)).collect();

            for partition in dir.partitions()? {
                others.remove(&partition.path);
                survey.add(dir, partition);
            }
            survey.unknown.extend(others);
        }
        Ok(survey)
    }

    fn add(&mut self, dir: &'a LogDir, found: PartitionDir) {
        let is_ours = self.registration(&found).is_some_and(|partition| partition.replicas.contains(&self.node_id));
        match found.kind {
            PartitionDirKind::ClusterMetadata => {}
            PartitionDirKind::Current if !is_ours => self.strays.push((dir, found)),
            PartitionDirKind::Current if self.logs.contains_key(&found.topic_partition) => self.duplicates.push(found),
            PartitionDirKind::Current => _ = self.logs.insert(found.topic_partition.clone(), (dir, found)),
            _ => self.renamed.push((dir, found)),
        }
    }

    /// The partition to which a directory belongs. The name decides if the directory has no topic id.
    pub(crate) fn registration(&self, found: &PartitionDir) -> Option<&'a PartitionRegistration> {
        let topic = self.image.topics.by_name(&found.topic_partition.topic)?;
        let partition = topic.partitions.get(&found.topic_partition.partition)?;
        found.topic_id.is_none_or(|id| id == topic.id).then_some(partition)
    }

    /// Whether this node's replica can be elected: the metadata says that it has all committed records.
    pub(crate) fn is_trusted(&self, partition: &PartitionRegistration) -> bool {
        partition.isr.contains(&self.node_id) || partition.elr.contains(&self.node_id)
    }

    /// The trusted replicas without a log.
    pub(crate) fn missing(&self) -> impl Iterator<Item = (TopicPartition, &'a PartitionRegistration)> {
        let partitions = self.image.topics.iter().flat_map(|topic| {
            let name = |index: &i32| TopicPartition::new(Arc::clone(&topic.name), *index);
            topic.partitions.iter().map(move |(index, partition)| (name(index), &**partition))
        });
        partitions.filter(|(name, partition)| self.is_trusted(partition) && !self.logs.contains_key(name))
    }

    pub(crate) fn has_stopped_cleanly(&self) -> bool {
        !self.dirs.is_empty() && self.dirs.iter().all(LogDir::was_clean_shutdown)
    }

    /// The partitions that a checkpoint lists: they had a log.
    pub(crate) fn checkpointed(&self) -> BTreeSet<TopicPartition> {
        self.dirs.iter().flat_map(LogDir::listed).collect()
    }

    /// Refuses the states with which neither Kafka nor Milena can start.
    pub(crate) fn check_contradictions(&self, findings: &mut Findings) -> Result<(), DiskError> {
        let mut newer = Names::default();
        for (dir, found) in self.logs.values().chain(&self.strays) {
            // Without a topic id, a replica that is not in sync may be left from an earlier topic of this name.
            let partition = self.registration(found).filter(|it| found.topic_id.is_some() || self.is_trusted(it));
            if let Some(partition) = partition
                && let Some(epoch) = last_leader_epoch(dir, found)?.filter(|epoch| *epoch > partition.leader_epoch)
            {
                newer.add(format_args!("{} (epoch {epoch}, not {})", found.path.display(), partition.leader_epoch));
            }
        }
        newer.refuse(
            findings,
            "The metadata is older than these logs, which have a higher leader epoch than the metadata lists",
            "Find the controller that stopped last, and migrate it too, with its own metadata log. If the logs were \
             copied from another cluster, start Kafka once and shut it down cleanly",
        );

        refuse_duplicates(self.duplicates.iter(), findings);
        Ok(())
    }
}

/// Refuses the second logs of partitions.
pub(crate) fn refuse_duplicates<'a>(logs: impl Iterator<Item = &'a PartitionDir>, findings: &mut Findings) {
    logs.map(|found| found.path.display()).collect::<Names>().refuse(
        findings,
        "These partitions are also in another log dir",
        "Move the older directory of each partition out of the log dirs",
    );
}

/// `None` also if the checkpoint is corrupt: startup rebuilds it.
fn last_leader_epoch(dir: &LogDir, found: &PartitionDir) -> Result<Option<i32>, DiskError> {
    let path = found.path.join(LEADER_EPOCH_CHECKPOINT);
    match dir.disk().read(&path) {
        Ok(bytes) => Ok(decode_epochs(&bytes).ok().and_then(|epochs| epochs.latest())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(DiskError::new("read", &path)(error)),
    }
}

/// The findings of `check`, with a refusal if a disk fails.
pub(crate) fn findings_of(check: impl FnOnce(&mut Findings) -> Result<(), DiskError>) -> Findings {
    let mut findings = Findings::default();
    if let Err(error) = check(&mut findings) {
        let reason = format!("A log dir cannot be read: {error}");
        findings.refusals.push(Blocker::new(reason, "Run Milena as the user that owns the files, and check the disk"));
    }
    findings
}
