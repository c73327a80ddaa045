//! SCRAM credentials of users.

use kafka_protocol::{
    ResponseError,
    messages::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult as Credentials,
};
use milena_client::{
    Client, Error, check,
    scram::{self, Password},
};
use milena_metadata::scram::{ITERATIONS, ScramMechanism};

use super::Changes;
use crate::shell::{End, Shell};

/// Whether a config key names a credential.
pub(super) fn is_mechanism(key: &str) -> bool {
    ScramMechanism::from_name(key).is_some()
}

/// A mechanism with its new password. `None` deletes the credential.
type Change<'a> = (ScramMechanism, Option<Password<'a>>);

/// Checks the changes of a user's credentials, and returns them in the order in which they are to be sent.
pub(super) fn read<'a>(user: &str, changes: &'a Changes) -> Result<Vec<Change<'a>>, End> {
    if user.is_empty() {
        return Err(End::failed(
            "The use of --entity-default or --user-defaults is not allowed with User SCRAM Credentials using \
             --bootstrap-server.",
        ));
    }
    let mut read = Vec::new();
    for (key, value) in changes {
        let Some(mechanism) = ScramMechanism::from_name(key) else {
            return Err(End::failed(
                "Cannot alter both quota and SCRAM credential configs simultaneously for 'users' using \
                 --bootstrap-server.",
            ));
        };
        read.push((mechanism, value.as_deref().map(|value| password(mechanism, value)).transpose()?));
    }
    // Deletions come last, so that the user keeps the old credential if a new one is rejected.
    read.sort_by_key(|(_, password)| password.is_none());
    Ok(read)
}

fn password(mechanism: ScramMechanism, value: &str) -> Result<Password<'_>, End> {
    let (name, minimum) = (mechanism.name(), *ITERATIONS.start());
    let Some((iterations, password)) = iterations_and_password(value) else {
        let form = "[password=...] or [iterations=...,password=...]";
        return Err(End::failed(format!("Invalid credential property {name}: it must be {form}")));
    };
    if iterations < minimum {
        let message = format!("Iterations {iterations} is less than the minimum {minimum} required for {name}");
        return Err(End::failed(message));
    }
    Ok(Password { text: password, iterations })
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

pub(super) async fn alter(client: &mut Client, user: &str, (mechanism, password): Change<'_>) -> Result<(), Error> {
    client
        .operation("alterUserScramCredentials", async |client| scram::alter(client, user, mechanism, password).await)
        .await
}

/// Prints the credentials of one user, or of all.
pub(super) async fn describe(client: &mut Client, user: Option<&str>, shell: &mut Shell) -> Result<(), Error> {
    let response = client.operation("describeUserScramCredentials", async |client| scram::describe(client, user).await);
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
