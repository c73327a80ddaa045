//! The addresses at which clients reach the brokers and the controllers.

use std::net::IpAddr;

use kafka_protocol::messages::BrokerId;
use kafka_protocol::protocol::StrBytes;
use milena_config::{Advertised, readvertised};
use milena_controller::{QuorumReplica, QuorumStatus};
use milena_metadata::image::{BrokerRegistration, MetadataImage};
use milena_protocol::LeaderEpoch;
use uuid::Uuid;

use super::wire::text;
use crate::handlers::context::Context;
use crate::node::Node;

/// A broker as clients of one listener see it.
pub(crate) struct Endpoint {
    pub(crate) id: BrokerId,
    pub(crate) host: StrBytes,
    pub(crate) port: i32,
    pub(crate) rack: Option<StrBytes>,
}

/// The leader and the leader epoch of a partition, so that a rejected client can go to the leader at once (KIP-951).
/// The local replica is checked first, because it learns of a new leader before the published metadata image has it.
pub(crate) fn current_leader(node: &Node, topic_id: Uuid, partition: i32) -> Option<(i32, LeaderEpoch)> {
    let known_here = node.replicas.get(topic_id, partition).ok().and_then(|partition| {
        let published = partition.published();
        Some((published.leader(node.id)?, published.leader_epoch))
    });
    known_here.or_else(|| {
        let image = node.image();
        let registration = image.topics.partition_by_id(topic_id, partition)?;
        Some((registration.leader, registration.leader_epoch))
    })
}

/// Host and port of a broker for clients of this request's listener; `None` if the broker has no such listener.
pub(crate) fn endpoint(context: &Context<'_>, broker: &BrokerRegistration) -> Option<Endpoint> {
    let is_as_reached = broker.id == context.node.id && advertises_as_reached(context);
    let reached = is_as_reached.then(|| context.connection.local.ip());
    advertised(context.node, &context.connection.listener, broker, reached)
}

/// As [`endpoint`], without a request. `reached` replaces the registered host. A dynamic `advertised.listeners`
/// overrides both.
pub(crate) fn advertised(
    node: &Node,
    listener: &str,
    broker: &BrokerRegistration,
    reached: Option<IpAddr>,
) -> Option<Endpoint> {
    let (registered, image) = (broker.end_point(listener)?, node.image());
    let dynamic =
        readvertised::all(&node.config, &image, broker.id).and_then(|all| readvertised::endpoint(all, listener));
    let (host, port) = match dynamic {
        Some(endpoint) => (text(&endpoint.host), endpoint.port),
        None => (reached.map_or_else(|| text(&registered.host), shown), registered.port),
    };
    Some(Endpoint { id: BrokerId(broker.id), host, port: i32::from(port), rack: broker.rack.as_deref().map(text) })
}

/// The controllers: the voters, and the observers with that role that this node has talked to. The leader knows all.
pub(crate) fn controllers(context: &Context<'_>) -> Vec<Endpoint> {
    let quorum = context.node.controller.quorum();
    let mut all = voters(context, &quorum);
    for observer in quorum.observers.iter().filter_map(|observer| endpoint_of_controller(context, observer)) {
        if all.iter().all(|known| known.id != observer.id) {
            all.push(observer);
        }
    }
    all
}

/// The voters, with their addresses from `controller.quorum.voters` or the metadata log. If this node is the only voter
/// of a dynamic quorum, it has its advertised address, or else the address to which the client connected.
fn voters(context: &Context<'_>, quorum: &QuorumStatus) -> Vec<Endpoint> {
    if context.node.controller.kraft_version() == 0 {
        let voters = context.node.config.quorum.voters.iter();
        return voters.map(|voter| without_rack(voter.node_id, text(&voter.host), voter.port)).collect();
    }
    let id = context.node.id;
    // A new controller knows no voters yet, and returns an empty list. Java's admin client then retries. After a list
    // without the active controller it would wait for `metadata.max.age.ms`.
    if !quorum.voters.is_empty() && quorum.voters.iter().all(|voter| voter.node.id == id) {
        let local = context.connection.local;
        let advertised = context.node.config.controller_listeners.first().map(|listener| &listener.advertised);
        return vec![match advertised {
            Some(Advertised::Endpoint(here)) => without_rack(id, text(&here.host), here.port),
            _ => without_rack(id, shown(local.ip()), local.port()),
        }];
    }
    quorum.voters.iter().filter_map(|voter| endpoint_of_controller(context, voter)).collect()
}

/// The controller's listener with the same name as this request's listener, or else its first listener.
fn endpoint_of_controller(context: &Context<'_>, member: &QuorumReplica) -> Option<Endpoint> {
    let listeners = &member.endpoints.0;
    let listener = listeners.iter().find(|it| *it.name == *context.connection.listener).or(listeners.first())?;
    Some(without_rack(member.node.id, text(&listener.host), listener.port))
}

fn without_rack(id: i32, host: StrBytes, port: u16) -> Endpoint {
    Endpoint { id: BrokerId(id), host, port: i32::from(port), rack: None }
}

/// Formats an IP address as a host for clients.
fn shown(ip: IpAddr) -> StrBytes {
    if ip.is_loopback() { StrBytes::from_static_str("localhost") } else { text(&ip.to_string()) }
}

fn advertises_as_reached(context: &Context<'_>) -> bool {
    let listener = context.node.config.listeners.iter().find(|listener| listener.name == *context.connection.listener);
    listener.is_some_and(|listener| listener.advertised == Advertised::AsReached)
}

/// The broker to name as the controller: any that is alive, as in Kafka, so that admin requests spread; -1 if none is.
pub(crate) fn some_alive_broker(image: &MetadataImage, correlation_id: i32) -> BrokerId {
    let count = image.brokers.alive().count();
    let chosen = image.brokers.alive().nth(correlation_id.unsigned_abs() as usize % count.max(1));
    BrokerId(chosen.map_or(-1, |broker| broker.id))
}
