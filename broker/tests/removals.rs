//! Records go only for a `milena_storage::Reason`, and only the code with the evidence names one.

use std::collections::BTreeMap;
use std::path::Path;

use super::{code, code_of_a_node};

/// Each reason, and the files that know that it holds.
const EVIDENCE: [(&str, &[&str]); 13] = [
    ("Retention", &["node/replica/src/tiering/led.rs", "storage/src/log/expiry.rs"]),
    (
        "Compaction",
        &["node/server/src/coordinators/led.rs", "storage/src/log/compact.rs", "storage/src/recovery/leftovers.rs"],
    ),
    ("DeleteRecords", &["node/server/src/handlers/delete_records.rs"]),
    ("SourceStart", &["node/replica/src/mirroring.rs"]),
    (
        "TopicDeleted",
        &[
            "node/replica/src/replica/kept.rs",
            "node/replica/src/replica/removal.rs",
            "node/replica/src/tiering/deleted.rs",
            "storage/src/kept.rs",
        ],
    ),
    ("Moved", &["node/replica/src/replica/removal.rs", "storage/src/log/move_to.rs"]),
    (
        "Replication",
        &[
            "node/replica/src/replica/partition/rebuilding.rs",
            "node/replica/src/replica/partition/syncing.rs",
            "node/replica/src/tiering/manifests.rs",
        ],
    ),
    ("Repaired", &["storage/src/log/repair.rs"]),
    ("TornTail", &["storage/src/recovery/cut.rs", "storage/src/segment.rs"]),
    ("Command", &["src/cli/storage/aside.rs"]),
    ("Tiered", &["node/replica/src/replica/partition/tiered.rs", "storage/src/log/tiered.rs"]),
    (
        "SpareCopy",
        &[
            "node/replica/src/replica/loading/discovery.rs",
            "node/replica/src/replica/loading/duplicates.rs",
            "node/replica/src/replica/log_dirs/moves.rs",
            "storage/src/log/future_log.rs",
            "storage/src/log/rebuild.rs",
            "storage/src/quarantine.rs",
            "storage/src/segment/stage.rs",
        ],
    ),
    (
        "Decided",
        &[
            "node/replica/src/replica/loading/discovery.rs",
            "node/replica/src/tiering/garbage.rs",
            "storage/src/log/expiry.rs",
            "storage/src/recovery/leftovers.rs",
            "storage/src/segment.rs",
        ],
    ),
];

/// What removes or shortens without a reason.
const BARE_CALLS: [&str; 9] = [
    ".remove_file(",
    ".remove_dir_all(",
    "fs::remove_",
    "guard::remove_file(",
    "store.delete(",
    "file.truncate(",
    "new.truncate(",
    "segment.truncate(",
    "?.truncate(",
];

/// The files that have such calls, how many, and what they touch.
const WITHOUT_REASON: [(&str, usize, &str); 22] = [
    ("node/replica/src/store_access.rs", 1, "objects; it takes a reason"),
    ("node/replica/src/store_access/chunk.rs", 1, "the cache"),
    ("node/replica/src/replica/log_dirs.rs", 1, "a note"),
    ("node/server/src/bootstrap_records.rs", 1, "the empty directory of a snapshot that it has moved"),
    ("node/server/src/kafka_guard.rs", 1, "notes of an adoption or a release"),
    ("node/server/src/replaced_metadata.rs", 1, "a note"),
    ("node/server/src/startup.rs", 1, "a note"),
    ("node/server/src/startup/adoption/adopt.rs", 1, "a note"),
    ("node/server/src/startup/adoption/dirs.rs", 4, "notes, marks, and the metadata that a release has handed over"),
    ("src/cli/health.rs", 1, "a socket"),
    ("src/cli/local/directory.rs", 3, "the temporary directory of `milena dev`"),
    ("src/cli/tools.rs", 1, "a link to the binary"),
    ("storage/src/log.rs", 1, "a snapshot"),
    ("storage/src/log/epochs.rs", 1, "the checkpoint of the leader epochs"),
    ("storage/src/log/move_to.rs", 1, "a note"),
    ("storage/src/log/synced_mark.rs", 1, "a note"),
    ("storage/src/log/tiered.rs", 1, "a snapshot"),
    ("storage/src/log_dir.rs", 1, "the marker of a clean stop"),
    ("storage/src/recovery/rebuild.rs", 1, "an index"),
    ("storage/src/removal.rs", 3, "everything; it takes a reason"),
    ("storage/src/repair.rs", 2, "indexes, and an unfinished copy"),
    ("storage/src/segment/indexes.rs", 2, "indexes"),
];

/// The code of the broker and of its storage, by path.
fn files() -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let paths = code_of_a_node().into_iter();
    let named =
        paths.map(|path| (path.strip_prefix(root).expect("it was found below").display().to_string(), code(&path)));
    // The disks implement these calls.
    let is_exempt = |name: &str| {
        let is_wrapper = ["storage/src/log_file.rs", "storage/src/kept/reclaiming.rs"].contains(&name);
        name.ends_with("tests.rs") || name.starts_with("storage/src/disk") || is_wrapper
    };
    named.filter(|(name, _)| !is_exempt(name)).collect()
}

#[test]
fn only_code_with_the_evidence_names_a_reason() {
    let files = files();
    for (reason, expected) in EVIDENCE {
        let naming = files.iter().filter(|(_, code)| code.contains(&format!("Reason::{reason}")));
        assert_eq!(naming.map(|(name, _)| name).collect::<Vec<_>>(), expected, "{reason}");
    }
}

#[test]
fn no_other_call_removes_or_shortens_a_file() {
    let count = |code: &str| {
        let code: String = code.split_whitespace().collect();
        BARE_CALLS.iter().map(|call| code.matches(call).count()).sum::<usize>()
    };
    let files = files();
    let found = files.iter().map(|(name, code)| (name.as_str(), count(code))).filter(|(_, count)| *count > 0);
    let expected: BTreeMap<_, _> = WITHOUT_REASON.iter().map(|(name, count, _)| (*name, *count)).collect();
    assert_eq!(
        found.collect::<BTreeMap<_, _>>(),
        expected,
        "use milena_storage::removal for anything that can hold records"
    );
}
