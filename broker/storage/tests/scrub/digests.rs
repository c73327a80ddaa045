//! Replicas with the same records have the same digest, whatever their segments and their cleaners have done.

use super::*;

#[test]
fn replicas_with_other_segments_have_equal_digests() {
    let (one, other, _) = pair(1, false);
    assert_ne!(one.log.segments(), other.log.segments());
    assert_eq!(one.digest(Method::Batches), other.digest(Method::Batches));
    assert_eq!(one.digest(Method::Batches).corruptions, []);
}

#[test]
fn a_difference_names_its_offsets() {
    let bytes = history(&mut StdRng::seed_from_u64(1));
    let (whole, holed) = (Replica::of(&bytes, 1_500, false, 0..0), Replica::of(&bytes, 1_500, false, 50..60));
    let lost: Vec<_> = headers(&bytes).into_iter().filter(|header| (50..60).contains(&header.base_offset)).collect();

    let question = question(whole.log.log_end_offset(), Method::Batches);
    let ranges = question.differences(&whole.digest(Method::Batches), &holed.digest(Method::Batches));
    let offsets: Vec<Offset> = ranges.into_iter().flatten().collect();
    assert_eq!(offsets, lost.iter().map(milena_protocol::BatchHeader::last_offset).collect::<Vec<_>>());
}

#[test]
fn compaction_does_not_change_the_live_keys() {
    for seed in 0..SEEDS {
        let (mut cleaned, other, _) = pair(seed, true);
        cleaned.clean();
        assert_ne!(cleaned.digest(Method::Batches).sums, other.digest(Method::Batches).sums);
        assert_eq!(cleaned.live_keys().sums, other.live_keys().sums, "seed {seed}");

        // Now the tombstones and the markers go.
        append_batch(&mut cleaned.log, keyed("last", Some("value"))).unwrap();
        cleaned.log.roll(NOW).unwrap();
        cleaned.log.flush(NOW).unwrap();
        clean(&mut cleaned.log, &cleaned.disk, NOW + (1 << 40)).unwrap();
        let mut other = other;
        append_batch(&mut other.log, keyed("last", Some("value"))).unwrap();
        assert_eq!(cleaned.live_keys().corruptions, [], "seed {seed}");
        assert_eq!(cleaned.live_keys().sums, other.live_keys().sums, "seed {seed}");
    }
}

#[test]
fn keys_that_do_not_fit_into_memory_give_the_same_digest() {
    let (mut replica, ..) = pair(1, true);
    replica.clean();
    let end = replica.log.log_end_offset();
    for is_thorough in [false, true] {
        let question = question(end, Method::LiveKeys { end, keyless_from: 0, is_thorough });
        assert_eq!(replica.log.reader().digest(&question, 3, &mut |_| true).unwrap().sums, replica.live_keys().sums);
    }
}

/// With more keys than the table held, each class of keys took another pass over the log.
#[test]
fn keys_that_do_not_fit_into_memory_take_no_further_pass() {
    let mut replica = Replica::new(50_000, true);
    for index in 0..6_000 {
        let value = format!("{index}");
        let batch = keyed(&format!("key-{}", index * 7 % 4_000), (index % 9 > 0).then_some(&value));
        append_batch(&mut replica.log, batch).unwrap();
        if index == 3_000 {
            replica.log.flush(NOW).unwrap();
            replica.clean();
        }
    }
    let (reader, files) = (replica.log.reader(), replica.disk.files().into_keys().collect::<Vec<_>>());

    for is_thorough in [false, true] {
        let question = question(6_000, Method::LiveKeys { end: 6_000, keyless_from: 0, is_thorough });
        let in_memory = reader.digest(&question, 10_000, &mut |_| true).unwrap();
        // The longest runs need more than one read of the merge.
        for keys_max in [1, 40, 1_500] {
            let mut read = 0;
            let mut count = |bytes| {
                read += bytes as u64;
                true
            };
            assert_eq!(reader.digest(&question, keys_max, &mut count).unwrap(), in_memory, "{keys_max}");
            let size = reader.size_in_bytes();
            assert!((size..size * 3 / 2).contains(&read), "{read} of {size} bytes with {keys_max} keys in memory");
        }
    }
    assert_eq!(replica.disk.files().into_keys().collect::<Vec<_>>(), files);
}

#[test]
fn a_full_disk_fails_only_a_digest_that_needs_a_file() {
    let (replica, ..) = pair(1, true);
    let end = replica.log.log_end_offset();
    let question = question(end, Method::LiveKeys { end, keyless_from: 0, is_thorough: true });
    replica.disk.fail_after(0, Fault::FullOfData);
    assert!(matches!(replica.log.reader().digest(&question, 3, &mut |_| true), Err(ScrubError::Read(_))));
    assert_eq!(replica.live_keys().corruptions, []);
}

#[test]
fn a_missing_tombstone_is_a_difference() {
    let mut leader = Replica::new(1_000, true);
    for (key, value) in [("a", Some("1")), ("a", None), ("b", Some("2"))] {
        append_batch(&mut leader.log, keyed(key, value)).unwrap();
    }
    let follower = Replica::of(&leader.bytes(), 1_000, true, 1..2);
    assert_eq!(
        question(3, Method::Batches).differences(&leader.live_keys(), &follower.live_keys()),
        std::slice::from_ref(&(0..1))
    );
}

#[test]
fn a_log_that_was_compacted_beyond_the_question_is_not_seen() {
    let (mut replica, ..) = pair(1, true);
    replica.clean();
    let question = question(10, Method::LiveKeys { end: 10, keyless_from: 0, is_thorough: true });
    assert!(matches!(replica.log.reader().digest(&question, 100, &mut |_| true), Err(ScrubError::Changed)));
}

#[test]
fn a_truncation_during_a_scrub_is_no_damage() {
    let (mut replica, ..) = pair(1, false);
    let (reader, question) = (replica.log.reader(), question(replica.log.log_end_offset(), Method::Batches));
    let mut pace = |_| replica.log.truncate_to(20, NOW, Reason::Replication).is_ok();
    assert!(matches!(reader.digest(&question, 1, &mut pace), Err(ScrubError::Changed)));
}

#[test]
fn keys_that_a_longer_log_has_replaced_do_not_count() {
    let mut new = Replica::new(1_000, true);
    for (key, value) in
        [("a", Some("1")), ("b", Some("1")), ("c", Some("1")), ("a", Some("2")), ("b", None), ("d", Some("1"))]
    {
        append_batch(&mut new.log, keyed(key, value)).unwrap();
    }
    let (old, lacking) = (Replica::of(&new.bytes(), 1_000, true, 3..6), Replica::of(&new.bytes(), 1_000, true, 2..3));
    let live = |end| question(3, Method::LiveKeys { end, keyless_from: 0, is_thorough: true });
    let digest =
        |replica: &Replica, question: &Question| replica.log.reader().digest(question, 9, &mut |_| true).unwrap();

    let replaced = digest(&new, &Question { offsets: 3..6, ..question(0, Method::Keys) }).keys;
    for keys_max in [1, 9] {
        let mut table = KeyTable::new(&old.log.reader(), keys_max, 1);
        table.replace(replaced.iter().copied()).unwrap();
        let of_old = old.log.reader().digest_with(&live(3), table, &mut |_| true).unwrap();
        assert_eq!((replaced.len(), &of_old.sums), (3, &digest(&new, &live(6)).sums));
        assert_eq!(live(3).differences(&of_old, &digest(&lacking, &live(6))), std::slice::from_ref(&(2..3)));
    }
}

#[test]
fn a_real_disk_is_read_past_the_page_cache_at_any_length() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = Opener::on(Arc::new(OsDisk), &dir.path().join("topic-0")).open();
    let value = "x".repeat(300_001);
    (0..8).for_each(|_| _ = append(&mut log, &[&value]));
    log.roll(NOW).unwrap();
    let corruptions =
        |log: &Log| log.reader().digest(&question(8, Method::Batches), 1, &mut |_| true).unwrap().corruptions;
    assert_eq!(corruptions(&log), []);

    let file =
        OsDisk.open(&dir.path().join("topic-0/00000000000000000000.log"), milena_storage::disk::Open::Write).unwrap();
    file.write_all_at(b"y", 2_400_000).unwrap();
    assert!(corruptions(&log)[0].reason.contains("wrong checksum"));
}
