//! The findings of scrubs, and of the check after a reassignment. They come before those about mirrors in the list.

use super::{Error, Kind, Note, Warning};

kinds! {
    REPLICAS_DIFFER "replicas-differ" Error {
        title: "The replicas of a partition have different records",
        consequence: "Consumers get different records after a leader change. Milena cannot tell which replica is \
            right.",
        cure: "On each broker, print the records at the offsets above with milena dump-log, and decide which broker is \
            right. Pass that broker's id to milena verify --prefer. The other replicas then copy its records, and move \
            their own to quarantine files. The command \"milena storage aside\" lists these files.",
    }
    PARTITION_CORRUPT "partition-damaged" Error {
        title: "A replica or a partition's remote storage is corrupt or incomplete, and is not repaired yet",
        consequence: "The affected records have fewer intact copies, or none. A replica goes offline when a read \
            reaches the corrupt data.",
        cure: "Correct the cause shown above. A replica is repaired automatically once an intact replica is online and \
            there is enough disk space. Restore any objects that are missing from remote storage. If no replica is \
            intact, milena recover-partitions shows the way out that loses least. It changes nothing without --yes.",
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
        cure: "Check the partition's current replicas with milena verify. On the broker shown above, inspect the old \
            log with the command \"milena storage aside\". Then export or remove the old log.",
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
        cure: "When you no longer need the quarantine files, remove them with the command \"milena storage aside\".",
    }
    NOT_VERIFIED "not-verified" Note {
        title: "The last scrub (integrity check) of a partition could not verify all replicas",
        consequence: "Corruption or differences between replicas may go unnoticed. The partition's leader retries the \
            check.",
        cure: "Correct the cause shown above. Then check the partition again with milena verify.",
    }
}
