//! Where the other controllers listen.
//!
//! A static quorum has the addresses in `controller.quorum.voters`. A dynamic quorum has them in the metadata log,
//! which overrides the configuration. `controller.quorum.bootstrap.servers` has addresses without ids. A node without a
//! log queries them for their ids and for the voters. So does a node without a leader, because all controllers may have
//! moved.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    Peers,
    greeting::ANY_NODE,
    link::Link,
    message::{Request, Response},
};
use crate::{
    config::{ControllerConfig, VoterAddress},
    endpoints::{Endpoint, Endpoints},
    membership::voters::{DYNAMIC, STATIC},
    node::NodeId,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Addresses of controllers by `node.id`.
#[derive(Debug)]
pub(super) struct Addresses {
    configured: BTreeMap<i32, VoterAddress>,
    /// Whether the quorum that the configuration names has become dynamic.
    are_outdated: AtomicBool,
    /// `controller.quorum.bootstrap.servers`
    bootstrap: Vec<(String, u16)>,
    /// The listener whose protocol this node speaks to others.
    listener_name: String,
    found: Mutex<BTreeMap<i32, VoterAddress>>,
    /// The bootstrap address at which each controller last responded.
    via_bootstrap: Mutex<BTreeMap<i32, VoterAddress>>,
    /// The addresses from the last [`Controller::announce`](crate::Controller::announce).
    announced: Mutex<Vec<VoterAddress>>,
    changed: Notify,
}

impl Addresses {
    pub(super) fn new(config: &ControllerConfig) -> Self {
        let addresses = Self {
            configured: config.voters.iter().map(|voter| (voter.node_id, voter.clone())).collect(),
            are_outdated: AtomicBool::new(false),
            bootstrap: config.bootstrap_servers.clone(),
            listener_name: config.listener_name.clone(),
            found: Mutex::default(),
            via_bootstrap: Mutex::default(),
            announced: Mutex::default(),
            changed: Notify::new(),
        };
        addresses.learn(config.beginning.voters().map(|(node, endpoints)| (node.id, endpoints)));
        addresses
    }

    pub(super) fn of(&self, node_id: i32) -> Option<VoterAddress> {
        let configured = self.configured.get(&node_id).cloned();
        let announced = self.announced.lock().iter().find(|address| address.node_id == node_id).cloned();
        let found = announced.or_else(|| self.found.lock().get(&node_id).cloned());
        if self.are_configured() { configured.or(found) } else { found.or(configured) }
    }

    pub(super) fn is_configured(&self, node_id: i32) -> bool {
        self.are_configured() && self.configured.contains_key(&node_id)
    }

    /// Whether `controller.quorum.voters` names the quorum.
    pub(super) fn are_configured(&self) -> bool {
        !self.configured.is_empty() && !self.are_outdated.load(Ordering::Acquire)
    }

    pub(super) fn ids(&self) -> Vec<i32> {
        if self.are_configured() {
            self.configured.keys().copied().collect()
        } else {
            self.found.lock().keys().copied().collect()
        }
    }

    /// Records the endpoints that the quorum has for its members.
    pub(super) fn learn<'a>(&self, members: impl Iterator<Item = (i32, &'a Endpoints)>) {
        let mut found = self.found.lock();
        for (node_id, endpoints) in members {
            let named = endpoints.0.iter().find(|endpoint| endpoint.name == self.listener_name);
            if let Some(first) = named.or(endpoints.0.first()) {
                // Other nodes cannot reach a controller at its loopback address, so a known address is kept.
                if is_loopback(&first.host) && found.get(&node_id).is_some_and(|known| !is_loopback(&known.host)) {
                    continue;
                }
                found.insert(node_id, VoterAddress { node_id, host: first.host.clone(), port: first.port });
            }
        }
        drop(found);
        self.changed.notify_waiters();
    }

    fn announce(&self, controllers: Vec<VoterAddress>) {
        let before = std::mem::replace(&mut *self.announced.lock(), controllers.clone());
        let news = controllers.into_iter().filter(|address| !before.contains(address));
        self.found.lock().extend(news.map(|address| (address.node_id, address)));
        self.changed.notify_waiters();
    }

    /// Waits until the addresses may have changed. The future sees only the changes after its creation.
    pub(super) fn changed(&self) -> impl Future<Output = ()> {
        self.changed.notified()
    }
}

impl Peers {
    /// Where a node may listen for other nodes, the likeliest address first. Empty for a node that is only a broker.
    pub(crate) fn addresses_of(&self, node_id: i32) -> Vec<VoterAddress> {
        if self.profiles.of(node_id).is_some_and(|profile| !profile.is_controller) {
            return Vec::new();
        }
        let via_bootstrap = self.addresses.via_bootstrap.lock().get(&node_id).cloned();
        let mut addresses: Vec<VoterAddress> = self.addresses.of(node_id).into_iter().chain(via_bootstrap).collect();
        addresses.dedup();
        addresses
    }

    /// Waits until the addresses may have changed. The future sees only the changes after its creation.
    pub(crate) fn addresses_changed(&self) -> impl Future<Output = ()> {
        self.addresses.changed()
    }

    /// Whether the configuration names several controllers.
    pub(crate) fn are_several_named(&self) -> bool {
        self.addresses.configured.len().max(self.addresses.bootstrap.len()) > 1
    }

    /// `kraft.version`: 1 if the metadata log names the voters.
    pub(crate) fn kraft_version(&self) -> i16 {
        if self.is_static() { STATIC } else { DYNAMIC }
    }

    /// From now on the metadata log names the voters, and not the configuration.
    pub(crate) fn use_voters_from_log(&self) {
        self.addresses.are_outdated.store(true, Ordering::Release);
    }

    pub(crate) fn announce(&self, controllers: Vec<VoterAddress>) {
        self.addresses.announce(controllers);
    }

    /// A controller with its address, for a log.
    pub(crate) fn name(&self, node_id: i32) -> String {
        self.addresses.of(node_id).map_or_else(|| node_id.to_string(), |address| address.to_string())
    }
}

/// The result of querying `controller.quorum.bootstrap.servers`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Found {
    /// Other controllers have responded, or no node has yet.
    Others,
    /// The setting names only this node.
    OnlyMyself,
}

/// Asks the nodes at `controller.quorum.bootstrap.servers` for the controllers of a dynamic quorum.
pub(crate) async fn find(peers: &Arc<Peers>) -> Found {
    if peers.addresses.are_configured() {
        return Found::Others;
    }
    let queries = peers.addresses.bootstrap.iter().map(|(host, port)| query(peers, host, *port));
    let nodes = join_all(queries).await;
    if nodes == [Some(peers.me)] { Found::OnlyMyself } else { Found::Others }
}

/// Whether `node` responds at the endpoint.
pub(crate) async fn responds_at(peers: &Arc<Peers>, node: NodeId, endpoint: &Endpoint) -> bool {
    let link = Link::greet(peers, &endpoint.host, endpoint.port, node.id).await;
    link.is_ok_and(|link| link.welcome.node == node)
}

/// The only address in `controller.quorum.bootstrap.servers`, if another controller of any cluster responds there. A
/// node that lists several addresses was formatted to start alone.
pub(crate) async fn other_controller(peers: &Arc<Peers>) -> Option<String> {
    let [(host, port)] = &peers.addresses.bootstrap[..] else { return None };
    Link::is_another(peers, host, *port).await.then(|| format!("{host}:{port}"))
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Records which node responds at an address, and the voters that it knows.
async fn query(peers: &Arc<Peers>, host: &str, port: u16) -> Option<NodeId> {
    let mut link = Link::greet(peers, host, port, ANY_NODE).await.ok()?;
    let node = link.welcome.node;
    if node == peers.me {
        return Some(node);
    }
    let address = VoterAddress { node_id: node.id, host: host.to_owned(), port };
    peers.addresses.via_bootstrap.lock().insert(node.id, address.clone());
    {
        let mut found = peers.addresses.found.lock();
        let known = found.entry(node.id).or_insert_with(|| address.clone());
        if is_loopback(&known.host) {
            *known = address;
        }
    }
    peers.addresses.changed.notify_waiters();
    if let Ok(Response::Quorum(quorum)) = link.call(&Request::DescribeQuorum, REQUEST_TIMEOUT).await {
        peers.addresses.learn(quorum.voters.iter().map(|voter| (voter.node.id, &voter.endpoints)));
    }
    Some(node)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_static_quorum_is_where_the_configuration_says() {
        let mut config = ControllerConfig::new(1, Uuid::from_u128(1), None, "/data");
        let voter = |node_id, port| VoterAddress { node_id, host: "a".to_owned(), port };
        config.voters = vec![voter(1, 1), voter(2, 2)];
        let addresses = Addresses::new(&config);
        let elsewhere: Endpoints = "CONTROLLER://b:9".parse().unwrap();
        addresses.learn([(2, &elsewhere), (3, &elsewhere)].into_iter());
        assert_eq!(addresses.ids(), [1, 2]);
        assert_eq!(addresses.of(2), Some(voter(2, 2)));
    }

    #[test]
    fn the_log_of_a_quorum_that_became_dynamic_is_right_and_the_configuration_fills_gaps() {
        let mut config = ControllerConfig::new(1, Uuid::from_u128(1), None, "/data");
        let voter = |node_id, port| VoterAddress { node_id, host: "a".to_owned(), port };
        config.voters = vec![voter(1, 1), voter(2, 2)];
        let addresses = Addresses::new(&config);
        addresses.learn([(2, &"CONTROLLER://a:9".parse().unwrap())].into_iter());
        addresses.are_outdated.store(true, Ordering::Release);
        assert!(!addresses.are_configured() && !addresses.is_configured(2));
        assert_eq!((addresses.of(1), addresses.of(2)), (Some(voter(1, 1)), Some(voter(2, 9))));
    }

    #[test]
    fn members_of_a_dynamic_quorum_move() {
        let addresses = Addresses::new(&ControllerConfig::new(1, Uuid::from_u128(1), None, "/data"));
        assert_eq!(addresses.of(2), None);
        for port in [1, 2] {
            let endpoints: Endpoints = format!("CONTROLLER://b:{port}").parse().unwrap();
            addresses.learn([(2, &endpoints), (3, &Endpoints::default())].into_iter());
            assert_eq!(addresses.of(2).unwrap().port, port);
        }
        assert_eq!(addresses.ids(), [2]);
    }

    /// A node that was formatted alone calls itself localhost. Others connected to themselves for ever.
    #[test]
    fn localhost_replaces_no_address_that_others_can_reach() {
        let addresses = Addresses::new(&ControllerConfig::new(1, Uuid::from_u128(1), None, "/data"));
        for (told, host) in [("localhost", "localhost"), ("b", "b"), ("localhost", "b"), ("127.0.0.1", "b"), ("c", "c")]
        {
            let endpoints: Endpoints = format!("CONTROLLER://{told}:1").parse().unwrap();
            addresses.learn([(2, &endpoints)].into_iter());
            assert_eq!(addresses.of(2).unwrap().host, host);
        }
    }
}
