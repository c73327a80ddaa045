//! Copies back the offsets that `milena repair` has removed. [`Removed`] decides how long a replica waits for them.
//!
//! The replica first asks each peer, and then the tier, how much of a range it has. A log that was never compacted
//! then copies the longest start of the range, and a compacted log is rebuilt from a peer that has all of it. A peer
//! that lacks these offsets may have copied the hole, so it is told to do the same.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use milena_integrity::{Obstacle, Peer, Removed, Source, WithoutCopy};
use milena_metadata::integrity::cover;
use milena_protocol::Offset;
use milena_storage::scrub::Aim;
use milena_storage::{LogReader, batch_headers};

use super::{Facts, RepairError, Target};
use crate::scrubbing::api::{CheckResponse, Operation};
use crate::scrubbing::compare::describe;
use crate::scrubbing::scrubber::{Scrubber, TARGET};

const REASON: &str = "milena repair had removed some of its records";

/// The peers that can be a source now.
struct Sources {
    brokers: Vec<i32>,
    /// Whether one of the logs is compacted, so that batches must not be mixed.
    needs_rebuild: bool,
}

impl Scrubber {
    /// Returns a message for each repair. It does nothing until the log's other defects are repaired.
    pub(super) async fn refill(self: &Arc<Self>, target: &Target) -> Result<Vec<String>, RepairError> {
        let findings = self.host().integrity.get(target.partition_id);
        let has_other_defect = findings.is_offline || findings.integrity.needs_repair() || target.partition.is_none();
        if findings.integrity.removed.offsets.is_empty() || has_other_defect {
            return Ok(Vec::new());
        }
        self.change_removed(target, |it| it.keep_only(split_at_segments(&it.offsets, &target.reader)));

        let facts = self.gather_facts(target).await?;
        let sources = self.sources_of_refill(&facts);
        let Removed { offsets, lacking, is_deferred } = &facts.integrity.removed;
        let mut repairs = Vec::new();
        for range in offsets {
            let mut ends = Vec::new();
            for broker in &sources.brokers {
                let source = Source::Broker(*broker);
                if !lacking.contains(broker) {
                    ends.push((source, self.copyable_end(target, source, range).await?));
                }
            }
            // The tier was asked before the repair was deferred.
            let asks_tier = ends.iter().all(|(_, end)| *end < range.end) && !sources.needs_rebuild && !is_deferred;
            if asks_tier {
                ends.push((Source::Tier, self.copyable_end(target, Source::Tier, range).await?));
            }
            let end = ends.iter().map(|(_, end)| *end).max().unwrap_or(range.start);
            if end == range.start || (sources.needs_rebuild && end < range.end) {
                continue;
            }
            let holders: Vec<Source> = ends.iter().filter(|it| it.1 == end).map(|it| it.0).collect();

            // The lacking peers get the records, too.
            self.change_removed(target, |it| {
                it.is_deferred = false;
                it.lacking.clear();
            });
            if sources.needs_rebuild {
                return Ok(vec![Box::pin(self.refill_by_rebuild(target, offsets, &sources, &holders)).await?]);
            }
            repairs.extend(Box::pin(self.refill_range(target, range, end, &sources, &holders)).await?);
        }

        self.settle_without_copy(target, &facts, &sources).await?;
        Ok(repairs)
    }

    fn sources_of_refill(&self, facts: &Facts) -> Sources {
        let is_compacted = |peer: &Peer| peer.log.as_ref().is_some_and(|log| log.is_compacted);
        let needs_rebuild = facts.is_compacted || facts.peers.iter().any(is_compacted);
        let brokers = if needs_rebuild {
            let complete = facts.peers.iter().filter(|peer| peer.log.as_ref().is_some_and(|log| log.may_give_log));
            complete.map(|peer| peer.id).collect()
        } else {
            facts.situation(self.node.id).sources_of_range()
        };
        Sources { brokers, needs_rebuild }
    }

    /// Reads a range from a source, and returns the offset up to which it can be copied. An error says nothing about
    /// that source's records.
    async fn copyable_end(
        &self,
        target: &Target,
        source: Source,
        range: &Range<Offset>,
    ) -> Result<Offset, RepairError> {
        // A part of the range ends before its first transaction, whose marker may be in the rest.
        let mut part_end = range.start;
        let mut has_transaction = false;
        let mut start = range.start.max(target.reader.log_start_offset());
        while start < range.end {
            let wanted = target.reader.wanted(start..range.end);
            let piece = match source {
                Source::Broker(broker) => {
                    match self.call_remote(broker, target.partition_id, Operation::Piece(wanted)).await {
                        Ok(CheckResponse::Piece(piece)) => Ok(Some(piece)),
                        Ok(_) => Err(format!("broker {broker} returned no batches")),
                        Err(reason) => Err(format!("broker {broker} returned no batches: {reason}")),
                    }
                }
                Source::Tier => self.piece_from_tier(target, &wanted).await.map_err(|error| error.reason),
            };
            let Some(piece) = piece.map_err(RepairError::cheap)? else { return Ok(part_end) };

            // A compacted log also sends the empty batches of a repair. Those of its cleaner have a producer.
            let has_hole = batch_headers(&piece.batches).any(|it| it.records_count == 0 && !it.has_producer_id());
            if has_hole || piece.end_offset <= start {
                return Ok(part_end);
            }
            for header in batch_headers(&piece.batches) {
                has_transaction |= header.attributes.is_transactional();
                if !has_transaction {
                    part_end = header.next_offset();
                }
            }
            start = piece.end_offset;
            self.throttle(target.partition_id, piece.batches.len()).await?;
        }
        Ok(range.end)
    }

    /// Copies a range up to `end`. The next attempt asks for its rest.
    async fn refill_range(
        self: &Arc<Self>,
        target: &Target,
        range: &Range<Offset>,
        end: Offset,
        sources: &Sources,
        holders: &[Source],
    ) -> Result<Vec<String>, RepairError> {
        let part = range.start..end;
        let _lane = self.lane(target, false).await;
        let repairs = self.repair_segments(target, std::iter::once(Aim::Refill(part.clone())), REASON, holders).await?;
        self.tell_lacking_peers(target, std::slice::from_ref(&part), sources, holders).await;
        self.change_removed(target, |it| {
            let rests = it.offsets.iter().map(|old| if old == range { end..old.end } else { old.clone() });
            let rests = rests.filter(|rest| !rest.is_empty()).collect();
            it.keep_only(rests);
        });
        Ok(repairs)
    }

    /// Rebuilds the log, once one of `holders` leads.
    async fn refill_by_rebuild(
        self: &Arc<Self>,
        target: &Target,
        offsets: &[Range<Offset>],
        sources: &Sources,
        holders: &[Source],
    ) -> Result<String, RepairError> {
        // This replica and the lacking ones become incomplete, so the controller elects a holder.
        self.tell_lacking_peers(target, offsets, sources, holders).await;

        let _lane = self.lane(target, false).await;
        let (_, source) = self
            .decide(target, |situation| {
                let source = situation.source_of_rebuild()?;
                if holders.contains(&Source::Broker(source)) { Ok(source) } else { Err(Obstacle::NoCompleteReplica) }
            })
            .await?;
        let message = self.rebuild(target, source, REASON).await?;
        self.forget_removed(target, offsets);
        Ok(message)
    }

    /// A peer that misses the message keeps its hole until a scrub finds the difference.
    async fn tell_lacking_peers(
        &self,
        target: &Target,
        offsets: &[Range<Offset>],
        sources: &Sources,
        holders: &[Source],
    ) {
        for broker in &sources.brokers {
            if holders.contains(&Source::Broker(*broker)) {
                continue;
            }
            _ = self.call_remote(*broker, target.partition_id, Operation::Removed(offsets.to_vec())).await;
        }
    }

    /// Decides about the offsets that none of `sources` has.
    async fn settle_without_copy(&self, target: &Target, facts: &Facts, sources: &Sources) -> Result<(), RepairError> {
        let asked = &facts.integrity.removed.offsets;
        let removed = self.change_removed(target, |it| {
            // A peer may have sent new offsets meanwhile. The next attempt asks for them.
            if it.offsets.is_empty() || !it.offsets.iter().all(|range| asked.contains(range)) {
                return None;
            }
            it.lacking.extend(&sources.brokers);
            Some(it.clone())
        });
        let Some(removed) = removed else { return Ok(()) };

        let offsets = describe(&removed.offsets);
        match removed.without_copy(&facts.peers, facts.registration.has_leader()) {
            WithoutCopy::Await(broker) => {
                return Err(RepairError::cheap(format!("broker {broker} may have these records, but cannot be read")));
            }
            WithoutCopy::Defer(_) if removed.is_deferred => {}
            WithoutCopy::Defer(broker) => {
                self.change_removed(target, |it| it.is_deferred |= it.offsets == removed.offsets);
                tracing::warn!(
                    target: TARGET,
                    "{} continues without the offsets {offsets}, which milena repair has removed. Broker {broker} may \
                     have them. They are copied back when its replica is available",
                    target.name
                );
            }
            WithoutCopy::Lost => {
                self.record_loss(target, &removed.offsets.iter().fold(0..0, |all, range| cover(&all, range))).await?;
                self.forget_removed(target, &removed.offsets);
                tracing::warn!(
                    target: TARGET,
                    "The offsets {offsets} of {} stay lost: milena repair has removed them, and no other replica has \
                     them all",
                    target.name
                );
            }
        }
        Ok(())
    }

    fn forget_removed(&self, target: &Target, offsets: &[Range<Offset>]) {
        self.change_removed(target, |it| {
            it.keep_only(it.offsets.iter().filter(|range| !offsets.contains(range)).cloned().collect());
        });
    }

    fn change_removed<T>(&self, target: &Target, change: impl FnOnce(&mut Removed) -> T) -> T {
        self.host().change_findings(target.partition_id, |findings| change(&mut findings.integrity.removed))
    }
}

/// The parts of `ranges` that the log still has, each within one segment.
fn split_at_segments(ranges: &[Range<Offset>], reader: &LogReader) -> Vec<Range<Offset>> {
    let mut parts = BTreeSet::new();
    for range in ranges {
        let mut start = range.start.max(reader.first_base_offset());
        loop {
            let end = range.end.min(reader.segment_around(start).end);
            if end <= start {
                break;
            }
            if end > reader.log_start_offset() {
                parts.insert((start, end));
            }
            start = end;
        }
    }
    parts.into_iter().map(|(start, end)| start..end).collect()
}
