//! A replica whose oldest segments have vanished asks the others whether their records are deleted.

use std::sync::Arc;

use futures_util::future::join_all;
use milena_protocol::Offset;
use milena_storage::scrub::Aim;

use super::Obstacle;
use crate::replica::partition::Partition;
use crate::scrubbing::api::{Answer, Ask};
use crate::scrubbing::scrubber::{Scrubber, TARGET};

impl Scrubber {
    /// Copies the lost records that another replica has, and gives up those that none has. Returns a sentence for each repair.
    pub(super) async fn heal_head(self: &Arc<Self>, partition: &Arc<Partition>) -> Result<Vec<String>, Obstacle> {
        let (place, reader) = (partition.place(), partition.reader());
        let mut repairs = Vec::new();
        while reader.lost_from().is_some() {
            let registration = self.node.replicas.registration(partition);
            let registration = registration.ok_or_else(|| Obstacle::cheap("its topic is deleted"))?;
            let (replicas, leader) = (registration.replicas.clone(), registration.leader);
            let others: Vec<i32> = replicas.into_iter().filter(|id| *id != self.node.id).collect();
            let answers = join_all(others.iter().map(|id| self.ask_other(*id, place, Ask::Status))).await;

            let (mut lowest_start, mut deleted_end, mut silent) = (Offset::MAX, 0, None);
            for (id, answer) in others.into_iter().zip(answers) {
                let Ok(Answer::Status(status)) = answer else {
                    // A reassignment away from a dead broker must complete. The proof then keeps that broker's log.
                    silent = silent.or(Some(id).filter(|id| !registration.removing_replicas.contains(id)));
                    continue;
                };
                if status.log_start_offset < status.log_end_offset {
                    lowest_start = lowest_start.min(status.log_start_offset);
                }
                if id == leader {
                    deleted_end = status.lost_from.unwrap_or(status.log_start_offset);
                }
            }
            let gone_end = if silent.is_none() { lowest_start.max(deleted_end) } else { deleted_end };
            self.give_up_below(partition, gone_end, deleted_end).await?;

            let Some(from) = reader.lost_from().map(|from| from.max(lowest_start)) else { break };
            if from >= reader.log_start_offset() {
                let broker = silent.unwrap_or(leader);
                return Err(Obstacle::cheap(format!(
                    "broker {broker} may have its oldest records, and does not answer"
                )));
            }
            let aims = vec![(Aim::Head(from), "its oldest segments were missing".to_owned())];
            repairs.extend(self.mend_all(partition, aims, None).await?);
        }
        self.damage().change(place, |it| it.lacks_head = false);
        Ok(repairs)
    }

    /// Gives up the lost records below `end`, and remembers those that nobody has deleted.
    pub(super) async fn give_up_below(
        &self,
        partition: &Partition,
        end: Offset,
        deleted_end: Offset,
    ) -> Result<(), Obstacle> {
        let (reader, name) = (partition.reader(), &partition.topic_partition);
        let lost = reader.deleted_end().max(deleted_end)..end.min(reader.log_start_offset());
        if !lost.is_empty() {
            tracing::info!(target: TARGET, "No replica gives {name} its missing offsets {} to {}", lost.start, lost.end - 1);
            self.given_up.lock().insert(partition.place(), lost.end);
        }
        partition.with_log(|log| log.give_up_below(end)).await.map_err(Obstacle::costly)
    }
}
