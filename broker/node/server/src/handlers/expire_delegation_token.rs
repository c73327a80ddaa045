//! ExpireDelegationToken (key 40): shortens the life of a token, or removes it. Versions 0-2; v2 is flexible.

use kafka_protocol::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};

use super::context::Context;
use super::support::token_requests::{NO_TIMESTAMP, submit};

pub(super) async fn handle(
    context: &Context<'_>,
    request: ExpireDelegationTokenRequest,
) -> ExpireDelegationTokenResponse {
    submit(context, 2, request).await.unwrap_or_else(|error| {
        ExpireDelegationTokenResponse::default().with_error_code(error.code()).with_expiry_timestamp_ms(NO_TIMESTAMP)
    })
}
