//! Which APIs a listener serves: all but one on a broker's, those of `ControllerApis` on the controllers'.

use kafka_protocol::messages::ApiKey;

use crate::handlers::context::EndpointType;
use crate::handlers::{APIS, Api};

/// The APIs of `ControllerApis` that are no business between nodes.
const ON_CONTROLLERS: [ApiKey; 29] = [
    ApiKey::SaslHandshake,
    ApiKey::ApiVersions,
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::DescribeAcls,
    ApiKey::CreateAcls,
    ApiKey::DeleteAcls,
    ApiKey::DescribeConfigs,
    ApiKey::AlterConfigs,
    ApiKey::SaslAuthenticate,
    ApiKey::CreatePartitions,
    ApiKey::CreateDelegationToken,
    ApiKey::RenewDelegationToken,
    ApiKey::ExpireDelegationToken,
    ApiKey::DescribeDelegationToken,
    ApiKey::ElectLeaders,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::AlterPartitionReassignments,
    ApiKey::ListPartitionReassignments,
    ApiKey::AlterClientQuotas,
    ApiKey::DescribeUserScramCredentials,
    ApiKey::AlterUserScramCredentials,
    ApiKey::DescribeQuorum,
    ApiKey::UpdateFeatures,
    ApiKey::DescribeCluster,
    ApiKey::UnregisterBroker,
    ApiKey::AddRaftVoter,
    ApiKey::RemoveRaftVoter,
    ApiKey::UpdateRaftVoter,
];

/// What is served on listeners of this type.
pub(crate) fn served_on(endpoint_type: EndpointType) -> impl Iterator<Item = &'static Api> {
    APIS.iter().filter(move |api| match endpoint_type {
        EndpointType::Broker => api.key != ApiKey::UpdateRaftVoter as i16,
        EndpointType::Controller => ON_CONTROLLERS.iter().any(|key| *key as i16 == api.key),
    })
}
