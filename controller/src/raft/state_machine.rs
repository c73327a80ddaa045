//! The state machine: applies committed metadata records to the image and publishes it; snapshots are the image's records.
//!
//! Every record takes one offset, and so does an entry without records (Kafka's log holds a control record there), so offsets grow as they do in
//! Kafka's metadata log. The state lives in memory: after a restart openraft installs the newest snapshot and applies what follows.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError, Weak},
};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use milena_metadata::{
    MetadataDelta, MetadataImage,
    image::{MILENA_VERSION, MILENA_VERSION_MAX},
    record::{decode_all, encode_all},
};
use milena_storage::{disk::Disk, env::DiskThreads};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    entry::RaftEntry,
    storage::{EntryResponder, RaftStateMachine},
    type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf},
};

use crate::{
    changes::Published,
    log::{
        frame::LogId,
        segments::MetadataLogError,
        snapshot::{self, Snapshot},
    },
    offload::offload,
    raft::{
        TypeConfig,
        log_store::{decode_membership, encode_membership, from_raft_id, to_raft_id},
    },
};

/// A chunk of a snapshot is closed when it reaches this size.
const CHUNK_BYTES: usize = 1 << 20;
/// Entries of at least this size are applied on another thread, because they would delay heartbeats.
const SMALL_BYTES: usize = 64 * 1024;

/// The snapshot files. Cheap to clone.
#[derive(Clone)]
pub(crate) struct SnapshotStore {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    threads: Arc<dyn DiskThreads>,
    log_dir: usize,
    /// The last entry of the newest snapshot. Disk jobs run in any order, so each job holds this lock while it reads or
    /// replaces snapshot files. Only disk threads take it.
    newest: Arc<Mutex<Option<LogId>>>,
    /// The snapshot that is being sent. Hundreds of brokers may need it at once.
    in_memory: Arc<parking_lot::Mutex<Weak<Snapshot>>>,
}

impl SnapshotStore {
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        threads: Arc<dyn DiskThreads>,
        log_dir: usize,
    ) -> Result<Self, MetadataLogError> {
        let newest = Arc::new(Mutex::new(snapshot::recover(disk.as_ref(), &dir)?));
        Ok(Self { disk, dir, threads, log_dir, newest, in_memory: Arc::default() })
    }

    /// Writes the snapshot that `make` returns, unless the stored one is as new or newer: the leader's snapshot may be
    /// installed while an older image is still being encoded.
    async fn write(&self, make: impl FnOnce() -> Arc<Snapshot> + Send + 'static) -> io::Result<Arc<Snapshot>> {
        self.run(move |disk, dir, newest| {
            let snapshot = make();
            let mut newest = newest.lock().unwrap_or_else(PoisonError::into_inner);
            if newest.is_none_or(|newest| newest.index < snapshot.last.index) {
                snapshot::write(disk, dir, &snapshot)?;
                *newest = Some(snapshot.last);
            }
            Ok(snapshot)
        })
        .await
    }

    /// Stores a snapshot from the leader before Raft installs it, because Raft stops if the installation finds the disk
    /// full. Returns false if the disk is full.
    pub(crate) async fn receive(&self, snapshot: &Snapshot) -> bool {
        let snapshot = snapshot.clone();
        let received = self.run(move |disk, dir, newest| {
            let newest = newest.lock().unwrap_or_else(PoisonError::into_inner);
            if newest.is_none_or(|newest| newest.index < snapshot.last.index) {
                snapshot::receive(disk, dir, &snapshot)?;
            }
            Ok(())
        });
        match received.await {
            Err(error) if is_full(&error) => {
                tracing::warn!(
                    "Not enough disk space for the leader's metadata snapshot. The leader will send it again: {error}"
                );
                false
            }
            // Raft detects other disk errors when it installs the snapshot.
            _ => true,
        }
    }

    /// The last entry of the newest snapshot.
    pub(crate) async fn last(&self) -> io::Result<Option<LogId>> {
        self.run(|_, _, newest| Ok(*newest.lock().unwrap_or_else(PoisonError::into_inner))).await
    }

    pub(crate) async fn read(&self) -> io::Result<Option<Arc<Snapshot>>> {
        let in_memory = Arc::clone(&self.in_memory);
        self.run(move |disk, dir, newest| {
            let newest = newest.lock().unwrap_or_else(PoisonError::into_inner);
            let Some(last) = *newest else { return Ok(None) };
            let mut in_memory = in_memory.lock();
            let snapshot = match in_memory.upgrade().filter(|snapshot| snapshot.last == last) {
                Some(snapshot) => snapshot,
                None => Arc::new(snapshot::read(disk, dir, last)?),
            };
            *in_memory = Arc::downgrade(&snapshot);
            Ok(Some(snapshot))
        })
        .await
    }

    /// Runs work on a disk thread: neither encoding nor the disk may hold up heartbeats.
    async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&dyn Disk, &Path, &Mutex<Option<LogId>>) -> Result<T, MetadataLogError> + Send + 'static,
    ) -> io::Result<T> {
        let (disk, dir, newest) = (Arc::clone(&self.disk), self.dir.clone(), Arc::clone(&self.newest));
        offload(|job| self.threads.run(self.log_dir, job), move || job(disk.as_ref(), &dir, &newest))
            .await?
            .map_err(io::Error::other)
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        offload(|job| self.threads.compute(self.log_dir, job), work).await
    }
}

/// The applied state.
pub(crate) struct StateMachine {
    published: Arc<Published>,
    store: SnapshotStore,
    applied: Option<LogIdOf<TypeConfig>>,
    membership: StoredMembershipOf<TypeConfig>,
}

impl StateMachine {
    pub(crate) fn new(published: Arc<Published>, store: SnapshotStore) -> Self {
        Self { published, store, applied: None, membership: StoredMembershipOf::<TypeConfig>::default() }
    }

    /// Applies the records of an entry, which may have none.
    async fn apply_records(&self, id: LogIdOf<TypeConfig>, records: Bytes) -> io::Result<()> {
        let id = from_raft_id(id);
        let before = self.published.image();
        let is_small = records.len() < SMALL_BYTES;
        let apply = move || {
            let records = decode_all(&records).map_err(io::Error::other)?;
            let offset = before.offset + records.len().max(1) as i64;
            io::Result::Ok(before.apply(&records, offset, id.term as i32))
        };
        let (image, delta) = if is_small { apply() } else { self.store.compute(apply).await? }?;
        check_level(&image)?;
        self.published.publish(image, delta, id);
        Ok(())
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Arc<Snapshot>;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<TypeConfig>>, StoredMembershipOf<TypeConfig>)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let id = entry.log_id();
            let records = match entry.payload {
                EntryPayload::Blank => Bytes::new(),
                EntryPayload::Normal(batch) => batch.0,
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembershipOf::<TypeConfig>::new(Some(id), membership);
                    Bytes::new()
                }
            };
            self.apply_records(id, records).await?;
            self.applied = Some(id);
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            image: self.published.image(),
            applied: self.applied,
            membership: self.membership.clone(),
            store: self.store.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<TypeConfig>, snapshot: Arc<Snapshot>) -> io::Result<()> {
        let last = snapshot.last;
        let image = image_of(&snapshot).map_err(io::Error::other)?;
        check_level(&image)?;
        tracing::info!("Snapshot of the metadata at offset {} received from the leader", image.offset);
        self.store.write(move || snapshot).await?;
        let delta = MetadataDelta::between(&self.published.image(), &image);
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.published.publish(image, delta, last);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<TypeConfig, Arc<Snapshot>>>> {
        let newest = self.store.read().await?;
        newest
            .map(|snapshot| {
                let membership = decode_membership(&snapshot.membership)?;
                let last_membership =
                    StoredMembershipOf::<TypeConfig>::new(snapshot.membership_at.map(to_raft_id), membership);
                let meta =
                    SnapshotMetaOf::<TypeConfig> { last_log_id: Some(to_raft_id(snapshot.last)), last_membership };
                Ok(SnapshotOf::<TypeConfig, Arc<Snapshot>> { meta, snapshot })
            })
            .transpose()
    }
}

/// A view of the state that later entries do not change.
pub(crate) struct SnapshotBuilder {
    image: Arc<MetadataImage>,
    applied: Option<LogIdOf<TypeConfig>>,
    membership: StoredMembershipOf<TypeConfig>,
    store: SnapshotStore,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = Arc<Snapshot>;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<TypeConfig, Arc<Snapshot>>> {
        let meta = SnapshotMetaOf::<TypeConfig> { last_log_id: self.applied, last_membership: self.membership.clone() };
        let membership = encode_membership(self.membership.membership())?;
        let membership_at = self.membership.log_id().map(from_raft_id);
        let image = Arc::clone(&self.image);

        // openraft discards a snapshot that covers no entry.
        let nothing = SnapshotOf::<TypeConfig, Arc<Snapshot>> {
            meta: SnapshotMetaOf::<TypeConfig> { last_log_id: None, ..meta.clone() },
            snapshot: Arc::new(Snapshot {
                last: LogId { term: 0, index: 0 },
                membership: membership.clone(),
                membership_at,
                offset: image.offset,
                records: Vec::new(),
            }),
        };
        let Some(last) = self.applied.map(from_raft_id) else { return Ok(nothing) };

        let snapshot = match self.store.write(move || snapshot_of(&image, last, membership, membership_at).into()).await
        {
            // Nothing is lost: the log still has these entries.
            Err(error) if is_full(&error) => {
                tracing::warn!("Not enough disk space for a metadata snapshot. The node will retry later: {error}");
                return Ok(nothing);
            }
            written => written?,
        };

        tracing::info!("Snapshot of the metadata at offset {} written", self.image.offset);
        Ok(SnapshotOf::<TypeConfig, Arc<Snapshot>> { meta, snapshot })
    }
}

/// Refuses the metadata of a later release.
fn check_level(image: &MetadataImage) -> io::Result<()> {
    let level = image.features.milena_version();
    if level <= MILENA_VERSION_MAX {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "the cluster uses the feature {MILENA_VERSION} at level {level}, but this node's \
         Milena release supports only the levels 0 to {MILENA_VERSION_MAX}. Upgrade this node"
    )))
}

fn is_full(error: &io::Error) -> bool {
    let of_log = error.get_ref().and_then(|error| error.downcast_ref::<MetadataLogError>());
    of_log.is_some_and(MetadataLogError::is_full)
}

pub(crate) fn snapshot_of(
    image: &MetadataImage,
    last: LogId,
    membership: Bytes,
    membership_at: Option<LogId>,
) -> Snapshot {
    let mut chunks: Vec<Vec<u8>> = Vec::new();
    for record in image.records() {
        let encoded = encode_all(&[record]);
        match chunks.last_mut().filter(|chunk| chunk.len() < CHUNK_BYTES) {
            Some(chunk) => chunk.extend(encoded),
            None => chunks.push(encoded),
        }
    }
    let records = chunks.into_iter().map(Bytes::from).collect();
    Snapshot { last, membership, membership_at, offset: image.offset, records }
}

pub(crate) fn image_of(snapshot: &Snapshot) -> Result<MetadataImage, String> {
    let mut records = Vec::new();
    for chunk in &snapshot.records {
        records.extend(decode_all(chunk).map_err(|error| error.to_string())?);
    }
    Ok(MetadataImage::from_records(&records, snapshot.offset, snapshot.last.term as i32))
}

#[cfg(test)]
mod tests {
    use milena_metadata::{Record, record::ConfigRecord};
    use milena_storage::{
        disk::{Fault, SimDisk},
        env::InlineThreads,
    };
    use openraft::Membership;

    use super::*;

    /// The metadata up to an entry, as the leader sends it.
    fn snapshot(index: u64) -> (SnapshotMetaOf<TypeConfig>, Arc<Snapshot>) {
        let (last, membership) = (LogId { term: 1, index }, Membership::default());
        let encoded = encode_membership(&membership).unwrap();
        let last_membership = StoredMembershipOf::<TypeConfig>::new(None, membership);
        let meta = SnapshotMetaOf::<TypeConfig> { last_log_id: Some(to_raft_id(last)), last_membership };
        (meta, snapshot_of(&MetadataImage::empty(), last, encoded, None).into())
    }

    /// 4,096 large records exceeded the size of a frame, which ended the node at each start.
    #[test]
    fn large_records_are_spread_over_chunks_of_a_bounded_size() {
        let value: Arc<str> = "x".repeat(28_000).into();
        let config = |index: i32| {
            let (name, value) = (index.to_string().into(), Some(Arc::clone(&value)));
            Record::Config(ConfigRecord { resource_type: 4, resource_name: "".into(), name, value })
        };
        let image = MetadataImage::from_records(&(0..200).map(config).collect::<Vec<_>>(), 200, 1);
        let snapshot = snapshot_of(&image, LogId { term: 1, index: 9 }, Bytes::new(), None);
        assert!(snapshot.records.iter().all(|chunk| chunk.len() < 2 * CHUNK_BYTES));
        assert_eq!(image_of(&snapshot).unwrap(), image);
    }

    /// A full disk ended the broker at the next snapshot.
    #[tokio::test]
    async fn a_snapshot_that_finds_no_room_is_left_out() {
        let disk = SimDisk::new(0);
        disk.create_dir_all(Path::new("/log")).unwrap();
        let published = Arc::new(Published::new(Arc::new(MetadataImage::empty())));
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let store = SnapshotStore::open(shared, PathBuf::from("/log"), Arc::new(InlineThreads), 0).unwrap();
        let mut state_machine = StateMachine::new(published, store);
        state_machine.applied = snapshot(5).0.last_log_id;
        disk.fail_after(0, Fault::Full);
        let built = state_machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        assert_eq!(built.meta.last_log_id, None);
        disk.clear_faults();
        let built = state_machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        assert_eq!(built.meta.last_log_id.map(|id| id.index), Some(5));
    }

    /// A full disk ended the follower that was sent a snapshot.
    #[tokio::test]
    async fn a_snapshot_of_the_leader_that_finds_no_room_is_refused_before_raft_counts_on_it() {
        let disk = SimDisk::new(0);
        disk.create_dir_all(Path::new("/log")).unwrap();
        let open = || {
            let shared: Arc<dyn Disk> = Arc::new(disk.clone());
            SnapshotStore::open(shared, PathBuf::from("/log"), Arc::new(InlineThreads), 0).unwrap()
        };
        let (meta, sent) = snapshot(5);
        let store = open();
        disk.fail_after(0, Fault::Full);
        assert!(!store.receive(&sent).await);
        assert_eq!(disk.files().len(), 0, "no part of it takes the room that there is");
        disk.clear_faults();
        assert!(store.receive(&sent).await);
        assert_eq!(open().read().await.unwrap(), None, "it is not installed yet");

        assert!(store.receive(&sent).await);
        disk.fail_after(0, Fault::Full);
        let published = Arc::new(Published::new(Arc::new(MetadataImage::empty())));
        StateMachine::new(published, store).install_snapshot(&meta, Arc::clone(&sent)).await.unwrap();
        assert_eq!(open().read().await.unwrap(), Some(sent));
    }

    /// A snapshot is encoded on another thread. If a newer one from the leader was installed meanwhile, the late one
    /// replaced it, and the log no longer had the entries between the two.
    #[tokio::test]
    async fn a_snapshot_that_was_built_late_does_not_replace_a_newer_one() {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(0));
        let open = || {
            let published = Arc::new(Published::new(Arc::new(MetadataImage::empty())));
            let store =
                SnapshotStore::open(Arc::clone(&disk), PathBuf::from("/log"), Arc::new(InlineThreads), 0).unwrap();
            StateMachine::new(published, store)
        };
        disk.create_dir_all(Path::new("/log")).unwrap();
        let mut state_machine = open();
        let (meta, early) = snapshot(5);
        state_machine.install_snapshot(&meta, early).await.unwrap();
        let mut late = state_machine.get_snapshot_builder().await;
        let (meta, newer) = snapshot(9);
        state_machine.install_snapshot(&meta, newer).await.unwrap();
        late.build_snapshot().await.unwrap();

        for mut state_machine in [state_machine, open()] {
            let newest = state_machine.get_current_snapshot().await.unwrap().unwrap();
            assert_eq!(newest.meta.last_log_id.map(|id| id.index), Some(9));
        }
    }
}
