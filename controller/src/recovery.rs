//! Recovers a stopped node whose quorum has permanently lost its majority. The node either founds a new quorum from its
//! own metadata log, or quarantines that log in order to receive another.
//!
//! The new quorum begins with one snapshot, so a crash leaves either the old quorum's log or the new one's. Nodes that
//! join receive that snapshot, and never an entry that names the old founder.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use futures_util::future::join_all;
use milena_metadata::{MetadataImage, record::decode_all, recovery::EPOCH_LEAP};
use milena_storage::{disk::Disk, env::Env};

use crate::{
    adoption::MetadataCopy,
    changes::Published,
    config::{ControllerConfig, VoterAddress},
    log::{
        METADATA_DIRECTORY, QUARANTINE_DIRECTORY,
        frame::{Frame, LogId, Payload, Vote},
        segments::{self, MetadataLogError, Segments, failed},
        snapshot,
    },
    membership::{Member, Membership, member_note::MemberNote},
    node::NodeId,
    past::starts::Starts,
    peers::{Peers, greeting::Standing, link::Link},
    raft::{
        JOINED,
        state_machine::{image_of, snapshot_of},
    },
};

/// Why a node cannot be recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The metadata log cannot be read or written.
    #[error(transparent)]
    Log(#[from] MetadataLogError),
    /// The log's content cannot be decoded.
    #[error("the metadata log cannot be read: {0}")]
    Unreadable(String),
    /// The directory has no cluster metadata.
    #[error("{} contains no cluster metadata", .0.display())]
    Empty(PathBuf),
}

fn unreadable(error: impl ToString) -> RecoveryError {
    RecoveryError::Unreadable(error.to_string())
}

/// The metadata log of a node that does not run. The caller holds the lock of its log dirs.
pub struct Recovery {
    config: ControllerConfig,
    disk: Arc<dyn Disk>,
    /// The last entry.
    last: LogId,
    /// The highest term and the highest index that the node knows.
    reached: LogId,
    membership: Membership,
    image: MetadataImage,
}

impl Recovery {
    /// Reads the whole log, and changes nothing. Entries that this node did not know to be committed count, too: the others may have
    /// committed them.
    pub fn open(config: ControllerConfig, disk: Arc<dyn Disk>) -> Result<Self, RecoveryError> {
        let dir = config.dir.join(METADATA_DIRECTORY);
        disk.metadata(&dir).map_err(|_| RecoveryError::Empty(config.dir.clone()))?;
        let view = segments::read(&*disk, &dir)?;
        let snapshot = snapshot::newest(&*disk, &dir)?.map(|last| snapshot::read(&*disk, &dir, last)).transpose()?;

        let mut image = snapshot.as_ref().map_or_else(|| Ok(MetadataImage::empty()), image_of).map_err(unreadable)?;
        let (mut last, mut membership) = snapshot.map(|snapshot| (snapshot.last, snapshot.membership)).unzip();
        let in_snapshot = last.map(|last| last.index);
        for entry in view.entries.iter().filter(|entry| Some(entry.id.index) > in_snapshot) {
            let mut records = Vec::new();
            match &entry.payload {
                Payload::Records(bytes) => records = decode_all(bytes).map_err(unreadable)?,
                Payload::Membership(bytes) => membership = Some(bytes.clone()),
                Payload::Blank => {}
            }
            image = image.apply(&records, image.offset + records.len().max(1) as i64, entry.id.term as i32).0;
            last = Some(entry.id);
        }

        let Some((last, membership)) = last.zip(membership).filter(|_| image.cluster.is_some()) else {
            return Err(RecoveryError::Empty(config.dir));
        };
        let reached = LogId { term: view.marks.vote.map_or(0, |vote| vote.term).max(last.term), ..last };
        let membership = Membership::decode(&membership).map_err(unreadable)?;
        Ok(Self { config, disk, last, reached, membership, image })
    }

    /// The metadata after the last entry of the log.
    pub fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// The ids of the old quorum's voters.
    pub fn voters(&self) -> BTreeSet<i32> {
        self.membership.members().voters.iter().map(|voter| voter.id).collect()
    }

    /// Describes this log for a migration to Apache Kafka. The set of awaited brokers is still empty.
    pub fn copy(&self, env: &Env) -> Result<MetadataCopy, RecoveryError> {
        let has = |name: &str| segments::exists(&*self.disk, &self.config.dir.join(METADATA_DIRECTORY).join(name));
        let members = self.membership.members().voters;
        let me = NodeId { id: self.config.node_id, directory_id: self.config.directory_id };
        let is_founder = members.contains(&NodeId { directory_id: uuid::Uuid::nil(), ..me }) && !has(JOINED)?;
        let is_outdated = has(crate::past::catching_up::FILE)?
            || Starts::open(&self.config, Arc::clone(&self.disk), env)?.is_refused();

        let notes = self.membership.nodes.iter().map(|(node, member)| (*node, MemberNote::parse(&member.note)));
        let notes: Vec<(NodeId, MemberNote)> = notes.filter(|(node, _)| members.contains(node)).collect();
        Ok(MetadataCopy {
            epoch: self.last.term as i32,
            end: self.last.index as i64,
            votes: (members.contains(&me) || is_founder) && !is_outdated,
            is_dynamic: self.config.voters.is_empty() || notes.iter().any(|(_, note)| note.directory_id.is_some()),
            voters: notes.into_iter().map(|(node, note)| (note.key(node), note.endpoints)).collect(),
            is_changing: self.membership.voters.len() > 1,
            brokers: BTreeSet::new(),
        })
    }

    /// The running controllers that belong to a quorum, at the addresses from the log and the configuration. A new node
    /// that waits to join does not count.
    pub async fn running_controllers(&self, env: &Env) -> Result<BTreeSet<String>, RecoveryError> {
        let starts = Starts::open(&self.config, Arc::clone(&self.disk), env)?;
        let peers = Peers::new(&self.config, Arc::new(Published::new(Arc::new(MetadataImage::empty()))), starts);
        let addresses = other_controllers(&self.config, Some(&self.membership), &peers);
        let probe = async |address: VoterAddress| {
            let is_new = Link::probe(&peers, &address)
                .await?
                .is_ok_and(|it| it.standing != Standing::Formed && it.founder.is_none());
            (!is_new).then(|| format!("{}:{}", address.host, address.port))
        };
        let running = join_all(addresses.into_iter().map(&probe)).await.into_iter().flatten();
        // A controller that refuses this node's credentials runs, too.
        Ok(running.chain(peers.refusals.oldest()).collect())
    }

    /// Makes this node the only voter of a quorum that begins with `image`.
    pub fn found(self, image: &MetadataImage) -> Result<(), RecoveryError> {
        let (disk, dir) = (&*self.disk, self.config.dir.join(METADATA_DIRECTORY));
        let me = NodeId { id: self.config.node_id, directory_id: self.config.directory_id };
        let last = LogId { term: self.reached.term + EPOCH_LEAP as u64, index: self.reached.index + 1 };
        let own = self.membership.nodes.iter().find(|(node, _)| node.id == me.id);
        let member: Member = own.map(|(_, member)| member.clone()).unwrap_or_default();
        let membership = Membership { voters: vec![BTreeSet::from([me])], nodes: BTreeMap::from([(me, member)]) };
        let snapshot = snapshot_of(image, last, membership.encode().map_err(unreadable)?, Some(last));

        let (mut segments, _) = Segments::open(Arc::clone(&self.disk), &dir, self.config.segment_bytes)?;
        // The vote comes first: the log's last term must never be above it.
        segments.write(&[Frame::Vote(Vote { term: last.term, node: me, committed: false })])?;
        segments.sync()?;
        snapshot::write(disk, &dir, &snapshot)?;
        segments.write(&[Frame::Purge(last)])?;
        segments.sync()?;

        disk.replace(&dir.join(JOINED), b"").map_err(failed("write", &dir))?;
        crate::past::starts::renew(disk, &dir).map_err(failed("write", &dir))?;
        // This file applies only to the old quorum.
        if let Err(error) = disk.remove_file(&dir.join(crate::past::catching_up::FILE))
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(failed("remove", &dir)(error).into());
        }
        Ok(disk.sync_dir(&dir).map_err(failed("sync", &dir))?)
    }
}

/// The addresses of the other controllers, from the log's membership and the configuration.
fn other_controllers(config: &ControllerConfig, membership: Option<&Membership>, peers: &Peers) -> Vec<VoterAddress> {
    let mut ids = BTreeSet::new();
    if let Some(membership) = membership {
        let notes = membership.nodes.iter().map(|(node, member)| (node.id, MemberNote::parse(&member.note)));
        let notes: Vec<(i32, MemberNote)> = notes.collect();
        peers.learn_addresses(notes.iter().map(|(id, note)| (*id, &note.endpoints)));
        ids.extend(membership.members().voters.iter().map(|voter| voter.id));
    }
    ids.extend(peers.others());
    ids.remove(&config.node_id);

    let any_node = |(host, port): &(String, u16)| VoterAddress { node_id: -1, host: host.clone(), port: *port };
    ids.into_iter().filter_map(|id| peers.address(id)).chain(config.bootstrap_servers.iter().map(any_node)).collect()
}

/// Whether a node can give up its metadata log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinCheck {
    /// An active controller responds. It has all committed metadata.
    Leader,
    /// No active controller responds. But this log is corrupt or empty, or a running controller has one as new.
    NoLeader,
    /// No running controller shows metadata that is as new as this log.
    MayBeLastCopy,
}

/// Asks the other controllers whether they can replace the metadata log of a stopped node. Changes nothing.
pub async fn check_join(config: &ControllerConfig, disk: Arc<dyn Disk>, env: &Env) -> JoinCheck {
    let (own, membership) = match Recovery::open(config.clone(), disk) {
        Ok(log) => (Some(log.last), Some(log.membership)),
        // The log may be intact, and of any age.
        Err(RecoveryError::Log(MetadataLogError::Io { .. }) | RecoveryError::Unreadable(_)) => {
            (Some(LogId { term: u64::MAX, index: u64::MAX }), None)
        }
        Err(RecoveryError::Log(_) | RecoveryError::Empty(_)) => (None, None),
    };

    let published = Arc::new(Published::new(Arc::new(MetadataImage::empty())));
    let peers = Peers::new(config, published, Starts::silent(config, env));
    let addresses = other_controllers(config, membership.as_ref(), &peers);
    let responses = join_all(addresses.iter().map(|address| Link::inspect(&peers, address))).await;
    let others = responses.into_iter().flatten().filter(|(welcome, _)| welcome.cluster_id == config.cluster_id);
    let others: Vec<_> = others.map(|(welcome, leads)| (welcome.last_entry, leads)).collect();
    decide_join(own, &others)
}

/// `own` is the last entry of this node's log, unless that is corrupt or empty. `others` has the last entry of each
/// controller that has responded, and whether it leads. A controller that does not respond proves nothing.
fn decide_join(own: Option<LogId>, others: &[(Option<LogId>, bool)]) -> JoinCheck {
    if others.iter().any(|(_, leads)| *leads) {
        JoinCheck::Leader
    } else if own.is_none() || others.iter().any(|(last, _)| *last >= own) {
        JoinCheck::NoLeader
    } else {
        JoinCheck::MayBeLastCopy
    }
}

/// Quarantines the metadata log in `dir`, and returns its new path. At its next startup the node copies the log from
/// the other controllers. Its partitions stay.
pub fn quarantine_metadata(disk: &dyn Disk, dir: &Path) -> Result<PathBuf, RecoveryError> {
    let (log, quarantine) = (dir.join(METADATA_DIRECTORY), dir.join(QUARANTINE_DIRECTORY));
    disk.metadata(&log).map_err(|_| RecoveryError::Empty(dir.to_owned()))?;
    let moving = || {
        disk.create_dir_all(&quarantine)?;
        disk.sync_dir(dir)?;
        let mut names = (1_u32..).map(|number| quarantine.join(number.to_string()));
        let target = names.find(|target| disk.metadata(target).is_err()).ok_or(io::ErrorKind::AlreadyExists)?;
        disk.rename(&log, &target)?;
        disk.sync_dir(&quarantine)?;
        disk.sync_dir(dir).map(|()| target)
    };
    Ok(moving().map_err(failed("move", &log))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_given_up_only_if_it_is_corrupt_or_another_controller_shows_one_as_new() {
        let [older, own, newer] = [(1, 9), (2, 5), (2, 6)].map(|(term, index)| Some(LogId { term, index }));
        assert_eq!(decide_join(own, &[]), JoinCheck::MayBeLastCopy);
        assert_eq!(decide_join(own, &[(None, false), (older, false)]), JoinCheck::MayBeLastCopy);
        assert_eq!(decide_join(own, &[(own, false)]), JoinCheck::NoLeader);
        assert_eq!(decide_join(own, &[(None, false), (newer, false)]), JoinCheck::NoLeader);
        assert_eq!(decide_join(None, &[]), JoinCheck::NoLeader);
        assert_eq!(decide_join(own, &[(None, true)]), JoinCheck::Leader, "an older release reports no entry");
    }
}
