//! The findings about the schema registry in the brokers. They follow those about mirrors in the list.

use super::{Error, Kind, Note, Warning};

kinds! {
    REGISTRY_UNAVAILABLE "registry-unavailable" Error {
        title: "A schema registry cannot read its topic",
        consequence: "The registry serves only the schema ids that it already knows. Producers fail at startup.",
        cure: "Correct the cause shown above. The registry keeps retrying.",
    }
    REGISTRY_TOPIC_UNFIT "registry-topic-unfit" Error {
        title: "The topic of the schema registry can lose schemas",
        consequence: "The registry is read-only. If a schema is lost, consumers cannot decode the records that use it.",
        cure: "Correct the cause shown above. See \"The topic\" in docs/schemas.md for the steps.",
    }
    REGISTRY_LOST_IDS "registry-lost-ids" Error {
        title: "The topic of the schema registry has lost its oldest records",
        consequence: "The registry assigns no new schema ids, to avoid reusing the id of a lost schema. A broker that \
            has not restarted since the loss still serves the lost schemas.",
        cure: "If a broker still serves the lost schemas, copy them to a temporary registry before that broker \
            restarts (milena schemas --copy-from). Then follow the steps under \"Lost ids\" in docs/schemas.md \
            to copy them back. The last step, POST /ids/skip, makes the original registry assign new ids again.",
    }
    REGISTRY_CONFLICTS "registry-conflicts" Error {
        title: "The topic of the schema registry assigns the same id to different schemas",
        consequence: "Consumers may decode records with the wrong schema.",
        cure: "Stop all other clients that write to the topic. Read the topic with milena console-consumer to find the \
            duplicate id, and register the affected schemas again.",
    }
    REGISTRY_SHARED_GUIDS "registry-shared-guids" Warning {
        title: "The schema registry has two different schemas with the same GUID",
        consequence: "Consumers cannot decode a record that has this shared GUID in its header. Schema ids are not \
            affected.",
        cure: "Soft-delete both schema versions shown above, and register them again. Each version then gets its own \
            GUID.",
    }
    REGISTRY_UNLOADABLE "registry-unloadable-schemas" Warning {
        title: "The schema registry has schemas that clients cannot load",
        consequence: "Consumers may fail on records that use these schema ids.",
        cure: "Soft-delete each schema version shown above, and register its schema again. The schema then gets a new \
            id, which new records use.",
    }
    REGISTRY_FULL "registry-full" Warning {
        title: "A schema registry has used more than 90 % of its memory limit",
        consequence: "At its memory limit, the registry rejects new schemas and settings.",
        cure: "Give the broker more memory, or delete schemas permanently.",
    }
    REGISTRY_BAD_RECORDS "registry-bad-records" Warning {
        title: "The topic of the schema registry has records that cannot be parsed",
        consequence: "The registry skips these records. A schema or a setting may be missing.",
        cure: "Find the client that writes the malformed records, and remove its Write permission on the registry's \
            topic.",
    }
    REGISTRY_UNKNOWN_KEYS "registry-unknown-keys" Note {
        title: "The topic of the schema registry has records of an unknown type",
        consequence: "The registry keeps these records but ignores them. Another registry wrote them for a feature \
            that this registry does not have.",
        cure: "Compare both registries with milena schemas --verify before you stop the other registry.",
    }
    REGISTRY_READ_ONLY "registry-read-only" Note {
        title: "A mirror or another registry writes to the topic of the schema registry",
        consequence: "The schema registry that is built into the brokers is read-only.",
        cure: "To make the built-in schema registry writable, stop the mirror or the other registry that writes to its \
            topic.",
    }
}
