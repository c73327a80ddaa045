//! Deletes the topic and undeletes it, at times in place of a newer one. No option accepts a loss.
//!
//! A fault may leave no complete log, and the brokers then refuse. An undelete that finishes must return every acknowledged
//! batch at its offset, no batch of another life, and the group's offset. After the last fault, it must finish.

use std::time::Duration;

use milena_metadata::deleted::DeletedState;
use milena_mirror::undelete::api::{KEY, Request, Response, Wanted};
use milena_protocol::kafka_uuid;
use tokio::time::sleep;
use uuid::Uuid;

use super::{Life, Owner, TOPIC};
use crate::checks::stored;
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::node::Machine;
use crate::simulation::AT_WORK;
use crate::world::{Kind, up_to};
use crate::{offsets, process};

/// Maximum time between the deletion and the undelete.
const UNNOTICED_MAX: Duration = Duration::from_secs(3);
const RETRY_BACKOFF: Duration = Duration::from_millis(300);
/// After so many errors, the owner purges the topic.
const ERRORS_MAX: usize = 20;
/// The group's offset in the topic that is replaced.
const OTHER_OFFSET: i64 = 0;
/// These can take the chosen log before another replica has copied it.
const TAKE_LOGS: [Kind; 6] =
    [Kind::EmptyDisk, Kind::WrongMounts, Kind::RemovedFiles, Kind::MovedPartitions, Kind::OlderCopies, Kind::FullDisks];

impl Owner {
    /// Returns the life with its new id, or `None` if the brokers have refused and the topic is purged.
    pub(super) async fn delete_and_undelete(&mut self, mut life: Life) -> Option<Life> {
        let committed = life.acknowledged.last().expect("each life has a batch").offset + 1;
        self.commit(life.id, committed).await;
        let must_succeed = is_mended(&self.cluster);
        self.delete(life.id).await;

        let mut newer = None;
        if rand::random_ratio(1, 3) {
            let mut other = self.create().await;
            self.write(&mut other).await;
            self.commit(other.id, OTHER_OFFSET).await;
            newer = Some(other.id);
        }
        sleep(up_to(UNNOTICED_MAX)).await;

        life.id = match self.undelete(life.id).await {
            Ok(id) => id,
            Err(error) => {
                assert!(!must_succeed, "a healthy cluster does not undelete {TOPIC}: {error}");
                if let Some(id) = newer {
                    self.delete(id).await;
                }
                return None;
            }
        };

        assert_eq!(offsets::fetch(&mut self.client).await, committed, "the group's offset in the undeleted {TOPIC}");
        self.write(&mut life).await;
        until_served(&self.cluster, &life).await;
        life.check(&self.cluster);
        tracing::info!("{TOPIC} is undeleted with {} batches", life.acknowledged.len());
        Some(life)
    }

    /// A commit names the topic, so its coordinator must know this life first.
    async fn commit(&mut self, id: Uuid, offset: i64) {
        while !is_known_to_active_brokers(&self.cluster, id) {
            sleep(LOOK_AGAIN).await;
        }
        offsets::commit(&mut self.client, offset).await;
    }

    /// Returns the id of the open topic, or the last error once no late request can create one.
    async fn undelete(&mut self, id: Uuid) -> Result<Uuid, String> {
        let (mut errors, mut last_error) = (0, "it is not kept".to_owned());
        loop {
            let image = self.image().await;
            let Some(entry) = image.deleted.get(id).filter(|entry| entry.state == DeletedState::Kept) else {
                return Err(last_error);
            };
            if let Some(undelete) = &entry.undelete {
                if self.finish(undelete.topic_id).await {
                    return Ok(undelete.topic_id);
                }
                self.delete(undelete.topic_id).await;
                continue;
            }

            let topic_id = kafka_uuid::encode(id);
            if errors < ERRORS_MAX {
                let wanted = Wanted {
                    topic_id,
                    name: TOPIC.to_owned(),
                    replaces: image.topics.by_name(TOPIC).map(|topic| kafka_uuid::encode(topic.id)),
                    accepts_incomplete: false,
                    accepts_unkept: false,
                };
                if let Err(error) = self.call(&Request::Begin(wanted)).await {
                    errors += 1;
                    last_error = error;
                }
            } else {
                _ = self.call(&Request::Purge { topic_id }).await;
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    /// Returns whether the topic has opened. It gives up only in a world that can take the chosen log.
    async fn finish(&mut self, new_id: Uuid) -> bool {
        let may_give_up = TAKE_LOGS.into_iter().any(|kind| self.cluster.world.has(kind));
        let deadline = process::now() + self.cluster.world.patience();
        let request = Request::Finish { new_topic_id: kafka_uuid::encode(new_id) };
        while self.call(&request).await != Ok(Response::Done) {
            if may_give_up && process::now() > deadline {
                return false;
            }
            sleep(RETRY_BACKOFF).await;
        }
        true
    }

    /// Asks any broker.
    async fn call(&mut self, request: &Request) -> Result<Response, String> {
        let broker = rand::random_range(1..=self.cluster.world.brokers);
        let body = serde_json::to_vec(request).expect("a request can be written");
        let answer = self.client.call_own(broker, KEY, &body).await.map_err(|error| error.to_string())?;
        let (code, rest) = answer.split_first_chunk().expect("a response has an error code");
        let response = match i16::from_be_bytes(*code) {
            0 => Ok(serde_json::from_slice(rest).expect("a response is JSON")),
            code => Err(format!("error {code}: {}", String::from_utf8_lossy(rest))),
        };
        tracing::info!("OPERATOR sends {request:?} to broker {broker}: {response:?}");
        response
    }
}

/// Whether all faults and accidents are over, and all nodes do their whole part.
fn is_mended(cluster: &Cluster) -> bool {
    let is_calm = cluster.history.lock().is_calm;
    let has_operator = AT_WORK.lock().contains(&"operator");
    is_calm && !has_operator && (1..=cluster.world.nodes).all(|id| cluster.shortcoming(id).is_none())
}

fn is_known_to_active_brokers(cluster: &Cluster, id: Uuid) -> bool {
    let mut active = cluster.machines.iter().filter(|machine| cluster.is_active(machine.id));
    active.all(|machine| machine.node().is_none_or(|node| node.image().topics.by_id(id).is_some()))
}

/// Waits for a replica of the new topic with all batches. An absent broker's directory may still be the deleted topic's.
async fn until_served(cluster: &Cluster, life: &Life) {
    let deadline = process::now() + cluster.trouble_left() + cluster.world.patience() * 2;
    while !cluster.machines.iter().any(|machine| has_all(machine, life)) {
        assert!(process::now() < deadline, "the undeleted {TOPIC} lacks some of {:?}", life.acknowledged);
        sleep(LOOK_AGAIN).await;
    }
}

fn has_all(machine: &Machine, life: &Life) -> bool {
    let log = stored::log(&machine.disk(), TOPIC, 0);
    machine.node().is_some_and(|node| node.replicas.get(life.id, 0).is_ok())
        && life.acknowledged.iter().all(|batch| log.contains(batch))
}
