//! The data that a page gets about a request that has passed the gate.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    rc::Rc,
};

use milena_client::{Client, Error, registry::Registry};
use milena_http::{Request, Response};
use tokio::task::AbortHandle;

use crate::{
    audit::{Audit, Auditing},
    connect::{Connect, State},
    decoder::{Budget, Decoder},
    oidc::Grant,
    pool::{self, Pool},
    rights::Rights,
    sessions::LOGGER,
    traffic::Traffic,
    unread::Timestamps,
    view::text::Text,
};

const FIELDS_MAX: usize = 64;

/// A user's Kafka clients, and the state that the console keeps for that user only.
pub(crate) struct Account {
    pub(crate) pool: Pool,
    pub(crate) registry: Option<Registry>,
    /// The tokens of a user who has signed in at the identity provider.
    pub(crate) grant: Option<Rc<Grant>>,
    /// The result of the overview's last checks.
    pub(crate) report: RefCell<Option<Rc<Health>>>,
    /// Whether these checks are running.
    pub(crate) is_examined: Cell<bool>,
    /// The traffic samples that the user has seen.
    pub(crate) traffic: RefCell<Traffic>,
    /// The lag history of each group that the user has viewed, as pairs of time and lag.
    pub(crate) lags: RefCell<BTreeMap<String, VecDeque<(i64, f64)>>>,
    /// The timestamps of the unread records that the list of groups has shown.
    pub(crate) timestamps: RefCell<Timestamps>,
    /// The last rebalance plan that was shown to the user, with the share of each disk that it leaves free.
    pub(crate) plan: RefCell<Option<(u8, Rc<milena_rebalance::Plan>)>>,
    /// How the last rebalance or decommission of this user has ended: its notes, or the reason why it failed.
    pub(crate) last_job: RefCell<Option<Result<String, String>>>,
}

/// The results of the overview's health checks. `report.skipped` lists the checks that could not run.
pub(crate) struct Health {
    pub(crate) began_ms: i64,
    pub(crate) ended_ms: i64,
    /// The brokers that were absent when the checks began.
    pub(crate) absent: BTreeMap<i32, pool::State>,
    pub(crate) report: milena_doctor::Report,
    /// The names of the connectors that have failed or lack a worker.
    pub(crate) connectors: Vec<(String, State)>,
    /// The servers that cannot be read, with the reason.
    pub(crate) silent: Vec<(&'static str, String)>,
}

/// The rebalance or decommission that this console runs. All users share it.
#[derive(Default)]
pub(crate) struct Job {
    pub(crate) task: RefCell<Option<AbortHandle>>,
    /// The number of finished moves, and the total number.
    pub(crate) moves: Cell<(usize, usize)>,
}

impl Job {
    pub(crate) fn is_running(&self) -> bool {
        self.task.borrow().as_ref().is_some_and(|task| !task.is_finished())
    }
}

impl Account {
    pub(crate) fn new(pool: Pool, registry: Option<Registry>) -> Self {
        Self {
            pool,
            registry,
            grant: None,
            report: RefCell::default(),
            is_examined: Cell::default(),
            traffic: RefCell::default(),
            lags: RefCell::default(),
            timestamps: RefCell::default(),
            plan: RefCell::default(),
            last_job: RefCell::default(),
        }
    }
}

/// The fields of a form, followed by the query parameters.
pub(crate) struct Fields(Vec<(String, String)>);

impl Fields {
    pub(crate) fn of(request: &Request) -> Self {
        let parse = |bytes| form_urlencoded::parse(bytes).into_owned().take(FIELDS_MAX);
        Self(parse(&request.body).chain(parse(request.query.as_bytes())).collect())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(candidate, _)| candidate == name).map(|(_, value)| value.as_str())
    }

    /// Returns the value of a field, or an empty string if it is missing.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.get(name).unwrap_or_default()
    }
}

pub(crate) struct Visit<'a> {
    pub(crate) request: &'a Request,
    /// The path without the prefix and the first slash.
    pub(crate) route: &'a str,
    pub(crate) fields: Fields,
    /// The user's name. `None` if the console has no login.
    pub(crate) user: Option<&'a str>,
    pub(crate) account: Rc<Account>,
    pub(crate) job: &'a Rc<Job>,
    pub(crate) may_change: bool,
    /// The connection options for the shell commands that pages show.
    pub(crate) servers: &'a str,
    /// Whether the operator lets users change schemas.
    pub(crate) may_change_schemas: bool,
    pub(crate) connect: Option<&'a Connect>,
    pub(crate) rights: Rights,
    pub(crate) audit: Audit<'a>,
}

impl Visit<'_> {
    pub(crate) fn pool(&self) -> &Pool {
        &self.account.pool
    }

    pub(crate) fn text(&self, name: &str) -> &str {
        self.fields.text(name)
    }

    /// Creates the decoder for the records of a topic on this page.
    pub(crate) fn decoder(&self, topic: &str) -> Decoder {
        Decoder::new(self.account.registry.clone(), topic, Budget::PAGE)
    }

    pub(crate) fn is_post(&self) -> bool {
        self.request.method == "POST"
    }

    /// Returns whether the page must include its slow cells. The script requests them after the page has loaded.
    pub(crate) fn wants_all(&self) -> bool {
        self.is_refresh() || self.fields.get("all").is_some()
    }

    /// Returns whether the script of an open page has sent the request.
    pub(crate) fn is_refresh(&self) -> bool {
        self.request.header("x-refresh").is_some()
    }

    /// Returns the link to this page with changed parameters. An empty value removes its parameter.
    pub(crate) fn link_with(&self, changes: &[(&str, &str)]) -> String {
        let is_kept = |name: &str| name != "done" && changes.iter().all(|(changed, _)| *changed != name);
        let query: Vec<_> = form_urlencoded::parse(self.request.query.as_bytes()).take(FIELDS_MAX).collect();
        let kept = query.iter().map(|(name, value)| (&**name, &**value)).filter(|(name, _)| is_kept(name));
        let pairs: Vec<_> = kept.chain(changes.iter().copied().filter(|(_, value)| !value.is_empty())).collect();
        link(self.route, &pairs)
    }

    /// Logs an action before it begins, because the browser may leave before it ends. `action` must not contain a
    /// secret or a record.
    pub(crate) fn announce(&self, action: &str) {
        tracing::info!(target: LOGGER, "{} asks to {}", self.who(), Text(action));
        self.audit.action.borrow_mut().is_sent = true;
        self.account.report.take();
    }

    /// Creates the client for a change. Brokers see only the console's address, so the client id has the browser's.
    pub(crate) fn client_for_change(&self) -> Client {
        match self.audit.auditing {
            Auditing::ByBroker => self.pool().client_for(self.request.peer.ip()),
            Auditing::ByConsole(..) | Auditing::None => self.pool().client(),
        }
    }

    /// Logs a change, and makes it with the user's credentials.
    pub(crate) async fn change<T>(
        &self,
        action: &str,
        send_request: impl AsyncFnOnce(&mut Client) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.announce(action);
        let outcome = self.pool().once_on(self.client_for_change(), send_request).await;
        if let Err(error) = &outcome {
            tracing::info!(target: LOGGER, "{} failed to {}: {}", self.who(), Text(action), error.class);
        }
        outcome
    }

    fn who(&self) -> String {
        format!("User {} at {}", Text(self.user.unwrap_or("ANONYMOUS")), self.request.peer.ip())
    }
}

/// Builds a relative link.
pub(crate) fn link(route: &str, parameters: &[(&str, &str)]) -> String {
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish();
    format!("./{route}{}{query}", if query.is_empty() { "" } else { "?" })
}

pub(crate) fn redirect(location: &str) -> Response {
    Response::text(303, "").with_header("location", location)
}

/// Creates the error for a resource that does not exist.
pub(crate) fn missing(message: impl Into<String>) -> Error {
    Error::local("ResourceNotFoundException", message)
}
