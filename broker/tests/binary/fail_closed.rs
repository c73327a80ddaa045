//! A start ends if it cannot tell what it must keep closed.

use std::fs;
use std::os::unix::fs::symlink;

use milena_test_nodes::{Nodes, Voters};

use crate::client::Client;
use crate::support;

/// Starts the node, and returns its log after it has ended with a refusal.
fn refusal(nodes: &mut Nodes) -> String {
    nodes.launch(1);
    assert_eq!(nodes.until_ended(1), Some(1));
    nodes.log(1).lines().last().unwrap().to_owned()
}

/// Every error counted as "no such file". A link to itself gives an error also to root.
#[test]
fn a_marker_that_cannot_be_looked_for_is_not_absent() {
    let mut nodes = support::nodes(1, Voters::Fixed, "");
    nodes.start_all();
    nodes.stop(1);
    for name in [
        "milena-releasing",
        "milena-adopting",
        "milena-metadata.lost",
        "milena-metadata.replaced",
        "milena-metadata.old",
        "milena-metadata/catching-up",
    ] {
        let marker = nodes.log_dir(1).join(name);
        symlink(&marker, &marker).unwrap();
        let refusal = refusal(&mut nodes);
        assert!(refusal.contains(name), "{refusal}");
        fs::remove_file(marker).unwrap();
    }
    nodes.start(1);
}

/// The node fell back to the truststore in `server.properties`, which may still trust a removed certificate authority.
#[test]
fn an_unreadable_copy_of_the_dynamic_configs_stops_the_start() {
    let mut nodes = support::nodes(1, Voters::Fixed, "sasl.enabled.mechanisms=SCRAM-SHA-256");
    nodes.add_listener(1, "SECURED", "SASL_PLAINTEXT");
    nodes.set(1, "listener.name.secured.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;");
    nodes.start_all();
    nodes.stop(1);
    let copy = nodes.log_dir(1).join("milena-metadata/security.properties");
    symlink(&copy, &copy).unwrap();
    let refusal = refusal(&mut nodes);
    assert!(refusal.contains("security.properties") && refusal.contains("remove it"), "{refusal}");
}

/// Kafka had closed the listener by a dynamic config, and Milena opened it as the old file said.
#[test]
fn a_listener_that_the_dynamic_configs_lack_stays_closed() {
    let mut nodes = support::nodes(1, Voters::Fixed, "");
    nodes.start_all();
    let file = fs::read_to_string(nodes.properties_file(1)).unwrap();
    let listeners = file.lines().find_map(|line| line.strip_prefix("listeners=")).unwrap();
    assert_eq!(Client::connect(nodes.address(1)).set_broker_config("listeners", listeners), 0);
    nodes.restart(1);
    nodes.stop(1);

    nodes.add_listener(1, "OPEN", "PLAINTEXT");
    let refused = refusal(&mut nodes);
    assert!(refused.contains("differs from the listener OPEN"), "{refused}");

    let with_file = |words: &str| format!("storage {words} --config {}", nodes.properties_file(1).display());
    let storage = |words: &str| milena_test_nodes::run(support::milena().args(with_file(words).split(' ')));
    assert_eq!(storage("release").code, Some(0));
    let rehearsal = storage("adopt --dry-run");
    assert!(rehearsal.code == Some(1) && format!("{rehearsal:?}").contains("listener OPEN"), "{rehearsal:?}");
    let refused = refusal(&mut nodes);
    assert!(refused.contains("cannot be adopted") && refused.contains("listener OPEN"), "{refused}");
}

/// Burrow reported no lag after such a move.
#[test]
fn the_dry_run_warns_if_the_move_changes_the_format_of_committed_offsets() {
    for (release, warns) in [("3.9", false), ("4.0", true), ("4.1", false)] {
        let mut nodes = support::nodes(1, Voters::Fixed, "");
        let file = nodes.properties_file(1);
        let storage = |words: &str| {
            let ran = milena_test_nodes::run(
                support::milena().args(format!("storage {words} --config").split(' ')).arg(&file),
            );
            assert_eq!(ran.code, Some(0), "{ran:?}");
            ran.stdout
        };
        storage(&format!("format --cluster-id 5L6g3nShT-eMCtK--X86sw --release-version {release}"));
        nodes.start_all();
        nodes.stop(1);
        storage("release");
        assert_eq!(storage("adopt --dry-run").contains("Burrow"), warns, "{release}");
    }
}

#[test]
fn the_check_the_dry_run_and_the_start_name_each_of_strimzis_settings_that_is_refused() {
    let mut nodes = support::nodes(1, Voters::Fixed, "");
    nodes.start_all();
    nodes.stop(1);
    let run = |nodes: &Nodes, words: &str| {
        let ran = milena_test_nodes::run(support::milena().args(words.split(' ')).arg(nodes.properties_file(1)));
        (ran.code, ran.stdout + &ran.stderr)
    };
    assert_eq!(run(&nodes, "storage release --config").0, Some(0));

    nodes.add_listener(1, "USERS", "SASL_PLAINTEXT");
    let prefix = "listener.name.users.oauthbearer.sasl";
    let with = |options: &str| {
        format!(
            "sasl.enabled.mechanisms=OAUTHBEARER
             principal.builder.class=io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder
             {prefix}.server.callback.handler.class=io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler
             {prefix}.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
             oauth.jwks.endpoint.uri='http://127.0.0.1:{}' oauth.fail.fast=false oauth.valid.issuer.uri=provider {options};",
            milena_test_nodes::free_port()
        )
    };
    nodes.set(1, &with("oauth.groups.claim='$.groups'"));
    for words in ["check", "storage adopt --dry-run --config"] {
        let (code, said) = run(&nodes, words);
        assert!(
            code == Some(0) && said.contains("applies no ACL to the groups in oauth.groups.claim"),
            "{words}: {said}"
        );
    }

    let authorizer = "io.strimzi.kafka.oauth.server.authorizer.KeycloakAuthorizer";
    for (lines, name) in [
        (with("oauth.introspection.endpoint.uri=x"), "oauth.introspection.endpoint.uri"),
        (with("oauth.custom.claim.check=x"), "oauth.custom.claim.check"),
        (format!("{}\nauthorizer.class.name={authorizer}", with("")), authorizer),
    ] {
        nodes.set(1, &lines);
        for words in ["check", "storage adopt --dry-run --config"] {
            let (code, said) = run(&nodes, words);
            assert!(code == Some(1) && said.contains(name), "{words}: {said}");
        }
        assert!(refusal(&mut nodes).contains(name));
    }
}
