//! Segments, objects and backups that do not fit each other. The tier stays.

use super::*;

mod corrupt;
mod unreadable;

const LATEST: i64 = -1;
const LATEST_TIERED: i64 = -5;

impl Cluster {
    /// Runs `meanwhile` with an empty directory in the place of the store.
    fn without_store(&mut self, meanwhile: impl FnOnce(&mut Self)) {
        let [store, away] = ["store", "away"].map(|name| self.dir().join(name));
        fs::rename(&store, &away).unwrap();
        fs::create_dir(&store).unwrap();
        meanwhile(self);
        fs::rename(&away, &store).unwrap();
    }

    /// Writes each value as a closed segment on these nodes.
    fn close_segments(&self, nodes: &[i32], values: &[&str]) {
        for value in values {
            let mut request = produce_request(BatchBuilder::new(), 1, value);
            let mut batch = BatchBuilder::new();
            let next = self.offset(0, LATEST);
            // A segment ends by the timestamps of its records.
            batch.append(1_700_000_000_000 + 10 * next, None, Some(value.as_bytes()), []);
            request.topic_data[0].partition_data[0].records = Some(batch.build().unwrap().freeze());
            let _: ProduceResponse = self.call(self.leader(), ApiKey::Produce, 9, &request).unwrap();
            let has_it = |id: &i32| self.segment(*id, next).metadata().is_ok_and(|file| file.len() > 0);
            until("the record has a segment", || nodes.iter().all(has_it).then_some(()));
            until("it is committed", || (self.offset(0, LATEST) > next).then_some(()));
        }
    }

    fn segment(&self, id: i32, offset: i64) -> PathBuf {
        self.log_of(id, 0).join(format!("{offset:020}.log"))
    }

    /// Removes the segments of a stopped node up to this one.
    fn remove_segments(&self, id: i32, last: i64) {
        (0..last).for_each(|offset| _ = fs::remove_file(self.segment(id, offset)));
        fs::remove_file(self.segment(id, last)).unwrap();
    }

    fn objects(&self, extension: &str) -> Vec<PathBuf> {
        let mut found = files_below(&self.dir().join("store"));
        found.retain(|path| path.extension().is_some_and(|it| it == extension));
        found.sort();
        found
    }

    fn until_doctor_says(&self, text: &str) {
        until("the doctor finds it", || self.try_run("doctor").stdout.contains(text).then_some(()));
    }
}

/// The replica got in sync and led. It moved the log start past its gap, and all tiered records were deleted.
#[test]
fn a_follower_that_lacks_a_segment_copies_it_before_it_is_in_sync() {
    let mut cluster = Cluster::tiered(&[1, 2]);
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
    cluster.tier(&["a", "b"]);
    cluster.alter_config(ConfigResourceType::Topic, "local.retention.ms", Some("-2"));
    cluster.alter_config(ConfigResourceType::Topic, "remote.log.copy.disable", Some("true"));
    cluster.close_segments(&[1, 2], &["c", "d"]);
    cluster.stop(2);
    cluster.until_in_sync(&[1]);
    cluster.remove_segments(2, 2);

    cluster.start(2);
    cluster.until_in_sync(&[1, 2]);
    cluster.stop(1);
    cluster.expect(0, &["a", "b", "c", "d"]);
}

#[test]
fn a_leader_that_lacks_a_segment_waits_for_a_replica_that_has_it() {
    let mut cluster = Cluster::tiered(&[1, 2]);
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
    cluster.tier(&["a", "b"]);
    cluster.without_store(|cluster| {
        cluster.close_segments(&[1, 2], &["c", "d"]);
        cluster.stop(2);
        cluster.stop(1);
    });
    cluster.remove_segments(1, 2);

    cluster.start(1);
    cluster.until_doctor_says("The offsets 2 to 2 of t-0 are neither in remote storage nor on this broker's disk");
    cluster.expect(0, &["a", "b"]);
    cluster.start(2);
    cluster.expect(0, &["a", "b", "c", "d"]);
    cluster.tier(&["e"]);
}

/// The manual's procedure for a follower that cannot get in sync, because its log ends where the leader's begins.
#[test]
fn a_follower_with_the_missing_segment_leads_after_the_leaders_log_is_moved_away() {
    let mut cluster = Cluster::tiered(&[1, 2]);
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
    cluster.tier(&["a", "b"]);
    cluster.without_store(|cluster| {
        cluster.close_segments(&[1, 2], &["c"]);
        cluster.stop(2);
        cluster.close_segments(&[1], &["d"]);
        cluster.stop(1);
    });
    cluster.remove_segments(1, 2);
    (1..=2).for_each(|id| cluster.start(id));
    cluster.until_doctor_says("The offsets 2 to 2 of t-0 are neither in remote storage nor on this broker's disk");

    cluster.stop(1);
    fs::rename(cluster.log_of(1, 0), cluster.dir().join("moved")).unwrap();
    cluster.start(1);
    cluster.until_in_sync(&[1, 2]);
    cluster.tier(&["e"]);
    cluster.expect(0, &["a", "b", "c", "e"]);
}

#[test]
fn a_segment_that_no_replica_has_costs_only_its_own_records() {
    let mut cluster = Cluster::tiered(&[1]);
    cluster.tier(&["a", "b"]);
    cluster.without_store(|cluster| {
        cluster.close_segments(&[1], &["c", "d"]);
        cluster.stop(1);
    });
    cluster.remove_segments(1, 2);

    cluster.start(1);
    cluster.tier(&["e"]);
    cluster.expect(0, &["a", "b"]);
    cluster.expect(3, &["d", "e"]);
    let gap = until("the gap is served", || cluster.fetch_at(1, 2)?.records.filter(|records| !records.is_empty()));
    let header = *batches(&gap).next().unwrap().unwrap().header();
    assert_eq!((header.base_offset, header.next_offset(), header.records_count), (2, 3, 0));
    assert!(cluster.log(1).contains("ERROR The offsets 2 to 2 of t-0 are lost"));
}

/// The tier was cut back to the metadata's end. That made a gap before the log, and the rest was deleted for it.
#[test]
fn metadata_that_is_older_than_the_logs_keeps_what_they_have_given_up() {
    let mut cluster = Cluster::tiered(&[1, 2, 3]);
    cluster.tier(&["a"]);
    cluster.copy_folders("node-ID/milena-metadata", "metadata-ID");
    cluster.tier(&["b", "c"]);
    let has_only_the_last = |id| cluster.segment(id, 3).exists() && (0..3).all(|at| !cluster.segment(id, at).exists());
    until("no disk has them", || (1..=3).all(has_only_the_last).then_some(()));
    cluster.copy_folders("node-ID", "backup-ID");
    cluster.tier(&["d", "e"]);

    for id in 1..=3 {
        let metadata = cluster.dir().join(format!("backup-{id}/milena-metadata"));
        fs::remove_dir_all(&metadata).unwrap();
        fs::rename(cluster.dir().join(format!("metadata-{id}")), metadata).unwrap();
    }
    cluster.copy_folders("backup-ID", "node-ID");
    // The leader looks at the store while its log still ends below it.
    until("the tier is found", || {
        (1..=3).any(|id| cluster.log(id).contains("of t-0 in remote storage is newer")).then_some(())
    });
    cluster.tier(&["f"]);
    cluster.expect(0, &["a", "b", "c", "f"]);
}

/// The manifest of the wrong backup had the highest version, and took the place of the longer tier.
#[test]
fn a_restore_can_be_undone() {
    let mut cluster = Cluster::tiered(&[1, 2, 3]);
    cluster.tier(&["a"]);
    cluster.copy_folders("node-ID", "backup-ID");
    cluster.tier(&["b", "c", "d"]);
    cluster.copy_folders("node-ID", "original-ID");
    cluster.copy_folders("backup-ID", "node-ID");
    cluster.tier(&["wrong"]);

    cluster.copy_folders("original-ID", "node-ID");
    cluster.tier(&["e"]);
    cluster.expect(0, &["a", "b", "c", "d", "e"]);
}

/// The metadata names a tier whose objects the switch-off has removed.
#[test]
fn metadata_from_before_a_switch_off_costs_no_local_record() {
    let switch_off =
        "configs --alter --topic t --add-config remote.storage.enable=false,remote.log.delete.on.disable=true";
    let mut cluster = Cluster::tiered(&[1, 2, 3]);
    cluster.tier(&["a"]);
    until("no disk has it", || {
        (1..=3).all(|id| cluster.segment(id, 1).exists() && !cluster.segment(id, 0).exists()).then_some(())
    });
    cluster.copy_folders("node-ID/milena-metadata", "metadata-ID");
    cluster.until_in_sync(&[1, 2, 3]);
    cluster.run(switch_off);
    until("the store is empty", || {
        (cluster.chunks().is_empty() && cluster.objects("manifest").is_empty()).then_some(())
    });
    assert_eq!(cluster.produce_with(-1, "b"), 1);

    cluster.copy_folders("metadata-ID", "node-ID/milena-metadata");
    cluster.until_in_sync(&[1, 2, 3]);
    cluster.until_doctor_says("the manifest (list of segments) of t-0 is");
    assert_eq!(cluster.produce_with(-1, "c"), 2);
    cluster.expect(1, &["b", "c"]);

    cluster.run(switch_off);
    until("the log starts on the disks", || (cluster.offset(0, EARLIEST) == 1).then_some(()));
    cluster.expect(1, &["b", "c"]);
}

/// A store that an earlier, failed upload has marked passed for the cluster's.
#[test]
fn a_broker_with_another_marked_store_commits_nothing() {
    let mut cluster = Cluster::tiered(&[1, 2]);
    cluster.tier(&["a"]);
    let marker = files_below(&cluster.dir().join("store")).into_iter().find(|path| path.ends_with("store")).unwrap();
    let other = cluster.dir().join("other").join(marker.strip_prefix(cluster.dir().join("store")).unwrap());
    fs::create_dir_all(other.parent().unwrap()).unwrap();
    fs::copy(marker, &other).unwrap();
    let line = format!("rsm.config.dir={}/other", cluster.dir().display());
    cluster.set(3, &line);
    cluster.restart(3);

    cluster.run("topics --create --topic u --replica-assignment 3 --config remote.storage.enable=true");
    let mut request = produce_request(BatchBuilder::new(), 1, "u");
    request.topic_data[0].name = topic_name("u");
    until("the record is acknowledged", || {
        let answer: ProduceResponse = cluster.call(3, ApiKey::Produce, 9, &request)?;
        (answer.responses[0].partition_responses[0].error_code == 0).then_some(())
    });
    cluster.until_doctor_says("is not the one that has this cluster's records");
    assert_eq!(files_below(&cluster.dir().join("other")), [other]);
}

/// All tiered records were unreadable, and nothing was uploaded any more.
#[test]
fn a_lost_manifest_is_rebuilt_from_the_segments() {
    let mut cluster = Cluster::tiered(&[1]);
    cluster.tier(&["a", "b", "c"]);
    cluster.stop(1);
    cluster.objects("manifest").into_iter().for_each(|path| fs::remove_file(path).unwrap());

    cluster.start(1);
    cluster.expect(0, &["a", "b", "c"]);
    cluster.tier(&["d"]);
}

#[test]
fn the_disks_keep_their_copies_of_a_tier_that_is_lost() {
    let mut cluster = Cluster::tiered(&[1]);
    cluster.alter_config(ConfigResourceType::Topic, "local.retention.ms", Some("-1"));
    cluster.close_segments(&[1], &["a", "b"]);
    until("the first is tiered", || (cluster.offset(0, LATEST_TIERED) == 0).then_some(()));
    cluster.run("topics --create --topic clock --replica-assignment 1 --config retention.ms=1");

    cluster.without_store(|cluster| {
        cluster.restart(1);
        cluster.until_doctor_says("is not mounted");
        cluster.alter_config(ConfigResourceType::Topic, "local.retention.ms", None);
        // Retention has visited every partition when it has visited another one twice.
        for offset in 1..=2 {
            let mut request = produce_request(BatchBuilder::new(), 1, "tick");
            request.topic_data[0].name = topic_name("clock");
            let _: ProduceResponse = cluster.call(1, ApiKey::Produce, 9, &request).unwrap();
            let line = format!("partition=clock-0] Deleting segments below offset {offset} ");
            until("retention runs", || cluster.log(1).contains(&line).then_some(()));
        }
        assert_eq!(cluster.offset(0, EARLIEST_LOCAL), 0);
    });
    cluster.tier(&["c"]);
}

/// The leader had the catalog in its cache. It went on committing, and local retention removed the last copies.
#[test]
fn a_running_leader_notices_that_the_store_has_lost_its_tier() {
    let cluster = Cluster::tiered(&[1]);
    cluster.alter_config(ConfigResourceType::Topic, "local.retention.ms", Some("-1"));
    cluster.close_segments(&[1], &["a", "b"]);
    until("the first is tiered", || (cluster.offset(0, LATEST_TIERED) == 0).then_some(()));
    for path in [cluster.chunks(), cluster.objects("index"), cluster.objects("manifest")].concat() {
        // The leader removes older manifests.
        _ = fs::remove_file(path);
    }
    cluster.until_doctor_says("manifest (list of segments)");
}

/// An empty tier let the leader raise the log start at once, and its follower deleted the only copy.
#[test]
fn a_gap_before_the_first_upload_comes_from_another_replica_too() {
    let mut cluster = Cluster::tiered(&[1, 3, 2]);
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
    cluster.alter_config(ConfigResourceType::Topic, "local.retention.ms", Some("-2"));
    cluster.alter_config(ConfigResourceType::Topic, "remote.log.copy.disable", Some("true"));
    cluster.close_segments(&[1, 2, 3], &["a", "b", "c"]);
    cluster.stop(2);
    cluster.stop(3);
    cluster.kill(1);
    for id in [1, 3] {
        cluster.remove_segments(id, 1);
    }

    cluster.start_all();
    cluster.expect(0, &["a", "b", "c"]);
    cluster.until_in_sync(&[1, 2, 3]);
}
