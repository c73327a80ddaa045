//! Quorums whose members are in the metadata log (KIP-853): named controllers form one, others are added and removed, and a static quorum becomes one.

use std::{
    collections::BTreeMap,
    net::TcpListener,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use kafka_protocol::messages::{UpdateFeaturesRequest, update_features_request::FeatureUpdateKey};
use kafka_protocol::protocol::StrBytes;
use milena_controller::{
    ChangeVoterError, Controller, ControllerConfig, Endpoint, Endpoints, ListenAddress, NodeId, Operation,
    QuorumBeginning, Response, StartError, VoterAddress, VoterChange, VoterRefusalKind, VoterRequest,
};
use milena_metadata::decide::AutoCreateTopics;
use milena_storage::{
    disk::SimDisk,
    env::{Env, InlineThreads, ManualClock},
};
use milena_test_nodes::free_port;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::empty_disk;

const ENOUGH: Duration = Duration::from_mins(1);

/// A controller that can be stopped and started.
struct Node {
    id: i32,
    port: u16,
    directory: u128,
    disk: SimDisk,
    beginning: QuorumBeginning,
    /// The ports that `controller.quorum.bootstrap.servers` names.
    bootstrap: Vec<u16>,
    joins_by_itself: bool,
    is_controller: bool,
    /// `controller.quorum.voters`
    voters: Vec<VoterAddress>,
}

impl Node {
    /// Nodes on free ports, each with an empty disk; all know the first one's address.
    fn new(count: i32) -> Vec<Self> {
        let ports: Vec<u16> = (0..count).map(|_| free_port()).collect();
        let node = |(id, port): (i32, &u16)| Self {
            id,
            port: *port,
            directory: 100 + id as u128,
            disk: empty_disk(),
            beginning: QuorumBeginning::Joining,
            bootstrap: vec![ports[0]],
            joins_by_itself: false,
            is_controller: true,
            voters: Vec::new(),
        };
        (1..).zip(&ports).map(node).collect()
    }

    /// Nodes that are formatted with `--initial-controllers` for all of them.
    fn named(count: i32) -> Vec<Self> {
        let mut nodes = Self::new(count);
        let voters: BTreeMap<_, _> = nodes.iter().map(|node| (node.key(), node.endpoints())).collect();
        for node in &mut nodes {
            node.beginning = QuorumBeginning::With(voters.clone());
        }
        nodes
    }

    /// Nodes whose configuration names them all.
    fn configured(count: i32) -> Vec<Self> {
        let mut nodes = Self::new(count);
        let voter = |node: &Self| VoterAddress { node_id: node.id, host: "127.0.0.1".to_owned(), port: node.port };
        let voters: Vec<VoterAddress> = nodes.iter().map(voter).collect();
        for node in &mut nodes {
            node.voters.clone_from(&voters);
            node.bootstrap.clear();
            node.beginning = QuorumBeginning::Alone;
        }
        nodes
    }

    fn key(&self) -> NodeId {
        NodeId { id: self.id, directory_id: Uuid::from_u128(self.directory) }
    }

    fn endpoints(&self) -> Endpoints {
        let (name, host) = ("CONTROLLER".to_owned(), "127.0.0.1".to_owned());
        Endpoints(vec![Endpoint { name, host, port: self.port }])
    }

    async fn start(&self) -> Controller {
        self.try_to_start().await.unwrap()
    }

    async fn try_to_start(&self) -> Result<Controller, StartError> {
        let cluster_id = Some("cluster".to_owned());
        let mut config = ControllerConfig::new(self.id, self.key().directory_id, cluster_id, PathBuf::from("/data"));
        config.listeners = vec![ListenAddress::open("127.0.0.1", self.port)];
        config.endpoints = self.endpoints();
        if !self.is_controller {
            (config.is_controller, config.listeners, config.endpoints) = Default::default();
        }
        config.beginning = self.beginning.clone();
        config.bootstrap_servers = self.bootstrap.iter().map(|port| ("127.0.0.1".to_owned(), *port)).collect();
        config.joins_by_itself = self.joins_by_itself;
        config.registration_timeout = Duration::from_secs(2);
        config.voters.clone_from(&self.voters);
        let (clock, disk_threads) = (Arc::new(ManualClock::new(1_000_000)), Arc::new(InlineThreads));
        let env = Env { clock, disk_threads, seed: self.id as u64 };
        timeout(ENOUGH, Controller::start(config, Arc::new(self.disk.clone()), env))
            .await
            .expect("it starts or says why not")
    }

    fn request(&self, change: VoterChange) -> VoterRequest {
        VoterRequest { cluster_id: Some("cluster".to_owned()), voter: self.key(), change }
    }

    async fn add(&self, through: &Controller) -> Result<(), ChangeVoterError> {
        through
            .change_voter(
                self.request(VoterChange::Add(self.endpoints())),
                milena_metadata::Sender::Broker,
                Instant::now() + ENOUGH,
            )
            .await
    }

    async fn remove(&self, through: &Controller) -> Result<(), ChangeVoterError> {
        through
            .change_voter(self.request(VoterChange::Remove), milena_metadata::Sender::Broker, Instant::now() + ENOUGH)
            .await
    }
}

async fn stop(controller: Controller) {
    controller.shutdown().await;
}

/// Has the quorum agree on something; the offset tells how far.
async fn decide(controller: &Controller) -> i64 {
    let operation = Operation::AutoCreateTopics(AutoCreateTopics { names: Vec::new(), settings: None });
    let submitted = controller.submit(operation, Instant::now() + ENOUGH).await.unwrap();
    assert_eq!(submitted.response, Response::AutoCreateTopics(Vec::new()));
    submitted.offset
}

async fn wait_for(what: &str, holds: impl AsyncFn() -> bool) {
    let waiting = async {
        while !holds().await {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(ENOUGH, waiting).await.unwrap_or_else(|_| panic!("{what}"));
}

/// The ids of the voters and of the observers, as the leader says.
async fn members(through: &Controller) -> (Vec<i32>, Vec<i32>) {
    let quorum = through.describe_quorum(Instant::now() + ENOUGH).await.unwrap();
    let ids = |replicas: &[milena_controller::QuorumReplica]| replicas.iter().map(|replica| replica.node.id).collect();
    (ids(&quorum.voters), ids(&quorum.observers))
}

fn kind(refused: Result<(), ChangeVoterError>) -> VoterRefusalKind {
    match refused {
        Err(ChangeVoterError::Refused(refusal)) => refusal.kind,
        other => panic!("no refusal: {other:?}"),
    }
}

#[tokio::test]
async fn named_controllers_form_a_quorum_and_a_late_one_gets_its_place() {
    let nodes = Node::named(3);
    let early = join_all([nodes[0].start(), nodes[1].start()]).await;
    decide(&early[0]).await;
    let late = nodes[2].start().await;
    decide(&late).await;
    let quorum = late.describe_quorum(Instant::now() + ENOUGH).await.unwrap();
    let voters: Vec<_> = quorum.voters.iter().map(|voter| (voter.node, voter.endpoints.clone())).collect();
    assert_eq!(voters, nodes.iter().map(|node| (node.key(), node.endpoints())).collect::<Vec<_>>());

    // It votes: one of the first two and the late one are a majority.
    let [first, second] = <[Controller; 2]>::try_from(early).unwrap_or_else(|_| panic!("two"));
    wait_for("the late node has the log", async || late.image() == first.image()).await;
    stop(second).await;
    decide(&first).await;
    stop(first).await;
    stop(late).await;
    let again = join_all(nodes[1..].iter().map(Node::start)).await;
    decide(&again[0]).await;
}

#[tokio::test]
async fn a_voter_formatted_as_before_on_an_empty_disk_gets_the_log_again() {
    let mut nodes = Node::named(3);
    let mut controllers = join_all(nodes.iter().map(Node::start)).await;
    decide(&controllers[0]).await;
    stop(controllers.remove(2)).await;
    decide(&controllers[0]).await;
    nodes[2].disk = empty_disk();
    let wiped = nodes[2].start().await;
    wait_for("it has the log", async || wiped.image() == controllers[0].image()).await;
    stop(controllers.remove(1)).await;
    decide(&wiped).await;
}

#[tokio::test]
async fn observers_are_added_to_the_voters_and_removed_with_restarts_in_between() {
    let mut nodes = Node::new(3);
    nodes[0].beginning = QuorumBeginning::Alone;
    let first = nodes[0].start().await;
    let second = nodes[1].start().await;
    wait_for("2 observes", async || members(&second).await == (vec![1], vec![2])).await;
    assert_eq!(decide(&second).await, decide(&first).await);

    // Through the observer itself, which asks the leader.
    nodes[1].add(&second).await.unwrap();
    assert_eq!(members(&second).await, (vec![1, 2], vec![]));
    assert_eq!(kind(nodes[1].add(&first).await), VoterRefusalKind::DuplicateVoter);
    stop(second).await;
    stop(first).await;

    let both = join_all(nodes[..2].iter().map(Node::start)).await;
    let third = nodes[2].start().await;
    nodes[2].add(&third).await.unwrap();
    assert_eq!(members(&third).await, (vec![1, 2, 3], vec![]));

    // The first one goes, whoever leads, and stays an observer over a restart.
    nodes[0].remove(&both[1]).await.unwrap();
    assert_eq!(members(&third).await, (vec![2, 3], vec![1]));
    assert_eq!(kind(nodes[0].remove(&third).await), VoterRefusalKind::VoterNotFound);
    let [first, second] = <[Controller; 2]>::try_from(both).unwrap_or_else(|_| panic!("two"));
    decide(&first).await;
    stop(first).await;
    // Its address was the only one that the others were given. They know each other from the log.
    stop(second).await;
    stop(third).await;
    let left = join_all(nodes[1..].iter().map(Node::start)).await;
    decide(&left[0]).await;
    nodes[1].remove(&left[0]).await.unwrap();
    assert_eq!(members(&left[0]).await.0, [3]);
    assert_eq!(kind(nodes[2].remove(&left[0]).await), VoterRefusalKind::VoterNotFound, "the last one stays");
    let [_observer, last] = <[Controller; 2]>::try_from(left).unwrap_or_else(|_| panic!("two"));
    decide(&last).await;
    // Another node founded its cluster, and is no stranger.
    stop(last).await;
    nodes[2].bootstrap = nodes.iter().map(|node| node.port).collect();
    decide(&nodes[2].start().await).await;
}

#[tokio::test]
async fn a_controller_that_may_joins_by_itself_also_with_a_new_disk() {
    let mut nodes = Node::new(2);
    nodes[0].beginning = QuorumBeginning::Alone;
    nodes[1].joins_by_itself = true;
    let first = nodes[0].start().await;
    let second = nodes[1].start().await;
    wait_for("2 votes", async || members(&first).await == (vec![1, 2], vec![])).await;
    // Removed, it does not come back before it is started again.
    nodes[1].remove(&first).await.unwrap();
    assert_eq!(members(&first).await, (vec![1], vec![2]));
    stop(second).await;
    nodes[1].disk = empty_disk();
    nodes[1].directory += 100;
    let _replaced = nodes[1].start().await;
    wait_for("2 votes again", async || members(&first).await == (vec![1, 2], vec![])).await;
}

/// A controller read the voters again after it had added itself. If it had been removed meanwhile, it added itself again.
#[tokio::test]
async fn a_controller_that_is_removed_right_after_it_has_joined_stays_removed() {
    let mut nodes = Node::new(2);
    nodes[0].beginning = QuorumBeginning::Alone;
    nodes[1].joins_by_itself = true;
    let first = nodes[0].start().await;
    for _ in 0..20 {
        let removal = async {
            while nodes[1].remove(&first).await.is_err() {
                tokio::task::yield_now().await;
            }
        };
        let (second, removed) = tokio::join!(nodes[1].start(), timeout(ENOUGH, removal));
        removed.expect("2 joins and is removed");
        decide(&second).await;
        assert_eq!(members(&second).await, (vec![1], vec![2]));
        stop(second).await;
    }
}

/// As in Kafka, a change of one voter needs only a majority of the new voters.
#[tokio::test]
async fn the_next_leader_completes_an_interrupted_change_of_the_voters() {
    let nodes = Node::named(3);
    // A leader that has already noticed the silence does not begin the change.
    let rest = loop {
        let all = join_all(nodes.iter().map(Node::start)).await;
        decide(&all[0]).await;
        let leader = nodes.iter().position(|node| all[0].quorum().leader == Some(node.key())).unwrap();
        let (stays, leaves) = ((leader + 1) % 3, (leader + 2) % 3);
        all[stays].shutdown().await;
        assert!(!matches!(timeout(Duration::from_millis(200), nodes[leaves].remove(&all[leader])).await, Ok(Ok(()))));
        all[leaves].shutdown().await;
        all[leader].shutdown().await;
        if !all[leader].has_settled_voters() {
            break [leader, stays];
        }
    };
    let both = join_all(rest.map(|index| nodes[index].start())).await;
    wait_for("two voters are left", async || both[1].has_settled_voters() && members(&both[1]).await.0.len() == 2)
        .await;
}

/// It founded a new cluster when the disk of the only controller had been replaced.
#[tokio::test]
async fn a_node_that_is_to_join_and_is_told_of_nobody_but_itself_says_why_it_waits() {
    let mut nodes = Node::new(1);
    let joining = nodes[0].start().await;
    let reason = timeout(ENOUGH, joining.refused()).await.expect("it says so");
    assert!(reason.contains("lists only this node") && reason.contains("--standalone"), "{reason}");
    stop(joining).await;

    nodes[0].disk = empty_disk();
    nodes[0].beginning = QuorumBeginning::Alone;
    let only = nodes[0].start().await;
    decide(&only).await;
    assert_eq!(members(&only).await, (vec![1], vec![]));
}

/// Its configuration names nobody else, so it started and the others could not reach it.
#[tokio::test]
async fn a_voter_does_not_start_without_the_listener_that_others_need() {
    let mut nodes = Node::new(2);
    nodes[0].beginning = QuorumBeginning::Alone;
    let taken = |port| TcpListener::bind(("127.0.0.1", port)).unwrap();
    let foreign = taken(nodes[0].port);
    let alone = nodes[0].start().await;
    decide(&alone).await;
    stop(alone).await;
    drop(foreign);

    let first = nodes[0].start().await;
    let second = nodes[1].start().await;
    wait_for("2 observes", async || members(&second).await == (vec![1], vec![2])).await;
    stop(second).await;
    stop(first).await;
    let _foreign = taken(nodes[0].port);
    let refused = nodes[0].try_to_start().await.map(drop);
    assert!(matches!(refused, Err(StartError::Listener(_))), "{refused:?}");
}

/// As `kafka-features.sh upgrade --feature kraft.version=1` does; returns the error.
async fn upgrade(through: &Controller, validate_only: bool) -> Option<String> {
    let update = FeatureUpdateKey::default()
        .with_feature(StrBytes::from_static_str("kraft.version"))
        .with_max_version_level(1)
        .with_upgrade_type(1);
    let request = UpdateFeaturesRequest::default().with_feature_updates(vec![update]).with_validate_only(validate_only);
    let operation = Operation::UpdateFeatures { version: 2, request };
    match through.submit(operation, Instant::now() + ENOUGH).await.unwrap().response {
        Response::UpdateFeatures(response) => response.error_message.map(|message| message.to_string()),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_static_quorum_becomes_dynamic_and_stays_so_with_its_old_configuration() {
    let nodes = Node::configured(3);
    let first_two = join_all(nodes[..2].iter().map(Node::start)).await;
    decide(&first_two[0]).await;
    let refused = upgrade(&first_two[0], false).await.expect("3 has not said that it supports that");
    assert!(refused.ends_with("because not all of the voters support it"), "{refused}");
    assert_eq!(kind(nodes[1].remove(&first_two[0]).await), VoterRefusalKind::UnsupportedVersion);

    let third = nodes[2].start().await;
    wait_for("all have told the leader", async || upgrade(&third, true).await.is_none()).await;
    assert_eq!(third.kraft_version(), 0, "it was only asked");
    assert_eq!(upgrade(&third, false).await, None);
    let mut controllers = first_two;
    controllers.push(third);
    wait_for("all know it", async || controllers.iter().all(|controller| controller.kraft_version() == 1)).await;
    let quorum = controllers[0].describe_quorum(Instant::now() + ENOUGH).await.unwrap();
    let voters: Vec<_> = quorum.voters.iter().map(|voter| (voter.node, voter.endpoints.clone())).collect();
    assert_eq!(voters, nodes.iter().map(|node| (node.key(), node.endpoints())).collect::<Vec<_>>());

    // A founder goes and comes back, which no static quorum can do.
    let another_disk = Node { directory: 999, ..Node::configured(1).remove(0) };
    assert_eq!(kind(another_disk.remove(&controllers[1]).await), VoterRefusalKind::VoterNotFound);
    nodes[0].remove(&controllers[1]).await.unwrap();
    assert_eq!(members(&controllers[1]).await, (vec![2, 3], vec![1]));
    nodes[0].add(&controllers[1]).await.unwrap();
    assert_eq!(members(&controllers[1]).await, (vec![1, 2, 3], vec![]));
    nodes[0].remove(&controllers[1]).await.unwrap();

    join_all(controllers.into_iter().map(stop)).await;
    let controllers = join_all(nodes.iter().map(Node::start)).await;
    assert!(controllers.iter().all(|controller| controller.kraft_version() == 1));
    decide(&controllers[0]).await;
    wait_for("1 observes", async || members(&controllers[1]).await == (vec![2, 3], vec![1])).await;
    nodes[0].add(&controllers[0]).await.unwrap();
    assert_eq!(members(&controllers[0]).await, (vec![1, 2, 3], vec![]));
}

/// Nodes that name each other as bootstrap servers and have formed a quorum.
async fn running(nodes: &mut [Node]) -> Vec<Controller> {
    let ports: Vec<u16> = nodes.iter().map(|node| node.port).collect();
    for node in &mut *nodes {
        node.bootstrap.clone_from(&ports);
    }
    let controllers = join_all(nodes.iter().map(Node::start)).await;
    for controller in &controllers {
        decide(controller).await;
    }
    controllers
}

/// The leader looked for it at its old address, so it never got the metadata.
#[tokio::test]
async fn a_removed_controller_becomes_a_broker_and_a_controller_again() {
    let mut nodes = Node::named(3);
    let mut controllers = running(&mut nodes).await;
    nodes[2].remove(&controllers[0]).await.unwrap();
    for is_controller in [false, true] {
        stop(controllers.remove(2)).await;
        nodes[2].is_controller = is_controller;
        controllers.push(nodes[2].start().await);
        // Each new leader writes an entry.
        stop(controllers.remove(0)).await;
        controllers.insert(0, nodes[0].start().await);
        let offset = decide(&controllers[0]).await;
        wait_for("node 3 has the metadata", async || controllers[2].image().offset >= offset).await;
        decide(&controllers[2]).await;
    }
    nodes[2].add(&controllers[0]).await.unwrap();
    assert_eq!(members(&controllers[0]).await, (vec![1, 2, 3], vec![]));
}

/// The metadata log had the old addresses, and only a leader could change them.
#[tokio::test]
async fn controllers_that_have_all_moved_find_each_other_by_the_bootstrap_servers() {
    let mut nodes = Node::named(3);
    let controllers = running(&mut nodes).await;
    let elsewhere = Node::new(3);
    join_all(controllers.into_iter().map(stop)).await;
    nodes.iter_mut().zip(&elsewhere).for_each(|(node, other)| node.port = other.port);

    let controllers = running(&mut nodes).await;
    let has_moved = async || {
        controllers[0].quorum().voters.into_iter().map(|it| it.endpoints).eq(nodes.iter().map(Node::endpoints))
    };
    wait_for("the metadata log has the new addresses", has_moved).await;
}

/// It voted with its empty log for a controller that lacked committed entries.
#[tokio::test]
async fn a_voter_whose_log_was_set_aside_gives_no_vote_before_it_has_the_log() {
    let mut nodes = Node::named(3);
    let mut controllers = running(&mut nodes).await;
    stop(controllers.remove(2)).await;
    // Each new leader writes an entry, which node 3 misses.
    join_all(controllers.into_iter().map(stop)).await;
    let controllers = join_all(nodes[..2].iter().map(Node::start)).await;
    let committed = decide(&controllers[0]).await;
    join_all(controllers.into_iter().map(stop)).await;

    milena_controller::quarantine_metadata(&nodes[1].disk, Path::new("/data")).unwrap();
    nodes[1].beginning = QuorumBeginning::Joining;
    let controllers = join_all(nodes[1..].iter().map(Node::start)).await;
    let led = wait_for("a leader", async || {
        controllers[1].quorum().leader == Some(nodes[2].key()) && controllers[0].image().offset > 0
    });
    assert!(timeout(Duration::from_secs(4), led).await.is_err(), "node 3 leads without what was committed");

    let _first = nodes[0].start().await;
    assert!(decide(&controllers[0]).await > committed);
}

/// Its log still names it as a voter, and the leader has forgotten it for the other disk.
#[tokio::test]
async fn a_removed_voter_joins_again_after_another_disk_has_observed() {
    let mut nodes = Node::named(3);
    let mut controllers = running(&mut nodes).await;
    stop(controllers.remove(2)).await;
    decide(&controllers[0]).await;
    nodes[2].remove(&controllers[0]).await.unwrap();
    let (port, bootstrap) = (nodes[2].port, nodes[2].bootstrap.clone());
    let other_disk = Node { id: 3, directory: 999, port, bootstrap, ..Node::new(1).remove(0) };
    let observer = other_disk.start().await;
    let is_forgotten = async || observer.quorum().observers.iter().map(|it| it.node).eq([other_disk.key()]);
    wait_for("only the other disk observes", is_forgotten).await;
    stop(observer).await;

    nodes[2].joins_by_itself = true;
    let returned = nodes[2].start().await;
    wait_for("3 votes again", async || members(&controllers[0]).await == (vec![1, 2, 3], vec![])).await;
    decide(&returned).await;
}
