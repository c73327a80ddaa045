//! The schema registry of a console, and the subjects that a user may see in it.
//!
//! The console uses one configured login for all users, or the password or the token of each user.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use milena_client::{
    Error, ResponseError,
    registry::{Registry, RegistryError, topic_of},
};
use milena_sasl::{JvmOptions, oauth::openid::Bearer};
use milena_schema::Json;
use tokio::time::timeout;

use crate::{
    service::value,
    visit::{Visit, missing},
};

const CREDENTIALS_SOURCE: &str = "basic.auth.credentials.source";
const ALLOW_CHANGES: &str = "schema.registry.allow.changes";
/// Time limit for a request that a page cannot be shown without.
pub(crate) const READ_TIME: Duration = Duration::from_secs(5);
const TOPICS_PER_REQUEST: usize = 1000;
/// A longer subject is not shown.
const SUBJECT_BYTES_MAX: usize = 1000;

/// The registry in which a console finds schemas.
#[derive(Debug, Clone)]
pub struct Schemas {
    registry: Registry,
    /// Whether the registry gets the password or the token of each user.
    pub(crate) inherits_login: bool,
    /// Whether users may register and delete schemas. A login for all users may have more rights than each of them.
    pub(crate) allows_changes: bool,
}

impl Schemas {
    /// Reads the keys of Confluent's clients. With `basic.auth.credentials.source=SASL_INHERIT`, the registry gets the
    /// password of each user. Returns `None` if the keys name no registry.
    ///
    /// # Errors
    /// Fails if a value cannot be used, or the users' passwords would not be encrypted.
    pub fn read(mut properties: BTreeMap<String, String>, jvm: &JvmOptions) -> Result<Option<Self>, String> {
        let inherits_login = properties.get(CREDENTIALS_SOURCE).is_some_and(|source| source.trim() == "SASL_INHERIT");
        properties.retain(|key, _| !inherits_login || key != CREDENTIALS_SOURCE);
        let registry = Registry::under(&properties, jvm).map_err(|error| error.message)?;
        if inherits_login && registry.as_ref().is_some_and(|registry| !registry.is_private()) {
            return Err("passwords would cross the network unencrypted: basic.auth.credentials.source=SASL_INHERIT \
                        needs https or a loopback address in schema.registry.url"
                .to_owned());
        }
        let allows_changes =
            value(&properties, ALLOW_CHANGES).map_or(Ok(inherits_login), |it| it.to_lowercase().parse());
        let allows_changes = allows_changes.map_err(|_| format!("{ALLOW_CHANGES} must be true or false"))?;
        Ok(registry.map(|registry| Self { registry, inherits_login, allows_changes }))
    }

    /// Returns the client for a user with this name and password, or for a console without a login.
    pub(crate) fn client(&self, login: Option<(&str, &str)>) -> Registry {
        match login.filter(|_| self.inherits_login) {
            Some((user, password)) => self.registry.of_user(user, password),
            None => self.registry.clone(),
        }
    }

    /// Returns the client for a user with a token.
    pub(crate) fn client_with(&self, token: &Bearer) -> Registry {
        if self.inherits_login { self.registry.of_bearer(token.clone()) } else { self.registry.clone() }
    }
}

/// Returns the user's client of the registry.
pub(crate) fn of<'a>(visit: &'a Visit<'_>) -> Result<&'a Registry, Error> {
    visit.account.registry.as_ref().ok_or_else(|| missing("The console has no schema registry."))
}

/// Sends a GET.
pub(crate) async fn get(visit: &Visit<'_>, path: &str) -> Result<Json, Error> {
    get_within(visit, path, READ_TIME).await
}

pub(crate) async fn get_within(visit: &Visit<'_>, path: &str, time: Duration) -> Result<Json, Error> {
    call(visit, "GET", path, None, time).await
}

pub(crate) async fn call(
    visit: &Visit<'_>,
    method: &str,
    path: &str,
    body: Option<&Json>,
    time: Duration,
) -> Result<Json, Error> {
    match timeout(time, of(visit)?.call(method, path, body)).await {
        Ok(response) => response.map_err(|error| failure(&error)),
        Err(_) => Err(Error::local("SchemaRegistryException", "The registry did not respond in time.")),
    }
}

/// The class of the error for a path that the registry does not serve.
pub(crate) const NO_SUCH_PATH: &str = "PathNotFoundException";

pub(crate) fn failure(error: &RegistryError) -> Error {
    let class = match error.status {
        Some(404 | 405) => NO_SUCH_PATH,
        Some(422) => "ResourceNotFoundException",
        Some(409) => "InvalidRequestException",
        Some(401 | 403) => "AuthorizationException",
        _ => "SchemaRegistryException",
    };
    Error::local(class, format!("Schema registry: {error}"))
}

/// Keeps the subjects whose topic the user may describe. The topic need not exist.
pub(crate) async fn visible<'a>(visit: &Visit<'_>, mut subjects: Vec<&'a str>) -> Result<Vec<&'a str>, Error> {
    subjects.retain(|subject| subject.len() <= SUBJECT_BYTES_MAX);
    let topics: BTreeSet<&str> = subjects.iter().copied().map(topic_of).collect();
    let topics: Vec<&str> = topics.into_iter().collect();

    // A broker checks the permission before the name.
    let allowing = [
        ResponseError::UnknownTopicOrPartition,
        ResponseError::LeaderNotAvailable,
        ResponseError::InvalidTopicException,
    ];
    let mut allowed: BTreeSet<String> = BTreeSet::new();
    for names in topics.chunks(TOPICS_PER_REQUEST) {
        let response = visit.pool().read(async |client| client.metadata(Some(names)).await).await?;
        let is_allowed = |code| ResponseError::try_from_code(code).is_none_or(|error| allowing.contains(&error));
        let rows = response.topics.iter().filter(|topic| is_allowed(topic.error_code));
        allowed.extend(rows.filter_map(|topic| Some(topic.name.as_ref()?.to_string())));
    }
    subjects.retain(|subject| allowed.contains(topic_of(subject)));
    Ok(subjects)
}

/// Fails unless the user may see the subject.
pub(crate) async fn check_visible(visit: &Visit<'_>, subject: &str) -> Result<(), Error> {
    of(visit)?;
    if subject.is_empty() {
        return Err(missing("The link does not specify a subject."));
    }
    if visible(visit, vec![subject]).await?.is_empty() {
        return Err(Error::local("AuthorizationException", "You need Describe on the topic of this subject."));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_passwords_of_users_need_an_encrypted_or_a_local_registry() {
        let read = |url: &str, source: &str| {
            let keys = [("schema.registry.url", url), (CREDENTIALS_SOURCE, source)];
            Schemas::read(keys.map(|(key, value)| (key.to_owned(), value.to_owned())).into(), &JvmOptions::default())
        };
        assert!(read("http://127.0.0.1:1", "SASL_INHERIT").unwrap().unwrap().inherits_login);
        assert!(read("http://127.0.0.1:1,http://a.test", "SASL_INHERIT").is_err());
        assert!(!read("http://a.test", "USER_INFO").unwrap().unwrap().inherits_login);
    }
}
