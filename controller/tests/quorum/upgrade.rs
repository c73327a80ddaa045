//! The upgrade of a cluster below `milena.version` 9. Older nodes are played by bytes on a socket.

use std::collections::BTreeSet;

use milena_controller::{Recovery, wait_for_older_controllers};
use milena_metadata::{Record, record::RegisterBrokerRecord};
use milena_storage::disk::{Crash, Fault};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::releases::{greet, level};
use super::*;

const OLDER: &str = "node 5 runs an older Milena release, which does not support milena.version 9. A rolling upgrade \
    from that release is not possible: stop all nodes";

fn env() -> Env {
    Env { clock: Arc::new(ManualClock::new(1_000_000)), disk_threads: Arc::new(InlineThreads), seed: 1 }
}

/// A stopped controller at level 8. It has not raised the level, because it waited for the registered broker 4.
async fn older_cluster() -> Nodes {
    let registration = RegisterBrokerRecord {
        broker_id: 4,
        is_migrating_zk_broker: false,
        incarnation_id: Uuid::from_u128(4),
        broker_epoch: 1,
        end_points: Vec::new(),
        features: Vec::new(),
        rack: None,
        fenced: true,
        in_controlled_shutdown: false,
        log_dirs: Vec::new(),
        cordoned_log_dirs: None,
    };
    let nodes = Nodes::new(1);
    let bootstrap_records = vec![level(8), Record::RegisterBroker(registration)];
    let controller = nodes.start_with(1, ControllerConfig { bootstrap_records, ..nodes.config(1) }).await;
    wait_for(|| controller.image().cluster.is_some()).await;
    controller.shutdown().await;
    nodes
}

/// The metadata on the disk of a stopped node 1, including entries that may not be committed.
fn stored(nodes: &Nodes, disk: &SimDisk) -> MetadataImage {
    Recovery::open(nodes.config(1), Arc::new(disk.clone())).unwrap().image().clone()
}

/// The records of `image`, with another level.
fn at_level(image: &MetadataImage, feature_level: i16) -> Vec<Record> {
    image.apply(&[level(feature_level)], image.offset + 1, image.epoch).0.records()
}

#[tokio::test]
async fn the_level_is_not_raised_beside_an_older_broker() {
    let nodes = older_cluster().await;
    let port = nodes.voters[0].port;
    let before = stored(&nodes, &nodes.disks[0]);
    assert_eq!(before.features.milena_version(), 8);

    // Broker 4 is upgraded, so only broker 5 is awaited.
    let controller = nodes.start(1).await;
    wait_for(|| controller.image().cluster.is_some()).await;
    for highest in [None, Some(8)] {
        assert!(greet(port, 5, highest).unwrap_err().starts_with(OLDER));
    }
    greet(port, 4, Some(9)).unwrap();
    let creation = Operation::CreateTopics { version: 7, request: topic_request("early") };
    let submitted = controller.submit(creation, Instant::now() + Duration::from_secs(1)).await;
    assert_eq!(controller.image().features.milena_version(), 8, "the level was raised beside an older broker");
    assert_eq!(submitted.err(), Some(SubmitError::TimedOut));
    controller.shutdown().await;
    assert_eq!(stored(&nodes, &nodes.disks[0]).records(), before.records());

    // Without broker 5 it changes the level, and nothing else.
    let controller = nodes.start(1).await;
    greet(port, 4, Some(9)).unwrap();
    timeout(ENOUGH, controller.upgraded()).await.unwrap().unwrap();
    assert_eq!(controller.image().records(), at_level(&before, 9));
    assert!(greet(port, 5, Some(8)).unwrap_err().contains("levels 0 to 8. Upgrade that node"));
    broker(&controller, ELSEWHERE).await;
    create_topic(&controller, "late").await;
}

#[tokio::test]
async fn a_majority_that_an_older_release_has_formatted_upgrades_without_its_absent_voter() {
    let nodes = Nodes::new(3);
    let start = |id| {
        let mut config = nodes.config(id);
        config.bootstrap_records = vec![level(0)];
        config.broker_session_timeout = Duration::from_millis(200);
        nodes.start_with(id, config)
    };
    for controller in &futures_util::future::join_all([start(1), start(2)]).await {
        timeout(ENOUGH, controller.upgraded()).await.unwrap().unwrap();
        assert_eq!(controller.image().features.milena_version(), 9);
    }
}

#[tokio::test]
async fn a_power_cut_at_any_operation_leaves_the_old_level_or_the_new_one() {
    let nodes = older_cluster().await;
    let before = stored(&nodes, &nodes.disks[0]);
    let config = ControllerConfig { listeners: Vec::new(), broker_session_timeout: Duration::ZERO, ..nodes.config(1) };
    // Returns whether the controller has applied the new level.
    let run = async |disk: &SimDisk| {
        let Ok(controller) = try_to_start_on(disk, 1, config.clone()).await else { return false };
        let upgraded = timeout(ENOUGH, controller.upgraded()).await.unwrap();
        controller.shutdown().await;
        upgraded.is_ok()
    };

    let whole = nodes.disks[0].fork();
    assert!(run(&whole).await);
    let mut levels = BTreeSet::new();
    for operation in 0..whole.operations() - nodes.disks[0].operations() {
        for seed in 0..4 {
            let disk = nodes.disks[0].fork();
            disk.fail_after(operation, Fault::Stop);
            let was_applied = run(&disk).await;
            disk.crash(Crash::Power(seed));

            let image = stored(&nodes, &disk);
            let found = image.features.milena_version();
            assert!(found == 9 || (found == 8 && !was_applied), "level {found} after operation {operation}");
            assert_eq!(image.records(), at_level(&before, found));
            levels.insert(found);

            assert!(run(&disk).await);
            assert_eq!(stored(&nodes, &disk).records(), at_level(&before, 9));
        }
    }
    assert_eq!(levels, [8, 9].into());
}

/// Listens as controller 5 of a formed quorum, whose release supports the levels up to `highest`.
async fn other_controller(highest: i16) -> (VoterAddress, tokio::task::JoinHandle<()>) {
    // No cluster id, the node, no member or founder, the standing, no start, and a profile.
    let welcome =
        [&[1, 0, 0, 0, 0, 0, 0, 0, 5][..], &[0; 33], &[2, 0, 1, 0, 0], &highest.to_be_bytes(), &[0; 5]].concat();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address =
        VoterAddress { node_id: 5, host: "127.0.0.1".to_owned(), port: listener.local_addr().unwrap().port() };
    let serving = async move {
        loop {
            let (mut socket, _) = listener.accept().await.unwrap();
            // The caller may have its result from another controller.
            let _: std::io::Result<()> = async {
                let mut hello = vec![0; socket.read_u32().await? as usize];
                socket.read_exact(&mut hello).await?;
                socket.write_all(&[&(welcome.len() as u32).to_be_bytes()[..], &welcome].concat()).await
            }
            .await;
        }
    };
    (address, tokio::spawn(serving))
}

#[tokio::test]
async fn a_node_does_not_start_beside_older_controllers_unless_the_cluster_may_be_upgraded() {
    let nodes = older_cluster().await;
    let wait = |disk: &SimDisk, voters: &[&VoterAddress], registration_timeout| {
        let voters = voters.iter().copied().cloned().collect();
        let config = ControllerConfig { voters, registration_timeout, ..nodes.config(1) };
        wait_for_older_controllers(config, Arc::new(disk.clone()), &env())
    };
    let (older, serving) = other_controller(8).await;
    let (newer, _serving) = other_controller(9).await;

    for disk in [&empty_disk(), &nodes.disks[0]] {
        let operations = disk.operations();
        assert!(wait(disk, &[&older], Duration::ZERO).await.unwrap_err().to_string().starts_with(OLDER));
        assert_eq!(disk.operations(), operations);
        wait(disk, &[&older, &newer], Duration::ZERO).await.unwrap();
    }

    let upgraded = Nodes::new(1);
    let controller = upgraded.start(1).await;
    controller.upgraded().await.unwrap();
    controller.shutdown().await;
    wait(&upgraded.disks[0], &[&older], Duration::ZERO).await.unwrap();

    let mut waiting = wait(&nodes.disks[0], &[&older], ENOUGH);
    assert!(timeout(Duration::from_millis(500), &mut waiting).await.is_err());
    serving.abort();
    waiting.await.unwrap();
}
