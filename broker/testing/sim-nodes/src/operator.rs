//! An operator who replaces disks and changes voters as the manual says, while other things break.
//!
//! The operator finishes one job before the next begins, and asks for an unclean election only where a partition waits for a
//! disk that is gone. In some worlds a job is an accident and its mending.

mod accidents;
pub(crate) mod advice;
mod backups;
mod by_hand;
mod damage;
mod disks;
mod joined;
mod stores;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::add_raft_voter_request::Listener;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, ApiKey, ElectLeadersRequest, ElectLeadersResponse,
    RemoveRaftVoterRequest, RemoveRaftVoterResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use milena_protocol::{TopicPartition, kafka_uuid};
use rand::seq::{IndexedRandom, SliceRandom};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::client::Client;
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::faults::OUTAGE;
use crate::files::{self, CONTROLLER_LISTENER, CONTROLLER_PORT};
use crate::trouble::{self, Trouble};
use crate::world::{Kind, Quorum, up_to};
use crate::{checks, network, produce};

const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long a machine is off for a new disk.
const REPAIR_MAX: Duration = Duration::from_secs(25);
const UNCLEAN: i8 = 1;
/// Until a broker warns of a missing log dir.
const READING_TIME: Duration = Duration::from_secs(5);
const ASK_AGAIN: Duration = Duration::from_millis(500);

struct Operator {
    cluster: Arc<Cluster>,
    client: Client,
    voters: BTreeSet<i32>,
    /// Of each node, in order.
    directory_ids: Vec<Uuid>,
    /// In this accident, nodes are killed and not stopped.
    kills: bool,
    /// The broker and the partition whose segments were last removed by hand.
    shortened: Option<(i32, i32)>,
}

/// Does one job after the other until the trouble is over.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    let world = Arc::clone(&cluster.world);
    let mut operator = Operator {
        cluster: Arc::clone(&cluster),
        client: produce::client(world.brokers),
        voters: files::initial_voters(&world),
        directory_ids: (1..=world.nodes).map(files::initial_directory_id).collect(),
        kills: false,
        shortened: None,
    };
    if world.has(Kind::Tiering) && world.has(Kind::StoreAccidents) && rand::random() {
        operator.begin_without_shared_store().await;
    }
    for id in 1..=world.nodes {
        cluster.until_whole(id).await;
    }

    loop {
        if Box::pin(operator.have_accident()).await {
            continue;
        }
        // Disks often fail when all machines go down.
        let is_outage = timeout(up_to(PAUSE_MAX).min(cluster.trouble_left()), OUTAGE.notified()).await.is_ok();
        if cluster.trouble_left().is_zero() {
            return;
        }
        let fragile: Vec<i32> = (1..=world.nodes).filter(|id| world.may_crash(*id)).collect();
        let id = *fragile.choose(&mut rand::rng()).expect("one machine may crash");
        let may_empty = world.has(Kind::EmptyDisk) && operator.may_forget(id);
        if may_empty && (is_outage || rand::random()) {
            operator.replace_disk(id).await;
        } else if world.has(Kind::Voters) {
            operator.change_voters().await;
        }
    }
}

/// Asks once for an unclean election.
pub(crate) async fn elect_uncleanly(client: &mut Client, topic: &str, index: i32) {
    let name = TopicName(StrBytes::from_string(topic.to_owned()));
    let wanted = TopicPartitions::default().with_topic(name).with_partitions(vec![index]);
    let request = ElectLeadersRequest::default()
        .with_election_type(UNCLEAN)
        .with_topic_partitions(Some(vec![wanted]))
        .with_timeout_ms(2_000);
    let answer = client.ask_any::<ElectLeadersResponse>(ApiKey::ElectLeaders, 2, &request).await;
    tracing::info!("OPERATOR elects a leader of {topic}-{index}: {}", answer.is_ok());
}

impl Operator {
    /// Whether a node may lose its metadata log: the other voters must be a majority.
    fn may_forget(&self, id: i32) -> bool {
        self.voters.len() > 2 || !self.voters.contains(&id)
    }

    async fn replace_disk(&mut self, id: i32) {
        let cluster = Arc::clone(&self.cluster);
        let (world, machine) = (&cluster.world, cluster.machine(id));
        let is_new = rand::random_ratio(1, 3);
        tracing::info!("OPERATOR node {id} gets an empty disk, with a new directory.id: {is_new}");

        let off = [Trouble::Down(id).begin(), Trouble::Off(id).begin()];
        cluster.cut_power(id);
        checks::stored::forgiving(&cluster, || machine.replace_disk());
        // Without its metadata, the node finds the quorum only through the voters in its file.
        machine.set_properties(files::properties(world, id, &self.voters));
        if is_new {
            self.directory_ids[id as usize - 1] = std::iter::repeat_with(rand::random)
                .find_map(kafka_uuid::from_random_bytes)
                .expect("the search has no end");
        }
        // Nodes with fixed voters format themselves, and may have chosen the cluster id.
        if cluster.is_formatted && (world.quorum == Quorum::Dynamic || !is_new || rand::random()) {
            files::format(world, id, self.directory_ids[id as usize - 1], &machine.disk());
        }
        sleep(up_to(REPAIR_MAX).min(cluster.trouble_left())).await;
        drop(off);

        if is_new && world.quorum == Quorum::Dynamic && self.voters.contains(&id) {
            *cluster.voters.lock() = None;
            self.remove_voter(id).await;
            self.add_voter(id).await;
        }
        self.finish(&[id]).await;
    }

    /// Makes a broker a controller, or a controller a broker, or both.
    async fn change_voters(&mut self) {
        let cluster = Arc::clone(&self.cluster);
        let mut brokers: Vec<i32> = (1..=cluster.world.brokers).collect();
        brokers.shuffle(&mut rand::rng());
        let added = brokers.iter().copied().find(|id| !self.voters.contains(id));
        let removes = added.is_none() || (self.voters.len() > 2 && rand::random());
        let removed = brokers.iter().copied().find(|id| removes && self.voters.contains(id));
        tracing::info!("OPERATOR adds the voter {added:?} and removes the voter {removed:?}");

        *cluster.voters.lock() = None;
        self.voters.extend(added);
        self.voters.retain(|id| Some(*id) != removed);
        let mut all: Vec<i32> = (1..=cluster.world.nodes).collect();
        if cluster.world.quorum == Quorum::Fixed {
            // The voter that leaves is the last: the old voters must commit the change. It may be the active controller, which
            // other nodes do not find with the new list, so the voters that stay are the first.
            let stays = |id: &i32| self.voters.contains(id) && Some(*id) != added;
            all.shuffle(&mut rand::rng());
            all.sort_by_key(|id| (Some(*id) == removed, removed.is_some() && !stays(id)));
            for id in &all {
                if Some(*id) == removed {
                    while self.recorded(*id).is_none_or(|it| it.is_some()) {
                        sleep(LOOK_AGAIN).await;
                    }
                }
                self.restart(*id).await;
            }
        } else {
            if let Some(id) = added {
                self.restart(id).await;
                self.add_voter(id).await;
            }
            if let Some(id) = removed {
                self.remove_voter(id).await;
                self.restart(id).await;
            }
        }
        self.finish(&all).await;
    }

    /// Waits until these nodes do their whole part.
    async fn finish(&mut self, nodes: &[i32]) {
        let is_recorded = |id: i32| self.recorded(id).is_some_and(|it| it.is_some() == self.voters.contains(&id));
        let is_joined = self.cluster.world.is_joined();
        while !is_joined && !nodes.iter().copied().all(is_recorded) {
            self.read_complaints().await;
            sleep(LOOK_AGAIN).await;
        }
        *self.cluster.voters.lock() = (!is_joined).then(|| self.voters.clone());
        // A node that is only a controller serves before the others have looked at its disk. Then they send it the metadata.
        let end = self.cluster.image().map_or(-1, |image| image.offset);
        let cluster = Arc::clone(&self.cluster);
        let lags =
            |id: i32| id > cluster.world.brokers && cluster.machine(id).node().is_none_or(|it| it.image().offset < end);
        // Under Kafka's controllers, a replica without a log stays in the ISR if it is the last one.
        let lacks_leader = || is_joined && cluster.image().is_some_and(|image| !joined::leaderless(&image).is_empty());
        while nodes.iter().any(|id| lags(*id) || cluster.shortcoming(*id).is_some()) || lacks_leader() {
            self.read_complaints().await;
            if is_joined {
                self.elect_best_logs().await;
            } else {
                self.elect_where_all_logs_are_lost().await;
                self.give_missing_disks_up().await;
            }
            self.bring_strays_back().await;
            self.replace_leaders_with_gaps().await;
            sleep(LOOK_AGAIN).await;
        }
        tracing::info!("OPERATOR is done");
    }

    /// Such a partition waits in case the replaced disk returns. Only the operator knows that it does not.
    async fn elect_where_all_logs_are_lost(&mut self) {
        let Some(image) = self.cluster.image() else { return };
        for topic in image.topics.iter() {
            for (index, partition) in
                topic.partitions.iter().filter(|(_, it)| !it.has_leader() && it.replicas.len() > 1)
            {
                let has_lost = |id: &i32| {
                    let machine = self.cluster.machine(*id);
                    machine.node().is_some() && files::partition_dirs(&machine.disk(), &topic.name, *index).is_empty()
                };
                // A replica that lost its log while another one was in sync has an empty log by now.
                let is_empty = |id: &i32| {
                    self.cluster.replica(*id, &topic.name, *index).is_some_and(|it| it.reader().log_end_offset() == 0)
                };
                let replicas = &partition.replicas;
                if !replicas.iter().any(has_lost) || !replicas.iter().all(|id| has_lost(id) || is_empty(id)) {
                    continue;
                }
                elect_uncleanly(&mut self.client, &topic.name, *index).await;
            }
        }
    }

    /// Does what the brokers' logs and the doctor say: every disk that still exists is mounted, so the operator gives the others up
    /// once all replicas run. A fault at that moment could hide the best log from the election, so this waits for the last one.
    async fn give_missing_disks_up(&mut self) {
        let cluster = Arc::clone(&self.cluster);
        let waiting = || -> BTreeSet<_> {
            // The accident lasts until the operator has repaired it.
            let is_well = |id: i32| trouble::of(id).iter().all(|it| matches!(it, Trouble::Accident(_)));
            let is_active = |id: i32| cluster.image().is_some_and(|it| it.brokers.is_active(id));
            let is_up = |id: i32| cluster.machine(id).node().is_some() && is_well(id) && is_active(id);
            if !cluster.trouble_left().is_zero() || !(1..=cluster.world.brokers).all(is_up) {
                return BTreeSet::new();
            }
            let has_others = |name: &TopicPartition| {
                let image = cluster.image();
                image.is_some_and(|it| {
                    it.topics.partition(&name.topic, name.partition).is_some_and(|it| it.replicas.len() > 1)
                })
            };
            cluster.nodes().flat_map(|node| node.replicas.partitions_that_miss_a_log_dir()).filter(has_others).collect()
        };

        let before = waiting();
        if before.is_empty() {
            return;
        }
        sleep(READING_TIME).await;
        for name in waiting().intersection(&before) {
            elect_uncleanly(&mut self.client, &name.topic, name.partition).await;
        }
    }

    /// Restarts a node with a file for the wanted voters, and waits until it serves.
    async fn restart(&self, id: i32) {
        tracing::info!("OPERATOR restarts node {id}");
        let machine = self.cluster.machine(id);
        let down = self.cluster.stop(id).await;
        machine.set_properties(files::properties(&self.cluster.world, id, &self.voters));
        drop(down);
        while machine.node().is_none() {
            sleep(LOOK_AGAIN).await;
        }
    }

    async fn add_voter(&mut self, id: i32) {
        let directory_id = self.directory_ids[id as usize - 1];
        let listener = Listener::default()
            .with_name(StrBytes::from_static_str(CONTROLLER_LISTENER))
            .with_host(StrBytes::from_string(network::name(id)))
            .with_port(CONTROLLER_PORT);
        let request = AddRaftVoterRequest::default()
            .with_cluster_id(Some(StrBytes::from_static_str(files::cluster_id())))
            .with_timeout_ms(30_000)
            .with_voter_id(id)
            .with_voter_directory_id(directory_id)
            .with_listeners(vec![listener]);
        while self.recorded(id) != Some(Some(directory_id)) {
            let answer = self.client.ask_any::<AddRaftVoterResponse>(ApiKey::AddRaftVoter, 0, &request).await;
            tracing::info!("OPERATOR adds voter {id}: {:?}", answer.map(|it| (it.error_code, it.error_message)));
            sleep(ASK_AGAIN).await;
        }
    }

    async fn remove_voter(&mut self, id: i32) {
        loop {
            match self.recorded(id) {
                Some(None) => return,
                Some(Some(directory_id)) => {
                    let request = RemoveRaftVoterRequest::default()
                        .with_cluster_id(Some(StrBytes::from_static_str(files::cluster_id())))
                        .with_voter_id(id)
                        .with_voter_directory_id(directory_id);
                    let answer = self.client.ask_any::<RemoveRaftVoterResponse>(ApiKey::RemoveRaftVoter, 0, &request);
                    let answer = answer.await.map(|it| (it.error_code, it.error_message));
                    tracing::info!("OPERATOR removes voter {id}: {answer:?}");
                }
                None => {}
            }
            sleep(ASK_AGAIN).await;
        }
    }

    /// The disk with which a node votes, as the active controller says. `None` without one, or during a change.
    #[expect(clippy::option_option, reason = "an answer may be missing, and may name no voter")]
    fn recorded(&self, id: i32) -> Option<Option<Uuid>> {
        let node = self.cluster.machine(self.cluster.controller()?).node()?;
        let voters = node.controller.has_settled_voters().then(|| node.controller.quorum().voters)?;
        Some(voters.iter().find(|voter| voter.node.id == id).map(|voter| voter.node.directory_id))
    }
}
