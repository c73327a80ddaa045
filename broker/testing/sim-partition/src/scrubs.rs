//! Before each fault, the in-sync replicas must prove that they are equal. Then the store loses a chunk and one replica is
//! damaged, and both heal.

use milena_metadata::PartitionRegistration;
use milena_storage::batch_headers;
use milena_storage::scrub::{Method, Question, Wanted};
use milena_tier::Kind;
use rand::Rng;

use crate::broker::{Broker, Source};
use crate::world::World;

/// Fewer than a log has, so that a digest takes several passes.
const KEYS_MAX: usize = 100;

/// An error is a false alarm, or damage that was not found.
pub(crate) fn happen(
    brokers: &mut [Broker],
    partition: &PartitionRegistration,
    world: &mut World,
) -> Result<(), String> {
    let in_sync = replicas(brokers, |id| partition.isr.contains(&id));
    compare(&in_sync, world)?;
    in_sync.iter().try_for_each(|replica| lose_and_upload_chunk(replica, world))?;

    let patient = partition.replicas[world.random.random_range(0..partition.replicas.len())];
    let sources =
        replicas(brokers, |id| id != patient && partition.replicas.contains(&id) && !partition.is_newcomer(id));
    brokers[patient as usize - 1].damage_and_heal(&sources, world)
}

fn replicas(brokers: &[Broker], is_chosen: impl Fn(i32) -> bool) -> Vec<Source> {
    let chosen = brokers.iter().filter(|broker| is_chosen(broker.id) && !broker.has_lost_records);
    let processes = chosen.filter_map(|broker| broker.process.as_ref()).filter(|process| process.high_watermark() > 0);
    processes.map(|process| (process.log.reader(), process.high_watermark())).collect()
}

fn compare(replicas: &[Source], world: &mut World) -> Result<(), String> {
    let start = replicas.iter().map(|(reader, _)| reader.log_start_offset()).max().unwrap_or(0);
    let end = replicas.iter().map(|(_, high_watermark)| *high_watermark).min().unwrap_or(0);
    let live_keys = Method::LiveKeys { end, keyless_from: 0, is_thorough: world.random.random() };
    let method = if world.profile.ages { live_keys } else { Method::Batches };
    let question = Question { offsets: start..end, method, secret: world.random.random() };

    // A log that was compacted beyond the range is not seen.
    let digests: Vec<_> = replicas.iter().flat_map(|(it, _)| it.digest(&question, KEYS_MAX, &mut |_| true)).collect();
    for digest in &digests {
        let differences = question.differences(&digests[0], digest);
        if !differences.is_empty() || !digest.corruptions.is_empty() {
            return Err(format!("{question:?} finds the differences {differences:?}, and {:?}", digest.corruptions));
        }
    }
    Ok(())
}

/// Removes the newest chunk whose records this replica still has. The replica must rebuild its very bytes, although another one
/// may have uploaded it from other segments.
fn lose_and_upload_chunk((reader, high_watermark): &Source, world: &mut World) -> Result<(), String> {
    let mut chunks = world.store.objects.iter().rev().filter(|(object, _)| matches!(object.kind, Kind::Chunk(_)));
    let held = chunks.find_map(|(object, bytes)| {
        let offsets = batch_headers(bytes).next()?.base_offset..batch_headers(bytes).last()?.next_offset();
        (reader.log_start_offset() <= offsets.start && offsets.end <= *high_watermark).then_some((*object, offsets))
    });
    let Some((object, offsets)) = held else { return Ok(()) };
    let lost = world.store.objects.remove(&object);

    let (mut wanted, mut chunk) = (Wanted { offsets, witnesses: Vec::new(), is_forced: true }, Vec::new());
    while !wanted.offsets.is_empty() {
        let piece =
            reader.piece(&wanted, 0, 1_000, &mut |_| true).ok().filter(|it| it.end_offset > wanted.offsets.start);
        let piece = piece.ok_or_else(|| format!("an in-sync replica lacks {:?} of {object}", wanted.offsets))?;
        wanted.offsets.start = piece.end_offset;
        chunk.extend(piece.batches);
    }
    if lost.as_ref() != Some(&chunk) {
        return Err(format!("an in-sync replica has other bytes for {object}"));
    }
    world.store.objects.insert(object, chunk);
    Ok(())
}
