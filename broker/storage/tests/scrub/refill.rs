//! A replica copies back the offsets that an offline repair has removed.

use milena_storage::repair::CorruptLog;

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
