//! The server's side of one authentication. Source: `SaslServerAuthenticator`.
//!
//! A client may send ApiVersions once, then SaslHandshake, then the messages of its mechanism. These are bare frames
//! after version 0 of the handshake (KIP-43), and SaslAuthenticate requests after version 1 (KIP-152). Any other request
//! ends the connection. A re-authentication (KIP-368) must keep the mechanism and the principal.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_metadata::MetadataImage;
use milena_metadata::scram::ScramMechanism;
use milena_protocol::RequestHead;
use milena_protocol::api::{self, API_VERSIONS};
use milena_protocol::kafka_protocol::ResponseError;
use milena_protocol::kafka_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use milena_protocol::kafka_protocol::protocol::Decodable as _;
use milena_protocol::messages::api_versions::is_valid;
use milena_protocol::principal::{Groups, Principal};

use crate::frames::{self, AUTHENTICATE, HANDSHAKE};
use crate::kerberos::server::{Candidate, Step};
use crate::mechanism::{Identity, Mechanism, MechanismError};
use crate::oauth::{Rejection, UNKNOWN_KEY};
use crate::plain;
use crate::scram::random_text;
use crate::scram::server::{Challenge, Lookup};
use crate::server::{Check, Enabled, Server};

/// The result of a successful authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    /// The identity of the peer.
    pub principal: Principal,
    /// The groups in its OAuth token. A re-authentication may change them.
    pub groups: Groups,
    /// Whether it has shown a delegation token.
    pub by_token: bool,
    /// The time after which it must authenticate again.
    pub lifetime: Option<Duration>,
    mechanism: Mechanism,
    token_id: Option<String>,
}

impl Session {
    /// Whether the peer's credential is in the metadata, from which an operator can remove it.
    pub fn is_revocable(&self) -> bool {
        matches!(self.mechanism, Mechanism::Scram(_))
    }

    /// Whether the peer's delegation token or SCRAM user is missing. A user exists while it has any credential.
    pub fn is_revoked(&self, image: &MetadataImage) -> bool {
        let lacks = |hash| image.scram.get(self.principal.name(), hash).is_none();
        match &self.token_id {
            Some(token_id) => image.delegation_tokens.get(token_id).is_none(),
            None => self.is_revocable() && lacks(ScramMechanism::Sha256) && lacks(ScramMechanism::Sha512),
        }
    }
}

/// What the caller does next.
#[derive(Debug)]
pub enum ServerStep {
    /// Send this frame and continue.
    Send(Bytes),
    /// The frame is an ApiVersions request. Respond to it and continue.
    ApiVersions,
    /// The token names an unknown key. Wait for [`crate::oauth::Jwks::wanted_fetch`], and pass the same frame again. This happens at most once.
    AwaitKeys,
    /// The peer has authenticated.
    Done {
        /// The last frame to send. GSSAPI has none if the frames are bare.
        response: Option<Bytes>,
        /// The authenticated session.
        session: Session,
    },
    /// Wait for [`Server::failure_delay`], send the response and close the connection.
    Failed {
        /// The error response, if the protocol has one for this case.
        response: Option<Bytes>,
        /// For the log. It may contain text of the peer, but no secret.
        reason: String,
    },
}

/// One authentication of one connection.
pub struct ServerExchange {
    server: Arc<Server>,
    previous: Option<Session>,
    state: State,
    has_awaited_keys: bool,
}

enum State {
    VersionsOrHandshake,
    Handshake,
    Messages { enabled: Arc<Enabled>, is_bare: bool, awaited: Awaited },
    Ended,
}

/// The next message of a mechanism.
enum Awaited {
    First,
    ScramProof(Box<Challenge>),
    /// The client confirms that it has read why its token is not accepted.
    Confirmation(Rejection),
    Kerberos(Candidate),
}

enum Progress {
    Awaits(Awaited),
    Done(Session),
}

impl ServerExchange {
    /// For a new connection.
    pub fn new(server: Arc<Server>) -> Self {
        Self { server, previous: None, state: State::VersionsOrHandshake, has_awaited_keys: false }
    }

    /// For a connection that authenticates again.
    pub fn renewing(server: Arc<Server>, previous: Session) -> Self {
        Self { server, previous: Some(previous), state: State::Handshake, has_awaited_keys: false }
    }

    /// Whether the next frame may have no bytes: in GSSAPI, a client with bare frames confirms the server's token that way.
    pub fn allows_empty_frame(&self) -> bool {
        matches!(self.state, State::Messages { is_bare: true, awaited: Awaited::Kerberos(_), .. })
    }

    /// Whether the next frame may read a keytab and write the replay cache.
    pub fn may_block(&self) -> bool {
        matches!(&self.state, State::Messages { enabled, .. } if enabled.mechanism == Mechanism::Gssapi)
    }

    /// Takes the peer's next frame. `image` has the SCRAM users and the delegation tokens; `now_ms` is the wall clock.
    pub fn receive(&mut self, mut frame: Bytes, image: &MetadataImage, now_ms: i64) -> ServerStep {
        let state = std::mem::replace(&mut self.state, State::Ended);
        if let State::Messages { enabled, is_bare: true, awaited } = state {
            let outcome = self.evaluate(&enabled, awaited, &frame, image, now_ms);
            return self.respond(None, enabled, outcome);
        }
        let Ok(head) = RequestHead::parse(&mut frame) else { return malformed() };
        match (state, head.api_key) {
            (State::VersionsOrHandshake, API_VERSIONS) => {
                // A client may repeat the request after an error, for example in a lower version.
                let is_valid_request = is_valid_api_versions(&head, &frame);
                self.state = if is_valid_request { State::Handshake } else { State::VersionsOrHandshake };
                ServerStep::ApiVersions
            }
            (_, API_VERSIONS | HANDSHAKE | AUTHENTICATE) if !frames::has_known_version(&head) => malformed(),
            (State::VersionsOrHandshake | State::Handshake, HANDSHAKE) => self.handshake(&head, frame),
            (State::Messages { enabled, awaited, .. }, AUTHENTICATE) => {
                let Some(SaslAuthenticateRequest { auth_bytes, .. }) = frames::read_request(&head, frame) else {
                    return malformed();
                };
                if self.previous.as_ref().is_some_and(|previous| previous.mechanism != enabled.mechanism) {
                    return closed("a re-authentication cannot change the SASL mechanism");
                }
                let outcome = self.evaluate(&enabled, awaited, &auth_bytes, image, now_ms);
                self.respond(Some(&head), enabled, outcome)
            }
            (State::Messages { .. }, _) => unexpected(&head, "authentication", illegal_state(&head)),
            _ => unexpected(&head, "handshake", None),
        }
    }

    fn handshake(&mut self, head: &RequestHead, body: Bytes) -> ServerStep {
        let Some(SaslHandshakeRequest { mechanism, .. }) = frames::read_request(head, body) else { return malformed() };
        let response =
            SaslHandshakeResponse::default().with_mechanisms(self.server.mechanisms().map(Into::into).collect());
        let Some(enabled) = self.server.enabled.iter().find(|enabled| enabled.mechanism.name() == &*mechanism) else {
            let frame =
                frames::response(head, &response.with_error_code(ResponseError::UnsupportedSaslMechanism.code()));
            let reason = format!("Unsupported SASL mechanism {:.100}", &*mechanism);
            return ServerStep::Failed { response: Some(frame), reason };
        };
        // Clients that send bare frames are older than re-authentication.
        let is_bare = head.api_version == 0 && self.previous.is_none();
        self.state = State::Messages { enabled: Arc::clone(enabled), is_bare, awaited: Awaited::First };
        ServerStep::Send(frames::response(head, &response))
    }

    /// Passes a message to its mechanism, and returns that mechanism's reply.
    fn evaluate(
        &self,
        enabled: &Enabled,
        awaited: Awaited,
        message: &[u8],
        image: &MetadataImage,
        now_ms: i64,
    ) -> Result<(Bytes, Progress), MechanismError> {
        let kerberos = |step: Result<Step, String>| match step.map_err(MechanismError::Kerberos)? {
            Step::Challenge(reply, candidate) => Ok((reply.into(), Progress::Awaits(Awaited::Kerberos(candidate)))),
            Step::Done(identity) => Ok((Bytes::new(), Progress::Done(self.session(enabled, &identity, now_ms)?))),
        };
        let (identity, reply) = match (awaited, &enabled.check) {
            (Awaited::First, Check::Plain { users }) => (plain::check(users, message)?, String::new()),
            (Awaited::First, Check::Scram { hash, tokens }) => {
                let lookup = Lookup { hash: *hash, image, tokens: tokens.as_ref(), now_ms };
                let (challenge, reply) = Challenge::new(message, &lookup, &random_text())?;
                return Ok((reply.into(), Progress::Awaits(Awaited::ScramProof(Box::new(challenge)))));
            }
            (Awaited::ScramProof(challenge), _) => challenge.verify(message)?,
            (Awaited::First, Check::OAuthBearer(validator)) => match validator.check(message, now_ms)? {
                Ok(identity) => (identity, String::new()),
                Err(rejection) => {
                    return Ok((rejection.json.clone().into(), Progress::Awaits(Awaited::Confirmation(rejection))));
                }
            },
            (Awaited::Confirmation(Rejection { json, reason }), _) => return Err(MechanismError::Both(json, reason)),
            (Awaited::First, Check::Gssapi(acceptor)) => return kerberos(acceptor.accept(message)),
            (Awaited::Kerberos(candidate), _) => return kerberos(candidate.receive(message)),
        };
        Ok((reply.into(), Progress::Done(self.session(enabled, &identity, now_ms)?)))
    }

    fn session(&self, enabled: &Enabled, identity: &Identity, now_ms: i64) -> Result<Session, MechanismError> {
        let principal = Principal::user(&identity.user);
        if let Some(previous) = self.previous.as_ref().filter(|previous| previous.principal != principal) {
            return Err(MechanismError::Told(format!(
                "Cannot change principals during re-authentication from User.{:.1000}: User.{:.1000}",
                previous.principal.name(),
                principal.name()
            )));
        }
        let remaining_ms = identity.expiry_ms.map(|expiry_ms| expiry_ms.saturating_sub(now_ms).max(0));
        let lifetime_ms = remaining_ms.into_iter().chain(enabled.lifetime_ms_max).min();
        let lifetime = lifetime_ms.map(|ms| Duration::from_millis(ms as u64));
        Ok(Session {
            principal,
            groups: identity.groups.clone(),
            by_token: identity.token_id.is_some(),
            lifetime,
            mechanism: enabled.mechanism,
            token_id: identity.token_id.clone(),
        })
    }

    /// Frames the mechanism's reply. `head` is absent if the frames are bare.
    fn respond(
        &mut self,
        head: Option<&RequestHead>,
        enabled: Arc<Enabled>,
        outcome: Result<(Bytes, Progress), MechanismError>,
    ) -> ServerStep {
        let framed = |message: Bytes, lifetime: Option<Duration>| {
            let Some(head) = head else { return message };
            let lifetime_ms = lifetime.filter(|_| head.api_version >= 1).unwrap_or_default().as_millis() as i64;
            let response = SaslAuthenticateResponse::default().with_auth_bytes(message);
            frames::response(head, &response.with_session_lifetime_ms(lifetime_ms))
        };
        match outcome {
            Ok((_, Progress::Awaits(Awaited::Confirmation(Rejection { reason: UNKNOWN_KEY, .. }))))
                if !self.has_awaited_keys =>
            {
                self.has_awaited_keys = true;
                self.state = State::Messages { enabled, is_bare: head.is_none(), awaited: Awaited::First };
                ServerStep::AwaitKeys
            }
            Ok((message, Progress::Awaits(awaited))) => {
                self.state = State::Messages { enabled, is_bare: head.is_none(), awaited };
                ServerStep::Send(framed(message, None))
            }
            Ok((message, Progress::Done(session))) => {
                let has_response = head.is_some() || enabled.mechanism != Mechanism::Gssapi;
                ServerStep::Done { response: has_response.then(|| framed(message, session.lifetime)), session }
            }
            Err(refusal) => {
                let (reason, told) = self.texts(enabled.mechanism, refusal);
                let response = SaslAuthenticateResponse::default()
                    .with_error_code(ResponseError::SaslAuthenticationFailed.code())
                    .with_error_message(Some(told.into()));
                ServerStep::Failed { response: head.map(|head| frames::response(head, &response)), reason }
            }
        }
    }

    /// The text for the log, and the one for the client.
    fn texts(&self, mechanism: Mechanism, refusal: MechanismError) -> (String, String) {
        let invalid = format!(
            "Authentication failed during {} due to invalid credentials with SASL mechanism {}",
            if self.previous.is_some() { "re-authentication" } else { "authentication" },
            mechanism.name()
        );
        match refusal {
            MechanismError::Told(text) => (text.clone(), text),
            MechanismError::Hidden(reason) => (format!("{invalid}: {reason}"), invalid),
            MechanismError::Kerberos(reason) => (format!("{invalid}: {reason:.1000}"), invalid),
            MechanismError::Both(text, reason) => (format!("{invalid}: {reason}"), text),
        }
    }
}

fn is_valid_api_versions(head: &RequestHead, body: &Bytes) -> bool {
    frames::has_known_version(head)
        && ApiVersionsRequest::decode(&mut body.clone(), head.api_version)
            .is_ok_and(|request| is_valid(&request, head.api_version))
}

/// The error response to a request that is allowed only before the mechanism's messages.
fn illegal_state(head: &RequestHead) -> Option<Bytes> {
    let code = ResponseError::IllegalSaslState.code();
    match head.api_key {
        HANDSHAKE => Some(frames::response(head, &SaslHandshakeResponse::default().with_error_code(code))),
        API_VERSIONS => Some(frames::response(head, &ApiVersionsResponse::default().with_error_code(code))),
        _ => None,
    }
}

fn unexpected(head: &RequestHead, phase: &str, response: Option<Bytes>) -> ServerStep {
    let Some(api) = api::find(head.api_key) else { return malformed() };
    ServerStep::Failed {
        response,
        reason: format!("Unexpected Kafka request of type {} during SASL {phase}.", api.name),
    }
}

fn malformed() -> ServerStep {
    closed("the request is malformed; the client may use another security protocol")
}

fn closed(reason: &str) -> ServerStep {
    ServerStep::Failed { response: None, reason: reason.to_owned() }
}
