//! Builds the image, and collects the reasons to refuse it. A refusal names znodes and keys, but never values, which
//! may be secrets.

use std::collections::BTreeMap;

use milena_metadata::{MetadataImage, Record};
use milena_protocol::kafka_uuid;
use milena_zookeeper::{KafkaCluster, KafkaZnode};
use ring::digest::{SHA256, digest};
use serde::de::DeserializeOwned;
use uuid::Uuid;

use crate::kraft::KraftLog;
use crate::names::Names;
use crate::{Blocker, Findings, adopt};

/// Maximum length of a path in a refusal.
const NAME_BYTES_MAX: usize = 400;

/// A reason for a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Obstacle {
    Migration,
    Unreadable,
    Deletion,
    Reassignment,
    TopicIds,
    UnknownKey,
    Password,
}

impl Obstacle {
    /// The reason and the remedy.
    fn texts(self) -> (&'static str, &'static str) {
        match self {
            Self::Migration => (
                "A migration to KRaft has begun, so ZooKeeper may be out of date",
                "Finish the migration to KRaft, and then migrate from KRaft to Milena. Or roll the KRaft migration \
                 back and delete the znode /migration",
            ),
            Self::Unreadable => {
                ("Znodes are corrupt or have an unknown format", "Repair or delete them with zookeeper-shell.sh")
            }
            Self::Deletion => (
                "Topics are marked for deletion",
                "Run Kafka with all its brokers until the topics are deleted, or delete their entries in \
                 /admin/delete_topics",
            ),
            Self::Reassignment => (
                "Partitions are being reassigned",
                "Run Kafka until the reassignment has finished, or cancel it with kafka-reassign-partitions.sh",
            ),
            Self::TopicIds => (
                "The brokers' disks have different ids for a topic",
                "Delete only those partition.metadata files whose topic id differs from the id in ZooKeeper",
            ),
            Self::UnknownKey => (
                "Configurations have an unknown key or an invalid value",
                "Run Kafka, and remove them with kafka-configs.sh --alter --delete-config",
            ),
            Self::Password => (
                "Broker passwords are encrypted in ZooKeeper",
                "Write the passwords into the brokers' config files. Then run Kafka, and remove them from ZooKeeper \
                 with kafka-configs.sh --alter --delete-config",
            ),
        }
    }
}

/// Collects the records of one cluster.
pub(super) struct Import<'a> {
    pub(super) kafka: &'a KafkaCluster,
    cluster_id: String,
    image: MetadataImage,
    obstacles: BTreeMap<Obstacle, Names>,
}

impl<'a> Import<'a> {
    pub(super) fn new(kafka: &'a KafkaCluster, cluster_id: String) -> Self {
        Self { kafka, cluster_id, image: MetadataImage::empty(), obstacles: BTreeMap::new() }
    }

    /// Applies a record that was made of the znode at `path`. Returns false, with a refusal, if it contradicts earlier ones.
    pub(super) fn add(&mut self, path: &str, record: Record) -> bool {
        let fits = self.image.try_replay(&record);
        if !fits {
            self.refuse(Obstacle::Unreadable, path);
        }
        fits
    }

    /// `None` stands for a znode that was not understood.
    pub(super) fn add_or_refuse(&mut self, path: &str, record: Option<Record>) {
        match record {
            Some(record) => _ = self.add(path, record),
            None => self.refuse(Obstacle::Unreadable, path),
        }
    }

    pub(super) fn refuse(&mut self, obstacle: Obstacle, case: &str) {
        let case = &case[..case.floor_char_boundary(NAME_BYTES_MAX)];
        self.obstacles.entry(obstacle).or_default().add(case.replace(char::is_control, "?"));
    }

    /// An id that looks random, and is the same on every node.
    pub(super) fn derive_id(&self, seed: &str) -> Uuid {
        let mut hash = digest(&SHA256, format!("{} {seed}", self.cluster_id).as_bytes());
        loop {
            if let Some(id) = hash.as_ref().first_chunk().copied().and_then(kafka_uuid::from_random_bytes) {
                return id;
            }
            hash = digest(&SHA256, hash.as_ref());
        }
    }

    /// Adds the checks and the records that every adoption has.
    pub(super) fn finish(self) -> Result<MetadataImage, Vec<Blocker>> {
        let mut findings = Findings::default();
        for (obstacle, cases) in &self.obstacles {
            let (reason, remedy) = obstacle.texts();
            cases.refuse(&mut findings, reason, remedy);
        }

        match adopt::image(&KraftLog { epoch: 0, end_offset: 0, image: self.image, voters: None }) {
            Ok(image) if findings.refusals.is_empty() => Ok(image),
            outcome => Err([findings.refusals, outcome.err().unwrap_or_default()].concat()),
        }
    }
}

pub(super) fn json<T: DeserializeOwned>(znode: &KafkaZnode) -> Option<T> {
    serde_json::from_slice(&znode.data).ok()
}

/// Reverses the URL encoding of `Sanitizer.sanitize`.
pub(super) fn desanitize(text: &str) -> Option<String> {
    milena_jvm::percent::decode(&text.replace('+', " "))
}
