//! The one way to open a connection to a listener: TCP, then TLS, then SASL. Brokers, controllers and tools all use it.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use milena_sasl::{ClientError, ClientExchange, ClientStep, Login, Opening};
use milena_tls::{Settings, Tls};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

use crate::identity_provider::now_ms;
use crate::tls::HANDSHAKE_TIMEOUT;
use crate::{ConnectionSetup, PeerStream, ticket, token};

/// Maximum size of a response during SASL: the default of `sasl.server.max.receive.size`.
const SASL_RESPONSE_BYTES_MAX: usize = 512 * 1024;
/// The part of a SASL session's lifetime in which a connection is used, as in Kafka's clients.
const USABLE_LIFETIME: f64 = 0.85;

/// How connections are opened and secured. The default is PLAINTEXT.
#[derive(Debug, Clone, Default)]
pub struct Connector {
    /// For SSL and SASL_SSL.
    pub tls: Option<Arc<Tls>>,
    /// For SASL_PLAINTEXT and SASL_SSL.
    pub sasl: Option<SaslClient>,
    /// `socket.connection.setup.*`
    pub setup: ConnectionSetup,
}

/// The credentials and settings with which a connection authenticates.
#[derive(Debug, Clone)]
pub struct SaslClient {
    /// The mechanism and the credentials.
    pub login: Login,
    /// The `client.id` of the requests.
    pub client_id: String,
    /// The first request.
    pub opening: Opening,
}

impl Connector {
    /// The connector for a client's `security.protocol`. It calls `tls` and `login` if the protocol needs them, and reads the stores.
    ///
    /// # Errors
    /// The protocol is unknown, or its keys cannot be used.
    pub fn of_client(
        keys: &BTreeMap<String, String>,
        client_id: &str,
        setup: ConnectionSetup,
        tls: impl FnOnce() -> Result<Settings, String>,
        login: impl FnOnce() -> Result<Login, String>,
    ) -> Result<Self, String> {
        let protocol = keys.get("security.protocol").map_or("PLAINTEXT", |protocol| protocol.trim());
        let (tls, login) = match protocol.to_uppercase().as_str() {
            "PLAINTEXT" => (None, None),
            "SSL" => (Some(loaded(tls()?)?), None),
            "SASL_PLAINTEXT" => (None, Some(login()?)),
            "SASL_SSL" => (Some(loaded(tls()?)?), Some(login()?)),
            _ => {
                return Err(format!(
                    "Invalid value {protocol} for configuration security.protocol: String must be one of (case \
                     insensitive): SASL_SSL, PLAINTEXT, SSL, SASL_PLAINTEXT"
                ));
            }
        };
        let sasl =
            login.map(|login| SaslClient { login, client_id: client_id.to_owned(), opening: Opening::ApiVersions });
        Ok(Self { tls, sasl, setup })
    }

    /// Opens a connection that is ready for requests. It needs no timeout around it: the server has the time of
    /// [`ConnectionSetup`] to accept, and then as long, but at least ten seconds, for TLS and SASL.
    ///
    /// # Errors
    /// As [`PeerStream::connect`]. [`io::ErrorKind::PermissionDenied`] with a [`TlsFailure`](crate::TlsFailure) or a
    /// [`ClientError`] if one side refuses the other. In TLS 1.3, a server's refusal comes with the first read.
    pub async fn open(&self, host: &str, port: u16) -> io::Result<PeerStream> {
        self.log_in().await?;
        let token = self.aws_token(host).await?;
        let mut stream = self.setup.connect(host, port).await?;
        if self.tls.is_some() || self.sasl.is_some() {
            timeout(HANDSHAKE_TIMEOUT.max(self.setup.timeout), Box::pin(self.secure(&mut stream, host, token)))
                .await??;
        }
        Ok(stream)
    }

    /// Gets a token from the identity provider, if the login needs one. [`open`](Self::open) does this, too.
    ///
    /// # Errors
    /// [`io::ErrorKind::PermissionDenied`] with a [`ClientError`], unless a later call may succeed.
    pub async fn log_in(&self) -> io::Result<()> {
        let Some(provider) = self.sasl.as_ref().and_then(|sasl| sasl.login.provider()) else { return Ok(()) };
        token::renew(provider).await.map_err(|failure| {
            if failure.is_retriable { io::Error::other(failure) } else { denied(ClientError::Failed(failure.reason)) }
        })
    }

    async fn aws_token(&self, host: &str) -> io::Result<Option<String>> {
        let Some(signer) = self.sasl.as_ref().and_then(|sasl| sasl.login.aws()) else { return Ok(None) };
        let (signer, host) = (Arc::clone(signer), host.to_owned());
        let token = spawn_blocking(move || signer.token(&host, now_ms())).await.map_err(io::Error::other)?;
        token.map(Some).map_err(ClientError::Failed).map_err(denied)
    }

    async fn secure(&self, stream: &mut PeerStream, host: &str, aws_token: Option<String>) -> io::Result<()> {
        if let Some(tls) = &self.tls {
            stream.start_tls(tls, host).await?;
        }
        let Some(SaslClient { login, client_id, opening }) = &self.sasl else { return Ok(()) };
        let began = Instant::now();
        let (mut exchange, mut frame) = ClientExchange::start(login, client_id, *opening, now_ms());
        if let Some(initiator) = login.kerberos() {
            exchange.show(ticket::get(initiator, host).await?.map_err(ClientError::Failed).map_err(denied)?);
        }
        if let Some(token) = aws_token {
            exchange.show_token(&token);
        }
        loop {
            stream.send(&frame).await?;
            let response = stream.receive(SASL_RESPONSE_BYTES_MAX).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
            match exchange.receive(response).map_err(denied)? {
                ClientStep::Send(next) => frame = next,
                ClientStep::Done { lifetime } => {
                    stream.usable_until = lifetime.and_then(|time| began.checked_add(time.mul_f64(USABLE_LIFETIME)));
                    return Ok(());
                }
            }
        }
    }
}

fn loaded(settings: Settings) -> Result<Arc<Tls>, String> {
    let tls = Tls::new(settings);
    tls.configs().map_err(|error| error.to_string())?;
    Ok(Arc::new(tls))
}

fn denied(error: ClientError) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, error)
}
