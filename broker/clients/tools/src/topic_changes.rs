//! Creates and deletes topics, for all tools that do.

use kafka_protocol::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, create_topics_request::CreatableTopic,
    delete_topics_request::DeleteTopicState,
};
use milena_client::{Client, Error, ResponseError, To, check, topic_name};

/// How long the controller may take for a change.
pub(crate) const CHANGE_TIMEOUT_MS: i32 = 30_000;

pub(crate) async fn create(client: &mut Client, topic: &CreatableTopic) -> Result<(), Error> {
    let created = client.operation("createTopics", async |client| {
        let request =
            CreateTopicsRequest::default().with_topics(vec![topic.clone()]).with_timeout_ms(CHANGE_TIMEOUT_MS);
        let response = client.call(To::Controller, |_| request).await?;
        response
            .topics
            .iter()
            .try_for_each(|result| check(result.error_code, result.error_message.as_ref()))
            .map_err(unless_moved)
    });
    created.await
}

/// Deletes as many of the topics as possible, and returns the first error.
pub(crate) async fn delete(client: &mut Client, names: &[impl AsRef<str>]) -> Result<(), Error> {
    let deleted = client.operation("deleteTopics", async |client| {
        let request = |version| {
            let request = DeleteTopicsRequest::default().with_timeout_ms(CHANGE_TIMEOUT_MS);
            let names = names.iter().map(|name| topic_name(name.as_ref()));
            if version < 6 {
                return request.with_topic_names(names.collect());
            }
            request.with_topics(names.map(|name| DeleteTopicState::default().with_name(Some(name))).collect())
        };
        let response = client.call(To::Controller, request).await?;
        response
            .responses
            .iter()
            .try_for_each(|result| check(result.error_code, result.error_message.as_ref()))
            .map_err(unless_moved)
    });
    deleted.await
}

/// Kafka's client retries a change only if the controller has moved.
pub(crate) fn unless_moved(error: Error) -> Error {
    if error.is(ResponseError::NotController) { error } else { error.at_once() }
}
