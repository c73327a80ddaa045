//! The findings about mirrors and restores. They follow those of the parent module in the list.

use super::{Error, Kind, Note, Warning};

kinds! {
    MIRROR_FAILED "mirror-failed" Error {
        title: "Mirroring of a topic has failed",
        consequence: "No more records are copied. The mirrored topic in this cluster keeps its records, and rejects \
            producers.",
        cure: "If the cause is fixed, resume mirroring with the command below. Otherwise, you have two choices. To \
            keep the copied records and make the topic writable, replace --resume with --stop --force. To copy the \
            topic again, replace --resume with --recover; the old records go to quarantine files (see \"milena storage \
            aside\"). Always keep --topics: without it, --stop --force cuts over every topic of the mirror.",
    }
    MIRROR_LATE_RECORDS "mirror-late-records" Error {
        title: "The source cluster received records after the cutover",
        consequence: "These late records are not mirrored, so consumers of this cluster will never receive them.",
        cure: "Find the producer that still writes to the source cluster, and point it at this cluster. If you need \
            the late records, produce them again to this cluster. The doctor checks for late records until you delete \
            the mirror.",
    }
    MIRROR_ERROR "mirror-trouble" Warning {
        title: "A mirror gets errors while it copies from the source cluster",
        consequence: "Records, configs, ACLs or group offsets in this cluster may be out of date.",
        cure: "Correct the cause shown above. The mirror keeps retrying. If the source cluster was removed after the \
            cutover, delete the mirror.",
    }
    MIRROR_LAG_UNKNOWN "mirror-lag-unknown" Warning {
        title: "The lag of a mirrored topic is unknown",
        consequence: "The mirrored topic may be far behind the source cluster. A cutover waits until the lag is known.",
        cure: "Check that the partitions have leaders in both clusters, and that this cluster's brokers can reach the \
            source brokers. The lag of a new topic is unknown until the source responds. After a restart, the lag in \
            seconds is unknown while the mirrored topic catches up.",
    }
    MIRROR_BEHIND "mirror-behind" Warning {
        title: "A mirrored topic is more than a minute behind",
        consequence: "If the source cluster is lost, the records that are not copied yet are lost too. Mirroring fails \
            if retention deletes them at the source first.",
        cure: "If the topic is being copied for the first time, wait. Otherwise raise \
            mirror.replication.throttled.rate, mirror.num.replica.fetchers, or the quota of the mirror's user in the \
            source cluster.",
    }
    MIRROR_STOPPING "mirror-stopping" Warning {
        title: "A cutover has started, but has not finished",
        consequence: "Producers to these topics get a retriable error, and fail after their delivery.timeout.ms.",
        cure: "Run the command below, unless that command is already running. It continues the cutover, and prints \
            what the cutover is waiting for. To cancel the cutover, replace --stop with --resume. You cannot cancel if \
            the topic is shown above as \"STOPPING and cannot be resumed\".",
    }
    MIRROR_PAUSED "mirror-paused" Note {
        title: "Mirroring of a topic is paused",
        consequence: "The mirrored topic falls behind its source. Mirroring fails if retention at the source deletes \
            records that are not copied yet.",
        cure: "When you resume mirroring, this cluster deletes the records that the source cluster has deleted. If you \
            do not need those records, run the command below with --resume instead of --verify. To keep them, use \
            --stop --force instead: it ends mirroring and makes the topic writable (a cutover). Always keep --topics: \
            without it, --stop --force cuts over every topic of the mirror.",
    }
    MIRROR_NOT_SEEN "mirror-not-seen" Note {
        title: "A mirror could not compare some group offsets, configs or ACLs with the source cluster",
        consequence: "The listed group offsets, configs or ACLs are unverified, and may differ between the two \
            clusters.",
        cure: "Correct the cause shown above, or compare the listed group offsets, configs or ACLs yourself before a \
            cutover.",
    }
    RESTORE_UNFINISHED "restore-unfinished" Warning {
        title: "The restore or undelete of a topic has not finished",
        consequence: "The topic serves no producer and no consumer, and its retention is off.",
        cure: "If \"milena backup restore\" or \"milena topics --undelete\" is still running, wait for it. Otherwise, \
            run the same command again, and it continues. To give up, delete the topic.",
    }
}
