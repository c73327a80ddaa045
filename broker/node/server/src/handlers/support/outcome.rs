//! The error codes of a response, taken from the message before it is encoded.
//!
//! A reply carries them to the connection, which counts them once, when it sends the response.

use milena_protocol::fetch_response::FetchResponse;

/// The messages of the `kafka-protocol` crate, with Milena's replacements for some.
mod messages {
    pub(crate) use kafka_protocol::messages::*;
    pub(crate) use milena_protocol::messages::share_fetch::{ShareAcknowledgeResponse, ShareFetchResponse};
    pub(crate) use milena_protocol::messages::streams_group::{
        StreamsGroupDescribeResponse, StreamsGroupHeartbeatResponse, StreamsGroupTopologyDescriptionUpdateResponse,
    };
    pub(crate) use milena_protocol::messages::write_txn_markers::WriteTxnMarkersResponse;
}

/// The errors of a response, for the metrics. It allocates only if there is an error.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// Each error code of the response except NONE, and how often it occurs.
    pub errors: Vec<(i16, u32)>,
    /// Whether the request is a Fetch of a follower.
    pub is_replication: bool,
}

impl Outcome {
    fn add(&mut self, code: i16) {
        if code == 0 {
            return;
        }
        match self.errors.iter_mut().find(|(known, _)| *known == code) {
            Some((_, count)) => *count += 1,
            None => self.errors.push((code, 1)),
        }
    }
}

impl FromIterator<i16> for Outcome {
    fn from_iter<T: IntoIterator<Item = i16>>(codes: T) -> Self {
        let mut outcome = Self::default();
        codes.into_iter().for_each(|code| outcome.add(code));
        outcome
    }
}

/// A response with error codes.
pub(crate) trait HasOutcome {
    fn outcome(&self) -> Outcome;
}

impl HasOutcome for FetchResponse {
    fn outcome(&self) -> Outcome {
        let partitions = self.responses.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|partition| partition.error_code).chain([self.error_code]).collect()
    }
}

/// Each line has the form `Response: path, path;`. A path leads through array fields to an error code.
macro_rules! error_codes {
    ($($response:ident: $($($field:ident).+),+;)*) => {
        $(impl HasOutcome for messages::$response {
            fn outcome(&self) -> Outcome {
                let mut outcome = Outcome::default();
                $(error_codes!(@ outcome, self, $($field)+);)+
                outcome
            }
        })*

        #[cfg(test)]
        const PATHS: &[(&str, &[&[&str]])] = &[$((stringify!($response), &[$(&[$(stringify!($field)),+]),+])),*];
    };
    (@ $outcome:ident, $within:ident, $code:ident) => { $outcome.add($within.$code) };
    (@ $outcome:ident, $within:ident, $array:ident $($rest:ident)+) => {
        for entry in &$within.$array {
            error_codes!(@ $outcome, entry, $($rest)+);
        }
    };
}

error_codes! {
    AddOffsetsToTxnResponse: error_code;
    AddPartitionsToTxnResponse: error_code,
        results_by_transaction.topic_results.results_by_partition.partition_error_code,
        results_by_topic_v3_and_below.results_by_partition.partition_error_code;
    AddRaftVoterResponse: error_code;
    AlterClientQuotasResponse: entries.error_code;
    AlterConfigsResponse: responses.error_code;
    AlterPartitionReassignmentsResponse: error_code, responses.partitions.error_code;
    AlterReplicaLogDirsResponse: results.partitions.error_code;
    AlterShareGroupOffsetsResponse: error_code, responses.partitions.error_code;
    AlterUserScramCredentialsResponse: results.error_code;
    ApiVersionsResponse: error_code;
    ConsumerGroupDescribeResponse: groups.error_code;
    ConsumerGroupHeartbeatResponse: error_code;
    CreateAclsResponse: results.error_code;
    CreateDelegationTokenResponse: error_code;
    CreatePartitionsResponse: results.error_code;
    CreateTopicsResponse: topics.error_code;
    DeleteAclsResponse: filter_results.error_code, filter_results.matching_acls.error_code;
    DeleteGroupsResponse: results.error_code;
    DeleteRecordsResponse: topics.partitions.error_code;
    DeleteShareGroupOffsetsResponse: error_code, responses.error_code;
    DeleteShareGroupStateResponse: results.partitions.error_code;
    DeleteTopicsResponse: responses.error_code;
    DescribeAclsResponse: error_code;
    DescribeClientQuotasResponse: error_code;
    DescribeClusterResponse: error_code;
    DescribeConfigsResponse: results.error_code;
    DescribeDelegationTokenResponse: error_code;
    DescribeGroupsResponse: groups.error_code;
    DescribeLogDirsResponse: error_code, results.error_code;
    DescribeProducersResponse: topics.partitions.error_code;
    DescribeQuorumResponse: error_code, topics.partitions.error_code;
    DescribeShareGroupOffsetsResponse: groups.topics.partitions.error_code, groups.error_code;
    DescribeTopicPartitionsResponse: topics.error_code, topics.partitions.error_code;
    DescribeTransactionsResponse: transaction_states.error_code;
    DescribeUserScramCredentialsResponse: error_code, results.error_code;
    ElectLeadersResponse: error_code, replica_election_results.partition_result.error_code;
    EndTxnResponse: error_code;
    ExpireDelegationTokenResponse: error_code;
    FindCoordinatorResponse: error_code, coordinators.error_code;
    GetTelemetrySubscriptionsResponse: error_code;
    HeartbeatResponse: error_code;
    IncrementalAlterConfigsResponse: responses.error_code;
    InitProducerIdResponse: error_code;
    InitializeShareGroupStateResponse: results.partitions.error_code;
    JoinGroupResponse: error_code;
    LeaveGroupResponse: error_code, members.error_code;
    ListConfigResourcesResponse: error_code;
    ListGroupsResponse: error_code;
    ListOffsetsResponse: topics.partitions.error_code;
    ListPartitionReassignmentsResponse: error_code;
    ListTransactionsResponse: error_code;
    MetadataResponse: topics.error_code, topics.partitions.error_code, error_code;
    OffsetCommitResponse: topics.partitions.error_code;
    OffsetDeleteResponse: error_code, topics.partitions.error_code;
    OffsetFetchResponse: topics.partitions.error_code,
        error_code,
        groups.topics.partitions.error_code,
        groups.error_code;
    OffsetForLeaderEpochResponse: topics.partitions.error_code;
    ProduceResponse: responses.partition_responses.error_code;
    PushTelemetryResponse: error_code;
    ReadShareGroupStateResponse: results.partitions.error_code;
    ReadShareGroupStateSummaryResponse: results.partitions.error_code;
    RemoveRaftVoterResponse: error_code;
    RenewDelegationTokenResponse: error_code;
    SaslAuthenticateResponse: error_code;
    SaslHandshakeResponse: error_code;
    ShareAcknowledgeResponse: error_code, responses.partitions.error_code;
    ShareFetchResponse: error_code, responses.partitions.error_code, responses.partitions.acknowledge_error_code;
    ShareGroupDescribeResponse: groups.error_code;
    ShareGroupHeartbeatResponse: error_code;
    StreamsGroupDescribeResponse: groups.error_code;
    StreamsGroupHeartbeatResponse: error_code;
    StreamsGroupTopologyDescriptionUpdateResponse: error_code;
    SyncGroupResponse: error_code;
    TxnOffsetCommitResponse: topics.partitions.error_code;
    UnregisterBrokerResponse: error_code;
    UnregisterControllerResponse: error_code;
    UpdateFeaturesResponse: error_code, results.error_code;
    UpdateRaftVoterResponse: error_code;
    WriteShareGroupStateResponse: results.partitions.error_code;
    WriteTxnMarkersResponse: markers.topics.partitions.error_code;
}

#[cfg(test)]
mod tests {
    use messages::ProduceResponse;
    use messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
    use milena_protocol::definitions::{self, Field};

    use super::*;

    /// The paths to the error codes among `fields`, in lower case without underscores.
    fn in_schema(fields: &[Field]) -> Vec<String> {
        let mut paths = Vec::new();
        for field in fields {
            let name = field.name.to_lowercase();
            // Kafka does not count the error of a created topic's configs.
            if name.ends_with("errorcode") && name != "topicconfigerrorcode" {
                paths.push(name.clone());
            }
            paths.extend(in_schema(&field.fields).iter().map(|path| format!("{name}.{path}")));
        }
        paths
    }

    #[test]
    fn the_table_has_every_error_code_of_the_schema() {
        for (response, paths) in PATHS {
            let message = definitions::messages().iter().find(|message| message.name == *response).unwrap();
            let listed: Vec<String> = paths.iter().map(|path| path.join(".").replace('_', "")).collect();
            assert_eq!(listed, in_schema(message.fields()), "{response}");
        }
    }

    #[test]
    fn counts_each_error_of_each_row() {
        let entries = [6, 0, 19, 6].map(|code| PartitionProduceResponse::default().with_error_code(code));
        let topic = TopicProduceResponse::default().with_partition_responses(entries.into());
        assert_eq!(ProduceResponse::default().with_responses(vec![topic; 2]).outcome().errors, [(6, 4), (19, 2)]);
    }
}
