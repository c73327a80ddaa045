//! SCRAM credentials of users. The password stays in this process: the broker gets it salted and hashed.

use kafka_protocol::{
    ResponseError,
    messages::{
        AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
        alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion},
        describe_user_scram_credentials_request::UserName,
        describe_user_scram_credentials_response::DescribeUserScramCredentialsResult as Credentials,
    },
};
use milena_client::{Client, Error, To, check, text};
use milena_metadata::scram::{ITERATIONS, ScramMechanism};

use super::Changes;
use crate::shell::{End, Shell};

/// Whether a config key names a credential.
pub(super) fn is_mechanism(key: &str) -> bool {
    ScramMechanism::from_name(key).is_some()
}

/// The requests for these changes of a user's credentials. Kafka 4 accepts only one change of a user in each.
pub(super) fn requests(user: &str, changes: &Changes) -> Result<Vec<AlterUserScramCredentialsRequest>, End> {
    if user.is_empty() {
        return Err(End::failed(
            "The use of --entity-default or --user-defaults is not allowed with User SCRAM Credentials using \
             --bootstrap-server.",
        ));
    }
    let mut requests = Vec::new();
    for (key, value) in changes {
        let Some(mechanism) = ScramMechanism::from_name(key) else {
            return Err(End::failed(
                "Cannot alter both quota and SCRAM credential configs simultaneously for 'users' using \
                 --bootstrap-server.",
            ));
        };
        let mut request = AlterUserScramCredentialsRequest::default();
        if let Some(value) = value {
            request.upsertions.push(upsertion(mechanism, value)?.with_name(text(user)));
        } else {
            let deletion = ScramCredentialDeletion::default().with_mechanism(mechanism.id());
            request.deletions.push(deletion.with_name(text(user)));
        }
        requests.push(request);
    }
    // Deletions come last, so that the user keeps the old credential if a new one is rejected.
    requests.sort_by_key(|request| request.upsertions.is_empty());
    Ok(requests)
}

fn upsertion(mechanism: ScramMechanism, value: &str) -> Result<ScramCredentialUpsertion, End> {
    let (name, minimum) = (mechanism.name(), *ITERATIONS.start());
    let Some((iterations, password)) = iterations_and_password(value) else {
        let form = "[password=...] or [iterations=...,password=...]";
        return Err(End::failed(format!("Invalid credential property {name}: it must be {form}")));
    };
    if iterations < minimum {
        let message = format!("Iterations {iterations} is less than the minimum {minimum} required for {name}");
        return Err(End::failed(message));
    }
    // The salt is text, as in Kafka, because some clients treat it as a C string.
    let salt = format!("{:032x}", rand::random::<u128>());
    Ok(ScramCredentialUpsertion::default()
        .with_mechanism(mechanism.id())
        .with_iterations(iterations)
        .with_salted_password(mechanism.salted_password(password.as_bytes(), salt.as_bytes(), iterations).into())
        .with_salt(salt.into()))
}

/// Reads `iterations=8192,password=secret`. The password is the whole rest, commas included.
fn iterations_and_password(value: &str) -> Option<(i32, &str)> {
    let (iterations, rest) = match value.strip_prefix("iterations=") {
        Some(rest) => rest.split_once(',')?,
        None => ("-1", value),
    };
    let iterations = if iterations == "-1" { *ITERATIONS.start() } else { iterations.parse().ok()? };
    Some((iterations, rest.strip_prefix("password=")?))
}

pub(super) async fn alter(client: &mut Client, request: AlterUserScramCredentialsRequest) -> Result<(), Error> {
    let response = client.operation("alterUserScramCredentials", async |client| {
        let results = client.call(To::Controller, |_| request.clone()).await?.results;
        results.iter().try_for_each(|result| check(result.error_code, result.error_message.as_ref()))
    });
    response.await
}

/// Prints the credentials of one user, or of all.
pub(super) async fn describe(client: &mut Client, user: Option<&str>, shell: &mut Shell) -> Result<(), Error> {
    let users = user.iter().map(|name| UserName::default().with_name(text(name)));
    let request = DescribeUserScramCredentialsRequest::default().with_users(Some(users.collect()));
    let response = client.operation("describeUserScramCredentials", async |client| {
        let response = client.call(To::Any, |_| request.clone()).await?;
        check(response.error_code, response.error_message.as_ref()).map(|()| response.results)
    });
    for result in response.await?.iter().filter(|result| result.error_code != ResponseError::ResourceNotFound.code()) {
        check(result.error_code, result.error_message.as_ref())?;
        shell.say(line(result));
    }
    Ok(())
}

fn line(result: &Credentials) -> String {
    let credentials = result.credential_infos.iter().map(|info| {
        let name = ScramMechanism::from_id(info.mechanism).map_or("UNKNOWN", ScramMechanism::name);
        format!("{name}=iterations={}", info.iterations)
    });
    let credentials = credentials.collect::<Vec<_>>().join(", ");
    format!("SCRAM credential configs for user-principal '{}' are {credentials}", result.user)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_is_the_rest_of_the_value() {
        assert_eq!(iterations_and_password("password=a,iterations=5"), Some((4096, "a,iterations=5")));
        assert_eq!(iterations_and_password("iterations=8192,password=a=b"), Some((8192, "a=b")));
        assert_eq!(iterations_and_password("iterations=many,password=a"), None);
        assert_eq!(iterations_and_password("secret"), None);
    }
}
