//! The log dirs at a start: all are opened and locked, then all are checked, and only then the new ones are formatted.
//!
//! What is refused is left as it was. The checks are those of `KafkaServer.getLogManager` and `MetaPropertiesEnsemble`;
//! beyond them, a start that would make an empty cluster beside existing data is refused.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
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

/// In the metadata log dir of a node that has found partitions without metadata, until its broker has registered. The empty
/// log that it creates meanwhile must not let its next start begin a new cluster.
pub(super) const METADATA_LOST_FILE: &str = "milena-metadata.lost";

/// What a start finds on its disks.
pub(super) struct Opened {
    /// The log dirs with their ids.
    pub(super) dirs: Vec<FoundDir>,
    /// The id of the cluster; a new node of several hears it from the others.
    pub(super) cluster_id: Option<String>,
    /// Whether there are partitions and no metadata log: only the other nodes know what they are.
    pub(super) has_lost_metadata: bool,
    /// Set if the node finds the others through ZooKeeper.
    pub(super) meeting: Option<Meeting>,
    /// The locked metadata log dir, if it is none of the log dirs.
    pub(super) separate_metadata_dir: Option<LogDir>,
    /// `meta.properties` of the metadata log dir.
    pub(super) metadata_dir_meta: Option<MetaProperties>,
    /// The node's directory id in the quorum.
    pub(super) quorum_id: Uuid,
}

/// Opens the log dirs, and formats the new ones. One of several that cannot be used is left out, as in Kafka,
/// unless the metadata log is to be in it.
pub(super) async fn open(
    config: &mut ServerConfig,
    disk: &Arc<dyn Disk>,
    descriptors: &Arc<Descriptors>,
) -> Result<Opened, StartError> {
    let mut dirs = Vec::with_capacity(config.log_dirs.len());
    let mut unusable = Vec::new();
    let paths = config.log_dirs.clone();
    let opened = paths.iter().try_for_each(|path| {
        match open_readable(disk, Arc::clone(descriptors), path) {
            Ok(dir) => dirs.push(dir),
            Err(error) if may_go_offline(config, path, &error) => unusable.push((path, error)),
            Err(error) => return Err(StartError::from(error)),
        }
        Ok(())
    });
    let open_metadata_dir = || LogDir::open(Arc::clone(disk), Arc::clone(descriptors), &config.metadata_log_dir);
    let is_metadata_dir_separate = !config.log_dirs.contains(&config.metadata_log_dir);
    let has_metadata_dir = opened.is_ok() && disk.exists(&config.metadata_log_dir)?;
    let mut separate_metadata_dir =
        (is_metadata_dir_separate && has_metadata_dir).then(open_metadata_dir).transpose()?;
    take_generated_id(config, &dirs);
    let checked = opened
        .and_then(|()| Ok(adoption::finish_cleanup(config, &**disk)?))
        .and_then(
            |()| if dirs.is_empty() { unusable.pop().map_or(Ok(()), |(_, error)| Err(error.into())) } else { Ok(()) },
        )
        .and_then(|()| check_metadata_location(config, &**disk, &dirs))
        .and_then(|has_lost_metadata| {
            finish_moves(&dirs)?;
            check_directory_ids(&dirs)?;
            Ok((has_lost_metadata, check_identity(config, dirs.iter().chain(&separate_metadata_dir))?))
        });
    let (has_lost_metadata, known) = checked?;
    check_quorum(config, &**disk, &dirs, has_lost_metadata)?;
    let first_id =
        dirs.first().filter(|dir| dir.path() == paths[0]).and_then(|dir| quorum_id::offered_by(dir.meta_properties()?));
    let is_of_first = quorum_id::is_of_first_log_dir(
        config,
        &**disk,
        separate_metadata_dir.as_ref().and_then(LogDir::meta_properties),
    )?;
    // Version 0 was left by a Kafka with ZooKeeper.
    let is_formatted = dirs.iter().filter_map(LogDir::meta_properties).any(|meta| meta.version > 0);
    let meeting = Meeting::find(config, disk, is_formatted).await?;
    let is_alone = !config.is_one_of_several() && meeting.is_none();
    let cluster_id = known.or_else(|| is_alone.then(|| kafka_uuid::encode(random_uuid())));
    let has_run = disk.exists(&config.metadata_log_dir.join(METADATA_DIRECTORY))?;
    let mut found = Vec::with_capacity(config.log_dirs.len());
    let mut usable = dirs.into_iter().peekable();
    for path in &config.log_dirs {
        let Some(mut dir) = usable.next_if(|dir| dir.path() == path) else {
            found.push(FoundDir { path: path.clone(), dir: None });
            continue;
        };
        if (is_formatted || has_run) && dir.meta_properties().is_none() {
            tracing::warn!(
                target: "kafka.log.LogManager",
                "{} has no meta.properties, so it is used as a new log dir. If a disk should be mounted there, stop \
                 the broker and mount the disk",
                path.display()
            );
        }
        if *path == config.metadata_log_dir && config.log_dirs.len() > 1 {
            // It may leave `log.dirs` later. A full disk gets the key at a later startup.
            _ = format(&mut dir, config, cluster_id.as_deref(), quorum_id::claim);
        }
        let adjust = if is_of_first && dir.meta_properties().is_none() { quorum_id::disclaim } else { |_: &mut _| {} };
        match format(&mut dir, config, cluster_id.as_deref(), adjust).map_err(LogDirError::from) {
            Ok(id) => found.push(FoundDir { path: path.clone(), dir: Some((dir, id)) }),
            Err(error) if may_go_offline(config, path, &error) => {
                unusable.push((path, error));
                found.push(FoundDir { path: path.clone(), dir: None });
            }
            Err(error) => return Err(error.into()),
        }
    }
    for corruption in found.iter().filter_map(|found| found.dir.as_ref()).flat_map(|(dir, _)| dir.corrupt_checkpoints())
    {
        tracing::warn!(
            target: "kafka.log.LogManager",
            "{corruption}; the file's contents are rebuilt from the logs. Check the disk"
        );
    }
    for (path, error) in &unusable {
        tracing::error!(
            target: "kafka.log.LogManager",
            "Failed to create or validate data directory {}: it is offline until the next restart: {error}",
            path.display()
        );
    }
    if is_metadata_dir_separate && separate_metadata_dir.is_none() {
        separate_metadata_dir =
            Some(LogDir::open(Arc::clone(disk), Arc::clone(descriptors), &config.metadata_log_dir)?);
    }
    if let Some(metadata_dir) = &mut separate_metadata_dir {
        format(metadata_dir, config, cluster_id.as_deref(), |meta| match first_id {
            _ if !is_of_first => {
                if (has_lost_metadata || (has_run && config.is_one_of_several())) && meta.directory_id != first_id {
                    // As `--no-initial-controllers`. With this key, an earlier release takes the same id.
                    meta.other.entry(INITIAL_CONTROLLERS.to_owned()).or_default();
                }
                quorum_id::claim(meta);
            }
            Some(_) => {
                meta.directory_id = first_id;
                quorum_id::claim(meta);
            }
            // That disk may be mounted again, so the next startup decides.
            None => {}
        })?;
    }
    if has_lost_metadata {
        tracing::warn!(
            target: "kafka.log.LogManager",
            "This node has partitions, but no metadata log in {}. Waiting for the metadata from the other controllers. \
             If this node should have its own metadata log, check metadata.log.dir and the mounts",
            config.metadata_log_dir.display()
        );
        disk.replace(&config.metadata_log_dir.join(METADATA_LOST_FILE), b"")?;
    }
    let usable = found.iter().filter_map(|found| Some(&found.dir.as_ref()?.0));
    let metadata_dir = usable.chain(&separate_metadata_dir).find(|dir| dir.path() == config.metadata_log_dir);
    let metadata_dir_meta = metadata_dir.and_then(LogDir::meta_properties).cloned();
    let quorum_id =
        metadata_dir_meta.as_ref().and_then(|meta| meta.directory_id).expect("the metadata log dir is formatted");
    Ok(Opened {
        dirs: found,
        cluster_id,
        has_lost_metadata,
        meeting,
        separate_metadata_dir,
        metadata_dir_meta,
        quorum_id,
    })
}

/// Checks the log dirs that exist as [`open`] does. A running broker may be moving partitions, so copies are not looked for.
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

/// Opens a log dir and lists its partitions, so that one unreadable file costs only this log dir, and not the start.
fn open_readable(disk: &Arc<dyn Disk>, descriptors: Arc<Descriptors>, path: &Path) -> Result<LogDir, LogDirError> {
    let dir = LogDir::open(Arc::clone(disk), descriptors, path)?;
    dir.partitions()?;
    Ok(dir)
}

/// A node without `node.id` keeps the id that it got from ZooKeeper, or that an adopted Kafka had.
fn take_generated_id(config: &mut ServerConfig, dirs: &[LogDir]) {
    let is_generated =
        |meta: &MetaProperties, id: &i32| meta.version > 0 && milena_zookeeper::GENERATED_IDS.contains(id);
    let mut metas = dirs.iter().filter_map(LogDir::meta_properties);
    let id = metas.find_map(|meta| meta.node_id.filter(|id| meta.is_guarded || is_generated(meta, id)));
    if let Some(id) = id.filter(|_| !config.is_node_id_set) {
        config.take_node_id(id);
    }
}

/// Three new nodes that find each other by `controller.quorum.bootstrap.servers` would each begin a cluster of its own.
/// So would a controller without partitions whose metadata disk is not mounted, and that with the id of the running cluster.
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

/// A disk that fails or a damaged file concern one log dir. Without the one of the metadata log no broker starts, and a lock
/// that another process holds means that two were started.
fn may_go_offline(config: &ServerConfig, path: &Path, error: &LogDirError) -> bool {
    let is_needed = config.log_dirs.len() == 1 || *path == config.metadata_log_dir;
    !is_needed && !matches!(error, LogDirError::Locked(_))
}

/// Metadata of an Apache Kafka, ours in the wrong place, or partitions without any. Returns whether these are found, on a node that can ask others.
fn check_metadata_location(config: &ServerConfig, disk: &dyn Disk, dirs: &[LogDir]) -> Result<bool, StartError> {
    if config.joins_kafka() {
        // Kafka's controllers have the metadata.
        return Ok(false);
    }
    let expected = config.metadata_log_dir.join(METADATA_DIRECTORY);
    for dir in dirs {
        let here = dir.path().join(METADATA_DIRECTORY);
        if here != expected && disk.exists(&here)? {
            let (found, expected) = (dir.path().display().to_string(), config.metadata_log_dir.display().to_string());
            return Err(StartError::MetadataElsewhere { found, expected });
        }
    }
    let metadata_dir = disk.exists(&expected)?.then_some(&*config.metadata_log_dir);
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
    if metadata_dir.is_some() {
        return Ok(disk.exists(&config.metadata_log_dir.join(METADATA_LOST_FILE))?);
    }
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

/// Whether a log dir belongs to the cluster whose metadata log lies in `metadata_dir`. If that is outside of all log dirs, [`check_identity`]
/// finds out.
fn is_of_the_same_cluster(dir: &LogDir, metadata_dir: &Path, dirs: &[LogDir]) -> bool {
    let cluster_id = |dir: &LogDir| dir.meta_properties().and_then(|meta| meta.cluster_id.clone());
    let metadata_dir = dirs.iter().find(|dir| dir.path() == metadata_dir);
    metadata_dir.is_none_or(|metadata_dir| cluster_id(metadata_dir) == cluster_id(dir))
}

/// Refuses copies of a log dir.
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

/// Refuses copies of a log dir or of a partition, as Kafka does. A start of Milena lets the metadata choose between the latter.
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

/// Whose the log dirs are. Returns the cluster's id if it is configured or known.
pub(super) fn check_identity<'a>(
    config: &ServerConfig,
    dirs: impl IntoIterator<Item = &'a LogDir>,
) -> Result<Option<String>, StartError> {
    check_metas(config, dirs.into_iter().filter_map(|dir| Some((dir.path(), dir.meta_properties()?.clone()))))
}

/// The same for directories that are not locked yet. One that cannot be read is left to [`open`].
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

/// Writes what `meta.properties` lacks, and what `adjust` changes. Returns the directory's id before that.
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

/// A random id that Kafka would choose, too: never one of the reserved ones, and no leading dash in its text.
pub(super) fn random_uuid() -> Uuid {
    loop {
        let id = uuid::Builder::from_random_bytes(rand::random()).into_uuid();
        if !kafka_uuid::encode(id).starts_with('-') {
            return id;
        }
    }
}
