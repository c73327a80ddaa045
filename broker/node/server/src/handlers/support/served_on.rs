//! The APIs that each type of listener serves. A broker listener serves all but UpdateRaftVoter, and a controller
//! listener those of Kafka's `ControllerApis`.

use kafka_protocol::messages::ApiKey;
use milena_protocol::api::key_of;

use crate::handlers::context::EndpointType;
use crate::handlers::{APIS, Api};

/// The APIs of `ControllerApis`, without the internal requests between nodes other than UpdateRaftVoter.
const ON_CONTROLLERS: [i16; 30] = [
    key_of("SaslHandshake"),
    key_of("ApiVersions"),
    key_of("CreateTopics"),
    key_of("DeleteTopics"),
    key_of("DescribeAcls"),
    key_of("CreateAcls"),
    key_of("DeleteAcls"),
    key_of("DescribeConfigs"),
    key_of("AlterConfigs"),
    key_of("SaslAuthenticate"),
    key_of("CreatePartitions"),
    key_of("CreateDelegationToken"),
    key_of("RenewDelegationToken"),
    key_of("ExpireDelegationToken"),
    key_of("DescribeDelegationToken"),
    key_of("ElectLeaders"),
    key_of("IncrementalAlterConfigs"),
    key_of("AlterPartitionReassignments"),
    key_of("ListPartitionReassignments"),
    key_of("AlterClientQuotas"),
    key_of("DescribeUserScramCredentials"),
    key_of("AlterUserScramCredentials"),
    key_of("DescribeQuorum"),
    key_of("UpdateFeatures"),
    key_of("DescribeCluster"),
    key_of("UnregisterBroker"),
    key_of("AddRaftVoter"),
    key_of("RemoveRaftVoter"),
    key_of("UpdateRaftVoter"),
    key_of("UnregisterController"),
];

/// The APIs that listeners of this type serve.
pub fn served_on(endpoint_type: EndpointType) -> impl Iterator<Item = &'static Api> {
    APIS.iter().filter(move |api| match endpoint_type {
        EndpointType::Broker => api.key != ApiKey::UpdateRaftVoter as i16,
        EndpointType::Controller => ON_CONTROLLERS.contains(&api.key),
    })
}
