//! The metadata quorum as the configuration and `milena storage format` describe it.

use std::collections::BTreeMap;

use milena_adoption::kraft;
use milena_config::{
    Advertised, INITIAL_CONTROLLERS, InitialController, Listener, ServerConfig, Voter, parse_initial_controllers,
};
use milena_controller::{ControllerConfig, Endpoint, Endpoints, NodeId, QuorumBeginning, VoterAddress};
use milena_storage::disk::Disk;
use milena_storage::log_dir::MetaProperties;

use super::StartError;
use super::registration::host_name;

/// Tells the controller where the others are: the voters, or else the bootstrap servers.
pub(super) fn name_controllers(controller: &mut ControllerConfig, config: &ServerConfig) {
    let voter = |voter: &Voter| VoterAddress { node_id: voter.node_id, host: voter.host.clone(), port: voter.port };
    controller.voters = config.quorum.voters.iter().map(voter).collect();
    if controller.voters.is_empty() {
        let bootstrap = config.quorum.bootstrap_servers.iter();
        controller.bootstrap_servers = bootstrap.map(|server| (server.host.clone(), server.port)).collect();
    }
}

/// This controller's endpoint according to `controller.quorum.voters`.
pub(super) fn configured(config: &ServerConfig) -> Endpoints {
    let me = config.quorum.voters.iter().find(|voter| voter.node_id == config.node_id);
    let (Some(listener), Some(me)) = (config.controller_listeners.first(), me) else { return Endpoints::default() };
    Endpoints(vec![Endpoint { name: listener.name.clone(), host: me.host.clone(), port: me.port }])
}

/// Tells the controller how a dynamic quorum (KIP-853) begins. `meta` is that of the metadata log dir.
pub(super) fn describe(
    controller: &mut ControllerConfig,
    config: &ServerConfig,
    meta: Option<&MetaProperties>,
    disk: &dyn Disk,
) -> Result<(), StartError> {
    controller.endpoints = Endpoints(config.controller_listeners.iter().map(|it| endpoint(it, config)).collect());
    controller.joins_by_itself = config.quorum.joins_by_itself;
    let Some(controllers) = meta.and_then(|meta| meta.other.get(INITIAL_CONTROLLERS)) else {
        // Kafka's own tool leaves only this file with --no-initial-controllers.
        let is_formatted_by_kafka = disk.exists(&config.metadata_log_dir.join(kraft::BOOTSTRAP))?;
        let is_own = |port: u16| config.controller_listeners.iter().any(|listener| listener.port == port);
        let servers = &config.quorum.bootstrap_servers;
        if is_formatted_by_kafka && (servers.len() > 1 || servers.iter().any(|server| !is_own(server.port))) {
            controller.beginning = QuorumBeginning::Joining;
        }
        return Ok(());
    };
    controller.beginning = if controllers.is_empty() {
        QuorumBeginning::Joining
    } else {
        let invalid = |reason| StartError::InitialControllers { dir: config.metadata_log_dir.clone(), reason };
        let name = config.controller_listeners.first().map_or("CONTROLLER", |listener| &listener.name);
        let controllers = parse_initial_controllers(controllers).map_err(invalid)?;
        let voters: BTreeMap<_, _> = controllers.into_iter().map(|controller| voter(controller, name)).collect();
        let me = NodeId { id: config.node_id, directory_id: controller.directory_id };
        let is_unadvertised = |listener: &Listener| listener.advertised == Advertised::AsReached;
        if let Some(here) = voters.get(&me).filter(|_| config.controller_listeners.iter().all(is_unadvertised)) {
            controller.endpoints = here.clone();
        }
        QuorumBeginning::With(voters)
    };
    Ok(())
}

fn voter(controller: InitialController, listener: &str) -> (NodeId, Endpoints) {
    let InitialController { node_id, host, port, directory_id } = controller;
    (NodeId { id: node_id, directory_id }, Endpoints(vec![Endpoint { name: listener.to_owned(), host, port }]))
}

/// The endpoint at which other nodes reach a controller listener. A listener without an advertised address uses this
/// machine's name. On a single node, it uses the host in `controller.quorum.bootstrap.servers`, or else `localhost`, as
/// Kafka does.
fn endpoint(listener: &Listener, config: &ServerConfig) -> Endpoint {
    let (host, port) = match &listener.advertised {
        Advertised::Endpoint(endpoint) => (endpoint.host.clone(), endpoint.port),
        Advertised::AsReached if config.is_one_of_several() => (host_name(), 0),
        Advertised::AsReached => {
            let known = config.quorum.bootstrap_servers.iter().find(|server| server.port == listener.port);
            (known.map_or_else(|| "localhost".to_owned(), |server| server.host.clone()), 0)
        }
    };
    Endpoint { name: listener.name.clone(), host, port: if port == 0 { listener.port } else { port } }
}
