//! The findings that begin with what a user notices: consumers that stand still, refused producers, and disks that will fill.

use super::{Kind, Note, Warning};

kinds! {
    MEMBERS_EXPELLED "members-expelled" Warning {
        title: "The members of a group keep losing their place",
        consequence: "The group rebalances each time, and handles again the records that such a member could not commit.",
        cure: "They take longer between two polls than max.poll.interval.ms, or stop for longer than their session. Raise \
            that limit, or lower max.poll.records.",
    }
    GROUP_BEHIND_TRANSACTION "group-behind-transaction" Warning {
        title: "A group waits for an open transaction",
        consequence: "With isolation.level=read_committed, it gets no later record of that partition until the transaction ends.",
        cure: "Let the producer commit or abort. Its coordinator aborts the transaction after transaction.timeout.ms, so \
            lower that if the producer may die.",
    }
    GROUP_STALLED "group-stalled" Warning {
        title: "A group has members and lag, and makes no progress",
        consequence: "Its records wait, and retention may delete them unread.",
        cure: "Read the log of the named client. It may fail on the record at that offset, have paused the partition, \
            wait for another system, or not commit. If it only commits rarely, run the doctor with a longer --watch.",
    }
    GROUP_ABANDONED "group-abandoned" Note {
        title: "A group has lost all its members, while producers go on",
        consequence: "Its lag grows.",
        cure: "Start its consumers, or delete the group if it is unused.",
    }
    PRODUCER_REFUSED "producer-refused" Warning {
        title: "A topic refuses the records of a producer",
        consequence: "A retry does not help, so these records are lost unless the application keeps them.",
        cure: "Correct what the evidence names. For a batch that is too large, compress it, or raise the topic's \
            max.message.bytes. A compacted topic needs keys, and a timestamp must be near the broker's time.",
    }
    MEMBER_REFUSED "member-refused" Warning {
        title: "A group refuses a consumer",
        consequence: "That consumer gets no partitions.",
        cure: "All members need a common assignor and the same kind of client, a session timeout that the brokers allow, \
            and each its own group.instance.id. Run the doctor with that client's file and --group.",
    }
    DISK_FILLING "disk-filling" Warning {
        title: "At the present rate, a disk is full within a day",
        consequence: "The broker then refuses records for the partitions on it.",
        cure: "If the rate lasts, lower the retention of the named topic, add space, or use tiered storage.",
    }
    RETENTION_EXCEEDS_DISK "retention-exceeds-disk" Warning {
        title: "The size limit of a topic is larger than the disk",
        consequence: "retention.bytes applies to each partition, so it cannot keep this disk from filling.",
        cure: "Divide the space for the topic by the number of its replicas on the disk, and set retention.bytes below that.",
    }
    TIMESTAMP_IN_FUTURE "timestamp-in-future" Warning {
        title: "A record has a timestamp in the future",
        consequence: "Retention by time keeps its segment, and all later ones, until that time has passed.",
        cure: "Correct the producer's clock or unit, and lower message.timestamp.after.max.ms. To free the disk, set \
            retention.bytes, or delete the records up to that offset.",
    }
}
