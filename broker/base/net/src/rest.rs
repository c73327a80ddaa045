//! A blocking client of a server that speaks JSON over HTTP. It follows no redirect.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use milena_sasl::JvmOptions;
use milena_tls::{Configs, Role, Settings};
use ureq::http::{Request, Response, Uri};
use ureq::{Agent, AsSendBody, Body, Error, Proxy};

use crate::https;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The default timeout of a request, from the DNS lookup to the end of the response.
const TIMEOUT: Duration = Duration::from_secs(30);
const IDLE_TIME_MAX: Duration = Duration::from_secs(2);

/// Sends requests. Its clones share their connections.
#[derive(Clone, Debug)]
pub struct Rest {
    agent: Agent,
    content_type: &'static str,
    time: Duration,
    /// The options that may name a proxy. Without them every connection is direct.
    jvm: Option<JvmOptions>,
}

impl Rest {
    /// Without `tls` it refuses `https` addresses. `content_type` is that of the requests.
    pub fn new(tls: Option<Configs>, content_type: &'static str) -> Self {
        let config = Agent::config_builder().timeout_connect(Some(CONNECT_TIMEOUT)).max_idle_age(IDLE_TIME_MAX);
        let config = config.max_redirects(0).proxy(None).http_status_as_error(false);
        Self { agent: https::agent(config.build(), tls), content_type, time: TIMEOUT, jvm: None }
    }

    /// A client for these addresses. If one of them needs TLS, it reads the keys `ssl.*` that follow `prefix`.
    ///
    /// # Errors
    /// A value is malformed, or a store cannot be read.
    pub fn configured(
        urls: &[String],
        (properties, prefix): (&BTreeMap<String, String>, &str),
        jvm: &JvmOptions,
        content_type: &'static str,
    ) -> Result<Self, String> {
        let own =
            properties.iter().filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone())));
        let ssl = own.filter(|(key, _)| key.starts_with("ssl.")).collect();
        let load = || Configs::load(&Settings::read_under(&ssl, jvm, Role::Https)?);
        let tls = urls.iter().any(|url| !url.starts_with("http:")).then(load).transpose();
        Ok(Self::new(tls.map_err(|error| format!("{prefix}ssl.*: {error}"))?, content_type))
    }

    /// The client of an identity provider. It sends forms, and uses the proxy of the JVM options for HTTPS.
    ///
    /// # Errors
    /// Those of [`Rest::configured`].
    pub fn for_provider(url: &str, keys: (&BTreeMap<String, String>, &str), jvm: &JvmOptions) -> Result<Self, String> {
        let direct = Self::configured(&[url.to_owned()], keys, jvm, "application/x-www-form-urlencoded")?;
        Ok(Self { jvm: Some(jvm.clone()), ..direct })
    }

    /// The same client with this time limit for each request.
    #[must_use]
    pub fn within(&self, time: Duration) -> Self {
        Self { time, ..self.clone() }
    }

    /// Sends a request, and returns the response with its whole body.
    ///
    /// # Errors
    /// There is no complete response, or its body reaches `response_bytes_max`.
    pub fn send(
        &self,
        method: &str,
        url: &str,
        authorization: Option<&str>,
        body: Option<&str>,
        response_bytes_max: u64,
    ) -> Result<Response<Vec<u8>>, String> {
        let own_type = Some(self.content_type).filter(|it| it.ends_with("+json"));
        let accepted = own_type.map(|it| format!("{it}, ")).unwrap_or_default() + "application/json";
        // A provider may know its keys only as `application/jwk-set+json`.
        let accepted = if self.jvm.is_some() && body.is_none() { accepted + ", */*" } else { accepted };
        let mut request = Request::builder().method(method).uri(url).header("Accept", accepted);
        if let Some(authorization) = authorization {
            request = request.header("Authorization", authorization);
        }

        let sent = match body {
            Some(body) => request.header("Content-Type", self.content_type).body(body).map(|it| self.run(it)),
            None => request.body(()).map(|it| self.run(it)),
        };
        let (head, mut body) = sent.map_err(|error| error.to_string())?.map_err(explained)?.into_parts();
        let body = body.with_config().limit(response_bytes_max).read_to_vec().map_err(explained)?;
        Ok(Response::from_parts(head, body))
    }

    fn run(&self, request: Request<impl AsSendBody>) -> Result<Response<Body>, Error> {
        let host = request.uri().host().filter(|_| request.uri().scheme_str() == Some("https"));
        let proxy = self.jvm.as_ref().zip(host).and_then(|(jvm, host)| jvm.https_proxy(host));
        let proxy = proxy.map(|(host, port)| Proxy::new(&format!("http://{host}:{port}"))).transpose()?;
        self.agent.run(self.agent.configure_request(request).timeout_global(Some(self.time)).proxy(proxy).build())
    }
}

/// The host of a URL, without brackets. `None` if the URL is malformed.
pub fn host(url: &str) -> Option<String> {
    let url: Uri = url.parse().ok()?;
    let host = url.host().filter(|host| !host.is_empty())?;
    let has_valid_port = url.port_u16().is_some() || url.authority()?.as_str() == host;
    has_valid_port.then(|| host.trim_matches(['[', ']']).to_owned())
}

/// Whether a request to this URL is encrypted or stays on this machine.
pub fn is_private(url: &str) -> bool {
    let is_loopback = |host: String| host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
    url.starts_with("https:") || host(url).is_some_and(is_loopback)
}

fn explained(error: Error) -> String {
    match error {
        Error::Io(error) => error.to_string(),
        Error::Timeout(_) => "the request timed out".to_owned(),
        Error::BodyExceedsLimit(limit) => format!("the response is larger than {limit} bytes"),
        other => other.to_string(),
    }
}
