//! AlterUserScramCredentials (key 51): sets or deletes credentials, all or none for each user (KIP-554).
//!
//! As in Kafka with ZooKeeper, a request may set both mechanisms of a user, or delete both. Kafka 4 refuses that.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};

use super::response::ApiError;
use super::{Context, Decision, Response};
use crate::image::MetadataImage;
use crate::record::{Record, UserScramCredentialRecord};
use crate::scram::{ITERATIONS, ScramCredential, ScramMechanism};

const SALT_BYTES_MAX: usize = 1024;

pub(super) fn decide(context: &Context<'_>, request: &AlterUserScramCredentialsRequest) -> Decision {
    let deletions = request.deletions.iter().map(|deletion| (&deletion.name, delete(context.image, deletion)));
    let upsertions = request.upsertions.iter().map(|upsertion| (&upsertion.name, upsert(upsertion)));
    let mut outcomes = BTreeMap::new();
    for (user, outcome) in deletions.chain(upsertions) {
        let earlier = outcomes.remove(user).unwrap_or(Ok(Vec::new()));
        outcomes.insert(user, earlier.and_then(|earlier| joined(earlier, outcome)));
    }
    let results = outcomes.iter().map(|(user, outcome)| {
        let result = AlterUserScramCredentialsResult::default().with_user((*user).clone());
        match outcome {
            Ok(_) => result.with_error_message(None),
            Err(error) => result.with_error_code(error.code).with_error_message(error.message()),
        }
    });
    let response = AlterUserScramCredentialsResponse::default().with_results(results.collect());
    let records = outcomes.into_values().flatten().flatten().collect();
    Decision { records, response: Response::AlterUserScramCredentials(response) }
}

/// Adds a change to the earlier changes of the same user.
fn joined(mut records: Vec<Record>, next: Result<Record, ApiError>) -> Result<Vec<Record>, ApiError> {
    use Record::{RemoveUserScramCredential as Delete, UserScramCredential as Set};

    let fits = |earlier: &Record| match (earlier, &next) {
        (Set(earlier), Ok(Set(next))) => earlier.mechanism != next.mechanism,
        (Delete { mechanism: earlier, .. }, Ok(Delete { mechanism: next, .. })) => earlier != next,
        (_, next) => next.is_err(),
    };
    if !records.iter().all(fits) {
        let message = "A user credential cannot be altered twice in the same request";
        return Err(ApiError::new(ResponseError::DuplicateResource, message));
    }
    records.push(next?);
    Ok(records)
}

fn delete(image: &MetadataImage, deletion: &ScramCredentialDeletion) -> Result<Record, ApiError> {
    let mechanism = validate(&deletion.name, deletion.mechanism)?;
    if image.scram.get(&deletion.name, mechanism).is_none() {
        let message = "Attempt to delete a user credential that does not exist";
        return Err(ApiError::new(ResponseError::ResourceNotFound, message));
    }
    Ok(Record::RemoveUserScramCredential { name: deletion.name.as_str().into(), mechanism })
}

fn upsert(upsertion: &ScramCredentialUpsertion) -> Result<Record, ApiError> {
    let ScramCredentialUpsertion { name, iterations, salt, salted_password, .. } = upsertion;
    let mechanism = validate(name, upsertion.mechanism)?;
    let refuse = |message: &str| Err(ApiError::new(ResponseError::UnacceptableCredential, message));
    if iterations < ITERATIONS.start() {
        return refuse("Too few iterations");
    }
    if iterations > ITERATIONS.end() {
        return refuse("Too many iterations");
    }
    if salt.len() > SALT_BYTES_MAX {
        return refuse("Salt is too long");
    }
    if salted_password.len() != mechanism.hash_length() {
        return refuse("Invalid salted password length");
    }
    let credential = ScramCredential::new(mechanism, salt, salted_password, *iterations);
    Ok(Record::UserScramCredential(UserScramCredentialRecord { name: name.as_str().into(), mechanism, credential }))
}

fn validate(user: &str, mechanism: i8) -> Result<ScramMechanism, ApiError> {
    if user.is_empty() {
        return Err(ApiError::new(ResponseError::UnacceptableCredential, "Username must not be empty"));
    }
    ScramMechanism::from_id(mechanism)
        .ok_or_else(|| ApiError::new(ResponseError::UnsupportedSaslMechanism, "Unknown SCRAM mechanism"))
}
