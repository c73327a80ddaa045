//! Sends the requests of `object_store` with ureq and our TLS. The calls block, which suits the threads of the store.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use http_body_util::BodyExt as _;
use milena_jvm::JvmOptions;
use milena_net::https;
use milena_tls::{Configs, Role, Settings};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use object_store::{ClientOptions, RetryConfig};
use ureq::http::{Method, Request, Response, StatusCode, Uri, header};
use ureq::{Agent, Proxy};

use super::{Failure, StoreError};

/// How long one request to the store may take.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Callers retry too, and a reader must learn of a failure soon.
const RETRIES: usize = 2;
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const IDLE_CONNECTIONS_MAX: usize = 16;
/// Maximum size of a listing, or of another response that is not an object.
const RESPONSE_BYTES_MAX: u64 = 16 << 20;
const ERROR_BYTES_MAX: u64 = 64 << 10;

/// An extension of a request: its response is truncated to this size.
#[derive(Debug, Clone, Copy)]
pub(super) struct BytesMax(pub(super) u64);

#[derive(Debug, Clone)]
pub(super) struct Http {
    plain: Agent,
    /// Only HTTPS goes through the proxy, as with the JVM's options.
    encrypted: Agent,
}

impl Http {
    /// A client for the server of `url`.
    pub(super) fn to(url: &Uri, jvm: &JvmOptions) -> Result<Self, StoreError> {
        if url.scheme_str() == Some("https") { Self::with_tls(url, jvm) } else { Ok(Self::new(None, None)) }
    }

    /// A client that trusts the JVM's authorities. It uses the JVM's proxy if the host of `url` needs it.
    pub(super) fn with_tls(url: &Uri, jvm: &JvmOptions) -> Result<Self, StoreError> {
        let settings = Settings::read_under(&BTreeMap::new(), jvm, Role::Https);
        let tls =
            settings.and_then(|settings| Configs::load(&settings)).map_err(|error| Failure::Other.because(error))?;
        let proxy = url.host().and_then(|host| jvm.https_proxy(host));
        let proxy = proxy.map(|(host, port)| Proxy::new(&format!("http://{host}:{port}")));
        Ok(Self::new(Some(tls), proxy.transpose().map_err(|error| Failure::Other.because(error))?))
    }

    pub(super) fn new(tls: Option<Configs>, proxy: Option<Proxy>) -> Self {
        let agent = |tls, proxy| {
            let config = Agent::config_builder()
                .timeout_global(Some(REQUEST_TIMEOUT))
                .timeout_connect(Some(CONNECT_TIMEOUT))
                .max_idle_connections(IDLE_CONNECTIONS_MAX)
                .max_idle_connections_per_host(IDLE_CONNECTIONS_MAX)
                .max_redirects(0)
                .http_status_as_error(false)
                .proxy(proxy);
            https::agent(config.build(), tls)
        };
        Self { plain: agent(None, None), encrypted: agent(tls, proxy) }
    }

    /// Sends a request that `object_store` lacks, with the same retries. Returns the body of a successful response.
    pub(super) fn send(&self, request: &Request<()>, body: &[u8]) -> Result<Vec<u8>, StoreError> {
        let (start, mut outcome) = (Instant::now(), self.exchange(request.clone(), body));
        for _ in 0..RETRIES {
            if outcome.as_ref().is_ok_and(|response| !is_busy(response.status())) || start.elapsed() > RETRY_TIMEOUT {
                break;
            }
            std::thread::sleep(RETRY_PAUSE);
            outcome = self.exchange(request.clone(), body);
        }

        let (status, text) = match outcome {
            Ok(response) if response.status().is_success() => return Ok(response.into_body()),
            Ok(response) => (Some(response.status()), String::from_utf8_lossy(response.body()).into_owned()),
            Err(error) => (None, format!("HTTP error: {error}")),
        };
        Err(classified(
            &format!("{} {} - {text}", request.method(), request.uri()),
            status == Some(StatusCode::NOT_FOUND),
        ))
    }

    fn exchange(&self, mut request: Request<()>, body: &[u8]) -> Result<Response<Vec<u8>>, ureq::Error> {
        // Even a test that fails must not reach a cloud or its metadata service.
        if cfg!(test) && request.uri().host() != Some("127.0.0.1") {
            return Err(ureq::Error::HostNotFound);
        }
        if request.method() == Method::GET {
            // The client for Azure announces an empty body, which the signature does not cover.
            request.headers_mut().remove(header::CONTENT_LENGTH);
        }

        let agent = if request.uri().scheme_str() == Some("https") { &self.encrypted } else { &self.plain };
        let bytes_max = request.extensions().get::<BytesMax>().map_or(RESPONSE_BYTES_MAX, |it| it.0);
        let has_body = !body.is_empty() || ["PUT", "POST"].contains(&request.method().as_str());
        let response = if has_body { agent.run(request.map(|()| body)) } else { agent.run(request) };

        let (head, mut body) = response?.into_parts();
        let body = if head.status.is_success() {
            let mut bytes = Vec::with_capacity(body.content_length().unwrap_or(0).min(bytes_max) as usize);
            body.as_reader().take(bytes_max).read_to_end(&mut bytes)?;
            bytes
        } else {
            let text = body.with_config().limit(ERROR_BYTES_MAX).read_to_string().unwrap_or_default();
            format!("[{} {}]", head.status.as_u16(), error_code(&text)).into_bytes()
        };
        Ok(Response::from_parts(head, body))
    }
}

/// How `object_store` repeats a request.
pub(super) fn retries() -> RetryConfig {
    RetryConfig { max_retries: RETRIES, retry_timeout: RETRY_TIMEOUT, ..RetryConfig::default() }
}

fn is_busy(status: StatusCode) -> bool {
    status.is_server_error() || [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(&status)
}

/// The code in an error of a store, or of Microsoft's token service. The rest may repeat a key or a token, so it is dropped.
fn error_code(text: &str) -> &str {
    let of_store = text.split_once("<Code>").and_then(|(_, rest)| rest.split('<').next());
    let of_microsoft = || text[text.find("AADSTS")?..].split(|it: char| !it.is_ascii_alphanumeric()).next();
    of_store.or_else(of_microsoft).filter(|code| code.len() < 64).unwrap_or_default()
}

/// Classifies an error by the text with which [`Http`] replaces its body. The query of a URL is dropped, because it may
/// contain a token.
pub(super) fn classified(text: &str, is_not_found: bool) -> StoreError {
    let kind = if text.contains(" NoSuchBucket]") || text.contains(" ContainerNotFound]") {
        Failure::NoBucket
    } else if text.contains("[403 ") || text.contains("[401 ") {
        Failure::Denied
    } else if is_not_found {
        Failure::NotFound
    } else if text.contains("HTTP error") {
        Failure::NoResponse
    } else {
        Failure::Other
    };
    let words: Vec<&str> = text.split_whitespace().filter_map(|word| word.split('?').next()).collect();
    kind.because(words.join(" "))
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for Http {
    fn call<'this: 'call, 'call>(
        &'this self,
        request: HttpRequest,
    ) -> BoxFuture<'call, Result<HttpResponse, HttpError>> {
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            // Every request can be repeated: it reads, removes, or writes the same bytes to the same name.
            let response = self.exchange(Request::from_parts(head, ()), &body);
            Ok(response.map_err(|error| HttpError::new(HttpErrorKind::Request, error))?.map(HttpResponseBody::from))
        })
    }
}
