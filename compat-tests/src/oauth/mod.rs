//! `compat oauth`: ACLs for the groups of a real Keycloak, and Milena beside Strimzi's handler on Apache Kafka.

mod groups;
mod keycloak;
mod strimzi;
mod tokens;

use crate::{
    Outcome,
    cluster::{Release, Tools},
    side_by_side,
};

type Case = fn(&Tools) -> Outcome;

const CASES: &[(&str, Case)] = &[("keycloak", groups::run), ("strimzi", strimzi::run)];

const MODULE: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";
const STRIMZIS_PRINCIPALS: &str = "principal.builder.class=io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder\n";

/// True if all chosen cases pass.
pub(crate) fn run(tools: &Tools, only: Option<&str>) -> bool {
    side_by_side::run_with(1, "oauth", CASES, only, |_, case| case(tools))
}

/// Kafka's jars, and then Strimzi's.
fn class_path(tools: &Tools) -> Outcome<String> {
    Ok(format!(
        "{}:{}/strimzi-oauth/libs/*",
        tools.kafka_class_path(Release::V4_4_0),
        tools.dir.canonicalize()?.display()
    ))
}

/// The settings of a listener with Strimzi's handler and these options. Kafka starts only with the first option.
fn strimzis_listener(name: &str, options: &str) -> String {
    let prefix = format!("listener.name.{}.oauthbearer.sasl", name.to_lowercase());
    format!(
        "{prefix}.server.callback.handler.class=io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler\n\
         {prefix}.jaas.config={MODULE} unsecuredLoginStringClaim_sub=\"unused\" {options};\n"
    )
}
