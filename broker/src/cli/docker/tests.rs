//! Variables and files of containers, and the keys that they make.

use std::fs;

use super::*;

const MOUNTS: &str = "proc/self/mountinfo";
const MOUNTED_FILE: &str = "mnt/shared/config/server.properties";
const FORMATTED: (&str, &str) = ("var/lib/kafka/data/meta.properties", "");

/// `variables` are separated by ` & `.
fn translated(variables: &str, files: &[(&str, &str)]) -> Result<Setup, String> {
    let root = tempfile::tempdir().unwrap();
    for (file, text) in files {
        let file = root.path().join(file);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    }
    translate(variables.split(" & ").flat_map(property), root.path())
}

/// `expected` has keys and variables; one without a value must not be set.
#[track_caller]
fn check(variables: &str, files: &[(&str, &str)], expected: &[&str]) -> Setup {
    let setup = translated(variables, files).unwrap();
    for line in expected {
        let (name, value) = line.split_once('=').unwrap();
        assert_eq!(setup.key(name).or(setup.variable(name)).unwrap_or_default(), value, "{name}");
    }
    setup
}

#[test]
fn a_container_serves_all_interfaces() {
    check("", &[], &["listeners=PLAINTEXT://:9092", "advertised.listeners=PLAINTEXT://localhost:9092"]);
    check("KAFKA_CFG_ZOOKEEPER_CONNECT=zk:2181", &[], &["listeners=PLAINTEXT://:9092", "advertised.listeners="]);
    check("KAFKA_ADVERTISED_LISTENERS=A://h:1,B://[::1]:2,", &[], &["listeners=A://0.0.0.0:1,B://0.0.0.0:2"]);
    check("KAFKA_ADVERTISED_LISTENERS=A://h:1 & KAFKA_CFG_LISTENERS=A://:2", &[], &["listeners=A://:2"]);
    check("KAFKA_ADVERTISED_LISTENERS=A://h:1", &[(MOUNTED_FILE, "listeners=B://:2")], &["listeners=A://0.0.0.0:1"]);
}

#[test]
fn a_host_and_a_port_become_listeners() {
    let expected = ["listeners=PLAINTEXT://:9094", "advertised.listeners=PLAINTEXT://h:19094", "port="];
    let setup = check("KAFKA_PORT=9094 & KAFKA_ADVERTISED_HOST_NAME=h & KAFKA_ADVERTISED_PORT=19094", &[], &expected);
    assert!(setup.extras.warnings.is_empty());
    let setup = check("HOSTNAME_COMMAND=echo h", &[], &["advertised.listeners=PLAINTEXT://h:9092"]);
    assert!(setup.extras.warnings[0].contains("KAFKA_ADVERTISED_PORT"));
}

#[test]
fn commands_give_values() {
    let variables = "PORT_COMMAND=echo 7 & BROKER_ID_COMMAND=echo ${POD##*-} & POD=kafka-2 & \
                     KAFKA_ADVERTISED_LISTENERS=A://h:_{PORT_COMMAND}";
    check(variables, &[], &["advertised.listeners=A://h:7", "broker.id=2"]);
    assert!(translated("RACK_COMMAND=false | cat", &[]).is_err());
}

#[test]
fn the_data_goes_to_the_volume_and_stays_where_it_is() {
    let (volume, file) = ((MOUNTS, "1 2 8:1 /volume /bitnami rw"), (MOUNTED_FILE, "log.dirs=/bitnami/file"));
    check("KAFKA_CFG_NODE_ID=0", &[], &["log.dirs=/var/lib/kafka/data"]);
    check("", &[volume], &["log.dirs=/bitnami/kafka/data"]);
    check("", &[volume, file], &["log.dirs=/bitnami/file"]);
    check("", &[(MOUNTS, "1 2 0:1 / / rw"), file], &["log.dirs=/var/lib/kafka/data"]);
    check("KAFKA_CFG_LOG_DIRS=/variable", &[FORMATTED], &["log.dirs=/var/lib/kafka/data"]);
    check("", &[volume, file, FORMATTED], &["log.dirs=/var/lib/kafka/data"]);
    check("KAFKA_LOG_DIRS=/variable", &[volume, file, FORMATTED], &["log.dirs=/variable"]);
    let volume = (MOUNTS, "1 2 8:1 /volume /kafka rw");
    check("KAFKA_ZOOKEEPER_CONNECT=zk & KAFKA_BROKER_ID=2", &[volume], &["log.dirs=/kafka/kafka-logs-2"]);
}

#[test]
fn only_new_directories_get_a_cluster_id() {
    check("", &[], &["CLUSTER_ID=5L6g3nShT-eMCtK--X86sw"]);
    check("KAFKA_KRAFT_CLUSTER_ID=c", &[], &["CLUSTER_ID=c"]);
    check("", &[FORMATTED], &["CLUSTER_ID="]);
    check("KAFKA_ZOOKEEPER_CONNECT=zk", &[], &["CLUSTER_ID="]);
}

#[test]
fn stores_and_their_passwords_come_from_the_secrets() {
    let variables = "KAFKA_SSL_KEYSTORE_FILENAME=k.jks & KAFKA_SSL_KEY_CREDENTIALS=creds";
    let expected =
        ["ssl.keystore.location=/etc/kafka/secrets/k.jks", "ssl.key.password=secret", "ssl.key.credentials="];
    check(variables, &[("etc/kafka/secrets/creds", "secret\n")], &expected);
    assert!(translated(variables, &[]).is_err());
}

#[test]
fn bitnamis_certificates_ask_for_those_of_clients() {
    let files = [("bitnami/kafka/config/certs/kafka.keystore.jks", ""), ("run/secret", "secret")];
    let expected = [
        "ssl.keystore.location=/bitnami/kafka/config/certs/kafka.keystore.jks",
        "ssl.keystore.password=secret",
        "ssl.client.auth=required",
    ];
    check("KAFKA_CFG_LISTENERS=SSL://:1 & KAFKA_CERTIFICATE_PASSWORD_FILE=/run/secret", &files, &expected);
}

#[test]
fn bitnamis_users_become_jaas_text_and_scram_users() {
    let users = "KAFKA_CFG_LISTENERS=SASL_SSL://:1,PLAINTEXT://:2 & KAFKA_CLIENT_USERS=a,b";
    let expected = "listener.name.sasl_ssl.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
                    required user_a=\"x\" user_b=\"y\\\"\";";
    let setup = check(&format!("{users} & KAFKA_CLIENT_PASSWORDS=x;y\""), &[], &[expected]);
    assert_eq!(setup.extras.scram_users.len(), 4);
    assert!(translated(users, &[]).is_err());
}

#[test]
fn bitnamis_default_user_is_not_added_to_other_users() {
    for variables in [
        "KAFKA_LISTENERS=SASL_SSL://:1",
        "KAFKA_CFG_LISTENERS=SASL_SSL://:1 & KAFKA_OPTS=-Djava.security.auth.login.config=/jaas",
        "KAFKA_CFG_LISTENERS=SASL_SSL://:1 & KAFKA_LISTENER_NAME_SASL__SSL_SCRAM-SHA-256_SASL_JAAS_CONFIG=x",
    ] {
        let setup = check(variables, &[], &["listener.name.sasl_ssl.plain.sasl.jaas.config="]);
        assert!(setup.extras.scram_users.is_empty());
    }
}

#[test]
fn bitnamis_default_password_replaces_no_configured_one() {
    let between = "KAFKA_CFG_INTER_BROKER_LISTENER_NAME=SASL_SSL";
    for more in [
        "KAFKA_CLIENT_USERS=a",
        between,
        &format!("{between} & KAFKA_CLIENT_USERS=a & KAFKA_OPTS=-Djava.security.auth.login.config=/jaas"),
    ] {
        let variables = format!(
            "KAFKA_CFG_LISTENERS=SASL_SSL://:1 & KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL=SCRAM-SHA-256 & \
             KAFKA_CLIENT_PASSWORDS=x & {more}"
        );
        let setup = check(&variables, &[], &["inter.broker.listener.name=SASL_SSL"]);
        assert!(!setup.key("listener.name.sasl_ssl.plain.sasl.jaas.config").unwrap_or_default().contains("bitnami"));
        assert!(setup.extras.scram_users.iter().all(|(_, user)| user.password == "x"), "{more}");
    }
}

#[test]
fn transactions_get_as_many_replicas_as_offsets() {
    let offsets = "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=2";
    check(offsets, &[], &["transaction.state.log.replication.factor=2"]);
    let both = format!("{offsets} & KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR=1");
    check(&both, &[], &["transaction.state.log.replication.factor=1"]);
}
