//! The connectors of a Kafka Connect cluster, from the REST API of its workers.
//!
//! A worker returns configs with their passwords. Only this module sees these: the public fields of a [`Connector`] contain no secret.

mod secrets;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use milena_client::{Error, registry::escaped};
use milena_net::rest::{self, Rest};
use milena_sasl::JvmOptions;
use serde_json::Value;

use crate::service::{Service, check_keys, value};
use secrets::{Config, classes_in};

const PREFIX: &str = "connect.";
const LOGIN: &str = "basic.auth.user.info";
const READ_TIME: Duration = Duration::from_secs(5);
const CHANGE_TIME: Duration = Duration::from_secs(30);

/// The workers of one Connect cluster.
#[derive(Clone, Debug)]
pub struct Connect {
    service: Service,
    urls: Vec<String>,
    /// The index in `urls` of the worker that responded last.
    first: Arc<AtomicUsize>,
}

pub(crate) struct Connector {
    pub(crate) name: String,
    pub(crate) is_sink: bool,
    pub(crate) status: Status,
    pub(crate) tasks: BTreeMap<i64, Status>,
    /// The consumer group of a sink.
    pub(crate) group: String,
    /// Each key of the config, and its value unless that may be a secret.
    pub(crate) config: BTreeMap<String, Option<String>>,
    /// The worker's response, with all secrets.
    response: Value,
}

/// The state of a connector or a task. The variants are ordered from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    Failed,
    Unassigned,
    Restarting,
    Unknown,
    Stopped,
    Paused,
    Running,
}

impl State {
    const ALL: [Self; 6] =
        [Self::Failed, Self::Unassigned, Self::Restarting, Self::Stopped, Self::Paused, Self::Running];

    fn parse(text: &str) -> Self {
        Self::ALL.into_iter().find(|state| state.name().eq_ignore_ascii_case(text)).unwrap_or(Self::Unknown)
    }

    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// The status of a connector or a task.
pub(crate) struct Status {
    pub(crate) state: State,
    pub(crate) worker: String,
    pub(crate) error: Option<Exceptions>,
}

/// Why a connector or a task has failed.
pub(crate) struct Exceptions {
    pub(crate) classes: String,
    /// The exceptions with their messages, which may quote records, but no secret of the config. `None` if the secrets
    /// are unknown.
    pub(crate) whole: Option<String>,
}

/// An action on a connector that the console sends to a worker.
#[derive(Clone, Copy)]
pub(crate) enum Order {
    Pause,
    Resume,
    Restart { only_failed: bool },
    RestartTask(i64),
}

impl Connect {
    /// Reads the keys `connect.*`. Returns `None` if they name no worker.
    ///
    /// # Errors
    /// Fails if a key is unknown or a value cannot be used.
    pub fn read(properties: &BTreeMap<String, String>, jvm: &JvmOptions) -> Result<Option<Self>, String> {
        let Some(list) = value(properties, "connect.url") else { return Ok(None) };
        check_keys(properties, PREFIX, &["url", LOGIN])?;
        let urls: Vec<String> = list.split(',').map(|url| url.trim().trim_end_matches('/').to_owned()).collect();
        let has_scheme = |url: &String| url.starts_with("http://") || url.starts_with("https://");
        if !urls.iter().all(|url| has_scheme(url) && rest::host(url).is_some() && !url.contains(['@', '?', '#'])) {
            return Err(format!("{PREFIX}url must have the form http[s]://HOST[:PORT][/PATH],…"));
        }

        let service = Service::new(Rest::configured(&urls, (properties, PREFIX), jvm, "application/json")?);
        let service = match value(properties, &format!("{PREFIX}{LOGIN}")) {
            Some(login) if login.contains(':') => service.with_login(login),
            Some(_) => return Err(format!("{PREFIX}{LOGIN} must have the form USER:PASSWORD")),
            None => service,
        };
        Ok(Some(Self { service, urls, first: Arc::default() }))
    }

    /// Returns all connectors, sorted by their state and their name. They show only the values that cannot be secrets.
    pub(crate) async fn connectors(&self) -> Result<Vec<Connector>, Error> {
        let response = self.send("GET", "/connectors?expand=status&expand=info", READ_TIME).await?;
        let all = response
            .as_object()
            .ok_or_else(|| failure("The response does not come from Kafka Connect 2.3 or later."))?;
        let mut connectors: Vec<_> = all.iter().map(|(name, response)| Connector::read(name, response, None)).collect();
        connectors.sort_by_cached_key(|it| (it.state(), it.name.clone()));
        Ok(connectors)
    }

    /// Returns the id of the Kafka cluster that the workers use.
    pub(crate) async fn cluster_id(&self) -> Result<String, Error> {
        Ok(self.send("GET", "/", READ_TIME).await?["kafka_cluster_id"].as_str().unwrap_or_default().to_owned())
    }

    /// Returns the connector with only its secrets hidden, or the reason why these are unknown.
    pub(crate) async fn reveal(&self, Connector { name, response, .. }: &Connector) -> Result<Connector, &'static str> {
        const NO_TYPES: &str = "The Kafka Connect worker does not report which config keys are passwords.";
        let config = Config::new(&response["info"]["config"], None);
        if config.names_provider() {
            return Err(
                "The connector uses a config provider, so the console cannot tell which parts of the connector's \
                 config and error messages are secret.",
            );
        }

        let mut passwords = BTreeSet::new();
        for (prefix, class) in config.plugins().ok_or(NO_TYPES)? {
            let keys = self.send("GET", &format!("/connector-plugins/{}/config", escaped(class)), READ_TIME).await;
            for key in keys.ok().as_ref().and_then(Value::as_array).ok_or(NO_TYPES)? {
                let (name, kind) = key["name"].as_str().zip(key["type"].as_str()).ok_or(NO_TYPES)?;
                passwords.extend((kind == "PASSWORD").then(|| format!("{prefix}{name}")));
            }
        }
        Ok(Connector::read(name, response, Some(&passwords)))
    }

    pub(crate) async fn order(&self, name: &str, order: Order) -> Result<(), Error> {
        let (method, end) = match order {
            Order::Pause => ("PUT", "pause".to_owned()),
            Order::Resume => ("PUT", "resume".to_owned()),
            Order::Restart { only_failed } => ("POST", format!("restart?includeTasks=true&onlyFailed={only_failed}")),
            Order::RestartTask(task) => ("POST", format!("tasks/{task}/restart")),
        };
        self.send(method, &format!("/connectors/{}/{end}", escaped(name)), CHANGE_TIME).await.map(drop)
    }

    /// Tries the workers in turn, beginning with the one that responded last. Errors omit the worker's own message,
    /// because it may quote a config.
    async fn send(&self, method: &'static str, path: &str, time: Duration) -> Result<Value, Error> {
        let (mut reasons, first) = (Vec::new(), self.first.load(Ordering::Relaxed));
        for index in (first..self.urls.len()).chain(0..first) {
            let (url, body) = (&self.urls[index], (method != "GET").then(String::new));
            match self.service.send(method, &format!("{url}{path}"), body, time).await {
                Ok((200..300, response)) => {
                    self.first.store(index, Ordering::Relaxed);
                    return Ok(response);
                }
                Ok((401 | 403, _)) => {
                    return Err(failure("The worker rejects the credentials in connect.basic.auth.user.info."));
                }
                Ok((409, _)) => return Err(failure("The workers are rebalancing. Try again in a moment.")),
                Ok((status, _)) => reasons.push(format!("{url} returned HTTP status {status}.")),
                Err(reason) => reasons.push(format!("No response from {url}: {reason}.")),
            }
        }
        Err(failure(&reasons.join("\n")))
    }
}

impl Connector {
    /// The worst state of the connector and its tasks. Connect calls a connector running even if all its tasks have failed.
    pub(crate) fn state(&self) -> State {
        self.tasks.values().map(|task| task.state).fold(self.status.state, State::min)
    }

    /// For `passwords`, see [`Config::new`].
    fn read(name: &str, response: &Value, passwords: Option<&BTreeSet<String>>) -> Self {
        let (config, status) = (Config::new(&response["info"]["config"], passwords), &response["status"]);
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let read = |status: &Value| Status {
            state: State::parse(&text(&status["state"])),
            worker: text(&status["worker_id"]),
            error: status["trace"]
                .as_str()
                .map(|trace| Exceptions { classes: classes_in(trace), whole: config.exceptions_in(trace) }),
        };
        let tasks = status["tasks"].as_array().into_iter().flatten();
        let (config_values, own_group) = (config.shown(), "consumer.override.group.id");
        Self {
            name: name.to_owned(),
            is_sink: status["type"] == "sink",
            status: read(&status["connector"]),
            tasks: tasks.filter_map(|task| Some((task["id"].as_i64()?, read(task)))).collect(),
            group: config_values.get(own_group).cloned().flatten().unwrap_or_else(|| format!("connect-{name}")),
            config: config_values,
            response: response.clone(),
        }
    }
}

fn failure(message: &str) -> Error {
    Error::local("WorkerException", message)
}
