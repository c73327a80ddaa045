//! CreateDelegationToken (key 38): creates a short-lived credential that authenticates as a user.
//!
//! Versions 0-3; v2 is flexible, v3 creates a token for another user (KIP-373). The checks have the order of
//! `KafkaApis.handleCreateTokenRequest`: connection, permission, types of the renewers.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};
use milena_metadata::acl::Acl;
use milena_protocol::principal::{Groups, Principal};

use super::context::Context;
use super::support::permission::OnUser;
use super::support::token_requests::{NO_TIMESTAMP, check_connection, submit};
use super::support::wire::text;

const WITH_REQUESTER: i16 = 3;

pub(super) async fn handle(
    context: &Context<'_>,
    request: CreateDelegationTokenRequest,
    create: OnUser,
) -> CreateDelegationTokenResponse {
    let requester = &context.connection.principal;
    let owner = match request.owner_principal_name.as_deref() {
        None | Some("") => requester.clone(),
        Some(name) => Principal::new(request.owner_principal_type.as_deref().unwrap_or_default(), name),
    };
    let created = async {
        check_connection(context)?;
        if owner != *requester {
            create.check(context, owner.as_str())?;
        }
        if may_escape_a_deny(context, &owner) {
            return Err(ResponseError::DelegationTokenRequestNotAllowed);
        }
        if request.renewers.iter().any(|renewer| &*renewer.principal_type != "User") {
            return Err(ResponseError::InvalidPrincipalType);
        }
        submit(context, WITH_REQUESTER, request).await
    };
    let response = created.await.unwrap_or_else(|error| {
        CreateDelegationTokenResponse::default()
            .with_error_code(error.code())
            .with_principal_type(text(owner.principal_type()))
            .with_principal_name(text(owner.name()))
            .with_issue_timestamp_ms(NO_TIMESTAMP)
            .with_expiry_timestamp_ms(NO_TIMESTAMP)
            .with_max_timestamp_ms(NO_TIMESTAMP)
    });
    let shown = |part| text(if context.version >= WITH_REQUESTER { part } else { "" });
    response
        .with_token_requester_principal_type(shown(requester.principal_type()))
        .with_token_requester_principal_name(shown(requester.name()))
}

/// Whether an older node may let a member of a denied group use the token. It takes such a login for one without groups.
fn may_escape_a_deny(context: &Context<'_>, owner: &Principal) -> bool {
    let image = context.node.image();
    let may_have_groups = *owner != context.connection.principal || context.connection.groups != Groups::NONE;
    may_have_groups
        && !image.features.denies_unknown_groups()
        && image.applies_group_acls()
        && image.acls.iter().any(Acl::denies_group)
}
