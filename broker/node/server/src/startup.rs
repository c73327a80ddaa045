//! Starts a node: builds its components in the order of their dependencies.
//!
//! Ports are bound first, so that a port in use leaves every directory untouched. Connections are accepted last, when
//! this broker leads the partitions that the metadata assigns to it.

mod addresses;
pub mod adoption;
mod check;
mod clock;
mod error;
mod log_dirs;
mod meeting;
mod new_node;
mod quorum;
mod quorum_id;
mod registration;
mod security;
mod stopped;
mod upgrade;

use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;

use futures_util::future::OptionFuture;
use milena_config::{LiveConfig, ServerConfig, stored_listeners};
use milena_controller::{Changes, Controller, ControllerConfig, SharedStatus};
use milena_net::Connector;
use milena_net::listener::SocketOptions;
use milena_object_store::Store;
use milena_replica::brokers::Brokers;
use milena_replica::departed::Departed;
use milena_replica::env::{self, FewTasks};
use milena_replica::fetch::convert::Conversions;
use milena_replica::fetch::replication_quota::ReplicationQuotas;
use milena_replica::fetch::session::{FetchSessions, HiddenSessionMemory};
use milena_replica::maintenance::reports;
use milena_replica::metrics::LogCleanerMetrics;
use milena_replica::node::ReplicaNode;
use milena_replica::replica::Replicas;
use milena_replica::replica::host::Host;
use milena_replica::replica::log_dirs::Directories;
use milena_replica::replica::log_dirs::hang_detection;
use milena_replica::replication::leader::sessions::FollowerSessions;
use milena_replica::scrubbing::{self, Scrubber};
use milena_replica::store_access::Remote;
use milena_replica::{replication, tiering};
use milena_storage::Descriptors;
use milena_storage::disk::Disk;
use milena_storage::env::Env;
use milena_storage::kept::{KeptLogs, ReclaimingDisk};
use milena_storage::log_dir::MetaProperties;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use uuid::Uuid;

pub use addresses::Binding;
use addresses::{hosts, purpose};
use adoption::join;
pub use check::{check, check_security};
pub use error::StartError;
use meeting::Presence;
use new_node::Age;
use registration::{quarantine_own_metadata, register, unfence, unless_contradicted, unless_refused};
pub use stopped::StoppedNode;

use crate::audit::AuditLog;
use crate::authorizer_log::AuthorizerLog;
use crate::auto_creation::AutoCreation;
use crate::client_metrics::ClientMetrics;
use crate::coordinators::{Coordinators, OFFSETS_TOPIC, ProducerIds, TRANSACTIONS_TOPIC};
use crate::kafka_guard::MetadataLogDir;
use crate::lifecycle::keep_alive;
use crate::logging::lifecycle;
use crate::metrics::Counters;
use crate::node::Node;
use crate::quotas::{ClientQuotas, rate::Windows};
pub use crate::replaced_metadata::RESUME_COMMAND;
use crate::replaced_metadata::{self, Paused};
use crate::sasl::Sasl;
use crate::schema_checks::SchemaChecks;
use crate::server::{self, BoundListener};
use crate::share::Shares;
use crate::topic_settings::LiveTopicSettings;
use crate::{Broker, descriptors, kept_security, metadata_updates, mirroring};

/// The broker epoch of a node that is only a controller.
const NO_BROKER: i64 = -1;
/// How long a shutdown waits for in-flight requests.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long startup waits for the syncs that are needed after a crash.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of sealed segments' indexes that stay in memory.
const INDEX_CACHE_BYTES: usize = 64 * 1024 * 1024;

pub(crate) async fn start(
    mut config: ServerConfig,
    disk: Arc<dyn Disk>,
    env: Env,
    status: SharedStatus,
) -> Result<Broker, StartError> {
    status.begin("checking whether the log dirs need a migration from Apache Kafka");
    let kept = KeptLogs::new(Arc::new(milena_storage::disk::PatientDisk::new(disk, std::thread::sleep)));
    let disk: Arc<dyn Disk> = Arc::new(ReclaimingDisk(Arc::clone(&kept)));
    let guarded_clock = Arc::new(env::GuardedClock::new(env.clock));
    let env = Env { clock: Arc::clone(&guarded_clock) as _, ..env };
    adoption::check_state(&config, &*disk).map_err(StartError::Moving)?;
    new_node::check_store(&config)?;
    let age = Age::of(&config, &*disk)?;
    if config.joins_kafka() {
        join::prepare(&mut config, &*disk).map_err(StartError::Moving)?;
    } else if let Some(source) = adoption::source_at_start(&config, &*disk)?
        && (join::has_joined(&config, &*disk)?
            || !crate::bootstrap_records::unpack_snapshot(&*disk, &config.metadata_log_dir)?)
    {
        status.begin("migrating the log dirs from Apache Kafka, together with the other nodes");
        let dir = config.metadata_log_dir.display().to_string();
        Box::pin(adoption::adopt(config.clone(), source, &disk, &env))
            .await
            .map_err(|reason| StartError::Adoption { dir, reason })?;
    }
    Box::pin(adoption::await_adoption_by_others(&config, &*disk)).await?;

    status.begin("loading the security settings, and opening the ports");
    let sasl = security::load(&mut config, &*disk)?;
    let undecided = age.check(&config, &*disk)?;
    let to_brokers = security::to_brokers(&config)?;
    if config.is_one_of_several() {
        security::warn_of_own_certificates(&config);
    }
    let store = config.remote.as_ref().map(|remote| milena_object_store::open(&remote.location)).transpose()?;
    let mut listeners = bind(&config)?;
    status.begin("waiting until no controller of an incompatible release is running");
    Box::pin(upgrade::wait_for_older_controllers(&config, &disk, &env)).await?;
    if !undecided.is_empty() {
        new_node::mark(&config, &*disk)?;
    }
    if config.joins_kafka() {
        status.begin("waiting for the metadata of the Apache Kafka controllers");
    }
    let entering = config.joins_kafka().then(|| Box::pin(join::enter(&mut config, &sasl, &disk)));
    let kafka = OptionFuture::from(entering).await.transpose().map_err(StartError::Moving)?;

    status.begin("opening the log dirs");
    let descriptor_budget = descriptors::budget();
    let descriptors = Descriptors::new(descriptor_budget.files, INDEX_CACHE_BYTES);
    let found = log_dirs::open(&mut config, &disk, &descriptors).await?;
    let recovery_threads = config.settings.num_recovery_threads_per_data_dir.max(1) as usize;
    let directories = Arc::new(Directories::new(found.dirs, &config.metadata_log_dir, recovery_threads, &env)?);
    if config.process_roles.broker {
        for (log_dir, directory) in directories.iter().enumerate().filter(|(_, it)| !it.health.is_offline()) {
            kept.add_all(log_dir, &directory.path);
        }
    }

    let quorum_directory_id = found.quorum_id;
    let presence = match found.meeting {
        Some(meeting) => {
            status.begin("waiting for the other nodes in ZooKeeper");
            Some(meeting.attend(&mut config, &listeners, quorum_directory_id, found.cluster_id.clone()).await?)
        }
        None => None,
    };
    let bound: Vec<_> = listeners.iter().flat_map(BoundListener::addresses_of_one_family).collect();
    for binding in Binding::of_listeners(&config) {
        binding.with_only(&bound).log();
    }
    let mut controller_config =
        describe_quorum(&config, found.cluster_id, quorum_directory_id, found.metadata_dir_meta.as_ref(), &*disk)?;
    let of_controller = security::of_controller(&mut controller_config, &config, &sasl)?;
    controller_config.has_lost_log = found.has_lost_metadata;
    controller_config.status = status.clone();
    if let Some(presence) = &presence {
        presence.describe(&mut controller_config);
    }

    let (stop, stopped) = watch::channel(false);
    let mut background_tasks = JoinSet::new();
    let opened = Opened { config, disk: Arc::clone(&disk), age, directories, env, store, kafka };
    let joined =
        opened.join(&controller_config, presence.as_ref(), &listeners, &mut background_tasks, &stopped).await?;
    let (controller, node_id) = (joined.controller.clone(), opened.config.node_id);
    let comparison = Box::pin(async move { clock::compare(&guarded_clock, &controller, node_id).await });
    if opened.config.process_roles.broker {
        comparison.await;
    } else {
        // A dedicated controller must serve an operator while the quorum has no leader.
        let mut stopped = stopped.clone();
        background_tasks.spawn(async move {
            tokio::select! {
                () = comparison => {}
                _ = stopped.changed() => {}
            }
        });
    }
    let is_replaced = opened.store.is_some() && replaced_metadata::is_noted(&*disk, &opened.config.metadata_log_dir)?;
    status.begin("opening the logs of the partitions");
    let node = opened.into_node(&joined, sasl, to_brokers, kept)?;

    let metadata_dir = Arc::new(MetadataLogDir::new(&disk, &node.config.metadata_log_dir, found.separate_metadata_dir));
    metadata_dir.learn_cluster_id(&joined.cluster_id)?;
    if joined.changes.start().is_guarded {
        metadata_dir.guard(&node);
    }

    let (stop_metadata_task, metadata_task_stopped) = watch::channel(false);
    let updates = metadata_updates::apply_all(
        Arc::clone(&node),
        Arc::clone(&disk),
        Arc::clone(&metadata_dir),
        joined.changes,
        metadata_task_stopped,
    );
    let metadata_task = tokio::spawn(updates);
    status.begin("waiting for the active controller to unfence this broker");
    start_background_tasks(&node, disk, &mut background_tasks, &stopped).await?;
    if let Some(remote) = node.replicas.host().remote.get() {
        background_tasks.spawn(tiering::run(
            Arc::clone(&node.scrubber),
            Arc::clone(remote),
            is_replaced,
            stopped.clone(),
        ));
    }

    let addresses = listeners.iter().flat_map(BoundListener::addresses).collect();
    listeners.extend(of_controller);
    status.started();
    Ok(Broker {
        server: tokio::spawn(server::serve(Arc::clone(&node), listeners, descriptor_budget.connections, stopped)),
        background_tasks,
        metadata_task,
        node,
        stop,
        stop_metadata_task,
        addresses,
        _metadata_dir: metadata_dir,
    })
}

/// A node whose log dirs are locked.
struct Opened {
    config: ServerConfig,
    disk: Arc<dyn Disk>,
    age: Age,
    directories: Arc<Directories>,
    env: Env,
    store: Option<Arc<dyn Store>>,
    /// Kafka's controllers, if the broker joins them.
    kafka: Option<Controller>,
}

/// The state of a node that has joined its cluster.
struct Joined {
    controller: Controller,
    cluster_id: String,
    broker_epoch: i64,
    /// The metadata changes. They begin at the broker's registration, or later.
    changes: Changes,
}

impl Opened {
    /// Starts the controller, and registers the broker.
    async fn join(
        &self,
        controller_config: &ControllerConfig,
        presence: Option<&Arc<Presence>>,
        listeners: &[BoundListener],
        background_tasks: &mut JoinSet<()>,
        stopped: &watch::Receiver<bool>,
    ) -> Result<Joined, StartError> {
        let Self { config, disk, directories, env, kafka, .. } = self;
        let is_broker = config.process_roles.broker;
        let metadata_dir = &config.metadata_log_dir;
        let usable = directories.iter().filter(|directory| !directory.health.is_offline());
        let directory_ids: Vec<Uuid> = usable.map(|directory| directory.id).collect();

        let (controller, cluster_id, broker_epoch) = loop {
            controller_config.status.begin("opening the metadata log");
            let controller = match kafka {
                Some(kafka) => kafka.clone(),
                None => Controller::start(controller_config.clone(), Arc::clone(disk), env.clone()).await?,
            };
            if let Some(presence) = presence {
                background_tasks.spawn(Arc::clone(presence).keep(controller.clone(), stopped.clone()));
            }
            controller_config.status.begin("waiting for the active controller to register this node");
            let cluster_id = unless_refused(&controller, controller.cluster_id()).await?;
            directories.learn_cluster_id(&cluster_id)?;
            if !is_broker {
                upgrade::wait_if_former_broker(config, &controller).await?;
                break (controller, cluster_id, NO_BROKER);
            }

            let is_replaced = controller_config.has_lost_log || replaced_metadata::is_noted(&**disk, metadata_dir)?;
            let lacks_log =
                kafka.is_some() && join::lacks_eligible_log(&controller.image(), config.node_id, directories);
            let has_intact_state = !is_replaced && !lacks_log;
            let previous_epoch = if has_intact_state { directories.previous_broker_epoch() } else { None };
            let registering = register(config, &controller, &cluster_id, &directory_ids, previous_epoch, listeners);
            if let Some(broker_epoch) = unless_contradicted(&controller, registering).await? {
                lifecycle::registered(config.node_id, broker_epoch);
                break (controller, cluster_id, broker_epoch);
            }
            background_tasks.shutdown().await;
            quarantine_own_metadata(&controller, &**disk, metadata_dir).await?;
        };
        crate::kafka_guard::remove_file(&**disk, &metadata_dir.join(log_dirs::METADATA_LOST_FILE))?;
        if let Some(presence) = presence {
            presence.conclude(config, &controller, controller_config.directory_id).await?;
        }

        controller_config.status.begin("waiting for the metadata of the active controller");
        let mut changes = controller.changes();
        // The active controller may be on another node. Logs are opened only with metadata that includes the
        // registration.
        while changes.start().offset < broker_epoch {
            let change = unless_refused(&controller, changes.next()).await?;
            change.ok_or_else(|| StartError::Registration("this node's controller has stopped".to_owned()))?;
        }
        if is_broker {
            lifecycle::caught_up(config.node_id);
        }
        Ok(Joined { controller, cluster_id, broker_epoch, changes })
    }

    /// Opens the logs, and builds the components that handlers use.
    fn into_node(
        self,
        joined: &Joined,
        sasl: Sasl,
        to_brokers: Connector,
        kept: Arc<KeptLogs>,
    ) -> Result<Arc<Node>, StartError> {
        let Self { config, disk, age, directories, env, store, .. } = self;
        let controller = joined.controller.clone();
        let broker_epoch = joined.broker_epoch;
        let is_broker = config.process_roles.broker;
        let metadata_dir = &config.metadata_log_dir;

        let live = Arc::new(LiveConfig::new(&config));
        let image = joined.changes.start();
        if let Some(reason) = stored_listeners::opened(&config, &image) {
            return Err(StartError::OtherListeners(reason));
        }
        if let Some(warning) = stored_listeners::closed(&config, &image) {
            tracing::warn!(target: "kafka.server.DynamicBrokerConfig", "{warning}");
        }
        addresses::warn_of_acls(&config, &image);
        security::warn_of_groups(&config, &image);
        live.on_image(&image);
        if let Some(warning) = live.lowered_min_isr(&config, &image) {
            tracing::warn!(target: "kafka.server.DynamicBrokerConfig", "{warning}");
        }
        kept_security::update(&*disk, &config, &image);
        age.check_with_metadata(&config, &*disk)?;
        // This check needs the dynamic configs, which may name newer keystores and truststores than the configuration
        // file.
        if is_broker && (config.is_one_of_several() || image.brokers.iter().any(|broker| broker.id != config.node_id)) {
            security::check_reaches_brokers(&config, &sasl)?;
        }
        if is_broker
            && store.is_none()
            && let Some(topic) = image.topics.iter().find(|topic| image.is_tiered(&topic.name))
        {
            return Err(StartError::NoStore(topic.name.to_string()));
        }
        if image.cordons_log_dirs() {
            directories.cordon(&live.settings().cordoned_log_dirs);
        }

        assert!(
            !is_broker || !milena_metadata::upgrade::is_pending(&image),
            "a broker registers only after the upgrade, so it opens no log below that level"
        );
        let is_replaced = replaced_metadata::is_noted(&*disk, metadata_dir)?;
        let settings = Arc::new(LiveTopicSettings(Arc::clone(&live), Paused::open(&*disk, metadata_dir, &image)?));
        let now = env.clock.now();
        let replicas = {
            let (directories, clock) = (Arc::clone(&directories), Arc::clone(&env.clock));
            let host = Host::new(config.node_id, broker_epoch, directories.shared(), clock, image);
            if let Some((store, remote)) = store.zip(config.remote.as_ref()) {
                let cache = (Arc::clone(&disk), directories.path(0).to_owned(), descriptors::budget().files / 4);
                host.remote.get_or_init(|| {
                    Remote::new(store, remote, &joined.cluster_id, Arc::clone(&live), Arc::clone(&env.clock), cache)
                });
            }
            Arc::new(env::blocking(FewTasks::OfNode, || Replicas::open(host, settings, directories, kept, now)))
        };
        if is_replaced && replicas.doubt_all_logs() {
            replaced_metadata::forget(&*disk, metadata_dir)?;
        }

        let fetch_sessions =
            FetchSessions::new(config.settings.max_incremental_fetch_session_cache_slots.max(0) as usize, env.seed);
        let replication_quotas = ReplicationQuotas::new(
            config.node_id,
            config.settings.replication_quota_window_num.max(1) as usize,
            Duration::from_secs(config.settings.replication_quota_window_size_seconds.max(1) as u64),
            &replicas.image(),
        );
        let quotas = ClientQuotas::new(Windows::of(&config.settings), &replicas.image().client_quotas);
        let client_metrics = Arc::new(ClientMetrics::new(&replicas.image().configs)).into();
        let producer_ids = ProducerIds::new(controller.clone(), &replicas, broker_epoch);
        let brokers =
            Brokers::new(config.node_id, &joined.cluster_id, &config.inter_broker_listener_name, to_brokers, &replicas);
        let auto_creation = AutoCreation::new(&config, &replicas);
        let coordinators = Coordinators::new(
            &replicas,
            &live,
            &env,
            producer_ids,
            Arc::clone(&brokers),
            &controller,
            Arc::clone(&auto_creation),
        );
        let successors = Arc::clone(&coordinators.successors);
        let base = Arc::new(ReplicaNode {
            id: config.node_id,
            broker_epoch,
            cluster_id: joined.cluster_id.clone(),
            quorum: config.quorum.clone(),
            remote: config.remote.clone(),
            live,
            controller,
            replicas,
            departed: Departed::default(),
            replication_quotas,
            log_cleaner_metrics: LogCleanerMetrics::default(),
            clock: Arc::clone(&env.clock),
        });
        let shares = Shares::new(&base, &coordinators.share_states, &brokers, config.authorizer.is_some());
        Ok(Arc::new(Node {
            scrubber: Scrubber::new(&base, &brokers),
            audit_log: AuditLog::new(&base, &config),
            base,
            config,
            sasl,
            coordinators,
            auto_creation,
            fetch_sessions: Mutex::new(fetch_sessions),
            session_memory: HiddenSessionMemory::default(),
            shares,
            followers: FollowerSessions::default(),
            successors,
            has_current_acls: Arc::new(is_broker.into()),
            authorizer_log: AuthorizerLog::default(),
            quotas,
            client_metrics,
            fetch_conversions: Conversions::default(),
            dense_requests: crate::dense_requests::DenseRequests::default(),
            config_validations: tokio::sync::Semaphore::new(crate::node::CONFIG_VALIDATIONS_MAX),
            counters: Counters::new(&env.clock),
            brokers,
            streams_topics: Default::default(),
            mirrors: Default::default(),
            kept_scans: Default::default(),
            refused_batches: Mutex::default(),
            registry_turns: Mutex::default(),
            schema_registry: Mutex::default(),
            schema_checks: SchemaChecks::default(),
            last_creation_warning: AtomicI64::new(-1),
        }))
    }
}

/// Starts the node's background tasks. When this returns, a broker leads its partitions.
async fn start_background_tasks(
    node: &Arc<Node>,
    disk: Arc<dyn Disk>,
    background_tasks: &mut JoinSet<()>,
    stopped: &watch::Receiver<bool>,
) -> Result<(), StartError> {
    background_tasks.spawn(Arc::clone(&node.audit_log).run(stopped.clone()));
    if node.config.process_roles.broker {
        node.coordinators.run(&node.controller, stopped);
        background_tasks.spawn(Arc::clone(&node.shares).run(stopped.clone()));
        background_tasks.spawn(replication::run(Arc::clone(&node.base), Arc::clone(&node.brokers), stopped.clone()));
        unfence(node).await?;
        background_tasks.spawn(hang_detection::watch(
            Arc::clone(&node.replicas),
            node.config.quorum.session_timeout,
            stopped.clone(),
        ));
        background_tasks.spawn(keep_alive(Arc::clone(&node.base), stopped.clone()));
        // A slow sync must not delay the clients of the other partitions for longer than this.
        let _ = tokio::time::timeout(SYNC_TIMEOUT, node.replicas.visible()).await;
        let image = node.image();
        let has_topic = |topic: &str| image.topics.by_name(topic).is_some();
        warn_of_missing_brokers(&node.config, image.brokers.alive().count(), has_topic);
        background_tasks.spawn(milena_replica::maintenance::run(Arc::clone(&node.base), disk, stopped.clone()));
        background_tasks.spawn(reports::report(Arc::clone(&node.base), stopped.clone()));
        background_tasks.spawn(scrubbing::run(Arc::clone(&node.scrubber), stopped.clone()));
        background_tasks.spawn(mirroring::run(Arc::clone(node), stopped.clone()));
    } else {
        background_tasks.spawn(crate::current_acls::catch_up(
            Arc::clone(&node.base),
            Arc::clone(&node.has_current_acls),
            stopped.clone(),
        ));
    }
    Ok(())
}

fn bind(config: &ServerConfig) -> Result<Vec<BoundListener>, StartError> {
    let settings = &config.settings;
    let options = SocketOptions {
        send_buffer_bytes: settings.socket_send_buffer_bytes,
        receive_buffer_bytes: settings.socket_receive_buffer_bytes,
        backlog: settings.socket_listen_backlog_size,
    };
    let bound = config.listeners.iter().map(|listener| {
        let (purpose, hosts) = (purpose(config, listener), hosts(&listener.bind));
        BoundListener::bind(&listener.name, purpose, &hosts, listener.port, options).map_err(StartError::from)
    });
    bound.collect()
}

/// Builds the configuration of this node's controller.
fn describe_quorum(
    config: &ServerConfig,
    cluster_id: Option<String>,
    directory_id: Uuid,
    metadata_dir_meta: Option<&MetaProperties>,
    disk: &dyn Disk,
) -> Result<ControllerConfig, StartError> {
    let mut controller =
        ControllerConfig::new(config.node_id, directory_id, cluster_id, config.metadata_log_dir.clone());
    controller.log_dir = config.log_dirs.iter().position(|dir| *dir == config.metadata_log_dir).unwrap_or(0);
    controller.bootstrap_records = crate::bootstrap_records::read(disk, &config.metadata_log_dir)?;
    controller.static_config = (*config.static_config).clone();
    controller.is_controller = config.process_roles.controller;
    if !config.process_roles.broker {
        controller.incarnation_id = None;
    }
    controller.is_listener_optional = config.process_roles.broker;
    controller.registration_timeout = config.quorum.registration_timeout;
    controller.broker_session_timeout = config.quorum.session_timeout;
    controller.trusts_refused_connections = !config.quorum.is_session_timeout_set;
    controller.election_timeout = config.quorum.election_timeout;
    controller.fetch_timeout = config.quorum.fetch_timeout;
    controller.snapshot_bytes = config.quorum.snapshot_bytes;
    controller.snapshot_interval = config.quorum.snapshot_interval;
    quorum::name_controllers(&mut controller, config);
    if config.quorum.voters.is_empty() {
        quorum::describe(&mut controller, config, metadata_dir_meta, disk)?;
    } else {
        controller.endpoints = quorum::configured(config);
    }
    Ok(controller)
}

/// Warns if there are too few brokers for the internal topics. Groups and transactions then wait for ever, and their
/// clients do not report why.
fn warn_of_missing_brokers(config: &ServerConfig, brokers: usize, has_topic: impl Fn(&str) -> bool) {
    if config.is_one_of_several() {
        // The other brokers may still be starting.
        return;
    }
    let settings = &config.settings;
    lifecycle::warn_of_default_replication_factor(settings.default_replication_factor, brokers);
    for (key, factor, topic, what) in [
        ("offsets.topic", settings.offsets_topic_replication_factor, OFFSETS_TOPIC, "consumer groups"),
        (
            "transaction.state.log",
            settings.transaction_state_log_replication_factor,
            TRANSACTIONS_TOPIC,
            "transactions",
        ),
    ] {
        if usize::try_from(factor).is_ok_and(|factor| factor > brokers) && !has_topic(topic) {
            tracing::warn!(
                target: "kafka.server.KafkaServer",
                "{key}.replication.factor={factor} is more than the current number of brokers ({brokers}): {what} are \
                 unavailable until enough brokers have joined. On a single node, set this key to 1 and restart the \
                 broker"
            );
        }
    }
}
