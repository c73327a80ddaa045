//! RenewDelegationToken (key 39): extends the life of a token. Versions 0-2; v2 is flexible.

use kafka_protocol::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};
use milena_metadata::decide::{Operation, Response};

use super::context::Context;
use super::token_requests::{NO_TIMESTAMP, submit};

pub(super) async fn handle(
    context: &Context<'_>,
    request: RenewDelegationTokenRequest,
) -> RenewDelegationTokenResponse {
    match submit(context, |requester| Operation::RenewDelegationToken { version: 2, request, requester }).await {
        Ok(Response::RenewDelegationToken(response)) => response,
        Ok(_) => unreachable!("the controller answers with the operation's own response"),
        Err(error) => {
            RenewDelegationTokenResponse::default().with_error_code(error.code()).with_expiry_timestamp_ms(NO_TIMESTAMP)
        }
    }
}
