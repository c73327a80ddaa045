//! Creates topics while nodes break. A topic that was created once exists, whichever broker is asked.

use std::io;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{ApiKey, CreateTopicsRequest, CreateTopicsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;

use crate::client::Client;
use crate::cluster::Cluster;
use crate::produce;

const PAUSE_MS_MAX: u64 = 1_000;

/// Creates one topic after the other until nothing breaks any more.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    let (brokers, history) = (cluster.world.brokers, &cluster.history);
    let mut client = produce::client(brokers);
    let mut number = 0;
    while !history.lock().is_calm {
        tokio::time::sleep(cluster.world.client_pause(PAUSE_MS_MAX)).await;
        let name = format!("topic-{number}");
        if !exists(create(&mut client, rand::random_range(1..=brokers), &name, false).await) {
            continue;
        }
        number += 1;
        for broker in 1..=brokers {
            // Whoever cannot know it must not answer.
            let code = create(&mut client, broker, &name, true).await;
            assert_ne!(code, Some(0), "{name} was created, and a broker says that it could be");
        }
    }
    tracing::info!("{number} topics created");
}

/// Asks one broker; `None` without an answer.
pub(crate) async fn create(client: &mut Client, broker: i32, name: &str, validate_only: bool) -> Option<i16> {
    let topic = CreatableTopic::default()
        .with_name(TopicName(StrBytes::from_string(name.to_owned())))
        .with_num_partitions(1)
        .with_replication_factor(1);
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(4_000)
        .with_validate_only(validate_only);
    let answer: io::Result<CreateTopicsResponse> = client.call(broker, ApiKey::CreateTopics, 7, &request).await;
    answer.ok().and_then(|answer| answer.topics.first().map(|topic| topic.error_code))
}

/// A request without an answer may have created it.
pub(crate) fn exists(code: Option<i16>) -> bool {
    code.is_some_and(|code| code == 0 || code == ResponseError::TopicAlreadyExists.code())
}
