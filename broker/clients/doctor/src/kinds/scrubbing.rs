//! The findings of scrubs, and of the check after a reassignment. They stand before those about mirrors in the list.

use super::{Error, Kind, Note, Warning};

kinds! {
    REPLICAS_DIFFER "replicas-differ" Error {
        title: "The replicas of a partition differ",
        consequence: "Consumers get other records after a change of the leader. No replica has evidence that it is wrong.",
        cure: "Print the named offsets on each broker with dump-log, and choose the replica that is right. The others \
            take its records, and set their own aside.",
    }
    PARTITION_DAMAGED "partition-damaged" Error {
        title: "A replica or a tier is corrupt or incomplete, and is not repaired yet",
        consequence: "Its records have fewer good copies, or none. A replica goes offline when a read meets the corruption.",
        cure: "Correct the cause in the evidence: start the other replicas, or free disk space. The repair then runs by \
            itself. Without a good copy, run milena verify with --prefer for a compacted topic or lost oldest segments; \
            otherwise stop the broker and run milena repair. Restore lost objects of a tier in the store.",
    }
    DISK_NEEDS_REPAIRS "disk-needs-repairs" Warning {
        title: "A disk keeps damaging records",
        consequence: "They were healed so far. Damage in all replicas at once would lose them.",
        cure: "Check the disk, its controller and the memory, and replace what is faulty.",
    }
    OLD_LOG_KEPT "old-log-kept" Warning {
        title: "A broker has quarantined a log after a reassignment or a rebuild",
        consequence: "It may have the last copy of some records, and it holds disk space.",
        cure: "Verify the partition, and compare the log with milena storage aside on that broker. Then export or remove it.",
    }
    OLD_LOG_UNVERIFIED "old-log-unverified" Note {
        title: "A broker cannot delete a log after its reassignment yet",
        consequence: "The log holds disk space until an in-sync replica confirms its records. The broker keeps trying.",
        cure: "Correct the cause in the evidence. A change of the partition's leader or ISR begins the next attempt at once.",
    }
    REPAIRED "repaired" Note {
        title: "Damage was repaired in the last 30 days",
        consequence: "No record was lost. The bad bytes lie aside.",
        cure: "Remove the bad bytes with milena storage aside when you do not need them.",
    }
    NOT_VERIFIED "not-verified" Note {
        title: "The last scrub of a partition has not seen all replicas",
        consequence: "Damage or a difference may go unnoticed. The leader tries again.",
        cure: "Correct the cause in the evidence, and verify the partition.",
    }
}
