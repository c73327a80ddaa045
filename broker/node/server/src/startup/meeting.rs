//! Starts a node whose configuration names ZooKeeper and no controllers (docs/zookeeper.md). Such nodes *meet*: they
//! find each other through a roster, a list of nodes in ZooKeeper.
//!
//! A new node takes four durable steps: it writes its [`Note`], formats its log dirs, enters the roster in ZooKeeper, and copies the roster
//! into the note. Only then does its controller start. A node that is killed in between repeats the steps with the same directory id,
//! and a node with a note never starts as a cluster of its own.

mod address;
mod note;
mod presence;

use std::sync::Arc;
use std::time::Duration;

use milena_config::{ClusterSizeHint, SecurityProtocol, ServerConfig, ZooKeeperConfig};
use milena_controller::METADATA_DIRECTORY;
use milena_protocol::kafka_uuid;
use milena_replica::env::{self, FewTasks};
use milena_storage::disk::Disk;
use milena_zookeeper::{Address, Deadlines, Ensemble, Error, MeetingPoint, Member, Newcomer, Roster};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::StartError;
use super::log_dirs::random_uuid;
use super::registration::advertised;
use crate::server::BoundListener;
pub(super) use address::{lines_for_kafka, name_for_kafka};
pub(super) use note::FILE as NOTE_FILE;
use note::{Note, NoteFile};
pub(super) use presence::Presence;

const LOG: &str = "kafka.zookeeper.ZooKeeperClient";
/// ZooKeeper ends a session up to one `tickTime` after its timeout. That is 2 or 3 seconds.
const EXPIRY_DELAY: Duration = Duration::from_secs(4);
/// How long a single broker waits for a loopback port that refuses connections. `zookeeper-server-start.sh` may have
/// been started in the background a moment ago.
const CONNECTION_REFUSED_GRACE: Duration = Duration::from_millis(500);
/// Minimum time between two warnings about an unreachable ZooKeeper.
const WARNING_INTERVAL: Duration = Duration::from_secs(15);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// A node that meets the others in ZooKeeper, or did so at an earlier start.
pub(super) struct Meeting {
    file: NoteFile,
    note: Note,
    /// The session of a new node. It reserves a generated id.
    point: Option<MeetingPoint>,
}

impl Meeting {
    /// Finds out whether this node takes part in a meeting. Its log dirs are locked, and new ones are still untouched.
    pub(super) async fn find(
        config: &mut ServerConfig,
        disk: &Arc<dyn Disk>,
        is_formatted: bool,
    ) -> Result<Option<Self>, StartError> {
        if !(config.quorum.voters.is_empty() && config.process_roles.broker && config.process_roles.controller) {
            return Ok(None);
        }
        let file = NoteFile::new(Arc::clone(disk), &config.metadata_log_dir);
        let has_log = disk.exists(&config.metadata_log_dir.join(METADATA_DIRECTORY))?;
        let zookeeper = config.quorum.zookeeper.as_ref();
        if is_formatted || has_log {
            // A node may have left a meeting unfinished, and then started with another configuration.
            let note = file.read()?.filter(|note| note.roster.is_some() || (zookeeper.is_some() && !has_log));
            if note.is_none() && zookeeper.is_some() {
                tracing::warn!(
                    target: LOG,
                    "zookeeper.connect is ignored, because the log dirs were formatted without ZooKeeper. Only new \
                     nodes use ZooKeeper to form a cluster"
                );
            }
            return Ok(note.map(|note| Self { file, note, point: None }));
        }

        let Some(zookeeper) = zookeeper else { return Ok(None) };
        tracing::info!(
            target: LOG,
            "This new node is looking for the other nodes in ZooKeeper at {}",
            zookeeper.connect
        );
        let is_remote = !zookeeper.connect.parse().is_ok_and(|ensemble: Ensemble| ensemble.is_loopback());
        let reached = if is_remote { wait_for(zookeeper, config).await } else { reach(zookeeper).await };
        let mut point = match (reached, &zookeeper.size_hint) {
            (Ok(point), _) => point,
            (Err(error @ Error::KafkaRuns { .. }), _) => return Err(error.into()),
            (Err(source), Some(ClusterSizeHint { line, .. })) => {
                let lines = address::lines_to_add(config);
                return Err(StartError::NoMeetingPoint { source, size_hint: line.clone(), lines });
            }
            (Err(error), None) if is_remote => return Err(StartError::UnusableMeetingPoint(error)),
            (Err(error), None) => {
                tracing::warn!(
                    target: LOG,
                    "{error}. This node starts as a separate single-node cluster and will not join another cluster. If \
                     it should be one of several nodes, stop it, start ZooKeeper, and restart the node with a new \
                     directory in log.dirs. Its records stay in the old directory"
                );
                return Ok(None);
            }
        };

        if !config.is_node_id_set {
            config.take_node_id(point.generate_id().await?);
            tracing::info!(target: LOG, "This node has no broker.id, so it uses the generated id {}", config.node_id);
        }
        let own_ip = env::blocking(FewTasks::OfNode, || address::own_ip_towards(&point.server().host))?;
        let note = Note { own_ip, port: None, security: None, roster: None, has_had_log: false };
        file.write(&note)?;
        Ok(Some(Self { file, note, point: Some(point) }))
    }

    /// Gives `config` a controller listener, and enters the roster unless an earlier start has.
    pub(super) async fn attend(
        self,
        config: &mut ServerConfig,
        bound: &[BoundListener],
        directory_id: Uuid,
        cluster_id: Option<String>,
    ) -> Result<Arc<Presence>, StartError> {
        let Self { file, note: kept, mut point } = self;
        warn_of_changed_security(config, &kept);
        let mut note = kept.clone();
        let (controller, _reserved_port) =
            env::blocking(FewTasks::OfNode, || address::configure_controller_listener(config, &mut note))?;
        let log_dir = std::path::absolute(&config.metadata_log_dir)?;
        let me = Member {
            node_id: config.node_id,
            directory_id: kafka_uuid::encode(directory_id),
            log_dir: log_dir.to_str().map(str::to_owned),
            controller,
            listeners: client_addresses(config, bound),
        };

        if let (None, Some(zookeeper)) = (&note.roster, &config.quorum.zookeeper) {
            // Store the port first: the other nodes may read it from the roster before this node gets the response.
            file.write(&note)?;
            let newcomer =
                Newcomer { member: me.clone(), cluster_id, random_cluster_id: kafka_uuid::encode(random_uuid()) };
            let (entered_at, roster) = enter(zookeeper, point, &newcomer).await?;
            let verb = if roster.founder == me.directory_id { "creates" } else { "joins" };
            tracing::info!(
                target: LOG,
                "Node {} {verb} the cluster {}; its controller is at {} and the list of the cluster's nodes is stored \
                 at {}",
                me.node_id, roster.cluster_id, me.controller, entered_at.location()
            );
            (point, note.roster) = (Some(entered_at), Some(roster));
        }
        if note != kept {
            file.write(&note)?;
        }
        Ok(Arc::new(Presence::new(me, file, note, config.quorum.zookeeper.clone(), point)))
    }
}

/// Logs the warnings that startup would log. It changes nothing.
pub(super) fn check(config: &ServerConfig, disk: &Arc<dyn Disk>) {
    // Only the broker's user may be able to read the note.
    if let Ok(Some(note)) = NoteFile::new(Arc::clone(disk), &config.metadata_log_dir).read() {
        warn_of_changed_security(config, &note);
    }
}

fn warn_of_changed_security(config: &ServerConfig, note: &Note) {
    if let Some(warning) = address::changed_security(config, note) {
        tracing::warn!(target: LOG, "{warning}");
    }
}

/// As [`reach`], but tries until ZooKeeper responds. A signal ends the wait with the process.
async fn wait_for(zookeeper: &ZooKeeperConfig, config: &ServerConfig) -> Result<MeetingPoint, Error> {
    let mut warn_at = Instant::now();
    loop {
        let error = match reach(zookeeper).await {
            Err(error @ (Error::Unreachable(_) | Error::Broken(_))) => error,
            reached => return reached,
        };
        if Instant::now() >= warn_at {
            warn_at = Instant::now() + WARNING_INTERVAL;
            let instead = match zookeeper.size_hint {
                Some(_) => format!("add these lines to the file of each node: {}", address::lines_to_add(config)),
                None => "remove zookeeper.connect".to_owned(),
            };
            tracing::warn!(
                target: LOG,
                "{error}. This new node waits for ZooKeeper, because its cluster may already exist. To form a new \
                 cluster without ZooKeeper, stop the node, and {instead}"
            );
        }
        sleep(RETRY_BACKOFF).await;
    }
}

/// Opens a session in which a new node may enter the roster.
async fn reach(zookeeper: &ZooKeeperConfig) -> Result<MeetingPoint, Error> {
    let brokers = zookeeper.size_hint.as_ref().map_or(1, |size_hint| size_hint.brokers);
    loop {
        let mut point = prepare(zookeeper).await?;
        match point.await_roster(brokers, zookeeper.session_timeout).await {
            Err(Error::Broken(_)) => sleep(RETRY_BACKOFF).await,
            awaited => return awaited.map(|()| point),
        }
    }
}

/// Opens a session and prepares the znodes, within `zookeeper.connection.timeout.ms`.
async fn prepare(zookeeper: &ZooKeeperConfig) -> Result<MeetingPoint, Error> {
    let silent = Instant::now() + zookeeper.connection_timeout;
    let refusing = if zookeeper.size_hint.is_some() { silent } else { Instant::now() + CONNECTION_REFUSED_GRACE };
    loop {
        let mut point = open(zookeeper, Deadlines { silent, refusing }).await?;
        match point.prepare(zookeeper.session_timeout + EXPIRY_DELAY).await {
            Err(Error::Broken(_)) if Instant::now() < silent => sleep(RETRY_BACKOFF).await,
            prepared => return prepared.map(|()| point),
        }
    }
}

async fn open(zookeeper: &ZooKeeperConfig, deadlines: Deadlines) -> Result<MeetingPoint, Error> {
    if zookeeper.needs_tls {
        return Err(Error::NeedsTls);
    }
    MeetingPoint::open(&zookeeper.connect.parse()?, deadlines).await
}

async fn enter(
    zookeeper: &ZooKeeperConfig,
    mut reached: Option<MeetingPoint>,
    newcomer: &Newcomer,
) -> Result<(MeetingPoint, Roster), StartError> {
    loop {
        let mut point = match reached.take() {
            Some(point) => point,
            None => reach(zookeeper).await.map_err(StartError::UnfinishedMeeting)?,
        };
        match point.enter(newcomer).await {
            Err(Error::Broken(_)) => sleep(RETRY_BACKOFF).await,
            entered => return Ok((point, entered?)),
        }
    }
}

/// The advertised addresses, for tools with `--zookeeper`. Plaintext listeners come first, because these tools mostly
/// have no credentials.
fn client_addresses(config: &ServerConfig, bound: &[BoundListener]) -> Vec<Address> {
    let mut listeners: Vec<_> = config.listeners.iter().zip(bound).collect();
    listeners.sort_by_key(|(listener, _)| listener.protocol != SecurityProtocol::Plaintext);
    listeners
        .into_iter()
        .map(|(listener, bound)| advertised(listener, bound))
        .map(|(host, port)| Address { host, port })
        .collect()
}
