//! Reads and checks the metadata that Kafka has left on this node or in ZooKeeper. This module changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use milena_adoption::kraft::{self, ReadError};
use milena_adoption::{Blocker, Findings, adopt, zookeeper};
use milena_config::ServerConfig;
use milena_controller::adoption::{Error, Facts, MetadataCopy};
use milena_controller::{Endpoint, Endpoints, METADATA_DIRECTORY, NodeId};
use milena_metadata::decide::bootstrap_records;
use milena_metadata::{MetadataImage, Record};
use milena_protocol::{Timestamp, kafka_uuid};
use milena_storage::disk::Disk;
use milena_zookeeper::KafkaCluster;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::dirs::{Dirs, warning_of_root};
use super::{FROM_ZOOKEEPER, LOG, Source, check_node, gone_nodes, has_consent, refuse, source};
use crate::startup::check::ReadOnly;

/// ZooKeeper ends a session a few seconds after its timeout.
const EXPIRY_DELAY: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Reads this node's copy of the KRaft log. The inner error explains why the copy cannot be used.
pub(super) fn kraft(
    config: &ServerConfig,
    dirs: &Dirs,
) -> Result<Result<(MetadataCopy, MetadataImage), String>, Error> {
    let log = match kraft::read(&*dirs.disk, &config.metadata_log_dir) {
        Ok(log) if log.end_offset == 0 && log.image.records().is_empty() => return Ok(Err("it is empty".to_owned())),
        Ok(log) => log,
        Err(ReadError::Corrupt(reason)) => return Ok(Err(reason)),
        Err(ReadError::Refused(refusal)) => return Err(refusal.into()),
    };
    let mut image = adopt::image(&log).map_err(refuse)?;
    if log.end_offset == 0 && image.features.elr_enabled() {
        // Kafka's first leader would have written the cluster's `min.insync.replicas`.
        let mut records = bootstrap_records(&config.static_config);
        records.retain(|record| matches!(record, Record::Config(_) | Record::MinIsrFromFile));
        image = image.apply(&records, image.offset, image.epoch).0;
    }

    let dynamic = |voter: &kraft::Voter| {
        let endpoints = voter.endpoints.iter().cloned().map(|(name, host, port)| Endpoint { name, host, port });
        (NodeId { id: voter.id, directory_id: voter.directory_id }, Endpoints(endpoints.collect()))
    };
    let fixed = |id| (NodeId { id, directory_id: Uuid::nil() }, Endpoints::default());
    let voters = match &log.voters {
        Some(voters) => voters.iter().map(dynamic).collect(),
        None => config.quorum.voters.iter().map(|voter| fixed(voter.node_id)).collect(),
    };
    let mut copy = MetadataCopy {
        epoch: log.epoch,
        end: log.end_offset,
        votes: false,
        voters,
        is_dynamic: log.voters.is_some(),
        is_changing: false,
        brokers: log.image.brokers.iter().filter(|broker| !broker.fenced).map(|broker| broker.id).collect(),
    };
    if config.process_roles.controller {
        if copy.voters.is_empty() && copy.end > 0 {
            let reason = "Kafka's quorum is static, and this file does not name its voters";
            return Err(Blocker::new(reason, "Set controller.quorum.voters as it was for Kafka").into());
        }
        let directory_id = dirs.metas[0].directory_id.unwrap_or_default();
        copy.votes = copy.has_voter(NodeId { id: config.node_id, directory_id });
    }
    Ok(Ok((copy, image)))
}

/// Reads Kafka's znodes, and checks that they belong to the cluster of these directories.
pub(super) async fn znodes(config: &ServerConfig, dirs: &Dirs) -> Result<KafkaCluster, Error> {
    let ensemble = config.quorum.zookeeper.as_ref().ok_or("zookeeper.connect is not set")?;
    if ensemble.needs_tls {
        return Err(milena_zookeeper::Error::NeedsTls.into());
    }
    let cluster =
        milena_zookeeper::read_kafka(&ensemble.connect, ensemble.connection_timeout).await.map_err(|error| {
            let remedy = "ZooKeeper must be running, and its znodes must be readable without authentication \
                (zookeeper-security-migration.sh --zookeeper.acl=unsecure)";
            Blocker::new(error.to_string(), remedy)
        })?;

    if let Some(ours) = dirs.cluster_id().filter(|ours| cluster.cluster_id().as_ref() != Some(ours)) {
        let theirs = cluster.cluster_id().map_or_else(|| "no cluster".to_owned(), |id| format!("the cluster {id}"));
        let reason =
            format!("The log dirs belong to the cluster {ours}, but ZooKeeper at {} has {theirs}", ensemble.connect);
        return Err(Blocker::new(reason, "Restore ZooKeeper's data, and check the chroot in zookeeper.connect").into());
    }
    Ok(cluster)
}

/// Like [`znodes`], but waits until no Kafka broker is registered. A killed broker stays registered until its session
/// expires.
pub(super) async fn znodes_of_stopped(config: &ServerConfig, dirs: &Dirs) -> Result<KafkaCluster, Error> {
    let session = config.quorum.zookeeper.as_ref().map(|ensemble| ensemble.session_timeout).unwrap_or_default();
    let (deadline, mut has_logged) = (Instant::now() + session + EXPIRY_DELAY, false);
    loop {
        let cluster = znodes(config, dirs).await?;
        if cluster.living_brokers.is_empty() {
            return Ok(cluster);
        }
        let ids = Vec::from_iter(cluster.living_brokers).join(", ");
        if Instant::now() >= deadline {
            return Err(
                Blocker::new(format!("These Apache Kafka brokers are still running: {ids}"), "Stop them all").into()
            );
        }
        if !std::mem::replace(&mut has_logged, true) {
            tracing::info!(target: LOG, "Waiting for these Apache Kafka brokers to leave ZooKeeper: {ids}");
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Prevents a node without data from creating an empty cluster while the other nodes are about to adopt a
/// ZooKeeper-based Kafka.
pub(in crate::startup) async fn await_adoption_by_others(config: &ServerConfig, disk: &dyn Disk) -> io::Result<()> {
    let is_new = !disk.exists(&config.metadata_log_dir.join(METADATA_DIRECTORY))?;
    let Some(ensemble) = config.quorum.zookeeper.as_ref().filter(|_| is_new && has_consent(config)) else {
        return Ok(());
    };
    let (connect, timeout) = (&ensemble.connect, ensemble.connection_timeout);
    // If ZooKeeper does not respond, the meeting reports that later.
    while let Ok(cluster) = milena_zookeeper::read_kafka(connect, timeout).await
        && cluster.cluster_id().is_some()
        && !(cluster.living_brokers.is_empty() && milena_zookeeper::brokers(connect, timeout).await.is_ok())
    {
        tracing::info!(
            target: LOG,
            "This node has no Apache Kafka data. Waiting for a node that has such data to begin the migration from \
             Kafka"
        );
        sleep(EXPIRY_DELAY).await;
    }
    Ok(())
}

/// The topic ids on this node's disks, which may differ from ZooKeeper's.
pub(super) fn topic_ids(dirs: &Dirs) -> Result<Facts, Error> {
    Ok(zookeeper::local_topic_ids(dirs.log_dirs())?
        .into_iter()
        .map(|(name, id)| (name, kafka_uuid::encode(id)))
        .collect())
}

/// The image of the znodes. `facts` are the [`topic_ids`] of some nodes.
pub(super) fn image_of(cluster: &KafkaCluster, facts: &BTreeMap<i32, Facts>) -> Result<MetadataImage, Error> {
    let ids =
        |facts: &Facts| facts.iter().filter_map(|(name, id)| Some((name.clone(), kafka_uuid::decode(id)?))).collect();
    let image = zookeeper::image(cluster, &facts.iter().map(|(node, facts)| (*node, ids(facts))).collect());
    Ok(MetadataImage { offset: 0, ..image.map_err(refuse)? })
}

/// At these levels of `metadata.version`, Milena writes a newer format of committed offsets than the Kafka that has set them.
const LEVELS_OF_KAFKA_4_0: std::ops::RangeInclusive<i16> = 22..=25;

/// The result of a dry run of a migration on this node.
#[derive(Debug, Default)]
pub struct DryRunResult {
    /// Lines that describe what would be migrated, and which nodes take part.
    pub report: Vec<String>,
    /// The problems that block the migration, and the warnings.
    pub findings: Findings,
}

/// Runs the checks of an adoption that need no other node. Kafka may be running.
pub async fn dry_run_adoption(mut config: ServerConfig, now: Timestamp) -> Result<DryRunResult, Error> {
    let disk: Arc<dyn Disk> = Arc::new(ReadOnly);
    super::check_state(&config, &*disk)?;
    if config.joins_kafka() || super::join::has_joined(&config, &*disk)? {
        return Box::pin(super::join::dry_run(config, now)).await;
    }
    let source = source(&config, &*disk)?.ok_or_else(|| nothing_to_adopt(&config, &*disk))?;
    let dirs = Dirs::lock(&mut config, &disk)?;
    dirs.check_writable()?;

    let mut warnings = Vec::from_iter(warning_of_root(&config));
    let (image, nodes): (_, BTreeSet<i32>) = if source == Source::Kraft {
        let (copy, image) = kraft(&config, &dirs)?.map_err(|reason| {
            let remedy =
                "The node can migrate only if a majority of the voters has an intact copy of Kafka's metadata log";
            Blocker::new(format!("This node's copy of Kafka's metadata log cannot be used: {reason}"), remedy)
        })?;
        (image, copy.voters.keys().map(|voter| voter.id).chain(copy.brokers).collect())
    } else {
        if !has_consent(&config) {
            warnings.push(format!(
                "A rollback is possible only to Kafka with KRaft, not to ZooKeeper. Set {FROM_ZOOKEEPER}=true to \
                 accept that"
            ));
        }
        let cluster = znodes(&config, &dirs).await?;
        (image_of(&cluster, &[(config.node_id, topic_ids(&dirs)?)].into())?, zookeeper::in_sync_brokers(&cluster))
    };

    if source != Source::Kraft || LEVELS_OF_KAFKA_4_0.contains(&image.features.metadata_version()) {
        warnings.push(
            "Milena writes __consumer_offsets as Kafka 4.1 does. Lag monitors that cannot read this format, such as \
             older releases of Burrow and kminion, then report no lag. Upgrade them, or use Milena's metrics"
                .to_owned(),
        );
    }

    let mut report = adopt::report(&image, config.node_id, dirs.log_dirs(), &config.static_config, now);
    report.push(format!("The migration waits for the nodes {:?}", Vec::from_iter(&nodes - &gone_nodes(&config)?)));
    let mut findings = check_node(&config, &dirs, &image);
    findings.warnings.extend(warnings);
    findings.extend(super::security::of_strimzis_handlers(&config));
    Ok(DryRunResult { report, findings })
}

fn nothing_to_adopt(config: &ServerConfig, disk: &dyn Disk) -> Error {
    let metadata_dir = &config.metadata_log_dir;
    if disk.metadata(&metadata_dir.join(METADATA_DIRECTORY)).is_ok() {
        return format!("{} already contains Milena's metadata, so there is nothing to adopt", metadata_dir.display())
            .into();
    }
    let reason = format!("{} contains no Apache Kafka metadata", metadata_dir.display());
    let remedy = "Check log.dirs, metadata.log.dir and zookeeper.connect. To add a broker to a running Kafka, set adoption.join=true";
    Blocker::new(reason, remedy).into()
}
