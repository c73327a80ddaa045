//! A replica whose oldest segments have vanished asks the others whether their records are deleted.

use std::sync::Arc;

use futures_util::future::join_all;
use milena_protocol::Offset;
use milena_storage::scrub::Aim;

use super::Obstacle;
use crate::replica::partition::Partition;
use crate::scrubbing::api::{Answer, Ask};
use crate::scrubbing::scrubber::Scrubber;

impl Scrubber {
    /// Copies the lost records that another replica has, and gives up those that none has. Returns a sentence for each repair.
    pub(super) async fn heal_head(self: &Arc<Self>, partition: &Arc<Partition>) -> Result<Vec<String>, Obstacle> {
        let (place, reader) = (partition.place(), partition.reader());
        let mut repairs = Vec::new();
        while reader.lost_from().is_some() {
            let registration = self.node.replicas.registration(partition);
            let (replicas, leader) = registration.map(|it| (it.replicas.clone(), it.leader)).unwrap_or_default();
            let others: Vec<i32> = replicas.into_iter().filter(|id| *id != self.node.id).collect();
            let answers = join_all(others.iter().map(|id| self.ask_other(*id, place, Ask::Status))).await;

            let (mut lowest_start, mut deleted_end, mut silent) = (Offset::MAX, 0, None);
            for (id, answer) in others.into_iter().zip(answers) {
                let Ok(Answer::Status(status)) = answer else {
                    silent = Some(id);
                    continue;
                };
                lowest_start = lowest_start.min(status.log_start_offset);
                if id == leader {
                    deleted_end = status.lost_from.unwrap_or(status.log_start_offset);
                }
            }
            let gone_end = if silent.is_none() { lowest_start.max(deleted_end) } else { deleted_end };
            partition.with_log(|log| log.give_up_below(gone_end)).await.map_err(Obstacle::costly)?;

            let Some(from) = reader.lost_from().map(|from| from.max(lowest_start)) else { break };
            if from >= reader.log_start_offset() {
                let broker = silent.unwrap_or(leader);
                return Err(Obstacle::cheap(format!("broker {broker} may have its oldest records, and is silent")));
            }
            let aims = vec![(Aim::Head(from), "its oldest segments were missing".to_owned())];
            repairs.extend(self.mend_all(partition, aims, None).await?);
        }
        self.damage().change(place, |it| it.lacks_head = false);
        Ok(repairs)
    }
}
