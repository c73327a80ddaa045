//! `compat backup`: `milena backup` saves a running Apache Kafka or Milena in an object store, and restores it into Milena.
//!
//! Each case has its own source, target and prefix in the store. The cases use only the command line of the tool, and treat
//! its objects as opaque bytes.

mod access;
mod accidents;
mod bank;
mod command;
mod damage;
mod histories;
mod many;
mod neighbours;
mod proxy;
mod records;
mod restores;
mod shop;

use std::sync::LazyLock;

use crate::{
    Outcome,
    cluster::Tools,
    mirroring::{CLEANING, KAFKA_2_8, KAFKA_3_3, ONE, THREE, UNCLEAN, pair::Pair},
    moving::site::{
        Layout,
        Side::{self, Kafka, Milena},
    },
    side_by_side,
    testbed::nodes::until,
    tiering::store::{
        Kind::{self, Azure, Gcs, S3},
        Store,
    },
    verdict::needs_program,
};
use command::Backup;

/// The program and the nodes of the source, the nodes of the target, the store, and the test.
type Case = (Side, Layout, Layout, Kind, fn(&mut Pair, &Backup<'_>) -> Outcome);

/// The longest cases come first.
const CASES: &[(&str, Case)] = &[
    ("bank-milena", (Milena, THREE, ONE, S3, bank::transfers)),
    ("bank-kafka", (Kafka, ONE, ONE, S3, bank::transfers)),
    ("accident-deleted-topic", (Milena, ONE, ONE, S3, accidents::deleted_topic)),
    ("accident-wrong-retention", (Milena, ONE, ONE, S3, accidents::wrong_retention)),
    ("accident-lost-cluster", (Milena, ONE, ONE, S3, accidents::lost_cluster)),
    ("streams-milena", (Milena, ONE, ONE, S3, bank::streams)),
    ("streams-kafka", (Kafka, ONE, ONE, S3, bank::streams)),
    ("damage-milena", (Milena, ONE, ONE, S3, damage::each_object)),
    ("damage-kafka", (Kafka, ONE, ONE, S3, damage::each_object)),
    ("killed-prune-milena", (Milena, ONE, ONE, S3, damage::killed_prune)),
    ("killed-prune-kafka", (Kafka, ONE, ONE, S3, damage::killed_prune)),
    ("records-milena", (Milena, ONE, ONE, S3, records::two_points)),
    ("records-kafka-4.4", (Kafka, ONE, ONE, S3, records::two_points)),
    ("records-kafka-3.3", (Kafka, KAFKA_3_3, ONE, S3, records::two_points)),
    ("records-kafka-2.8", (Kafka, KAFKA_2_8, ONE, S3, records::two_points)),
    ("records-google", (Milena, ONE, ONE, Gcs, records::two_points)),
    ("records-azure", (Milena, ONE, ONE, Azure, records::two_points)),
    ("compaction-milena", (Milena, CLEANING, CLEANING, S3, histories::compaction)),
    ("compaction-kafka", (Kafka, CLEANING, CLEANING, S3, histories::compaction)),
    ("compacted-batch-kafka", (Kafka, CLEANING, ONE, S3, histories::compacted_last_batch)),
    ("release-milena", (Milena, ONE, ONE, S3, records::release)),
    ("release-kafka", (Kafka, ONE, ONE, S3, records::release)),
    ("old-formats", (Kafka, KAFKA_2_8, ONE, S3, records::old_formats)),
    ("secured-milena", (Milena, ONE, ONE, S3, access::least_acls)),
    ("secured-kafka", (Kafka, ONE, ONE, S3, access::least_acls)),
    ("unclean-election-milena", (Milena, UNCLEAN, ONE, S3, histories::unclean_election)),
    ("unclean-election-kafka", (Kafka, UNCLEAN, ONE, S3, histories::unclean_election)),
    ("recreated-topic", (Milena, ONE, ONE, S3, histories::recreated_topic)),
    ("deleted-records", (Milena, ONE, ONE, S3, histories::deleted_records)),
    ("killed-restore", (Milena, ONE, THREE, S3, restores::killed)),
    ("many-topics", (Milena, ONE, ONE, S3, many::small_topics)),
    ("restore-options", (Milena, ONE, ONE, S3, restores::options)),
    ("retention", (Milena, ONE, ONE, S3, restores::retention)),
    ("schemas", (Milena, ONE, ONE, S3, restores::schemas)),
    ("paused-backup", (Milena, ONE, ONE, S3, damage::paused_backup)),
    ("paused-prune", (Milena, ONE, ONE, S3, damage::paused_prune)),
    ("created-topic", (Milena, ONE, ONE, S3, neighbours::created_topic)),
    ("mirrored-topic", (Milena, ONE, ONE, S3, neighbours::mirrored_topic)),
    ("paused-restore", (Milena, ONE, ONE, S3, neighbours::paused_restore)),
    ("retired-group", (Milena, ONE, ONE, S3, access::retired_group)),
    ("store-errors", (Milena, ONE, ONE, S3, access::store_errors)),
];

/// True if all chosen cases pass.
pub(crate) fn run(tools: &Tools, only: Option<&str>) -> bool {
    // SeaweedFS starts slowly, so the cases share one.
    let seaweedfs = start_store(tools, S3);
    side_by_side::run_with(2, "backup", CASES, only, |name, (side, source, target, kind, test)| {
        needs_program(&kind.program(tools))?;
        let emulator = LazyLock::new(|| start_store(tools, *kind));
        let store = if *kind == S3 { &seaweedfs } else { &*emulator };
        let backup = Backup::new(tools, store.as_ref().map_err(ToString::to_string)?, name);
        Pair::create(tools, *side, *source, *target)?.attempt_in("backup", name, |pair| test(pair, &backup))
    })
}

fn start_store(tools: &Tools, kind: Kind) -> Outcome<Store> {
    let store = Store::start(tools, kind)?;
    until("the store takes objects", || store.put("first", &vec![0; 1 << 20]))?;
    Ok(store)
}
