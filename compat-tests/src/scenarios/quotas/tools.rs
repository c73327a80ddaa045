//! `kafka-configs.sh` for users, clients and addresses, `kafka-client-metrics.sh` and `kafka-delegation-tokens.sh`.

use std::fs;

use super::until_metadata_is_applied;
use crate::{Outcome, cluster::Config, context::Context, scenarios::cli};

pub(super) const WITH_TOKENS: Config = &[
    ("(listeners)", "SECURE:SASL_PLAINTEXT"),
    ("delegation.token.secret.key", "secret"),
    ("sasl.enabled.mechanisms", "SCRAM-SHA-512"),
    (
        "listener.name.secure.scram-sha-512.sasl.jaas.config",
        "org.apache.kafka.common.security.scram.ScramLoginModule required;",
    ),
];

const CONFIG_COMMAND: &str = "org.apache.kafka.tools.ConfigCommand";
const METRICS_COMMAND: &str = "org.apache.kafka.tools.ClientMetricsCommand";
const TOKEN_COMMAND: &str = "org.apache.kafka.tools.DelegationTokenCommand";

/// Runs a tool once for each step, and waits until the broker has applied the changes.
fn run_and_apply(context: &mut Context<'_>, class: &str, steps: &[(&str, &str)]) -> Outcome {
    for (step, words) in steps {
        cli::run(context, step, class, words, "")?;
    }
    until_metadata_is_applied(context)
}

pub(super) fn configs_of_clients(context: &mut Context<'_>) -> Outcome {
    let changes = [
        ("user", "--alter --user a --add-config producer_byte_rate=10485760,consumer_byte_rate=2048"),
        ("default-client", "--alter --entity-type clients --entity-default --add-config request_percentage=900"),
        ("user-and-client", "--alter --user a --client c --add-config controller_mutation_rate=0.5"),
        ("ip", "--alter --entity-type ips --entity-name 127.0.0.9 --add-config connection_creation_rate=5"),
        ("scram", "--alter --user a --add-config SCRAM-SHA-256=[iterations=8192,password=secret]"),
        ("few-iterations", "--alter --user a --add-config SCRAM-SHA-512=[iterations=1,password=secret]"),
        ("scram-and-quota", "--alter --user a --add-config SCRAM-SHA-512=[password=secret],request_percentage=1"),
        ("scram-of-the-default", "--alter --user-defaults --add-config SCRAM-SHA-512=[password=secret]"),
        ("scram-of-a-client", "--alter --client c --add-config SCRAM-SHA-512=[password=secret]"),
        ("unknown-key", "--alter --user a --add-config unknown=1"),
        ("unknown-key-of-an-ip", "--alter --ip-defaults --add-config producer_byte_rate=1"),
        ("unknown-keys-of-an-ip", "--alter --ip-defaults --add-config x=1,y=2"),
        ("unknown-entity-type", "--alter --entity-type x --entity-name a --add-config x=1"),
        ("not-a-number", "--alter --user a --add-config producer_byte_rate=x"),
        ("delete-unknown", "--alter --user a --delete-config x,y"),
        ("delete-absent", "--alter --user a --delete-config request_percentage"),
    ];
    run_and_apply(context, CONFIG_COMMAND, &changes)?;
    let descriptions = [
        ("describe-users", "--describe --entity-type users"),
        ("describe-clients", "--describe --entity-type clients"),
        ("describe-both", "--describe --entity-type users --entity-type clients"),
        ("describe-ips", "--describe --entity-type ips"),
        ("delete-quota", "--alter --user a --delete-config consumer_byte_rate"),
        ("delete-scram", "--alter --user a --delete-config SCRAM-SHA-256"),
    ];
    run_and_apply(context, CONFIG_COMMAND, &descriptions)?;
    run_and_apply(context, CONFIG_COMMAND, &[("describe-the-rest", "--describe --user a")])
}

pub(super) fn client_metrics_tool(context: &mut Context<'_>) -> Outcome {
    let changes = [
        ("alter", "--alter --name one --metrics a,b --metrics c --match client_id=x"),
        ("invalid", "--alter --name one --interval 5"),
    ];
    run_and_apply(context, METRICS_COMMAND, &changes)?;
    let as_configs = [
        ("configs-describe", "--describe --all --entity-type client-metrics"),
        ("configs-alter", "--alter --client-metrics one --add-config interval.ms=1000"),
    ];
    run_and_apply(context, CONFIG_COMMAND, &as_configs)?;
    let steps = [("list", "--list"), ("describe", "--describe"), ("delete", "--delete --name one")];
    run_and_apply(context, METRICS_COMMAND, &steps)?;
    run_and_apply(context, METRICS_COMMAND, &[("list-none", "--list"), ("describe-unknown", "--describe --name one")])
}

/// The owner logs in with a credential that `kafka-configs.sh` has made.
pub(super) fn delegation_tokens_tool(context: &mut Context<'_>) -> Outcome {
    let add_user = "--alter --user owner --add-config SCRAM-SHA-512=[password=secret]";
    run_and_apply(context, CONFIG_COMMAND, &[("add-user", add_user)])?;
    let file = tempfile::NamedTempFile::new()?;
    let login = "org.apache.kafka.common.security.scram.ScramLoginModule required username=owner password=secret;";
    fs::write(
        &file,
        format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config={login}"),
    )?;
    let (server, path) = (context.cluster.listener("SECURE").join(","), file.path().to_string_lossy());
    let mut tool = |step: &str, words: &str| -> Outcome<String> {
        let mut arguments = vec!["--bootstrap-server", &server, "--command-config", &path];
        arguments.extend(words.split(' '));
        let printed = context.tool(step, TOKEN_COMMAND, &arguments, "")?;
        until_metadata_is_applied(context).map(|()| printed)
    };
    let created = tool("create", "--create --max-life-time-period -1 --renewer-principal User:other")?;
    let hmac = created.split_whitespace().find(|word| word.ends_with("==")).ok_or("no HMAC was printed")?;
    tool("describe", "--describe")?;
    tool("describe-by-owner", "--describe --owner-principal User:owner")?;
    tool("renew", &format!("--renew --renew-time-period 600000 --hmac {hmac}"))?;
    tool("expire", &format!("--expire --expiry-time-period -1 --hmac {hmac}"))?;
    tool("renew-removed", &format!("--renew --renew-time-period -1 --hmac {hmac}"))?;
    run_and_apply(context, CONFIG_COMMAND, &[("delete-user", "--alter --user owner --delete-config SCRAM-SHA-512")])
}
