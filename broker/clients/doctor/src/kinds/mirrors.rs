//! The findings about mirrors. They follow those of the parent module in the list.

use super::{Error, Kind, Note, Warning};

kinds! {
    MIRROR_FAILED "mirror-failed" Error {
        title: "A mirrored topic has failed",
        consequence: "Nothing more is copied into it. The copy keeps its records, and refuses producers.",
        cure: "If the cause has passed, resume the topic. Otherwise --stop --force keeps the copy and makes it \
            writable, and --recover sets it aside and copies the topic again.",
    }
    MIRROR_LATE_RECORDS "mirror-late-records" Error {
        title: "The source has records beyond the cut-over",
        consequence: "Consumers of this cluster never get these records.",
        cure: "Find the producer that still writes to the source, and move it here. Send the late records again if \
            they matter. Deleting the mirror ends this check.",
    }
    MIRROR_TROUBLE "mirror-trouble" Warning {
        title: "A mirror cannot copy everything",
        consequence: "Records, configs, ACLs or group offsets here may be older than those of the source.",
        cure: "Correct the cause in the evidence. The mirror keeps trying. If the source is gone after the cut-over, \
            delete the mirror.",
    }
    MIRROR_LAG_UNKNOWN "mirror-lag-unknown" Warning {
        title: "The lag of a mirrored topic is unknown",
        consequence: "The copy may lack any number of records, or be any time behind. A cut-over waits.",
        cure: "Check that the partitions have leaders in both clusters, and that the brokers here reach those of the \
            source. A new topic is unknown until the source has answered. After a restart, the time is unknown \
            while the copy catches up.",
    }
    MIRROR_BEHIND "mirror-behind" Warning {
        title: "A mirrored topic is more than a minute behind",
        consequence: "A loss of the source loses these records. The topic fails if the source's retention removes \
            them first.",
        cure: "Wait if this is the first copy. Otherwise raise mirror.replication.throttled.rate, \
            mirror.num.replica.fetchers, or the quota of the mirror's user at the source.",
    }
    MIRROR_STOPPING "mirror-stopping" Warning {
        title: "A cut-over has begun, and has not ended",
        consequence: "Producers of these topics are told to try again. They fail after their delivery.timeout.ms.",
        cure: "If no --stop is running, run it again: it says what it waits for. Until the cut-over is ending, \
            --resume undoes it.",
    }
    MIRROR_PAUSED "mirror-paused" Note {
        title: "A mirrored topic is paused",
        consequence: "The copy falls behind. The topic fails if the source's retention passes its end.",
        cure: "Resume it, unless the pause saves records that the source has deleted: a resumed copy deletes them too. \
            --stop --force keeps them.",
    }
    MIRROR_NOT_SEEN "mirror-not-seen" Note {
        title: "A mirror has not seen everything that it copies",
        consequence: "These group offsets, configs or ACLs may differ from those of the source.",
        cure: "Correct the cause in the evidence, or compare them yourself before a cut-over.",
    }
}
