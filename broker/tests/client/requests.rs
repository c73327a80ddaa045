//! Common requests.

use bytes::Bytes;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest,
    DeleteTopicsResponse, DescribeQuorumRequest, DescribeQuorumResponse, FetchRequest, FetchResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, ProduceRequest, ProduceResponse,
};
use milena_metadata::image::ConfigResourceType;
use milena_protocol::BatchHeader;
use milena_protocol::records::BatchBuilder;

use super::{Client, text, topic_name};

impl Client {
    pub(crate) fn greet(&mut self) {
        self.send(ApiKey::ApiVersions, 0, &ApiVersionsRequest::default());
    }

    pub(crate) fn is_greeted(&mut self) {
        let response: ApiVersionsResponse = self.receive(ApiKey::ApiVersions, 0);
        assert_eq!(response.error_code, 0);
    }

    /// The finalized level of `milena.version`.
    pub(crate) fn milena_version(&mut self) -> i16 {
        let request = ApiVersionsRequest::default().with_client_software_name(text("test"));
        self.send(ApiKey::ApiVersions, 3, &request.with_client_software_version(text("1")));
        let response: ApiVersionsResponse = self.receive(ApiKey::ApiVersions, 3);
        let feature = response.finalized_features.iter().find(|feature| &*feature.name == "milena.version");
        feature.map_or(0, |feature| feature.max_version_level)
    }

    pub(crate) fn create_topic(&mut self, name: &str, partitions: i32, configs: &[(&str, &str)]) {
        assert_eq!(self.try_to_create_topic(name, partitions, configs), 0);
    }

    /// Returns the error code.
    pub(crate) fn try_to_create_topic(&mut self, name: &str, partitions: i32, configs: &[(&str, &str)]) -> i16 {
        self.try_to_create_replicated_topic(name, (partitions, 1), configs)
    }

    /// The same with a number of partitions and a replication factor.
    pub(crate) fn try_to_create_replicated_topic(
        &mut self,
        name: &str,
        (partitions, factor): (i32, i16),
        configs: &[(&str, &str)],
    ) -> i16 {
        let config = |(key, value): &(&str, &str)| {
            CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
        };
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(partitions)
            .with_replication_factor(factor)
            .with_configs(configs.iter().map(config).collect());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(60_000);
        self.send(ApiKey::CreateTopics, 7, &request);
        let response: CreateTopicsResponse = self.receive(ApiKey::CreateTopics, 7);
        response.topics[0].error_code
    }

    /// The metadata quorum as its leader describes it; `None` without an answer.
    pub(crate) fn describe_quorum(&mut self) -> Option<DescribeQuorumResponse> {
        let partition = PartitionData::default().with_partition_index(0);
        let topic =
            TopicData::default().with_topic_name(topic_name("__cluster_metadata")).with_partitions(vec![partition]);
        let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
        self.try_to_send(ApiKey::DescribeQuorum, 2, &request).ok()?;
        self.try_to_receive(ApiKey::DescribeQuorum, 2).ok()
    }

    /// Returns the error code.
    pub(crate) fn delete_topic(&mut self, name: &str) -> i16 {
        let topic = DeleteTopicState::default().with_name(Some(topic_name(name)));
        let request = DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(60_000);
        self.send(ApiKey::DeleteTopics, 6, &request);
        let response: DeleteTopicsResponse = self.receive(ApiKey::DeleteTopics, 6);
        response.responses[0].error_code
    }

    /// Appends one record and returns its offset.
    pub(crate) fn append(&mut self, topic: &str, value: &[u8]) -> i64 {
        self.append_to(topic, 0, value)
    }

    pub(crate) fn append_to(&mut self, topic: &str, partition: i32, value: &[u8]) -> i64 {
        self.append_batch_to(topic, partition, one_record(value))
    }

    /// Appends a batch and returns its offset.
    pub(crate) fn append_batch(&mut self, topic: &str, records: Bytes) -> i64 {
        self.append_batch_to(topic, 0, records)
    }

    fn append_batch_to(&mut self, topic: &str, partition: i32, records: Bytes) -> i64 {
        self.send(ApiKey::Produce, 9, &produce_to(topic, partition, -1, records));
        let response: ProduceResponse = self.receive(ApiKey::Produce, 9);
        let row = &response.responses[0].partition_responses[0];
        assert_eq!(row.error_code, 0);
        row.base_offset
    }

    /// The batches from an offset on, by their offsets.
    pub(crate) fn batches(&mut self, topic: &str, offset: i64) -> Vec<(i64, Bytes)> {
        let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default().with_topic(topic_name(topic)).with_partitions(vec![partition]);
        let request = FetchRequest::default().with_max_wait_ms(0).with_max_bytes(1 << 20).with_topics(vec![topic]);
        self.send(ApiKey::Fetch, 12, &request);
        let response: FetchResponse = self.receive(ApiKey::Fetch, 12);
        let partition = &response.responses[0].partitions[0];
        assert_eq!(partition.error_code, 0);
        let mut records = partition.records.clone().unwrap_or_default();
        let mut batches = Vec::new();
        while let Ok(header) = BatchHeader::parse(&records) {
            if header.size_in_bytes() > records.len() {
                break;
            }
            batches.push((header.base_offset, records.split_to(header.size_in_bytes())));
        }
        batches
    }

    /// Sets a config of broker 1 and returns the error code.
    pub(crate) fn set_broker_config(&mut self, key: &str, value: &str) -> i16 {
        self.alter_broker_config("1", key, Some(value))
    }

    /// Sets or removes a config of a node, or of all if the name is empty. Returns the error code.
    pub(crate) fn alter_broker_config(&mut self, node: &str, key: &str, value: Option<&str>) -> i16 {
        let request = config_change(ConfigResourceType::Broker, node, key, value);
        self.send(ApiKey::IncrementalAlterConfigs, 1, &request);
        let response: IncrementalAlterConfigsResponse = self.receive(ApiKey::IncrementalAlterConfigs, 1);
        response.responses[0].error_code
    }
}

/// A batch of one record without a key.
pub(crate) fn one_record(value: &[u8]) -> Bytes {
    let mut builder = BatchBuilder::new();
    builder.append(1_000, None, Some(value), []);
    builder.build().unwrap().freeze()
}

/// A request for one partition, with a timeout of one minute.
pub(crate) fn produce_to(topic: &str, partition: i32, acks: i16, records: Bytes) -> ProduceRequest {
    let data = PartitionProduceData::default().with_index(partition).with_records(Some(records));
    let topic = TopicProduceData::default().with_name(topic_name(topic)).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(acks).with_timeout_ms(60_000).with_topic_data(vec![topic])
}

/// A request that sets one config, or removes it if there is no value.
pub(crate) fn config_change(
    kind: ConfigResourceType,
    name: &str,
    key: &str,
    value: Option<&str>,
) -> IncrementalAlterConfigsRequest {
    let config = AlterableConfig::default().with_name(text(key)).with_config_operation(i8::from(value.is_none()));
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind as i8)
        .with_resource_name(text(name))
        .with_configs(vec![config.with_value(value.map(text))]);
    IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
}
