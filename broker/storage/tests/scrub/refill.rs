//! A replica copies back the offsets that an offline repair has removed.

use milena_storage::repair::{CorruptLog, empty_batch};

use super::*;

/// The repair restores a lost marker, but not byte for byte. So the copy must replace all batches of the range.
#[test]
fn a_refill_makes_a_repaired_log_equal_to_its_source() {
    for seed in 0..SEEDS {
        let (mut replica, source, mut random) = pair(seed, false);
        let files = replica.files("log");
        replica.change(&files[random.random_range(0..files.len())], |bytes| *bytes.last_mut().unwrap() ^= 1);
        let log = CorruptLog {
            disk: Arc::new(replica.disk.clone()),
            dir: replica.opener.dir.clone(),
            known_end_offset: replica.log.log_end_offset(),
            is_compacted: false,
        };
        let repair = log.inspect().unwrap();
        repair.apply().unwrap();
        replica.reopen(Crash::Process);
        assert!(replica.bytes() != source.bytes(), "seed {seed}");

        for loss in repair.losses() {
            assert!(replica.repair(Aim::Refill(loss.offsets.clone()), &source).unwrap(), "seed {seed}");
        }
        assert!(replica.bytes() == source.bytes(), "seed {seed}");
        assert_eq!(committed_entries(&replica.log, 500), committed_entries(&source.log, 500), "seed {seed}");
    }
}

#[test]
fn the_start_of_a_removed_range_is_refilled_without_its_rest() {
    let mut source = Replica::new(1 << 20, false);
    for value in ["a", "b", "c", "d", "e"] {
        append(&mut source.log, &[value]);
    }
    let bytes = source.bytes();
    let size = bytes.len() / 5;
    let repaired = [&bytes[..size], &empty_batch(1..4, 0)[..], &bytes[4 * size..]].concat();
    let mut replica = Replica::of(&repaired, 1 << 20, false, 0..0);

    assert!(replica.repair(Aim::Refill(1..2), &source).unwrap());
    let expected = [&bytes[..2 * size], &empty_batch(2..4, 0)[..], &bytes[4 * size..]].concat();
    assert!(replica.bytes() == expected, "only offset 1 is back");

    assert!(replica.repair(Aim::Refill(2..4), &source).unwrap());
    assert!(replica.bytes() == bytes, "all offsets are back");
}
