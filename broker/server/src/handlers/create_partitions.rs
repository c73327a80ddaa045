//! CreatePartitions (key 37): decided by the controller (`milena_metadata::decide::create_partitions`).
//!
//! Versions 0-3: v2 flexible, v3 quota violations (KIP-599).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};

use super::context::Context;
use super::support::permission::OnTopic;
use super::support::repeated_names::{DUPLICATE_NAME, take_denied};
use super::support::throttling::submit_mutation;
use super::support::timeouts::timeout;
use super::support::wire::text;

pub(super) async fn handle(
    context: &Context<'_>,
    mut request: CreatePartitionsRequest,
    alter: OnTopic,
) -> CreatePartitionsResponse {
    let denied = take_denied(&mut request.topics, |topic| topic.name.clone(), |name| alter.check(context, name));
    let mut response = submit(context, request).await;
    response.results.extend(denied.into_iter().map(|(name, error)| {
        let message = (error == ResponseError::InvalidRequest).then(|| text(DUPLICATE_NAME));
        CreatePartitionsTopicResult::default().with_name(name).with_error_code(error.code()).with_error_message(message)
    }));
    response
}

async fn submit(context: &Context<'_>, request: CreatePartitionsRequest) -> CreatePartitionsResponse {
    let refused = |error: ResponseError| {
        let rows = request.topics.iter().map(|topic| {
            CreatePartitionsTopicResult::default()
                .with_name(topic.name.clone())
                .with_error_code(error.code())
                .with_error_message(None)
        });
        CreatePartitionsResponse::default().with_results(rows.collect())
    };
    if request.topics.is_empty() {
        return CreatePartitionsResponse::default();
    }
    let Some(timeout) = timeout(request.timeout_ms) else { return refused(ResponseError::RequestTimedOut) };
    submit_mutation(context, (context.version, request.clone()), timeout, |response| response.throttle_time_ms)
        .await
        .unwrap_or_else(refused)
}
