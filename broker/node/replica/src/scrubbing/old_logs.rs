//! Checks the logs that reassignments have removed from this broker. A log is deleted once a comparison shows that an
//! in-sync replica has its committed records, and is kept as `-stray` if they differ. Until then it waits.
//!
//! A reassignment completes without this check, because the old broker may be dead.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use milena_integrity::{Check, LANES, OldLog, Peer, lane};
use milena_metrics::verification::LogProblem;
use milena_protocol::Offset;
use milena_storage::LogReader;
use milena_storage::scrub::ClosedLog;
use milena_utils::Backoff;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use super::api::{Status, Urgency};
use super::compare::{Comparison, Difference, Outcome, Party, describe};
use super::objects::LocalCopy;
use super::scrubber::{Scrubber, TARGET};
use crate::env::{self, FewTasks};
use crate::events::{self, Event};
use crate::replica::repair::reassigned_logs::Unproven;

/// The pause after a failed attempt doubles up to `PAUSE_MAX`. A change of the partition's metadata ends the pause.
const PAUSE: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_mins(30);

/// Why an old log stays.
struct Kept {
    reason: String,
    /// Whether the new replica may lack records. If false, the comparison was only inconclusive.
    is_alarm: bool,
}

impl Scrubber {
    /// Runs for ever.
    pub(super) async fn keep_checking(self: &Arc<Self>) {
        let (lanes, mut checks) = (<[Mutex<()>; LANES]>::default(), FuturesUnordered::new());
        loop {
            tokio::select! {
                biased;
                logs = self.node.replicas.unproven.take() => {
                    checks.extend(logs.into_iter().map(|log| Box::pin(self.settle(log, &lanes))));
                }
                Some(()) = checks.next() => {}
            }
        }
    }

    /// Checks one log until it is deleted or quarantined.
    async fn settle(self: &Arc<Self>, log: Unproven, lanes: &[Mutex<()>; LANES]) {
        let (replicas, path) = (&self.node.replicas, log.deletion.paths.first().cloned().unwrap_or_default());
        let partition_epoch = || {
            self.node
                .image()
                .topics
                .partition_by_id(log.partition_id.topic_id, log.partition_id.partition)
                .map(|it| it.partition_epoch)
        };
        let mut backoff = Backoff::new(PAUSE, PAUSE_MAX);
        let kept = loop {
            let (epoch, reader) = (partition_epoch(), self.read_old(&log, &path));
            let bytes = reader.as_ref().map_or(0, |reader| reader.size_in_bytes());
            let outcome = match reader {
                // The topic is deleted.
                _ if epoch.is_none() => Ok(None),
                Ok(reader) => {
                    let _lane = lanes[lane(bytes, false)].lock().await;
                    Box::pin(self.check(&log, reader)).await
                }
                Err(reason) => Err(reason),
            };
            let reason = match outcome {
                Ok(kept) => break kept,
                Err(reason) => format!("{} uses {bytes} bytes: {reason}", path.display()),
            };

            let problem = LogProblem { topic: log.name.topic.to_string(), partition: log.name.partition, reason };
            self.unverified.lock().insert(path.clone(), problem);
            let mut changes = replicas.changes();
            sleep(PAUSE).await;
            let rest = backoff.next_pause().saturating_sub(PAUSE);
            _ = timeout(rest, changes.wait_for(|_| partition_epoch() != epoch)).await;
        };

        self.unverified.lock().remove(&path);
        if let Some(Kept { reason, is_alarm }) = kept {
            env::blocking(FewTasks::OfNode, || {
                replicas.directories().keep_unproven(log.log_dir, &path, &log.name, &reason, is_alarm);
            });
        } else {
            tracing::debug!(target: TARGET, "The old log of {} can go", log.name);
            replicas.schedule_deletion(log.log_dir, log.deletion);
        }
    }

    fn read_old(
        &self,
        &Unproven { log_dir, marker, .. }: &Unproven,
        path: &std::path::Path,
    ) -> Result<Arc<LogReader>, String> {
        let closed = ClosedLog {
            dir: path.to_owned(),
            log_start_offset: marker.log_start_offset,
            log_end_offset: Some(marker.log_end_offset),
            is_compacted: marker.is_compacted,
            first_dirty_offset: Some(marker.first_dirty_offset),
            stop_offset: None,
        };
        env::blocking(FewTasks::OfNode, || self.node.replicas.directories().read_closed(log_dir, &closed)).map(Arc::new)
    }

    /// Returns why the log must be kept, or `None` if it may be deleted. An error says why this cannot be decided yet.
    async fn check(self: &Arc<Self>, log: &Unproven, reader: Arc<LogReader>) -> Result<Option<Kept>, String> {
        let (image, marker) = (self.node.image(), log.marker);
        let Some(registration) = image.topics.partition_by_id(log.partition_id.topic_id, log.partition_id.partition)
        else {
            return Ok(None);
        };
        self.require_enabled()?;

        let old = OldLog {
            offsets: marker.log_start_offset..marker.log_end_offset,
            committed_end: marker.high_watermark,
            successor: marker.successor,
        };
        let lost = |offsets| {
            Ok(Some(Kept {
                reason: format!("the partition has lost the offsets {}", describe(&[offsets])),
                is_alarm: true,
            }))
        };
        let mut peers = self.peers(log.partition_id, registration, &registration.isr).await;
        let broker = match old.next_step(registration, &peers) {
            Check::Compare(broker) => broker,
            Check::HasLost(offsets) => return lost(offsets),
            Check::Wait => {
                return Err("every in-sync replica is either not responding or missing some of its segments".to_owned());
            }
        };

        let status = Status {
            log_start_offset: marker.log_start_offset,
            high_watermark: marker.high_watermark,
            last_stable_offset: marker.last_stable_offset,
            first_dirty_offset: marker.is_compacted.then_some(marker.keys_end),
            is_compacted: marker.is_compacted,
            ..Status::default()
        };
        let copy = LocalCopy { partition_id: log.partition_id, name: &log.name, reader };
        let parties = [Party::Old(Arc::clone(&copy.reader), status), Party::Replica(broker)];
        let offsets = marker.log_start_offset..marker.high_watermark;
        let is_compacted = marker.is_compacted && self.node.replicas.is_compacted(&image, log.partition_id.topic_id);
        let comparison = Comparison {
            partition_id: log.partition_id,
            parties: &parties,
            offsets,
            is_compacted,
            urgency: Urgency::Check,
        };
        // The comparison of keys ends at the lower last stable offset, because later records may still be aborted.
        let stable_end =
            self.status_of(&parties[1], log.partition_id).await?.last_stable_offset.min(marker.last_stable_offset);
        let outcome = self.compare(&comparison).await?;

        // The replica may have lost records, or given them up, while the logs were compared.
        let new = self.status_of(&parties[1], log.partition_id).await?;
        let compared = Peer { id: broker, is_in_sync: true, is_leaving: false, log: Some(new.log()) };
        match old.next_step(registration, std::slice::from_ref(&compared)) {
            Check::Compare(_) => {}
            Check::HasLost(offsets) => return lost(offsets),
            Check::Wait => return Err(format!("broker {broker} has lost its oldest segments of this partition")),
        }

        peers.push(compared);
        let lost_offsets = old.lost_offsets(registration, &peers);
        let equal = match &outcome {
            Outcome::Equal => new.log_start_offset..stable_end.min(marker.high_watermark),
            Outcome::Different(_) | Outcome::Corrupt(_) => 0..0,
        };
        if OldLog::has_lost_records(&lost_offsets, &equal, |offsets| may_have_batch(&copy.reader, offsets)) {
            return lost(lost_offsets);
        }

        let uncertain = |reason| Ok(Some(Kept { reason, is_alarm: false }));
        match outcome {
            // The remote store must have the old log's records below the new replica's log start offset.
            Outcome::Equal => {
                let tier = self.node.image().tiers.get(log.partition_id.topic_id, log.partition_id.partition);
                let verified = copy.ensure_in_store(&self.node, &tier, new.log_start_offset).await;
                verified.map(|()| None).map_err(|error| error.to_string())
            }
            // That replica may have been emptied meanwhile. A partial copy of a compacted log lacks the newest values of some keys.
            Outcome::Different(Difference { is_of_keys: true, .. }) if !self.is_in_sync(log, broker) => {
                Err(format!("it differs from the replica on broker {broker}, but that replica is not in sync"))
            }
            Outcome::Different(Difference { ranges, gaps, is_of_keys }) => {
                let offsets = describe(&ranges[1]);
                let doubt = if log.has_restarted && gaps[1].is_empty() {
                    "this broker's old log may have lost records in a power failure"
                } else if is_of_keys && new.first_dirty_offset > Some(marker.last_stable_offset) {
                    "the cause may be that compaction on that broker has already removed deleted keys and their \
                     tombstones"
                } else {
                    events::emit(Event::OldLogDiffers(log.name.clone()));
                    let reason = format!("broker {broker} has different records at the offsets {offsets}");
                    return Ok(Some(Kept { reason, is_alarm: true }));
                };
                uncertain(format!("broker {broker} differs at the offsets {offsets}, but {doubt}"))
            }
            Outcome::Corrupt(corruptions) => match (corruptions[0].first(), corruptions[1].first()) {
                (Some(own), _) => uncertain(format!(
                    "the old log is corrupt and cannot be compared with the current replicas: {}",
                    own.reason
                )),
                // That replica may be repaired.
                (None, other) => Err(format!(
                    "the replica on broker {broker} is corrupt: {}",
                    other.map_or("", |other| &other.reason)
                )),
            },
        }
    }

    fn is_in_sync(&self, log: &Unproven, broker: i32) -> bool {
        self.node
            .image()
            .topics
            .partition_by_id(log.partition_id.topic_id, log.partition_id.partition)
            .is_some_and(|it| it.isr.contains(&broker))
    }
}

/// Whether the log has a batch in `offsets`. Also true if the read fails.
fn may_have_batch(reader: &LogReader, offsets: &Range<Offset>) -> bool {
    match env::blocking(FewTasks::OfNode, || reader.read(offsets.start, 1, Offset::MAX, true)) {
        Ok(plan) => !plan.is_empty() && plan.first_batch_offset < offsets.end,
        Err(_) => true,
    }
}
