//! Code that DescribeAcls, CreateAcls and DeleteAcls share.

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::protocol::{Decodable, StrBytes};
use milena_metadata::decide::Call;

use super::permission::OnCluster;
use super::timeouts::ADMIN_TIMEOUT;
use super::wire::text;
use crate::handlers::context::Context;
use crate::handlers::{Reply, decode, undecodable};

/// The code UNKNOWN of resource types, pattern types, operations and permission types.
const UNKNOWN: i8 = 0;

/// Decodes a request. Kafka closes the connection if one of its `codes` is UNKNOWN.
pub(crate) fn decode_known<T: Decodable>(
    context: &Context<'_>,
    body: BytesMut,
    codes: impl Fn(&T) -> Vec<[i8; 4]>,
) -> Result<T, Reply> {
    let request = decode(context, body)?;
    if codes(&request).as_flattened().contains(&UNKNOWN) {
        return Err(undecodable(context, &"it contains UNKNOWN elements"));
    }
    Ok(request)
}

/// Submits a change of ACLs to the controller. An error has the code and the message for every entry of the response.
pub(crate) async fn change<R: Clone>(
    context: &Context<'_>,
    call: impl Into<Call<R>>,
    alter: OnCluster,
) -> Result<R, (i16, Option<StrBytes>)> {
    alter.require(context)?;
    if context.node.config.authorizer.is_none() {
        return Err((ResponseError::SecurityDisabled.code(), Some(text("No Authorizer is configured."))));
    }
    context.submit(call, ADMIN_TIMEOUT).await.map_err(|error| (error.code(), None))
}
