//! The callback handlers of Strimzi's OAuth library, release 0.18.1. `docs/decisions/0022-strimzi-oauth.md` has the rules.
//!
//! `options` reads their options, `validator` checks tokens, and `login` gets them.

mod login;
mod options;
mod validator;

pub(crate) use login::provider;
pub(crate) use validator::Rules;

pub(crate) const VALIDATOR: &str = "io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler";
pub(crate) const LOGIN: &str = "io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler";
/// It gives a connection the same principal as Kafka's own builder.
pub const PRINCIPAL_BUILDER: &str = "io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder";
