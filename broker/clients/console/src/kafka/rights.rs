//! Asks a broker what the user may do. The console needs that where the server that acts does not know Kafka's ACLs.

use kafka_protocol::messages::{DescribeClusterRequest, MetadataRequest, metadata_request::MetadataRequestTopic};
use milena_client::{Error, To, check, topic_name};

use crate::pool::Pool;

/// The version of Metadata that first tells the operations.
const OPERATIONS_VERSION: i16 = 8;

/// An operation of an ACL, with Kafka's code.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation {
    Write = 4,
    Alter = 7,
    DescribeConfigs = 10,
    AlterConfigs = 11,
}

/// Fails unless the user may do this on the cluster. A broker tells that only to a user with Describe.
pub(crate) async fn check_cluster(pool: &Pool, operation: Operation) -> Result<(), Error> {
    let request = |_| DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    let answer = pool.read(async |client| client.ask(To::Any, request).await).await?;
    check(answer.error_code, answer.error_message.as_ref())?;
    require(answer.cluster_authorized_operations, operation, "the cluster")
}

/// Fails unless the user may do this on a topic. The topic need not exist.
pub(crate) async fn check_topic(pool: &Pool, name: &str, operation: Operation) -> Result<(), Error> {
    let request = |version| {
        let topic = MetadataRequestTopic::default().with_name(Some(topic_name(name)));
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        // An older broker may create a topic that the request names.
        if version < OPERATIONS_VERSION {
            return request;
        }
        request
            .with_topics(Some(vec![topic]))
            .with_allow_auto_topic_creation(false)
            .with_include_topic_authorized_operations(true)
    };
    let answer = pool.read(async |client| client.ask(To::Any, request).await).await?;
    require(
        answer.topics.first().map_or(0, |row| row.topic_authorized_operations),
        operation,
        &format!("the topic {name}"),
    )
}

fn require(allowed: i32, operation: Operation, resource: &str) -> Result<(), Error> {
    if allowed & (1 << operation as u8) != 0 {
        return Ok(());
    }
    Err(Error::local("AuthorizationException", format!("You need Describe and {operation:?} on {resource}.")))
}
