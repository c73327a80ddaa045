//! The findings of scrubs, and of the proof after a reassignment. They stand before those about mirrors in the list.

use super::{Error, Kind, Note, Warning};

kinds! {
    REPLICAS_DIFFER "replicas-differ" Error {
        title: "The replicas of a partition differ",
        consequence: "Consumers get other records after a change of the leader. No replica has evidence that it is wrong.",
        cure: "Print the named offsets on each broker with dump-log, and choose the replica that is right. The others \
            take its records, and set their own aside.",
    }
    PARTITION_DAMAGED "partition-damaged" Error {
        title: "A replica or a tier has damage that is not healed",
        consequence: "Its records have fewer good copies, or none. A replica goes offline when a read meets the damage.",
        cure: "Start the other replicas, and it heals by itself. Without a good copy, stop the broker and run milena \
            storage repair. Restore lost objects of a tier in the store.",
    }
    DISK_NEEDS_REPAIRS "disk-needs-repairs" Warning {
        title: "A disk keeps damaging records",
        consequence: "They were healed so far. Damage in all replicas at once would lose them.",
        cure: "Check the disk, its controller and the memory, and replace what is faulty.",
    }
    OLD_LOG_KEPT "old-log-kept" Warning {
        title: "A broker has kept a log after its reassignment",
        consequence: "No new replica has shown its records, so it may have their last copy.",
        cure: "Verify the partition, and compare the log with milena storage aside on that broker. Then export or remove it.",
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
