//! One node of each id: who runs keeps its place, and a process that may not have it says why.

use std::sync::atomic::{AtomicI64, Ordering};

use super::*;

/// Starts a broker without the controller role, with this incarnation id. It gives up registering after a second.
async fn start_broker_of(nodes: &Nodes, disk: &SimDisk, incarnation: i32) -> Controller {
    let mut config = ControllerConfig::new(4, directory(4, 0), None, PathBuf::from("/data"));
    config.voters.clone_from(&nodes.voters);
    config.is_controller = false;
    config.incarnation_id = Some(Uuid::from_u128(incarnation as u128));
    config.registration_timeout = Duration::from_secs(1);
    start_on(disk, 4, config).await
}

/// It took the metadata log from the broker, and could register in its place.
#[tokio::test]
async fn a_copy_of_a_brokers_disk_is_refused_while_the_broker_runs() {
    let nodes = Nodes::new(1);
    let controller = nodes.start(1).await;
    let disk = empty_disk();
    let running = start_broker_of(&nodes, &disk, 4).await;
    broker(&running, 4).await;
    let copy = disk.fork();
    let second = start_broker_of(&nodes, &copy, 5).await;
    let reason = timeout(ENOUGH, second.refused()).await.expect("it is refused");
    assert!(reason.contains("another process is running as broker 4"), "{reason}");
    second.shutdown().await;
    create_topic(&running, "still-there").await;
    assert!(controller.image().brokers.is_unfenced(4));

    // Nobody has to wait for the session, which lasts an hour.
    end(running).await;
    let next = start_broker_of(&nodes, &copy, 5).await;
    create_topic(&next, "next").await;
}

/// They renewed the session of the broker that was registered since.
#[tokio::test]
async fn heartbeats_of_a_broker_that_was_replaced_keep_nobody_alive() {
    let nodes = Nodes::new(1);
    let mut config = nodes.config(1);
    config.broker_session_timeout = Duration::from_millis(300);
    let controller = nodes.start_with(1, config).await;
    broker(&controller, ELSEWHERE).await;
    let outdated = BrokerHeartbeatRequest::default().with_broker_id(BrokerId(ELSEWHERE)).with_broker_epoch(0);
    let fenced = async {
        while controller.image().brokers.is_unfenced(ELSEWHERE) {
            let operation = Operation::BrokerHeartbeat { version: 1, request: outdated.clone() };
            submit(&controller, operation).await;
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(ENOUGH, fenced).await.expect("its own silence ends its session");
}

/// It was not counted because the two clusters have different ids, and the old node started beside the new cluster.
#[tokio::test]
async fn an_old_node_does_not_start_beside_a_cluster_that_was_formed_without_it() {
    let nodes = Nodes::new(3);
    let mut alone = nodes.config(1);
    alone.voters.clear();
    let old = nodes.start_with(1, alone).await;
    let cluster_id = old.cluster_id().await;
    end(old).await;
    let new = futures_util::future::join(nodes.start(2), nodes.start(3)).await;
    assert_ne!(new.0.cluster_id().await, cluster_id);

    let mut config = nodes.config(1);
    config.cluster_id = Some(cluster_id);
    let refused = try_to_start_on(&nodes.disks[0], 1, config).await.map(drop).expect_err("there is another cluster");
    assert!(
        refused.to_string().contains("start this node first, and then start the other nodes with new log dirs"),
        "{refused}"
    );
}

/// Nobody ended the session of the broker in the leader's own process, also when that had none any more.
#[tokio::test]
async fn the_broker_of_a_node_that_is_only_a_controller_now_is_fenced() {
    let nodes = Nodes::new(1);
    let combined = nodes.start(1).await;
    broker(&combined, 1).await;
    end(combined).await;
    let mut config = nodes.config(1);
    config.incarnation_id = None;
    config.broker_session_timeout = Duration::from_millis(100);
    let controller = nodes.start_with(1, config).await;
    wait_for(|| !controller.image().brokers.is_unfenced(1)).await;
}

/// The leader asked the other nodes, and not its own broker, which acts on a change later than the controller knows it.
#[tokio::test]
async fn a_success_waits_for_the_broker_beside_the_active_controller() {
    let nodes = Nodes::new(3);
    let controllers = nodes.start_all().await;
    broker(&controllers[0], ELSEWHERE).await;
    let leader = leader_of(&controllers);
    let acts_on = Arc::new(AtomicI64::new(0));
    let (beside, offset) = (controllers[leader].clone(), Arc::clone(&acts_on));
    beside.put_in_force(0);
    let slow = tokio::spawn(async move {
        let mut changes = beside.changes();
        while let Some(change) = changes.next().await {
            sleep(Duration::from_millis(20)).await;
            offset.store(change.image.offset, Ordering::Release);
            beside.put_in_force(change.image.offset);
        }
    });
    let other = &controllers[(leader + 1) % 3];
    let mut seen_at_once = 0;
    for index in 0..12 {
        let name = format!("topic-{index}");
        create_topic(other, &name).await;
        // Without others changing anything, the topic is in the newest metadata.
        seen_at_once += usize::from(acts_on.load(Ordering::Acquire) >= other.image().offset);
    }
    // It never waits long, so a busy machine misses some.
    assert!(seen_at_once >= 4, "{seen_at_once} of 12");
    slow.abort();
}

/// Starts a node on an empty disk, and waits until it is a voter.
async fn start_new_voter(nodes: &Nodes, disk: &SimDisk, id: i32, replacements: u128) -> Controller {
    let mut config = nodes.config(id);
    config.directory_id = directory(id, replacements);
    let voter = start_on(disk, id, config).await;
    wait_for_voter(&voter, id, directory(id, replacements)).await;
    wait_for(|| voter.has_settled_voters()).await;
    voter
}

/// Appends the frame of a candidate's vote for itself to the first segment of its metadata log.
fn vote_for_itself(disk: &SimDisk, node: NodeId, term: u64) {
    let path = Path::new("/data").join(METADATA_DIRECTORY).join(format!("{:020}.frames", 0));
    let segment = disk.bytes(&path).unwrap();
    let position = (segment.len() as u64).to_be_bytes();
    let body = [&term.to_be_bytes()[..], &node.id.to_be_bytes(), node.directory_id.as_bytes(), &[0]].concat();
    let header = [&[0xD7, 2][..], &(body.len() as u32).to_be_bytes(), &position].concat();
    let checksum = crc32c::crc32c(&[&0_u64.to_be_bytes()[..], &position, &header, &body].concat());
    disk.set_bytes(&path, &[&segment[..], &header, &checksum.to_be_bytes(), &body].concat());
}

/// A voter raises its term without a pre-vote if the leader's port refuses it.
#[tokio::test]
async fn a_replaced_disk_gives_up_although_its_term_is_above_the_leaders() {
    const TERM: i32 = 1000;
    let nodes = Nodes::new(3);
    let (first, _second) = futures_util::future::join(nodes.start(1), nodes.start(2)).await;
    broker(&first, ELSEWHERE).await;
    end(start_new_voter(&nodes, &nodes.disks[2], 3, 0).await).await;
    end(start_new_voter(&nodes, &empty_disk(), 3, 1).await).await;

    vote_for_itself(&nodes.disks[2], NodeId { id: 3, directory_id: directory(3, 0) }, TERM as u64);
    let returned = nodes.start(3).await;
    wait_for(|| returned.quorum().leader_epoch >= TERM).await;
    timeout(ENOUGH, returned.outdated()).await.expect("it gives up");
    assert!(first.quorum().leader_epoch < TERM);
    create_topic(&first, "undisturbed").await;
}

#[tokio::test]
async fn a_replaced_disk_gives_up_although_it_knows_none_of_the_other_disks() {
    let nodes = Nodes::new(3);
    let mut others = futures_util::future::join_all([nodes.start(1), nodes.start(2)]).await;
    broker(&others[0], ELSEWHERE).await;
    // A founder has no directory in its id, so any disk passes for it. The first round ends that.
    for (replacements, disk) in [(0, &nodes.disks[2]), (1, &empty_disk())] {
        let third = start_new_voter(&nodes, disk, 3, replacements).await;
        for id in [1, 2] {
            end(others.remove(0)).await;
            others.push(start_new_voter(&nodes, &empty_disk(), id, replacements + 1).await);
        }
        end(third).await;
    }

    let returned = nodes.start(3).await;
    timeout(ENOUGH, returned.outdated()).await.expect("it gives up");
}
