//! Where clients reach the brokers and the controllers of the cluster.

use std::net::IpAddr;

use kafka_protocol::messages::BrokerId;
use kafka_protocol::protocol::StrBytes;
use milena_metadata::image::{BrokerRegistration, MetadataImage};
use milena_protocol::LeaderEpoch;
use uuid::Uuid;

use super::context::Context;
use super::wire::text;
use crate::config::{Advertised, readvertised};
use crate::node::Node;

/// A broker as clients of one listener see it.
pub(super) struct Endpoint {
    pub(super) id: BrokerId,
    pub(super) host: StrBytes,
    pub(super) port: i32,
    pub(super) rack: Option<StrBytes>,
}

/// Who leads a partition, and its leader epoch. A client that is sent away goes there at once (KIP-951). The replica here hears of another leader before
/// the metadata that requests see has it.
pub(super) fn current_leader(node: &Node, topic_id: Uuid, partition: i32) -> Option<(i32, LeaderEpoch)> {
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
pub(super) fn endpoint(context: &Context<'_>, broker: &BrokerRegistration) -> Option<Endpoint> {
    let registered = broker.end_point(&context.connection.listener)?;
    let (mut host, mut port) = (text(&registered.host), i32::from(registered.port));
    if let Some(all) = readvertised::all(&context.node.config, &context.node.image(), broker.id)
        && let Some(endpoint) = readvertised::endpoint(all, &context.connection.listener)
    {
        (host, port) = (text(&endpoint.host), i32::from(endpoint.port));
    } else if broker.id == context.node.id && advertises_as_reached(context) {
        host = shown(context.connection.local.ip());
    }
    Some(Endpoint { id: BrokerId(broker.id), host, port, rack: broker.rack.as_deref().map(text) })
}

/// The controllers at the addresses that `controller.quorum.voters` or the metadata log gives them. A lone one is where it says, or where it was reached.
pub(super) fn controllers(context: &Context<'_>) -> Vec<Endpoint> {
    let endpoint = |id, host, port: u16| Endpoint { id: BrokerId(id), host, port: i32::from(port), rack: None };
    if context.node.controller.kraft_version() == 0 {
        return context
            .node
            .config
            .quorum
            .voters
            .iter()
            .map(|voter| endpoint(voter.node_id, text(&voter.host), voter.port))
            .collect();
    }
    let quorum = context.node.controller.quorum();
    let id = context.node.id;
    if quorum.voters.iter().all(|voter| voter.node.id == id) {
        let local = context.connection.local;
        let advertised = context.node.config.controller_listeners.first().map(|listener| &listener.advertised);
        return vec![match advertised {
            Some(Advertised::Endpoint(here)) => endpoint(id, text(&here.host), here.port),
            _ => endpoint(id, shown(local.ip()), local.port()),
        }];
    }
    let known = quorum.voters.iter().filter_map(|voter| Some((voter.node.id, voter.endpoints.0.first()?)));
    known.map(|(id, known)| endpoint(id, text(&known.host), known.port)).collect()
}

/// An address as clients are told it.
fn shown(ip: IpAddr) -> StrBytes {
    if ip.is_loopback() { StrBytes::from_static_str("localhost") } else { text(&ip.to_string()) }
}

fn advertises_as_reached(context: &Context<'_>) -> bool {
    let listener = context.node.config.listeners.iter().find(|listener| listener.name == *context.connection.listener);
    listener.is_some_and(|listener| listener.advertised == Advertised::AsReached)
}

/// The broker to name as the controller: any that is alive, as in Kafka, so that admin requests spread; -1 if none is.
pub(super) fn some_alive_broker(image: &MetadataImage, correlation_id: i32) -> BrokerId {
    let count = image.brokers.alive().count();
    let chosen = image.brokers.alive().nth(correlation_id.unsigned_abs() as usize % count.max(1));
    BrokerId(chosen.map_or(-1, |broker| broker.id))
}
