//! The formats and the rules, on segments of ten offsets.

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_metadata::record::{Extent, Tier};
use milena_protocol::record_batch::{set_base_offset, set_leader_epoch};
use milena_protocol::records::BatchBuilder;
use milena_protocol::{LeaderEpoch, Offset};
use milena_storage::repair::empty_batch;
use milena_storage::retention::SegmentSummary;
use milena_storage::scrub::Wanted;
use milena_storage::{AbortedTransaction, LogConfig};

use super::*;
use crate::catalog::PAGE_SEGMENTS;

fn id(version: i64) -> ObjectId {
    ObjectId { version, leader_epoch: 3, nonce: 0xfeed }
}

/// A batch of one record, whose timestamp is its offset.
fn batch(offset: Offset, value_bytes: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::new();
    builder.append(offset, None, Some(&vec![7; value_bytes]), []);
    let mut bytes = builder.build().unwrap();
    set_base_offset(&mut bytes, offset);
    set_leader_epoch(&mut bytes, offset as i32);
    bytes.to_vec()
}

/// A store from which each commit removes what it drops.
#[derive(Default)]
struct Store {
    objects: BTreeMap<Object, Bytes>,
    catalog: Catalog,
}

impl Store {
    fn commit(&mut self, start: Offset, adds: bool) {
        let (id, base) = (id(self.catalog.id.map_or(1, |id| id.version + 1)), self.catalog.end.max(start));
        let extent = Extent { end: base + 10, bytes: 100, timestamp: base };
        let segment = Segment { id, base, first_epoch: 3, chunks: 1, index_bytes: 0, max_timestamp: base, extent };
        let next = self.catalog.next(id, start, adds.then_some((segment, 3)));

        let of_segment = [Kind::Index, Kind::Chunk(0)].map(|kind| (id.object(kind), Bytes::new()));
        self.objects.extend(of_segment.into_iter().filter(|_| adds).chain(next.writes));
        for object in next.dropped {
            assert!(self.objects.remove(&object).is_some(), "{object} is dropped twice");
        }
        self.catalog = next.catalog;
    }

    fn load(&self) -> Result<Catalog, CorruptObject> {
        let id = self.catalog.id.unwrap();
        let manifest = Manifest::decode(id, &self.objects[&id.object(Kind::Manifest)])?;
        let pages: Vec<Bytes> = manifest.pages().iter().map(|page| self.objects[page].clone()).collect();
        manifest.with_pages(&pages)
    }

    fn with_segments(count: usize) -> Self {
        let mut store = Self::default();
        (0..count).for_each(|_| store.commit(0, true));
        store
    }
}

#[test]
fn a_name_gives_its_object_and_no_other_name_does() {
    for kind in [Kind::Manifest, Kind::Page, Kind::Index, Kind::Chunk(12_345)] {
        assert_eq!(Object::parse(&id(9).object(kind).to_string()), Some(id(9).object(kind)));
    }
    let name = "segments/000000000009-3-000000000000feed.0001.log";
    assert_eq!(id(9).object(Kind::Chunk(1)).to_string(), name);
    for other in
        ["", "notes.txt", &name.replace("segments", "manifests"), &name.replace("0009", "9"), &format!("{name}~")]
    {
        assert_eq!(Object::parse(other), None, "{other}");
    }
}

#[test]
fn a_version_needs_exactly_the_objects_that_stay() {
    let mut store = Store::with_segments(PAGE_SEGMENTS + 5);
    let page_end = PAGE_SEGMENTS as Offset * 10;
    for (start, adds, segments, pages) in
        [(0, false, 1029, 1), (15, true, 1029, 1), (page_end, false, 6, 0), (99_999, false, 0, 0), (99_999, true, 1, 0)]
    {
        store.commit(start, adds);
        assert_eq!(store.load().as_ref(), Ok(&store.catalog));
        assert_eq!((store.catalog.segments.len(), store.objects.len()), (segments, 2 * segments + pages + 1));
        assert!(store.objects.keys().all(|object| store.catalog.reaches(object)));
    }
    let other_attempt = ObjectId { nonce: 1, ..store.catalog.id.unwrap() };
    assert!(
        ![Kind::Manifest, Kind::Page, Kind::Index]
            .iter()
            .any(|kind| store.catalog.reaches(&other_attempt.object(*kind)))
    );
}

#[test]
fn a_catalog_goes_back_to_an_earlier_end_without_what_has_expired_since() {
    let earlier = Tier { start: 5, manifest: Store::with_segments(3).catalog.summary(), ..Tier::NONE };
    for (expired_below, start, segments) in [(0, 5, 3), (20, 20, 1), (50, 30, 0)] {
        let mut store = Store::with_segments(PAGE_SEGMENTS + 5);
        store.commit(expired_below, false);
        store.catalog = store.catalog.back_to(&earlier, earlier.end());
        store.commit(store.catalog.start, true);
        let loaded = store.load().unwrap();
        assert_eq!((loaded.start, loaded.end, loaded.segments.len()), (start, 40, segments + 1));
    }
}

#[test]
fn a_manifest_that_is_changed_cut_or_renamed_is_damaged() {
    let store = Store::with_segments(2);
    let sound = &store.objects[&id(2).object(Kind::Manifest)];
    assert!(Manifest::decode(id(2), sound).is_ok() && Manifest::decode(id(3), sound).is_err());
    for position in 0..sound.len() {
        let mut changed = sound.to_vec();
        changed[position] ^= 1;
        assert!(Manifest::decode(id(2), &changed).is_err() && Manifest::decode(id(2), &sound[..position]).is_err());
    }
}

#[test]
fn a_manifest_with_a_gap_is_damaged() {
    let mut store = Store::with_segments(3);
    store.catalog.segments.remove(1);
    store.commit(0, false);
    assert_eq!(store.load().unwrap_err().reason, "there is a gap between its segments");
}

#[test]
fn a_successor_keeps_the_tier_and_adds_only_stable_records() {
    milena_protocol::invariant::return_errors_on_this_thread();
    let [shorter, same, longer] = [2, 3, 4].map(|count| Store::with_segments(count).catalog);
    let tier = Tier { start: 0, manifest: same.summary(), ..Tier::NONE };
    let refusal = |next: &Catalog, stable| check_successor(&tier, next, stable).err().map(|it| it.to_string());

    assert_eq!((refusal(&same, 0), refusal(&longer, 40)), (None, None));
    assert!(refusal(&longer, 39).unwrap().contains("above the last stable offset 39"));
    assert!(refusal(&shorter, 40).unwrap().contains("falls from 30 to 20"));
    assert!(refusal(&longer.next(id(9), 10, None).catalog, 40).unwrap().contains("moves the log start"));
    let mut with_gap = longer;
    with_gap.segments.remove(1);
    assert!(refusal(&with_gap, 40).unwrap().contains("leave a gap"));
}

#[test]
fn an_index_finds_chunks_and_aborted_transactions() {
    let (mut writer, first) = (SegmentWriter::new(id(1), 5, 77), [batch(5, 1), batch(6, 1)].concat());
    // Compaction has removed offsets 7 and 8.
    let chunks = [writer.add(&first), writer.add(&batch(9, 1))];
    let aborted = AbortedTransaction { producer_id: 1, first_offset: 6, last_offset: 40, last_stable_offset: 41 };
    let (bytes, (segment, last_epoch)) = writer.finish(vec![aborted], Bytes::from_static(b"producers"));
    assert_eq!(
        (segment.first_epoch, last_epoch, segment.chunks, segment.max_timestamp, segment.extent.end),
        (5, 9, 2, 9, 10)
    );

    let index = SegmentIndex::decode(id(1), &bytes).unwrap();
    assert_eq!([5, 6, 7, 9].map(|offset| index.chunk_of(offset)), [0, 0, 1, 1]);
    assert_eq!([index.aborted_in(5, 6), index.aborted_in(9, 10)], [vec![], vec![aborted]]);
    assert_eq!(index.producers, "producers");

    // The checksum of a batch leaves its offset out.
    assert!(index.chunks[0].check(chunks[0], &first).is_ok());
    let mut moved = first;
    set_base_offset(&mut moved, 4);
    assert!(index.chunks[0].check(chunks[0], &moved).is_err());
}

#[test]
fn spans_find_each_batch_and_notice_a_changed_byte() {
    let batches: Vec<Vec<u8>> =
        (0..).zip([10, 10, 20_000, 9_000, 9_000, 10]).map(|(offset, bytes)| batch(offset, bytes)).collect();
    let mut chunk = batches.concat();
    let spans = Spans::of(&chunk);
    for (offset, batch) in (0..).zip(&batches) {
        let span = spans.holding(offset).unwrap();
        assert_eq!(&chunk[span.find(&chunk[span.bytes.clone()], offset).unwrap()], batch);
    }
    assert_eq!(spans.holding(6), None);

    chunk[500] ^= 1;
    let intact = spans.covering(0..chunk.len()).iter().map(|span| span.is_intact(&chunk[span.bytes.clone()]));
    assert_eq!(intact.collect::<Vec<_>>(), [true, false, true, true]);
}

/// KAFKA-20732: a segment that was both local and tiered counted twice, and retention deleted too much.
#[test]
fn retention_counts_each_byte_once_and_the_summary_never_deletes_more() {
    let catalog = Store::with_segments(4).catalog;
    let (summary, local) = (catalog.summary().unwrap(), [(SegmentSummary { end_offset: 50, size: 100 }, 40)]);
    for (retention_bytes, retention_ms, expected) in
        [(500, -1, 0), (400, -1, 10), (250, -1, 20), (0, -1, 50), (-1, 100, 0), (-1, 75, 30), (-1, 1, 50)]
    {
        let config = LogConfig { retention_bytes, retention_ms, ..LogConfig::default() };
        let extents = catalog.segments.iter().map(|segment| segment.extent);
        assert_eq!(retained_start(0, extents, &local, &config, 50, 100), expected);

        let rough = retained_start(0, [summary.oldest, summary.others].into_iter(), &local, &config, 50, 100);
        assert!(rough <= expected && (rough > 0) == (expected > 0), "{rough} for {expected}");
    }
}

#[test]
fn an_upload_waits_until_one_of_its_lags_is_reached() {
    // Each pair is a limit in milliseconds and one in bytes. The segment is 100 ms old, and later segments hold 50 bytes.
    for (lag, local, total, expected) in [
        ((0, -1), (-2, -2), (-1, -1), true),
        ((-1, 0), (-2, -2), (-1, -1), true),
        ((100, 51), (-2, -2), (-1, -1), true),
        ((101, 50), (-2, -2), (-1, -1), true),
        ((101, 51), (-2, -2), (-1, -1), false),
        ((-1, -1), (-2, -2), (-1, -1), false),
        ((-1, -1), (100, 51), (-1, -1), true),
        ((-1, -1), (101, 51), (-1, -1), false),
        ((-1, -1), (-2, -2), (101, 50), true),
    ] {
        let mut config = LogConfig::default();
        (config.remote_copy_lag_ms, config.remote_copy_lag_bytes) = lag;
        (config.local_retention_ms, config.local_retention_bytes) = local;
        (config.retention_ms, config.retention_bytes) = total;
        assert_eq!(is_upload_due(&config, 900, 50, 1000), expected, "{lag:?} {local:?} {total:?}");
    }
    let delayed = LogConfig { remote_copy_lag_ms: 101, ..LogConfig::default() };
    assert!(is_upload_due(&delayed, 1001, 0, 1000), "a timestamp in the future");
}

#[test]
fn only_a_log_that_skips_tiered_records_needs_their_producers() {
    let tier = Tier { start: 10, ..Tier::NONE };
    assert_eq!(
        [needs_restart(&tier, 10), needs_restart(&tier, 11), needs_restart(&Tier::NONE, 11)],
        [false, true, false]
    );
}

/// A log that started after the metadata's tiered end left a gap, and the whole tier was deleted for it.
#[test]
fn a_catalog_goes_back_only_as_far_as_the_log_needs() {
    let earlier = Tier { start: 0, manifest: Store::with_segments(2).catalog.summary(), ..Tier::NONE };
    let before_the_first_upload = Tier { start: 40, ..Tier::NONE };
    for tier in [earlier, before_the_first_upload] {
        let kept = Store::with_segments(7).catalog.back_to(&tier, 40);
        assert_eq!((kept.start, kept.end, kept.segments.len()), (0, 40, 4));
    }
}

/// The manifest of a restore that was undone had the highest version, and replaced the longer tier.
#[test]
fn only_a_catalog_of_the_same_history_continues_another() {
    let [two, four, five] = [2, 4, 5].map(|count| Store::with_segments(count).catalog);
    let mut restored = Store { catalog: two.next(id(20), 0, None).catalog, ..Store::default() };
    for _ in 0..3 {
        restored.objects.insert(restored.catalog.id.unwrap().object(Kind::Manifest), Bytes::new());
        restored.commit(0, true);
        assert!(restored.catalog.continues(&two) && !restored.catalog.continues(&four));
    }
    assert!(five.continues(&four) && five.continues(&Catalog::default()) && !four.continues(&five));
    assert!(five.next(id(9), 40, None).catalog.continues(&four), "retention has taken what they share");
}

/// The committed manifest could not be read, so the manifest of an undone restore replaced the longer tier.
#[test]
fn a_catalog_of_another_history_does_not_cover_a_tier() {
    let [two, four, five] = [2, 4, 5].map(|count| Store::with_segments(count).catalog);
    let tier_of =
        |catalog: &Catalog| Tier { version: catalog.id.unwrap().version, manifest: catalog.summary(), ..Tier::NONE };
    let mut restored = Store { catalog: two.next(id(20), 0, None).catalog, ..Store::default() };
    // It ends below, at and above the end of the tier.
    for _ in 0..3 {
        restored.objects.insert(restored.catalog.id.unwrap().object(Kind::Manifest), Bytes::new());
        restored.commit(0, true);
        assert!(restored.catalog.covers(&tier_of(&two)) && !restored.catalog.covers(&tier_of(&four)));
    }
    assert!(five.covers(&tier_of(&four)) && five.covers(&Tier::NONE) && !four.covers(&tier_of(&five)));
    assert!(five.next(id(9), 40, None).catalog.covers(&tier_of(&four)), "retention has taken what they share");
}

/// A segment of one record: as a rebuild finds it, and as its upload adds it.
fn upload(version: i64, offset: Offset, value_bytes: usize) -> (FoundSegment, (Segment, LeaderEpoch)) {
    let (mut writer, chunk) = (SegmentWriter::new(id(version), offset, offset), batch(offset, value_bytes));
    writer.add(&chunk);
    let (index, added) = writer.finish(Vec::new(), Bytes::new());
    (FoundSegment::decode(id(version), &index, &chunk, 0).unwrap(), added)
}

#[test]
fn a_catalog_is_rebuilt_only_without_a_gap_and_without_a_choice() {
    let (found, added): (Vec<_>, Vec<_>) = (0..3).map(|offset| upload(10 + offset, offset, 1)).unzip();
    let whole = added.into_iter().fold(Catalog::default(), |last, added| last.next(added.0.id, 0, Some(added)).catalog);
    let rebuilt = |start, found: &[FoundSegment]| {
        let tier = Tier { start, manifest: whole.summary(), ..Tier::NONE };
        Catalog::rebuilt(&tier, found.to_vec(), &[]).map(|catalog| catalog.segments)
    };
    let with = |other| [found.clone(), vec![other]].concat();

    assert_eq!(rebuilt(0, &found), Some(whole.segments.clone()));
    assert_eq!(rebuilt(0, &with(upload(5, 1, 1).0)), Some(whole.segments.clone()), "a failed attempt");
    assert_eq!(rebuilt(0, &with(upload(5, 1, 2).0)), None, "another history");
    assert_eq!((rebuilt(0, &found[1..]), rebuilt(0, &found[..2])), (None, None));
    assert_eq!(rebuilt(1, &found[1..]), Some(whole.segments[1..].to_vec()), "the lost one was deleted");
}

#[test]
fn an_unreadable_segment_is_neither_skipped_nor_replaced_in_a_rebuild() {
    let (first, added) = upload(10, 0, 1);
    let own = Catalog::default().next(id(10), 0, Some(added)).catalog;
    let tier = Tier { version: 10, start: 0, manifest: own.summary(), ..Tier::NONE };
    let found = [first, upload(12, 1, 1).0, upload(14, 2, 1).0];
    let offsets = |tier: &Tier, found: &[FoundSegment], unreadable: &[i64]| {
        let unreadable: Vec<ObjectId> =
            unreadable.iter().map(|version| ObjectId { nonce: 1, ..id(*version) }).collect();
        Catalog::rebuilt_up_to(tier, (3, 2), found.to_vec(), &unreadable).map(|catalog| catalog.start..catalog.end)
    };

    assert_eq!(offsets(&tier, &found, &[]), Some(0..3));
    assert_eq!(offsets(&tier, &found, &[9, 12]), Some(0..3), "an expired segment, and a failed attempt");
    assert_eq!(offsets(&tier, &found, &[13]), None, "version 12 may be of another history");
    assert_eq!(offsets(&tier, &found, &[15]), None, "the tier may be longer");
    assert_eq!(offsets(&tier, &found[1..], &[]), Some(1..3), "retention has removed the oldest");
    assert_eq!(offsets(&tier, &found[1..], &[10]), None, "the oldest is still listed");
    assert_eq!(offsets(&Tier { start: 3, ..Tier::NONE }, &found, &[]), Some(0..3), "metadata without any upload");
}

#[test]
fn a_log_takes_only_tiered_batches_of_its_own_history() {
    // Each batch has its offset as its leader epoch.
    let chunk = [batch(4, 1), batch(5, 1), batch(6, 1), batch(8, 1), empty_batch(9..10, 9).to_vec()].concat();
    let same: fn(Offset) -> Option<LeaderEpoch> = |offset| Some(offset as LeaderEpoch);
    let diverged: fn(Offset) -> Option<LeaderEpoch> = |offset| Some(offset.min(5) as LeaderEpoch);
    let unknown: fn(Offset) -> Option<LeaderEpoch> = |_| None;
    for (offsets, epoch_at, witnesses, end) in [
        (5..6, same, Vec::new(), 6),
        (5..9, same, Vec::new(), 7),
        (8..10, same, Vec::new(), 9),
        (5..7, diverged, vec![(6, 5), (7, 7)], 6),
        (5..7, diverged, vec![(6, 5), (7, 6)], 7),
        (5..7, unknown, Vec::new(), 7),
    ] {
        let expected: Vec<u8> = (offsets.start..end).flat_map(|offset| batch(offset, 1)).collect();
        let wanted = Wanted { offsets, witnesses, is_forced: false };
        let piece = piece_of(&chunk, &wanted, epoch_at);
        assert!(piece.end_offset == end && piece.batches == expected, "another history or a gap: {wanted:?}");
    }
}
