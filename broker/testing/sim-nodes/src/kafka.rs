//! With `--joined`: a model of Apache Kafka's controllers, which the brokers join (`docs/joining.md`).
//!
//! Three controllers share one log, so Raft itself is not simulated. Brokers still see Raft's effects: records that are not committed
//! yet, elections that drop such records, and snapshots. The controllers run as tasks of the clients' host.
//!
//! In two of three seeds (`kafka-sessions`), the network removes Milena's additions from the messages between brokers,
//! so they replicate by Kafka's rules. Some seeds (`old-kafka`) have the request versions of Kafka 3.9, and no eligible
//! leader replicas.
//!
//! This mode omits the features that are off while joined, and the faults after which Kafka may lose acknowledged
//! records. If a partition has no leader, the operator compares the logs, and elects the best one.

mod election;
mod quorum;
mod rules;
mod server;
pub(crate) mod sessions;

use std::sync::Arc;
use std::time::Duration;

use rand::seq::IndexedRandom;
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::quorum::Quorum;
use crate::cluster::Cluster;
use crate::trouble::{self, Trouble};
use crate::world::{Kind, up_to};
use crate::{faults, network, process};

/// The ids of the controllers. No node has them.
pub(crate) const CONTROLLERS: [i32; 3] = [7, 8, 9];
pub(crate) const PORT: u16 = 9193;
const STEP: Duration = Duration::from_millis(4);
const FAULTS: [Kind; 4] = [Kind::Kill, Kind::PausedProcess, Kind::Cut, Kind::RefusingPort];

/// Runs the controllers, and breaks one of them at a time until the trouble is over.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    let quorum = Quorum::start(Arc::clone(&cluster.world));
    let serve = async {
        let mut processes = CONTROLLERS.map(|id| (id, JoinSet::new()));
        loop {
            for (id, process) in &mut processes {
                if Trouble::Down(*id).is_present() {
                    process.shutdown().await;
                } else if process.is_empty() {
                    process.spawn(server::run(*id, Arc::clone(&quorum)));
                }
            }
            quorum.lock().step(process::now());
            sleep(STEP).await;
        }
    };

    let disturb = async {
        let kinds: Vec<Kind> = FAULTS.into_iter().filter(|kind| cluster.world.has(*kind)).collect();
        while let Some(&kind) = { kinds.choose(&mut rand::rng()) } {
            sleep(up_to(cluster.world.pause_max * 4)).await;
            if cluster.trouble_left().is_zero() {
                return;
            }

            let (id, broker) = (quorum.lock().leader, rand::random_range(1..=cluster.world.brokers));
            let _trouble = match kind {
                Kind::Kill => Trouble::Down(id).begin(),
                Kind::PausedProcess => Trouble::Paused(id).begin(),
                Kind::Cut if rand::random() => Trouble::Held(id, broker).begin(),
                Kind::Cut => Trouble::Lost(broker, id).begin(),
                _ => {
                    network::reset(id, PORT);
                    Trouble::Refusing(id, PORT).begin()
                }
            };
            sleep(faults::length(&cluster, kind).min(cluster.trouble_left())).await;
        }
    };
    tokio::join!(serve, disturb);
}

/// Whether no controller has any trouble.
pub(crate) fn is_well() -> bool {
    CONTROLLERS.into_iter().all(|id| trouble::of(id).is_empty())
}

/// Whether the process of this controller runs.
fn runs(id: i32) -> bool {
    !Trouble::Down(id).is_present() && !Trouble::Paused(id).is_present()
}
