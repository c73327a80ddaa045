//! Files and variables from the test setups of other projects.

use kafka_protocol::messages::{ApiKey, FindCoordinatorRequest, FindCoordinatorResponse};
use milena_test_nodes::{Nodes, Process, Voters, free_port, milena, run};

use crate::client::Client;

const CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

#[test]
fn a_directory_is_formatted_before_the_keystore_exists() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    nodes.add_listener(1, "SSL", "SSL");
    nodes.format(1, CLUSTER_ID, &[]);
    assert!(nodes.log_dir(1).join("meta.properties").exists());

    nodes.launch(1);
    assert_eq!(nodes.until_ended(1), Some(1));
    assert!(nodes.log(1).contains("the listener has no certificate"));
}

/// kafka-python's fixture waits for this line.
#[test]
fn a_new_scram_credential_is_logged_in_kafkas_words() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    nodes.format(1, CLUSTER_ID, &["--add-scram", "SCRAM-SHA-256=[name=first,password=secret]"]);
    nodes.start(1);
    nodes.run("configs --alter --user later --add-config SCRAM-SHA-256=[password=secret]");
    for user in ["first", "later"] {
        let rest =
            nodes.until_printed(1, &format!("Replayed UserScramCredentialRecord creating new entry for {user} "));
        assert!(rest.starts_with("with mechanism SCRAM_SHA_256."), "{rest}");
    }
}

#[test]
fn a_listeners_variable_with_a_single_underscore_gets_the_true_reason() {
    let dir = tempfile::tempdir().unwrap();
    let variables = [
        ("KAFKA_LISTENERS", "FROM_HOST://127.0.0.1:0"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "FROM_HOST:PLAINTEXT"),
        ("KAFKA_INTER_BROKER_LISTENER_NAME", "FROM_HOST"),
        ("KAFKA_LISTENER_NAME_FROM_HOST_MAX_CONNECTIONS", "100"),
    ];
    let printed = run(milena().arg("check").envs(variables).current_dir(&dir)).stdout;
    assert!(
        printed.contains("doubled in the name of an environment variable: listener.name.from.host.max.connections"),
        "{printed}"
    );
}

/// Three containers without a replication factor kept each group and each transaction on one broker.
#[test]
fn containers_without_a_factor_replicate_internal_topics_to_their_brokers() {
    let (dir, controller) = (tempfile::tempdir().unwrap(), format!("127.0.0.1:{}", free_port()));
    let start = |id: i32, role: &str, listener: &str| {
        let variables = format!(
            "CLUSTER_ID={CLUSTER_ID} KAFKA_NODE_ID={id} KAFKA_PROCESS_ROLES={role} KAFKA_LISTENERS={listener} \
             KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER KAFKA_CONTROLLER_QUORUM_VOTERS=9@{controller} \
             KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS=1 KAFKA_TRANSACTION_STATE_LOG_NUM_PARTITIONS=1"
        );
        let log_dir = dir.path().join(id.to_string());
        Process::spawn(role, milena().arg("docker").args(variables.split(' ')).env("KAFKA_LOG_DIRS", log_dir))
    };
    let start_broker = |id| start(id, "broker", &format!("PLAINTEXT://127.0.0.1:{}", free_port()));
    let use_topic = |address: &str, key_type, topic| {
        let request = FindCoordinatorRequest::default().with_key("any".into()).with_key_type(key_type);
        let mut client = Client::connect(address);
        client.send(ApiKey::FindCoordinator, 3, &request);
        let found: FindCoordinatorResponse = client.receive(ApiKey::FindCoordinator, 3);
        assert_eq!(found.error_code, 0);
        run(milena().args(["topics", "--bootstrap-server", address, "--describe", "--topic", topic])).stdout
    };

    let (_controller, mut first) = (start(9, "controller", &format!("CONTROLLER://{controller}")), start_broker(1));
    let offsets = use_topic(&first.until_ready(), 0, "__consumer_offsets");
    assert!(offsets.contains("ReplicationFactor: 1"), "{offsets}");

    let mut second = start_broker(2);
    second.until_ready();
    let mut third = start_broker(3);
    let transactions = use_topic(&third.until_ready(), 1, "__transaction_state");
    assert!(
        ["ReplicationFactor: 3", "min.insync.replicas=2"].iter().all(|it| transactions.contains(it)),
        "{transactions}"
    );
}
