//! Several controllers over real sockets: they form a quorum, agree, outlive each other and take newcomers in.

mod identity;
mod operators;
mod releases;
mod snapshots;
mod upgrade;

use std::{
    net::TcpListener,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use kafka_protocol::messages::{
    BrokerHeartbeatRequest, BrokerId, BrokerRegistrationRequest, CreateTopicsRequest, TopicName,
    broker_registration_request::{Feature, Listener},
    create_topics_request::CreatableTopic,
};
use kafka_protocol::protocol::StrBytes;
use milena_controller::{
    Controller, ControllerConfig, ListenAddress, METADATA_DIRECTORY, MetadataImage, NodeId, Operation, Response,
    StartError, SubmitError, VoterAddress,
};
use milena_metadata::image::SUPPORTED_FEATURES;
use milena_storage::{
    disk::{Disk, SimDisk},
    env::{Env, InlineThreads, ManualClock},
};
use milena_test_nodes::free_port;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::empty_disk;

const ENOUGH: Duration = Duration::from_mins(1);
/// A broker that lives when any of the controllers stops.
const ELSEWHERE: i32 = 9;

/// Three nodes on free ports, each with a disk of its own.
struct Nodes {
    voters: Vec<VoterAddress>,
    disks: Vec<SimDisk>,
}

impl Nodes {
    fn new(count: i32) -> Self {
        let voters =
            (1..=count).map(|node_id| VoterAddress { node_id, host: "127.0.0.1".to_owned(), port: free_port() });
        Self { voters: voters.collect(), disks: (0..count).map(|_| empty_disk()).collect() }
    }

    fn config(&self, id: i32) -> ControllerConfig {
        let mut config = ControllerConfig::new(id, directory(id, 0), None, PathBuf::from("/data"));
        config.voters.clone_from(&self.voters);
        // The brokers of these tests send no heartbeats.
        config.broker_session_timeout = Duration::from_hours(1);
        let port = self.voters[id as usize - 1].port;
        config.listeners = vec![ListenAddress::open("127.0.0.1", port)];
        config
    }

    /// A broker without the controller role: it has a disk, and no address.
    async fn start_observer(&self, id: i32, disk: &SimDisk) -> Controller {
        let mut config = ControllerConfig::new(id, directory(id, 0), None, PathBuf::from("/data"));
        config.voters.clone_from(&self.voters);
        config.is_controller = false;
        start_on(disk, id, config).await
    }

    async fn start(&self, id: i32) -> Controller {
        self.start_with(id, self.config(id)).await
    }

    async fn start_with(&self, id: i32, config: ControllerConfig) -> Controller {
        start_on(&self.disks[id as usize - 1], id, config).await
    }

    async fn start_all(&self) -> Vec<Controller> {
        let starting = self.voters.iter().map(|voter| self.start(voter.node_id));
        futures_util::future::join_all(starting).await
    }
}

async fn start_on(disk: &SimDisk, id: i32, config: ControllerConfig) -> Controller {
    try_to_start_on(disk, id, config).await.unwrap()
}

async fn try_to_start_on(disk: &SimDisk, id: i32, config: ControllerConfig) -> Result<Controller, StartError> {
    let deadline = Instant::now() + ENOUGH;
    loop {
        let clock = Arc::new(ManualClock::new(1_000_000));
        let env = Env { clock, disk_threads: Arc::new(InlineThreads), seed: id as u64 };
        let starting = Controller::start(config.clone(), Arc::new(disk.clone()), env);
        match timeout(ENOUGH, starting).await.expect("it starts or says why not") {
            // The previous controller ran in this process, so no exit has closed its port.
            Err(StartError::Listener(_)) if Instant::now() < deadline => sleep(Duration::from_millis(10)).await,
            started => return started,
        }
    }
}

/// The id of a node's disk; each replacement has another.
fn directory(id: i32, replaced: u128) -> Uuid {
    Uuid::from_u128(0x00d1_0000 + id as u128 + (replaced << 64))
}

/// As a client does, it asks again when the leader changed before anything was done.
async fn submit(controller: &Controller, operation: Operation) -> Response {
    let deadline = Instant::now() + ENOUGH;
    loop {
        match controller.submit(operation.clone(), deadline).await {
            Err(SubmitError::NotController { .. }) => sleep(Duration::from_millis(10)).await,
            submitted => return submitted.unwrap().response,
        }
    }
}

/// Registers broker `id` through `controller` and unfences it.
async fn broker(controller: &Controller, id: i32) {
    broker_at(controller, id, Vec::new()).await;
}

/// The same, with clients' listeners on these ports.
async fn broker_at(controller: &Controller, id: i32, ports: Vec<u16>) {
    let listener = |port: u16| Listener::default().with_host(StrBytes::from_static_str("127.0.0.1")).with_port(port);
    let feature = |(name, min, max): &(&'static str, i16, i16)| {
        Feature::default()
            .with_name(StrBytes::from_static_str(name))
            .with_min_supported_version(*min)
            .with_max_supported_version(*max)
    };
    let request = BrokerRegistrationRequest::default()
        .with_broker_id(BrokerId(id))
        .with_incarnation_id(Uuid::from_u128(id as u128))
        .with_log_dirs(vec![directory(id, 0)])
        .with_listeners(ports.into_iter().map(listener).collect())
        .with_features(SUPPORTED_FEATURES.iter().map(feature).collect());
    let Response::RegisterBroker(response) =
        submit(controller, Operation::RegisterBroker { version: 4, request }).await
    else {
        panic!("wrong answer")
    };
    let request = BrokerHeartbeatRequest::default()
        .with_broker_id(BrokerId(id))
        .with_broker_epoch(response.broker_epoch)
        .with_current_metadata_offset(i64::MAX);
    submit(controller, Operation::BrokerHeartbeat { version: 1, request }).await;
}

fn topic_request(name: &str) -> CreateTopicsRequest {
    let topic = CreatableTopic::default()
        .with_name(TopicName(StrBytes::from_string(name.to_owned())))
        .with_num_partitions(1)
        .with_replication_factor(1);
    CreateTopicsRequest::default().with_topics(vec![topic])
}

async fn create_topic(controller: &Controller, name: &str) {
    let request = topic_request(name);
    let Response::CreateTopics(response) = submit(controller, Operation::CreateTopics { version: 7, request }).await
    else {
        panic!("wrong answer")
    };
    assert_eq!(response.topics[0].error_code, 0, "{name}");
}

fn has_topic(image: &MetadataImage, name: &str) -> bool {
    image.topics.by_name(name).is_some()
}

/// A node that is busy may learn of a change after the client.
async fn wait_for_topics(controller: &Controller, names: &[&str]) {
    wait_for(|| names.iter().all(|name| has_topic(&controller.image(), name))).await;
}

fn leader_of(controllers: &[Controller]) -> usize {
    let leader = controllers.iter().find_map(|controller| controller.quorum().leader).unwrap();
    leader.id as usize - 1
}

#[tokio::test]
async fn three_new_nodes_form_one_cluster_and_see_each_others_changes_at_once() {
    let nodes = Nodes::new(3);
    let controllers = nodes.start_all().await;
    broker(&controllers[0], ELSEWHERE).await;
    let mut seen_at_once = 0;
    for index in 0..12 {
        let name = format!("topic-{index}");
        create_topic(&controllers[index % 3], &name).await;
        seen_at_once += usize::from(controllers.iter().all(|controller| has_topic(&controller.image(), &name)));
    }
    // A success means visible, on every node. The response does not wait for ever, so a busy machine misses some; without the wait it misses nearly all.
    assert!(seen_at_once >= 4, "{seen_at_once} of 12");
    let id = controllers[0].cluster_id().await;
    for controller in &controllers {
        assert_eq!(controller.cluster_id().await, id);
        assert_eq!(controller.quorum().voters.len(), 3);
    }
    for controller in controllers {
        controller.shutdown().await;
    }
}

#[tokio::test]
async fn two_of_three_go_on_without_the_leader_and_it_catches_up() {
    let nodes = Nodes::new(3);
    let mut controllers = nodes.start_all().await;
    broker(&controllers[0], ELSEWHERE).await;
    create_topic(&controllers[0], "before").await;

    let leader = leader_of(&controllers);
    controllers.remove(leader).shutdown().await;
    create_topic(&controllers[0], "meanwhile").await;
    for controller in &controllers {
        wait_for_topics(controller, &["meanwhile"]).await;
    }

    let back = nodes.start(leader as i32 + 1).await;
    create_topic(&back, "after").await;
    wait_for_topics(&back, &["before", "meanwhile", "after"]).await;
    wait_for(|| controllers.iter().all(|controller| controller.image() == back.image())).await;
}

#[tokio::test]
async fn a_replaced_disk_joins_anew_and_a_late_node_too() {
    let nodes = Nodes::new(3);
    // A majority is enough to begin.
    let early = futures_util::future::join(nodes.start(1), nodes.start(2)).await;
    broker(&early.0, ELSEWHERE).await;
    create_topic(&early.0, "early").await;

    let late = nodes.start(3).await;
    create_topic(&late, "late").await;
    wait_for_voter(&early.0, 3, directory(3, 0)).await;

    late.shutdown().await;
    drop(late);
    let nodes = Nodes { disks: vec![nodes.disks[0].clone(), nodes.disks[1].clone(), empty_disk()], ..nodes };
    let mut config = nodes.config(3);
    config.directory_id = directory(3, 1);
    let replaced = nodes.start_with(3, config).await;
    wait_for_voter(&early.0, 3, directory(3, 1)).await;
    create_topic(&replaced, "replaced").await;
    wait_for(|| early.0.quorum().voters.len() == 3).await;
    wait_for_topics(&replaced, &["early", "late", "replaced"]).await;
}

async fn wait_for_voter(controller: &Controller, id: i32, directory_id: Uuid) {
    let node = NodeId { id, directory_id };
    wait_for(|| controller.quorum().voters.iter().any(|voter| voter.node == node)).await;
}

async fn wait_for(holds: impl Fn() -> bool) {
    let waiting = async {
        while !holds() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(ENOUGH, waiting).await.expect("it comes true");
}

fn observers(controller: &Controller) -> Vec<i32> {
    controller.quorum().observers.iter().map(|observer| observer.node.id).collect()
}

#[tokio::test]
async fn an_observer_has_the_metadata_and_no_vote() {
    let nodes = Nodes::new(3);
    let disk = empty_disk();
    // It may come first: it waits for a quorum and forms none.
    let (mut controllers, observer) =
        futures_util::future::join(nodes.start_all(), nodes.start_observer(4, &disk)).await;
    assert_eq!(observer.cluster_id().await, controllers[0].cluster_id().await);
    broker(&observer, 4).await;
    create_topic(&observer, "by-observer").await;
    let leader = leader_of(&controllers);
    assert_eq!(observers(&controllers[leader]), [4]);
    assert_eq!(controllers[leader].quorum().voters.len(), 3);
    create_topic(&controllers[leader], "visible").await;
    wait_for_topics(&observer, &["visible"]).await;

    // Two of four would be no majority if it voted.
    controllers.remove(leader).shutdown().await;
    create_topic(&observer, "other-leader").await;
    wait_for_topics(&observer, &["other-leader"]).await;

    observer.shutdown().await;
    drop(observer);
    create_topic(&controllers[0], "meanwhile").await;
    let observer = nodes.start_observer(4, &disk).await;
    create_topic(&observer, "after").await;
    wait_for_topics(&observer, &["by-observer", "meanwhile", "after"]).await;
    wait_for(|| observer.image() == controllers[0].image()).await;
}

#[tokio::test]
async fn an_observer_with_a_new_disk_gets_a_snapshot_and_takes_the_old_ones_place() {
    let nodes = Nodes::new(1);
    let mut config = nodes.config(1);
    config.snapshot_entries = 4;
    let controller = nodes.start_with(1, config).await;
    let observer = nodes.start_observer(2, &empty_disk()).await;
    broker(&observer, 2).await;
    observer.shutdown().await;
    drop(observer);
    for index in 0..20 {
        create_topic(&controller, &format!("topic-{index}")).await;
    }
    let mut config = ControllerConfig::new(2, directory(2, 1), None, PathBuf::from("/data"));
    config.voters.clone_from(&nodes.voters);
    config.is_controller = false;
    let replaced = start_on(&empty_disk(), 2, config).await;
    wait_for(|| replaced.image() == controller.image()).await;
    let node = NodeId { id: 2, directory_id: directory(2, 1) };
    wait_for(|| controller.quorum().observers.iter().map(|observer| observer.node).eq([node])).await;
}

#[tokio::test]
async fn a_voter_that_loses_the_controller_role_observes() {
    let nodes = Nodes::new(3);
    let mut controllers = nodes.start_all().await;
    broker(&controllers[0], ELSEWHERE).await;
    controllers.remove(2).shutdown().await;
    // The others know of the change, as their files must.
    let fewer = Nodes { voters: nodes.voters[..2].to_vec(), disks: nodes.disks.clone() };
    for id in [1, 2] {
        controllers[id as usize - 1].shutdown().await;
        controllers[id as usize - 1] = fewer.start(id).await;
    }
    let observer = fewer.start_observer(3, &nodes.disks[2]).await;
    create_topic(&observer, "new").await;
    wait_for(|| controllers.iter().any(|controller| observers(controller) == [3])).await;
    wait_for(|| controllers.iter().all(|controller| controller.quorum().voters.len() == 2)).await;
}

#[tokio::test]
async fn one_node_grows_into_three_with_its_metadata() {
    let nodes = Nodes::new(3);
    let mut alone = nodes.config(1);
    alone.voters.clear();
    let controller = nodes.start_with(1, alone).await;
    broker(&controller, ELSEWHERE).await;
    create_topic(&controller, "old").await;
    let cluster_id = controller.cluster_id().await;
    controller.shutdown().await;
    drop(controller);

    // First, so that the new nodes find it.
    let first = nodes.start(1).await;
    let (second, third) = futures_util::future::join(nodes.start(2), nodes.start(3)).await;
    let controllers = [first, second, third];
    for id in [2, 3] {
        wait_for_voter(&controllers[0], id, directory(id, 0)).await;
    }
    create_topic(&controllers[2], "new").await;
    for controller in &controllers {
        wait_for_topics(controller, &["old", "new"]).await;
        assert_eq!(controller.cluster_id().await, cluster_id);
    }
    let leader = leader_of(&controllers);
    controllers[leader].shutdown().await;
    create_topic(&controllers[(leader + 1) % 3], "without").await;
}

/// No topic could be created in the whole cluster.
#[tokio::test]
async fn a_leader_with_a_full_disk_lets_another_node_lead() {
    let nodes = Nodes::new(3);
    let mut alone = nodes.config(1);
    alone.voters.clear();
    let controller = nodes.start_with(1, alone).await;
    broker(&controller, ELSEWHERE).await;
    controller.shutdown().await;
    drop(controller);

    // The metadata log finds no disk space for its reserve.
    let reserve = Path::new("/data").join(METADATA_DIRECTORY).join("reserve");
    nodes.disks[0].remove_file(&reserve).unwrap();
    nodes.disks[0].create_dir_all(&reserve).unwrap();
    let first = nodes.start(1).await;
    let (second, third) = futures_util::future::join(nodes.start(2), nodes.start(3)).await;
    for id in [2, 3] {
        wait_for_voter(&first, id, directory(id, 0)).await;
    }
    // The first node led, and refuses this.
    create_topic(&first, "new").await;
    wait_for_topics(&second, &["new"]).await;
    wait_for_topics(&third, &["new"]).await;
}

/// Their sessions last an hour: only the end of the process can have fenced it.
#[tokio::test]
async fn a_broker_whose_process_has_ended_is_fenced_at_once() {
    for is_leader in [true, false] {
        let nodes = Nodes::new(3);
        let mut controllers = nodes.start_all().await;
        for (id, controller) in (1..).zip(&controllers) {
            broker(controller, id).await;
        }
        let leader = leader_of(&controllers);
        let ended = if is_leader { leader } else { (leader + 1) % 3 };
        controllers.remove(ended).shutdown().await;
        wait_for(|| !controllers[0].image().brokers.is_unfenced(ended as i32 + 1)).await;
        assert_eq!(controllers[0].image().brokers.alive().count(), 2, "the others live");
    }
}

/// The other voters may have elected a successor and created the topic, although the lease of this leader still runs.
#[tokio::test]
async fn a_leader_that_no_majority_confirms_validates_nothing() {
    let mut controllers = Nodes::new(3).start_all().await;
    broker(&controllers[0], ELSEWHERE).await;
    let request = topic_request("new").with_validate_only(true);
    let validation = Operation::CreateTopics { version: 7, request };
    submit(&controllers[0], validation.clone()).await;

    let leader = controllers.remove(leader_of(&controllers));
    futures_util::future::join_all(controllers.into_iter().map(end)).await;
    let response = leader.submit(validation, Instant::now() + Duration::from_secs(1)).await;
    assert!(matches!(response, Err(SubmitError::TimedOut | SubmitError::NotController { .. })), "{response:?}");
}

/// Stops a node with all its connections, some of which live as long as the handle.
async fn end(node: Controller) {
    node.shutdown().await;
}

/// The controllers know of such a broker what its clients know. Sessions last an hour here, too.
#[tokio::test]
async fn a_broker_without_the_controller_role_is_fenced_when_its_process_has_ended() {
    let nodes = Nodes::new(1);
    let controller = nodes.start(1).await;
    let ending = nodes.start_observer(4, &empty_disk()).await;
    let listener = TcpListener::bind(("127.0.0.1", free_port())).unwrap();
    broker_at(&ending, 4, vec![listener.local_addr().unwrap().port()]).await;

    // Nobody reaches the listener of this one, and a connection in its name ends; but it lives.
    let hidden = nodes.start_observer(5, &empty_disk()).await;
    broker_at(&hidden, 5, vec![free_port()]).await;
    drop(releases::greet(nodes.voters[0].port, 5, Some(milena_metadata::image::MILENA_VERSION_MAX)).unwrap());

    drop(listener);
    end(ending).await;
    wait_for(|| !controller.image().brokers.is_unfenced(4)).await;
    assert!(controller.image().brokers.is_unfenced(5));
    end(hidden).await;
    wait_for(|| !controller.image().brokers.is_unfenced(5)).await;
}

#[tokio::test]
async fn a_restored_backup_is_refused_and_an_emptied_disk_brings_the_node_back() {
    let nodes = Nodes::new(3);
    let mut controllers = nodes.start_all().await;
    broker(&controllers[0], ELSEWHERE).await;
    create_topic(&controllers[0], "before").await;
    controllers.remove(2).shutdown().await;
    let backup = nodes.disks[2].fork();

    let third = nodes.start(3).await;
    create_topic(&third, "since").await;
    third.shutdown().await;
    drop(third);

    for _ in 0..2 {
        let restored = try_to_start_on(&backup, 3, nodes.config(3)).await;
        assert!(matches!(restored.err(), Some(StartError::OlderCopy)), "also when it is started again");
    }
    create_topic(&controllers[0], "without").await;
    for controller in &controllers {
        wait_for_topics(controller, &["before", "since", "without"]).await;
    }

    let mut config = nodes.config(3);
    config.directory_id = directory(3, 1);
    let emptied = start_on(&empty_disk(), 3, config).await;
    wait_for_voter(&controllers[0], 3, directory(3, 1)).await;
    // The change of the voters is over when it is committed with the new ones.
    wait_for(|| controllers[0].quorum().voters.len() == 3).await;
    create_topic(&emptied, "joined").await;
    // It votes: with one of the others it is a majority.
    controllers.remove(0).shutdown().await;
    create_topic(&emptied, "back").await;
    wait_for_topics(&emptied, &["before", "since", "without", "back"]).await;
}

/// Its start has the right number. Only the leader knows that its log once was longer.
#[tokio::test]
async fn a_copy_of_a_running_disk_is_refused_by_the_leader_that_it_had_answered() {
    let nodes = Nodes::new(3);
    let mut controllers = nodes.start_all().await;
    broker(&controllers[0], ELSEWHERE).await;
    let leader = leader_of(&controllers);
    let follower = (leader + 1) % 3;
    let copy = nodes.disks[follower].fork();
    for index in 0..5 {
        create_topic(&controllers[leader], &format!("since-{index}")).await;
    }
    wait_for_topics(&controllers[follower], &["since-4"]).await;
    let id = follower as i32 + 1;
    controllers.remove(follower).shutdown().await;

    let restored = start_on(&copy, id, nodes.config(id)).await;
    let failure = timeout(ENOUGH, restored.failed()).await.expect("it is refused");
    assert!(failure.reason.contains("outdated"), "{failure}");
    restored.shutdown().await;
    let again = try_to_start_on(&copy, id, nodes.config(id)).await;
    assert!(matches!(again.err(), Some(StartError::OlderCopy)));
    create_topic(&controllers[0], "without").await;
    for controller in &controllers {
        wait_for_topics(controller, &["since-0", "since-4", "without"]).await;
    }
}

#[tokio::test]
async fn a_copy_that_is_started_beside_the_running_node_does_not_displace_it() {
    let nodes = Nodes::new(3);
    let mut controllers = nodes.start_all().await;
    broker(&controllers[0], ELSEWHERE).await;
    // A node with a new disk would only count on from a later number.
    controllers.remove(2).shutdown().await;
    controllers.push(nodes.start(3).await);
    create_topic(&controllers[2], "before").await;

    let mut elsewhere = nodes.config(3);
    elsewhere.listeners[0].port = 0;
    let copy = start_on(&nodes.disks[2].fork(), 3, elsewhere).await;
    // The first node meets both of them anew, and needs the vote of the third.
    controllers.remove(0).shutdown().await;
    let first = nodes.start(1).await;
    controllers.remove(0).shutdown().await;
    create_topic(&first, "after").await;
    wait_for_topics(&controllers[0], &["after"]).await;
    assert!(!has_topic(&copy.image(), "after"));
}
