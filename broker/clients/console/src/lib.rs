//! The web console: a Kafka client that serves pages.
//!
//! Every read and every action is a Kafka request with the user's own credentials, so the authorizer and the quotas
//! apply. [`start`] runs the console inside a broker, and [`run`] as the command `milena console`.
//!
//! A request passes `gate`, which applies `policy` and `sessions`. A file in `pages` then calls `kafka` with the user's
//! `pool`, and renders the result with `view` and `form`. Links are relative, so any path prefix works.
//!
//! The console has no access to the broker's internals, and stores no files. Besides Kafka, it connects only to a
//! schema registry, an identity provider and the workers of Kafka Connect.

mod audit;
mod command;
mod connect;
mod decoder;
mod form;
mod gate;
mod kafka;
mod oidc;
mod pages;
mod policy;
mod pool;
mod registry;
mod rights;
mod service;
mod sessions;
mod traffic;
mod unread;
mod view;
mod visit;

use std::{io, rc::Rc, sync::Arc};

use milena_client::{Address, Settings};
use milena_http::{Bound, Limits, Server};
use milena_sasl::oauth::openid::Bearer;
use milena_tls::Tls;

pub use audit::Action;
pub use command::{Arguments, run};
pub use connect::Connect;
pub use oidc::Oidc;
pub use policy::{Keys, Protection};
pub use pool::is_own_client_id;
pub use registry::Schemas;

use gate::Gate;
use policy::{Entry, Policy};

/// The default address of the console.
pub const DEFAULT_LISTENER: &str = "http://127.0.0.1:9480";
/// Maximum size of a form. It fits a URL-encoded record of Kafka's default maximum size.
const FORM_BYTES_MAX: usize = 3 << 20;

/// Tells whether an ACL with a host applies to a user, or to a group in the user's OAuth token.
pub type HasHostAcl = Box<dyn Fn(&str, Option<&Bearer>) -> bool + Send>;

/// The cluster that a console shows.
pub struct Cluster {
    /// The addresses of brokers, all on the same listener.
    pub bootstrap: Vec<Address>,
    /// The client settings for that listener, without credentials. Each login adds the user's credentials.
    pub settings: Settings,
    /// Whether users must log in.
    pub protection: Protection,
    /// A user with such an ACL is refused, because brokers see the console's address and not the browser's.
    pub has_host_acl: HasHostAcl,
    /// Gets the actions that no broker writes to the audit log.
    pub audit: Box<dyn Fn(&Action) + Send>,
    /// The schema registry, if there is one.
    pub schemas: Option<Schemas>,
}

/// A running console. Dropping it stops it.
#[derive(Debug)]
pub struct Console {
    server: Server,
    url: String,
}

impl Console {
    /// Returns the URL that the user opens.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the port that the console listens on.
    pub fn port(&self) -> u16 {
        self.server.address().port()
    }
}

/// Checks the keys without opening a port.
///
/// # Errors
/// Fails if a value is malformed or the console would be unsafe.
pub fn check(keys: &Keys, protection: &Protection) -> Result<(), String> {
    Policy::new(keys, Entry::of(protection, keys.oidc.is_some())?).map(drop)
}

/// Starts a console on its own thread. An `https` listener needs `tls`.
///
/// # Errors
/// Returns [`io::ErrorKind::InvalidInput`] if [`check`] fails, the cluster's settings contain credentials, or an
/// `https` listener has no keystore. Other errors mean that the port cannot be opened.
pub fn start(keys: &Keys, tls: Option<Arc<Tls>>, cluster: Cluster) -> io::Result<Console> {
    if has_credentials(&cluster.settings) {
        return Err(refusal(
            "the console connects to the brokers with the credentials of each logged-in user. The console's own client \
             settings must not have a password or certificate",
        ));
    }
    serve(keys, Entry::of(&cluster.protection, keys.oidc.is_some()).map_err(refusal)?, tls, cluster)
}

fn serve(keys: &Keys, entry: Entry, tls: Option<Arc<Tls>>, cluster: Cluster) -> io::Result<Console> {
    if cluster.schemas.as_ref().is_some_and(|schemas| schemas.inherits_login) && !matches!(entry, Entry::Login(_)) {
        return Err(refusal(
            "basic.auth.credentials.source=SASL_INHERIT sends each user's login to the schema registry, \
            but this console does not ask users to log in",
        ));
    }
    let mut policy = Policy::new(keys, entry).map_err(refusal)?;
    let tls = tls.filter(|tls| policy.listener.secure && tls.settings().has_keystore());
    if policy.listener.secure && tls.is_none() {
        return Err(refusal("console.listener uses https, so it needs a keystore in the ssl.* settings"));
    }

    let bound = Bound::new(&policy.listener.host, policy.listener.port, tls)?;
    if policy::is_loopback(&policy.listener.host) && !bound.address().ip().is_loopback() {
        return Err(refusal("console.listener uses localhost, but that name does not resolve to a loopback address"));
    }
    policy.listener.port = bound.address().port();

    let url = policy.link();
    let server = bound.serve("console", Limits { body_bytes: FORM_BYTES_MAX, ..Limits::default() }, move || {
        let gate = Rc::new(Gate::new(policy, cluster));
        tokio::task::spawn_local(Rc::clone(&gate).tidy());
        move |request| Rc::clone(&gate).respond(request)
    })?;
    Ok(Console { server, url })
}

fn has_credentials(settings: &Settings) -> bool {
    settings.connector.sasl.is_some()
        || settings.connector.tls.as_ref().is_some_and(|tls| tls.settings().has_keystore())
}

fn refusal(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, reason.into())
}
