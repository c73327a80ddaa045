//! DescribeUserScramCredentials (key 50): the mechanisms and iteration counts of users, never their salts or keys.
//!
//! Version 0 (KIP-554). A request without users asks for all. Source: `ScramImage.describe`.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult as UserResult,
};
use kafka_protocol::messages::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};
use milena_metadata::image::ScramImage;
use milena_metadata::scram::ScramMechanism;

use super::context::Context;
use super::support::permission::OnCluster;
use super::support::wire::text;

const TWICE: &str = "Cannot describe SCRAM credentials for the same user twice in a single request";
const UNKNOWN: &str = "Attempt to describe a user credential that does not exist";

pub(super) fn handle(
    context: &Context<'_>,
    request: DescribeUserScramCredentialsRequest,
    describe: OnCluster,
) -> DescribeUserScramCredentialsResponse {
    let (users, response) = (request.users.unwrap_or_default(), DescribeUserScramCredentialsResponse::default());
    if let Err(error) = describe.check(context) {
        let result = UserResult::default().with_error_code(error.code()).with_error_message(None);
        return response.with_error_code(error.code()).with_error_message(None).with_results(vec![result; users.len()]);
    }
    let image = context.node.image();
    let mut mentions = BTreeMap::new();
    for user in &users {
        *mentions.entry(user.name.as_str()).or_insert(0) += 1;
    }
    if users.is_empty() {
        mentions.extend(image.scram.users().map(|user| (user, 1)));
    }
    let results = mentions.into_iter().map(|(user, mentions)| match mentions {
        1 => describe_user(&image.scram, user),
        _ => refusal(user, ResponseError::DuplicateResource, TWICE),
    });
    response.with_results(results.collect())
}

fn describe_user(scram: &ScramImage, user: &str) -> UserResult {
    let info = |mechanism: ScramMechanism| {
        let iterations = scram.get(user, mechanism)?.iterations;
        Some(CredentialInfo::default().with_mechanism(mechanism.id()).with_iterations(iterations))
    };
    let infos: Vec<_> = ScramMechanism::ALL.into_iter().filter_map(info).collect();
    if infos.is_empty() {
        return refusal(user, ResponseError::ResourceNotFound, UNKNOWN);
    }
    UserResult::default().with_user(text(user)).with_credential_infos(infos)
}

fn refusal(user: &str, error: ResponseError, reason: &str) -> UserResult {
    let message = text(&format!("{reason}: {user}"));
    UserResult::default().with_user(text(user)).with_error_code(error.code()).with_error_message(Some(message))
}
