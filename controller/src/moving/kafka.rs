//! Asks whether an Apache Kafka listens at a controller's address, and whether it leads its quorum.

use std::time::Duration;

use bytes::BytesMut;
use kafka_protocol::{
    messages::{
        ApiVersionsRequest, DescribeQuorumRequest, RequestHeader, TopicName,
        describe_quorum_request::{PartitionData, TopicData},
    },
    protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes},
};
use milena_metadata::image::MILENA_VERSION;
use milena_net::{Connector, PeerStream};
use milena_protocol::{frame::parse_response_header, guard};

use super::decide::Heard;

const TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// `None` if no Apache Kafka answers.
pub(super) async fn look(connector: &Connector, host: &str, port: u16) -> Option<Heard> {
    let mut stream = connector.open(host, port).await.ok()?;
    let versions = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("milena"))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
    let features = call(&mut stream, &versions, 3).await?.supported_features;
    if features.iter().any(|feature| &*feature.name == MILENA_VERSION) {
        return None;
    }

    let log = TopicData::default()
        .with_topic_name(TopicName(StrBytes::from_static_str("__cluster_metadata")))
        .with_partitions(vec![PartitionData::default()]);
    let quorum = call(&mut stream, &DescribeQuorumRequest::default().with_topics(vec![log]), 0).await;
    let partition = quorum.and_then(|mut quorum| quorum.topics.pop()?.partitions.pop());
    Some(Heard::Kafka { leader_epoch: partition.filter(|it| it.error_code == 0).map(|it| it.leader_epoch) })
}

async fn call<R: Request>(stream: &mut PeerStream, request: &R, version: i16) -> Option<R::Response> {
    let mut frame = BytesMut::new();
    let header = RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
    header.encode(&mut frame, R::header_version(version)).ok()?;
    request.encode(&mut frame, version).ok()?;

    let mut answer = stream.call(&frame, ANSWER_BYTES_MAX, TIMEOUT).await.ok()?;
    parse_response_header(&mut answer, R::Response::header_version(version)).ok()?;
    guard::check_response(R::KEY, version, &answer).ok()?;
    R::Response::decode(&mut answer, version).ok()
}
