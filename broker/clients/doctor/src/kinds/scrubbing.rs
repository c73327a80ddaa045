//! The findings of scrubs, and of the check after a reassignment. They stand before those about mirrors in the list.

use super::{Error, Kind, Note, Warning};

kinds! {
    REPLICAS_DIFFER "replicas-differ" Error {
        title: "The replicas of a partition have different records",
        consequence: "Consumers get different records after a leader change. Milena cannot tell which replica is \
            right.",
        cure: "Print the listed offsets on each broker with milena dump-log, and decide which broker has the right \
            records. Pass that broker's id to milena verify --prefer. The other replicas then copy that broker's \
            records. They move their own versions to quarantine files. To list them, run \"milena storage aside\".",
    }
    PARTITION_DAMAGED "partition-damaged" Error {
        title: "A replica or a partition's remote storage is corrupt or incomplete, and is not repaired yet",
        consequence: "The affected records have fewer intact copies, or none. A replica goes offline when a read \
            reaches the corrupt data.",
        cure: "Correct the cause shown above: start the other replicas, or free disk space. The repair then runs \
            automatically. Restore any objects that are missing from remote storage. If no replica is intact, see \
            docs/scrubbing.md for two last resorts. If the topic is compacted or its oldest segments are lost, use \
            milena verify with --prefer. In other cases with no intact replica, stop the broker and run milena \
            repair.",
    }
    DISK_NEEDS_REPAIRS "disk-needs-repairs" Warning {
        title: "A disk keeps corrupting records",
        consequence: "So far, all corrupt records could be repaired. Records would be lost if all replicas were \
            corrupt at the same time.",
        cure: "Check the disk, the disk controller and the machine's memory, and replace the faulty part.",
    }
    OLD_LOG_KEPT "old-log-kept" Warning {
        title: "A broker still keeps the old log of a replica that was reassigned or replaced with a fresh copy",
        consequence: "The old log is quarantined: it stays on disk, but consumers cannot read it. It uses disk space, \
            and may have the last copy of some records.",
        cure: "Run milena verify on the partition. On the broker shown above, run milena storage aside to inspect the \
            records of the old log. Then export or remove the old log.",
    }
    OLD_LOG_UNVERIFIED "old-log-unverified" Note {
        title: "A broker cannot yet delete its old log of a partition that was reassigned",
        consequence: "The old log uses disk space until the broker has verified that an in-sync replica has the same \
            records. The broker keeps retrying.",
        cure: "Correct the cause shown above. The broker retries immediately when the partition's leader or ISR \
            changes.",
    }
    REPAIRED "repaired" Note {
        title: "Corruption was repaired in the last 30 days",
        consequence: "No records were lost. The corrupt data was moved out of the log into quarantine files on the \
            broker.",
        cure: "Remove the quarantined data with milena storage aside when you no longer need it.",
    }
    NOT_VERIFIED "not-verified" Note {
        title: "The last scrub (integrity check) of a partition could not verify all replicas",
        consequence: "Corruption or differences between replicas may go unnoticed. The partition's leader retries the \
            check.",
        cure: "Correct the cause shown above, and verify the partition.",
    }
}
