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
    let mut stream = connect(connector, host, port).await?;
    let log = TopicData::default()
        .with_topic_name(TopicName(StrBytes::from_static_str("__cluster_metadata")))
        .with_partitions(vec![PartitionData::default()]);
    let quorum = call(&mut stream, &DescribeQuorumRequest::default().with_topics(vec![log]), 0).await;
    let partition = quorum.and_then(|mut quorum| quorum.topics.pop()?.partitions.pop());
    Some(Heard::Kafka { leader_epoch: partition.filter(|it| it.error_code == 0).map(|it| it.leader_epoch) })
}

/// A connection, if an Apache Kafka answers.
pub(crate) async fn connect(connector: &Connector, host: &str, port: u16) -> Option<PeerStream> {
    let mut stream = connector.open(host, port).await.ok()?;
    let versions = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("milena"))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
    // Only version 4 lists features whose lowest level is 0, as Milena's own. Kafka before 3.9 refuses that version.
    let features = match call(&mut stream, &versions, 4).await.filter(|answer| answer.error_code == 0) {
        Some(answer) => answer.supported_features,
        None => call(&mut stream, &versions, 3).await?.supported_features,
    };
    features.iter().all(|feature| &*feature.name != MILENA_VERSION).then_some(stream)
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

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{ApiVersionsResponse, api_versions_response::SupportedFeatureKey};
    use milena_net::listener::{Listener, SocketOptions};

    use super::*;

    /// Looks at a server with this feature. It serves ApiVersions up to `highest`, and no other request.
    async fn look_at(feature: &'static str, highest: i16) -> Option<Heard> {
        let options = SocketOptions { send_buffer_bytes: -1, receive_buffer_bytes: -1, backlog: 1 };
        let listener = Listener::bind(&["127.0.0.1"], 0, options).unwrap().remove(0);
        let port = listener.address().port();
        tokio::spawn(async move {
            let mut stream = PeerStream::from(listener.accept().await.unwrap());
            while let Ok(Some(request)) = stream.receive(1024).await
                && let [0, 18, 0, version, ..] = request[..]
            {
                let key = SupportedFeatureKey::default().with_name(StrBytes::from_static_str(feature));
                let (answer, version) = match i16::from(version) {
                    version if version > highest => (ApiVersionsResponse::default().with_error_code(35), 0),
                    4 => (ApiVersionsResponse::default().with_supported_features(vec![key]), 4),
                    version => (ApiVersionsResponse::default(), version),
                };
                let mut frame = BytesMut::zeroed(4);
                answer.encode(&mut frame, version).unwrap();
                stream.send(&frame).await.unwrap();
            }
        });
        Box::pin(look(&Connector::default(), "127.0.0.1", port)).await
    }

    /// Version 3 hides Milena's feature. A broker took its controller for a Kafka, and waited for ever.
    #[tokio::test]
    async fn a_milena_is_told_from_old_and_new_kafkas() {
        assert_eq!(look_at(MILENA_VERSION, 4).await, None);
        for highest in [3, 4] {
            assert_eq!(look_at("group.version", highest).await, Some(Heard::Kafka { leader_epoch: None }));
        }
    }
}
