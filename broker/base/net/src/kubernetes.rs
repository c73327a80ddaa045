//! A blocking client of the Kubernetes API, for a program that runs in a pod.
//!
//! The token goes only to the address that the pod's variables name, and only if the service account's `ca.crt` has signed
//! that server's certificate. No redirect is followed and no proxy is used.
//!
//! Absent: kubeconfig files, watches and retries.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fmt, fs};

use milena_tls::{Configs, Settings};
use serde_json::Value;
use ureq::http::{Response, StatusCode};
use ureq::{Agent, Body, RequestBuilder};

use crate::https;

/// Where the kubelet mounts `token`, `ca.crt` and `namespace`.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The variable that names another directory with these files.
const SERVICE_ACCOUNT_VARIABLE: &str = "MILENA_SERVICE_ACCOUNT_DIR";

/// A Secret has at most 1 MiB. This is enough for a list of several hundred pods.
const RESPONSE_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Maximum characters of the server's text in an error.
const MESSAGE_CHARS_MAX: usize = 1000;
/// Timeout of a whole request, from the DNS lookup to the end of the response.
const TIMEOUT: Duration = Duration::from_secs(20);
const JSON: &str = "application/json";

/// The API server of this pod's cluster. A `path` begins with `/`, and may have a query.
#[derive(Debug, Clone)]
pub struct Api {
    agent: Agent,
    origin: String,
    token_file: PathBuf,
    namespace: String,
}

/// Why a request failed. It contains neither the token nor a part of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// The HTTP status; `None` without a response.
    pub status: Option<u16>,
    /// The server's message, or why there is no usable response.
    pub message: String,
}

impl Api {
    /// Reads the pod's variables and its service account. Sends no request.
    ///
    /// # Errors
    /// A variable is not set, or a file of the service account cannot be used.
    pub fn in_pod() -> Result<Self, String> {
        let variable = |name: &str| {
            let value = env::var(name).ok().filter(|value| !value.is_empty());
            value.ok_or_else(|| format!("{name} is not set, so this is not a Kubernetes pod"))
        };
        let origin = origin(&variable("KUBERNETES_SERVICE_HOST")?, &variable("KUBERNETES_SERVICE_PORT")?)?;
        let account = PathBuf::from(variable(SERVICE_ACCOUNT_VARIABLE).as_deref().unwrap_or(SERVICE_ACCOUNT));

        let authority = account.join("ca.crt");
        let keys = BTreeMap::from([
            ("ssl.truststore.type".to_owned(), "PEM".to_owned()),
            ("ssl.truststore.certificates".to_owned(), read(&authority)?),
        ]);
        let configs = Settings::read(&keys).and_then(|settings| Configs::load(&settings));
        let configs = configs.map_err(|error| format!("cannot use {}: {error}", authority.display()))?;

        // Requests are rare. Without idle connections, none fails on a connection that the server has closed.
        let config = Agent::config_builder().timeout_global(Some(TIMEOUT)).max_idle_connections(0);
        let config = config.max_redirects(0).proxy(None).http_status_as_error(false).build();
        Ok(Self {
            agent: https::agent(config, Some(configs)),
            origin,
            token_file: account.join("token"),
            namespace: read(&account.join("namespace"))?,
        })
    }

    /// The namespace of this pod.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Reads an object or a list.
    pub fn get(&self, path: &str) -> Result<Value, Error> {
        self.read_response(self.authorized(self.agent.get(self.url(path)))?.call())
    }

    /// Creates an object.
    pub fn post(&self, path: &str, body: &Value) -> Result<Value, Error> {
        self.read_response(self.authorized(self.agent.post(self.url(path)))?.content_type(JSON).send(body.to_string()))
    }

    /// Deletes an object, with these `DeleteOptions`.
    pub fn delete(&self, path: &str, options: &Value) -> Result<Value, Error> {
        let request = self.authorized(self.agent.delete(self.url(path)))?.force_send_body();
        self.read_response(request.content_type(JSON).send(options.to_string()))
    }

    /// Always puts a slash after the port, so that no path can name another host.
    fn url(&self, path: &str) -> String {
        format!("{}/{}", self.origin, path.trim_start_matches('/'))
    }

    /// Reads the token for each request, because the kubelet replaces it before it expires.
    fn authorized<B>(&self, request: RequestBuilder<B>) -> Result<RequestBuilder<B>, Error> {
        let token = read(&self.token_file).map_err(|message| Error { status: None, message })?;
        Ok(request.header("Authorization", format!("Bearer {token}")).header("Accept", JSON))
    }

    fn read_response(&self, response: Result<Response<Body>, ureq::Error>) -> Result<Value, Error> {
        let failed = |error: ureq::Error| Error {
            status: None,
            message: format!("no response from the Kubernetes API at {}: {error}", self.origin),
        };
        let mut response = response.map_err(failed)?;
        let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec();
        if !response.status().is_success() {
            return Err(Error::from_response(response.status(), &body.unwrap_or_default()));
        }
        serde_json::from_slice(&body.map_err(failed)?).map_err(|_| Error {
            status: Some(response.status().as_u16()),
            message: "the response is not JSON".to_owned(),
        })
    }
}

impl Error {
    /// Takes the message of the `Status` object in `body`, as one line.
    fn from_response(status: StatusCode, body: &[u8]) -> Self {
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        let message = body["message"].as_str().or(status.canonical_reason()).unwrap_or_default();
        let message = message.chars().take(MESSAGE_CHARS_MAX).map(|char| if char.is_control() { ' ' } else { char });
        Self { status: Some(status.as_u16()), message: message.collect() }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.status {
            Some(status) => write!(formatter, "the Kubernetes API returned {status}: {}", self.message),
            None => formatter.write_str(&self.message),
        }
    }
}

impl std::error::Error for Error {}

/// Kubernetes gives an IPv6 address without brackets.
fn origin(host: &str, port: &str) -> Result<String, String> {
    let port: u16 = port.parse().map_err(|_| format!("KUBERNETES_SERVICE_PORT={port} is not a port"))?;
    match host.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        Ok(address) => Ok(format!("https://[{address}]:{port}")),
        Err(_) if milena_jvm::percent::encode(host) == host => Ok(format!("https://{host}:{port}")),
        Err(_) => Err(format!("KUBERNETES_SERVICE_HOST={host} is not a host name or IP address")),
    }
}

fn read(file: &Path) -> Result<String, String> {
    let text = fs::read_to_string(file).map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    Ok(text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_origin_has_one_host_and_one_port() {
        assert_eq!(origin("192.0.2.1", "443").unwrap(), "https://192.0.2.1:443");
        assert_eq!(origin("api.example", "6443").unwrap(), "https://api.example:6443");
        assert_eq!(origin("2001:db8::1", "443").unwrap(), "https://[2001:db8::1]:443");
        assert_eq!(origin("[2001:db8::1]", "443").unwrap(), "https://[2001:db8::1]:443");
        for (host, port) in [("a@b", "443"), ("a/b", "443"), ("a:1", "443"), ("a", "https"), ("a", "65536")] {
            assert!(origin(host, port).is_err(), "{host} {port}");
        }
    }

    #[test]
    fn a_refusal_has_only_the_message_of_the_server() {
        let message = |body: &str| Error::from_response(StatusCode::FORBIDDEN, body.as_bytes()).message;
        assert_eq!(message(r#"{"message":"two\nlines","data":"other"}"#), "two lines");
        assert_eq!(message("<html>"), "Forbidden");
        assert_eq!(message("[1]"), "Forbidden");
        assert_eq!(message(&format!(r#"{{"message":"{}"}}"#, "a".repeat(5000))).len(), MESSAGE_CHARS_MAX);
    }
}
