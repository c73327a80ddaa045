//! DescribeDelegationToken (key 41): lists tokens, including their HMACs.
//!
//! Versions 0-3; v2 is flexible, v3 names the requester (KIP-373). A principal sees the tokens that it owns, has requested
//! or may renew, and those that the authorizer allows. Source: `KafkaApis.handleDescribeTokensRequest`.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use kafka_protocol::messages::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};
use milena_metadata::delegation_token::DelegationToken;
use milena_protocol::principal::Principal;

use super::context::Context;
use super::support::permission::{OnDelegationToken, OnUser};
use super::support::token_requests::check_connection;
use super::support::wire::text;

pub(super) fn handle(
    context: &Context<'_>,
    request: DescribeDelegationTokenRequest,
    describe: OnDelegationToken,
    describe_all: OnUser,
) -> DescribeDelegationTokenResponse {
    let response = DescribeDelegationTokenResponse::default();
    if let Err(error) = check_connection(context) {
        return response.with_error_code(error.code());
    }
    let secret_key = context.node.config.static_config.get("delegation.token.secret.key").map_or("", |key| key.trim());
    if secret_key.is_empty() {
        return response.with_error_code(ResponseError::DelegationTokenAuthDisabled.code());
    }
    let owners: Option<BTreeSet<Principal>> = request.owners.map(|owners| {
        owners.iter().map(|owner| Principal::new(&owner.principal_type, &owner.principal_name)).collect()
    });
    let is_requested = |token: &&DelegationToken| {
        owners.as_ref().is_none_or(|owners| parties(token).any(|party| owners.contains(party)))
    };
    let image = context.node.image();
    let tokens = image.delegation_tokens.iter().filter(is_requested).filter(|token| {
        parties(token).any(|party| *party == context.connection.principal)
            || describe.allows(context, &token.token_id)
            || describe_all.allows(context, token.owner.as_str())
    });
    response.with_tokens(tokens.map(|token| described(token, secret_key, context.version)).collect())
}

fn parties(token: &DelegationToken) -> impl Iterator<Item = &Principal> {
    [&token.owner, &token.requester].into_iter().chain(&token.renewers)
}

fn described(token: &DelegationToken, secret_key: &str, version: i16) -> DescribedDelegationToken {
    let renewer = |renewer: &Principal| {
        DescribedDelegationTokenRenewer::default()
            .with_principal_type(text(renewer.principal_type()))
            .with_principal_name(text(renewer.name()))
    };
    let since_v3 = |part| text(if version >= 3 { part } else { "" });
    DescribedDelegationToken::default()
        .with_principal_type(text(token.owner.principal_type()))
        .with_principal_name(text(token.owner.name()))
        .with_token_requester_principal_type(since_v3(token.requester.principal_type()))
        .with_token_requester_principal_name(since_v3(token.requester.name()))
        .with_issue_timestamp(token.issue_timestamp)
        .with_expiry_timestamp(token.expiry_timestamp)
        .with_max_timestamp(token.max_timestamp)
        .with_token_id(text(&token.token_id))
        .with_hmac(token.hmac(secret_key))
        .with_renewers(token.renewers.iter().map(renewer).collect())
}
