//! A disk damages a closed segment. A scrub finds that, and the replica mends it with the batches of the others, all in one step.

use std::sync::Arc;

use milena_protocol::record_batch::{BATCH_HEADER_BYTES, batches};
use milena_protocol::{Offset, Timestamp};
use milena_storage::scrub::{Aim, Method, Question, SegmentRepair};
use milena_storage::{LogConfig, LogReader, Replacement};
use rand::Rng;
use rand::seq::IndexedRandom;

use super::aging::log_config;
use super::{Broker, topic_partition};
use crate::world::World;

/// A segment takes several pieces.
const PIECE_BYTES: usize = 1_000;

/// Another replica, and its high watermark.
pub(crate) type Source = (Arc<LogReader>, Offset);

impl Broker {
    /// If no source has the batches, the disk returns the right bytes again. An error means that the damage was not found.
    pub(crate) fn damage_and_heal(&mut self, sources: &[Source], world: &mut World) -> Result<(), String> {
        let Some(process) = self.process.as_mut().filter(|process| process.is_replica) else { return Ok(()) };
        let (reader, dir) = (process.log.reader(), process.log.dir());
        // The simulator of whole nodes rebuilds compacted logs.
        if world.profile.ages || reader.is_compacted() {
            return Ok(());
        }
        let base_offsets: Vec<Offset> = (self.disk.files().into_keys())
            .filter_map(|path| path.strip_prefix(&dir).ok()?.to_str()?.strip_suffix(".log")?.parse().ok())
            .collect();
        let (start, end) = (reader.log_start_offset(), process.high_watermark());
        let closed: Vec<_> = base_offsets.windows(2).filter(|pair| start <= pair[0] && pair[1] <= end).collect();
        let Some(&&[base_offset, end]) = closed.choose(&mut world.random) else { return Ok(()) };
        let path = dir.join(format!("{base_offset:020}.log"));
        let sound = self.disk.bytes(&path).expect("it is listed");
        let is_copied =
            |(source, high_watermark): &Source| source.log_start_offset() <= base_offset && end <= *high_watermark;
        let Some(damaged) = damage(&sound, sources.iter().any(is_copied), world) else {
            return Ok(());
        };
        self.disk.set_bytes(&path, &damaged);

        let question = Question { offsets: base_offset..end, method: Method::Batches, secret: [1, 2] };
        let found = reader.digest(&question, 0, &mut |_| true).map_err(|error| error.to_string())?.corruptions;
        if !found.iter().map(|damage| damage.base_offset).eq([base_offset]) {
            return Err(format!("broker {} has damage in {}, and finds {found:?}", self.id, path.display()));
        }
        let mut aim = Some(Aim::Corruption(base_offset));
        while let Some(next) = aim {
            let Some(mut repair) = build(&reader, next, sources, log_config(world), world.now) else {
                self.disk.set_bytes(&path, &sound);
                return Ok(());
            };
            match process.log.repair(&mut repair).expect("the disk is sound") {
                Replacement::Done(deletion) => deletion.execute(&self.disk).expect("the disk is sound"),
                Replacement::Outdated => unreachable!("nothing happens during a mending"),
            }
            world.note(format_args!("broker {} has healed {:?}", self.id, repair.summary()));
            let gaps = reader.digest(&question, 0, &mut |_| true).map_err(|error| error.to_string())?.gaps;
            aim = gaps.first().map(|offset| Aim::Gaps(*offset));
        }
        process.on_log_changed(world);
        world.history.healings += 1;
        let has_read_producers = self.contents.has_read_producers;
        self.contents = self.contents.read_again(&reader)?;
        self.contents.has_read_producers = has_read_producers;
        Ok(())
    }
}

/// Flips a bit of a batch, zeroes a block, leaves a hole, or loses the end of the file. `None` if there is no batch.
fn damage(sound: &[u8], may_leave_hole: bool, world: &mut World) -> Option<Vec<u8>> {
    let sizes: Vec<usize> = batches(sound).map_while(Result::ok).map(|batch| batch.bytes().len()).collect();
    let chosen = (!sizes.is_empty()).then(|| world.random.random_range(0..sizes.len()))?;
    let (mut bytes, position) = (sound.to_vec(), sizes[..chosen].iter().sum::<usize>());
    // No checksum covers the offset and the leader epoch.
    let inside = position + world.random.random_range(BATCH_HEADER_BYTES / 2..sizes[chosen]);
    match world.random.random_range(0..5) {
        0 => bytes[inside] ^= 1 << world.random.random_range(0..8),
        1 => bytes.iter_mut().skip(position).take(512).for_each(|byte| *byte = 0),
        2 => bytes.truncate(inside),
        3 if may_leave_hole => _ = bytes.drain(position..position + sizes[chosen]),
        _ => bytes.clear(),
    }
    Some(bytes)
}

fn build(
    reader: &LogReader,
    aim: Aim,
    sources: &[Source],
    config: Arc<LogConfig>,
    now: Timestamp,
) -> Option<SegmentRepair> {
    let mut pace = |_| true;
    let mut repair = SegmentRepair::plan(reader, aim, config, now, &mut pace).expect("it is closed");
    while let Some(wanted) = repair.advance(&mut pace).expect("the disk is sound") {
        let mut pieces = sources.iter().map(|(source, high_watermark)| {
            source.piece(&wanted, *high_watermark, PIECE_BYTES, &mut pace).expect("the source is sound")
        });
        match pieces.find(|piece| piece.end_offset > wanted.offsets.start) {
            Some(piece) => repair.fill(&piece).expect("the piece fits"),
            None if repair.pass_over() => {}
            None => {
                repair.abandon();
                return None;
            }
        }
    }
    repair.finish(reader, &topic_partition()).expect("the disk is sound");
    Some(repair)
}
