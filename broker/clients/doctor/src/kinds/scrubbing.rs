//! The findings of scrubs, and of the check after a reassignment. They stand before those about mirrors in the list.

use super::{Error, Kind, Note, Warning};

kinds! {
    REPLICAS_DIFFER "replicas-differ" Error {
        title: "The replicas of a partition have different records",
        consequence: "Consumers get different records after a leader change. Milena cannot tell which replica is \
            right.",
        cure: "Print the listed offsets on each broker with milena dump-log, and pass the broker with the right \
            records to --prefer. The other replicas copy its records, and quarantine their own.",
    }
    PARTITION_DAMAGED "partition-damaged" Error {
        title: "A replica or a partition's remote storage is corrupt or incomplete, and is not repaired yet",
        consequence: "The affected records have fewer intact copies, or none. A replica goes offline when a read \
            reaches the corrupt data.",
        cure: "Correct the cause shown above: start the other replicas, or free disk space. The repair then runs \
            automatically. If there is no intact copy, run milena verify with --prefer for a compacted topic or for \
            lost oldest segments; in other cases, stop the broker and run milena repair. If objects are lost from \
            remote storage, restore them there.",
    }
    DISK_NEEDS_REPAIRS "disk-needs-repairs" Warning {
        title: "A disk keeps corrupting records",
        consequence: "The records were repaired so far. They would be lost if all replicas were corrupt at the same \
            time.",
        cure: "Check the disk, the disk controller and the machine's memory, and replace the faulty part.",
    }
    OLD_LOG_KEPT "old-log-kept" Warning {
        title: "A broker has quarantined its old log after a reassignment or a rebuild from another replica",
        consequence: "The old log uses disk space, and may have the last copy of some records.",
        cure: "Verify the partition, and compare the old log with milena storage aside on that broker. Then export or \
            remove the old log.",
    }
    OLD_LOG_UNVERIFIED "old-log-unverified" Note {
        title: "A broker cannot yet delete its old log after a reassignment",
        consequence: "The old log uses disk space until an in-sync replica confirms that it has the same records. The \
            broker keeps retrying.",
        cure: "Correct the cause shown above. The broker retries immediately when the partition's leader or ISR \
            changes.",
    }
    REPAIRED "repaired" Note {
        title: "Corruption was repaired in the last 30 days",
        consequence: "No records were lost. The corrupt data is quarantined.",
        cure: "Remove the quarantined data with milena storage aside when you no longer need it.",
    }
    NOT_VERIFIED "not-verified" Note {
        title: "The last scrub (integrity check) of a partition could not verify all replicas",
        consequence: "Corruption or differences between replicas may go unnoticed. The leader retries.",
        cure: "Correct the cause shown above, and verify the partition.",
    }
}
