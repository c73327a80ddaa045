//! The nodes log in to each other over TLS, and Kafka's controller judges a client of Milena by the client's own name.

use std::{fmt::Write as _, fs};

use super::{KAFKA, MILENA, begin, replicas, tool, tool_at};
use crate::{
    Outcome,
    cluster::STORES,
    moving::{clients::create_topic, site::Site},
    zookeeper::setup::{require, until},
};

const LOGIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SUPER_USERS: &str = "super.users=User:ANONYMOUS;User:node";

/// The nodes use TLS and SASL on the listeners `SCRAM` and `CONTROLLER`.
pub(super) fn settings() -> Outcome<String> {
    let mut settings = format!(
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_SSL,SCRAM:SASL_SSL\n\
         inter.broker.listener.name=SCRAM\n\
         sasl.enabled.mechanisms=PLAIN\n\
         sasl.mechanism.inter.broker.protocol=PLAIN\n\
         sasl.mechanism.controller.protocol=PLAIN\n\
         ssl.keystore.type=PEM\n\
         ssl.keystore.location={STORES}/broker.pem\n\
         ssl.truststore.type=PEM\n\
         ssl.truststore.location={STORES}/ca.pem\n\
         allow.everyone.if.no.acl.found=false\n\
         auto.create.topics.enable=true\n\
         {SUPER_USERS}\n"
    );
    for listener in ["scram", "controller"] {
        let users = ["node", "alice", "bob"].map(|user| format!(r#"user_{user}="secret""#)).join(" ");
        let jaas = format!(r#"{LOGIN} username="node" password="secret" {users};"#);
        writeln!(settings, "listener.name.{listener}.plain.sasl.jaas.config={jaas}")?;
    }
    Ok(settings)
}

pub(super) fn settings_of_client(user: &str) -> String {
    format!(
        "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nssl.truststore.type=PEM\nssl.truststore.location={STORES}/ca.pem\n\
         sasl.jaas.config={LOGIN} username=\"{user}\" password=\"secret\";\n"
    )
}

/// Runs a tool as this user. `option` names the file with the client's settings.
fn as_user(site: &Site, user: &str, (line, option): (&str, &str), input: &str) -> Outcome<String> {
    let file = site.node(MILENA).scratch_dir().join(user);
    fs::write(&file, settings_of_client(user))?;
    tool_at(site, &site.bootstrap_with_scram(), &format!("{line} {option} {}", file.display()), input)
}

pub(super) fn with_tls_sasl_and_acls(site: &mut Site) -> Outcome {
    site.all().into_iter().try_for_each(|id| site.node(id).add_settings(&settings()?))?;
    // Milena lets bob do everything, so only the controller can refuse him.
    site.node(MILENA).add_settings(&format!("{SUPER_USERS};User:bob\n"))?;
    begin(site)?;

    create_topic(site, "both", &format!("--replica-assignment {KAFKA}:{MILENA},{MILENA}:{KAFKA}"))?;
    let lines = (0..20).map(|key| format!("{key}\tline\n")).collect::<Vec<_>>().concat();
    tool_at(site, &site.bootstrap(), "console-producer --topic both --reader-property parse.key=true", &lines)?;
    replicas::until_equal(site)?;

    // From here on every request reaches Milena.
    site.stop(&[KAFKA])?;
    tool(
        site,
        "acls --add --allow-principal User:alice --allow-host 127.0.0.1 --operation All --topic alice --resource-pattern-type prefixed",
    )?;
    let admin = |user, line: &str| as_user(site, user, (line, "--command-config"), "");
    let create = |user, topic| admin(user, &format!("topics --create --topic {topic} --replication-factor 1"));
    create("alice", "alice-1")?;
    for refused in [
        create("alice", "other"),
        create("bob", "other"),
        admin("bob", "topics --delete --topic alice-1"),
        admin("bob", "configs --alter --topic alice-1 --add-config retention.ms=1"),
        admin("bob", "acls --add --allow-principal User:bob --operation All --cluster"),
    ] {
        let error = refused.err().ok_or("a request without permission has succeeded")?.to_string();
        require(error.to_lowercase().contains("authoriz"), &format!("a denial, not {error}"))?;
    }

    let said = admin("alice", "delegation-tokens --create --max-life-time-period -1")?;
    require(said.contains("User:alice") && !said.contains("User:node"), &format!("a token of alice: {said}"))?;
    let hmac = said.split_whitespace().find(|word| word.ends_with("==")).ok_or("no HMAC")?;
    // The controller computes the token's HMAC after its response.
    until(|| admin("alice", &format!("delegation-tokens --renew --renew-time-period -1 --hmac {hmac}")))?;
    let expire = format!("delegation-tokens --expire --expiry-time-period -1 --hmac {hmac}");
    require(admin("bob", &expire).is_err(), "that bob cannot expire the token of alice")?;
    admin("alice", &expire)?;

    // A producer asks for a missing topic. Only the list of topics shows whether that was allowed.
    for user in ["bob", "alice"] {
        let line = format!("console-producer --topic {user}-2 --max-block-ms 3000");
        _ = as_user(site, user, (&line, "--command-config"), "line\n");
    }
    until(|| {
        let topics = tool(site, "topics --list")?;
        require(topics.lines().eq(["alice-1", "alice-2", "both"]), &format!("only the topics of alice: {topics}"))
    })?;
    site.require_no_errors(MILENA)
}
