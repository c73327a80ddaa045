//! The Kafka clients of one user.
//!
//! A pooled client is reused for at most a minute, so a session authenticates again each minute.

mod presence;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fmt::Write,
    net::IpAddr,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream};
use milena_client::{Address, Client, Error, Servers, Settings};
use milena_net::SaslClient;
use milena_sasl::{JvmOptions, Login, Opening};
use tokio::time::timeout;

use crate::rights::Known;
use presence::Presence;
pub(crate) use presence::{Broker, State};

const CLIENT_ID: &str = "milena-console";
const NO_RESPONSE: &str = "The request to the broker timed out.";
const CLIENT_AGE_MAX: Duration = Duration::from_mins(1);
const IDLE_CLIENTS_MAX: usize = 6;
/// Time limit for a read. The cells of a slower broker stay blank.
const READ_TIME: Duration = Duration::from_secs(5);
pub(crate) const CHANGE_TIME: Duration = Duration::from_secs(30);

/// Whether a client id is one that the console sends, with or without the address of a browser.
pub fn is_own_client_id(client_id: &str) -> bool {
    client_id.split('@').next() == Some(CLIENT_ID)
}

pub(crate) struct Pool {
    /// The addresses that the operator has given.
    configured: Vec<Address>,
    /// Those, and the addresses of some running brokers.
    bootstrap: RefCell<Vec<Address>>,
    settings: Settings,
    /// The idle clients, each with its creation time.
    idle: RefCell<Vec<(Instant, Client)>>,
    is_refused: Cell<bool>,
    pub(crate) known: Cell<Known>,
    /// The reads that a broker has denied since the user's last click, by their names.
    denials: RefCell<BTreeMap<String, Error>>,
    presence: Presence,
}

impl Pool {
    pub(crate) fn new(bootstrap: Vec<Address>, mut settings: Settings) -> Self {
        CLIENT_ID.clone_into(&mut settings.client_id);
        let (idle, is_refused, known, denials, presence) = Default::default();
        Self {
            configured: bootstrap.clone(),
            bootstrap: RefCell::new(bootstrap),
            settings,
            idle,
            is_refused,
            known,
            denials,
            presence,
        }
    }

    /// Creates a pool for the same cluster whose clients log in as this user.
    pub(crate) fn of_user(&self, mechanism: &str, user: &str, password: &str) -> Result<Self, Error> {
        let module = if mechanism == "PLAIN" { "plain.PlainLoginModule" } else { "scram.ScramLoginModule" };
        let (user, password) = (jaas_text(user), jaas_text(password));
        let jaas = format!("org.apache.kafka.common.security.{module} required username={user} password={password};");
        let keys = [("sasl.mechanism".to_owned(), mechanism.to_owned()), ("sasl.jaas.config".to_owned(), jaas)];
        let login = Login::of_client(&BTreeMap::from(keys), None, &JvmOptions::default())
            .map_err(|error| Error::local("InvalidConfigurationException", error.to_string()))?;
        Ok(self.with_login(login))
    }

    /// Creates a pool for the same cluster whose clients use this login.
    pub(crate) fn with_login(&self, login: Login) -> Self {
        let mut settings = self.settings.clone();
        settings.connector.sasl =
            Some(SaslClient { login, client_id: CLIENT_ID.to_owned(), opening: Opening::ApiVersions });
        Self { configured: self.configured.clone(), ..Self::new(self.addresses(), settings) }
    }

    /// Creates a pool with the same credentials and separate clients.
    pub(crate) fn twin(&self) -> Self {
        Self {
            configured: self.configured.clone(),
            ..Self::new(self.bootstrap.borrow().clone(), self.settings.clone())
        }
    }

    /// Whether a broker has refused the user's password or token.
    pub(crate) fn is_refused(&self) -> bool {
        self.is_refused.get()
    }

    /// Adds bootstrap addresses, so that the console keeps working when its first broker stops.
    fn learn(&self, brokers: impl Iterator<Item = Address>) {
        let mut bootstrap = self.bootstrap.borrow_mut();
        for address in brokers {
            if bootstrap.len() < 8 && !bootstrap.contains(&address) {
                bootstrap.push(address);
            }
        }
    }

    /// Closes the clients that are too old.
    pub(crate) fn expire(&self, now: Instant) {
        self.idle.borrow_mut().retain(|(made, _)| now.duration_since(*made) < CLIENT_AGE_MAX);
        self.presence.expire(now);
    }

    /// Creates a client that has no connections yet.
    pub(crate) fn client(&self) -> Client {
        Client::new(self.settings.clone(), self.addresses(), Servers::Brokers, |_| ())
    }

    /// Like [`Self::client`], but its client id ends with the address of a browser.
    pub(crate) fn client_for(&self, browser: IpAddr) -> Client {
        let settings =
            Settings { client_id: format!("{CLIENT_ID}@{}", browser.to_canonical()), ..self.settings.clone() };
        Client::new(settings, self.addresses(), Servers::Brokers, |_| ())
    }

    /// Like [`Self::client`], but with the short time limit of a read.
    pub(crate) fn client_with_read_timeout(&self) -> Client {
        let settings = Settings { request_timeout: READ_TIME, operation_timeout: READ_TIME, ..self.settings.clone() };
        Client::new(settings, self.addresses(), Servers::Brokers, |_| ())
    }

    /// Runs requests that change nothing. Retries on a new client if the connection of a reused client fails.
    pub(crate) async fn read<T>(
        &self,
        send_request: impl AsyncFn(&mut Client) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.expire(Instant::now());
        let attempts = async {
            loop {
                let used = self.idle.borrow_mut().pop();
                let is_new = used.is_none();
                let (made, mut client) = used.unwrap_or_else(|| (Instant::now(), self.client()));

                let outcome = Box::pin(send_request(&mut client)).await;
                let is_stale = outcome.as_ref().is_err_and(|error| error.is_retriable && error.code.is_none());
                if is_stale && !is_new {
                    self.idle.borrow_mut().clear();
                    continue;
                }
                if !is_stale && self.idle.borrow().len() < IDLE_CLIENTS_MAX {
                    self.idle.borrow_mut().push((made, client));
                }
                return outcome;
            }
        };
        self.note(timeout(READ_TIME, attempts).await.unwrap_or_else(|_| Err(timed_out(NO_RESPONSE))))
    }

    /// Runs `read`, unless a broker has denied the read of this name since the user's last click. Brokers log each denial.
    pub(crate) async fn unless_denied<T>(
        &self,
        name: &str,
        read: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.check_denial(name)?;
        Box::pin(read).await.inspect_err(|error| self.note_denial(name, error))
    }

    pub(crate) fn check_denial(&self, name: &str) -> Result<(), Error> {
        self.denials.borrow().get(name).cloned().map_or(Ok(()), Err)
    }

    /// Remembers the error of a read if it is a denial.
    pub(crate) fn note_denial(&self, name: &str, error: &Error) {
        if error.class.ends_with("AuthorizationException") {
            self.denials.borrow_mut().insert(name.to_owned(), error.clone());
        }
    }

    pub(crate) fn forget_denials(&self) {
        self.denials.take();
    }

    /// Like [`Self::read`], but queries several brokers concurrently. A dead broker affects only its own result.
    pub(crate) async fn read_each<T>(
        &self,
        brokers: impl IntoIterator<Item = i32>,
        send_request: impl AsyncFn(&mut Client, i32) -> Result<T, Error>,
    ) -> BTreeMap<i32, Result<T, Error>> {
        let send_request = &send_request;
        let one = |broker| async move {
            if self.presence.hangs(broker) {
                return (broker, Err(timed_out(NO_RESPONSE)));
            }
            (broker, self.read(async |client| send_request(client, broker).await).await)
        };
        stream::iter(brokers).map(one).buffer_unordered(IDLE_CLIENTS_MAX).collect().await
    }

    /// Runs requests that change nothing once, on a newly authenticated client.
    pub(crate) async fn once<T>(
        &self,
        send_request: impl AsyncFnOnce(&mut Client) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let outcome = timeout(CHANGE_TIME * 2, Box::pin(send_request(&mut self.client()))).await;
        self.note(outcome.unwrap_or_else(|_| Err(timed_out(NO_RESPONSE))))
    }

    /// Makes a change, on a new client of this pool.
    pub(crate) async fn once_on<T>(
        &self,
        mut client: Client,
        send_request: impl AsyncFnOnce(&mut Client) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let outcome = timeout(CHANGE_TIME * 2, Box::pin(send_request(&mut client))).await;
        self.note(
            outcome
                .unwrap_or_else(|_| Err(timed_out("The broker does not respond. The change may have been applied."))),
        )
    }

    fn note<T>(&self, outcome: Result<T, Error>) -> Result<T, Error> {
        if outcome.as_ref().is_err_and(|error| error.class.ends_with("SaslAuthenticationException")) {
            self.is_refused.set(true);
        }
        outcome
    }
}

/// Whether a request has failed without a response.
pub(crate) fn is_unanswered(error: &Error) -> bool {
    error.code.is_none() && (error.is_retriable || error.class.ends_with("TimeoutException"))
}

fn timed_out(message: &str) -> Error {
    Error::local("TimeoutException", message)
}

/// Quotes a string for JAAS. Escapes every ASCII character, so that none can end the string.
fn jaas_text(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        if character.is_ascii() {
            _ = write!(quoted, "\\{:03o}", character as u32);
        } else {
            quoted.push(character);
        }
    }
    quoted + "\""
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_client_is_kept_for_more_than_a_minute() {
        let (pool, now) = (Pool::new(Vec::new(), Settings::read(&BTreeMap::new()).unwrap()), Instant::now());
        pool.idle.borrow_mut().push((now, pool.client()));
        for (seconds, kept) in [(59, 1), (60, 0)] {
            pool.expire(now + Duration::from_secs(seconds));
            assert_eq!(pool.idle.borrow().len(), kept);
        }
    }
}
