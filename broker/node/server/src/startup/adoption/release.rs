//! Hands the directories of a stopped node to Apache Kafka, with all data that Milena has written.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use milena_adoption::{Blocker, Findings, join, kraft, leave_out, release};
use milena_config::{INITIAL_CONTROLLERS, ServerConfig};
use milena_controller::adoption::{Choice, Direction, Error, Facts, MetadataCopy, Mover, Party};
use milena_controller::{ControllerConfig, METADATA_DIRECTORY, NodeId, QUARANTINE_DIRECTORY, Recovery};
use milena_metadata::MetadataImage;
use milena_metadata::recovery::EPOCH_LEAP;
use milena_protocol::kafka_uuid;
use milena_replica::env::{self, FewTasks};
use milena_storage::disk::Disk;
use milena_storage::env::Env;

use super::dirs::Dirs;
use super::leave::{self, Checks};
use super::{ADOPTING, DryRunResult, FOUNDING, RELEASING, Source, accept, gone_nodes, read_mark};
use crate::kafka_guard::RELEASED;
use crate::startup::check::ReadOnly;
use crate::startup::log_dirs::METADATA_LOST_FILE;
use crate::startup::meeting::{self, Meeting};
use crate::startup::{StartError, bind, security};
use crate::{bootstrap_records, replaced_metadata};

/// The `metadata.version` from which Kafka uses directory ids. Older releases refuse `meta.properties` that differ.
const DIRECTORY_IDS: i16 = 17;
/// The `metadata.version` from which Kafka's log can name the voters.
const DYNAMIC_VOTERS: i16 = 21;

/// The keys of a node's facts: the id of its metadata log dir, the endpoints of its controller, and after a crash its
/// log end offsets.
const DIRECTORY: &str = "directory";
const ENDPOINTS: &str = "endpoints";
const LOG_ENDS: &str = "log ends";

/// Releases this node together with the other nodes, which run the same command at the same time. `say` prints lines
/// for the operator.
///
/// # Errors
/// Why the node is not released. The command may be repeated.
pub async fn release(
    mut config: ServerConfig,
    disk: Arc<dyn Disk>,
    env: Env,
    checks: Checks,
    say: fn(&str),
) -> Result<(), Error> {
    let gone = gone_nodes(&config)?;
    let mut dirs = Dirs::lock(&mut config, &disk)?;
    dirs.check_writable()?;
    let has_log =
        |dir: &&PathBuf| **dir != config.metadata_log_dir && disk.metadata(&dir.join(METADATA_DIRECTORY)).is_ok();
    if let Some(found) = config.log_dirs.iter().find(has_log) {
        let (found, expected) = (found.display().to_string(), config.metadata_log_dir.display().to_string());
        return Err(StartError::MetadataElsewhere { found, expected }.into());
    }
    if is_joined(&config, &dirs)? {
        return Box::pin(leave::release(config, dirs, checks, say)).await;
    }
    require_all(checks)?;
    let sasl = security::load(&mut config, &*disk)?;
    let mut controller = describe(&mut config, &dirs).await?;
    security::of_controller(&mut controller, &config, &sasl)?;
    let (direction, facts) = (Direction::Release, Facts::new());
    let mut mover = Mover { config: controller, direction, own: None, facts, marked: None, gone: gone.clone() };

    if dirs.has(RELEASED)? && !dirs.has(ADOPTING)? && (dirs.is_guarded() || !dirs.has(METADATA_DIRECTORY)?) {
        let bytes = disk.read(&dirs.path(RELEASED))?;
        let corrupt = || format!("{} is corrupt. Copy it from another node", dirs.path(RELEASED).display());
        let choice = (!bytes.is_empty()).then(|| Choice::decode(bytes.into()).ok_or_else(corrupt)).transpose()?;
        if dirs.is_guarded() {
            complete(&mut dirs, choice.as_ref())?;
        }
        conclude(&config, choice.as_ref(), say);
        mover.own = choice.as_ref().map(|choice| (choice.copy.clone(), choice.image.clone()));
        mover.marked = choice;
        return env::blocking(FewTasks::OfNode, || mover.tell(&env));
    }
    if super::source(&config, &*disk)?.is_some() && !dirs.has(RELEASING)? {
        accept(check_abandoned(&config, &dirs)?)?;
        abandon_adoption(&mut dirs)?;
        say("Released. This node never finished an adoption (the migration to Milena), so Apache Kafka will use its \
             own metadata from before the migration.");
        return env::blocking(FewTasks::OfNode, || mover.tell(&env));
    }

    mover.own = read(&mover.config, &disk, &env)
        .inspect_err(|error| say(&format!("This node's copy of the metadata cannot be used: {error}")))
        .ok();
    if let Some((copy, image)) = &mover.own {
        accept(check_image(copy, image, checks))?;
    }
    mover.facts = self::facts(&config, &mover.config, &dirs)?;
    mover.marked = read_mark(&*disk, &dirs.path(RELEASING))?;
    if !gone.is_empty() {
        say(&format!("Not waiting for the nodes {:?}, because they are listed as gone.", Vec::from_iter(&gone)));
    }
    let mut party = Release { config, dirs, own: mover.own.clone(), gone, checks, say };
    env::blocking(FewTasks::OfNode, || mover.agree(&mut party, &env))
}

/// Runs the checks of a release that need no other node. This node may be running.
pub async fn dry_run_release(mut config: ServerConfig, env: &Env, checks: Checks) -> Result<DryRunResult, Error> {
    let disk: Arc<dyn Disk> = Arc::new(ReadOnly);
    let dirs = Dirs::lock(&mut config, &disk)?;
    dirs.check_writable()?;
    if is_joined(&config, &dirs)? {
        return Box::pin(leave::dry_run(config, &dirs, checks)).await;
    }
    require_all(checks)?;
    if super::source(&config, &*disk)?.is_some() && !dirs.has(RELEASING)? {
        let report = vec![
            "Kafka's own metadata will be used: this node was already released to Kafka, or never finished the \
                 migration to Milena"
                .to_owned(),
        ];
        return Ok(DryRunResult { report, findings: check_abandoned(&config, &dirs)? });
    }
    let (copy, image) = read(&dirs.controller(&config)?, &disk, env)?;

    let (mut findings, of_dirs) = (check_image(&copy, &image, checks), check_dirs(&config, &dirs, &image));
    findings.refusals.extend(of_dirs.refusals);
    findings.warnings.extend(of_dirs.warnings);
    let nodes: BTreeSet<i32> = copy.voters.keys().map(|voter| voter.id).chain(copy.brokers).collect();
    let report = vec![
        format!(
            "Topics: {}, for Apache Kafka {} or newer",
            image.topics.iter().count(),
            release::oldest_kafka(&image, copy.is_dynamic)
        ),
        format!("The migration waits for the nodes {:?}", Vec::from_iter(&nodes - &gone_nodes(&config)?)),
    ];
    Ok(DryRunResult { report, findings })
}

/// Whether only this node is released, while Kafka's controllers keep running. Once an adoption has marked its choice,
/// all nodes must be released.
fn is_joined(config: &ServerConfig, dirs: &Dirs) -> Result<bool, Error> {
    // An interrupted release leaves the marker file without the guard.
    Ok((config.joins_kafka() || dirs.has(super::join::JOINED)?)
        && !dirs.has(METADATA_DIRECTORY)?
        && !dirs.has(ADOPTING)?
        && !dirs.has(RELEASING)?)
}

fn require_all(checks: Checks) -> Result<(), Blocker> {
    match checks {
        Checks::All | Checks::Forced => Ok(()),
        Checks::Local => Err(Blocker::new(
            "This node is not a joined broker, so its release must give Milena's metadata to Kafka",
            "Remove --without-metadata",
        )),
    }
}

/// Builds the controller's configuration. A node that found the others through ZooKeeper gets its controller's address
/// from that meeting.
async fn describe(config: &mut ServerConfig, dirs: &Dirs) -> Result<ControllerConfig, Error> {
    let controller = dirs.controller(config)?;
    let has_met = dirs.has(meeting::NOTE_FILE)? && super::source(config, &*dirs.disk)? != Some(Source::ZooKeeper);
    let found = if has_met { Meeting::find(config, &dirs.disk, true).await? } else { None };
    let Some(meeting) = found else { return Ok(controller) };

    let listeners = bind(config)?;
    let presence = meeting.attend(config, &listeners, controller.directory_id, dirs.cluster_id()).await?;
    let mut controller = dirs.controller(config)?;
    presence.describe(&mut controller);
    Ok(controller)
}

/// Reads this node's metadata. Every broker that has run Milena must take part in the release.
fn read(
    controller: &ControllerConfig,
    disk: &Arc<dyn Disk>,
    env: &Env,
) -> Result<(MetadataCopy, MetadataImage), Error> {
    let log = Recovery::open(controller.clone(), Arc::clone(disk))?;
    let image = log.image().clone();
    let brokers =
        image.brokers.iter().filter(|broker| !image.is_left_by_kafka(broker)).map(|broker| broker.id).collect();
    Ok((MetadataCopy { brokers, ..log.copy(env)? }, image))
}

fn facts(config: &ServerConfig, controller: &ControllerConfig, dirs: &Dirs) -> Result<Facts, Error> {
    let mut endpoints = controller.endpoints.clone();
    for endpoint in &mut endpoints.0 {
        endpoint.name = meeting::name_for_kafka(config, &endpoint.name).to_owned();
    }
    let has_crashed =
        config.process_roles.broker && !dirs.log_dirs().iter().all(milena_storage::LogDir::was_clean_shutdown);
    let log_ends = has_crashed.then(|| release::log_ends(dirs.log_dirs())).transpose()?;
    let facts = [
        (DIRECTORY, dirs.metas[0].directory_id.map(kafka_uuid::encode)),
        (ENDPOINTS, (!endpoints.0.is_empty() && controller.voters.is_empty()).then(|| endpoints.to_string())),
        (LOG_ENDS, log_ends.map(|ends| serde_json::to_string(&ends)).transpose()?),
    ];
    Ok(facts.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect())
}

fn check_image(copy: &MetadataCopy, image: &MetadataImage, checks: Checks) -> Findings {
    let mut findings = release::check(image);
    findings.extend(release::check_denied_groups(image, checks == Checks::Forced));
    if copy.is_dynamic && image.features.metadata_version() < DYNAMIC_VOTERS {
        findings.refusals.push(Blocker::new(
            format!("Kafka needs metadata.version {DYNAMIC_VOTERS} for a quorum without controller.quorum.voters"),
            "Start Milena, and raise metadata.version with kafka-features.sh",
        ));
    }
    findings
}

fn check_dirs(config: &ServerConfig, dirs: &Dirs, image: &MetadataImage) -> Findings {
    let mut findings = release::check_dirs(image, dirs.log_dirs());
    findings.refusals.extend(release::check_groups(dirs.log_dirs()).refusals);
    findings.refusals.extend(super::repaired::check(dirs, image));
    findings.refusals.extend(super::security::of_both_moves(config, image));
    if config.remote.is_some() && !config.static_config.contains_key("remote.log.storage.manager.class.name") {
        let warning = "Kafka does not start with tiered storage enabled and no storage plug-in. Remove \
            remote.log.storage.system.enable from Kafka's configuration file";
        findings.warnings.push(warning.to_owned());
    }
    if image.is_retention_paused() || replaced_metadata::protects_records(&*dirs.disk, &config.metadata_log_dir) {
        findings.refusals.push(Blocker::new(
            "This node's metadata was replaced by a recovery or a restore, and the retention settings in the new \
             metadata may remove records that you need",
            "Start Milena, and follow the instructions in its log warnings about paused retention",
        ));
    }
    findings
}

struct Release {
    config: ServerConfig,
    dirs: Dirs,
    own: Option<(MetadataCopy, MetadataImage)>,
    gone: BTreeSet<i32>,
    checks: Checks,
    say: fn(&str),
}

impl Party for Release {
    fn propose(&mut self, facts: &BTreeMap<i32, Facts>) -> Result<Choice, Error> {
        let (mut copy, image) = self.own.clone().ok_or("this node has no metadata")?;
        let fact = |id: i32, key: &str| facts.get(&id)?.get(key);
        // Kafka knows a voter by the id of its metadata log dir, which need not be the one that Milena uses.
        let voters = std::mem::take(&mut copy.voters).into_iter().map(|(voter, endpoints)| {
            let directory_id =
                fact(voter.id, DIRECTORY).and_then(|id| kafka_uuid::decode(id)).unwrap_or(voter.directory_id);
            let endpoints = fact(voter.id, ENDPOINTS).and_then(|text| text.parse().ok()).unwrap_or(endpoints);
            (NodeId { directory_id, ..voter }, endpoints)
        });
        copy.voters = voters.collect();

        let log_ends = |id: &i32| Some((*id, serde_json::from_str(fact(*id, LOG_ENDS)?).ok()?));
        let crashed = facts.keys().filter_map(log_ends).collect();
        Ok(Choice::new(copy, release::keep_best_logs(&leave_out(&image, &self.gone), &crashed)))
    }

    fn check(&mut self, choice: &Choice) -> Result<(), Error> {
        let of_image = accept(check_image(&choice.copy, &choice.image, self.checks))?;
        for warning in of_image.into_iter().chain(accept(check_dirs(&self.config, &self.dirs, &choice.image))?) {
            (self.say)(&format!("warning: {warning}"));
        }
        Ok(())
    }

    fn check_late(&mut self, _: Option<&MetadataImage>) -> Result<(), Error> {
        let Some((copy, image)) = &self.own else { return Ok(()) };
        accept(release::check_dirs(image, self.dirs.log_dirs()))?;
        prepare_metas(&mut self.dirs, copy, image);
        Ok(())
    }

    fn mark(&mut self, choice: &Choice) -> Result<(), Error> {
        self.dirs.guard()?;
        Ok(self.dirs.disk.replace(&self.dirs.path(RELEASING), choice.bytes())?)
    }

    fn finish(&mut self, choice: Option<&Choice>) -> Result<(), Error> {
        let dirs = &mut self.dirs;
        dirs.guard()?;
        dirs.remove(&[ADOPTING])?;
        // Without a choice the file is empty: Kafka's leader sends its metadata.
        dirs.disk.replace(&dirs.path(RELEASED), choice.map_or(&[][..], |choice| choice.bytes()))?;
        complete(dirs, choice)?;
        conclude(&self.config, choice, self.say);
        Ok(())
    }

    fn report_wait(&self, nodes: &str) {
        (self.say)(&format!(
            "Waiting for {nodes}. Stop Milena and run this command on all nodes at the same time, or list the nodes \
             that no longer exist with --gone. If the other nodes are already released to Kafka, start Kafka on \
             them."
        ));
    }
}

/// Replaces Milena's metadata with Kafka's, and removes the guards. It may be repeated while the metadata log dir is
/// guarded.
fn complete(dirs: &mut Dirs, choice: Option<&Choice>) -> Result<(), Error> {
    dirs.sync_metadata_dir()?;
    // Kafka exits if it finds a directory that is not a partition, or the bootstrap records of a later release.
    dirs.remove(&[
        METADATA_DIRECTORY,
        QUARANTINE_DIRECTORY,
        FOUNDING,
        kraft::DIRECTORY,
        kraft::BOOTSTRAP,
        RELEASING,
        METADATA_LOST_FILE,
        super::join::JOINED,
        crate::kept_security::JOINED_FILE,
        bootstrap_records::FILE,
    ])?;
    dirs.remove_notes()?;
    let log = dirs.path(kraft::DIRECTORY);
    dirs.disk.create_dir_all(&log)?;

    if let Some(Choice { copy, image, .. }) = choice {
        let voters = copy.voters.iter().map(|(voter, endpoints)| kraft::Voter {
            id: voter.id,
            directory_id: voter.directory_id,
            endpoints: endpoints.0.iter().map(|it| (it.name.clone(), it.host.clone(), it.port)).collect(),
        });
        let voters: Option<Vec<_>> = copy.is_dynamic.then(|| voters.collect());
        // A Kafka node that was absent during the adoption may have reached a higher epoch than Milena.
        let (name, bytes) = release::snapshot(image, copy.epoch.saturating_add(EPOCH_LEAP), voters.as_deref());
        dirs.disk.replace(&log.join(name), &bytes)?;
        prepare_metas(dirs, copy, image);
    }
    dirs.sync_metadata_dir()?;
    for meta in &mut dirs.metas {
        meta.version = 1;
        meta.other.remove(INITIAL_CONTROLLERS);
        meta.other.remove(crate::startup::quorum_id::KEY);
    }
    dirs.remove_guards()
}

fn prepare_metas(dirs: &mut Dirs, copy: &MetadataCopy, image: &MetadataImage) {
    if !copy.is_dynamic && image.features.metadata_version() < DIRECTORY_IDS {
        dirs.metas.iter_mut().for_each(|meta| meta.directory_id = None);
    }
}

/// Checks the log dirs of a formerly joined broker, which has written to them before the unfinished adoption.
fn check_abandoned(config: &ServerConfig, dirs: &Dirs) -> Result<Findings, Error> {
    let has_joined = super::join::has_joined(config, &*dirs.disk)?;
    let marked = read_mark(&*dirs.disk, &dirs.path(ADOPTING))?.filter(|_| has_joined);
    Ok(marked.map(|choice| join::check_release(&choice.image, config.node_id, dirs.log_dirs())).unwrap_or_default())
}

/// Returns directories to Kafka that still have Kafka's metadata.
fn abandon_adoption(dirs: &mut Dirs) -> Result<(), Error> {
    if !dirs.is_guarded() {
        return Ok(());
    }
    dirs.remove(&[ADOPTING, FOUNDING, meeting::NOTE_FILE, super::join::JOINED, crate::kept_security::JOINED_FILE])?;
    for meta in &mut dirs.metas {
        meta.other.remove(INITIAL_CONTROLLERS);
        meta.other.remove(crate::startup::quorum_id::KEY);
        meta.directory_id.take_if(|_| meta.version == 0);
    }
    dirs.remove_guards()?;
    dirs.remove_notes()
}

/// Tells the operator what to start.
fn conclude(config: &ServerConfig, choice: Option<&Choice>, say: fn(&str)) {
    let kafka =
        choice.map(|choice| format!(" {} or newer", release::oldest_kafka(&choice.image, choice.copy.is_dynamic)));
    say(&format!("Released. You can now start Apache Kafka{} on these directories.", kafka.unwrap_or_default()));

    if config.quorum.zookeeper.is_some() {
        say("Kafka must run in KRaft mode. Remove the zookeeper.* keys from the configuration file, and set these \
            keys:");
        let voters = choice.iter().flat_map(|choice| choice.copy.voters.values()).filter_map(|it| it.0.first());
        for line in meeting::lines_for_kafka(config, voters) {
            say(&line);
        }
    }
}
