//! The security of the traffic between nodes: how this node connects to other nodes, and which peers its controller
//! admits.

use std::sync::Arc;
use std::time::Duration;

use milena_config::sasl::{CONTROLLER_MECHANISM, INTER_BROKER_MECHANISM, login};
use milena_config::{Advertised, Listener, SecurityProtocol, ServerConfig};
use milena_controller::{Access, ControllerConfig, ListenAddress};
use milena_metadata::MetadataImage;
use milena_metadata::acl::Acl;
use milena_metadata::authorizer::is_dormant;
use milena_net::{ConnectionSetup, Connector, SaslClient};
use milena_protocol::principal::Principal;
use milena_sasl::Opening;
use milena_storage::disk::Disk;
use tokio::sync::mpsc;

use super::registration::host_name;
use super::{StartError, hosts, purpose};
use crate::kept_security;
use crate::sasl::Sasl;
use crate::server::BoundListener;

/// Connections to a controller's listener that may wait until this node serves them.
const WAITING_CLIENTS_MAX: usize = 64;
/// Maximum dormant ACLs that a warning names.
const DORMANT_ACLS_MAX: usize = 20;

/// Reads the stores, the JAAS file and the keys of identity providers.
pub(super) fn load(config: &mut ServerConfig, disk: &dyn Disk) -> Result<Sasl, StartError> {
    kept_security::apply(disk, config)?;
    load_secrets(config)
}

/// As [`load`], without the node's copy of its dynamic configs.
pub(super) fn load_secrets(config: &ServerConfig) -> Result<Sasl, StartError> {
    let sasl = Sasl::load(config)?;
    config.tls.load()?;
    Ok(sasl)
}

pub(super) fn warn_of_own_certificates(config: &ServerConfig) {
    for warning in certificate_warnings(config) {
        tracing::warn!("{warning}");
    }
}

/// Returns a warning for each certificate that a node with the same truststore would reject. Other nodes may have
/// another truststore, so startup continues.
pub(super) fn certificate_warnings(config: &ServerConfig) -> Vec<String> {
    let advertised = |listener: &Listener| match &listener.advertised {
        Advertised::Endpoint(endpoint) => Some(endpoint.host.clone()),
        Advertised::AsReached => None,
    };
    let of_brokers = config.listeners.iter().find(|listener| listener.name == config.inter_broker_listener_name);
    let of_brokers = of_brokers.map(|listener| (&*listener.name, advertised(listener).or_else(|| Some(host_name()))));
    let voter = config.quorum.voters.iter().find(|voter| voter.node_id == config.node_id);
    let host = voter.map(|voter| voter.host.clone()).or_else(|| advertised(config.controller_listeners.first()?));
    let of_controllers = config.listener_of_controllers().map(|(name, _)| (name, host));

    let mut warnings = Vec::new();
    for (name, host) in of_brokers.into_iter().chain(of_controllers) {
        let Some(listener) = config.tls.get(name) else { continue };
        // A broker shows its certificate to controllers only if they ask for one.
        let is_served = config.listeners.iter().chain(&config.controller_listeners).any(|it| it.name == name);
        if (is_served || listener.tls.settings().requires_client_certificate())
            && let Err(error) = listener.tls.configs().and_then(|it| it.check_own_certificate(host.as_deref()))
        {
            warnings.push(format!("Other nodes will reject the certificate of the listener {name}: {error}"));
        }
    }
    warnings
}

/// How this broker connects to other brokers.
pub(super) fn to_brokers(config: &ServerConfig) -> Result<Connector, StartError> {
    match config.listeners.iter().find(|listener| listener.name == config.inter_broker_listener_name) {
        Some(listener) => connector(config, (&listener.name, listener.protocol), INTER_BROKER_MECHANISM),
        None => Ok(Connector::default()),
    }
}

/// How this node connects to controllers.
pub(super) fn to_controllers(config: &ServerConfig) -> Result<Connector, StartError> {
    match config.listener_of_controllers() {
        Some(listener) => connector(config, listener, CONTROLLER_MECHANISM),
        None => Ok(Connector::default()),
    }
}

/// Refuses a broker whose security settings would prevent replication with the other brokers.
pub(super) fn check_reaches_brokers(config: &ServerConfig, sasl: &Sasl) -> Result<(), StartError> {
    let listener = &config.inter_broker_listener_name;
    if sasl.server(listener).is_some() {
        login(config, listener, INTER_BROKER_MECHANISM)?;
    }
    Ok(config.tls.check_trusts_itself(listener)?)
}

/// Warns if a DENY for a group has no effect, or applies to more clients than it names.
pub(super) fn warn_of_groups(config: &ServerConfig, image: &MetadataImage) {
    if image.ignores_group_acls()
        && !config.reads_groups()
        && let Some(acl) = image.acls.iter().find(|acl| acl.denies_group())
    {
        tracing::warn!(
            "The DENY ACLs for groups, such as {:.200}, have no effect, because no broker reads the groups in OAuth \
             tokens. Set sasl.oauthbearer.groups.claim.name on all nodes",
            acl.principal
        );
    }

    if config.ignores_groups() && (config.reads_groups() || image.applies_group_acls()) {
        tracing::warn!(
            "A listener of this node does not read the groups in OAuth tokens, so every DENY for a group applies to its \
             clients. Set sasl.oauthbearer.groups.claim.name for all listeners of all nodes"
        );
    }
}

/// Names the ALLOWs that a higher level of `milena.version` will put in force.
pub(super) fn warn_of_dormant_acls(image: &MetadataImage) {
    let dormant: Vec<_> = image.acls.iter().filter(|acl| is_dormant(acl, &image.features)).collect();
    if dormant.is_empty() {
        return;
    }
    let describe = |Acl { operation, resource_type, resource_name, principal, host, .. }: &Acl| {
        format!("{operation} on {resource_type} {resource_name:.200} for {principal:.200} from {host:.200}")
    };
    let named: Vec<_> = dormant.iter().copied().take(DORMANT_ACLS_MAX).map(describe).collect();
    tracing::warn!(
        "Some ALLOW ACLs have no effect because of the spelling of their address ({} in all): {}. They will apply from \
         milena.version 10. Remove those that you do not want before you raise that level",
        dormant.len(),
        named.join("; ")
    );
}

/// Configures the controller's listeners, and its connections to other controllers. Returns the listeners through which
/// the controller hands over the connections of Kafka clients.
pub(super) fn of_controller(
    controller: &mut ControllerConfig,
    config: &ServerConfig,
    sasl: &Sasl,
) -> Result<Vec<BoundListener>, StartError> {
    if let Some((name, _)) = config.listener_of_controllers() {
        name.clone_into(&mut controller.listener_name);
    }
    controller.connector = to_controllers(config)?;
    let formatted = Arc::new(MetadataImage::from_records(&controller.bootstrap_records, 0, 0));
    let mut bound_listeners = Vec::new();
    for listener @ Listener { name, protocol, bind, port, .. } in &config.controller_listeners {
        let (clients, arriving) = mpsc::channel(WAITING_CLIENTS_MAX);
        let access = Access {
            tls: config.tls.get(name).map(|it| (Arc::clone(&it.tls), Arc::clone(&it.rules))),
            sasl: sasl.server(name).cloned(),
            formatted: Arc::clone(&formatted),
            authorizer: config.authorizer.clone(),
            clients: Some(clients),
        };
        let secured_by = (access.tls.is_some(), access.sasl.is_some());
        assert_eq!(secured_by, (protocol.uses_tls(), protocol.uses_sasl()), "{name} must be served as {protocol}");
        if is_open(&access) && (protocol.uses_tls() || clients_authenticate(config)) {
            tracing::warn!(
                "The listener {name} requires no authentication, so any client can act as a cluster node. Use SASL \
                 or ssl.client.auth=required on this listener"
            );
        }
        let hosts = hosts(bind).into_iter().map(str::to_owned).collect();
        controller.listeners.push(ListenAddress { hosts, port: *port, purpose: purpose(config, listener), access });
        bound_listeners.push(BoundListener::of_controller(name, arriving));
    }
    Ok(bound_listeners)
}

fn is_open(access: &Access) -> bool {
    access.sasl.is_none()
        && access.tls.as_ref().is_none_or(|(tls, _)| !tls.settings().requires_client_certificate())
        && access.authorizer.as_ref().is_none_or(|authorizer| authorizer.is_super_user(&Principal::anonymous()))
}

fn clients_authenticate(config: &ServerConfig) -> bool {
    let needs_certificate =
        |name| config.tls.get(name).is_some_and(|it| it.tls.settings().requires_client_certificate());
    config.listeners.iter().any(|listener| listener.protocol.uses_sasl() || needs_certificate(&listener.name))
}

fn connector(
    config: &ServerConfig,
    (listener, protocol): (&str, SecurityProtocol),
    mechanism_key: &str,
) -> Result<Connector, StartError> {
    let login = match protocol.uses_sasl().then(|| login(config, listener, mechanism_key)).transpose() {
        // The JAAS configuration of a lone node often names only its clients.
        Err(error) if !config.is_one_of_several() => {
            tracing::warn!(
                "If you add more nodes, this node will not be able to log in to their listener {listener}: {error}"
            );
            None
        }
        login => login?,
    };
    let time = |ms: i64| Duration::from_millis(ms.max(1).unsigned_abs());
    Ok(Connector {
        setup: ConnectionSetup::new(
            time(config.settings.socket_connection_setup_timeout_ms),
            time(config.settings.socket_connection_setup_timeout_max_ms),
        ),
        tls: config.tls.get(listener).map(|it| Arc::clone(&it.tls)),
        sasl: login.map(|login| SaslClient {
            login,
            client_id: config.node_id.to_string(),
            opening: Opening::Handshake,
        }),
    })
}
