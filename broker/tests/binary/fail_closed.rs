//! A start ends if it cannot tell what it must keep closed.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt as _, symlink};

use milena_test_nodes::{Nodes, Process, Voters, command_of, free_port, run, until};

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
    let storage = |words: &str| run(support::milena().args(with_file(words).split(' ')));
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
            let ran = run(support::milena().args(format!("storage {words} --config").split(' ')).arg(&file));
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
        let ran = run(support::milena().args(words.split(' ')).arg(nodes.properties_file(1)));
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
            free_port()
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

/// With the usual umask, all local users could read the records.
#[test]
fn only_new_log_dirs_and_stores_are_closed_to_other_users() {
    let mut nodes = support::lone_node("");
    let top = nodes.dir().join("parent");
    let mode = |name: &str| fs::metadata(top.join(name)).unwrap().permissions().mode() & 0o777;
    let milena = |words: &str| {
        let mut command = command_of("/bin/sh");
        command.args(["-c", "umask 002; exec \"$@\"", "sh", support::MILENA]).args(words.split(' '));
        command
    };
    let at = top.display();

    nodes.set(1, &format!("log.dirs={at}/formatted\nmetadata.log.dir={at}/metadata"));
    let file = nodes.properties_file(1).display().to_string();
    let formatted = run(&mut milena(&format!("storage format -t 5L6g3nShT-eMCtK--X86sw --standalone -c {file}")));
    assert_eq!(formatted.code, Some(0), "{formatted:?}");
    fs::create_dir(top.join("old")).unwrap();
    fs::set_permissions(top.join("old"), fs::Permissions::from_mode(0o755)).unwrap();
    nodes.set(1, &format!("log.dirs={at}/formatted,{at}/old,{at}/new"));
    let mut node = Process::spawn("node", &mut milena(nodes.properties_file(1).to_str().unwrap()));
    let address = node.until_ready();
    for store in ["store", "old"] {
        fs::write(top.join("keys"), format!("rsm.config.dir={at}/{store}")).unwrap();
        let saved = run(&mut milena(&format!("backup --store {at}/keys run --bootstrap-server {address}")));
        assert_eq!(saved.code, Some(0), "{saved:?}");
    }

    assert_eq!(["formatted", "metadata", "new", "store", "old/backup"].map(mode), [0o770; 5]);
    assert_eq!([".", "old"].map(mode), [0o775, 0o755]);
}

#[test]
fn a_new_node_refuses_bitnamis_default_password() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
    let docker = |more: &[&str]| {
        let mut command = support::milena();
        command.arg("docker").args(more).env("KAFKA_CFG_LOG_DIRS", dir.path().join("data")).envs([
            ("KAFKA_CFG_LISTENERS", format!("SASL_PLAINTEXT://127.0.0.1:{port}")),
            ("KAFKA_CFG_ADVERTISED_LISTENERS", format!("SASL_PLAINTEXT://127.0.0.1:{port}")),
            ("KAFKA_CFG_INTER_BROKER_LISTENER_NAME", "SASL_PLAINTEXT".to_owned()),
        ]);
        command
    };
    let mut lines = Vec::new();
    for words in [&[][..], &["--check"], &[]] {
        let mut node = Process::spawn("refused", &mut docker(words));
        assert_eq!(node.until_ended(), Some(1));
        lines = node.log().split('"').filter(|it| it.ends_with("=bitnami")).map(str::to_owned).collect();
        assert_eq!(lines, ["KAFKA_INTER_BROKER_PASSWORD=bitnami", "KAFKA_CLIENT_PASSWORDS=bitnami"]);
    }

    let client = dir.path().join("client.properties");
    let keys = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=\
                org.apache.kafka.common.security.plain.PlainLoginModule required username=user password=bitnami;";
    fs::write(&client, keys).unwrap();
    for (more, warns) in [(lines.iter().map(String::as_str).collect(), false), (Vec::new(), true)] {
        assert_eq!(run(docker(&more).arg("--check")).code, Some(0));
        let mut node = Process::spawn("node", &mut docker(&more));
        node.until_printed("Kafka Server started");
        let words = format!("topics --list --bootstrap-server 127.0.0.1:{port} --command-config");
        assert_eq!(run(support::milena().args(words.split(' ')).arg(&client)).code, Some(0));
        assert_eq!(node.log().contains("default password"), warns);
        node.end("TERM");
    }
}

/// Each such node formed its own cluster. 0.0.0.0 leads to this machine, but is no loopback address.
#[test]
fn a_new_node_waits_for_a_remote_zookeeper() {
    let zookeeper = TcpListener::bind("127.0.0.1:0").unwrap();
    zookeeper.set_nonblocking(true).unwrap();
    let port = zookeeper.local_addr().unwrap().port();
    let dir = tempfile::tempdir().unwrap();
    let start = |more: &str| {
        let keys =
            format!("listeners=PLAINTEXT://127.0.0.1:0\nlog.dirs=data\nzookeeper.connection.timeout.ms=1\n{more}");
        fs::write(dir.path().join("server.properties"), keys).unwrap();
        Process::spawn("node", support::milena().arg("server.properties").current_dir(&dir))
    };
    let connect = format!("zookeeper.connect=0.0.0.0:{port}");

    for more in ["", "default.replication.factor=3"] {
        let mut node = start(&format!("{connect}\n{more}"));
        for _ in 0..3 {
            until("the node tries again", || zookeeper.accept().ok());
        }
        assert!(node.log().contains("waits for ZooKeeper"), "{}", node.log());
        assert_eq!(node.end("TERM"), Some(143));
    }
    assert_eq!(start(&format!("{connect}\nzookeeper.ssl.client.enable=true")).until_ended(), Some(1));
    assert!(!dir.path().join("data/meta.properties").exists());

    start("").until_ready();
    start(&connect).until_ready();
}

/// The objects went to a directory named `"` below the working directory.
#[test]
fn a_quoted_store_is_refused_unless_it_has_data() {
    let nodes = support::lone_node("remote.log.storage.system.enable=true\nrsm.config.dir=\"tier\"");
    let (dir, file) = (nodes.dir().to_owned(), nodes.properties_file(1));
    let milena = |words: &[&str]| Process::spawn("node", support::milena().args(words).arg(&file).current_dir(&dir));
    for words in [&["check"][..], &[]] {
        let mut refused = milena(words);
        assert_eq!(refused.until_ended(), Some(1));
        assert!(refused.log().contains("rsm.config.dir: the quotes are part of the value"), "{}", refused.log());
    }

    fs::create_dir_all(dir.join("\"tier\"/cluster")).unwrap();
    let mut node = milena(&[]);
    node.until_ready();
    assert!(node.log().contains("The store stays in"));
}
