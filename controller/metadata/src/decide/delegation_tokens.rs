//! CreateDelegationToken, RenewDelegationToken and ExpireDelegationToken (keys 38 to 40), and the removal of expired tokens.
//!
//! The checks have the order of `DelegationTokenControlManager`. The handlers check whether a connection may request
//! tokens.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse, RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use milena_protocol::kafka_uuid;
use milena_protocol::principal::Principal;

use super::response::{static_number, text};
use super::{Context, Decision, Response};
use crate::delegation_token::DelegationToken;
use crate::placement;
use crate::record::Record;

const DAY_MS: i64 = 24 * 60 * 60 * 1000;
/// Keys of the configuration, with their defaults.
const MAX_LIFETIME: (&str, i64) = ("delegation.token.max.lifetime.ms", 7 * DAY_MS);
const EXPIRY_TIME: (&str, i64) = ("delegation.token.expiry.time.ms", DAY_MS);
/// Maximum tokens removed at once; their records fit into one entry of the log.
const REMOVED_MAX: usize = 100_000;
/// Maximum memory for the tokens of one requester, which is about 10,000 usual ones. Every node keeps all tokens, and
/// creating one needs no permission.
const REQUESTER_BYTES_MAX: usize = 4 << 20;

pub(super) fn create(context: &Context<'_>, request: &CreateDelegationTokenRequest, requester: Principal) -> Decision {
    let owner = match request.owner_principal_name.as_deref() {
        None | Some("") => requester.clone(),
        Some(name) => Principal::new(request.owner_principal_type.as_deref().unwrap_or_default(), name),
    };
    let mut response = CreateDelegationTokenResponse::default()
        .with_principal_type(text(owner.principal_type()))
        .with_principal_name(text(owner.name()))
        .with_token_requester_principal_type(text(requester.principal_type()))
        .with_token_requester_principal_name(text(requester.name()));
    let mut records = Vec::new();
    match secret_key(context).and_then(|key| Ok((key, new_token(context, request, owner, requester)?))) {
        Ok((key, token)) => {
            response = response
                .with_issue_timestamp_ms(token.issue_timestamp)
                .with_expiry_timestamp_ms(token.expiry_timestamp)
                .with_max_timestamp_ms(token.max_timestamp)
                .with_token_id(text(&token.token_id))
                .with_hmac(token.hmac(key));
            records.push(Record::DelegationToken(token));
        }
        Err(error) => response.error_code = error.code(),
    }
    Decision { records, response: Response::CreateDelegationToken(response) }
}

fn new_token(
    context: &Context<'_>,
    request: &CreateDelegationTokenRequest,
    owner: Principal,
    requester: Principal,
) -> Result<DelegationToken, ResponseError> {
    // An owner with a colon in its type would be another principal when its record is read.
    if owner.principal_type().contains(':') || request.renewers.iter().any(|one| &*one.principal_type != "User") {
        return Err(ResponseError::InvalidPrincipalType);
    }
    let is_taken = |id| context.image.delegation_tokens.get(&kafka_uuid::encode(id)).is_some();
    let max_timestamp = end_of(context, request.max_lifetime_ms, MAX_LIFETIME);
    let token = DelegationToken {
        token_id: kafka_uuid::encode(placement::new_id(&mut placement::rng(context.seed), is_taken)).into(),
        owner,
        requester,
        renewers: request.renewers.iter().map(|renewer| Principal::user(&renewer.principal_name)).collect(),
        issue_timestamp: context.now,
        max_timestamp,
        expiry_timestamp: end_of(context, -1, EXPIRY_TIME).min(max_timestamp),
    };
    let earlier = context.image.delegation_tokens.iter().filter(|other| other.requester == token.requester);
    if earlier.chain([&token]).map(memory_bytes).sum::<usize>() > REQUESTER_BYTES_MAX {
        return Err(ResponseError::PolicyViolation);
    }
    Ok(token)
}

/// An estimate that includes the entry in the image and the allocation of each name.
fn memory_bytes(token: &DelegationToken) -> usize {
    let principals = token.renewers.iter().chain([&token.owner, &token.requester]);
    200 + principals.map(|principal| 50 + principal.as_str().len()).sum::<usize>()
}

pub(super) fn renew(context: &Context<'_>, request: &RenewDelegationTokenRequest, requester: &Principal) -> Decision {
    let renewed = find(context, &request.hmac).and_then(|token| {
        let change = move_expiry(context, token, end_of(context, request.renew_period_ms, EXPIRY_TIME))?;
        check_renewer(token, requester)?;
        Ok(change)
    });
    let response = RenewDelegationTokenResponse::default();
    let (records, response) = match renewed {
        Ok((record, expiry)) => (vec![record], response.with_expiry_timestamp_ms(expiry)),
        Err(error) => (Vec::new(), response.with_error_code(error.code())),
    };
    Decision { records, response: Response::RenewDelegationToken(response) }
}

pub(super) fn expire(context: &Context<'_>, request: &ExpireDelegationTokenRequest, requester: &Principal) -> Decision {
    let expired = find(context, &request.hmac).and_then(|token| {
        check_renewer(token, requester)?;
        match request.expiry_time_period_ms {
            ..0 => Ok((removal(token), context.now)),
            period_ms => move_expiry(context, token, context.now.saturating_add(period_ms)),
        }
    });
    let response = ExpireDelegationTokenResponse::default();
    let (records, response) = match expired {
        Ok((record, expiry)) => (vec![record], response.with_expiry_timestamp_ms(expiry)),
        Err(error) => (Vec::new(), response.with_error_code(error.code())),
    };
    Decision { records, response: Response::ExpireDelegationToken(response) }
}

pub(super) fn remove_expired(context: &Context<'_>) -> Decision {
    let expired = context.image.delegation_tokens.iter().filter(|token| token.is_expired(context.now));
    Decision { records: expired.take(REMOVED_MAX).map(removal).collect(), response: Response::RemoveExpiredTokens }
}

fn secret_key<'a>(context: &Context<'a>) -> Result<&'a str, ResponseError> {
    let key = context.static_config.get("delegation.token.secret.key").map(|key| key.trim());
    key.filter(|key| !key.is_empty()).ok_or(ResponseError::DelegationTokenAuthDisabled)
}

/// The end of a period that begins now. A client can only request a shorter period than the configured one.
fn end_of(context: &Context<'_>, wanted_ms: i64, (key, default): (&str, i64)) -> i64 {
    let configured_ms = static_number(context, key, default);
    context.now.saturating_add(if wanted_ms > 0 { wanted_ms.min(configured_ms) } else { configured_ms })
}

fn find<'a>(context: &Context<'a>, hmac: &[u8]) -> Result<&'a DelegationToken, ResponseError> {
    let key = secret_key(context)?;
    let mut tokens = context.image.delegation_tokens.iter();
    tokens.find(|token| token.has_hmac(key, hmac)).ok_or(ResponseError::DelegationTokenNotFound)
}

fn check_renewer(token: &DelegationToken, principal: &Principal) -> Result<(), ResponseError> {
    let may_renew = token.owner == *principal || token.renewers.contains(principal);
    may_renew.then_some(()).ok_or(ResponseError::DelegationTokenOwnerMismatch)
}

/// The record that changes the expiry of a valid token, and the new expiry.
fn move_expiry(context: &Context<'_>, token: &DelegationToken, wanted: i64) -> Result<(Record, i64), ResponseError> {
    if token.is_expired(context.now) {
        return Err(ResponseError::DelegationTokenExpired);
    }
    let expiry_timestamp = wanted.min(token.max_timestamp);
    Ok((Record::DelegationToken(DelegationToken { expiry_timestamp, ..token.clone() }), expiry_timestamp))
}

fn removal(token: &DelegationToken) -> Record {
    Record::RemoveDelegationToken { token_id: Arc::clone(&token.token_id) }
}
