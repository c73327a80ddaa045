//! SCRAM credentials of users (KIP-554). A password stays in this process: the broker gets it salted and hashed.

use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
    alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion},
    describe_user_scram_credentials_request::UserName,
    describe_user_scram_credentials_response::DescribeUserScramCredentialsResult as Credentials,
};
use milena_metadata::scram::ScramMechanism;

use crate::client::{Client, Error, To, check, text};

/// A new password. It has no `Debug`, so that it cannot reach a log.
#[derive(Clone, Copy)]
pub struct Password<'a> {
    pub text: &'a str,
    pub iterations: i32,
}

/// The mechanisms of one user, or of all. Each result has its own error code.
pub async fn describe(client: &mut Client, user: Option<&str>) -> Result<Vec<Credentials>, Error> {
    let users = user.map(|name| vec![UserName::default().with_name(text(name))]);
    let response = client.call(To::Any, |_| DescribeUserScramCredentialsRequest::default().with_users(users)).await?;
    check(response.error_code, response.error_message.as_ref()).map(|()| response.results)
}

/// Sets or deletes a user's password for one mechanism. Kafka 4 accepts only one change of a user in a request.
pub async fn alter(
    client: &mut Client,
    user: &str,
    mechanism: ScramMechanism,
    password: Option<Password<'_>>,
) -> Result<(), Error> {
    let mut request = AlterUserScramCredentialsRequest::default();
    if let Some(Password { text: password, iterations }) = password {
        // The salt is text, as in Kafka, because some clients treat it as a C string.
        let salt = format!("{:032x}", rand::random::<u128>());
        let upsertion = ScramCredentialUpsertion::default()
            .with_name(text(user))
            .with_mechanism(mechanism.id())
            .with_iterations(iterations)
            .with_salted_password(mechanism.salted_password(password.as_bytes(), salt.as_bytes(), iterations).into());
        request.upsertions.push(upsertion.with_salt(salt.into()));
    } else {
        request.deletions.push(ScramCredentialDeletion::default().with_name(text(user)).with_mechanism(mechanism.id()));
    }

    let results = client.call(To::Controller, |_| request).await?.results;
    results.iter().try_for_each(|result| check(result.error_code, result.error_message.as_ref()))
}
