//! The findings about symptoms that a user notices: stalled consumers, rejected producers, and disks that will become
//! full.

use super::{Kind, Note, Warning};

kinds! {
    MEMBERS_EXPELLED "members-expelled" Warning {
        title: "Members are repeatedly removed from a group",
        consequence: "The group rebalances each time, and reprocesses the records whose offsets the removed member \
            could not commit.",
        cure: "If the consumers take too long between two polls, raise max.poll.interval.ms or lower max.poll.records. \
            If they miss heartbeats, raise their session timeout.",
    }
    GROUP_BEHIND_TRANSACTION "group-behind-transaction" Warning {
        title: "A group is blocked by an open transaction",
        consequence: "With isolation.level=read_committed, the group receives no later records from that partition \
            until the transaction ends.",
        cure: "Make the producer commit or abort. The coordinator aborts the transaction after transaction.timeout.ms, \
            so a lower timeout shortens the wait after a producer crashes.",
    }
    GROUP_STALLED "group-stalled" Warning {
        title: "A group has members and lag, but makes no progress",
        consequence: "The group's remaining records are not consumed, and retention may delete them before they are \
            read.",
        cure: "Read the log of the client shown above. Possible causes: the client fails on the next record, waits for \
            another system, does not commit offsets, or has paused the partition. If the client commits only rarely, \
            run the doctor with a longer --watch.",
    }
    GROUP_ABANDONED "group-abandoned" Note {
        title: "A group has no members left, but its topics still receive records",
        consequence: "The group's lag grows.",
        cure: "Start the group's consumers, or delete the group if it is unused.",
    }
    PRODUCER_REFUSED "producer-refused" Warning {
        title: "A broker rejects a producer's records",
        consequence: "The error is not retriable, so the rejected records are lost unless the application keeps them.",
        cure: "Correct the cause shown above. If a batch is too large, compress it, or raise the topic's \
            max.message.bytes. Records for a compacted topic need keys, and timestamps must be close to the broker's \
            time.",
    }
    MEMBER_REFUSED "member-refused" Warning {
        title: "A consumer cannot join its group",
        consequence: "That consumer is assigned no partitions.",
        cure: "All members need a common assignor, the same protocol type, and a session timeout that the brokers \
            allow. Each group.instance.id must be unique. To check that consumer, run milena doctor with its \
            properties file (--command-config) and its group id (--group).",
    }
    DISK_FILLING "disk-filling" Warning {
        title: "At the current write rate, a disk will be full within a day",
        consequence: "The broker will then reject records for the partitions on this disk.",
        cure: "If the rate continues, lower the retention of the topic shown above, add disk space, or use tiered \
            storage.",
    }
    RETENTION_EXCEEDS_DISK "retention-exceeds-disk" Warning {
        title: "The retention.bytes of a topic allows more data than fits on the disk",
        consequence: "retention.bytes limits each partition, not the whole topic. Together, the topic's partitions can \
            fill this disk.",
        cure: "Lower retention.bytes (for a tiered topic, local.retention.bytes), so that all of the topic's \
            partitions on this disk fit on it together.",
    }
    TIMESTAMP_IN_FUTURE "timestamp-in-future" Warning {
        title: "A record has a timestamp in the future",
        consequence: "Time-based retention keeps the record's segment, and all later segments, until that future \
            timestamp is older than the retention time.",
        cure: "Correct the producer's clock or timestamp unit, and lower message.timestamp.after.max.ms. To free disk \
            space, set retention.bytes, or delete the records up to the offset shown above.",
    }
}
