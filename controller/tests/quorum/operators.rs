//! What operators do to a quorum: they change its voters in the files, close a port, and recover it from one node.

use milena_controller::{Recovery, quarantine_metadata};
use milena_metadata::recovery::{Origin, recover};

use super::*;

impl Nodes {
    /// Starts a node whose file names these voters. It is only a broker if it is not among them.
    async fn start_among(&self, id: i32, voters: &[i32]) -> Controller {
        let mut config = self.config(id);
        config.voters.retain(|voter| voters.contains(&voter.node_id));
        config.is_controller = voters.contains(&id);
        config.listeners.retain(|_| config.is_controller);
        self.start_with(id, config).await
    }

    async fn start_each(&self, ids: &[i32], voters: &[i32]) -> Vec<Controller> {
        futures_util::future::join_all(ids.iter().map(|id| self.start_among(*id, voters))).await
    }
}

async fn end_all(controllers: Vec<Controller>) {
    futures_util::future::join_all(controllers.into_iter().map(end)).await;
}

/// Waits until all of them have applied the change to these voters.
async fn wait_for_voters(controllers: &[Controller], ids: &[i32]) {
    let has = |it: &Controller| it.has_settled_voters() && it.quorum().voters.iter().map(|it| &it.node.id).eq(ids);
    wait_for(|| controllers.iter().all(has)).await;
    broker(&controllers[0], ELSEWHERE).await;
}

/// The dead voter still counted, so the next failure ended the quorum.
#[tokio::test]
async fn a_dead_voter_is_replaced_in_the_files() {
    let nodes = Nodes::new(4);
    let mut controllers = nodes.start_each(&[1, 2, 3], &[1, 2, 3]).await;
    wait_for_voters(&controllers, &[1, 2, 3]).await;
    create_topic(&controllers[0], "before").await;
    end_all(controllers).await;

    controllers = nodes.start_each(&[1, 2], &[1, 2, 4]).await;
    controllers.push(nodes.start_among(4, &[1, 2, 4]).await);
    wait_for_voters(&controllers, &[1, 2, 4]).await;
    end(controllers.remove(0)).await;
    create_topic(&controllers[1], "after").await;
    wait_for_topics(&controllers[1], &["before", "after"]).await;
}

/// The two that are only brokers now are needed for the old majority, and may have the longest log.
#[tokio::test]
async fn three_voters_become_one_and_three_again() {
    let nodes = Nodes::new(3);
    let mut controllers = nodes.start_all().await;
    wait_for_voters(&controllers, &[1, 2, 3]).await;
    end(controllers.remove(0)).await;
    create_topic(&controllers[0], "without-1").await;
    end_all(controllers).await;

    controllers = nodes.start_each(&[1, 2, 3], &[1]).await;
    wait_for_voters(&controllers, &[1]).await;
    end_all(controllers.split_off(1)).await;
    create_topic(&controllers[0], "alone").await;
    end_all(controllers).await;

    controllers = nodes.start_all().await;
    wait_for_voters(&controllers, &[1, 2, 3]).await;
    end(controllers.remove(0)).await;
    create_topic(&controllers[0], "again").await;
    wait_for_topics(&controllers[1], &["without-1", "alone", "again"]).await;
}

/// It got no metadata any more, although its own connections worked.
#[tokio::test]
async fn a_voter_whose_port_is_out_of_reach_gets_the_metadata_and_votes() {
    let nodes = Nodes::new(3);
    let mut controllers = nodes.start_all().await;
    wait_for_voters(&controllers, &[1, 2, 3]).await;
    end(controllers.remove(2)).await;
    let mut hidden = nodes.config(3);
    hidden.listeners[0].port = 0;
    let hidden = nodes.start_with(3, hidden).await;
    create_topic(&controllers[0], "new").await;
    wait_for_topics(&hidden, &["new"]).await;

    end(controllers.remove(0)).await;
    create_topic(&controllers[0], "with-its-vote").await;
}

#[tokio::test]
async fn a_survivor_begins_a_new_quorum_that_refuses_the_old_disks() {
    let nodes = Nodes::new(3);
    let mut controllers = nodes.start_all().await;
    wait_for_voters(&controllers, &[1, 2, 3]).await;
    create_topic(&controllers[0], "before").await;
    // The old disks remember more starts of node 1 than the new quorum will have seen.
    end(controllers.remove(0)).await;
    let restarted = nodes.start(1).await;
    create_topic(&restarted, "restarted").await;
    end(restarted).await;
    create_topic(&controllers[0], "lost").await;

    let open = || Recovery::open(nodes.config(1), Arc::new(nodes.disks[0].clone())).unwrap();
    let env = Env { clock: Arc::new(ManualClock::new(0)), disk_threads: Arc::new(InlineThreads), seed: 0 };
    assert_eq!(open().running_controllers(&env).await.unwrap().len(), 2);
    end_all(controllers).await;
    let recovery = open();
    assert!(recovery.running_controllers(&env).await.unwrap().is_empty());
    let image = recover(recovery.image(), &[2, 3].into(), Uuid::from_u128(77), Origin::Current).image;
    recovery.found(&image).unwrap();

    let survivor = nodes.start(1).await;
    create_topic(&survivor, "after").await;
    // Together the old disks are a cluster again, but another one.
    let old = nodes.start_each(&[2, 3], &[1, 2, 3]).await;
    create_topic(&old[0], "elsewhere").await;
    wait_for(|| old[0].refusal().is_some_and(|reason| reason.contains("has separated one of the nodes"))).await;
    end(survivor).await;
    let beside_them = try_to_start_on(&nodes.disks[0], 1, nodes.config(1)).await.map(drop);
    assert!(beside_them.unwrap_err().to_string().contains("formed without this node"));
    end_all(old).await;

    let survivor = nodes.start(1).await;
    for disk in &nodes.disks[1..] {
        quarantine_metadata(disk, Path::new("/data")).unwrap();
    }
    controllers = nodes.start_each(&[2, 3], &[1, 2, 3]).await;
    wait_for_voters(&controllers, &[1, 2, 3]).await;
    end(survivor).await;
    create_topic(&controllers[0], "without").await;
    let image = controllers[0].image();
    let known = ["before", "after", "lost", "elsewhere"].map(|name| has_topic(&image, name));
    assert_eq!(known, [true, true, false, false]);
}

#[tokio::test]
async fn a_node_whose_log_was_set_aside_founds_no_cluster() {
    let nodes = Nodes::new(1);
    end(nodes.start(1).await).await;
    quarantine_metadata(&nodes.disks[0], Path::new("/data")).unwrap();
    let refused = try_to_start_on(&nodes.disks[0], 1, nodes.config(1)).await.map(drop);
    assert!(refused.unwrap_err().to_string().contains("was quarantined"));
}

/// A proxy that restarted counted as a death.
#[tokio::test]
async fn a_closed_port_ends_no_session_that_the_operator_has_set() {
    let nodes = Nodes::new(3);
    let start = async |id| {
        nodes.start_with(id, ControllerConfig { trusts_refused_connections: false, ..nodes.config(id) }).await
    };
    let mut controllers = futures_util::future::join_all([1, 2, 3].map(&start)).await;
    for (id, controller) in (1..).zip(&controllers) {
        broker(controller, id).await;
    }
    end(controllers.remove(leader_of(&controllers))).await;
    // Each of these changes comes after a fencing that the new leader would decide at once.
    for index in 0..20 {
        create_topic(&controllers[0], &format!("topic-{index}")).await;
    }
    assert_eq!(controllers[0].image().brokers.alive().count(), 3);
}

/// It was exempt, and led its partitions for ever while it answered nothing.
#[tokio::test]
async fn the_broker_of_the_active_controller_has_a_session() {
    let nodes = Nodes::new(1);
    let config = ControllerConfig { broker_session_timeout: Duration::from_millis(500), ..nodes.config(1) };
    let controller = nodes.start_with(1, config).await;
    let observer = nodes.start_observer(2, &empty_disk()).await;
    wait_for(|| observer.has_company()).await;
    broker(&controller, 1).await;
    wait_for(|| !controller.image().brokers.is_unfenced(1)).await;
}

/// It kept the lead, since its own connections worked, and fenced every broker.
#[tokio::test]
async fn a_leader_that_no_broker_reaches_lets_another_one_lead() {
    let nodes = Nodes::new(3);
    let session = Duration::from_secs(4);
    let start =
        async |id| nodes.start_with(id, ControllerConfig { broker_session_timeout: session, ..nodes.config(id) }).await;
    let controllers = futures_util::future::join_all([1, 2, 3].map(&start)).await;
    wait_for_voters(&controllers, &[1, 2, 3]).await;
    let leader = leader_of(&controllers);
    wait_for(|| controllers[leader].quorum().leader.is_some_and(|now| now.id != leader as i32 + 1)).await;
}

/// The leader gave the vote to the empty disk when the old one was back, and node 1 never heard from it again.
#[tokio::test]
async fn a_disk_that_comes_back_keeps_its_vote_against_the_empty_one_that_stood_in_for_it() {
    let nodes = Nodes::new(3);
    let mut controllers = nodes.start_all().await;
    wait_for_voters(&controllers, &[1, 2, 3]).await;
    let index = leader_of(&controllers);
    let (leader, id) = (controllers.remove(index), (index as i32 + 1) % 3 + 1);
    end_all(controllers).await;

    let empty =
        start_on(&empty_disk(), id, ControllerConfig { directory_id: directory(id, 1), ..nodes.config(id) }).await;
    wait_for(|| leader.quorum().observers.iter().any(|observer| observer.log_end_offset > 0)).await;
    end(empty).await;

    let back = nodes.start(id).await;
    for name in ["one", "two", "three"] {
        create_topic(&back, name).await;
    }
    assert!(leader.quorum().voters.iter().all(|voter| voter.node.directory_id != directory(id, 1)));
}

/// The others remembered the starts of its old disk, and called the new one an older copy.
#[tokio::test]
async fn a_former_voter_whose_disk_was_emptied_while_it_was_a_broker_votes_again() {
    let nodes = Nodes::new(2);
    let controllers = nodes.start_all().await;
    wait_for_voters(&controllers, &[1, 2]).await;
    end_all(controllers).await;
    let mut controllers = nodes.start_each(&[1, 2], &[1]).await;
    wait_for_voters(&controllers, &[1]).await;
    end(controllers.remove(1)).await;

    let (emptied, mut as_broker) = (empty_disk(), nodes.config(2));
    as_broker.voters.truncate(1);
    (as_broker.is_controller, as_broker.listeners) = (false, Vec::new());
    controllers.push(start_on(&emptied, 2, as_broker).await);
    create_topic(&controllers[0], "copied").await;
    wait_for_topics(&controllers[1], &["copied"]).await;
    end_all(controllers).await;

    let controllers = [nodes.start(1).await, start_on(&emptied, 2, nodes.config(2)).await];
    wait_for_voters(&controllers, &[1, 2]).await;
}

/// The backup heard of its later start only when it ran already. It voted with its old log, and a committed topic was lost.
#[tokio::test]
async fn a_backup_from_before_a_broker_became_a_voter_elects_nobody() {
    let nodes = Nodes::new(3);
    let mut controllers = nodes.start_each(&[1, 2], &[1, 2]).await;
    let mut as_broker = nodes.config(3);
    as_broker.voters.truncate(2);
    (as_broker.is_controller, as_broker.listeners) = (false, Vec::new());
    controllers.push(nodes.start_with(3, as_broker).await);
    broker(&controllers[0], 1).await;
    create_topic(&controllers[2], "early").await;
    end_all(controllers).await;
    let backup = nodes.disks[2].fork();

    let mut controllers = nodes.start_all().await;
    wait_for_voters(&controllers, &[1, 2, 3]).await;
    end(controllers.remove(1)).await;
    create_topic(&controllers[0], "committed").await;
    end_all(controllers).await;

    let late = |id, seconds| {
        let nodes = &nodes;
        async move {
            sleep(Duration::from_secs(seconds)).await;
            nodes.start(id).await
        }
    };
    let (restored, second, first) = tokio::join!(start_on(&backup, 3, nodes.config(3)), late(2, 2), late(1, 8));
    for controller in [&restored, &second, &first] {
        wait_for_topics(controller, &["committed"]).await;
    }
}

/// The leader refused the node until its own file named it, so a rolling restart that began there never ended.
#[tokio::test]
async fn a_broker_becomes_a_controller_before_the_others_have_the_new_list() {
    let nodes = Nodes::new(2);
    let first = nodes.start_among(1, &[1]).await;
    let mut as_broker = nodes.config(2);
    as_broker.voters.truncate(1);
    (as_broker.is_controller, as_broker.listeners) = (false, Vec::new());
    let second = nodes.start_with(2, as_broker).await;
    broker(&first, 1).await;
    create_topic(&second, "before").await;
    end(second).await;

    let second = nodes.start(2).await;
    create_topic(&second, "between").await;
    end(first).await;
    wait_for_voters(&[nodes.start(1).await, second], &[1, 2]).await;
}

/// The broker kept its newer metadata, or went on from it with the entries of another history.
#[tokio::test]
async fn a_broker_whose_metadata_contradicts_a_restored_controller_is_told_so() {
    let (nodes, disk) = (Nodes::new(1), empty_disk());
    let controller = nodes.start(1).await;
    broker(&controller, ELSEWHERE).await;
    end(controller).await;
    let backup = nodes.disks[0].fork();
    let (controller, running) = (nodes.start(1).await, nodes.start_observer(4, &disk).await);
    create_topic(&running, "lost").await;
    end(controller).await;

    let restored = start_on(&backup, 1, nodes.config(1)).await;
    let failure = timeout(ENOUGH, running.failed()).await.expect("a broker that runs hears of it");
    assert!(failure.reason.contains("conflicts with"), "{failure}");
    end(running).await;

    // The restored log grows beyond the broker's in the same term: only the content of the entries differs.
    for index in 0..5 {
        create_topic(&restored, &format!("other-{index}")).await;
    }
    let started = nodes.start_observer(4, &disk).await;
    tokio::select! {
        contradicted = timeout(ENOUGH, started.contradicted()) => contradicted.expect("a broker that starts hears of it"),
        () = broker(&started, 4) => panic!("it has registered"),
    }
    assert!(!has_topic(&started.image(), "other-4") && restored.image().brokers.get(4).is_none());
    end(started).await;

    quarantine_metadata(&disk, Path::new("/data")).unwrap();
    let joined = nodes.start_observer(4, &disk).await;
    broker(&joined, 4).await;
    wait_for(|| joined.image() == restored.image()).await;
}

/// An address for clients may refuse a controller although the broker runs.
#[tokio::test]
async fn a_leader_that_a_broker_has_never_reached_lets_another_voter_lead() {
    let (nodes, session) = (Nodes::new(3), Duration::from_secs(8));
    let config = |id| ControllerConfig { broker_session_timeout: session, ..nodes.config(id) };
    let controllers = futures_util::future::join_all([1, 2, 3].map(|id| nodes.start_with(id, config(id)))).await;
    wait_for_voters(&controllers, &[1, 2, 3]).await;
    let epoch = controllers[0].quorum().leader_epoch;

    broker_at(&controllers[0], ELSEWHERE, vec![free_port()]).await;
    wait_for(|| controllers[0].quorum().leader_epoch > epoch).await;
}
