//! Files as people, editors and Windows save them: what is read, what is refused, and what the start says of it.

use std::path::PathBuf;

use milena::config::ServerConfig;

use super::{COMPLETE, with_file};

/// Loads a file and expects these warnings.
#[track_caller]
fn understood(bytes: impl AsRef<[u8]>, warnings: &[&str]) -> ServerConfig {
    let loaded = with_file(bytes, "").unwrap();
    assert_eq!(loaded.warnings, warnings);
    loaded.config
}

#[test]
fn a_byte_order_mark_does_not_cost_the_first_key() {
    let warning = "FILE begins with a byte-order mark, which makes Kafka ignore the key in line 1; save it as UTF-8 \
        without one";
    assert_eq!(understood(format!("\u{feff}{COMPLETE}"), &[warning]).node_id, 7);
    let joined = format!("{COMPLETE}\u{feff}num.partitions=3\n");
    let loaded = with_file(joined, "").unwrap();
    assert_eq!(loaded.config.static_config["num.partitions"], "3");
    assert_eq!(loaded.warnings.len(), 1);
}

#[test]
fn utf_16_with_a_mark_is_read_and_without_one_refused() {
    let text = format!("# \u{ce74}\r\n{}broker.rack=\u{6771}\r\n", COMPLETE.replace('\n', "\r\n"));
    let encode = |mark: &str, unit: fn(u16) -> [u8; 2]| -> Vec<u8> {
        format!("{mark}{text}").encode_utf16().flat_map(unit).collect()
    };
    for unit in [u16::to_le_bytes, u16::to_be_bytes] {
        let config = understood(
            encode("\u{feff}", unit),
            &["FILE is saved as UTF-16, which Kafka cannot read; save it as UTF-8"],
        );
        assert_eq!((config.node_id, config.rack.as_deref()), (7, Some("\u{6771}")));
        assert_eq!(config.log_dirs, [PathBuf::from("/data/a")]);
        let refused = with_file(encode("", unit), "").unwrap_err();
        assert!(refused.starts_with("FILE contains no broker configuration (line "), "{refused}");
        assert!(refused.ends_with("it looks like UTF-16 without a byte-order mark; save it as UTF-8"), "{refused}");
    }
}

#[test]
fn a_blank_after_a_continuation_backslash_does_not_cost_a_disk() {
    let warning = "line 7 of FILE ends in a backslash and a space: line 8 is treated as its continuation, but Kafka \
        treats it as a separate key; remove the space";
    let config = understood(
        format!("{COMPLETE}log.dirs=/data/a,\\ \n    /data/b\n"),
        &[
            warning,
            "log.dirs is set in line 6 and again in line 7 of FILE, and only the last value is used, as in Kafka; \
             write one line, with commas between the values",
        ],
    );
    assert_eq!(config.log_dirs, [PathBuf::from("/data/a"), PathBuf::from("/data/b")]);
    let config = understood(format!("{COMPLETE}broker.rack=a\\ \t\r\nnum.partitions=3\r\n"), &[]);
    assert_eq!((config.rack.as_deref(), &*config.static_config["num.partitions"]), (Some("a"), "3"));
    let config = understood(format!("{COMPLETE}broker.rack=a\\ \n\n#\\ \nnum.partitions=3"), &[]);
    assert_eq!((config.rack.as_deref(), &*config.static_config["num.partitions"]), (Some("a"), "3"));
    assert_eq!(
        with_file(format!("{COMPLETE}broker.rack=a\\ \nmy.own=3\n"), "").unwrap_err(),
        "line 7 of FILE is ambiguous: it ends in a backslash and a space, so the next line could be its continuation \
         or a separate key; remove the space to continue the line, or the backslash to end it"
    );
}

#[test]
fn keys_in_another_spelling_are_read_and_their_lines_named() {
    let config = understood(
        COMPLETE.replace("node.id", "export node.id").replace("log.dirs", "Log.Dirs") + "NUM.PARTITIONS=3\n",
        &[
            "line 1 of FILE is treated as node.id: `export` is shell syntax; write node.id= at the start of the line",
            "line 6 of FILE is treated as log.dirs: Kafka has no key Log.Dirs; write log.dirs= at the start of the line",
            "line 7 of FILE is treated as num.partitions: Kafka has no key NUM.PARTITIONS; write num.partitions= at the start of the line",
        ],
    );
    assert_eq!((config.node_id, &*config.static_config["num.partitions"]), (7, "3"));
    assert_eq!(config.log_dirs, [PathBuf::from("/data/a")]);
    let both = understood(
        format!("Node.Id=8\n{COMPLETE}"),
        &["line 1 of FILE is ignored, since node.id is set in another line"],
    );
    assert_eq!(both.node_id, 7);
}

#[test]
fn a_file_that_is_no_brokers_starts_none() {
    for (text, expected) in [
        (
            "bootstrap.servers=a:1\ngroup.id=b\n",
            "FILE contains no broker configuration (line 1 sets bootstrap.servers): specify the broker's \
             server.properties file instead",
        ),
        (
            "# variables\nKAFKA_NODE_ID=1\n",
            "FILE contains no broker configuration (line 2 sets KAFKA_NODE_ID): KAFKA_* variables belong in the \
             environment; in a file, write node.id instead of KAFKA_NODE_ID",
        ),
        (
            "# nothing\n",
            "FILE is empty, and a broker without configuration would listen on all interfaces: copy Kafka's \
             config/server.properties into it, or start without a file to listen on localhost only",
        ),
    ] {
        assert_eq!(with_file(text, "CLUSTER_ID=x").unwrap_err(), expected);
    }
    assert!(with_file("bootstrap.servers=a:1", "KAFKA_NODE_ID=3").is_err());
    assert_eq!(with_file("", "KAFKA_NODE_ID=3").unwrap().config.node_id, 3);
}

#[test]
fn log_dirs_are_taken_literally_and_shown() {
    let here = std::env::current_dir().unwrap();
    let loaded = with_file(COMPLETE.replace("/data/a", "~/kafka-logs,/data/b"), "").unwrap();
    assert_eq!(loaded.config.log_dirs, [PathBuf::from("~/kafka-logs"), PathBuf::from("/data/b")]);
    assert_eq!(
        loaded.warnings,
        [format!(
            "log.dirs in line 6 of FILE is taken literally, as in Kafka: the directory is {}/~/kafka-logs; write the \
             home directory in full",
            here.display()
        )]
    );
    assert_eq!(loaded.notes, [format!("Log directories: {}/~/kafka-logs, /data/b", here.display())]);
    let drive = understood(
        COMPLETE.replace("/data/a", "C:\\kafka\\logs"),
        &[&format!(
            "log.dirs in line 6 of FILE is taken literally, as in Kafka: the directory is {}/C:kafkalogs; write a path \
             that is valid on this machine, with / between the directories",
            here.display()
        )],
    );
    assert_eq!(drive.log_dirs, [PathBuf::from("C:kafkalogs")]);
    understood(
        COMPLETE.replace("/data/a", "/data/\u{ce74}") + "broker.rack=\u{e9}",
        &[
            "broker.rack in line 7 of FILE is \u{c3}\u{a9}, since Kafka reads the file as ISO-8859-1; write \\u00e9 for \u{e9}",
            "log.dirs in line 6 of FILE is taken literally, as in Kafka: the directory is /data/\u{ec}\u{b9}\u{b4}; Kafka \
         reads the file as ISO-8859-1; write /data/\\uce74 for /data/\u{ce74}",
        ],
    );
}

#[test]
fn a_controllers_listener_is_found_without_its_name() {
    let warning = "controller.listener.names is missing, which Kafka refuses: CONTROLLER is used as the controller's \
        listener, and port 9093 serves controllers and administrators only; set controller.listener.names=CONTROLLER";
    let nameless = COMPLETE.replace("controller.listener.names=CONTROLLER\n", "");
    let config = understood(&nameless, &[warning]);
    assert_eq!((config.listeners.len(), config.controller_listeners.len()), (1, 1));
    let quorum = nameless.replace("CONTROLLER://", "QUORUM://") + "advertised.listeners=PLAINTEXT://a:9092\n";
    let config = understood(quorum, &[&warning.replace("CONTROLLER", "QUORUM")]);
    assert_eq!(config.controller_listeners[0].name, "QUORUM");
}

#[test]
fn what_kafka_refuses_and_this_broker_takes_is_one_warning_with_its_cure() {
    understood(
        "listeners=PLAINTEXT://:9092\nbroker.id=3\nlog.dirs=/data/a,\n",
        &[
            "log.dirs in line 3 of FILE has a comma without a value, which Kafka refuses; remove the comma",
            "FILE does not set controller.listener.names, controller.quorum.bootstrap.servers, process.roles, which \
             Kafka requires: this node starts as broker and controller; copy the missing lines from Kafka's \
             config/server.properties",
        ],
    );
}

#[test]
fn a_misspelt_key_names_the_nearest_one() {
    understood(
        format!("{COMPLETE}num.partition=3\nmy.own.key=1"),
        &[
            "num.partition in line 7 of FILE is ignored, since Kafka has no such key; did you mean num.partitions?",
            "these keys are ignored, since Kafka has no such broker configuration: my.own.key",
        ],
    );
    assert_eq!(
        with_file("broker.id=1\nlistener=PLAINTEXT://127.0.0.1:9092\n", "").unwrap_err(),
        "Kafka has no key listener in line 2 of FILE, and without listeners this broker would listen on all \
         interfaces; write listeners= instead"
    );
}

#[test]
fn a_refused_value_is_found_by_its_place() {
    assert_eq!(
        with_file(format!("{COMPLETE}num.partitions=3 # three\n"), "").unwrap_err(),
        "Invalid value 3 # three for configuration num.partitions: Not a number of type INT (num.partitions is set in \
         line 7 of FILE; move the comment to its own line)"
    );
    assert_eq!(
        with_file(COMPLETE, "KAFKA_BROKER_ID=8").unwrap_err(),
        "`node.id` and `broker.id` must be set to the same value. `broker.id` is deprecated, please use `node.id` \
         instead. (node.id is set in line 1 of FILE, broker.id is set in the variable KAFKA_BROKER_ID)"
    );
}

#[test]
fn every_start_says_where_the_data_is_and_what_variables_set() {
    let loaded =
        with_file(COMPLETE, "KAFKA_NUM_PARTITIONS=3 | KAFKA_SSL_KEYSTORE_PASSWORD=secret | PATH=/bin").unwrap();
    assert_eq!(
        loaded.notes,
        ["Set by KAFKA_* variables: num.partitions=3, ssl.keystore.password=[hidden]", "Log directories: /data/a"]
    );
}
