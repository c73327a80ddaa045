//! A broker of a tiered partition: uploads, local retention, garbage, reads of the tier, and restarts from it.
//!
//! An upload sends one object each tick, so a crash or an election can come between any two of its steps.

use std::collections::VecDeque;

use milena_metadata::decide::{ChangeTier, TierChange};
use milena_metadata::record::{Tier, TierRecord};
use milena_partition_core::{AccessError, FollowerAction};
use milena_protocol::Offset;
use milena_storage::Reason;
use milena_storage::batch_headers;
use milena_tier::{Kind, Object, ObjectId, Segment, SegmentIndex, SegmentWriter, needs_restart};
use rand::Rng;

use super::Process;
use crate::contents::Contents;
use crate::controller::{TOPIC, tier};
use crate::messages::{Bytes, Message};
use crate::planted::Planted;
use crate::world::World;

const CHUNK_BYTES: usize = 3_000;

/// An attempt to commit the next version.
pub(super) struct Upload {
    writes: VecDeque<(Object, Bytes)>,
    commit: ChangeTier,
}

impl Process {
    pub(super) fn keep_tier(&mut self, world: &mut World) {
        let (tier, leader_epoch) = (tier(&self.image), self.core.published().check_leader(-1).ok());
        self.upload.take_if(|it| Some(it.commit.leader_epoch) != leader_epoch || it.commit.based_on != tier.version);
        match world.random.random_range(0..10) {
            0 => self.retain(&tier, leader_epoch.is_some(), world),
            _ if leader_epoch.is_none() => {}
            _ if !tier.is_on() => self.ask_for_start(0, world),
            _ if world.store.stalls() => {}
            1 => remove_garbage(&tier, world),
            _ if self.upload.is_none() => self.upload = self.begin_upload(&tier, world),
            _ => self.continue_upload(world),
        }
    }

    fn retain(&mut self, tier: &Tier, leads: bool, world: &mut World) {
        let high_watermark = self.high_watermark();
        if leads && tier.is_on() {
            let uploaded =
                self.upload.as_ref().filter(|it| it.writes.is_empty() && world.has(Planted::RetainBeforeCommit));
            let end = uploaded.map_or(tier.end(), |it| it.commit.wanted.tier.end());
            self.log
                .delete_records(tier.start.min(high_watermark), high_watermark, Reason::DeleteRecords)
                .expect("the offset is in range");
            self.log.apply_local_retention(world.now, high_watermark, end).expect("the disk is sound");
            self.begin_sync(world);
        }
        if let Some(deletion) = self.log.run_retention(world.now, high_watermark).expect("the disk is sound") {
            deletion.execute(&**self.dir.disk()).expect("the disk is sound");
        }
        self.on_log_changed(world);
    }

    fn begin_upload(&self, tier: &Tier, world: &mut World) -> Option<Upload> {
        let reader = self.log.reader();
        let mut closed = reader.closed_segment(tier.end(), self.high_watermark()).ok()??;
        let catalog = world.ask_store()?.catalog(tier)?;
        let leader_epoch = self.core.published().leader_epoch;
        let id = ObjectId { version: tier.version + 1, leader_epoch, nonce: world.random.random() };

        let (mut writer, mut writes) = (SegmentWriter::new(id, tier.end(), closed.timestamp), VecDeque::new());
        while !closed.is_read() {
            let chunk = closed.read(CHUNK_BYTES, Vec::new()).expect("the log is sound");
            writes.push_back((writer.add(&chunk), Bytes(chunk)));
        }
        let producers = reader.producers_at(closed.end_offset).expect("the log is sound");
        let (index, added) = writer.finish(Vec::new(), producers.into());
        let next = catalog.next(id, tier.start, Some(added));
        let lists = [(id.object(Kind::Index), index)].into_iter().chain(next.writes);
        writes.extend(lists.map(|(object, bytes)| (object, Bytes(bytes.to_vec()))));

        let wanted = Tier { version: id.version, manifest: next.catalog.summary(), ..*tier };
        Some(Upload { writes, commit: self.request(TierChange::Manifest, wanted) })
    }

    fn continue_upload(&mut self, world: &mut World) {
        let Some(mut upload) = self.upload.take() else { return };
        let goes_on = if let Some((object, bytes)) = upload.writes.pop_front() {
            world.change_store(object, Some(bytes))
        } else {
            self.ask_controller(Message::ChangeTier(Box::new(upload.commit)), world);
            true
        };
        self.upload = goes_on.then_some(upload);
    }

    pub(super) fn ask_for_start(&self, start: Offset, world: &mut World) {
        let request = self.request(TierChange::Start, Tier { start, ..Tier::NONE });
        self.ask_controller(Message::ChangeTier(Box::new(request)), world);
    }

    fn request(&self, change: TierChange, wanted: Tier) -> ChangeTier {
        let topic_id = self.image.topics.by_name(TOPIC).expect("this broker leads it").id;
        ChangeTier {
            broker_id: self.id,
            broker_epoch: self.broker_epoch,
            leader_epoch: self.core.published().leader_epoch,
            change,
            based_on: wanted.version - 1,
            wanted: TierRecord { topic_id, partition_id: 0, tier: wanted },
            store_id: None,
        }
    }

    /// The batches of a chunk from an offset below the local start on.
    pub(super) fn read_tier(&self, offset: Offset, world: &mut World) -> Result<Bytes, AccessError> {
        let tier = tier(&self.image);
        if offset < tier.start {
            return Err(AccessError::OffsetOutOfRange);
        }
        let failure = if world.has(Planted::SkipUnreadableTier) {
            AccessError::OffsetOutOfRange
        } else {
            AccessError::OffsetNotAvailable
        };
        let (segment, index) = segment_of(&tier, offset, world).ok_or(failure)?;
        let chunk = world.store.objects.get(&segment.id.object(Kind::Chunk(index.chunk_of(offset)))).ok_or(failure)?;
        let skipped = batch_headers(chunk).take_while(|it| it.last_offset() < offset).map(|it| it.size_in_bytes());
        Ok(Bytes(chunk[skipped.sum::<usize>()..].to_vec()))
    }

    /// Whether `action` would skip tiered records. The log then restarts at the end of a tiered segment, if the store answers.
    pub(super) fn restarts_from_tier(
        &mut self,
        action: FollowerAction,
        contents: &mut Contents,
        world: &mut World,
    ) -> bool {
        let offset = match action {
            FollowerAction::StartAt(offset) => offset,
            FollowerAction::TruncateTo(offset) if offset < self.log.log_start_offset() => offset,
            _ => return false,
        };
        let tier = tier(&self.image);
        if offset == 0 || (tier.is_on() && !needs_restart(&tier, offset)) {
            return false;
        }

        if let Some((segment, index)) = segment_of(&tier, offset - 1, world) {
            let end = segment.extent.end;
            world.note(format_args!("broker {} restarts from the tier at {end}", self.id));
            self.prepare_truncation(end.min(self.log.log_start_offset()), world);
            self.log
                .restart_with_producers(end, &index.producers, world.now, Reason::Tiered)
                .expect("the disk is sound");
            contents.start_at(end);
            contents.has_read_producers = true;
            self.after_truncation(world);
        }
        true
    }
}

/// `None` if the store fails, or this broker's metadata is outdated.
fn segment_of(tier: &Tier, offset: Offset, world: &mut World) -> Option<(Segment, SegmentIndex)> {
    let store = world.ask_store()?;
    let segment = *store.catalog(tier)?.from(offset).first()?;
    let index = SegmentIndex::decode(segment.id, store.objects.get(&segment.id.object(Kind::Index))?);
    Some((segment, index.expect("the store damages nothing")))
}

/// Also a deposed leader does this, with its outdated tier.
fn remove_garbage(tier: &Tier, world: &mut World) {
    let Some(catalog) = world.ask_store().and_then(|store| store.catalog(tier)) else { return };
    let garbage = world.store.objects.keys().filter(|it| it.id.version <= tier.version && !catalog.reaches(it));
    for object in garbage.copied().collect::<Vec<_>>() {
        world.change_store(object, None);
    }
}
