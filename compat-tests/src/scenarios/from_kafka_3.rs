//! Requests that Kafka 3.9 with ZooKeeper served, and that Kafka 4 refuses. `topics` has more with a timeout of zero.

use kafka_protocol::{
    ResponseError,
    messages::{
        AlterClientQuotasRequest, AlterConfigsRequest, CreateTopicsRequest, DescribeClientQuotasRequest,
        DescribeUserScramCredentialsRequest,
        alter_client_quotas_request::{EntityData, EntryData, OpData},
        alter_configs_request::{AlterConfigsResource, AlterableConfig},
        create_topics_request::{CreatableTopic, CreatableTopicConfig},
    },
};

use super::{Scenario, alone, produce::run_time, shared};
use crate::{
    Outcome,
    context::Context,
    raw::{
        Batch,
        requests::{Topic, metadata, produce},
        text, topic_name,
    },
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    shared("from_kafka_3/created-by-metadata", created_by_metadata),
    shared("from_kafka_3/removed-topic-keys", removed_topic_keys),
    alone("from_kafka_3/cluster-defaults", &[], cluster_defaults),
    alone("from_kafka_3/one-entry-for-each-quota", &[], one_entry_for_each_quota).about_one_node(),
    alone("cli/two-scram-mechanisms", &[], two_scram_mechanisms).about_one_node(),
];

fn created_by_metadata(context: &mut Context<'_>) -> Outcome {
    for version in 0..=12 {
        let request = metadata(&[&format!("first-subscription-v{version}")]).with_allow_auto_topic_creation(true);
        let code = context.demand(version, &request)?.topics[0].error_code;
        if version < 9 {
            context.record_deviation(&format!("old:v{version}"), code, ResponseError::LeaderNotAvailable.code())?;
        } else {
            context.record(format!("flexible:v{version}"), code.into());
        }
    }
    context.record("not-created", context.demand(6, &metadata(&["never-subscribed"]))?.topics[0].error_code.into());
    Ok(())
}

fn removed_topic_keys(context: &mut Context<'_>) -> Outcome {
    let create = |context: &Context<'_>, key: &str, value: &str| {
        let config = CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)));
        let topic = CreatableTopic::default().with_name(topic_name(key)).with_configs(vec![config]);
        let topics = vec![topic.with_num_partitions(1).with_replication_factor(1)];
        let response = context.demand(7, &CreateTopicsRequest::default().with_topics(topics));
        response.map(|response| response.topics[0].error_code)
    };
    let limited = "message.timestamp.difference.max.ms";
    for (step, key, value) in [
        ("timestamps", limited, "86400000"),
        ("format", "message.format.version", "2.8-IV1"),
        ("conversion", "message.downconversion.enable", "true"),
    ] {
        context.record(format!("invalid:{step}"), create(context, key, "nonsense")?.into());
        context.record_deviation(&format!("valid:{step}"), create(context, key, value)?, 0)?;
    }
    context.record("small-segments", create(context, "segment.bytes", "1024")?.into());

    if context.is_milena() {
        context.until_ready(limited, 1)?;
    }
    let too_old = Batch::new(run_time() - 2 * 86_400_000, &["old"]).encode();
    let request = produce(9, -1, Topic { name: limited, id: Default::default() }, &[(0, too_old)]);
    let code = context.demand(9, &request)?.responses[0].partition_responses[0].error_code;
    context.record_deviation("valid:old-record", code, ResponseError::InvalidTimestamp.code())
}

/// The old AlterConfigs replaces all defaults, and the application does not know that `min.insync.replicas` is one of them.
fn cluster_defaults(context: &mut Context<'_>) -> Outcome {
    let config = AlterableConfig::default().with_name(text("log.retention.ms")).with_value(Some(text("86400000")));
    let brokers = AlterConfigsResource::default().with_resource_type(4).with_configs(vec![config]);
    let response = context.demand(2, &AlterConfigsRequest::default().with_resources(vec![brokers]))?;
    context.record_deviation("replace", response.responses[0].error_code, 0)
}

fn one_entry_for_each_quota(context: &mut Context<'_>) -> Outcome {
    let entries = ["producer_byte_rate", "consumer_byte_rate"].map(|key| {
        let user = EntityData::default().with_entity_type(text("user")).with_entity_name(Some(text("a")));
        EntryData::default()
            .with_entity(vec![user])
            .with_ops(vec![OpData::default().with_key(text(key)).with_value(5.0)])
    });
    let response = context.demand(1, &AlterClientQuotasRequest::default().with_entries(entries.into()))?;
    context.record_deviation("alter", response.entries[0].error_code, 0)?;

    let entries = context.demand(1, &DescribeClientQuotasRequest::default())?.entries;
    context.record_deviation("has-both", entries.iter().flatten().any(|entry| entry.values.len() == 2), true)
}

fn two_scram_mechanisms(context: &mut Context<'_>) -> Outcome {
    let server = context.cluster.bootstrap();
    for (option, both, expected) in [
        ("--add-config", "SCRAM-SHA-256=[password=a],SCRAM-SHA-512=[password=a]", 2),
        ("--delete-config", "SCRAM-SHA-256,SCRAM-SHA-512", 0),
    ] {
        let words = ["--bootstrap-server", &server, "--alter", "--user", "both", option, both];
        let exit_code = context.run_tool("org.apache.kafka.tools.ConfigCommand", &words, "")?.exit_code;

        let users = context.demand(0, &DescribeUserScramCredentialsRequest::default())?.results;
        let credentials = users.iter().flat_map(|user| &user.credential_infos).count();
        context.record_deviation(&format!("{option}:exit"), exit_code, 0)?;
        context.record_deviation(&format!("{option}:credentials"), credentials, expected)?;
    }
    Ok(())
}
