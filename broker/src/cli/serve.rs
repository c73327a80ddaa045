//! Runs the broker until a signal ends it.

use std::{convert::Infallible, future::pending, io::ErrorKind, process::ExitCode, time::Duration};

use futures_util::future::OptionFuture;
use milena_config::internal_topics::FittedKeys;
use milena_config::{Advertised, Loaded, ServerConfig, Sources, load};
use milena_controller::SharedStatus;
use milena_metadata::scram::ScramMechanism;
use milena_net::ListenerError;
use milena_server::{
    Broker, StartError, descriptors,
    logging::{self, Levels, lifecycle},
};
use milena_storage::validate::provide_decompression_buffers;
use milena_system::memory_of_this_process;
use tokio::time::{sleep, timeout};

use crate::monitoring::{Defaults, Monitoring, Ports};

use super::{
    RunMode, addresses, daemon, fail, health,
    provision::{self, User},
    signals::{Signals, survive_as_jvm},
};

/// How long to wait for startup after a signal. A broker that finishes startup within this time may already serve
/// clients, so it shuts down cleanly.
const ALMOST_STARTED: Duration = Duration::from_millis(200);
/// How often a starting node logs what it waits for.
const STARTUP_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The inputs of startup other than the configuration. Most of them come from the variables of an image.
#[derive(Default)]
pub(super) struct Extras {
    pub(super) warnings: Vec<String>,
    /// See [`ServerConfig::refused_if_new`].
    pub(super) refused_if_new: Vec<String>,
    pub(super) notes: Vec<String>,
    pub(super) scram_users: Vec<(ScramMechanism, User)>,
    pub(super) ports: Defaults,
    pub(super) fitted_keys: FittedKeys,
}

/// Starts, serves, stops. The exit code is that of Kafka's JVM: 143, 130 or 129 after TERM, INT or HUP, 1 on a failure.
pub(super) fn run(sources: &Sources, mode: &RunMode, extras: Extras) -> ExitCode {
    let Loaded { mut config, warnings, notes } = match load(sources) {
        Ok(loaded) => loaded,
        Err(error) => return fail(&error.to_string()),
    };
    milena_net::hosts::apply_options(&config.jvm);
    config.fitted_keys = extras.fitted_keys.clone();
    config.refused_if_new.extend_from_slice(&extras.refused_if_new);
    logging::install(Levels::from_environment(&sources.environment));
    for warning in extras.warnings.iter().chain(&warnings) {
        tracing::warn!(target: "kafka.server.KafkaConfig", "{warning}");
    }
    for note in notes.iter().chain(&extras.notes) {
        tracing::info!(target: "kafka.server.KafkaConfig", "{note}");
    }
    descriptors::raise_limit();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    milena_system::limit_arenas(cores);
    // The last free thread never writes to a disk, so that it can serve requests while a disk hangs.
    let threads = cores + 1;
    provide_decompression_buffers(threads, memory_of_this_process());
    let runtime = match milena_replica::runtime::start(threads) {
        Ok(runtime) => runtime,
        Err(error) => return fail(&format!("cannot start threads: {error}")),
    };
    let served = runtime.block_on(serve(config, mode, &sources.environment, &extras));
    // Only a recovery that a signal has interrupted can still be running. The next startup repeats it.
    runtime.shutdown_background();
    served.unwrap_or_else(|message| fail(&message))
}

async fn serve(
    config: ServerConfig,
    mode: &RunMode,
    variables: &[(String, String)],
    extras: &Extras,
) -> Result<ExitCode, String> {
    let (node_id, roles) = (config.node_id, config.process_roles);
    let signals = survive_as_jvm().and_then(|()| Signals::install());
    let mut signals = signals.map_err(|error| format!("cannot register signal handlers: {error}"))?;
    if matches!(mode, RunMode::Background) {
        signals.outlive_the_terminal();
    }
    end_on_panic();
    lifecycle::registered_signal_handlers();
    lifecycle::starting(node_id, roles);
    let mut monitoring = Monitoring::open(Ports::read(&config, variables, extras.ports)?, &config)?;

    // Recovery blocks its thread, and signals must be handled meanwhile. They end the process at once, since nothing
    // has been acknowledged yet.
    let mut starting = tokio::spawn(Broker::start_with_status(config, monitoring.status()));
    let mut early = None;
    let started = tokio::select! {
        biased;
        started = &mut starting => started,
        never = log_startup(monitoring.status()) => match never {},
        ended = signals.next() => {
            let Ok(started) = timeout(ALMOST_STARTED, &mut starting).await else {
                lifecycle::terminating(node_id, roles, ended.name);
                return Ok(ExitCode::from(ended.exit_code));
            };
            early = Some(ended);
            started
        }
    };
    let broker = started.map_err(|error| error.to_string())?.map_err(explained)?;
    if let Err(reason) = monitoring.watch(broker.node()) {
        broker.shutdown().await;
        return Err(reason);
    }
    let node_id = broker.node().id;
    let ended = async {
        match early {
            Some(ended) => ended,
            None => signals.next().await,
        }
    };
    let (code, failure) = tokio::select! {
        biased;
        never = Box::pin(announce(&broker, &monitoring, mode, variables, extras)) => match never {},
        ended = ended => {
            lifecycle::terminating(node_id, roles, ended.name);
            (ExitCode::from(ended.exit_code), None)
        }
        reason = broker.failed() => (ExitCode::FAILURE, Some(reason)),
    };
    if let Some(reason) = failure {
        tracing::error!(
            target: "kafka.server.BrokerServer",
            "the broker is shutting down because of a fatal error: {reason}. Fix the cause, and restart the broker. \
             For a full or failed disk, see docs/recovery.md"
        );
    }
    monitoring.stopping();
    broker.shutdown().await;
    lifecycle::shut_down(node_id, roles);
    Ok(code)
}

/// Logs the step of a slow startup. The controller itself logs why it finds no leader.
async fn log_startup(status: SharedStatus) -> Infallible {
    loop {
        sleep(STARTUP_LOG_INTERVAL).await;
        if let Some(step) = status.get().startup_step {
            tracing::info!(target: "milena", "The node is still starting: {step}");
        }
    }
}

/// Creates the users and topics that the variables request, reports that the node has started, and then serves health
/// checks.
async fn announce(
    broker: &Broker,
    monitoring: &Monitoring,
    mode: &RunMode,
    variables: &[(String, String)],
    extras: &Extras,
) -> Infallible {
    let node = broker.node();
    let roles = node.config.process_roles;
    for (mechanism, user) in &extras.scram_users {
        provision::create_scram_user(node, *mechanism, user).await;
    }
    monitoring.users_exist();
    let topics = provision::topics(variables).unwrap_or_else(|error| {
        tracing::error!(
            target: "milena",
            "cannot create any topic from KAFKA_CREATE_TOPICS: {error}. Correct the variable"
        );
        Vec::new()
    });
    let waiting = provision::create_topics(node, topics).await;
    let checks = health::listen(variables);
    if roles.broker {
        lifecycle::unfenced(node.id);
    }
    note_addresses_as_reached(&node.config);
    let is_secured = node.config.listeners.first().is_some_and(|it| it.protocol.uses_tls() || it.protocol.uses_sasl());
    let build = lifecycle::Build { commit: env!("MILENA_BUILD"), is_optimised: env!("MILENA_OPT_LEVEL") != "0" };
    lifecycle::started(node.id, roles, broker.addresses(), is_secured, build);
    addresses::log(node, monitoring.console_url());
    health::notify_systemd(variables);
    match mode {
        RunMode::Foreground => {}
        RunMode::Background => daemon::report(""),
        RunMode::Launched(setup) => setup.complete(node).await,
    }
    let health_checks = OptionFuture::from(checks.map(|checks| health::serve(checks, node)));
    tokio::join!(provision::create_topics_later(node, waiting), health_checks);
    pending().await
}

/// Formats the error. If a port is in use, adds advice on how to choose another one.
fn explained(error: StartError) -> String {
    match &error {
        StartError::Listener(ListenerError::Bind { address, source }) if source.kind() == ErrorKind::AddrInUse => {
            let example = "--override listeners=PLAINTEXT://localhost:9192, or run milena dev, which picks free ports";
            let example = if address.port() == 9092 { format!(": for example {example}") } else { String::new() };
            format!("{error}. Stop the other program, or choose another port in listeners{example}")
        }
        _ => error.to_string(),
    }
}

fn note_addresses_as_reached(config: &ServerConfig) {
    let as_reached = config.listeners.iter().filter(|listener| listener.advertised == Advertised::AsReached);
    let names: Vec<&str> = as_reached.map(|listener| listener.name.as_str()).collect();
    // A joined broker advertises the canonical name, as Kafka does.
    if let Some(first) = names.first()
        && !config.joins_kafka()
    {
        tracing::info!(
            target: "kafka.server.KafkaConfig",
            "the listeners {names} have no advertised address, so the broker advertises the local address on which \
             each client's connection arrives. Behind a published container port or a NAT, clients cannot reach that \
             address: set advertised.listeners={first}://<host that clients use>:<port>",
            names = names.join(", "),
        );
    }
}

/// A release build ends at a panic. A test build would otherwise lose only one task, and no test would notice.
fn end_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        std::process::abort();
    }));
}
