//! AlterUserScramCredentials (key 51): decided by the controller (`milena_metadata::decide::alter_user_scram_credentials`).
//!
//! Version 0 (KIP-554). The request contains salted passwords and must not be logged.

use std::collections::BTreeSet;

use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
use kafka_protocol::protocol::StrBytes;

use super::context::Context;
use super::support::permission::OnCluster;
use super::support::timeouts::ADMIN_TIMEOUT;

pub(super) async fn handle(
    context: &Context<'_>,
    request: AlterUserScramCredentialsRequest,
    alter: OnCluster,
) -> AlterUserScramCredentialsResponse {
    if let Err((code, message)) = alter.require(context) {
        return refused(&request, code, message);
    }
    let decided = context.submit((context.version, request.clone()), ADMIN_TIMEOUT).await;
    decided.unwrap_or_else(|error| refused(&request, error.code(), None))
}

fn refused(
    request: &AlterUserScramCredentialsRequest,
    code: i16,
    message: Option<StrBytes>,
) -> AlterUserScramCredentialsResponse {
    let deleted = request.deletions.iter().map(|deletion| &deletion.name);
    let users: BTreeSet<_> = deleted.chain(request.upsertions.iter().map(|upsertion| &upsertion.name)).collect();
    let result = AlterUserScramCredentialsResult::default().with_error_code(code).with_error_message(message);
    let results = users.into_iter().map(|user| result.clone().with_user(user.clone()));
    AlterUserScramCredentialsResponse::default().with_results(results.collect())
}
