//! Sends the requests of `object_store` with ureq and our TLS. The calls block, which suits the threads of the store.

use std::io::Read as _;
use std::time::Duration;

use futures_util::future::BoxFuture;
use http_body_util::BodyExt as _;
use milena_net::https;
use milena_tls::Configs;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use ureq::http::Request;
use ureq::{Agent, Proxy};

/// How long one request to the store may take.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const IDLE_CONNECTIONS_MAX: usize = 16;
/// Maximum size of a listing, or of another answer that is no object.
const ANSWER_BYTES_MAX: u64 = 16 << 20;
const ERROR_BYTES_MAX: u64 = 64 << 10;

/// An extension of a request: its answer is cut at this size.
#[derive(Debug, Clone, Copy)]
pub(super) struct BytesMax(pub(super) u64);

#[derive(Debug, Clone)]
pub(super) struct Http {
    plain: Agent,
    /// Only HTTPS goes through the proxy, as with the JVM's options.
    encrypted: Agent,
}

impl Http {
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

    fn exchange(&self, request: Request<()>, body: &[u8]) -> Result<HttpResponse, ureq::Error> {
        let agent = if request.uri().scheme_str() == Some("https") { &self.encrypted } else { &self.plain };
        let bytes_max = request.extensions().get::<BytesMax>().map_or(ANSWER_BYTES_MAX, |it| it.0);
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
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

/// The code in an error of S3. The rest of it may repeat the key and the session token, so it is dropped.
fn error_code(text: &str) -> &str {
    let code = text.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<'));
    code.map(|(code, _)| code).filter(|code| code.len() < 64).unwrap_or_default()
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
            self.exchange(Request::from_parts(head, ()), &body)
                .map_err(|error| HttpError::new(HttpErrorKind::Request, error))
        })
    }
}
