//! A local segment is corrupt, and the tier has its records.

use super::*;

const VALUES: [&str; 4] = ["first", "second", "third", "fourth"];
const WAITS: &str = "its corrupt records are in remote storage, which cannot be read now";

impl Cluster {
    /// The first segment has three batches, and is tiered. The replicas are stopped, and their second batches are
    /// corrupt. Also returns the intact bytes of that segment.
    fn with_corrupt_tiered_batch(replicas: &[i32]) -> (Self, Vec<u8>) {
        let mut cluster = Self::tiered(replicas);
        cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
        cluster.alter_config(ConfigResourceType::Topic, "local.retention.ms", Some("-1"));
        for value in &VALUES[..3] {
            cluster.produce(value);
        }
        cluster.close_segments(replicas, &VALUES[3..]);
        until("the first segment is tiered", || (cluster.offset(0, LATEST_TIERED) == 2).then_some(()));

        let intact = fs::read(cluster.segment(1, 0)).unwrap();
        for id in replicas {
            cluster.stop(*id);
            cluster.damage(*id, "second");
        }
        (cluster, intact)
    }

    /// Reads the corrupt batch from broker 1, until the output of `milena recover-partitions` has `text`.
    fn until_recovery_says(&self, text: &str) -> String {
        until(&format!("the plan says: {text}"), || {
            self.fetch_at(1, 1)?;
            Some(self.try_run("recover-partitions").stdout).filter(|plan| plan.contains(text))
        })
    }

    fn check_plan_waits_for_store(&self) {
        let plan = self.until_recovery_says(WAITS);
        assert!(!plan.contains("milena repair") && !plan.contains("gives up"), "tiered records are given up: {plan}");
    }

    fn check_restored(&self, replicas: &[i32], intact: &[u8]) {
        let is_restored = |id: &i32| fs::read(self.segment(*id, 0)).is_ok_and(|bytes| bytes == intact);
        until("the segments are restored", || replicas.iter().all(is_restored).then_some(()));
        self.expect(0, &VALUES);
        assert!(replicas.iter().all(|id| !self.lying_in(*id, ".damaged").is_empty()), "nothing is quarantined");
        assert_eq!(self.produce("fifth"), 4);
    }
}

/// The plan advised `milena repair`, and consumers then skipped a record that remote storage had.
#[test]
fn a_single_replica_waits_for_the_store_and_restores_its_corrupt_segment() {
    let (mut cluster, intact) = Cluster::with_corrupt_tiered_batch(&[1]);
    cluster.without_store(|cluster| {
        cluster.start(1);
        cluster.check_plan_waits_for_store();
    });
    cluster.check_restored(&[1], &intact);
}

#[test]
fn replicas_that_cannot_open_their_logs_restore_the_same_batch_from_the_tier() {
    let (mut cluster, intact) = Cluster::with_corrupt_tiered_batch(&[1, 2]);
    // Without its index, a segment is read at startup.
    for id in 1..=2 {
        fs::remove_file(cluster.segment(id, 0).with_extension("index")).unwrap();
        cluster.launch(id);
    }
    cluster.check_restored(&[1, 2], &intact);
    cluster.until_in_sync(&[1, 2]);
}

/// The manual's way out if the tier's copy is corrupt too.
#[test]
fn a_plan_gives_up_tiered_offsets_only_after_their_corrupt_object_is_moved_away() {
    let (mut cluster, _) = Cluster::with_corrupt_tiered_batch(&[1]);
    let chunk = cluster.chunks().remove(0);
    fs::write(&chunk, "corrupt").unwrap();

    cluster.start(1);
    cluster.check_plan_waits_for_store();
    fs::rename(&chunk, cluster.dir().join("moved")).unwrap();
    cluster.until_recovery_says("milena repair");
}

/// The manual's way out if the store is lost for good.
#[test]
fn a_plan_gives_up_tiered_offsets_after_tiering_is_disabled() {
    let (mut cluster, _) = Cluster::with_corrupt_tiered_batch(&[1]);
    let store = cluster.dir().join("store");
    fs::rename(&store, cluster.dir().join("lost")).unwrap();
    fs::create_dir(store).unwrap();

    cluster.start(1);
    cluster.check_plan_waits_for_store();
    cluster.run("configs --alter --topic t --add-config remote.storage.enable=false,remote.log.delete.on.disable=true");
    cluster.until_recovery_says("milena repair");
}

/// The repaired replica led with its hole, and consumers skipped a record that came back later.
#[test]
fn consumers_wait_for_a_removed_record_that_the_tier_may_have() {
    let (mut cluster, _) = Cluster::with_corrupt_tiered_batch(&[1]);
    assert!(cluster.repair(1, &["--yes"]).0);
    cluster.without_store(|cluster| {
        cluster.start(1);
        let bytes = until("broker 1 leads", || cluster.fetch_at(1, 0)?.records.filter(|records| !records.is_empty()));
        assert_eq!(batches(&bytes).count(), 1, "a consumer skips the removed record");
        let error_code = until("broker 1 responds", || Some(cluster.fetch_at(1, 1)?.error_code));
        assert_eq!(error_code, ResponseError::OffsetNotAvailable.code());
    });
    cluster.expect(0, &VALUES);
}
