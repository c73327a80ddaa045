//! RenewDelegationToken (key 39): extends the life of a token. Versions 0-2; v2 is flexible.

use kafka_protocol::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};

use super::context::Context;
use super::support::token_requests::{NO_TIMESTAMP, submit};

pub(super) async fn handle(
    context: &Context<'_>,
    request: RenewDelegationTokenRequest,
) -> RenewDelegationTokenResponse {
    submit(context, 2, request).await.unwrap_or_else(|error| {
        RenewDelegationTokenResponse::default().with_error_code(error.code()).with_expiry_timestamp_ms(NO_TIMESTAMP)
    })
}
