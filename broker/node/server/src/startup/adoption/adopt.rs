//! Takes over the directories of a stopped Apache Kafka. No record is copied.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use milena_adoption::{kraft, leave_out, zookeeper};
use milena_config::{INITIAL_CONTROLLERS, ServerConfig};
use milena_controller::adoption::{Choice, Direction, Error, Facts, MetadataCopy, Mover, Party, found};
use milena_controller::{ControllerConfig, METADATA_DIRECTORY, NodeId, QuorumBeginning};
use milena_metadata::MetadataImage;
use milena_replica::env::{self, FewTasks};
use milena_storage::disk::Disk;
use milena_storage::env::Env;
use tokio::runtime::Handle;

use super::dirs::{Dirs, warning_of_root};
use super::join::{JOINED, has_joined};
use super::{ADOPTING, FOUNDING, GONE_NODES, LOG, Source, accept, check_node, gone_nodes, read_mark, survey};
use crate::startup::log_dirs::random_uuid;
use crate::startup::meeting::{self, Meeting};
use crate::startup::{bind, security};
use crate::{kafka_guard, kept_security};

/// Kafka's files in the metadata log dir. They move into Milena's metadata log.
const KAFKAS_FILES: [&str; 2] = [kraft::DIRECTORY, kraft::BOOTSTRAP];

/// Adopts this node's directories together with the other nodes. Nothing changes before all of them have passed their checks.
pub(in crate::startup) async fn adopt(
    mut config: ServerConfig,
    source: Source,
    disk: &Arc<dyn Disk>,
    env: &Env,
) -> Result<(), Error> {
    let (gone, listeners) = (gone_nodes(&config)?, bind(&config)?);
    let mut dirs = Dirs::lock(&mut config, disk)?;
    dirs.check_writable()?;
    if let Some(warning) = warning_of_root(&config) {
        tracing::warn!(target: LOG, "{warning}");
    }

    let mut facts = Facts::new();
    let mut own;
    if has_joined(&config, &**disk)? {
        tracing::warn!(
            target: LOG,
            "This broker has joined an Apache Kafka cluster, but adoption.join is no longer set. It serves nothing until \
             all nodes run Milena. If Kafka's controllers should keep running, set adoption.join=true and restart it"
        );
        // This broker's copy of Kafka's metadata log is outdated, and so are the keystores that the copy names.
        own = None;
        kept_security::apply_joined(&**disk, &mut config)?;
    } else if source == Source::Kraft {
        own = survey::kraft(&config, &dirs)?
            .inspect_err(|reason| {
                tracing::warn!(target: LOG, "This node's copy of Kafka's metadata log cannot be used: {reason}");
            })
            .ok();
        let is_dynamic = config.quorum.voters.is_empty() || own.as_ref().is_some_and(|(copy, _)| copy.is_dynamic);
        if is_dynamic && config.process_roles.controller {
            // With this key, the node never creates a new quorum alone.
            dirs.metas[0].other.insert(INITIAL_CONTROLLERS.to_owned(), String::new());
        }
    } else {
        let cluster = survey::znodes_of_stopped(&config, &dirs).await?;
        facts = survey::topic_ids(&dirs)?;
        let image = survey::image_of(&cluster, &[(config.node_id, facts.clone())].into())?;
        accept(check_node(&config, &dirs, &image))?;
        for meta in &mut dirs.metas {
            meta.cluster_id = cluster.cluster_id();
            meta.directory_id.get_or_insert_with(random_uuid);
        }
        let brokers = zookeeper::in_sync_brokers(&cluster);
        let copy = MetadataCopy {
            epoch: 0,
            end: 0,
            votes: false,
            voters: [].into(),
            is_dynamic: true,
            is_changing: false,
            brokers,
        };
        own = Some((copy, image));
    }

    // The file may name a keystore that a dynamic config has replaced.
    if let Some((_, image)) = &own {
        kept_security::begin_with(&mut config, image)?;
    }
    let sasl = security::load(&mut config, &**disk)?;
    security::to_brokers(&config)?;

    let mut controller = match own.as_mut().filter(|_| source == Source::ZooKeeper) {
        Some((copy, _)) => {
            // The roster lists directory ids, so they must be durable first.
            dirs.take_from_kafka()?;
            let meeting = Meeting::find(&mut config, disk, false).await?.ok_or("ZooKeeper has stopped responding")?;
            let directory_id = dirs.controller(&config)?.directory_id;
            let presence = meeting.attend(&mut config, &listeners, directory_id, dirs.cluster_id()).await?;
            let mut controller = dirs.controller(&config)?;
            presence.describe(&mut controller);
            if controller.beginning == QuorumBeginning::Alone {
                copy.votes = true;
                copy.voters.insert(NodeId { id: config.node_id, directory_id }, controller.endpoints.clone());
            }
            controller
        }
        None => dirs.controller(&config)?,
    };
    security::of_controller(&mut controller, &config, &sasl)?;

    if !gone.is_empty() {
        tracing::warn!(
            target: LOG,
            "Not waiting for the nodes {:?}, because {GONE_NODES} lists them. Remove this key after the migration",
            Vec::from_iter(&gone)
        );
    }
    let marked = read_mark(&**disk, &dirs.path(ADOPTING))?;
    let mover = Mover {
        config: controller.clone(),
        direction: Direction::Adoption,
        own: own.clone(),
        facts,
        marked,
        gone: gone.clone(),
    };
    let mut party = Adoption { config, controller, dirs, own, source, runtime: Handle::current(), gone };
    env::blocking(FewTasks::OfNode, || mover.agree(&mut party, env))
}

struct Adoption {
    config: ServerConfig,
    controller: ControllerConfig,
    dirs: Dirs,
    own: Option<(MetadataCopy, MetadataImage)>,
    source: Source,
    /// Runs the connection to ZooKeeper.
    runtime: Handle,
    gone: BTreeSet<i32>,
}

impl Adoption {
    /// Builds an image from the current znodes. Kafka may have run on other nodes while this node waited for them.
    fn read_znodes_again(&self, facts: &BTreeMap<i32, Facts>) -> Result<MetadataImage, Error> {
        // Use another thread, because this one already runs the runtime of the agreement.
        let read = || self.runtime.block_on(survey::znodes_of_stopped(&self.config, &self.dirs));
        let cluster = std::thread::scope(|scope| scope.spawn(read).join()).map_err(|_| "a thread has panicked")??;

        let is_awaited = |id: &i32| self.own.as_ref().is_some_and(|(copy, _)| copy.brokers.contains(id));
        let mut in_sync = zookeeper::in_sync_brokers(&cluster).into_iter();
        if let Some(id) = in_sync.find(|id| !(is_awaited(id) || facts.contains_key(id) || self.gone.contains(id))) {
            return Err(format!(
                "this node's list of brokers is outdated: broker {id} joined an ISR while this node was waiting for \
                 the migration to begin. Restart this node"
            )
            .into());
        }
        survey::image_of(&cluster, facts)
    }
}

impl Party for Adoption {
    fn propose(&mut self, facts: &BTreeMap<i32, Facts>) -> Result<Choice, Error> {
        let (copy, mut image) = self.own.clone().ok_or("this node has no metadata")?;
        if self.source == Source::ZooKeeper {
            image = self.read_znodes_again(facts)?;
        }
        Ok(Choice::new(copy, leave_out(&image, &self.gone)))
    }

    fn check(&mut self, choice: &Choice) -> Result<(), Error> {
        self.check_late(Some(&choice.image))?;
        if has_joined(&self.config, &*self.dirs.disk)? {
            accept(milena_adoption::join::check_withheld(&choice.image, self.config.node_id))?;
        }
        if choice.copy.is_dynamic && self.config.process_roles.controller && self.source == Source::Kraft {
            self.dirs.metas[0].other.insert(INITIAL_CONTROLLERS.to_owned(), String::new());
        }
        Ok(())
    }

    fn check_late(&mut self, image: Option<&MetadataImage>) -> Result<(), Error> {
        let image = image.ok_or("the active controller has sent no metadata")?;
        for warning in accept(check_node(&self.config, &self.dirs, image))? {
            tracing::warn!(target: LOG, "{warning}");
        }
        Ok(())
    }

    fn mark(&mut self, choice: &Choice) -> Result<(), Error> {
        self.dirs.take_from_kafka()?;
        Ok(self.dirs.disk.replace(&self.dirs.path(ADOPTING), choice.bytes())?)
    }

    fn finish(&mut self, choice: Option<&Choice>) -> Result<(), Error> {
        let Self { config, controller, dirs, .. } = self;
        dirs.take_from_kafka()?;
        if choice.is_none() {
            dirs.disk.replace(&dirs.path(ADOPTING), b"")?;
        }
        dirs.remove(&[FOUNDING])?;
        if self.source == Source::Kraft {
            dirs.remove(&[meeting::NOTE_FILE])?;
        }

        dirs.disk.create_dir_all(&dirs.path(FOUNDING))?;
        if let Some(choice) = choice {
            found(controller, Arc::clone(&dirs.disk), &dirs.path(FOUNDING), choice)?;
        }
        kept_security::carry_over(&*dirs.disk, config, &dirs.path(FOUNDING))?;
        dirs.rename(FOUNDING, METADATA_DIRECTORY)?;
        if let Some(image) = choice.map(|choice| &choice.image).or(self.own.as_ref().map(|(_, image)| image)) {
            kept_security::update(&*dirs.disk, config, image);
        }
        finish_cleanup(config, &*dirs.disk)?;

        let how = choice.map_or_else(
            || "from the other nodes, which migrated earlier".to_owned(),
            |choice| format!("(topics: {})", choice.image.topics.iter().count()),
        );
        tracing::info!(
            target: LOG,
            "Adopted the metadata of Apache Kafka {how}. To roll back to Kafka, use \"milena storage release\""
        );
        Ok(())
    }

    fn report_wait(&self, nodes: &str) {
        tracing::info!(
            target: LOG,
            "The migration from Apache Kafka needs every node. Waiting for {nodes}. Stop Kafka and start Milena on \
             every node. If some nodes no longer exist, list them in {GONE_NODES}"
        );
    }
}

/// The last step of an adoption, which startup repeats if necessary. It moves Kafka's metadata log into Milena's
/// directory, and removes the marker files.
pub(in crate::startup) fn finish_cleanup(config: &ServerConfig, disk: &dyn Disk) -> io::Result<()> {
    let (metadata_dir, ours) = (&config.metadata_log_dir, config.metadata_log_dir.join(METADATA_DIRECTORY));
    if !disk.exists(&metadata_dir.join(ADOPTING))? || !disk.exists(&ours)? {
        return Ok(());
    }
    disk.sync_dir(metadata_dir)?;
    for name in KAFKAS_FILES {
        if !disk.exists(&metadata_dir.join(name))? {
            continue;
        }
        // After a power failure, the file may exist under both the old and the new name.
        let numbered = (1_u32..).map(|number| ours.join(format!("{name}.{number}")));
        let free = [ours.join(name)].into_iter().chain(numbered).find(|path| disk.metadata(path).is_err());
        disk.rename(&metadata_dir.join(name), &free.ok_or(io::ErrorKind::AlreadyExists)?)?;
    }
    disk.sync_dir(&ours)?;
    disk.sync_dir(metadata_dir)?;
    [JOINED, kept_security::JOINED_FILE, ADOPTING]
        .into_iter()
        .try_for_each(|name| kafka_guard::remove_file(disk, &metadata_dir.join(name)))
}
