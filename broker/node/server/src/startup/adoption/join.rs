//! Joins a broker to a running Apache Kafka cluster (docs/joining.md). `leave` has the rollback.
//!
//! Its directories keep Kafka's layout, and get the guard. The metadata log dir has the empty file `milena-joined`, and Kafka's
//! `__cluster_metadata-0`, which is empty or outdated. That directory starts the adoption once `adoption.join` is removed.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use milena_adoption::{Blocker, Findings, adopt, join, kraft};
use milena_config::ServerConfig;
use milena_controller::adoption::Error;
use milena_controller::{Controller, METADATA_DIRECTORY};
use milena_metadata::MetadataImage;
use milena_metadata::kraft::{Purpose, TLS_KEYS_THAT_KAFKA_IGNORES};
use milena_replica::replica::log_dirs::Directories;
use milena_sasl::Opening;
use milena_storage::disk::Disk;
use milena_storage::log_dir::PartitionDirKind;
use uuid::Uuid;

use super::dirs::{Dirs, read_meta, warning_of_root};
use super::{ADOPTING, DryRunResult, LOG, accept, check_node, endpoints, refuse, security};
use crate::kept_security;
use crate::sasl::Sasl;
use crate::startup::check::ReadOnly;
use crate::startup::log_dirs::check_identity_of;
use crate::startup::{self, describe_quorum};

/// The marker file in the metadata log dir. It is valid only together with the guard.
pub(super) const JOINED: &str = "milena-joined";

/// Whether Milena has run on these directories as a joined broker, and has neither released nor adopted them since.
pub(in crate::startup) fn has_joined(config: &ServerConfig, disk: &dyn Disk) -> io::Result<bool> {
    let metadata_dir = &config.metadata_log_dir;
    Ok(disk.exists(&metadata_dir.join(JOINED))?
        && read_meta(disk, metadata_dir).is_some_and(|meta| meta.is_guarded)
        && !disk.exists(&metadata_dir.join(METADATA_DIRECTORY))?)
}

/// Runs the checks that need no controller. Before the first startup, it also applies the keystores that the Kafka
/// broker has used.
pub(in crate::startup) fn prepare(config: &mut ServerConfig, disk: &dyn Disk) -> Result<(), Error> {
    let refusals = check_config(config, disk)?;
    if !refusals.is_empty() {
        return Err(refuse(refusals));
    }
    endpoints::advertise_as_kafka(config);
    if has_joined(config, disk)? {
        return Ok(());
    }

    // The file may name a truststore that a dynamic config has replaced.
    let log = kraft::read(disk, &config.metadata_log_dir).map_err(|error| {
        let remedy = "It may hold dynamic configs for TLS. Start Kafka on this node once, and shut it down cleanly";
        Blocker::new(format!("This node's copy of Kafka's metadata log cannot be read: {error}"), remedy)
    })?;
    Ok(kept_security::begin_with(config, &log.image)?)
}

fn check_config(config: &ServerConfig, disk: &dyn Disk) -> io::Result<Vec<Blocker>> {
    let metadata_dir = &config.metadata_log_dir;
    let has_own_metadata =
        config.log_dirs.iter().chain([metadata_dir]).any(|dir| disk.metadata(&dir.join(METADATA_DIRECTORY)).is_ok());
    let has_controllers = !(config.quorum.voters.is_empty() && config.quorum.bootstrap_servers.is_empty());
    let problems = [
        (
            config.process_roles.controller,
            "Only a broker can join: Milena never votes in Kafka's quorum",
            "Set process.roles=broker on a new node. Controllers migrate last, without adoption.join",
        ),
        (
            !has_controllers || config.quorum.zookeeper.is_some(),
            "A broker can join only a Kafka in KRaft mode",
            "Set controller.quorum.bootstrap.servers or controller.quorum.voters as on the other brokers",
        ),
        (
            config.remote.is_some(),
            "Tiered storage does not work in a joined broker",
            "Remove remote.log.storage.system.enable from this broker's configuration",
        ),
        (
            config.named_schema_topic().is_some(),
            "The schema registry does not work in a joined broker",
            "Remove the schema.registry.* keys from this broker's configuration",
        ),
        (
            config.reads_groups(),
            "A joined broker cannot apply ACLs to groups, because Kafka's nodes would ignore a DENY for a group",
            "Remove sasl.oauthbearer.groups.claim.name from this broker's configuration",
        ),
        (
            has_own_metadata || disk.exists(&metadata_dir.join(ADOPTING))?,
            "This node has Milena's own metadata, from a migration or from a start without adoption.join",
            "After a migration, remove adoption.join from the configuration. If this is a new broker without partitions, \
             give it empty log dirs",
        ),
    ];
    let found = problems.into_iter().filter(|(is_found, ..)| *is_found);
    Ok(found.map(|(_, reason, remedy)| Blocker::new(reason, remedy)).collect())
}

/// Fetches the current metadata, and gives `config` the cluster's id.
async fn observe(
    config: &mut ServerConfig,
    sasl: &Sasl,
    disk: &dyn Disk,
    purpose: Purpose,
) -> Result<Controller, Error> {
    let cluster_id = check_identity_of(config, disk)?;
    let mut controller_config = describe_quorum(config, cluster_id, Uuid::nil(), None, disk)?;
    startup::security::of_controller(&mut controller_config, config, sasl)?;
    if let Some(sasl) = &mut controller_config.connector.sasl {
        // Milena's controllers would mistake a handshake for the greeting of one of their own nodes, and would not
        // identify themselves.
        sasl.opening = Opening::ApiVersions;
    }

    let controller = Controller::join(controller_config, purpose).await?;
    config.cluster_id = Some(controller.cluster_id().await);
    Ok(controller)
}

/// Whether the directories are formatted, and may therefore belong to Kafka.
fn is_formatted(config: &ServerConfig, disk: &dyn Disk) -> bool {
    let mut dirs = config.log_dirs.iter().chain([&config.metadata_log_dir]);
    dirs.any(|dir| read_meta(disk, dir).is_some_and(|meta| meta.cluster_id.is_some()))
}

/// Connects to Kafka's controllers, checks this node against their metadata, and marks its directories.
pub(in crate::startup) async fn enter(
    config: &mut ServerConfig,
    sasl: &Sasl,
    disk: &Arc<dyn Disk>,
) -> Result<Controller, Error> {
    // Later startups detect missing logs and log dirs in the usual way, even if the disk with the marker file is lost.
    let is_first = !has_joined(config, &**disk)?;
    let is_guarded = config.log_dirs.iter().any(|dir| read_meta(&**disk, dir).is_some_and(|meta| meta.is_guarded));
    let is_kafkas = is_first && !is_guarded && is_formatted(config, &**disk);
    let mut dirs = is_kafkas.then(|| Dirs::lock(config, disk)).transpose()?;
    dirs.as_ref().map(Dirs::check_writable).transpose()?;

    let controller = observe(config, sasl, &**disk, Purpose::JoinedBroker).await?;
    let image = controller.image();
    for warning in accept(check(config, dirs.as_ref(), &image, Occasion::Start))? {
        tracing::warn!(target: LOG, "{warning}");
    }

    let metadata_dir = &config.metadata_log_dir;
    if is_first {
        disk.create_private_dir(metadata_dir)?;
        disk.create_dir_durably(&metadata_dir.join(kraft::DIRECTORY))?;
        kept_security::update(&**disk, config, &image);
        disk.replace(&metadata_dir.join(JOINED), b"")?;
        dirs.as_mut().map(Dirs::take_from_kafka).transpose()?;
    }
    tracing::info!(
        target: LOG,
        "Joining the Apache Kafka cluster {}. This is experimental. To give this node to Kafka, stop Milena and run \
         \"milena storage release\"",
        controller.cluster_id().await
    );
    Ok(controller)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Occasion {
    Start,
    DryRun,
}

fn check(config: &ServerConfig, dirs: Option<&Dirs>, image: &MetadataImage, occasion: Occasion) -> Findings {
    // If Milena was the last to run under this id, missing logs are a loss that every startup handles. They do not
    // indicate a wrong `log.dirs`.
    let dirs = dirs.filter(|_| image.brokers.get(config.node_id).is_none() || image.runs_kafka(config.node_id));
    let mut findings = match dirs {
        Some(dirs) => check_node(config, dirs, image),
        None => Findings {
            refusals: security::of_adoption(config, image),
            warnings: adopt::changed_effects(image, config.node_id),
        },
    };
    if image.runs_kafka(config.node_id) {
        // At startup, an active registration belongs to a Kafka broker that was killed.
        let is_kafka_running = occasion == Occasion::DryRun && image.brokers.is_active(config.node_id);
        findings.extend(endpoints::compare(config, image, is_kafka_running));
    }
    findings.refusals.extend(join::check(image).refusals);
    findings.warnings.extend(dirs.and(warning_of_root(config)));
    findings
}

/// Whether this broker is an eligible leader replica (ELR) of a partition whose log it lacks. Only a registration as
/// after a crash removes it from the ELR.
pub(in crate::startup) fn lacks_eligible_log(image: &MetadataImage, id: i32, directories: &Directories) -> bool {
    let found = (0..directories.len()).flat_map(|log_dir| directories.partitions(log_dir));
    let logs: BTreeSet<_> =
        found.filter(|it| it.kind == PartitionDirKind::Current).map(|it| it.topic_partition).collect();
    image.topics.iter().any(|topic| {
        let mut eligible = topic.partitions.iter().filter(|(_, partition)| partition.elr.contains(&id));
        eligible
            .any(|(index, _)| !logs.contains(&milena_protocol::TopicPartition::new(Arc::clone(&topic.name), *index)))
    })
}

/// Reads the metadata from Kafka's controllers, for a command that runs in place of the broker or beside it.
pub(super) async fn current_image(
    config: &mut ServerConfig,
    disk: &dyn Disk,
    purpose: Purpose,
) -> Result<Arc<MetadataImage>, Error> {
    if !config.joins_kafka() {
        kept_security::apply_joined(disk, config)?;
    }
    let sasl = startup::security::load(config, disk)?;
    Ok(observe(config, &sasl, disk, purpose).await?.image())
}

/// Runs the checks of startup, and reports how this broker would differ from Kafka's. It writes nothing.
pub(super) async fn dry_run(mut config: ServerConfig, now: i64) -> Result<DryRunResult, Error> {
    let disk: Arc<dyn Disk> = Arc::new(ReadOnly);
    if config.joins_kafka() {
        prepare(&mut config, &*disk)?;
    }
    let dirs = is_formatted(&config, &*disk).then(|| Dirs::lock(&mut config, &disk)).transpose()?;
    dirs.as_ref().map(Dirs::check_writable).transpose()?;
    let image = current_image(&mut config, &*disk, Purpose::JoinedBroker).await?;

    let log_dirs = dirs.as_ref().map_or(&[][..], Dirs::log_dirs);
    let mut report = adopt::report(&image, config.node_id, log_dirs, &config.static_config, now);
    let mut findings = check(&config, dirs.as_ref(), &image, Occasion::DryRun);
    findings.warnings.extend(startup::security::certificate_warnings(&config));
    if !config.joins_kafka() {
        findings.refusals.extend(join::check_withheld(&image, config.node_id).refusals);
        findings.warnings.extend(endpoints::renamed_by_adoption(&config, &image));
        findings.warnings.extend((!config.tls.is_empty()).then(|| {
            let keys = TLS_KEYS_THAT_KAFKA_IGNORES.join(", ");
            format!("Not checked: the migration refuses dynamic configs for {keys} that differ from this file")
        }));
        report.push("The migration waits for all controllers, and for all brokers that were running".to_owned());
        return Ok(DryRunResult { report, findings });
    }

    let (of_kafka, of_milena): (Vec<_>, Vec<_>) =
        image.brokers.iter().map(|it| it.id).partition(|id| image.runs_kafka(*id));
    report.push(format!("Brokers that run Apache Kafka: {of_kafka:?}, and Milena: {of_milena:?}"));
    let is_here =
        |id: &Uuid| log_dirs.iter().any(|dir| dir.meta_properties().is_some_and(|it| it.directory_id == Some(*id)));
    let id = config.node_id;
    if image.brokers.get(id).is_some_and(|broker| !broker.log_dirs.iter().any(is_here)) {
        let reason =
            format!("Broker {id} is registered with other log dirs. Milena would take its place without its records");
        let problem = Blocker::new(reason, "Give a new broker a new node.id");
        // A stopped broker gets only a warning, because the operator may have replaced its disk.
        if image.brokers.is_active(id) {
            findings.refusals.push(problem);
        } else {
            findings.warnings.push(problem.to_string());
        }
    }
    findings.warnings.extend(Box::pin(super::differences::from_kafka(&config, &image)).await);
    findings.warnings.extend(join::OFF_WHILE_JOINED.map(|what| format!("Off while joined: {what}")));
    Ok(DryRunResult { report, findings })
}
