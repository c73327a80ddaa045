//! SASL: the frames of each mechanism, delegation tokens, and real clients on secured listeners.

pub(super) mod clients;
pub(super) mod delegation_tokens;
pub(super) mod exchanges;

use std::time::UNIX_EPOCH;

use milena_sasl::{ClientError, ClientExchange, ClientStep, Login, Opening};

use crate::{Outcome, cluster::Config, context::Context, raw::Connection};

pub(super) const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required;";
const OAUTH_MODULE: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;";
const PLAIN_USERS: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=pencil user_bob=pencil user_carol=pencil;";

/// `ALL` has every mechanism. Sessions last an hour on `HOURLY`, where tokens must be signed, and a moment on `BRIEF`.
pub(super) const SASL_LISTENERS: Config = &[
    ("(listeners)", "ALL:SASL_PLAINTEXT,HOURLY:SASL_PLAINTEXT,BRIEF:SASL_PLAINTEXT"),
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS;User:bob"),
    ("connection.failed.authentication.delay.ms", "0"),
    ("delegation.token.secret.key", "secret"),
    ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER"),
    ("listener.name.all.plain.sasl.jaas.config", PLAIN_USERS),
    ("listener.name.all.scram-sha-256.sasl.jaas.config", SCRAM_MODULE),
    ("listener.name.all.scram-sha-512.sasl.jaas.config", SCRAM_MODULE),
    ("listener.name.all.oauthbearer.sasl.jaas.config", OAUTH_MODULE),
    (
        "listener.name.all.oauthbearer.sasl.server.callback.handler.class",
        "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler",
    ),
    ("listener.name.hourly.sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER"),
    ("listener.name.hourly.connections.max.reauth.ms", "3600000"),
    ("listener.name.hourly.plain.sasl.jaas.config", PLAIN_USERS),
    ("listener.name.hourly.oauthbearer.sasl.jaas.config", OAUTH_MODULE),
    (
        "listener.name.hourly.oauthbearer.sasl.server.callback.handler.class",
        "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
    ),
    ("sasl.oauthbearer.jwks.endpoint.url", "file:(sources)/compat-tests/oauth/jwks.json"),
    ("sasl.oauthbearer.expected.issuer", "provider"),
    ("sasl.oauthbearer.expected.audience", "kafka"),
    ("listener.name.brief.sasl.enabled.mechanisms", "PLAIN"),
    ("listener.name.brief.plain.connections.max.reauth.ms", "50"),
    ("listener.name.brief.plain.sasl.jaas.config", PLAIN_USERS),
];

/// A connection to a listener of the last node.
pub(super) fn open_listener(context: &Context<'_>, listener: &str) -> Outcome<Connection> {
    Ok(Connection::open(context.cluster.listener(listener).last().ok_or("no node")?)?)
}

/// Authenticates on `ALL` with Milena's own client, which the recordings thereby check against Apache Kafka.
pub(super) fn log_in(
    context: &Context<'_>,
    mechanism: &str,
    options: &str,
) -> Outcome<Result<Connection, ClientError>> {
    let module = if mechanism == "OAUTHBEARER" { OAUTH_MODULE } else { SCRAM_MODULE };
    let keys =
        [("sasl.mechanism", mechanism.to_owned()), ("sasl.jaas.config", module.replace(';', &format!(" {options};")))];
    let login = Login::of_client(
        &keys.map(|(key, value)| (key.to_owned(), value)).into(),
        None,
        &milena_sasl::JvmOptions::default(),
    )?;
    let now_ms = UNIX_EPOCH.elapsed()?.as_millis() as i64;
    let (mut exchange, mut frame) = ClientExchange::start(&login, "compat", Opening::ApiVersions, now_ms);
    let mut connection = open_listener(context, "ALL")?;
    loop {
        connection.send_frame(&frame)?;
        match exchange.receive(connection.receive_frame()?.response().ok_or("no answer during SASL")?) {
            Ok(ClientStep::Send(next)) => frame = next,
            Ok(ClientStep::Done { .. }) => return Ok(Ok(connection)),
            Err(error) => return Ok(Err(error)),
        }
    }
}
