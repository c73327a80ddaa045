//! Opens the log dirs at startup. All are locked first, then all are checked, and only then the new ones are formatted.
//!
//! A directory that fails a check is not changed. The checks are those of `KafkaServer.getLogManager` and
//! `MetaPropertiesEnsemble`. In addition, startup fails if it would create an empty cluster beside existing data.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_config::{INITIAL_CONTROLLERS, ServerConfig};
use milena_controller::{METADATA_DIRECTORY, QUARANTINE_DIRECTORY};
use milena_protocol::{TopicPartition, kafka_uuid};
use milena_replica::replica::log_dirs::FoundDir;
use milena_storage::disk::Disk;
use milena_storage::error::DiskError;
use milena_storage::log_dir::{MetaProperties, PartitionDirKind, finish_moves};
use milena_storage::{Descriptors, LogDir, LogDirError};
use uuid::Uuid;

use super::meeting::Meeting;
use super::{StartError, adoption, quorum_id};

/// A marker file in the metadata log dir of a node that has found partitions without metadata. It exists until the
/// broker has registered. Without it, the empty metadata log that the node creates meanwhile would let the next startup
/// create a new cluster.
pub(super) const METADATA_LOST_FILE: &str = "milena-metadata.lost";

/// The directories and the identity that startup has found.
pub(super) struct Opened {
    /// The log dirs with their ids.
    pub(super) dirs: Vec<FoundDir>,
    /// The id of the cluster. `None` for a new node that must learn it from the other nodes.
    pub(super) cluster_id: Option<String>,
    /// Whether the node has partitions but no metadata log. It must then get the metadata from the other nodes.
    pub(super) has_lost_metadata: bool,
    /// Set if the node finds the others through ZooKeeper.
    pub(super) meeting: Option<Meeting>,
    /// The locked metadata log dir, if it is not one of the log dirs.
    pub(super) separate_metadata_dir: Option<LogDir>,
    /// `meta.properties` of the metadata log dir.
    pub(super) metadata_dir_meta: Option<MetaProperties>,
    /// The node's directory id in the quorum.
    pub(super) quorum_id: Uuid,
}

/// The facts that decide what is written into `meta.properties`. They describe the directories before any is formatted.
struct Identity {
    cluster_id: Option<String>,
    /// Whether any log dir is formatted for KRaft.
    is_formatted: bool,
    has_metadata_log: bool,
    has_lost_metadata: bool,
    /// Whether an earlier release has run this node under the id of its first log dir.
    uses_first_log_dir_id: bool,
    /// The id that an earlier release may have taken from the first log dir.
    first_log_dir_id: Option<Uuid>,
}

/// A log dir that cannot be used, and the reason.
type OfflineDir = (PathBuf, LogDirError);

/// Opens the log dirs, and formats the new ones. As in Kafka, an unusable log dir goes offline. Startup fails instead
/// if it is the only log dir, if it is the metadata log dir, or if another process has locked it.
pub(super) async fn open(
    config: &mut ServerConfig,
    disk: &Arc<dyn Disk>,
    descriptors: &Arc<Descriptors>,
) -> Result<Opened, StartError> {
    // Lock the directories. A separate metadata log dir is created only after the checks.
    let (dirs, mut offline) = open_log_dirs(config, disk, descriptors)?;
    let is_metadata_dir_separate = !config.log_dirs.contains(&config.metadata_log_dir);
    let mut separate_metadata_dir = None;
    if disk.exists(&config.metadata_log_dir)? && is_metadata_dir_separate {
        separate_metadata_dir = Some(open_metadata_dir(config, disk, descriptors)?);
    }
    take_generated_id(config, &dirs);

    // Check them.
    adoption::finish_cleanup(config, &**disk)?;
    if dirs.is_empty()
        && let Some((_, error)) = offline.pop()
    {
        return Err(error.into());
    }
    let has_lost_metadata = check_metadata_location(config, &**disk, &dirs)?;
    finish_moves(&dirs)?;
    check_directory_ids(&dirs)?;
    let mut cluster_id = check_identity(config, dirs.iter().chain(&separate_metadata_dir))?;
    check_quorum(config, &**disk, &dirs, has_lost_metadata)?;

    // Decide the node's identity.
    let first_log_dir = dirs.first().filter(|dir| dir.path() == config.log_dirs[0]);
    let first_log_dir_id = first_log_dir.and_then(LogDir::meta_properties).and_then(quorum_id::offered_by);
    let separate_meta = separate_metadata_dir.as_ref().and_then(LogDir::meta_properties);
    let uses_first_log_dir_id = quorum_id::is_of_first_log_dir(config, &**disk, separate_meta)?;
    // Version 0 was written by a ZooKeeper-based Kafka.
    let is_formatted = dirs.iter().filter_map(LogDir::meta_properties).any(|meta| meta.version > 0);
    let meeting = Meeting::find(config, disk, is_formatted).await?;
    let is_alone = !config.is_one_of_several() && meeting.is_none();
    if cluster_id.is_none() && is_alone {
        cluster_id = Some(kafka_uuid::encode(random_uuid()));
    }
    let has_metadata_log = disk.exists(&config.metadata_log_dir.join(METADATA_DIRECTORY))?;
    let identity = Identity {
        cluster_id,
        is_formatted,
        has_metadata_log,
        has_lost_metadata,
        uses_first_log_dir_id,
        first_log_dir_id,
    };

    // Write it to the directories.
    let found = format_log_dirs(config, &identity, dirs, &mut offline)?;
    log_problems(&found, &offline);
    if is_metadata_dir_separate && separate_metadata_dir.is_none() {
        separate_metadata_dir = Some(open_metadata_dir(config, disk, descriptors)?);
    }
    if let Some(dir) = &mut separate_metadata_dir {
        format(dir, config, identity.cluster_id.as_deref(), |meta| choose_quorum_id(meta, config, &identity))?;
    }
    if has_lost_metadata {
        mark_metadata_as_lost(config, &**disk)?;
    }

    let metadata_dir = online(&found).chain(&separate_metadata_dir).find(|dir| dir.path() == config.metadata_log_dir);
    let metadata_dir_meta = metadata_dir.and_then(LogDir::meta_properties).cloned();
    let quorum_id =
        metadata_dir_meta.as_ref().and_then(|meta| meta.directory_id).expect("the metadata log dir is formatted");
    Ok(Opened {
        dirs: found,
        cluster_id: identity.cluster_id,
        has_lost_metadata,
        meeting,
        separate_metadata_dir,
        metadata_dir_meta,
        quorum_id,
    })
}

/// Locks the log dirs. Returns the usable ones in the order of `log.dirs`, and the offline ones.
fn open_log_dirs(
    config: &ServerConfig,
    disk: &Arc<dyn Disk>,
    descriptors: &Arc<Descriptors>,
) -> Result<(Vec<LogDir>, Vec<OfflineDir>), LogDirError> {
    let mut dirs = Vec::with_capacity(config.log_dirs.len());
    let mut offline = Vec::new();
    for path in &config.log_dirs {
        match open_readable(disk, Arc::clone(descriptors), path) {
            Ok(dir) => dirs.push(dir),
            Err(error) if may_go_offline(config, path, &error) => offline.push((path.clone(), error)),
            Err(error) => return Err(error),
        }
    }
    Ok((dirs, offline))
}

fn open_metadata_dir(
    config: &ServerConfig,
    disk: &Arc<dyn Disk>,
    descriptors: &Arc<Descriptors>,
) -> Result<LogDir, LogDirError> {
    LogDir::open(Arc::clone(disk), Arc::clone(descriptors), &config.metadata_log_dir)
}

/// Formats the usable log dirs, and adds those that fail to `offline`. Returns one entry for each path in `log.dirs`.
fn format_log_dirs(
    config: &ServerConfig,
    identity: &Identity,
    dirs: Vec<LogDir>,
    offline: &mut Vec<OfflineDir>,
) -> Result<Vec<FoundDir>, LogDirError> {
    let mut found = Vec::with_capacity(config.log_dirs.len());
    let mut usable = dirs.into_iter().peekable();
    for path in &config.log_dirs {
        let Some(mut dir) = usable.next_if(|dir| dir.path() == path) else {
            found.push(FoundDir { path: path.clone(), dir: None });
            continue;
        };
        match format_log_dir(&mut dir, config, identity).map_err(LogDirError::from) {
            Ok(id) => found.push(FoundDir { path: path.clone(), dir: Some((dir, id)) }),
            Err(error) if may_go_offline(config, path, &error) => {
                offline.push((path.clone(), error));
                found.push(FoundDir { path: path.clone(), dir: None });
            }
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}

/// Formats one of `log.dirs`, and returns its directory id.
fn format_log_dir(dir: &mut LogDir, config: &ServerConfig, identity: &Identity) -> Result<Uuid, DiskError> {
    if (identity.is_formatted || identity.has_metadata_log) && dir.meta_properties().is_none() {
        tracing::warn!(
            target: "kafka.log.LogManager",
            "{} has no meta.properties, so it is used as a new log dir. If a disk should be mounted there, stop the \
             broker and mount the disk",
            dir.path().display()
        );
    }

    let cluster_id = identity.cluster_id.as_deref();
    if dir.path() == config.metadata_log_dir && config.log_dirs.len() > 1 {
        // The metadata log dir may be removed from `log.dirs` later. A full disk gets the key at a later startup.
        _ = format(dir, config, cluster_id, quorum_id::claim);
    }
    if identity.uses_first_log_dir_id && dir.meta_properties().is_none() {
        format(dir, config, cluster_id, quorum_id::disclaim)
    } else {
        format(dir, config, cluster_id, |_| {})
    }
}

/// Sets the node's id in the quorum. `meta` belongs to a separate metadata log dir.
fn choose_quorum_id(meta: &mut MetaProperties, config: &ServerConfig, identity: &Identity) {
    if identity.uses_first_log_dir_id {
        // If the id is unknown, the disk of the first log dir may be mounted again. The next startup then decides.
        if identity.first_log_dir_id.is_some() {
            meta.directory_id = identity.first_log_dir_id;
            quorum_id::claim(meta);
        }
        return;
    }

    let has_existing_quorum = identity.has_lost_metadata || (identity.has_metadata_log && config.is_one_of_several());
    if has_existing_quorum && meta.directory_id != identity.first_log_dir_id {
        // As `--no-initial-controllers`. With this key, an earlier release takes the same id.
        meta.other.entry(INITIAL_CONTROLLERS.to_owned()).or_default();
    }
    quorum_id::claim(meta);
}

/// Logs the corrupt checkpoint files and the offline log dirs.
fn log_problems(found: &[FoundDir], offline: &[OfflineDir]) {
    for corruption in online(found).flat_map(LogDir::corrupt_checkpoints) {
        tracing::warn!(
            target: "kafka.log.LogManager",
            "{corruption}; the file's contents are rebuilt from the logs. Check the disk. Records that were removed \
             with delete-records may reappear"
        );
    }
    for (path, error) in offline {
        tracing::error!(
            target: "kafka.log.LogManager",
            "Failed to create or validate data directory {}: it is offline until the next restart: {error}. Mount or \
             repair the directory, check its owner, and restart the broker",
            path.display()
        );
    }
}

fn mark_metadata_as_lost(config: &ServerConfig, disk: &dyn Disk) -> std::io::Result<()> {
    tracing::warn!(
        target: "kafka.log.LogManager",
        "This node has partitions, but no metadata log in {}. Waiting for the metadata from the other controllers. If \
         this node should have its own metadata log, check metadata.log.dir and the mounts",
        config.metadata_log_dir.display()
    );
    disk.replace(&config.metadata_log_dir.join(METADATA_LOST_FILE), b"")
}

fn online(found: &[FoundDir]) -> impl Iterator<Item = &LogDir> {
    found.iter().filter_map(|found| found.dir.as_ref()).map(|(dir, _)| dir)
}

/// Checks the existing log dirs as [`open`] does. It does not look for duplicates, because a running broker may be
/// moving partitions.
pub(super) fn inspect(config: &mut ServerConfig, disk: &Arc<dyn Disk>) -> Result<(), StartError> {
    let mut dirs = Vec::new();
    let is_missing = |path: &Path| disk.metadata(path).is_err_and(|error| error.kind() == ErrorKind::NotFound);
    for path in config.log_dirs.iter().filter(|path| !is_missing(path)) {
        // The broker may run as another user.
        if disk.read_dir(path).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied) {
            tracing::warn!(
                "The log dirs are not checked, because this user has no permission to read {}",
                path.display()
            );
            return Ok(());
        }
        match open_readable(disk, Descriptors::new(1, 0), path) {
            Ok(dir) => dirs.push(dir),
            Err(error) if may_go_offline(config, path, &error) => {
                tracing::warn!("The log dir {} will be offline: {error}", path.display());
            }
            Err(error) => return Err(error.into()),
        }
    }
    take_generated_id(config, &dirs);
    let has_lost_metadata = check_metadata_location(config, &**disk, &dirs)?;
    check_identity(config, &dirs)?;
    // A script may check the file before it formats.
    if let Err(error) = check_quorum(config, &**disk, &dirs, has_lost_metadata) {
        tracing::warn!("{error}");
    }
    Ok(())
}

/// Opens a log dir and lists its partitions, so that an unreadable file takes only this log dir offline, and does not
/// fail the startup later.
fn open_readable(disk: &Arc<dyn Disk>, descriptors: Arc<Descriptors>, path: &Path) -> Result<LogDir, LogDirError> {
    let dir = LogDir::open(Arc::clone(disk), descriptors, path)?;
    dir.partitions()?;
    Ok(dir)
}

/// A node without `node.id` keeps the id that it got from ZooKeeper, or that an adopted Kafka had.
fn take_generated_id(config: &mut ServerConfig, dirs: &[LogDir]) {
    if config.is_node_id_set {
        return;
    }

    let is_generated =
        |meta: &MetaProperties, id: &i32| meta.version > 0 && milena_zookeeper::GENERATED_IDS.contains(id);
    let mut metas = dirs.iter().filter_map(LogDir::meta_properties);
    let id = metas.find_map(|meta| meta.node_id.filter(|id| meta.is_guarded || is_generated(meta, id)));
    if let Some(id) = id {
        config.take_node_id(id);
    }
}

/// Refuses an unformatted controller if `controller.quorum.bootstrap.servers` lists several controllers. Each such node
/// would create its own cluster. So would a controller without partitions whose metadata disk is not mounted, and it
/// would even use the id of the running cluster.
fn check_quorum(
    config: &ServerConfig,
    disk: &dyn Disk,
    dirs: &[LogDir],
    has_lost_metadata: bool,
) -> Result<(), StartError> {
    let names_several = config.quorum.voters.is_empty() && config.quorum.bootstrap_servers.len() > 1;
    let has = |name: &str| disk.exists(&config.metadata_log_dir.join(name));
    let is_metadata_dir_empty = !(has_lost_metadata || has("meta.properties")? || has(METADATA_DIRECTORY)?);
    let is_unformatted = is_metadata_dir_empty || dirs.iter().all(|dir| dir.meta_properties().is_none());
    if names_several && config.process_roles.controller && is_unformatted {
        return Err(StartError::Unformatted);
    }
    Ok(())
}

/// Whether the node can start without this log dir. A failed disk or a corrupt file affects only one log dir. But the
/// node needs its metadata log dir, and a lock that another process holds means that two brokers were started.
fn may_go_offline(config: &ServerConfig, path: &Path, error: &LogDirError) -> bool {
    let is_needed = config.log_dirs.len() == 1 || *path == config.metadata_log_dir;
    !is_needed && !matches!(error, LogDirError::Locked(_))
}

/// Refuses Apache Kafka's metadata, Milena's metadata in the wrong log dir, and partitions without metadata. The last
/// case is allowed on a node that can get the metadata from other nodes, and returns true.
fn check_metadata_location(config: &ServerConfig, disk: &dyn Disk, dirs: &[LogDir]) -> Result<bool, StartError> {
    if config.joins_kafka() {
        // Kafka's controllers have the metadata.
        return Ok(false);
    }

    let expected = config.metadata_log_dir.join(METADATA_DIRECTORY);
    for dir in dirs {
        let here = dir.path().join(METADATA_DIRECTORY);
        if here != expected && disk.exists(&here)? {
            return Err(StartError::MetadataElsewhere {
                found: dir.path().display().to_string(),
                expected: config.metadata_log_dir.display().to_string(),
            });
        }
    }

    let metadata_dir = disk.exists(&expected)?.then_some(&*config.metadata_log_dir);
    check_kafka_metadata(dirs, metadata_dir)?;
    if metadata_dir.is_some() {
        return Ok(disk.exists(&config.metadata_log_dir.join(METADATA_LOST_FILE))?);
    }
    check_partitions_without_metadata(config, disk, dirs)
}

/// Refuses a log dir with Kafka's metadata log, unless the log dir belongs to this node's cluster. `metadata_dir` is
/// `None` if the node has no metadata log of its own.
fn check_kafka_metadata(dirs: &[LogDir], metadata_dir: Option<&Path>) -> Result<(), StartError> {
    for dir in dirs {
        let Some(of_kafka) = dir.partitions()?.into_iter().find(|dir| dir.kind == PartitionDirKind::ClusterMetadata)
        else {
            continue;
        };
        if !metadata_dir.is_some_and(|metadata_dir| is_of_the_same_cluster(dir, metadata_dir, dirs)) {
            return Err(StartError::KafkaMetadata(dir.path().display().to_string()));
        }
        tracing::warn!(
            target: "kafka.log.LogManager",
            "{} was left by an Apache Kafka process that was started on this broker's log dir. Milena does not read \
             it, and you can remove it",
            of_kafka.path.display()
        );
    }
    Ok(())
}

/// For a node without a metadata log: returns whether it has partitions. Fails if it cannot get their metadata from other
/// nodes.
fn check_partitions_without_metadata(
    config: &ServerConfig,
    disk: &dyn Disk,
    dirs: &[LogDir],
) -> Result<bool, StartError> {
    let mut has_lost_metadata = false;
    for dir in dirs {
        let Some(meta) = dir.meta_properties() else { continue };
        let partitions = dir.partitions()?;
        let current = partitions.iter().find(|found| found.kind == PartitionDirKind::Current);
        if let Some(partition) = current {
            let dir = dir.path().display().to_string();
            if meta.version == 0 {
                return Err(StartError::OfZooKeeper(dir));
            }
            if config.is_one_of_several() || disk.exists(&config.metadata_log_dir.join(QUARANTINE_DIRECTORY))? {
                has_lost_metadata = true;
                continue;
            }
            return Err(StartError::MetadataMissing { dir, example: partition.topic_partition.to_string() });
        }
    }
    Ok(has_lost_metadata)
}

/// Whether a log dir belongs to the cluster whose metadata log is in `metadata_dir`. If that is not one of the log
/// dirs, this returns true, and [`check_identity`] compares the ids.
fn is_of_the_same_cluster(dir: &LogDir, metadata_dir: &Path, dirs: &[LogDir]) -> bool {
    let cluster_id = |dir: &LogDir| dir.meta_properties().and_then(|meta| meta.cluster_id.clone());
    let metadata_dir = dirs.iter().find(|dir| dir.path() == metadata_dir);
    metadata_dir.is_none_or(|metadata_dir| cluster_id(metadata_dir) == cluster_id(dir))
}

/// Refuses two log dirs with the same directory id.
fn check_directory_ids(dirs: &[LogDir]) -> Result<(), StartError> {
    let mut ids: BTreeMap<Uuid, String> = BTreeMap::new();
    for dir in dirs {
        let shown = || dir.path().display().to_string();
        if let Some(id) = dir.meta_properties().and_then(|meta| meta.directory_id)
            && let Some(one) = ids.insert(id, shown())
        {
            return Err(StartError::DuplicateDirectoryId { one, other: shown() });
        }
    }
    Ok(())
}

/// Refuses duplicates of a log dir or of a partition, as Kafka does. Milena's own startup lets the metadata choose
/// between duplicate partitions.
pub(super) fn check_copies(dirs: &[LogDir]) -> Result<(), StartError> {
    check_directory_ids(dirs)?;
    let mut partitions: BTreeMap<(TopicPartition, Uuid), String> = BTreeMap::new();
    for dir in dirs {
        let shown = || dir.path().display().to_string();
        for found in dir.partitions()?.into_iter().filter(|found| found.kind == PartitionDirKind::Current) {
            let Some(topic_id) = found.topic_id else { continue };
            let partition = found.topic_partition.to_string();
            if let Some(one) = partitions.insert((found.topic_partition, topic_id), shown()) {
                return Err(StartError::DuplicatePartition { partition, one, other: shown() });
            }
        }
    }
    Ok(())
}

/// Checks the node id and the cluster id of each directory. Returns the cluster id if it is configured or stored.
pub(super) fn check_identity<'a>(
    config: &ServerConfig,
    dirs: impl IntoIterator<Item = &'a LogDir>,
) -> Result<Option<String>, StartError> {
    check_metas(config, dirs.into_iter().filter_map(|dir| Some((dir.path(), dir.meta_properties()?.clone()))))
}

/// Like [`check_identity`], for directories that are not locked yet. It skips an unreadable directory, which [`open`]
/// handles later.
pub(super) fn check_identity_of(config: &ServerConfig, disk: &dyn Disk) -> Result<Option<String>, StartError> {
    let read = |dir: &Path| MetaProperties::decode(&disk.read(&dir.join("meta.properties")).ok()?).ok();
    let dirs = config.log_dirs.iter().chain([&config.metadata_log_dir]);
    check_metas(config, dirs.filter_map(|dir| Some((&**dir, read(dir)?))))
}

fn check_metas<'a>(
    config: &ServerConfig,
    metas: impl Iterator<Item = (&'a Path, MetaProperties)>,
) -> Result<Option<String>, StartError> {
    let mut cluster_id = config.cluster_id.clone();
    for (dir, meta) in metas {
        let shown = dir.display().to_string();
        if let Some(found) = meta.node_id.filter(|found| *found != config.node_id) {
            return Err(StartError::NodeId { found, expected: config.node_id, dir: shown });
        }
        match (&meta.cluster_id, &cluster_id) {
            (Some(found), Some(expected)) if found != expected => {
                return Err(StartError::ClusterId { found: found.clone(), expected: expected.clone(), dir: shown });
            }
            (Some(found), None) => cluster_id = Some(found.clone()),
            _ => {}
        }
    }
    Ok(cluster_id)
}

/// Completes `meta.properties`, applies `adjust`, and writes the file if it has changed. Returns the directory id from
/// before `adjust`.
fn format(
    dir: &mut LogDir,
    config: &ServerConfig,
    cluster_id: Option<&str>,
    adjust: impl FnOnce(&mut MetaProperties),
) -> Result<Uuid, DiskError> {
    let known = dir.meta_properties().cloned();
    let id = known.as_ref().and_then(|meta| meta.directory_id).unwrap_or_else(random_uuid);
    let mut meta = MetaProperties {
        version: 1,
        // A joined broker writes the guard at once. Otherwise its next startup would assume that Kafka has formatted this
        // directory, and would fail because replicas are missing.
        is_guarded: config.joins_kafka() || known.as_ref().is_some_and(|meta| meta.is_guarded),
        cluster_id: cluster_id.map(str::to_owned),
        node_id: Some(config.node_id),
        directory_id: Some(id),
        other: known.as_ref().map(|meta| meta.other.clone()).unwrap_or_default(),
    };
    adjust(&mut meta);

    if known.as_ref() != Some(&meta) {
        dir.write_meta_properties(meta)?;
    }
    Ok(id)
}

/// Returns a random id that Kafka could also choose: it is not reserved, and its text does not begin with a dash.
pub(super) fn random_uuid() -> Uuid {
    loop {
        let id = uuid::Builder::from_random_bytes(rand::random()).into_uuid();
        if !kafka_uuid::encode(id).starts_with('-') {
            return id;
        }
    }
}
