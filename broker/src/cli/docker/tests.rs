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
fn a_container_without_a_file_delays_new_groups_as_the_images_do() {
    check("", &[], &["group.initial.rebalance.delay.ms=3000"]);
    check("KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=0", &[], &["group.initial.rebalance.delay.ms=0"]);
    check("", &[(MOUNTED_FILE, "node.id=1")], &["group.initial.rebalance.delay.ms="]);
}

#[test]
fn a_refusal_names_both_retentions_and_no_secret() {
    let refusal = |variables| translated(variables, &[]).map(drop).unwrap_err();
    let both = refusal("KAFKA_CFG_LOG_RETENTION_HOURS=17 & KAFKA_LOG_RETENTION_HOURS=9000");
    assert!(both.starts_with("KAFKA_CFG_LOG_RETENTION_HOURS=17 and KAFKA_LOG_RETENTION_HOURS=9000 "), "{both}");
    assert!(!refusal("KAFKA_CFG_SASL_JAAS_CONFIG=secret & KAFKA_SASL_JAAS_CONFIG=other-secret").contains("secret"));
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

const OF_ZOOKEEPER: &str = "version=0\nbroker.id=1001";
const GUARDED: &str = "version=1-in-use-by-milena-run-milena-storage-release\nnode.id=1001";

#[track_caller]
fn check_refused(variables: &str, files: &[(&str, &str)], reason: &str) {
    let refusal = translated(variables, files).err().expect("a refusal");
    assert!(refusal.contains(reason) && refusal.contains("Set KAFKA_LOG_DIRS"), "{refusal}");
}

#[test]
fn the_data_of_each_image_is_found_and_keeps_its_cluster_id() {
    let volumes = (MOUNTS, "1 2 8:1 /a /tmp rw\n1 2 8:1 /b /bitnami rw\n1 2 8:1 /c /kafka rw");
    for dir in
        ["var/lib/kafka/data", "tmp/kraft-combined-logs", "tmp/kafka-logs", "bitnami/kafka/data", "kafka/kafka-logs-a"]
    {
        let (meta, log) = (format!("{dir}/meta.properties"), format!("{dir}/__cluster_metadata-0/quorum-state"));
        let expected = [&*format!("log.dirs=/{dir}"), "CLUSTER_ID="];
        check("KAFKA_KRAFT_CLUSTER_ID=c", &[volumes, (&meta, "version=1"), (&log, "")], &expected);
        check("KAFKA_ZOOKEEPER_CONNECT=zk & HOSTNAME=b", &[volumes, (&meta, OF_ZOOKEEPER)], &expected);
        check("HOSTNAME=c", &[volumes, (&meta, GUARDED)], &expected);
    }
}

#[test]
fn a_doubt_about_the_data_is_refused() {
    let (confluent, bitnami) = ((FORMATTED.0, OF_ZOOKEEPER), ("bitnami/kafka/data/meta.properties", OF_ZOOKEEPER));
    check_refused("", &[confluent, bitnami], "/bitnami/kafka/data (node 1001), /var/lib/kafka/data (node 1001)");
    check_refused("KAFKA_CFG_LOG_DIRS=/new", &[bitnami], "the configured log dir /new does not");
    check("KAFKA_LOG_DIRS=/new", &[confluent, bitnami], &["log.dirs=/new"]);
}

#[test]
fn a_node_of_milena_keeps_its_directory_beside_data_of_kafka() {
    let of_kafka = ("kafka/kafka-logs-a/meta.properties", OF_ZOOKEEPER);
    let left_over = ("var/lib/kafka/data/__cluster_metadata-0/quorum-state", "");
    let metadata = ("var/lib/kafka/data/milena-metadata/starts", "");
    check("", &[FORMATTED, metadata, left_over, of_kafka], &["log.dirs=/var/lib/kafka/data"]);

    let (volume, ours) = ((MOUNTS, "1 2 8:1 /volume /kafka rw"), ("kafka/kafka-logs-2/meta.properties", "version=1"));
    let variables = "KAFKA_ZOOKEEPER_CONNECT=zk & HOSTNAME=h";
    check(&format!("{variables} & KAFKA_BROKER_ID=2"), &[volume, ours, of_kafka], &["log.dirs=/kafka/kafka-logs-2"]);
    check(variables, &[volume, ours], &["log.dirs=/kafka/kafka-logs-h"]);
}

#[test]
fn the_host_or_the_id_chooses_among_the_directories_of_wurstmeister() {
    let volume = (MOUNTS, "1 2 8:1 /volume /kafka rw");
    let [a, b, c] = ["a", "b", "c"].map(|host| format!("kafka/kafka-logs-{host}/meta.properties"));
    let files = [volume, (&a, OF_ZOOKEEPER), (&b, OF_ZOOKEEPER), (&c, "version=0\nbroker.id=2")];
    check("HOSTNAME=b & KAFKA_BROKER_ID=1001", &files, &["log.dirs=/kafka/kafka-logs-b"]);
    check("HOSTNAME=new & KAFKA_BROKER_ID=2", &files, &["log.dirs=/kafka/kafka-logs-c"]);
    check_refused(
        "HOSTNAME=new & KAFKA_BROKER_ID=1001",
        &files,
        "logs-a (node 1001), /kafka/kafka-logs-b (node 1001).",
    );
    check_refused("HOSTNAME=new & KAFKA_BROKER_ID=-1", &files, "Several directories");
    check_refused("HOSTNAME=new & KAFKA_BROKER_ID=3", &files, "not for node 3");

    // A new node joins an adopted cluster.
    check(
        "KAFKA_ZOOKEEPER_CONNECT=zk & KAFKA_BROKER_ID=3",
        &[volume, (&a, GUARDED)],
        &["log.dirs=/kafka/kafka-logs-3"],
    );
}

#[test]
fn nothing_is_formatted_beside_a_directory_of_kafka_or_a_guarded_one() {
    for (meta, is_forbidden) in [(OF_ZOOKEEPER, true), (GUARDED, true), ("version=1", false)] {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("meta.properties"), meta).unwrap();
        let variables = ["KAFKA_LOG_DIRS=/new", "KAFKA_METADATA_LOG_DIR=/"].into_iter().flat_map(property);
        let setup = translate(variables, root.path()).unwrap();
        assert_eq!(
            (log_dirs::forbids_formatting(&setup), setup.variable("CLUSTER_ID")),
            (is_forbidden, None),
            "{meta}"
        );
    }
}

#[test]
fn the_words_of_a_storage_command_are_passed_on() {
    use clap::Parser as _;

    let cli = crate::cli::Cli::parse_from(["milena", "docker", "storage", "release", "--dry-run", "--gone", "2,3"]);
    let Some(crate::cli::Command::Docker(Arguments { instead: Some(Instead::Storage { words }), .. })) = cli.command
    else {
        panic!("not a storage command");
    };
    assert_eq!(words, ["release", "--dry-run", "--gone", "2,3"]);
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
        "KAFKA_LISTENERS=SASL_SSL://:1 & KAFKA_CFG_NUM_PARTITIONS=2",
        "KAFKA_CFG_LISTENERS=SASL_SSL://:1 & KAFKA_OPTS=-Djava.security.auth.login.config=/jaas",
        "KAFKA_CFG_LISTENERS=SASL_SSL://:1 & KAFKA_CFG_LISTENER_NAME_SASL_SSL_SCRAM-SHA-256_SASL_JAAS_CONFIG=x",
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
        let setup = check(&variables, &[("jaas", "")], &["inter.broker.listener.name=SASL_SSL"]);
        assert!(!setup.key("listener.name.sasl_ssl.plain.sasl.jaas.config").unwrap_or_default().contains("bitnami"));
        assert!(setup.extras.scram_users.iter().all(|(_, user)| user.password == "x"), "{more}");
    }
}

#[test]
fn transactions_and_share_groups_get_as_many_replicas_as_offsets() {
    let offsets = "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=2";
    check(
        offsets,
        &[],
        &["transaction.state.log.replication.factor=2", "share.coordinator.state.topic.replication.factor=2"],
    );
    let both = format!("{offsets} & KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR=1");
    check(&both, &[], &["transaction.state.log.replication.factor=1"]);
}

#[test]
fn internal_topics_follow_the_brokers_if_a_cluster_sets_no_factor() {
    for (variables, is_fitted) in [
        ("KAFKA_ZOOKEEPER_CONNECT=zk:2181", true),
        ("KAFKA_PROCESS_ROLES=broker & KAFKA_CONTROLLER_QUORUM_VOTERS=9@c:9093", true),
        ("KAFKA_ZOOKEEPER_CONNECT=zk:2181 & KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1", false),
        ("KAFKA_CFG_ZOOKEEPER_CONNECT=zk:2181", false),
        ("", false),
    ] {
        assert_eq!(!check(variables, &[], &[]).extras.fitted_keys.is_empty(), is_fitted, "{variables}");
    }
}

#[test]
fn three_replicas_of_transactions_need_two_in_sync() {
    check("KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR=3", &[], &["transaction.state.log.min.isr=2"]);
}

/// The node started with the open defaults. A link to itself gives an error also to root.
#[test]
fn a_folder_that_cannot_be_entered_is_not_empty() {
    for folder in
        ["bitnami/kafka/config", "bitnami/kafka/config/certs", "opt/bitnami/kafka/config", "mnt/shared", "kafka"]
    {
        let root = tempfile::tempdir().unwrap();
        let link = root.path().join(folder);
        fs::create_dir_all(link.parent().unwrap()).unwrap();
        std::os::unix::fs::symlink(&link, &link).unwrap();
        let variables = property("KAFKA_CFG_LISTENERS=SASL_SSL://:1").into_iter();
        let refusal = translate(variables, root.path()).err().expect(folder);
        assert!(refusal.contains("Cannot access") && refusal.contains(folder), "{refusal}");
    }
}

#[test]
fn values_have_the_escapes_of_a_properties_file() {
    let variables = "KAFKA_SASL_JAAS_CONFIG=M required \\\n  a=\"ü\"\n b=c;\n & KAFKA_SSL_KEYSTORE_KEY=a\\nb & \
                     KAFKA_SSL_PRINCIPAL_MAPPING_RULES=\\\\w & KAFKA_LOG_DIRS=/a\\b";
    let expected = [
        "sasl.jaas.config=M required a=\"ü\"\n b=c;",
        "ssl.keystore.key=a\nb",
        "ssl.principal.mapping.rules=\\w",
        "log.dirs=/a\\b",
    ];
    check(variables, &[], &expected);
}

#[test]
fn bitnamis_older_name_moves_no_node_that_has_run() {
    let (variables, of_kafka) = ("KAFKA_CFG_NODE_ID=1 & KAFKA_LOGS_DIRS=/data", ("data/meta.properties", OF_ZOOKEEPER));
    check(variables, &[of_kafka], &["log.dirs=/data"]);
    let metadata = ("var/lib/kafka/data/milena-metadata/starts", "");
    check_refused(variables, &[of_kafka, FORMATTED, metadata], "/var/lib/kafka/data contains this node's data");
}

#[test]
fn a_path_may_name_bitnamis_copy_of_a_mounted_file() {
    let variables = "KAFKA_CFG_NODE_ID=1 & KAFKA_CFG_SSL_KEYSTORE_LOCATION=/opt/bitnami/kafka/config/k & \
                     KAFKA_OPTS=-Da=b -Djava.security.auth.login.config=/opt/bitnami/kafka/config/j";
    let expected = [
        "ssl.keystore.location=/bitnami/kafka/config/k",
        "KAFKA_OPTS=-Da=b -Djava.security.auth.login.config=/bitnami/kafka/config/j",
    ];
    check(variables, &[("bitnami/kafka/config/k", ""), ("bitnami/kafka/config/j", "")], &expected);
}

#[test]
fn new_data_goes_to_the_mounted_directory_of_the_host() {
    check("HOSTNAME=h", &[(MOUNTS, "1 2 8:1 /volume /kafka/kafka-logs-h rw")], &["log.dirs=/kafka/kafka-logs-h"]);
}

/// The data went to the unnamed volume, which the next container does not get.
#[test]
fn new_data_goes_to_tmp_if_that_is_the_only_named_volume() {
    let mount = |source: &str, point: &str| format!("1 2 8:1 {source} {point} rw\n");
    let (named, unnamed) = ("/volumes/kafka/_data", &format!("/volumes/{}/_data", "0f".repeat(32)));
    let (default, kept) = ("/var/lib/kafka/data", ["log.dirs=/var/lib/kafka/data"]);

    let only_tmp = mount(named, "/tmp") + &mount(unnamed, default);
    check("", &[(MOUNTS, &only_tmp)], &["log.dirs=/tmp/kafka-logs"]);
    check("", &[(MOUNTS, &only_tmp), FORMATTED], &kept);
    for variables in ["KAFKA_CFG_NODE_ID=1", "KAFKA_ZOOKEEPER_CONNECT=zk"] {
        check(variables, &[(MOUNTS, &only_tmp)], &kept);
    }

    for mounts in [
        mount(named, "/tmp") + &mount("/volumes/data/_data", default),
        mount(named, "/tmp") + &mount("/", "/var/lib/kafka"),
        mount(unnamed, "/tmp"),
        mount("/", "/tmp"),
        mount("/tmp", "/tmp"),
    ] {
        check("", &[(MOUNTS, &mounts)], &kept);
    }
}

#[test]
fn bitnamis_older_names_set_the_sizes() {
    let variables = "KAFKA_CFG_NODE_ID=1 & KAFKA_MAX_MESSAGE_BYTES=2000000 & KAFKA_SEGMENT_BYTES=3000000";
    check(variables, &[], &["message.max.bytes=2000000", "log.segment.bytes=3000000"]);
}

#[test]
fn bitnamis_default_password_is_refused_only_where_it_would_be_accepted() {
    let unset = |more: &str| {
        let setup = check(&format!("KAFKA_CFG_LISTENERS=SASL_SSL://:1 & {more}"), &[], &[]);
        let names = setup.extras.refused_if_new.iter().filter_map(|message| message.split(' ').next());
        names.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(unset("KAFKA_CLIENT_USERS=a"), "KAFKA_CLIENT_PASSWORDS");
    assert_eq!(unset("KAFKA_CFG_SASL_ENABLED_MECHANISMS=SCRAM-SHA-512"), "KAFKA_CLIENT_PASSWORDS");
    assert_eq!(unset("KAFKA_CFG_CONTROLLER_LISTENER_NAMES=SASL_SSL"), "KAFKA_CONTROLLER_PASSWORD");
    let between_brokers =
        "KAFKA_CFG_INTER_BROKER_LISTENER_NAME=SASL_SSL & KAFKA_CLIENT_USERS=a & KAFKA_CLIENT_PASSWORDS=x";
    assert_eq!(unset(between_brokers), "KAFKA_INTER_BROKER_PASSWORD");
    assert_eq!(unset("KAFKA_BROKER_USER=a & KAFKA_BROKER_PASSWORD=x"), "");
    assert_eq!(unset("KAFKA_CFG_SASL_ENABLED_MECHANISMS=GSSAPI"), "");
}
