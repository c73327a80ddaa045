//! The permissions of the requests of administrators. They only validate, or name something that does not exist.

use kafka_protocol::messages::{
    AddRaftVoterRequest, AlterClientQuotasRequest, AlterConfigsRequest, AlterPartitionReassignmentsRequest,
    AlterUserScramCredentialsRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeClientQuotasRequest, DescribeClusterRequest, DescribeConfigsRequest, DescribeLogDirsRequest,
    DescribeQuorumRequest, DescribeUserScramCredentialsRequest, ElectLeadersRequest, IncrementalAlterConfigsRequest,
    ListConfigResourcesRequest, ListPartitionReassignmentsRequest, RemoveRaftVoterRequest, UnregisterBrokerRequest,
    UnregisterControllerRequest, UpdateFeaturesRequest, UpdateRaftVoterRequest,
    alter_client_quotas_request::{EntityData, EntryData},
    alter_configs_request,
    alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
    alter_user_scram_credentials_request::ScramCredentialDeletion,
    create_partitions_request::CreatePartitionsTopic,
    create_topics_request::CreatableTopic,
    delete_topics_request::DeleteTopicState,
    describe_configs_request::DescribeConfigsResource,
    describe_user_scram_credentials_request::UserName,
    elect_leaders_request::TopicPartitions,
    incremental_alter_configs_request,
    list_partition_reassignments_request::ListPartitionReassignmentsTopics,
    update_features_request::FeatureUpdateKey,
};

use super::matrix::PermissionMatrix;
use crate::{
    Outcome,
    context::Context,
    raw::{
        acls::{May, On, allow, create_acls, delete_acls, describe_acl},
        fields::Body,
        requests::alter_replica_log_dirs,
        text, topic_name,
    },
};

const MISSING: &str = "missing";

pub(super) fn guard_topics(context: &mut Context<'_>) -> Outcome {
    topics(&mut PermissionMatrix::new(context)?)
}

pub(super) fn guard_configs(context: &mut Context<'_>) -> Outcome {
    let mut matrix = PermissionMatrix::new(context)?;
    for (kind, name) in [(2, MISSING), (4, "1"), (8, "1"), (16, "metrics"), (32, "group")] {
        configs(&mut matrix, kind, name)?;
    }
    matrix.ask("ListConfigResources", 0..=1, |_| ListConfigResourcesRequest::default())
}

pub(super) fn guard_cluster(context: &mut Context<'_>) -> Outcome {
    let mut matrix = PermissionMatrix::new(context)?;
    matrix.ask("DescribeCluster", 0..=2, |_| {
        DescribeClusterRequest::default().with_include_cluster_authorized_operations(true)
    })?;
    matrix.ask("AlterReplicaLogDirs", 1..=2, |_| alter_replica_log_dirs("/missing", MISSING, &[0]))?;
    matrix.ask("DescribeLogDirs", 1..=4, |_| DescribeLogDirsRequest::default())?;
    let layout =
        "throttle:i32 error:i16 results{error:i16 dir:text topics:i8 total:i64 usable:i64 cordoned:bool :end} :end";
    matrix.by_hand("DescribeLogDirs", (35, 5), &Body::default().i8(1).end(), layout)?;
    of_controllers(&mut matrix)
}

pub(super) fn guard_controller(context: &mut Context<'_>) -> Outcome {
    let address = [context.cluster.controller()];
    let mut matrix = PermissionMatrix::at(context, &address)?;
    matrix.ask("DescribeCluster", 1..=2, |_| DescribeClusterRequest::default().with_endpoint_type(2))?;
    matrix.ask("UpdateRaftVoter", 0..=0, |_| UpdateRaftVoterRequest::default().with_cluster_id(Some(text(MISSING))))?;
    configs(&mut matrix, 2, MISSING)?;
    configs(&mut matrix, 8, "1")?;
    topics(&mut matrix)?;
    quotas_and_credentials(&mut matrix)?;
    of_controllers(&mut matrix)
}

pub(super) fn guard_quotas(context: &mut Context<'_>) -> Outcome {
    let mut matrix = PermissionMatrix::new(context)?;
    matrix.ask("DescribeClientQuotas", 0..=1, |_| DescribeClientQuotasRequest::default())?;
    quotas_and_credentials(&mut matrix)
}

fn quotas_and_credentials(matrix: &mut PermissionMatrix<'_, '_>) -> Outcome {
    matrix.ask("AlterClientQuotas", 0..=1, |_| {
        let entity = EntityData::default().with_entity_type(text("user")).with_entity_name(Some(text(MISSING)));
        AlterClientQuotasRequest::default().with_entries(vec![EntryData::default().with_entity(vec![entity])])
    })?;
    matrix.ask("DescribeUserScramCredentials", 0..=0, |_| {
        DescribeUserScramCredentialsRequest::default()
            .with_users(Some(vec![UserName::default().with_name(text(MISSING))]))
    })?;
    matrix.ask("AlterUserScramCredentials", 0..=0, |_| {
        let deletion = ScramCredentialDeletion::default().with_name(text(MISSING)).with_mechanism(1);
        AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion])
    })
}

pub(super) fn creation_of_topics(names: &[&str]) -> CreateTopicsRequest {
    let topic = CreatableTopic::default().with_num_partitions(1).with_replication_factor(1);
    CreateTopicsRequest::default()
        .with_topics(names.iter().map(|name| topic.clone().with_name(topic_name(name))).collect())
}

pub(super) fn growth_of_topics(names: &[&str]) -> CreatePartitionsRequest {
    let topic = CreatePartitionsTopic::default().with_count(2).with_assignments(None);
    let topics = names.iter().map(|name| topic.clone().with_name(topic_name(name)));
    CreatePartitionsRequest::default().with_topics(topics.collect()).with_timeout_ms(30_000).with_validate_only(true)
}

fn topics(matrix: &mut PermissionMatrix<'_, '_>) -> Outcome {
    matrix.ask("CreateTopics", 2..=7, |_| creation_of_topics(&[MISSING]).with_validate_only(true))?;
    matrix.ask("CreatePartitions", 0..=3, |_| growth_of_topics(&[MISSING]))?;
    matrix.ask("DeleteTopics", 1..=6, |version| {
        let (request, name) = (DeleteTopicsRequest::default().with_timeout_ms(30_000), topic_name(MISSING));
        match version {
            ..6 => request.with_topic_names(vec![name]),
            _ => request.with_topics(vec![DeleteTopicState::default().with_name(Some(name))]),
        }
    })
}

fn configs(matrix: &mut PermissionMatrix<'_, '_>, kind: i8, name: &str) -> Outcome {
    matrix.ask(&format!("{kind}:DescribeConfigs"), 1..=4, |_| {
        let row = DescribeConfigsResource::default().with_resource_type(kind).with_resource_name(text(name));
        DescribeConfigsRequest::default().with_resources(vec![row.with_configuration_keys(Some(vec![text(MISSING)]))])
    })?;
    matrix.ask(&format!("{kind}:IncrementalAlterConfigs"), 0..=1, |_| {
        let row = incremental_alter_configs_request::AlterConfigsResource::default().with_resource_type(kind);
        let rows = vec![row.with_resource_name(text(name))];
        IncrementalAlterConfigsRequest::default().with_resources(rows).with_validate_only(true)
    })?;
    // AlterConfigs knows no loggers.
    if kind == 8 {
        return Ok(());
    }
    matrix.ask(&format!("{kind}:AlterConfigs"), 0..=2, |_| {
        let row = alter_configs_request::AlterConfigsResource::default().with_resource_type(kind);
        AlterConfigsRequest::default().with_resources(vec![row.with_resource_name(text(name))]).with_validate_only(true)
    })
}

/// Requests about the cluster that both brokers and controllers take.
fn of_controllers(matrix: &mut PermissionMatrix<'_, '_>) -> Outcome {
    let acl = |name| allow([127, 0, 0, 3].into(), May::Read, On::Group, name);
    matrix.ask("CreateAcls", 1..=3, |_| create_acls(&[acl("unused")]))?;
    matrix.ask("DescribeAcls", 1..=3, |_| describe_acl(&acl(MISSING)))?;
    matrix.ask("DeleteAcls", 1..=3, |_| delete_acls(describe_acl(&acl(MISSING))))?;
    matrix.ask("ElectLeaders", 0..=2, |_| {
        let row = TopicPartitions::default().with_topic(topic_name(MISSING)).with_partitions(vec![0]);
        ElectLeadersRequest::default().with_topic_partitions(Some(vec![row]))
    })?;
    matrix.ask("AlterPartitionReassignments", 0..=1, |_| {
        let row = ReassignableTopic::default().with_partitions(vec![ReassignablePartition::default()]);
        AlterPartitionReassignmentsRequest::default().with_topics(vec![row.with_name(topic_name(MISSING))])
    })?;
    matrix.ask("ListPartitionReassignments", 0..=0, |_| {
        let row = ListPartitionReassignmentsTopics::default().with_name(topic_name(MISSING));
        ListPartitionReassignmentsRequest::default().with_topics(Some(vec![row.with_partition_indexes(vec![0])]))
    })?;
    matrix.ask("UpdateFeatures", 0..=2, |_| {
        let row = FeatureUpdateKey::default().with_feature(text(MISSING)).with_max_version_level(1);
        UpdateFeaturesRequest::default().with_feature_updates(vec![row])
    })?;
    matrix.ask("UnregisterBroker", 0..=0, |_| UnregisterBrokerRequest::default().with_broker_id(77.into()))?;
    matrix.ask("UnregisterController", 0..=0, |_| UnregisterControllerRequest::default().with_controller_id(77))?;
    matrix.ask("DescribeQuorum", 0..=2, |_| DescribeQuorumRequest::default())?;
    matrix.ask("RemoveRaftVoter", 0..=0, |_| RemoveRaftVoterRequest::default().with_cluster_id(Some(text(MISSING))))?;
    matrix.ask("AddRaftVoter", 0..=0, |_| {
        AddRaftVoterRequest::default().with_cluster_id(Some(text(MISSING))).with_timeout_ms(30_000)
    })?;
    let voter = Body::default().text(Some(MISSING)).i32(30_000).i32(77).uuid(uuid::Uuid::nil()).i8(1).i8(1).end();
    matrix.by_hand("AddRaftVoter", (80, 1), &voter, "throttle:i32 error:i16 message:text :end")
}
