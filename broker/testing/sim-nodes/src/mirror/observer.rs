//! Compares every replica of the copy with the [`Ledger`], again and again.
//!
//! * Each committed batch is the source's, apart from the leader epoch. Only a compacted topic may lack records.
//! * A topic fails only for a cause, and goes away only if the operator recovers it.
//! * No leader lacks what was committed. The log start never passes the source's, and stays while the topic is paused or failed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use milena_metadata::image::{MetadataImage, TopicImage};
use milena_metadata::mirror::{MirrorState, MirroredTopic};
use milena_protocol::control_record::ControlRecordType;
use milena_protocol::record_batch::{BATCH_HEADER_BYTES, BatchHeader};
use milena_protocol::records::records;
use milena_replica::replica::partition::Partition;
use uuid::Uuid;

use super::ledger::{self, Batch, Ledger, Log, Place};
use crate::cluster::Cluster;
use crate::transactions;

/// No simulation has so many elections. The source's old logs have higher epochs.
const LEADER_EPOCH_MAX: i32 = 10_000;

/// What the copy has shown so far, and what the simulation has done to it.
#[derive(Default)]
pub(super) struct Observer {
    /// The topics that the operator has tried to recover.
    pub(super) recovered: BTreeSet<Arc<str>>,
    /// The topic of the source that has had an unclean election.
    pub(super) diverged: Option<Uuid>,
    /// The source's tombstones and markers live only for seconds.
    pub(super) has_short_tombstones: bool,
    /// The operator has tried to force the cut-over.
    pub(super) is_forced: bool,
    /// The newest metadata that a node has shown.
    image: Option<Arc<MetadataImage>>,
    /// The names of the mirrored topics, by their topic ids in the second cluster.
    names: BTreeMap<Uuid, Arc<str>>,
    failed: BTreeSet<Uuid>,
    /// The highest high watermark of a log with records, and the epoch of its leader.
    ends: BTreeMap<Place, (i64, i32)>,
    /// By broker and place.
    seen: BTreeMap<(i32, Place), Seen>,
}

/// What one replica has shown since it was opened.
#[derive(Default)]
struct Seen {
    replica: Weak<Partition>,
    /// The batches below this offset are compared.
    compared: i64,
    /// While it leads a paused or failed topic: its epoch, and the source's log start when that began.
    held: Option<(i32, i64)>,
}

impl Observer {
    pub(super) fn look(&mut self, copy: &Cluster, ledger: &Ledger) -> Result<(), String> {
        self.image = ledger::newest(self.image.take(), copy);
        let Some(image) = self.image.clone() else { return Ok(()) };

        for ((broker, place), replica) in ledger::replicas(copy) {
            let (id, index) = place;
            let Some((topic, mirrored)) = image.topics.by_id(id).zip(image.mirrors.topic(id)) else { continue };
            let Some(log) = ledger.logs.get(&(mirrored.source_topic_id, index)) else { continue };
            let named = |what: String| format!("{}-{index} on broker {broker} of the copy {what}", topic.name);
            self.check_end(place, &replica).map_err(named)?;
            self.check_batches(&image, (broker, place), &replica, log).map_err(named)?;

            if self.is_forced || image.mirrors.partition(id, index).stop_offset.is_some() {
                continue;
            }
            let end = replica.high_watermark();
            if end > log.end && !ledger.has_topic(mirrored.source_topic_id) {
                return Err(named(format!("ends at {end}, and the source's deleted topic ended at {}", log.end)));
            }
            if !ledger.may_be_behind {
                let known = copy.machine(broker).node().and_then(|node| Some(node.image().mirrors.topic(id)?.state));
                let seen = self.seen.entry((broker, place)).or_default();
                seen.check_start(&replica, known, log).map_err(named)?;
            }
        }
        self.check_topics(&image, ledger)
    }

    /// The states of all mirrored topics.
    pub(super) fn states(&self) -> Vec<(Arc<str>, MirrorState)> {
        let state = |(id, name): (&Uuid, &Arc<str>)| {
            let mirrored = self.image.as_ref()?.mirrors.topic(*id)?;
            Some((Arc::clone(name), mirrored.state))
        };
        self.names.iter().filter_map(state).collect()
    }

    /// Where the committed records of a partition end; 0 without any.
    pub(super) fn end(&self, topic: &str, index: i32) -> i64 {
        self.id(topic).map_or(0, |id| self.end_of((id, index)))
    }

    pub(super) fn stop_offset(&self, topic: &str, index: i32) -> Option<i64> {
        self.image.as_ref()?.mirrors.partition(self.id(topic)?, index).stop_offset
    }

    /// The first thing that the copy lacks, compared with what the source has now.
    pub(super) fn backlog(&self, source: &Cluster, copy: &Cluster) -> Option<String> {
        let (Some(theirs), Some(ours)) = (source.image(), &self.image) else { return Some("no metadata".to_owned()) };
        for (id, name) in &self.names {
            let Some(mirrored) = ours.mirrors.topic(*id) else { continue };
            if is_held(mirrored.state) || theirs.topics.by_id(mirrored.source_topic_id).is_none() {
                return Some(format!("{name} does not follow a topic of the source: {mirrored:?}"));
            }
        }

        for topic in theirs.topics.iter().filter(|topic| !ledger::is_internal(&topic.name)) {
            for &index in topic.partitions.keys() {
                let (theirs, ours) = (bounds(source, &topic.name, index), bounds(copy, &topic.name, index));
                if theirs.zip(ours).is_none_or(|(theirs, ours)| ours.0 < theirs.0 || ours.1 != theirs.1) {
                    return Some(format!("{}-{index} has the bounds {ours:?}, and its source {theirs:?}", topic.name));
                }
            }
        }
        None
    }

    fn id(&self, topic: &str) -> Option<Uuid> {
        Some(self.image.as_ref()?.topics.by_name(topic)?.id)
    }

    fn end_of(&self, place: Place) -> i64 {
        self.ends.get(&place).map_or(0, |(end, _)| *end)
    }

    fn check_end(&mut self, place: Place, replica: &Partition) -> Result<(), String> {
        let Some(epoch) = replica.leader_epoch() else { return Ok(()) };
        let (end, since) = self.ends.get(&place).copied().unwrap_or_default();
        let (log_end, high_watermark) = (replica.reader().log_end_offset(), replica.high_watermark());
        if epoch >= since && log_end < end {
            return Err(format!("leads with a log that ends at {log_end}, and {end} was committed in epoch {since}"));
        }
        if high_watermark > end.max(replica.log_start_offset()) {
            self.ends.insert(place, (high_watermark, epoch));
        }
        Ok(())
    }

    fn check_batches(
        &mut self,
        image: &MetadataImage,
        (broker, (id, index)): (i32, Place),
        replica: &Partition,
        log: &Log,
    ) -> Result<(), String> {
        if let Some(epoch) = replica.reader().latest_epoch().filter(|epoch| *epoch > LEADER_EPOCH_MAX) {
            return Err(format!("has the source's leader epoch {epoch}"));
        }
        let seen = self.seen.entry((broker, (id, index))).or_default();
        if !seen.replica.ptr_eq(&replica.weak()) {
            *seen = Seen { replica: replica.weak(), ..Seen::default() };
        }

        let is_compacted = image.topics.by_id(id).is_some_and(|topic| &*topic.name == transactions::TOPIC);
        let stop_offset = image.mirrors.partition(id, index).stop_offset.unwrap_or(i64::MAX);
        let mut from = seen.compared.max(replica.reader().log_start_offset());
        let to = replica.high_watermark().min(log.end).min(stop_offset);
        for batch in ledger::read(replica, from, to).unwrap_or_default() {
            let (header, epoch) = (batch.header, replica.published().leader_epoch);
            if header.leader_epoch > epoch {
                return Err(format!("is in epoch {epoch}, and has the source's leader epoch in {header:?}"));
            }

            // Compaction keeps the offsets in a header. The ledger may have missed what was removed from an old log.
            let wanted = if is_compacted {
                log.batches.get(&header.last_offset())
            } else {
                log.batches.range(from..).next().map(|(_, original)| original)
            };
            let is_right = match wanted {
                Some(wanted) => is_same(&batch, wanted) || (is_compacted && is_same_but_compacted(&batch, wanted)),
                None => is_compacted,
            };
            // A cut-over closes a gap at the end with an empty batch, and a forced one aborts transactions.
            let may_be_own = (is_compacted && header.records_count == 0) || (self.is_forced && is_abort_marker(&batch));
            if !is_right && !may_be_own {
                return Err(format!("has {header:?} where the source has {:?}", wanted.map(|it| it.header)));
            }
            from = header.next_offset();
            seen.compared = from;
        }
        Ok(())
    }

    fn check_topics(&mut self, image: &MetadataImage, ledger: &Ledger) -> Result<(), String> {
        for (id, name) in self.names.iter().filter(|(id, _)| image.topics.by_id(**id).is_none()) {
            if !self.failed.contains(id) || !self.recovered.contains(name) {
                return Err(format!("the copy of {name} is gone, and the operator has not recovered it"));
            }
        }

        self.names.clear();
        for topic in image.topics.iter() {
            let Some(mirrored) = image.mirrors.topic(topic.id) else { continue };
            self.names.insert(topic.id, Arc::clone(&topic.name));
            let has_just_failed = mirrored.state == MirrorState::Failed && self.failed.insert(topic.id);
            if has_just_failed && !self.has_cause(topic, mirrored, ledger) {
                return Err(format!("the copy of {} fails without a cause: {:?}", topic.name, mirrored.reason));
            }
        }
        Ok(())
    }

    fn has_cause(&self, topic: &TopicImage, mirrored: &MirroredTopic, ledger: &Ledger) -> bool {
        let source_id = mirrored.source_topic_id;
        let may_have_late_gap = self.has_short_tombstones && &*topic.name == transactions::TOPIC;
        let is_left_behind = |index: &i32| {
            let end = self.end_of((topic.id, *index));
            let log = ledger.logs.get(&(source_id, *index));
            log.is_some_and(|log| log.start > end || (may_have_late_gap && log.end > end))
        };
        self.diverged == Some(source_id) || !ledger.has_topic(source_id) || topic.partitions.keys().any(is_left_behind)
    }
}

impl Seen {
    /// `known` is the state in the metadata of the replica's own broker.
    fn check_start(&mut self, replica: &Partition, known: Option<MirrorState>, log: &Log) -> Result<(), String> {
        let Some(epoch) = replica.leader_epoch() else { return Ok(()) };
        let held = self.held.filter(|(since, _)| *since == epoch).unwrap_or((epoch, log.start));
        self.held = known.is_some_and(is_held).then_some(held);

        let (start, allowed) = (replica.log_start_offset(), self.held.map_or(log.start, |(_, start)| start));
        if start > allowed {
            return Err(format!("starts at {start} in the state {known:?}, and the source allows only {allowed}"));
        }
        Ok(())
    }
}

fn is_held(state: MirrorState) -> bool {
    matches!(state, MirrorState::Paused | MirrorState::Failed)
}

/// The log start and the end of a partition, if its leader has committed all records.
pub(super) fn bounds(cluster: &Cluster, topic: &str, index: i32) -> Option<(i64, i64)> {
    let leader = cluster.image()?.topics.partition(topic, index).filter(|it| it.has_leader())?.leader;
    let leader = cluster.replica(leader, topic, index)?;
    let end = leader.reader().log_end_offset();
    (leader.high_watermark() == end).then(|| (leader.log_start_offset(), end))
}

/// In formats 0 and 1, the checksum stands in the place of the leader epoch.
fn is_same(one: &Batch, other: &Batch) -> bool {
    if BatchHeader::parse(&one.bytes).is_err() {
        return one.bytes == other.bytes;
    }
    one.bytes[..12] == other.bytes[..12] && one.bytes[16..] == other.bytes[16..]
}

/// Whether both have the same producer, and the same record wherever both have one.
fn is_same_but_compacted(one: &Batch, other: &Batch) -> bool {
    let origin = |it: &BatchHeader| (it.base_offset, it.producer_id, it.producer_epoch, it.attributes.is_control());
    let others = rows(other);
    origin(&one.header) == origin(&other.header)
        && rows(one).iter().all(|(delta, row)| others.get(delta).is_none_or(|other| other == row))
}

fn is_abort_marker(batch: &Batch) -> bool {
    let aborts = |row: &Row<'_>| row.0.and_then(ControlRecordType::parse) == Some(ControlRecordType::Abort);
    batch.header.attributes.is_control() && rows(batch).values().all(aborts)
}

/// A key and a value.
type Row<'a> = (Option<&'a [u8]>, Option<&'a [u8]>);

/// The records of an uncompressed batch of format 2, by their offset deltas.
fn rows(batch: &Batch) -> BTreeMap<i64, Row<'_>> {
    let found = records(batch.bytes.get(BATCH_HEADER_BYTES..).unwrap_or_default(), batch.header.records_count);
    found.map_while(Result::ok).map(|record| (i64::from(record.offset_delta), (record.key, record.value))).collect()
}
