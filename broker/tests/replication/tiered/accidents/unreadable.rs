//! The newest objects cannot be read, and restored metadata or an empty log needs them.

use super::*;

const WAITS: &str = "t-0 waits for the object";

impl Cluster {
    /// Copies `folder` of each node to `backup-ID` after the first of three records. No disk has a record afterwards.
    fn with_backup_of(folder: &str) -> Self {
        let mut cluster = Self::tiered(&[1, 2, 3]);
        cluster.tier(&["a"]);
        cluster.copy_folders(folder, "backup-ID");
        cluster.tier(&["b", "c"]);

        let has_none = |id| cluster.segment(id, 3).exists() && (0..3).all(|at| !cluster.segment(id, at).exists());
        until("no disk has the records", || (1..=3).all(has_none).then_some(()));
        until("the older manifests are removed", || (cluster.objects("manifest").len() == 1).then_some(()));
        cluster
    }

    /// Empties the newest object with this extension. Returns its path and its bytes.
    fn empty_newest(&self, extension: &str) -> (PathBuf, Vec<u8>) {
        let path = self.objects(extension).pop().unwrap();
        let bytes = fs::read(&path).unwrap();
        fs::write(&path, "").unwrap();
        (path, bytes)
    }

    fn has_logged_loss(&self, text: &str) -> bool {
        (1..=3).any(|id| self.log(id).contains(&format!("{text} of t-0 are lost")))
    }

    /// Returns the doctor's line about the wait.
    fn until_waiting_for_object(&self) -> String {
        until("the leader waits", || {
            assert!(!self.has_logged_loss(""), "the leader has given up records that the store lists");
            self.try_run("doctor").stdout.lines().find(|line| line.contains(WAITS)).map(str::to_owned)
        })
    }

    /// Broker 1 has lost its log, and cannot read the newest index. Returns that object, and the doctor's line.
    fn without_producer_state(&mut self) -> ((PathBuf, Vec<u8>), String) {
        self.stop(1);
        fs::remove_dir_all(self.log_of(1, 0)).unwrap();
        let index = self.empty_newest("index");
        self.start(1);

        let advice = until("the replica waits", || {
            let has_continued = self.log(1).contains("cannot restore the producer state");
            assert!(!has_continued, "a replica continues without the producer state");
            let report = self.try_run("doctor").stdout;
            report.lines().find(|line| line.contains("waits for the producer state")).map(str::to_owned)
        });
        (index, advice)
    }

    fn follow_doctor(&self, advice: &str) {
        let (_, options) = advice.split_once("run: milena configs --bootstrap-server ADDRESS ").unwrap();
        self.run(&format!("configs {options}"));
    }
}

/// The leader skipped a manifest after five reads, and committed an empty batch in the place of its intact segments.
#[test]
fn the_segments_of_an_unreadable_newer_manifest_fill_the_gap() {
    let mut cluster = Cluster::with_backup_of("node-ID/milena-metadata");
    cluster.empty_newest("manifest");

    cluster.copy_folders("backup-ID", "node-ID/milena-metadata");
    cluster.expect(0, &["a", "b", "c"]);
    cluster.tier(&["d"]);
}

/// The elected broker continued the older tier, and gave the offsets of tiered records to new ones.
#[test]
fn an_empty_log_continues_after_the_segments_of_a_missing_manifest() {
    let mut cluster = Cluster::with_backup_of("node-ID");
    fs::remove_file(cluster.objects("manifest").pop().unwrap()).unwrap();
    (1..=3).for_each(|id| fs::remove_dir_all(cluster.dir().join(format!("backup-{id}/{TOPIC}-0"))).unwrap());

    cluster.copy_folders("backup-ID", "node-ID");
    assert_eq!(cluster.produce("d"), 3);
    cluster.expect(0, &["a", "b", "c", "d"]);
}

#[test]
fn a_gap_waits_until_newer_objects_can_be_read() {
    let mut cluster = Cluster::with_backup_of("node-ID/milena-metadata");
    let objects = ["manifest", "index"].map(|extension| cluster.empty_newest(extension));

    cluster.copy_folders("backup-ID", "node-ID/milena-metadata");
    cluster.until_waiting_for_object();
    assert_eq!(cluster.produce("d"), 3);

    for (path, bytes) in objects {
        fs::write(path, bytes).unwrap();
    }
    cluster.expect(0, &["a", "b", "c", "d"]);
}

#[test]
fn the_operator_gives_up_unreadable_newer_objects_with_the_doctors_command() {
    let mut cluster = Cluster::with_backup_of("node-ID/milena-metadata");
    let chunks = cluster.chunks();
    for extension in ["manifest", "index"] {
        cluster.empty_newest(extension);
    }

    cluster.copy_folders("backup-ID", "node-ID/milena-metadata");
    cluster.follow_doctor(&cluster.until_waiting_for_object());

    until("the loss is logged", || cluster.has_logged_loss("ERROR The offsets 1 to 2").then_some(()));
    cluster.tier(&["d"]);
    cluster.expect(0, &["a"]);
    cluster.expect(3, &["d"]);
    assert!(chunks.iter().all(|chunk| chunk.exists()), "objects were removed during the pause");
}

/// After five failed reads of the index, the leader went on without its producers, and stored a retried batch twice.
#[test]
fn an_empty_log_waits_until_the_producer_state_can_be_read() {
    let mut cluster = Cluster::tiered(&[1]);
    // A producer whose records are old has expired.
    cluster.alter_config(ConfigResourceType::Topic, "message.timestamp.type", Some("LogAppendTime"));
    let request = produce_request(BatchBuilder::new().producer(7, 0, 0), -1, "once");
    let send = |cluster: &Cluster| {
        until("the batch is acknowledged", || {
            let response: ProduceResponse = cluster.call(1, ApiKey::Produce, 9, &request)?;
            let row = &response.responses[0].partition_responses[0];
            (row.error_code == 0).then_some(row.base_offset)
        })
    };
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
    assert_eq!(send(&cluster), 0);
    cluster.tier(&["b"]);

    let ((path, bytes), _) = cluster.without_producer_state();
    fs::write(path, bytes).unwrap();
    assert_eq!(send(&cluster), 0, "the retried batch is stored twice");
}

#[test]
fn the_operator_lets_replicas_continue_without_the_producer_state() {
    let mut cluster = Cluster::tiered(&[1]);
    cluster.tier(&["a", "b"]);
    let (_, advice) = cluster.without_producer_state();
    cluster.follow_doctor(&advice);

    cluster.alter_config(ConfigResourceType::Topic, "local.retention.ms", Some("-1"));
    assert_eq!(cluster.produce_with(1, "c"), 2);
    cluster.expect(0, &["a"]);
    cluster.reassign(&[1, 2]);
    cluster.until_in_sync(&[1, 2]);
}
