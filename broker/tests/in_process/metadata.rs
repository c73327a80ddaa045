//! Metadata requests whose responses differ from those of Kafka 4.4.0.

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{ApiKey, MetadataRequest, MetadataResponse};
use milena_storage::disk::OsDisk;

use crate::client::topic_name;
use crate::support::{self, InProcess};

#[test]
fn a_topic_with_neither_name_nor_id_is_ignored() {
    let nodes = support::lone_node("");
    let broker = InProcess::start(support::config(&nodes, 1), OsDisk, 2);
    let mut client = broker.connect();
    client.create_topic("t", 1, &[]);

    let topics = [None, Some(topic_name("t"))].map(|name| MetadataRequestTopic::default().with_name(name));
    client.send(ApiKey::Metadata, 12, &MetadataRequest::default().with_topics(Some(topics.into())));
    let response: MetadataResponse = client.receive(ApiKey::Metadata, 12);
    let described: Vec<_> = response.topics.into_iter().map(|topic| (topic.name, topic.error_code)).collect();
    assert_eq!(described, [(Some(topic_name("t")), 0)]);
    broker.stop();
}
