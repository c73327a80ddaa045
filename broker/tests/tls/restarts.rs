//! What a node knows of its dynamic configs and its users before it has reached the quorum.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use super::cluster::{SASL, login};
use super::node::{ADMIN, MUTUAL, Node, STORES, fails, nodes, until};

/// The nodes joined the quorum with the certificate of their file, so none started once that had expired.
#[test]
fn a_cluster_restarts_with_the_certificates_of_its_dynamic_configs() {
    let (mut nodes, first) = (nodes::<2>(), tempfile::NamedTempFile::new().unwrap());
    fs::copy(format!("{STORES}/broker.pem"), &first).unwrap();
    let settings = [MUTUAL, &format!("ssl.keystore.location={}", first.path().display())];
    let start = |nodes: &mut [Node; 2]| {
        nodes.iter_mut().for_each(Node::kill);
        for node in &mut *nodes {
            node.start(&settings);
        }
        nodes.iter().for_each(Node::serves);
    };
    start(&mut nodes);
    let renewal =
        ["broker", "controller"].map(|name| format!("listener.name.{name}.ssl.keystore.location=renewed.pem"));
    for (id, node) in nodes.iter().enumerate() {
        node.tool(ADMIN, &format!("configs --broker {id} --alter --add-config {}", renewal.join(","))).unwrap();
    }

    fs::copy(format!("{STORES}/expired.pem"), &first).unwrap();
    for node in &nodes {
        until("the renewal is kept", || node.check(&settings).is_ok());
    }
    start(&mut nodes);
    fs::write(&first, "").unwrap();
    start(&mut nodes);
}

#[test]
fn a_node_starts_with_its_file_if_a_dynamic_keystore_is_gone() {
    let ([mut node], second) = (nodes(), tempfile::NamedTempFile::new().unwrap());
    fs::copy(format!("{STORES}/renewed.pem"), &second).unwrap();
    node.start(&[MUTUAL]).serves();
    let key = format!("listener.name.broker.ssl.keystore.location={}", second.path().display());
    node.tool(ADMIN, &format!("configs --broker 0 --alter --add-config {key}")).unwrap();
    drop(second);
    until("the change is kept", || {
        node.check(&[MUTUAL]).unwrap().contains("starts with the keystore from the configuration file")
    });
    node.start(&[MUTUAL]).serves();
    node.tool(ADMIN, "topics --list").unwrap();
}

/// A missing keystore used to bring back the file's truststore and its `ssl.client.auth`.
#[test]
fn only_the_keystore_falls_back_to_the_file() {
    let ([mut node], dir) = (nodes(), tempfile::tempdir().unwrap());
    let [keys, trust] = ["renewed.pem", "ca.jks"].map(|name| {
        fs::copy(format!("{STORES}/{name}"), dir.path().join(name)).unwrap();
        dir.path().join(name).display().to_string()
    });
    let open = [MUTUAL, "listener.name.broker.ssl.client.auth=none"];
    node.start(&open).serves();
    let changes = [
        format!("keystore.location={keys}"),
        format!("truststore.location={trust}"),
        "client.auth=required".to_owned(),
    ];
    let changes = changes.map(|change| format!("listener.name.broker.ssl.{change}")).join(",");
    node.tool(ADMIN, &format!("configs --broker 0 --alter --add-config {changes}")).unwrap();
    until("the change is kept", || node.kept_configs().exists());

    fs::remove_file(keys).unwrap();
    node.start(&open).serves();
    node.tool(ADMIN, "topics --list").unwrap();
    assert!(node.tool("ssl.keystore.location=foreign.pem", "topics --list").is_err());

    fs::remove_file(&trust).unwrap();
    node.refuses(&open, "cannot use the dynamic configs in");
}

#[test]
fn a_node_that_stops_using_tls_forgets_the_passwords_that_are_deleted() {
    let [mut node] = nodes();
    let key = "listener.name.broker.ssl.key.password";
    let has_password = |node: &Node| fs::read_to_string(node.kept_configs()).is_ok_and(|it| it.contains("key-secret"));
    node.start(&[MUTUAL]).serves();
    node.tool(ADMIN, &format!("configs --broker 0 --alter --add-config {key}=key-secret")).unwrap();
    until("the password is kept", || has_password(&node));

    node.start(&["listener.security.protocol.map=BROKER:PLAINTEXT,CONTROLLER:PLAINTEXT"]).serves();
    node.tool("security.protocol=PLAINTEXT", &format!("configs --broker 0 --alter --delete-config {key}")).unwrap();
    until("the password is gone", || !has_password(&node));
}

#[test]
fn only_the_nodes_user_may_read_the_copy_of_the_dynamic_configs() {
    let [mut node] = nodes();
    let copy = node.kept_configs();
    let mode = || fs::metadata(&copy).unwrap().permissions().mode() & 0o777;
    node.start(&[MUTUAL]).serves();
    let key = "listener.name.broker.ssl.keystore.location=renewed.pem";
    node.tool(ADMIN, &format!("configs --broker 0 --alter --add-config {key}")).unwrap();
    until("the change is kept", || copy.exists());
    assert_eq!(mode(), 0o600);
    assert_eq!(fs::metadata(copy.parent().unwrap()).unwrap().permissions().mode() & 0o007, 0);

    fs::set_permissions(&copy, Permissions::from_mode(0o644)).unwrap();
    node.start(&[MUTUAL]).serves();
    assert_eq!(mode(), 0o600);
}

#[test]
fn a_dynamic_password_may_refer_to_a_provider_of_the_file() {
    let ([mut node], secrets) = (nodes(), tempfile::NamedTempFile::new().unwrap());
    fs::write(&secrets, "key=key-secret").unwrap();
    let providers = "config.providers=file | config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider";
    let alter = format!(
        "configs --broker 0 --alter --add-config listener.name.broker.ssl.keystore.location=broker-aes.pem,\
         listener.name.broker.ssl.key.password=${{file:{}:key}}",
        secrets.path().display()
    );
    node.start(&[MUTUAL]).serves();
    fails(node.tool(ADMIN, &alter), "config.providers in the configuration file does not list file");
    node.start(&[MUTUAL, providers]).serves();
    node.tool(ADMIN, &alter).unwrap();
    node.start(&[MUTUAL, providers]).serves();
    node.tool(ADMIN, "topics --list").unwrap();
    assert!(!node.log().contains("ERROR"));
}

#[test]
fn dynamic_sasl_configs_are_stored_and_the_mechanisms_change_at_the_next_start() {
    let [mut node] = nodes();
    let scram = "listener.name.broker.scram-sha-256.sasl.jaas.config=\
                 org.apache.kafka.common.security.scram.ScramLoginModule required username=broker password=right;";
    node.start(&[SASL, scram]).serves();
    let alter = |keys: &str| node.tool(&login("right"), &format!("configs --broker 0 --alter --add-config {keys}"));
    fails(alter("sasl.enabled.mechanisms=[PLAIN,GSSAPI]"), "GSSAPI");
    fails(alter("sasl.enabled.mechanisms=SCRAM-SHA-256"), "must be included in sasl.enabled.mechanisms");
    alter("listener.name.broker.plain.sasl.jaas.config=unused").unwrap();
    node.logs("listener.name.broker.plain.sasl.jaas.config has no effect");
    alter("sasl.enabled.mechanisms=SCRAM-SHA-256,sasl.mechanism.inter.broker.protocol=SCRAM-SHA-256").unwrap();
    node.logs("takes effect after the next restart");
    node.tool(&login("right"), "topics --list").unwrap();

    node.start(&[SASL, scram]).serves();
    fails(node.tool(&login("right"), "topics --list"), "SCRAM-SHA-256");
    assert_eq!(node.leader(&login("right")), Ok(0));
}

/// SCRAM credentials are in the metadata, which new controllers can only write together.
#[test]
fn controllers_with_scram_form_a_quorum_with_the_users_of_the_format_command() {
    let scram = |text: &str| {
        let text = text.replace("=PLAIN", "=SCRAM-SHA-256").replace(".plain.sasl", ".scram-sha-256.sasl");
        text.replace("plain.PlainLoginModule", "scram.ScramLoginModule")
    };
    let (mut nodes, settings) = (nodes::<3>(), scram(SASL));
    for node in &mut nodes[..2] {
        node.format(&[&settings], "--add-scram=SCRAM-SHA-256=[name=broker,password=right]");
        node.start(&[&settings]);
    }
    nodes[..2].iter().for_each(Node::serves);

    // Once there is metadata, the first password no longer counts.
    let change = "configs --alter --entity-type users --entity-name broker --add-config SCRAM-SHA-256=[password=new]";
    nodes[0].tool(&scram(&login("right")), change).unwrap();
    for node in &nodes[..2] {
        until("the new password counts", || node.tool(&scram(&login("new")), "topics --list").is_ok());
    }
    nodes[2].start(&[&settings]);
    nodes[0].logs("the password is wrong");
}
