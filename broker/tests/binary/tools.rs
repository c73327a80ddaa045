//! What the tools print and return, where Kafka's tools are no model: mistakes of the user, JSON and plain words.

use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;
use std::thread;

use milena_test_nodes::{Nodes, Process, Voters, run, until};
use serde_json::{Value, json};

use crate::support::{self, milena};

fn node() -> Nodes {
    let mut nodes = support::nodes(1, Voters::Fixed, "");
    nodes.start_all();
    nodes
}

/// The doctor exited with 1 for an invalid option, so a typo in a monitoring job reported a broken cluster.
#[test]
fn invalid_options_give_the_exit_code_of_the_manual() {
    let node = node();
    for (words, expected) in [
        ("doctor --bogus", 2),
        ("doctor --min-free-disk abc", 2),
        ("doctor --min-free-disk 101", 2),
        ("doctor --watch -1", 2),
        ("doctor stray", 2),
        ("doctor --command-config /no/such/file", 2),
        ("doctor --help", 0),
        ("rebalance --bogus", 1),
        ("decommission abc", 1),
        ("cluster-mirrors --bogus", 1),
        // These two ignored the word, and acted on all topics.
        ("verify orders", 1),
        ("recover-partitions orders --yes", 1),
    ] {
        let ran = node.try_run(words);
        assert_eq!((ran.code, ran.stdout.is_empty()), (Some(expected), expected != 0), "{words}: {ran:?}");
    }
    for command in ["backup", "check", "dev", "health"] {
        assert_eq!(run(milena().args([command, "--bogus"])).code, Some(1), "{command}");
    }
}

#[test]
fn a_misspelt_name_gets_a_suggestion_that_works() {
    let node = node();
    let unknown_config = "Unknown topic config name: retention.mss\n";
    for (words, wrong, right, message) in [
        (
            "topics --create --topic a --partition 2",
            "--partition",
            "--partitions",
            "partition is not a recognized option\n",
        ),
        ("topics --create --topic b --config retention.mss=9", "retention.mss", "retention.ms", unknown_config),
        ("configs --alter --topic a --add-config retention.mss=9", "retention.mss", "retention.ms", unknown_config),
        ("topics --create --topic d --config log.roll.ms=9", "log.roll.ms", "segment.ms", "name: log.roll.ms\n"),
        ("rebalance --dry-rum", "--dry-rum", "--dry-run", "try '--help'.\n"),
    ] {
        let ran = node.try_run(words);
        let before = ran.stderr.strip_suffix(&format!("Did you mean {right}?\n")).unwrap_or_else(|| panic!("{ran:?}"));
        assert!(ran.code == Some(1) && (ran.stdout.clone() + before).ends_with(message), "{ran:?}");
        node.run(&words.replace(wrong, right));
    }

    for command in ["topics", "doctor"] {
        let ran = node.try_run(&format!("{command} --bootstrap-servers a:1"));
        assert!(
            ran.stderr.ends_with(
                "
Did you mean --bootstrap-server?
"
            ),
            "{ran:?}"
        );
    }
    assert!(run(milena().args(["backup", "lst"])).stderr.ends_with("\nDid you mean list?\n"));
    assert_eq!(node.try_run("topics --bogus").stderr, "bogus is not a recognized option\n");
    assert_eq!(node.try_run("topics --create --topic c --config no.such=1").stderr, "");
    assert_eq!(node.try_run("topics --lis --excl").stderr, "", "an abbreviation is no mistake");
}

/// `milena consume` pointed to `milena console`, which is the web console.
#[test]
fn words_that_are_no_commands_point_to_the_right_one() {
    let dir = tempfile::tempdir().unwrap();
    for (words, meant) in [
        (&["consume"][..], "console-consumer"),
        (&["consume", "--topic", "a"], "console-consumer"),
        (&["produce", "a"], "console-producer"),
        (&["status"], "doctor"),
    ] {
        let ran = run(milena().current_dir(dir.path()).args(words));
        assert_eq!(ran.stderr, format!("{} is neither a command nor a file: did you mean milena {meant}?\n", words[0]));
    }
}

#[test]
fn topics_prints_json() {
    let node = node();
    let printed = |words: &str| serde_json::from_str::<Value>(&node.run(&format!("topics --json {words}"))).unwrap();
    assert_eq!([printed("--list"), printed("--describe")], [json!([]), json!([])]);

    node.run("topics --create --topic a --config retention.ms=9");
    until("the topic is listed", || (printed("--list") == json!([{"name": "a", "internal": false}])).then_some(()));
    let described = printed("--describe");
    let id = described[0]["id"].as_str().unwrap();
    assert!(node.run("topics --describe").contains(&format!("TopicId: {id}\t")));
    let partition = json!({
        "partition": 0, "leader": 1, "replicas": [1], "isr": [1],
        "adding_replicas": [], "removing_replicas": [], "elr": [], "last_known_elr": [],
    });
    let topic = json!({
        "name": "a", "internal": false, "id": id, "partition_count": 1, "replication_factor": 1,
        "configs": {"min.insync.replicas": "1", "retention.ms": "9"}, "partitions": [partition],
    });
    assert_eq!(described, json!([topic]));
    assert_eq!(printed("--describe --at-min-isr-partitions"), described);
    assert_eq!(printed("--describe --under-replicated-partitions"), json!([]));

    for words in ["--describe --topic missing", "--delete --topic a"] {
        let ran = node.try_run(&format!("topics --json {words}"));
        assert!(ran.code == Some(1) && ran.stdout.is_empty() && !ran.stderr.is_empty(), "{ran:?}");
    }
}

#[test]
fn the_doctor_names_its_checks_in_plain_words() {
    let report = node().try_run("doctor").stdout;
    let expected = "Checked: connection, advertised addresses, permissions, brokers, controller quorum, partitions, \
        configs, disks, transactions, committed offsets, certificates, rejected clients, quarantined records, \
        broker health, remote storage, consumer progress, disk growth";
    assert!(report.lines().any(|line| line == expected), "{report}");
}

/// The tests of `@platformatic/kafka` depend on this order. It is that of Kafka 4.4.0.
#[test]
fn quotas_are_described_in_the_order_of_kafka() {
    let node = node();
    for (user, keys) in [
        ("three", "consumer_byte_rate=1.0, request_percentage=1.0, producer_byte_rate=1.0"),
        (
            "four",
            "producer_byte_rate=1.0, consumer_byte_rate=1.0, controller_mutation_rate=1.0, request_percentage=1.0",
        ),
    ] {
        node.run(&format!("configs --alter --user {user} --add-config {}", keys.replace(' ', "")));
        let describe = || Some(node.run(&format!("configs --describe --user {user}"))).filter(|it| !it.is_empty());
        let described = until("the quotas are set", describe);
        assert_eq!(described, format!("Quota configs for user-principal '{user}' are {keys}\n"));
    }
}

/// Returns a node whose topic `t` has the numbers from 0 to 199 in one batch, and these numbers as lines.
fn node_with_numbers() -> (Nodes, String) {
    let groups =
        "offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\ngroup.initial.rebalance.delay.ms=0";
    let mut node = support::nodes(1, Voters::Fixed, groups);
    node.start_all();
    node.run("topics --create --topic t --partitions 1");
    let lines = (0..200).map(|number| format!("{number}\n")).collect::<Vec<_>>().concat();
    let input = node.dir().join("input");
    fs::write(&input, &lines).unwrap();
    assert_eq!(run(node.command("console-producer --topic t").stdin(File::open(input).unwrap())).code, Some(0));
    (node, lines)
}

const CONSUME: &str = "console-consumer --topic t --group g --from-beginning --timeout-ms 60000 --max-messages";

/// With a group, the consumer made a system call for each record.
#[test]
fn a_consumer_in_a_group_writes_many_records_at_once() {
    let (node, lines) = node_with_numbers();
    // Each write is one datagram.
    let (stdout, reader) = UnixDatagram::pair().unwrap();
    let length = lines.len();
    let reading = thread::spawn(move || {
        let (mut writes, mut buffer) = (Vec::<String>::new(), [0; 2048]);
        while writes.concat().len() < length {
            let count = reader.recv(&mut buffer).unwrap();
            writes.push(String::from_utf8_lossy(&buffer[..count]).into_owned());
        }
        writes
    });
    let ran = run(node.command(&format!("{CONSUME} 200")).stdout(OwnedFd::from(stdout)));
    assert_eq!(ran.code, Some(0), "{ran:?}");

    let writes = reading.join().unwrap();
    assert_eq!(writes.concat(), lines);
    assert!(writes.len() < 10, "{} writes", writes.len());
}

#[test]
fn a_consumer_commits_no_record_that_it_could_not_write() {
    let (node, _) = node_with_numbers();
    assert_eq!(node.run(&format!("{CONSUME} 2")), "0\n1\n");

    let (reader, stdout) = io::pipe().unwrap();
    drop(reader);
    let ran = run(node.command(&format!("{CONSUME} 100")).stdout(stdout));
    assert!(ran.stderr.contains("Unable to write to standard out"), "{ran:?}");

    assert_eq!(node.run(&format!("{CONSUME} 2")), "2\n3\n");
}

/// A failed write undid the whole poll, so each run of `| head` printed the same records.
#[test]
fn a_consumer_commits_the_records_that_it_wrote_before_its_output_closed() {
    let (node, _) = node_with_numbers();
    let input = node.dir().join("input");
    fs::write(&input, format!("{}\n", "x".repeat(99)).repeat(5_000)).unwrap();
    assert_eq!(run(node.command("console-producer --topic t").stdin(File::open(input).unwrap())).code, Some(0));

    let (mut reader, stdout) = io::pipe().unwrap();
    let head = thread::spawn(move || io::Read::read_exact(&mut reader, &mut vec![0; 50_000]).unwrap());
    let ran = run(node.command(&format!("{CONSUME} 5200")).stdout(stdout));
    head.join().unwrap();
    assert!(ran.stderr.contains("Unable to write to standard out"), "{ran:?}");

    assert!(node.run(&format!("{CONSUME} 1")).starts_with('x'));
}

#[test]
fn delete_records_fails_if_one_partition_fails() {
    let (node, _) = node_with_numbers();
    node.run("topics --create --topic empty --partitions 1");
    let file = node.dir().join("offsets.json");
    let partitions = ["empty", "t"].map(|topic| json!({"topic": topic, "partition": 0, "offset": 5}));
    fs::write(&file, json!({"version": 1, "partitions": partitions}).to_string()).unwrap();

    let ran = node.try_run(&format!("delete-records --offset-json-file {}", file.display()));
    assert_eq!((ran.code, &*ran.stderr), (Some(1), "Failed to delete records for partitions [empty-0]\n"));
    assert!(ran.stdout.ends_with("partition: t-0\tlow_watermark: 5\n"), "{ran:?}");
}

#[test]
fn each_record_of_an_internal_topic_is_printed_on_its_own_line() {
    let (node, _) = node_with_numbers();
    for offset in [1, 2, 3] {
        node.run(&format!("consumer-groups --reset-offsets --group g --topic t --to-offset {offset} --execute"));
    }

    // The record of the group itself may be among the three, and this formatter skips it.
    let printed = node.run(
        "console-consumer --topic __consumer_offsets --partition 0 --offset earliest --max-messages 3 \
         --formatter org.apache.kafka.tools.consumer.OffsetsMessageFormatter",
    );
    let offset = |line| serde_json::from_str::<Value>(line).unwrap()["value"]["data"]["offset"].clone();
    assert_eq!(printed.lines().take(2).map(offset).collect::<Value>(), json!([1, 2]));
}

#[test]
fn a_deleted_topic_is_listed_undeleted_and_purged() {
    let (node, lines) = node_with_numbers();
    let refusal = |words: &str| {
        let ran = node.try_run(words);
        assert_eq!(ran.code, Some(1), "{ran:?}");
        ran.stdout + &ran.stderr
    };
    let kept_ids = || -> Vec<String> {
        let listed = node.run("topics --list-deleted");
        let kept = listed.lines().skip(1).filter(|line| !line.contains("not kept"));
        kept.map(|line| line.split_whitespace().nth(1).unwrap().to_owned()).collect()
    };
    assert_eq!(node.run(&format!("{CONSUME} 2")), "0\n1\n");
    assert!(refusal("topics --delete --topic t --dry-run").contains("can't be used with"));
    node.run("topics --delete --topic t");
    let old = kept_ids().remove(0);

    // A second topic with the name is deleted, and a third exists.
    for words in ["--create", "--delete", "--create"] {
        node.run(&format!("topics {words} --topic t"));
    }
    let several = refusal("topics --undelete --topic t");
    assert!(several.contains("--topic-id") && several.contains(&old), "{several}");
    let undelete = format!("topics --undelete --topic t --topic-id {old}");
    assert!(refusal(&undelete).contains("--replace"));

    // A running consumer would commit its position in the third topic over the restored offset.
    let dry_run = || node.try_run(&format!("{undelete} --replace --dry-run"));
    let mut consumer = Process::spawn("consumer", &mut node.command(&format!("{CONSUME} 1")));
    until("the group is named", || dry_run().stdout.contains(": g. Stop their consumers").then_some(()));
    consumer.end("TERM");
    until("the group has stopped", || (dry_run().code == Some(0)).then_some(()));
    assert_eq!(node.run("get-offsets --topic t"), "t:0:0\n");
    assert!(node.run(&format!("{undelete} --replace")).ends_with("\nUndeleted topic t.\n"));
    assert_eq!(node.run(&format!("{CONSUME} 198")), lines["0\n1\n".len()..]);

    let newer = kept_ids();
    assert_eq!(newer.len(), 2, "the replaced topic is kept in turn");
    for id in &newer {
        // A repeated command does not bring a replaced topic back, even if that is the only kept one.
        let repeated = refusal("topics --undelete --topic t --replace");
        assert!(repeated.contains("--topic-id") && repeated.contains(id.as_str()), "{repeated}");

        let purge = format!("topics --purge --topic t --topic-id {id}");
        node.run(&format!("{purge} --dry-run"));
        assert!(kept_ids().contains(id));
        assert!(node.run(&purge).ends_with("\nPurged topic t.\n"));
    }
    assert!(kept_ids().is_empty());
}

#[test]
fn the_tools_say_which_changes_remove_records() {
    let (node, _) = node_with_numbers();
    let says_bytes = |words: &str| {
        let ran = node.try_run(words);
        assert_eq!(ran.code, Some(0), "{ran:?}");
        ran.stderr.contains("permanently removes at least")
    };
    assert!(!says_bytes("configs --alter --topic t --add-config retention.bytes=1000000"));

    node.run("topics --create --topic u");
    run(node.command("console-producer --topic u").stdin(File::open(node.dir().join("input")).unwrap()));
    let file = node.dir().join("offsets.json");
    for (offset, expected) in [(0, false), (-1, true)] {
        fs::write(&file, json!({"partitions": [{"topic": "u", "partition": 0, "offset": offset}]}).to_string())
            .unwrap();
        assert_eq!(says_bytes(&format!("delete-records --offset-json-file {}", file.display())), expected);
    }

    // Only the broker knows the default of a removed key.
    node.run("configs --alter --broker-defaults --add-config log.retention.bytes=0");
    assert!(says_bytes("configs --alter --topic t --delete-config retention.bytes"));
}
