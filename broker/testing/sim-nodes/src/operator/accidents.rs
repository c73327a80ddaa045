//! Which accident happens, and the steps that all of them share.
//!
//! The operator mends an accident only as the nodes' messages and the manual say.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::{ApiKey, ElectLeadersRequest, ElectLeadersResponse};
use milena_storage::disk::Crash;
use rand::seq::{IndexedRandom, SliceRandom};
use tokio::time::sleep;

use super::Operator;
use crate::cluster::LOOK_AGAIN;
use crate::trouble::{Lasting, Trouble};
use crate::world::{Kind, up_to};

const PAUSE_MAX: Duration = Duration::from_secs(8);
const LAG_MAX: Duration = Duration::from_secs(1);
const KINDS: [Kind; 9] = [
    Kind::WrongMounts,
    Kind::RemovedFiles,
    Kind::MovedPartitions,
    Kind::OlderCopies,
    Kind::FullDisks,
    Kind::StoreAccidents,
    Kind::LostLogs,
    Kind::Restores,
    Kind::Damage,
];

impl Operator {
    /// Returns false if it is time for another job.
    pub(super) async fn have_accident(&mut self) -> bool {
        let world = Arc::clone(&self.cluster.world);
        let kinds: Vec<Kind> = KINDS.into_iter().filter(|kind| world.has(*kind)).collect();
        let Some(&kind) = kinds.choose(&mut rand::rng()) else { return false };
        self.pause(PAUSE_MAX).await;
        let has_other_jobs = world.has(Kind::EmptyDisk) || world.has(Kind::Voters);
        if self.cluster.trouble_left().is_zero() || has_other_jobs && rand::random_ratio(1, 5) {
            return false;
        }

        let fragile: Vec<i32> = (1..=world.nodes).filter(|id| world.may_crash(*id)).collect();
        let id = *fragile.choose(&mut rand::rng()).expect("one machine may crash");
        tracing::info!("ACCIDENT {kind:?} of node {id}");
        self.kills = rand::random_ratio(2, 3);
        let mut troubles = vec![Trouble::Accident(id).begin()];
        match kind {
            Kind::WrongMounts if rand::random_ratio(1, 5) => self.swap_disks(id).await,
            Kind::WrongMounts => self.mount_late(id).await,
            Kind::RemovedFiles if rand::random() => self.remove_segments(id).await,
            Kind::RemovedFiles => self.remove_small_file(id).await,
            Kind::MovedPartitions => self.move_partition(id).await,
            Kind::OlderCopies => self.put_older_copy_back(id).await,
            Kind::Damage => self.damage(id).await,
            Kind::FullDisks => self.fill_disk(id).await,
            Kind::StoreAccidents => self.spoil_store(id).await,
            _ => {
                troubles.extend(self.all().into_iter().map(|id| Trouble::Accident(id).begin()));
                if kind == Kind::Restores { self.restore().await } else { self.remove_all_replicas().await }
            }
        }
        self.finish(&self.all()).await;
        true
    }

    pub(super) fn all(&self) -> Vec<i32> {
        (1..=self.cluster.world.nodes).collect()
    }

    /// Waits for a random time, or until the trouble is over.
    pub(super) async fn pause(&self, max: Duration) {
        sleep(up_to(max).min(self.cluster.trouble_left())).await;
    }

    /// Takes a node down, and at times all others before it. They start again when the result is dropped.
    pub(super) async fn interrupt(&self, id: i32) -> Vec<Lasting> {
        let mut nodes = self.all();
        nodes.retain(|other| *other != id);
        nodes.shuffle(&mut rand::rng());
        // A leader under load has records that no follower has.
        let lagging = nodes.iter().filter(|_| self.kills).map(|other| Trouble::Lost(id, *other).begin());
        let _lagging: Vec<Lasting> = lagging.collect();
        sleep(up_to(LAG_MAX)).await;

        nodes.truncate(if rand::random() { nodes.len() } else { 0 });
        nodes.push(id);
        self.take_down(&nodes).await
    }

    /// Kills these nodes, or stops them one after the other. They start again when the result is dropped.
    pub(super) async fn take_down(&self, nodes: &[i32]) -> Vec<Lasting> {
        let kills = self.kills && nodes.iter().all(|id| self.cluster.world.may_crash(*id));
        tracing::info!("OPERATOR takes {nodes:?} down, by a kill: {kills}");
        let mut down = Vec::new();
        for &id in nodes {
            let machine = self.cluster.machine(id);
            // A signal ends a start at once.
            if kills || machine.is_starting() {
                machine.crash(Crash::Process);
            }
            down.push(self.cluster.stop(id).await);
            machine.take_complaint();
        }
        down
    }

    /// A node that has ended must name the command that helps.
    pub(super) async fn read_complaints(&self) {
        for machine in self.cluster.machines.iter().filter(|machine| !machine.is_running()) {
            let Some((complaint, _down)) = machine.take_complaint() else { continue };
            assert!(complaint.contains("--join"), "node {} ends and names no command: {complaint}", machine.id);
            self.join(machine.id).await;
        }
    }

    /// `milena storage recover --join --yes`
    pub(super) async fn join(&self, id: i32) {
        let node = self.cluster.machines[id as usize - 1].open_stopped().await;
        tracing::info!("OPERATOR lets node {id} join: {:?}", node.join());
    }

    /// Lets a node that returns lead its partitions again, as the controller would after some minutes.
    pub(super) async fn let_lead(&mut self, id: i32, patience: Duration) {
        let until_whole = async {
            while self.cluster.shortcoming(id).is_some() && !self.cluster.trouble_left().is_zero() {
                sleep(LOOK_AGAIN).await;
            }
        };
        _ = tokio::time::timeout(patience, until_whole).await;
        let request = ElectLeadersRequest::default().with_topic_partitions(None).with_timeout_ms(2_000);
        _ = self.client.ask_any::<ElectLeadersResponse>(ApiKey::ElectLeaders, 2, &request).await;
    }
}
