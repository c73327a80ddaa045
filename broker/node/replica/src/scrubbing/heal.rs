//! A replica mends its own damage with the batches of other replicas.
//!
//! It says that it heals, and then asks the others whether they do, so two never heal at once. A replica that serves goes on
//! serving. One that is offline, or whose log a start has refused, comes back when it is mended.

mod head;
mod mending;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use milena_protocol::Offset;
use milena_storage::LogReader;
use milena_storage::scrub::{Aim, Damage, Method, Question, ScrubError};
use tokio::time::{Instant, sleep, timeout};

use super::api::{Answer, Ask, Job, Urgency};
use super::scrubber::{Scrubber, TARGET};
use crate::replica::damage::Damaged;
use crate::replica::partition::Partition;
use crate::store_access::Place;
use mending::Patient;

/// The pause between two attempts to heal. It doubles up to `PAUSE_MAX` if the attempts read segments.
const PAUSE: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_hours(1);
const LOOK_AGAIN: Duration = Duration::from_mins(1);
/// How often an attempt asks again while another replica heals, or the cleaner works on the log.
const TURN_TRIES: usize = 20;

/// Why a replica was not healed.
#[derive(Debug)]
pub(super) struct Obstacle {
    pub(super) reason: String,
    /// Whether the attempt has read a segment.
    is_costly: bool,
}

impl Obstacle {
    fn cheap(reason: impl ToString) -> Self {
        Self { reason: reason.to_string(), is_costly: false }
    }

    fn costly(reason: impl ToString) -> Self {
        Self { reason: reason.to_string(), is_costly: true }
    }
}

/// The replica heals until this is dropped.
struct Healing<'a>(&'a Scrubber);

impl Drop for Healing<'_> {
    fn drop(&mut self) {
        *self.0.healed.lock() = None;
    }
}

impl Scrubber {
    /// Heals what reads and starts find, and tries again what could not be healed. Runs for ever.
    pub(super) async fn keep_healing(self: &Arc<Self>) {
        // The last pause of each replica, and its end. Damage that comes back at once must not keep a partition flapping.
        let mut pauses: BTreeMap<Place, (Duration, Instant)> = BTreeMap::new();
        loop {
            let damaged = self.damage().all();
            pauses.retain(|_, (pause, end)| end.elapsed() < *pause * 4);
            for place in damaged.keys().filter(|_| self.is_enabled()) {
                let (pause, end) = pauses.get(place).copied().unwrap_or((PAUSE / 2, Instant::now()));
                if end <= Instant::now() {
                    let outcome = self.heal_apart(*place, Job::Heal).await;
                    let has_read = outcome.map_or_else(|obstacle| obstacle.is_costly, |repairs| !repairs.is_empty());
                    if has_read {
                        let pause = PAUSE_MAX.min(pause * 2);
                        pauses.insert(*place, (pause, Instant::now() + pause));
                    }
                }
            }
            if damaged.is_empty() {
                // The leader of a scrub asks for the healing, so that it can report it. It may fail before it does.
                _ = timeout(LOOK_AGAIN, self.damage().added.notified()).await;
            } else {
                sleep(PAUSE.mul_f64(1.0 + rand::random::<f64>())).await;
            }
        }
    }

    /// Heals in a separate task, so that the `.cleaned` files are swapped in or removed even if the caller is dropped. Returns a
    /// sentence for each repair.
    pub(super) async fn heal_apart(self: &Arc<Self>, place: Place, job: Job) -> Result<Vec<String>, Obstacle> {
        let this = Arc::clone(self);
        let task = tokio::spawn(async move {
            let _alone = this.healing.lock().await;
            let is_own = matches!(job, Job::Heal);
            let outcome = Box::pin(this.heal(place, job)).await;
            if is_own && let Err(obstacle) = &outcome {
                this.note_obstacle(place, obstacle);
                this.damage().added.notify_one();
            }
            outcome
        });
        task.await.map_err(Obstacle::costly)?
    }

    fn note_obstacle(&self, place: Place, Obstacle { reason, .. }: &Obstacle) {
        let mut is_new = false;
        self.damage().change(place, |it| {
            is_new = it.obstacle.replace(reason.clone()).as_ref() != Some(reason)
                && (it.reason().is_some() || it.lacks_head);
        });
        if let Some(topic) = self.node.image().topics.by_id(place.0).filter(|_| is_new) {
            tracing::warn!(target: TARGET, "{}-{} cannot heal yet, because {reason}", topic.name, place.1);
        }
    }

    async fn heal(self: &Arc<Self>, place: Place, job: Job) -> Result<Vec<String>, Obstacle> {
        let damaged = self.damage().get(place).unwrap_or_default();
        if let Some((log_dir, _)) = damaged.refusal {
            return self.heal_refused(place, log_dir, &damaged).await;
        }
        let Some(partition) = self.node.replicas.hosted(place).filter(|_| !*self.stopping.borrow()) else {
            self.damage().forget(place);
            return Err(Obstacle::cheap("its replica is offline"));
        };

        let heals_head = matches!(job, Job::Heal);
        let (aims, preferred) = match job {
            Job::Fill(offsets) => {
                (offsets.into_iter().map(|it| (Aim::Gaps(it), "it had a gap".to_owned())).collect(), None)
            }
            Job::Replace(broker, ranges) => {
                let aim = |range| (Aim::Replace(range), format!("the operator has preferred broker {broker}"));
                (ranges.into_iter().rev().map(aim).collect(), Some(broker))
            }
            Job::GiveUpHead => return self.give_up_below(&partition, Offset::MAX, 0).await.map(|()| Vec::new()),
            Job::Heal | Job::Digest(..) => (self.damaged_segments(&partition, &damaged).await, None),
        };
        let mut repairs = if aims.is_empty() { Vec::new() } else { self.mend_all(&partition, aims, preferred).await? };

        let is_healed = self.damage().get(place).is_some_and(|it| it.is_offline && it.segments.is_empty());
        if is_healed {
            // Damage that a read finds from now on takes the replica offline again.
            self.damage().change(place, |it| it.is_offline = false);
            if self.node.replicas.revive(&partition).await {
                tracing::info!(target: TARGET, "{} is healed, and online again", partition.topic_partition);
            } else {
                self.damage().change(place, |it| it.is_offline = true);
            }
        }
        if heals_head {
            repairs.extend(self.heal_head(&partition).await?);
        }
        Ok(repairs)
    }

    /// Reads the segments that are suspected, and returns all that are damaged, the oldest first.
    async fn damaged_segments(&self, partition: &Partition, damaged: &Damaged) -> Vec<(Aim, String)> {
        let (place, reader) = (partition.place(), partition.shared_reader());
        for base_offset in damaged.suspects.iter().copied() {
            let found = self.check_segments(&reader, base_offset, base_offset).await;
            self.damage().change(place, |it| _ = it.suspects.remove(&base_offset));
            for reason in self.damage().on_scrub(place, &(0..0), &found.unwrap_or_default()) {
                tracing::error!(target: TARGET, "A scrub has found damage in {}: {reason}", partition.topic_partition);
            }
        }

        // Retention or a truncation may have removed some.
        self.damage().change(place, |it| it.segments.retain(|base_offset, _| reader.has_segment(*base_offset)));
        let segments = self.damage().get(place).unwrap_or_default().segments;
        segments.into_iter().map(|(base_offset, reason)| (Aim::Damage(base_offset), reason)).collect()
    }

    /// The damage in the segments from the one that holds `first` to the one that holds `last`.
    async fn check_segments(
        &self,
        reader: &Arc<LogReader>,
        first: Offset,
        last: Offset,
    ) -> Result<Vec<Damage>, ScrubError> {
        let offsets = first.max(reader.log_start_offset())..reader.end_after_bytes(last, 0);
        let question = Question { offsets, method: Method::Batches, secret: [0; 2] };
        Ok(self.reading.digest(Arc::clone(reader), question, Urgency::Now).await?.damage)
    }

    /// Mends each segment. If a damaged one cannot be mended, the others still are.
    async fn mend_all(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        aims: Vec<(Aim, String)>,
        preferred: Option<i32>,
    ) -> Result<Vec<String>, Obstacle> {
        let (_healing, sources) = self.take_turn(partition.place(), preferred).await?;
        let mut tries = 0..TURN_TRIES;
        let _turn = loop {
            match self.node.replicas.host().rewriting.take(partition.place()) {
                Some(turn) => break turn,
                None if tries.next().is_some() && !*self.stopping.borrow() => sleep(PAUSE).await,
                None => return Err(Obstacle::cheap("the cleaner works on its log")),
            }
        };

        let (mut repairs, mut obstacle) = (Vec::new(), None);
        for (aim, reason) in aims {
            match self.mend(&Patient::Open(partition), aim.clone(), reason, &sources).await {
                Ok(repair) => repairs.extend(repair),
                // A gap that stays may lack the tombstones of earlier records.
                Err(reason) if !matches!(aim, Aim::Damage(_)) => return Err(Obstacle::costly(reason)),
                Err(reason) => _ = obstacle.get_or_insert(Obstacle::costly(reason)),
            }
        }
        obstacle.map_or(Ok(repairs), Err)
    }

    /// Mends one segment of a log that a start has refused. If that was not the only one, the next opening says so.
    async fn heal_refused(
        self: &Arc<Self>,
        place: Place,
        log_dir: usize,
        damaged: &Damaged,
    ) -> Result<Vec<String>, Obstacle> {
        let replicas = &self.node.replicas;
        let Some((reserved, config)) = replicas.reserve(place).filter(|_| replicas.hosted(place).is_none()) else {
            self.damage().forget(place);
            return Err(Obstacle::cheap("this broker has that replica no more"));
        };
        let (_healing, sources) = self.take_turn(place, None).await?;
        let (reader, recovery_point) =
            crate::env::blocking(|| replicas.read_refused(place, log_dir)).map_err(Obstacle::costly)?;
        let (reader, suspect) = (Arc::new(reader), damaged.suspects.first().copied().unwrap_or(0));

        // A start blames a hole on the segment after it.
        let found = self.check_segments(&reader, suspect - 1, suspect).await.map_err(Obstacle::costly)?;
        let Some(Damage { base_offset, reason }) = found.into_iter().find(|it| it.base_offset < recovery_point) else {
            return Err(Obstacle::costly("its segments show no damage that another replica could mend"));
        };
        let patient = Patient::Refused { place, name: &reserved.1, log_dir, reader, config };
        let repair = self.mend(&patient, Aim::Refused(base_offset, recovery_point), reason, &sources).await;
        let repair = repair.map_err(Obstacle::costly)?;
        self.damage().forget(place);
        replicas.reopen(place, log_dir);
        Ok(repair.into_iter().collect())
    }

    /// Waits until no other replica heals. Also returns the brokers that may give batches, the in-sync ones first.
    async fn take_turn(&self, place: Place, preferred: Option<i32>) -> Result<(Healing<'_>, Vec<i32>), Obstacle> {
        let registration = self.node.image().topics.partition_by_id(place.0, place.1).cloned();
        let registration = registration.ok_or_else(|| Obstacle::cheap("its topic is deleted"))?;
        let mut others: Vec<i32> = registration.replicas.iter().copied().filter(|id| *id != self.node.id).collect();
        others.sort_by_key(|id| (!registration.isr.contains(id), *id == registration.leader));
        if others.is_empty() {
            return Err(Obstacle::cheap("the partition has no other replica"));
        }

        for _ in 0..TURN_TRIES {
            *self.healed.lock() = Some(place);
            let healing = Healing(self);
            let answers = join_all(others.iter().map(|id| self.ask_other(*id, place, Ask::Status))).await;
            let statuses = others.iter().zip(answers).filter_map(|(id, answer)| match answer {
                Ok(Answer::Status(status)) => Some((*id, status)),
                _ => None,
            });
            let statuses: Vec<_> = statuses.collect();
            if statuses.iter().all(|(_, status)| !status.is_healing) {
                let sources = statuses.iter().filter(|(id, status)| preferred.map_or(status.is_source, |it| it == *id));
                let sources: Vec<i32> = sources.map(|(id, _)| *id).collect();
                return if sources.is_empty() {
                    Err(Obstacle::cheap("no other replica can be read"))
                } else {
                    Ok((healing, sources))
                };
            }
            drop(healing);
            let mut stopping = self.stopping.subscribe();
            _ = timeout(PAUSE.mul_f64(rand::random()), stopping.wait_for(|is_stopping| *is_stopping)).await;
        }
        Err(Obstacle::cheap("another replica is healing"))
    }
}
