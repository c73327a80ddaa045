//! Log dirs against the metadata, in both directions.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use milena_adoption::{Findings, adopt, release};
use milena_metadata::record::PartitionRecord;
use milena_metadata::{MetadataImage, Record};
use milena_protocol::records::BatchBuilder;
use milena_storage::checkpoint::encode_partition_metadata;
use milena_storage::{Descriptors, Disk, LogDir, SimDisk};
use uuid::Uuid;

use crate::support::{self, TOPIC_ID, assert_says, cluster, config, partition, put};

const UNIQUE: &str = "0123456789abcdef0123456789abcdef";
const OTHER_ID: Uuid = Uuid::from_u128(2000);

/// The log dirs `/a` and `/b` of node 1.
struct Node(SimDisk);

impl Node {
    fn crashed() -> Self {
        Self(SimDisk::new(1)).with("/a/meta.properties", "version=1\nnode.id=1\ncluster.id=c\n")
    }

    fn stopped() -> Self {
        Self::crashed().with("/a/.kafka_cleanshutdown", "").with("/b/.kafka_cleanshutdown", "")
    }

    fn with(self, path: &str, bytes: impl AsRef<[u8]>) -> Self {
        put(&self.0, path, bytes);
        self
    }

    fn with_log(self, path: &str, topic_id: Uuid, epoch: i32) -> Self {
        self.with(&format!("{path}/partition.metadata"), encode_partition_metadata(topic_id))
            .with(&format!("{path}/leader-epoch-checkpoint"), format!("0\n1\n{epoch} 0\n"))
    }

    fn dirs(&self) -> [LogDir; 2] {
        let disk: Arc<dyn Disk> = Arc::new(self.0.clone());
        ["/a", "/b"].map(|path| LogDir::open(Arc::clone(&disk), Descriptors::new(10, 1000), Path::new(path)).unwrap())
    }

    #[track_caller]
    fn adopts(&self, image: &MetadataImage, refusals: &[&str], warnings: &[&str]) {
        self.check(|dirs| adopt::check_dirs(image, 1, dirs), refusals, warnings);
    }

    #[track_caller]
    fn releases(&self, image: &MetadataImage, refusals: &[&str], warnings: &[&str]) {
        self.check(|dirs| release::check_dirs(image, dirs), refusals, warnings);
    }

    #[track_caller]
    fn check(&self, check: impl Fn(&[LogDir]) -> Findings, refusals: &[&str], warnings: &[&str]) {
        let dirs = self.dirs();
        let before = self.0.files();
        let findings = check(&dirs);
        assert_eq!(self.0.files(), before);
        assert_says(&findings.refusals, refusals);
        assert_says(&findings.warnings, warnings);
    }
}

fn image(replicas: &[i32], isr: &[i32]) -> MetadataImage {
    cluster(30, partition(replicas, isr), &[])
}

#[test]
fn a_log_of_a_later_leader_epoch_shows_that_the_metadata_is_stale() {
    Node::stopped().with_log("/b/t-0", TOPIC_ID, 5).adopts(&image(&[1, 2], &[1]), &[], &[]);
    let newer = Node::stopped().with_log("/b/t-0", TOPIC_ID, 6);
    newer.adopts(&image(&[1, 2], &[1]), &["/b/t-0 (epoch 6, not 5)"], &[]);
    newer.adopts(&image(&[1, 2], &[2]), &["epoch 6"], &[]);
    newer.adopts(&image(&[2], &[2]), &["epoch 6"], &["-stray"]);
    newer.releases(&image(&[1, 2], &[1]), &["epoch 6"], &[]);
}

#[test]
fn another_topic_id_passes_only_where_kafka_could_not_yet_delete_the_old_topic() {
    let created_again = cluster(30, PartitionRecord { partition_epoch: 0, ..partition(&[1], &[1]) }, &[]);
    let (stopped, crashed) =
        (Node::stopped().with_log("/a/t-0", OTHER_ID, 9), Node::crashed().with_log("/a/t-0", OTHER_ID, 9));
    stopped.adopts(&created_again, &["a different topic id"], &["/a/t-0"]);
    crashed.adopts(&created_again, &[], &["/a/t-0"]);
    crashed.adopts(&image(&[1], &[1]), &["a different topic id"], &["/a/t-0"]);
    stopped.adopts(&image(&[1, 2], &[2]), &[], &["/a/t-0"]);
}

#[test]
fn a_missing_replica_never_leads_silently() {
    let (alone, shared) = (image(&[1], &[1]), image(&[1, 2], &[1, 2]));
    Node::stopped().adopts(&shared, &["missing from the log dirs: t-0"], &[]);
    Node::stopped().adopts(&image(&[1, 2], &[2]), &[], &[]);
    Node::crashed().adopts(&shared, &[], &["copied from other brokers: t-0"]);
    Node::crashed().releases(&shared, &["empty log: t-0"], &[]);

    Node::crashed().adopts(&alone, &[], &[]);
    Node::crashed().releases(&alone, &[], &[]);
    let listed = Node::crashed().with("/a/recovery-point-offset-checkpoint", "0\n1\nt 0 7\n");
    listed.adopts(&alone, &["missing from the log dirs: t-0"], &[]);
    listed.releases(&alone, &["empty log: t-0"], &[]);

    // A copy is whole only if the metadata names its log dir.
    let id = Uuid::from_u128(600);
    let meta =
        format!("version=1\nnode.id=1\ncluster.id=c\ndirectory.id={}\n", milena_protocol::kafka_uuid::encode(id));
    let moving = listed.with_log(&format!("/b/t-0.{UNIQUE}-future"), TOPIC_ID, 5).with("/b/meta.properties", meta);
    moving.adopts(&alone, &["missing from the log dirs: t-0"], &[]);
    moving.adopts(&cluster(30, PartitionRecord { directories: vec![id], ..partition(&[1], &[1]) }, &[]), &[], &[]);

    let elsewhere = PartitionRecord { directories: vec![Uuid::from_u128(500)], ..partition(&[1], &[1]) };
    Node::crashed().adopts(&cluster(30, elsewhere, &[]), &["log.dirs lists all"], &[]);
}

#[test]
fn partitions_beside_unused_metadata_are_refused() {
    let unused = support::adopt(MetadataImage::empty()).unwrap();
    Node::stopped().adopts(&unused, &[], &[]);
    Node::stopped().with_log("/a/t-0", TOPIC_ID, 5).adopts(&unused, &["lists no topics and no brokers"], &[]);
}

#[test]
fn strays_are_the_logs_that_the_metadata_does_not_place_here() {
    let node = Node::crashed().with("/a/t-0/x", "").with_log("/a/t-1", TOPIC_ID, 0).with_log("/b/t-0", OTHER_ID, 0);
    let node = node.with_log(&format!("/b/u-0.{UNIQUE}-delete"), OTHER_ID, 0).with("/a/__cluster_metadata-0/x", "");
    node.adopts(&image(&[1], &[1]), &[], &["-stray: /a/t-1, /b/t-0"]);
    node.adopts(&image(&[2], &[2]), &[], &["-stray: /a/t-0, /a/t-1, /b/t-0"]);
}

#[test]
fn directories_that_would_stop_or_mislead_kafka_forbid_a_release() {
    let (image, node) = (image(&[1], &[1]), || Node::stopped().with_log("/a/t-0", TOPIC_ID, 5));
    node().with("/a/milena-metadata/x", "").with("/a/milena-metadata.old/x", "").releases(&image, &[], &[]);
    node().with("/a/backup/x", "").releases(&image, &["not partitions: /a/backup"], &[]);
    node().with(&format!("/a/{UNIQUE}.renaming/t-0/x"), "").releases(&image, &["Start Milena once"], &[]);
    node().with("/a/backup/x", "").adopts(&image, &[], &["/a/backup"]);
    node().with_log("/b/t-0", TOPIC_ID, 5).releases(&image, &["another log dir: /b/t-0"], &[]);
    node().with(&format!("/b/t-0.{UNIQUE}-future/unfinished-move"), "").releases(&image, &["still being moved"], &[]);
    node().with("/a/t-0/partition.metadata", "").releases(&image, &["partition.metadata: /a/t-0"], &[]);

    let with_stray = node().with_log(&format!("/a/u-0.{UNIQUE}-stray"), OTHER_ID, 0);
    with_stray.releases(&image, &[], &[]);
    with_stray.releases(&cluster(7, partition(&[1], &[1]), &[]), &["before 3.6"], &[]);
}

#[test]
fn a_crashed_log_ends_at_its_first_torn_batch_or_gap() {
    let batch = |offset: i64| {
        let mut batch = BatchBuilder::new();
        batch.append(0, None, Some(b"x"), []);
        [&offset.to_be_bytes()[..], &batch.build().unwrap()[8..]].concat()
    };
    let end = |first: Vec<u8>| {
        let node = Node::crashed().with("/a/t-0/00000000000000000000.log", first);
        release::log_ends(&node.with("/a/t-0/00000000000000000002.log", batch(2)).dirs()).unwrap()["t-0"]
    };
    assert_eq!(end([batch(0), batch(1)].concat()), 3);
    assert_eq!(end([&batch(0)[..], &batch(1)[..65]].concat()), 1);
    assert_eq!((end(batch(0)), end(Vec::new())), (1, 0));
}

/// After a power cut Kafka elected the last leader with an empty log, and the other replicas erased theirs.
#[test]
fn after_crashes_a_release_names_a_clean_replica_or_else_the_longest_log() {
    let chosen = |ends: &[(i32, i64)]| {
        let crashed = ends.iter().map(|(id, end)| (*id, [("t-0".to_owned(), *end)].into())).collect();
        let image = release::keep_best_logs(&image(&[1, 2, 3], &[1, 2, 3]), &crashed);
        let partition = image.topics.partition("t", 0).unwrap();
        (partition.leader, partition.isr.clone())
    };
    assert_eq!(chosen(&[]), (1, vec![1, 2, 3]));
    assert_eq!(chosen(&[(1, 9), (2, 9)]), (3, vec![3]));
    assert_eq!(chosen(&[(1, 9), (2, 9), (3, 9)]), (1, vec![1]));
    assert_eq!(chosen(&[(1, 0), (2, 9), (3, 8)]), (2, vec![2]));
}

#[test]
fn the_report_counts_what_retention_would_remove() {
    let mut node = Node::stopped().with_log("/a/t-0", TOPIC_ID, 5);
    for (offset, timestamp) in [(0, 1_000_i64), (1, 8_000), (2, 9_500)] {
        let entry = [&timestamp.to_be_bytes()[..], &[0; 4]].concat();
        node = node
            .with(&format!("/a/t-0/{offset:020}.log"), [0; 1024])
            .with(&format!("/a/t-0/{offset:020}.timeindex"), entry);
    }
    let file = BTreeMap::from([("log.retention.ms".to_owned(), "5000".to_owned())]);
    let report =
        |more: &[Record]| adopt::report(&cluster(30, partition(&[1], &[1]), more), 1, &node.dirs(), &file, 10_000);

    let lines =
        ["Topics: 1, partitions: 1", "ACLs: 0", "metadata.version=30", "1, with 3.0 KiB", "remove 1.0 KiB now, from t"];
    assert_says(&report(&[]), &lines);
    assert_says(&report(&[config(2, "t", "retention.ms", "1000")])[4..], &["remove 2.0 KiB"]);
    assert_says(&report(&[config(2, "t", "cleanup.policy", "compact")])[4..], &["nothing"]);
}
