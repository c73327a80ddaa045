//! Finds out what a client may do. None of these requests changes anything.

use kafka_protocol::messages::{
    DescribeClusterRequest, HeartbeatRequest, MetadataRequest, SaslHandshakeRequest,
    metadata_request::MetadataRequestTopic, metadata_response::MetadataResponseTopic,
};

use crate::client::{Client, Error, ResponseError, To, check, text, topic_name};

/// The first version of Metadata with authorized operations.
const OPERATIONS_VERSION: i16 = 8;

/// The operations that the client may perform on the cluster, as bits (KIP-430).
pub async fn cluster_operations(client: &mut Client) -> Result<i32, Error> {
    let request = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    let response = client.call(To::Any, |_| request).await?;
    check(response.error_code, response.error_message.as_ref()).map(|()| response.cluster_authorized_operations)
}

/// One topic or all, with their authorized operations. A broker that cannot report these returns no topic.
pub async fn topic_operations(client: &mut Client, name: Option<&str>) -> Result<Vec<MetadataResponseTopic>, Error> {
    let request = |version| {
        let request = MetadataRequest::default();
        // An older broker may create a topic that the request names.
        if version < OPERATIONS_VERSION {
            return request.with_topics(Some(Vec::new()));
        }
        request
            .with_topics(name.map(|name| vec![MetadataRequestTopic::default().with_name(Some(topic_name(name)))]))
            .with_allow_auto_topic_creation(false)
            .with_include_topic_authorized_operations(true)
    };
    Ok(client.call(To::Any, request).await?.topics)
}

/// Sends a heartbeat of an unknown member, because every broker checks authorization first. FindCoordinator would
/// create `__consumer_offsets`.
pub async fn may_read_group(client: &mut Client, group: &str, unknown_member: &str) -> Result<bool, Error> {
    let request = HeartbeatRequest::default()
        .with_group_id(text(group).into())
        .with_member_id(text(unknown_member))
        .with_generation_id(-1);
    Ok(client.call(To::Any, |_| request).await?.error_code != ResponseError::GroupAuthorizationFailed.code())
}

/// The SASL mechanisms of a listener, which it lists when it rejects an unknown one. Every listener responds to this
/// request.
pub async fn sasl_mechanisms(client: &mut Client, unknown_mechanism: &str) -> Result<Vec<String>, Error> {
    let request = SaslHandshakeRequest::default().with_mechanism(text(unknown_mechanism));
    Ok(client.call(To::Any, |_| request).await?.mechanisms.iter().map(ToString::to_string).collect())
}
