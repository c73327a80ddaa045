//! Asks whether an Apache Kafka listens at a controller's address, and whether it leads its quorum.

use kafka_protocol::{
    messages::{
        DescribeQuorumRequest, TopicName,
        describe_quorum_request::{PartitionData, TopicData},
    },
    protocol::StrBytes,
};
use milena_net::Connector;

use super::decide::PeerState;
use crate::peers::kafka_addresses::{TIMEOUT, connect};

/// `None` if no Apache Kafka responds.
pub(super) async fn probe(connector: &Connector, host: &str, port: u16) -> Option<PeerState> {
    let mut connection = connect(connector, host, port).await?;
    let log = TopicData::default()
        .with_topic_name(TopicName(StrBytes::from_static_str("__cluster_metadata")))
        .with_partitions(vec![PartitionData::default()]);
    let quorum = connection.call(&DescribeQuorumRequest::default().with_topics(vec![log]), 0, TIMEOUT).await.ok();
    let partition = quorum.and_then(|mut quorum| quorum.topics.pop()?.partitions.pop());
    Some(PeerState::Kafka { leader_epoch: partition.filter(|it| it.error_code == 0).map(|it| it.leader_epoch) })
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::messages::{ApiVersionsResponse, api_versions_response::SupportedFeatureKey};
    use kafka_protocol::protocol::Encodable as _;
    use milena_metadata::image::MILENA_VERSION;
    use milena_net::PeerStream;
    use milena_net::listener::{Listener, SocketOptions};

    use super::*;

    fn listener() -> Listener {
        let options = SocketOptions { send_buffer_bytes: -1, receive_buffer_bytes: -1, backlog: 1 };
        Listener::bind(&["127.0.0.1"], 0, options).unwrap().remove(0)
    }

    /// Probes a server with this feature. It serves ApiVersions up to `highest`, and no other request.
    async fn probe_server(feature: &'static str, highest: i16) -> Option<PeerState> {
        let listener = listener();
        let port = listener.address().port();
        tokio::spawn(async move {
            let mut stream = PeerStream::from(listener.accept().await.unwrap());
            while let Ok(Some(request)) = stream.receive(1024).await
                && let [0, 18, 0, version, ..] = request[..]
            {
                let key =
                    SupportedFeatureKey::default().with_name(StrBytes::from_static_str(feature)).with_max_version(1);
                let (response, version) = match i16::from(version) {
                    version if version > highest => (ApiVersionsResponse::default().with_error_code(35), 0),
                    4 => (ApiVersionsResponse::default().with_supported_features(vec![key]), 4),
                    version => (ApiVersionsResponse::default(), version),
                };
                let correlation_id = &request[4..8];
                let mut frame = BytesMut::from(correlation_id);
                response.encode(&mut frame, version).unwrap();
                stream.send(&frame).await.unwrap();
            }
        });
        Box::pin(probe(&Connector::default(), "127.0.0.1", port)).await
    }

    /// Version 3 hides Milena's feature. A broker took its controller for a Kafka, and waited for ever.
    #[tokio::test]
    async fn a_milena_is_told_from_old_and_new_kafkas() {
        assert_eq!(probe_server(MILENA_VERSION, 4).await, None);
        for highest in [3, 4] {
            assert_eq!(probe_server("group.version", highest).await, Some(PeerState::Kafka { leader_epoch: None }));
        }
    }

    /// After a timeout, the probe sent an older version on the same connection, and took the late response for its own.
    #[tokio::test]
    async fn a_probe_closes_the_connection_after_a_timeout() {
        let listener = listener();
        let port = listener.address().port();
        let silent_server = tokio::spawn(async move {
            let mut stream = PeerStream::from(listener.accept().await.unwrap());
            stream.receive(1024).await.unwrap().unwrap();
            tokio::time::pause();
            stream.receive(1024).await.unwrap()
        });

        assert_eq!(Box::pin(probe(&Connector::default(), "127.0.0.1", port)).await, None);
        assert_eq!(silent_server.await.unwrap(), None);
    }
}
