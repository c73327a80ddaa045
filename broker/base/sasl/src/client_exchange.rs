//! The client's side of one authentication. Source: `SaslClientAuthenticator`.

use std::time::Duration;

use bytes::Bytes;
use milena_protocol::RequestHead;
use milena_protocol::api::API_VERSIONS;
use milena_protocol::kafka_protocol::ResponseError;
use milena_protocol::kafka_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use milena_protocol::kafka_protocol::protocol::{Decodable, Encodable};

use crate::frames::{self, AUTHENTICATE, HANDSHAKE};
use crate::kerberos::Ticket;
use crate::login::{Login, Proof};
use crate::scram::client::Account;
use crate::scram::random_text;
use crate::secret::Secret;
use crate::{oauth, plain};

/// The first version of SaslAuthenticate that tells the lifetime of a session.
const AUTHENTICATE_VERSION: i16 = 1;

/// The first request of an exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Opening {
    /// For a server of any version.
    ApiVersions,
    /// For a server of Kafka 2.2 or newer, and to authenticate again.
    Handshake,
}

/// What the caller does next. It has no `Debug`: a frame may contain a password.
pub enum ClientStep {
    /// Send this frame and pass the response to [`ClientExchange::receive`].
    Send(Bytes),
    /// The connection can be used.
    Done {
        /// The server closes the connection at the first request after this time.
        lifetime: Option<Duration>,
    },
}

/// Why a client could not authenticate, in the words of Kafka's client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// The listener has other mechanisms.
    #[error("{0}")]
    UnsupportedMechanism(String),
    /// The listener does not use SASL, or its response cannot be read.
    #[error("{0}")]
    IllegalState(String),
    /// One side did not accept the other's proof.
    #[error("{0}")]
    Failed(String),
}

impl ClientError {
    /// The exception that Kafka's client throws.
    pub fn java_class(&self) -> &'static str {
        match self {
            Self::UnsupportedMechanism(_) => "org.apache.kafka.common.errors.UnsupportedSaslMechanismException",
            Self::IllegalState(_) => "org.apache.kafka.common.errors.IllegalSaslStateException",
            Self::Failed(_) => "org.apache.kafka.common.errors.SaslAuthenticationException",
        }
    }
}

/// One authentication of one connection.
pub struct ClientExchange {
    mechanism: &'static str,
    first_message: Secret,
    awaited: Awaited,
    /// The last request. Its key is that of SaslAuthenticate for a bare frame, too.
    sent: RequestHead,
    /// `None` for a server that knows only bare frames.
    authenticate_version: Option<i16>,
}

/// The next message of the server's mechanism.
enum Awaited {
    /// An empty message. OAUTHBEARER sends its error instead.
    Acceptance,
    /// The client has acknowledged an OAUTHBEARER error, and the server now fails the authentication.
    Rejection,
    ScramChallenge {
        account: Account,
        nonce: String,
    },
    ScramSignature(Secret),
    /// The offer of security layers. The ticket is missing until [`ClientExchange::show`].
    KerberosOffer(Option<Ticket>),
    /// The server accepts the choice of a layer.
    KerberosEnd,
}

impl ClientExchange {
    /// Begins an exchange and returns its first frame. `now_ms` is the wall clock.
    pub fn start(login: &Login, client_id: &str, opening: Opening, now_ms: i64) -> (Self, Bytes) {
        let (first_message, awaited) = match &login.proof {
            Proof::Plain { user, password } => (plain::message(user, password), Awaited::Acceptance),
            Proof::UnsignedToken(template) => (oauth::message(&template.token(now_ms)), Awaited::Acceptance),
            Proof::ProvidedToken(provider) => (provider.message(), Awaited::Acceptance),
            Proof::Bearer(token) => (oauth::message(&token.expose()), Awaited::Acceptance),
            Proof::Aws(_) => (String::new(), Awaited::Acceptance),
            Proof::Kerberos(_) => (String::new(), Awaited::KerberosOffer(None)),
            Proof::Scram(account) => {
                let nonce = random_text();
                (account.first_message(&nonce), Awaited::ScramChallenge { account: account.clone(), nonce })
            }
        };
        let client_id = format!("{client_id:.1000}").into();
        let mut exchange = Self {
            mechanism: login.mechanism.name(),
            first_message: Secret::new(&first_message),
            awaited,
            sent: RequestHead { api_key: API_VERSIONS, api_version: 0, correlation_id: 0, client_id },
            authenticate_version: Some(AUTHENTICATE_VERSION),
        };
        let frame = match opening {
            Opening::ApiVersions => exchange.request(API_VERSIONS, 0, &ApiVersionsRequest::default()),
            Opening::Handshake => exchange.handshake(),
        };
        (exchange, frame)
    }

    /// Sets the ticket of a [Kerberos login](Login::kerberos). Call it before the first response.
    pub fn show(&mut self, ticket: Ticket) {
        self.awaited = Awaited::KerberosOffer(Some(ticket));
    }

    /// Sets the token of a [login for MSK](Login::aws). Call it before the first response.
    pub fn show_token(&mut self, token: &str) {
        self.first_message = Secret::new(&oauth::message(token));
    }

    /// Handles the response to the last frame.
    pub fn receive(&mut self, frame: Bytes) -> Result<ClientStep, ClientError> {
        match self.sent.api_key {
            API_VERSIONS => {
                let ApiVersionsResponse { api_keys, .. } = self.read(frame)?;
                let served = api_keys.iter().find(|api| api.api_key == AUTHENTICATE);
                self.authenticate_version = served.map(|api| api.max_version.clamp(0, AUTHENTICATE_VERSION));
                Ok(ClientStep::Send(self.handshake()))
            }
            HANDSHAKE => {
                self.check_handshake(&self.read(frame)?)?;
                match &self.awaited {
                    // With bare frames, the server would not respond to the last message.
                    Awaited::KerberosOffer(_) if self.authenticate_version.is_none() => {
                        Err(ClientError::UnsupportedMechanism("GSSAPI needs a server of Kafka 1.0 or newer".to_owned()))
                    }
                    Awaited::KerberosOffer(Some(ticket)) => Ok(self.send(ticket.token.clone())),
                    _ => Ok(self.send(self.first_message.expose().to_owned())),
                }
            }
            _ if self.authenticate_version.is_none() => self.evaluate(&frame, 0),
            _ => {
                let response: SaslAuthenticateResponse = self.read(frame)?;
                if response.error_code != 0 {
                    let message = response.error_message.as_deref().unwrap_or("SASL Authentication failed.");
                    return Err(ClientError::Failed(message.to_owned()));
                }
                self.evaluate(&response.auth_bytes, response.session_lifetime_ms)
            }
        }
    }

    fn handshake(&mut self) -> Bytes {
        let request = SaslHandshakeRequest::default().with_mechanism(self.mechanism.into());
        self.request(HANDSHAKE, self.authenticate_version.is_some().into(), &request)
    }

    fn check_handshake(&self, response: &SaslHandshakeResponse) -> Result<(), ClientError> {
        let own = self.mechanism;
        let enabled = response.mechanisms.iter().map(|name| &**name).collect::<Vec<_>>().join(", ");
        match ResponseError::try_from_code(response.error_code) {
            None => Ok(()),
            Some(ResponseError::UnsupportedSaslMechanism) => Err(ClientError::UnsupportedMechanism(format!(
                "Client SASL mechanism '{own}' not enabled in the server, enabled mechanisms are [{enabled}]"
            ))),
            Some(_) => Err(ClientError::IllegalState(format!(
                "Unexpected handshake request with client mechanism {own}, enabled mechanisms are [{enabled}]"
            ))),
        }
    }

    fn evaluate(&mut self, message: &[u8], lifetime_ms: i64) -> Result<ClientStep, ClientError> {
        let failed = |reason: &str| ClientError::Failed(reason.to_owned());
        match &mut self.awaited {
            Awaited::KerberosOffer(ticket) => {
                let ticket = ticket.as_mut().ok_or_else(|| failed("The client has no Kerberos ticket"))?;
                let choice = ticket.choose(message).map_err(ClientError::Failed)?;
                self.awaited = Awaited::KerberosEnd;
                Ok(self.send(choice))
            }
            Awaited::ScramChallenge { account, nonce } => {
                let (proof, signature) = account.prove(nonce, message).map_err(failed)?;
                self.awaited = Awaited::ScramSignature(signature);
                Ok(self.send(proof))
            }
            Awaited::ScramSignature(signature) if !signature.matches(message) => {
                Err(failed("Invalid server signature in server final message"))
            }
            Awaited::Acceptance if !message.is_empty() && self.authenticate_version.is_some() => {
                self.awaited = Awaited::Rejection;
                Ok(self.send("\x01".to_owned()))
            }
            Awaited::Rejection => Err(failed("The server has rejected the token")),
            Awaited::Acceptance if !message.is_empty() => Err(failed(&String::from_utf8_lossy(message))),
            _ => {
                Ok(ClientStep::Done { lifetime: (lifetime_ms > 0).then(|| Duration::from_millis(lifetime_ms as u64)) })
            }
        }
    }

    fn send(&mut self, message: impl Into<Bytes>) -> ClientStep {
        self.sent.api_key = AUTHENTICATE;
        let Some(version) = self.authenticate_version else { return ClientStep::Send(message.into()) };
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        ClientStep::Send(self.request(AUTHENTICATE, version, &request))
    }

    fn request(&mut self, key: i16, version: i16, body: &impl Encodable) -> Bytes {
        (self.sent.api_key, self.sent.api_version) = (key, version);
        self.sent.correlation_id += 1;
        frames::request(&self.sent, body)
    }

    fn read<T: Decodable>(&self, frame: Bytes) -> Result<T, ClientError> {
        const UNREADABLE: &str = "Invalid SASL mechanism response, server may be expecting a different protocol";
        frames::read_response(&self.sent, frame).ok_or_else(|| ClientError::IllegalState(UNREADABLE.to_owned()))
    }
}
