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
    REGISTRY_CONFLICTS "registry-conflicts" Error {
        title: "The topic of the schema registry gives one id to several schemas",
        consequence: "Consumers may decode records with the wrong schema.",
        cure: "Stop every other writer of the topic. Read the topic with console-consumer to find the id, and \
            register the affected schemas again.",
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
