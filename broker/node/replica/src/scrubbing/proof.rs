//! Deletes the log of a reassigned replica once a new replica has shown its committed records, and keeps it as `-stray` otherwise.

use std::sync::Arc;
use std::time::Duration;

use milena_storage::scrub::ClosedLog;
use tokio::time::sleep;

use super::api::{Status, Urgency};
use super::compare::{Comparison, Difference, Outcome, Party, describe};
use super::objects::LocalCopy;
use super::scrubber::{Scrubber, TARGET};
use crate::replica::unproven::Unproven;

/// How long a broker retries a failing proof before it keeps the old log. A restart of the new replica's broker takes less.
const PATIENCE: Duration = Duration::from_mins(5);
const PAUSE: Duration = Duration::from_secs(2);

/// Why an old log stays.
struct Kept {
    reason: String,
    /// Whether the new replica may lack records. Otherwise the logs only cannot be compared.
    is_alarm: bool,
}

impl Scrubber {
    /// Runs for ever. It compares one log at a time.
    pub(super) async fn keep_proving(self: &Arc<Self>) {
        let replicas = &self.node.replicas;
        loop {
            let mut has_failures = false;
            for mut log in replicas.unproven.take().await {
                let Kept { reason, is_alarm } = match Box::pin(self.prove(&log)).await {
                    Ok(None) => {
                        tracing::debug!(target: TARGET, "The old log of {} can go", log.name);
                        replicas.schedule_deletion(log.log_dir, log.deletion);
                        continue;
                    }
                    Ok(Some(kept)) => kept,
                    Err(reason) => {
                        let now = self.node.clock.monotonic();
                        if now < *log.fails_since.get_or_insert(now) + PATIENCE {
                            replicas.unproven.add(log);
                            has_failures = true;
                            continue;
                        }
                        Kept { reason: format!("no new replica has shown its records: {reason}"), is_alarm: true }
                    }
                };
                for path in &log.deletion.paths {
                    crate::env::blocking(|| {
                        replicas.directories().keep_unproven(log.log_dir, path, &log.name, &reason, is_alarm);
                    });
                }
            }
            if has_failures {
                sleep(PAUSE).await;
            }
        }
    }

    /// Returns why the log must stay, or `None` if it may go. The error says why nothing is known yet.
    async fn prove(self: &Arc<Self>, log: &Unproven) -> Result<Option<Kept>, String> {
        let (image, marker) = (self.node.image(), log.marker);
        // The topic is deleted.
        let Some(registration) = image.topics.partition_by_id(log.place.0, log.place.1) else { return Ok(None) };
        let broker =
            if registration.replicas.contains(&marker.successor) { marker.successor } else { registration.leader };
        if !self.is_enabled() || image.brokers.get(broker).is_none_or(|it| it.fenced) {
            return Err(format!("broker {broker} does not run"));
        }

        // The comparison begins at the highest log start, so it would miss records that the leader has lost.
        let leader = self.status_of(&Party::Replica(registration.leader), log.place).await?;
        if leader.lost_from.is_some() {
            return Err(format!("broker {} has lost its oldest segments", registration.leader));
        }
        if marker.log_start_offset < leader.given_up_end {
            let offsets = describe(std::slice::from_ref(&(marker.log_start_offset..leader.given_up_end)));
            return Ok(Some(Kept {
                reason: format!("broker {} has lost the offsets {offsets}", registration.leader),
                is_alarm: true,
            }));
        }

        let closed = ClosedLog {
            dir: log.deletion.paths.first().cloned().unwrap_or_default(),
            log_start_offset: marker.log_start_offset,
            log_end_offset: Some(marker.log_end_offset),
            is_compacted: marker.is_compacted,
            keys_end: 0,
            stop_offset: None,
        };
        let reader = crate::env::blocking(|| self.node.replicas.directories().read_closed(log.log_dir, &closed))?;
        let status = Status {
            log_start_offset: marker.log_start_offset,
            high_watermark: marker.high_watermark,
            last_stable_offset: marker.last_stable_offset,
            first_dirty_offset: marker.is_compacted.then_some(marker.keys_end),
            is_compacted: marker.is_compacted,
            ..Status::default()
        };
        let copy = LocalCopy { place: log.place, name: &log.name, reader: Arc::new(reader) };
        let parties = [Party::Old(Arc::clone(&copy.reader), status), Party::Replica(broker)];
        let offsets = marker.log_start_offset..marker.high_watermark;
        let is_compacted = marker.is_compacted && self.node.replicas.is_compacted(&image, log.place.0);
        let (place, urgency) = (log.place, Urgency::Now);
        let comparison = Comparison { place, parties: &parties, offsets, is_compacted, skips_replaced: false, urgency };

        let mut outcome = self.compare(&comparison).await;
        if !matches!(
            outcome,
            Ok(Outcome::Equal | Outcome::Damaged(_) | Outcome::Different(Difference { is_of_keys: false, .. }))
        ) {
            outcome = self.compare(&Comparison { skips_replaced: true, ..comparison }).await;
        }
        let new = self.status_of(&parties[1], log.place).await?;
        if new.lost_from.is_some() {
            return Err(format!("broker {broker} has lost its oldest segments"));
        }
        let uncertain = |reason| Ok(Some(Kept { reason, is_alarm: false }));
        match outcome? {
            // The tier must have what lies before the start of the new replica.
            Outcome::Equal => {
                let tier = self.node.image().tiers.get(log.place.0, log.place.1);
                let shown = copy.show(&self.node, &tier, new.log_start_offset).await;
                shown.map(|()| None).map_err(|error| error.to_string())
            }
            // It may have copied a part of a compacted log, without the later records that replace the rest.
            Outcome::Different(Difference { is_of_keys: true, .. }) if !registration.isr.contains(&broker) => {
                Err(format!("broker {broker} is not in sync"))
            }
            Outcome::Different(Difference { ranges, gaps, is_of_keys }) => {
                let offsets = describe(&ranges[1]);
                let doubt = if log.has_restarted && gaps[1].is_empty() {
                    "a power cut may have taken records from this log"
                } else if is_of_keys && new.first_dirty_offset > Some(marker.last_stable_offset) {
                    "it may have removed later tombstones already"
                } else {
                    let reason = format!("broker {broker} has other records at the offsets {offsets}");
                    return Ok(Some(Kept { reason, is_alarm: true }));
                };
                uncertain(format!("broker {broker} differs at the offsets {offsets}, but {doubt}"))
            }
            Outcome::Damaged(damage) => match (damage[0].first(), damage[1].first()) {
                (Some(own), _) => uncertain(format!("it is damaged, and cannot be compared: {}", own.reason)),
                // That replica may heal.
                (None, other) => Err(format!("broker {broker}: {}", other.map_or("", |other| &other.reason))),
            },
        }
    }
}
