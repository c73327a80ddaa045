//! Code that the four APIs of delegation tokens (KIP-48) share.

use kafka_protocol::ResponseError;
use milena_metadata::decide::Call;
use milena_protocol::principal::Principal;

use super::timeouts::ADMIN_TIMEOUT;
use crate::handlers::context::Context;

/// The value of the timestamps in a response with an error.
pub(crate) const NO_TIMESTAMP: i64 = -1;

/// The peer must have authenticated, and not with a token. Otherwise a token could exceed its lifetime by creating
/// another token.
pub(crate) fn check_connection(context: &Context<'_>) -> Result<(), ResponseError> {
    let connection = context.connection;
    if connection.by_token || connection.principal == Principal::anonymous() {
        return Err(ResponseError::DelegationTokenRequestNotAllowed);
    }
    Ok(())
}

/// Checks the connection, and submits the request to the controller with the connection's principal.
pub(crate) async fn submit<T, R: Clone>(context: &Context<'_>, version: i16, request: T) -> Result<R, ResponseError>
where
    (i16, T, Principal): Into<Call<R>>,
{
    check_connection(context)?;
    context.submit((version, request, context.connection.principal.clone()), ADMIN_TIMEOUT).await
}
