//! The findings about the schema registry in the brokers. They follow those about mirrors in the list.

use super::{Error, Kind, Note, Warning};

kinds! {
    REGISTRY_UNAVAILABLE "registry-unavailable" Error {
        title: "A schema registry cannot read its topic",
        consequence: "It answers only for the ids that it knows. Producers that start fail.",
        cure: "Correct the cause in the evidence. The registry keeps trying.",
    }
    REGISTRY_TOPIC_UNFIT "registry-topic-unfit" Error {
        title: "The topic of the schema registry can lose schemas",
        consequence: "The registry serves only reads. Records cannot be decoded once their schema is lost.",
        cure: "Correct the topic as the evidence says.",
    }
    REGISTRY_LOST_IDS "registry-lost-ids" Error {
        title: "The topic of the schema registry has lost its first records",
        consequence: "The registry gives out no new ids, because records may use the lost ones. A broker that has run \
            since before the loss serves the lost schemas until it restarts.",
        cure: "Copy the registry of such a broker with milena schemas --copy-from before it restarts, and copy it \
            back afterwards. Then send POST /ids/skip.",
    }
    REGISTRY_CONFLICTS "registry-conflicts" Error {
        title: "The topic of the schema registry gives one id to several schemas",
        consequence: "Consumers may decode records with the wrong schema.",
        cure: "Stop every other writer of the topic. Read the topic with console-consumer to find the id, and \
            register the affected schemas again.",
    }
    REGISTRY_SHARED_GUIDS "registry-shared-guids" Warning {
        title: "The schema registry has GUIDs that name two schemas",
        consequence: "Consumers cannot decode a record that has such a GUID in its header. Ids are not affected.",
        cure: "Delete both versions softly, and register them again. They then get GUIDs of their own.",
    }
    REGISTRY_UNLOADABLE "registry-unloadable-schemas" Warning {
        title: "The schema registry has texts that clients cannot load",
        consequence: "Consumers may fail at the records that have these ids.",
        cure: "Delete each version softly, and register its schema again. It then gets a new id for new records.",
    }
    REGISTRY_FULL "registry-full" Warning {
        title: "A schema registry has used nine tenths of its memory",
        consequence: "It refuses new schemas and settings once it is full.",
        cure: "Give the broker more memory, or delete schemas permanently.",
    }
    REGISTRY_BAD_RECORDS "registry-bad-records" Warning {
        title: "The topic of the schema registry has records that cannot be parsed",
        consequence: "The registry skips them. A schema or a setting may be missing.",
        cure: "Find the client that writes to the topic, and take its Write permission away.",
    }
    REGISTRY_UNKNOWN_KEYS "registry-unknown-keys" Note {
        title: "The topic of the schema registry has records of an unknown type",
        consequence: "The registry keeps and skips them. The feature of the registry that wrote them is missing.",
        cure: "Compare both registries with milena schemas --verify before you stop the other one.",
    }
    REGISTRY_READ_ONLY "registry-read-only" Note {
        title: "A mirror or another registry writes to the topic of the schema registry",
        consequence: "The registry in the brokers serves only reads.",
        cure: "Stop the other writer when these brokers should take over.",
    }
}
