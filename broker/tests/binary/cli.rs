//! The binary as scripts see it: what it prints where, and its exit codes. The texts are those of `kafka-storage.sh`
//! 4.3.1 unless said otherwise.

use std::{
    io::{BufRead as _, BufReader},
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
};

use milena_test_nodes::{Process, free_port};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::support::{self, MILENA};

const CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

fn milena(arguments: &[&str]) -> Output {
    support::milena().args(arguments).output().unwrap()
}

/// Exit code, stdout, stderr.
fn outcome(output: &Output) -> (i32, String, String) {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    (output.status.code().unwrap_or(-1), text(&output.stdout), text(&output.stderr))
}

/// Two log dirs, not yet made, and a file that names them.
struct Node {
    dir: TempDir,
    file: PathBuf,
}

impl Node {
    fn new(more: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("server.properties");
        let path = dir.path().display();
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0\n\
             controller.listener.names=CONTROLLER\nlog.dirs={path}/a,{path}/b\n{more}"
        );
        std::fs::write(&file, text).unwrap();
        Self { dir, file }
    }

    fn with_voters() -> Self {
        Self::new("controller.quorum.voters=1@localhost:9093\n")
    }

    fn storage(&self, arguments: &[&str]) -> (i32, String, String) {
        let mut all = vec!["storage", arguments[0], "-c", self.file.to_str().unwrap()];
        all.extend(&arguments[1..]);
        let (code, out, err) = outcome(&milena(&all));
        let path = self.dir.path().display().to_string();
        (code, out.replace(&path, "DIR"), err.replace(&path, "DIR"))
    }

    fn meta_properties(&self, dir: &str) -> Option<String> {
        std::fs::read_to_string(self.dir.path().join(dir).join("meta.properties")).ok()
    }
}

#[test]
fn format_writes_every_log_dir_once() {
    let node = Node::with_voters();
    let (code, out, err) = node.storage(&["format", "-t", CLUSTER_ID]);
    assert_eq!((code, err.as_str()), (0, ""));
    let lines: Vec<&str> = out.lines().collect();
    assert!(lines[0].starts_with(
        "Bootstrap metadata: BootstrapMetadata(records=[ApiMessageAndVersion(FeatureLevelRecord(name='metadata.version', \
         featureLevel=33) at version 0), ApiMessageAndVersion(FeatureLevelRecord(name='eligible.leader.replicas.version', \
         featureLevel=1) at version 0), ApiMessageAndVersion(FeatureLevelRecord(name='group.version', featureLevel=1) at \
         version 0), "
    ));
    assert!(lines[0].ends_with("metadataVersionLevel=33, source=format command)"));
    assert_eq!(
        lines[1..],
        [
            "Formatting metadata directory DIR/a with metadata.version 4.4-IV2.",
            "Formatting data directory DIR/b with metadata.version 4.4-IV2.",
        ]
    );
    for dir in ["a", "b"] {
        let text = node.meta_properties(dir).unwrap();
        for line in ["version=1", &format!("cluster.id={CLUSTER_ID}"), "node.id=1"] {
            assert!(text.lines().any(|found| found == line), "{line} in {text}");
        }
        assert!(text.starts_with("#\n#"), "{text}");
    }
    assert_ne!(node.meta_properties("a"), node.meta_properties("b"), "every dir has an id of its own");
}

#[test]
fn format_refuses_what_is_formatted_unless_told_to_ignore_it() {
    let node = Node::with_voters();
    assert_eq!(node.storage(&["format", "-t", CLUSTER_ID]).0, 0);
    let before = node.meta_properties("a");
    let refused = "Log directory DIR/a is already formatted. Use --ignore-formatted to ignore this directory and format \
                   the others.\n";
    assert_eq!(node.storage(&["format", "--cluster-id", CLUSTER_ID]), (1, String::new(), refused.to_owned()));
    let ignored = "All of the log directories are already formatted.\n";
    assert_eq!(
        node.storage(&["format", "-t", CLUSTER_ID, "--ignore-formatted"]),
        (0, ignored.to_owned(), String::new())
    );
    let other = format!("Invalid cluster.id in: DIR/a/meta.properties. Expected other, but read {CLUSTER_ID}\n");
    assert_eq!(node.storage(&["format", "-t", "other", "-g"]), (1, String::new(), other));
    assert_eq!(node.meta_properties("a"), before);
}

/// Confluent's Ansible roles write `-t=ID`.
#[test]
fn format_takes_options_in_all_spellings_of_argparse4j() {
    let node = Node::with_voters();
    assert_eq!(node.storage(&["format", "-t", CLUSTER_ID]).0, 0);
    let file = node.dir.path().join("arguments");
    std::fs::write(&file, format!("-t\r\n{CLUSTER_ID}\n-g\n")).unwrap();
    for line in [
        "-g -t=ID",
        "-g -tID",
        "-gt ID",
        "-gtID",
        "--ignore --cluster=ID",
        "-ignore-formatted -cluster-id ID",
        "-g -g -t other -t ID",
        "-g -t ID -c=FILE -r=3.9 -f=group.version=0",
        "-g -t ID -cFILE -r3.9 -fgroup.version=0 -S=SCRAM-SHA-256=[name=a,password=b]",
        &format!("@{}", file.display()),
    ] {
        let words = if line.starts_with('@') { line.to_owned() } else { line.replace("ID", CLUSTER_ID) };
        let words = format!("format {words}").replace("FILE", node.file.to_str().unwrap());
        let done = "All of the log directories are already formatted.\n";
        assert_eq!(node.storage(&words.split(' ').collect::<Vec<_>>()), (0, done.to_owned(), String::new()), "{line}");
    }
    let dashed = Node::with_voters();
    assert_eq!(dashed.storage(&["format", "-t", "-abcdefghijklmnopqrstw"]).0, 0);
    assert!(dashed.meta_properties("a").unwrap().contains("cluster.id=-abc"));
}

#[test]
fn format_asks_how_the_quorum_begins() {
    let dynamic = Node::new("controller.quorum.bootstrap.servers=localhost:9093\n");
    let unsaid = "Because controller.quorum.voters is not set on this controller, you must specify one of the \
                  following: --standalone, --initial-controllers, or --no-initial-controllers.\n";
    assert_eq!(dynamic.storage(&["format", "-t", CLUSTER_ID]), (1, String::new(), unsaid.to_owned()));
    let (code, out, _) = dynamic.storage(&["format", "-t", CLUSTER_ID, "--standalone"]);
    assert_eq!(code, 0);
    assert!(
        out.contains("Formatting dynamic metadata voter directory DIR/a with metadata.version 4.4-IV2.\n"),
        "{out}"
    );
    let (code, _, err) = Node::with_voters().storage(&["format", "-t", CLUSTER_ID, "-s"]);
    assert_eq!(code, 1);
    assert!(err.starts_with("You cannot specify controller.quorum.voters and format the node with "), "{err}");
}

#[test]
fn format_refuses_what_it_cannot_keep() {
    let node = Node::with_voters();
    for (arguments, message) in [
        (
            ["-f", "foo=1"],
            "Unsupported feature: foo. Supported features are: eligible.leader.replicas.version, group.version, kraft.version, share.version, streams.version, transaction.version",
        ),
        (["-f", "group.version"], "Can't parse feature=level string group.version: equals sign not found."),
        (
            ["-S", "SCRAM-SHA-256=[name=a,password=b,iterations=1]"],
            "The 'iterations' value must be >= 4096 for add-scram using SCRAM_SHA_256",
        ),
    ] {
        let (code, out, err) = node.storage(&["format", "-t", CLUSTER_ID, arguments[0], arguments[1]]);
        assert_eq!((code, out.as_str(), err.trim_end()), (1, "", message));
    }
    assert_eq!(node.meta_properties("a"), None);
}

#[test]
fn info_tells_what_it_finds_and_what_is_wrong() {
    let node = Node::with_voters();
    let nothing = "Found problems:\n  DIR/a does not exist\n  DIR/b does not exist\n\n";
    assert_eq!(node.storage(&["info"]), (1, nothing.to_owned(), String::new()));
    assert_eq!(node.storage(&["format", "-t", CLUSTER_ID]).0, 0);
    let (code, out, err) = node.storage(&["info"]);
    assert_eq!((code, err.as_str()), (0, ""));
    assert!(out.starts_with("Found log directories:\n  DIR/a\n  DIR/b\n\nFound metadata: {cluster.id="), "{out}");
    assert!(out.ends_with(", node.id=1, version=1}\n\n"), "{out}");
    std::fs::remove_file(node.dir.path().join("b/meta.properties")).unwrap();
    let (code, out, _) = node.storage(&["info"]);
    assert_eq!(code, 1);
    assert!(out.ends_with("Found problem:\n  DIR/b is not formatted.\n\n"), "{out}");
}

#[test]
fn features_are_looked_up_as_kafka_does() {
    let mapping = "metadata.version=21 (3.9)\nkraft.version=1\ntransaction.version=0\ngroup.version=0\n\
                   eligible.leader.replicas.version=0\nshare.version=0\nstreams.version=0\n";
    assert_eq!(outcome(&milena(&["storage", "version-mapping", "-r", "3.9"])), (0, mapping.to_owned(), String::new()));
    let (code, out, _) = outcome(&milena(&["storage", "version-mapping"]));
    assert_eq!(code, 0);
    assert!(out.starts_with("metadata.version=33 (4.4-IV2)\nkraft.version=1\ntransaction.version=2\n"), "{out}");
    let dependencies = milena(&["storage", "feature-dependencies", "-f", "group.version=1", "-f", "foo=1"]);
    assert_eq!(
        outcome(&dependencies),
        (1, "group.version=1 has no dependencies.\n".to_owned(), "Unknown feature: foo\n".to_owned())
    );
}

#[test]
fn random_uuids_are_22_characters_and_no_option() {
    let (code, out, _) = outcome(&milena(&["storage", "random-uuid"]));
    assert_eq!((code, out.trim_end().len()), (0, 22));
    assert!(!out.starts_with('-'));
}

/// Runs a start that must be refused: one line on stderr, nothing on stdout, exit code 1, no data directory.
#[track_caller]
fn refused_start(dir: &Path, arguments: &[&str], environment: &[(&str, &str)], expected: &str) {
    let output = support::milena().args(arguments).envs(environment.iter().copied()).current_dir(dir).output().unwrap();
    assert_eq!(outcome(&output), (1, String::new(), format!("{expected}\n")));
    assert!(std::fs::read_dir(dir).unwrap().next().is_none(), "something was touched");
}

#[test]
fn a_bad_start_is_one_line_and_touches_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let bad = "Invalid value abc for configuration num.partitions: Not a number of type INT";
    refused_start(dir.path(), &["--override", "num.partitions=abc"], &[], bad);
    refused_start(dir.path(), &["-override", "num.partitions=abc"], &[], bad);
    refused_start(
        dir.path(),
        &[],
        &[("KAFKA_NUM_PARTITIONS", "abc")],
        &format!("{bad} (num.partitions is set in the variable KAFKA_NUM_PARTITIONS)"),
    );
    refused_start(
        dir.path(),
        &["missing.properties"],
        &[],
        "cannot read the configuration file missing.properties: No such file or directory (os error 2)",
    );
    refused_start(
        dir.path(),
        &["--override", "authorizer.class.name=com.example.Authorizer"],
        &[],
        "authorizer.class.name=com.example.Authorizer is not supported: a Java authorizer cannot run in this broker; \
         use the built-in org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    );
}

#[test]
fn wrong_arguments_exit_1_and_help_exits_0() {
    for (arguments, expected) in [
        (vec!["--nonsense"], 1),
        (vec!["storage"], 1),
        (vec!["storage", "bogus"], 1),
        (vec!["storage", "format", "-t", "x"], 1),
        (vec!["--help"], 0),
        (vec!["--version"], 0),
        (vec!["help"], 0),
        (vec!["help", "storage"], 0),
        (vec!["version"], 0),
        (vec!["storage", "format", "--help"], 0),
    ] {
        let (code, out, err) = outcome(&milena(&arguments));
        assert_eq!(code, expected, "{arguments:?}");
        assert_eq!(out.is_empty(), expected != 0, "{arguments:?}: {out}{err}");
    }
}

#[test]
fn the_help_lists_each_name_once_and_explains_it() {
    let help = |names: &[&str]| outcome(&milena(&[&["help"], names].concat()));
    let (_, list, _) = help(&[]);
    let names = list.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let names: Vec<_> = names.filter(|name| name.starts_with(|first: char| first.is_ascii_lowercase())).collect();
    assert!(names.len() > 40, "{list}");
    for name in &names {
        assert_eq!(names.iter().filter(|other| *other == name).count(), 1, "{name}");
        let (_, out, err) = help(&[name]);
        assert!(out.len() + err.len() > 30 && !err.contains("unrecognized"), "{name}: {out}{err}");
    }

    for (name, text) in
        [("cluster", "--port"), ("kafka-cluster", "--bootstrap-controller"), ("server-start", "--override")]
    {
        let (_, out, err) = help(&[name]);
        assert!(out.contains(text) || err.contains(text), "{name}: {out}{err}");
    }
}

#[test]
fn arguments_that_people_try_first_get_an_answer_that_helps() {
    let dir = tempfile::tempdir().unwrap();
    refused_start(
        dir.path(),
        &["--port", "9092"],
        &[],
        "--port is not an option: use --override listeners=PLAINTEXT://localhost:9092",
    );
    let meant = "topic is neither a command nor a file: did you mean milena topics?";
    refused_start(dir.path(), &["topic"], &[], meant);
    refused_start(dir.path(), &["topic", "--bootstrap-server", "localhost:1", "--list"], &[], meant);
    refused_start(dir.path(), &["node.id=3"], &[], "node.id=3 is not a file: use --override node.id=3");
    refused_start(dir.path(), &["-node.id=3"], &[], "--node.id is not an option: use --override node.id=3");
    refused_start(
        dir.path(),
        &["server1.properties", "server2.properties"],
        &[],
        "a broker reads only one file, and server2.properties is a second file: start one broker for each file, or set \
         single values with --override key=value",
    );
}

/// Starts a broker, and waits until it is ready.
fn start(node: &Node) -> Process {
    start_as(support::milena(), node)
}

/// `command` runs the binary with the arguments after its own.
fn start_as(mut command: Command, node: &Node) -> Process {
    let mut process = Process::spawn("the broker", command.arg(&node.file).env_clear());
    process.until_ready();
    process
}

/// Sends a signal; returns the exit code and all lines.
fn stop(mut broker: Process, signal: &str) -> (Option<i32>, Vec<String>) {
    (broker.end(signal), broker.stdout().lines().map(str::to_owned).collect())
}

/// Asserts that these stand in the lines in this order.
#[track_caller]
fn in_order(lines: &[String], expected: &[&str]) {
    let mut rest = lines.iter();
    for text in expected {
        assert!(rest.any(|line| line.ends_with(text)), "{text} is missing, or too early, in {lines:#?}");
    }
}

#[test]
fn acls_survive_a_kill_and_denials_are_logged_on_one_line() {
    let node = Node::new(
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nallow.everyone.if.no.acl.found=true\n",
    );
    let tool = |broker: &mut Process, words: &str| {
        let address = &*broker.until_ready();
        outcome(&milena(&words.split(' ').chain(["--bootstrap-server", address]).collect::<Vec<_>>())).0
    };
    let mut broker = start(&node);
    let added =
        tool(&mut broker, "acls --add --cluster --topic secret --topic secret\nforged --allow-principal User:alice");
    stop(broker, "KILL");
    let mut broker = start(&node);
    let created = ["open", "secret", "secret\nforged"]
        .map(|topic| tool(&mut broker, &format!("topics --create --topic {topic}")));
    let (_, lines) = stop(broker, "TERM");
    assert_eq!((added, created), (0, [0, 1, 1]));
    in_order(
        &lines,
        &["INFO Principal = User:ANONYMOUS is Denied operation = CREATE from host = 127.0.0.1 on resource = \
             Topic:LITERAL:secret\\nforged for request = CreateTopics with resourceRefCount = 1 based on rule DefaultDeny \
             (kafka.authorizer.logger)"],
    );
}

#[test]
fn signals_end_the_broker_with_the_exit_codes_of_kafkas_jvm() {
    for (signal, code) in [("TERM", 143), ("INT", 130), ("HUP", 129)] {
        let node = Node::with_voters();
        // A shell starts its background jobs with SIGINT ignored, and the broker would inherit that.
        let mut command = Command::new("/usr/bin/env");
        command.args(["--default-signal", MILENA]);
        let (ended, lines) = stop(start_as(command, &node), signal);
        assert_eq!(ended, Some(code), "{signal}: {lines:#?}");
        let next = lines.iter().skip_while(|line| !line.contains(" Bootstrap server: ")).nth(1).unwrap();
        assert!(next.contains("Terminating"), "the address is not the last line of the start: {lines:#?}");
        in_order(
            &lines,
            &[
                "INFO Registered signal handlers for TERM, INT, HUP (org.apache.kafka.common.utils.LoggingSignalHandler)",
                "INFO [BrokerServer id=1] Starting broker (kafka.server.BrokerServer)",
                "INFO [BrokerLifecycleManager id=1] The broker has been unfenced. Transitioning from RECOVERY to \
                 RUNNING. (kafka.server.BrokerLifecycleManager)",
                "INFO Kafka version: 4.4.0 (org.apache.kafka.common.utils.AppInfoParser)",
                "INFO [KafkaRaftServer nodeId=1] Kafka Server started (kafka.server.KafkaRaftServer)",
                "INFO [KafkaServer id=1] started (kafka.server.KafkaServer)",
                &format!(
                    "INFO Terminating process due to signal SIG{signal} (org.apache.kafka.common.utils.LoggingSignalHandler)"
                ),
                "INFO [BrokerServer id=1] shut down completed (kafka.server.BrokerServer)",
            ],
        );
    }
}

#[test]
fn a_data_directory_in_use_and_a_port_in_use_are_one_line() {
    let node = Node::with_voters();
    let running = start(&node);
    let second = support::milena().arg(&node.file).output().unwrap();
    let (code, _, err) = outcome(&second);
    assert_eq!((code, err.lines().count()), (1, 1), "{err}");
    assert!(err.contains("is using this directory"), "{err}");
    assert_eq!(stop(running, "TERM").0, Some(143));

    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let node = Node::with_voters();
    let listeners =
        format!("listeners=PLAINTEXT://127.0.0.1:{},CONTROLLER://:9093", taken.local_addr().unwrap().port());
    let output = support::milena().arg(&node.file).args(["--override", &listeners]).output().unwrap();
    let (code, _, err) = outcome(&output);
    assert_eq!((code, err.lines().count()), (1, 1), "{err}");
    assert!(err.contains("in use"), "{err}");
    assert!(!node.dir.path().join("a").exists(), "a refused start touched the log dirs");
}

#[test]
fn a_formatted_directory_is_taken_over_and_another_clusters_is_refused() {
    let node = Node::with_voters();
    assert_eq!(node.storage(&["format", "-t", CLUSTER_ID]).0, 0);
    let formatted = node.meta_properties("a");
    let refused = support::milena().arg(&node.file).env("CLUSTER_ID", "AnotherClusterIdAltogt").output().unwrap();
    let (code, _, err) = outcome(&refused);
    assert_eq!((code, err.lines().count()), (1, 1), "{err}");
    assert!(err.contains(&format!("Expected AnotherClusterIdAltogt, but read {CLUSTER_ID}")), "{err}");
    assert_eq!(node.meta_properties("a"), formatted);

    // Among several log dirs, the one with the metadata log gets one more key.
    assert_eq!(stop(start(&node), "TERM").0, Some(143));
    let keys = |text: String| -> std::collections::BTreeSet<String> {
        text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    };
    assert_eq!(keys(node.meta_properties("a").unwrap()), keys(formatted.unwrap() + "milena.quorum.directory=true"));
}

/// `nohup` ignores SIGHUP for its program, and a script ignores SIGINT for what stands before `&`. A broker that handled
/// them ended with the terminal.
#[test]
fn signals_that_were_ignored_at_the_start_stay_ignored() {
    let node = Node::with_voters();
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", "trap '' HUP INT; exec \"$0\" \"$@\"", MILENA]);
    let running = start_as(shell, &node);
    let status = std::fs::read_to_string(format!("/proc/{}/status", running.pid())).unwrap();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap();
    let ignored = u64::from_str_radix(ignored.trim(), 16).unwrap();
    for (name, signal, expected) in [("HUP", Signal::HUP, 1), ("INT", Signal::INT, 1), ("TERM", Signal::TERM, 0)] {
        assert_eq!(ignored >> (signal.as_raw() - 1) & 1, expected, "{signal:?} in {status}");
        if expected == 1 {
            running.signal(name);
        }
    }
    assert_eq!(stop(running, "TERM").0, Some(143));
}

/// `kill -3`, which asks a JVM for a thread dump, killed the broker. These are all signals that Java 17 or 25 survives.
#[test]
fn a_broker_survives_the_signals_that_a_jvm_survives() {
    let node = Node::with_voters();
    let mut command = Command::new("/usr/bin/env");
    command.args(["--default-signal", MILENA]);
    let mut running = start_as(command, &node);
    for signal in ["USR2", "PIPE", "CHLD", "CONT", "URG", "XFSZ", "WINCH", "33", "62", "QUIT"] {
        let kill = format!("kill -{signal} {}", running.pid());
        assert!(Command::new("/bin/sh").args(["-c", &kill]).status().unwrap().success(), "{signal}");
    }
    running.until_printed("Ignoring SIGQUIT");
    assert_eq!(stop(running, "TERM").0, Some(143));
}

/// A command with a `$LOG_DIR` of its own, so that it touches no broker of somebody else.
fn with_log_dir(log_dir: &Path, arguments: &[&str]) -> (i32, String, String) {
    let mut command = support::milena();
    outcome(&command.args(arguments).env("LOG_DIR", log_dir).output().unwrap())
}

/// As `kafka-server-start.sh -daemon server.properties` and `kafka-server-stop.sh` do.
#[test]
fn a_daemon_serves_when_its_command_has_ended_until_it_is_stopped() {
    let node = Node::with_voters();
    let logs = node.dir.path().join("logs");
    let (code, out, err) = with_log_dir(&logs, &["-daemon", node.file.to_str().unwrap()]);
    assert_eq!((code, err.as_str()), (0, ""));
    let pid: i32 = out.split_whitespace().find_map(|word| word.trim_end_matches(';').parse().ok()).unwrap();
    let printed = || std::fs::read_to_string(logs.join("kafkaServer.out")).unwrap();
    assert!(printed().contains("Kafka Server started"), "{}", printed());

    kill_process(Pid::from_raw(pid).unwrap(), Signal::HUP).unwrap();
    let (code, _, err) = with_log_dir(node.dir.path(), &["stop"]);
    assert_eq!(code, 1, "another directory's broker is not this one's");
    assert!(err.starts_with("no broker to stop: "), "{err}");
    assert_eq!(with_log_dir(&logs, &["stop"]), (0, format!("stopped process id {pid}\n"), String::new()));
    assert!(printed().contains("Terminating process due to signal SIGTERM"), "{}", printed());
    assert_eq!(with_log_dir(&logs, &["stop"]).0, 1);
}

#[test]
fn a_daemon_says_what_it_waits_for() {
    let [two, three] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    let node = Node::new(&format!("controller.quorum.voters=1@127.0.0.1:0,2@{two},3@{three}\n"));
    let logs = node.dir.path().join("logs");
    let mut command = support::milena();
    command.arg("-daemon").arg(&node.file).env("LOG_DIR", &logs).stderr(Stdio::piped());
    let mut daemon = command.spawn().unwrap();
    let mut said = String::new();
    BufReader::new(daemon.stderr.take().unwrap()).read_line(&mut said).unwrap();
    with_log_dir(&logs, &["stop"]);
    daemon.wait().unwrap();
    assert!(said.starts_with("Waiting for "), "{said}");
}

#[test]
fn check_tells_where_values_come_from_and_starts_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let file = "log.dirs=data\nssl.key.password=secret\nnum.partition=3\n";
    std::fs::write(dir.path().join("a.properties"), file).unwrap();
    let check = |over: &str| {
        let mut check = support::milena();
        check.args(["check", "a.properties", "--override", over]).current_dir(dir.path());
        outcome(&check.envs([("KAFKA_CFG_NODE_ID", "7"), ("KAFKA_NODE_ID", "8")]).output().unwrap())
    };
    let (code, out, err) = check("broker.rack=r");
    assert_eq!((code, err.as_str()), (0, ""));
    for (start, end) in [
        ("log.dirs=data ", "(line 1 of a.properties)"),
        ("ssl.key.password=[hidden] ", "(line 2 of a.properties)"),
        ("node.id=7 ", "(the variable KAFKA_CFG_NODE_ID)"),
        ("broker.rack=r ", "(an --override)"),
        ("process.roles=broker,controller ", "(implied)"),
        ("warning: num.partition in line 3", "did you mean num.partitions?"),
    ] {
        assert!(out.lines().any(|line| line.starts_with(start) && line.ends_with(end)), "{start}\n{out}");
    }
    assert!(!dir.path().join("data").exists());

    let (code, out, err) = check("num.partitions=abc");
    assert_eq!(code, 1);
    assert!(out.contains("num.partitions=abc ") && err.starts_with("refused: Invalid value abc"), "{out}{err}");
}

#[test]
fn check_warns_of_a_replication_factor_that_one_broker_cannot_meet() {
    let dir = tempfile::tempdir().unwrap();
    let file = "log.dirs=data\ndefault.replication.factor=2\noffsets.topic.replication.factor=3\n";
    std::fs::write(dir.path().join("a.properties"), file).unwrap();
    let mut check = support::milena();
    let (code, out, _) = outcome(&check.args(["check", "a.properties"]).current_dir(&dir).output().unwrap());
    assert_eq!(code, 0);
    assert!(out.contains("warning: default.replication.factor=2 is more than the number of brokers"), "{out}");
    assert!(
        out.contains("warning: offsets.topic.replication.factor=3 is more than the current number of brokers"),
        "{out}"
    );
}

#[test]
fn check_and_startup_warn_of_requests_that_may_exhaust_the_memory() {
    const WARNING: &str = "socket.request.max.bytes=2000000000 is more than a quarter of the ";
    let node = Node::new("controller.quorum.voters=1@localhost:9093\nsocket.request.max.bytes=2000000000\n");
    let limited = || {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", "ulimit -d 4000000; exec \"$0\" \"$@\"", MILENA]);
        shell
    };
    let (code, out, _) = outcome(&limited().arg("check").arg(&node.file).env_clear().output().unwrap());
    assert!(code == 0 && out.contains(&format!("warning: {WARNING}")), "{out}");
    assert!(start_as(limited(), &node).stdout().contains(WARNING));
}

#[test]
fn the_sample_configuration_has_no_fault_with_or_without_its_examples() {
    let dir = tempfile::tempdir().unwrap();
    let sample = include_str!("../../../config/server.properties");
    let enabled = sample
        .lines()
        .map(|line| line.strip_prefix('#').filter(|rest| rest.starts_with(char::is_lowercase)).unwrap_or(line));
    for text in [sample.to_owned(), enabled.collect::<Vec<_>>().join("\n")] {
        std::fs::write(dir.path().join("sample"), text).unwrap();
        let mut check = support::milena();
        let (code, out, err) = outcome(&check.args(["check", "sample"]).current_dir(&dir).output().unwrap());
        assert_eq!((code, err.as_str()), (0, ""));
        assert!(!out.contains("warning") && !out.contains("no effect"), "{out}");
    }
}

#[test]
fn a_daemon_that_cannot_start_says_why_and_exits_1() {
    let node = Node::new("num.partitions=abc\n");
    let logs = node.dir.path().join("logs");
    let file = node.file.to_str().unwrap();
    let (code, out, err) = with_log_dir(&logs, &["-daemon", file]);
    assert_eq!((code, out.as_str()), (1, ""));
    assert!(err.starts_with("the broker did not start: Invalid value abc for configuration num.partitions: "), "{err}");
    let (code, _, err) = with_log_dir(&node.file, &["-daemon", file]);
    assert_eq!(code, 1);
    assert!(err.starts_with("cannot start in the background"), "{err}");
}
