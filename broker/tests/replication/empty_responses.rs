//! A source returns no records below its end offset. A mirror and a backup skip these offsets only if the source proves
//! that it has no records there.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use milena_test_nodes::{Nodes, PATIENCE, Process, run, until};

use crate::support::{lone_node, milena};

const TIERING: &str = "remote.log.storage.system.enable=true\nremote.log.manager.task.interval.ms=50\n\
    log.retention.ms=-1\nlog.local.retention.ms=1\nlog.retention.check.interval.ms=50\nlog.initial.task.delay.ms=0";
const STOP: &str = "cluster-mirrors --mirror old --stop";
const WAITING: &str = "the source returns no records for the offsets 1 to 2, which begin in its remote storage";

/// An object of remote storage whose reads hang, because a pipe has taken its place.
struct HangingObject {
    path: PathBuf,
    bytes: Vec<u8>,
}

impl HangingObject {
    fn new(path: PathBuf) -> Self {
        let bytes = fs::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
        Self { path, bytes }
    }

    /// Completes the read that hangs, and puts the file back for later reads.
    fn deliver(self) {
        let mut pipe = File::options().read(true).write(true).open(&self.path).unwrap();
        let copy = self.path.with_extension("copy");
        fs::write(&copy, &self.bytes).unwrap();
        fs::rename(&copy, &self.path).unwrap();
        pipe.write_all(&self.bytes).unwrap();
    }
}

fn started(properties: &str) -> Nodes {
    let mut nodes = lone_node(properties);
    nodes.start(1);
    nodes
}

/// Writes one record to `t`. Its key and its value are `text`.
fn produce(source: &Nodes, text: &str) {
    let file = source.dir().join("input");
    fs::write(&file, format!("{text}\t{text}\n")).unwrap();
    let mut command = source.command("console-producer --topic t --reader-property parse.key=true");
    let ran = run(command.stdin(File::open(file).unwrap()));
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

/// The values of the first records of a topic, and its end offset.
fn content(nodes: &Nodes, topic: &str, count: usize) -> String {
    let options = format!("--topic {topic} --partition 0 --offset earliest --max-messages {count}");
    let lines = nodes.run(&format!("console-consumer {options}")) + &nodes.run(&format!("get-offsets --topic {topic}"));
    lines.trim_end().replace('\n', " ")
}

/// A source whose topic reports `cleanup.policy=compact`, and has `a`, `b` and `c` only in remote storage. Reads of `b`
/// hang.
fn slow_source() -> (Nodes, HangingObject) {
    let mut source = lone_node(TIERING);
    let store = source.dir().join("store");
    source.set_all(&format!("rsm.config.dir={}", store.display()));
    source.start(1);
    source.run("topics --create --topic t --config remote.storage.enable=true");
    for (end, text) in (1..).zip(["a", "b", "c"]) {
        produce(&source, text);
        until("the record is only in remote storage", || {
            source.run("get-offsets --topic t --time -4").find(&format!("t:0:{end}"))
        });
    }
    source.run("configs --alter --entity-type brokers --entity-default --add-config log.cleanup.policy=compact");
    until("the topic reports the new default", || {
        source.run("configs --describe --all --topic t").find("cleanup.policy=compact")
    });

    // The name of a segment's object begins with its end offset.
    let found = run(Command::new("find").arg(&store).args(["-name", "000000000002-*.log"]));
    (source, HangingObject::new(found.stdout.trim_end().into()))
}

fn mirror_of(source: &Nodes) -> Nodes {
    let target = started("");
    let config = target.dir().join("source.properties");
    fs::write(&config, format!("bootstrap.servers={}", source.bootstrap())).unwrap();
    target.run(&format!("cluster-mirrors --mirror old --create --mirror-config {}", config.display()));
    target.run("cluster-mirrors --mirror old --start --topics t");
    target
}

/// A command for the backup of `source`, which connects to `nodes`.
fn backup(source: &Nodes, nodes: &Nodes, words: &str) -> Command {
    let file = source.dir().join("backup.properties");
    fs::write(&file, format!("rsm.config.dir={}", source.dir().join("backup").display())).unwrap();
    let mut command = milena();
    command.args(["backup", "--store"]).arg(file).args(words.split_whitespace());
    command.arg("--bootstrap-server").arg(nodes.bootstrap());
    command
}

#[track_caller]
fn check_succeeds(mut command: Command) {
    let ran = run(&mut command);
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

/// Three empty responses counted as a gap. The cutover ended with one of three records, and with equal end offsets.
#[test]
fn a_cutover_waits_for_the_records_in_slow_remote_storage() {
    let (source, object) = slow_source();
    let target = mirror_of(&source);
    let mut stop = Process::spawn("the cutover", &mut target.command(STOP));
    stop.until_printed(WAITING);

    object.deliver();
    assert_eq!(stop.until_ended(), Some(0), "{}", stop.log());
    assert_eq!(content(&target, "t", 3), "a b c t:0:3");
}

#[test]
fn force_gives_up_the_records_that_a_cutover_waits_for() {
    let (source, _object) = slow_source();
    let target = mirror_of(&source);
    let described = until("the mirror says what it waits for", || {
        Some(target.try_run("cluster-mirrors --mirror old --describe").stdout).filter(|said| said.contains(WAITING))
    });
    assert!(described.contains("To give them up, run --stop --force"), "{described}");

    let said = target.run(&format!("{STOP} --force"));
    assert!(said.contains("t-0: 2 records"), "{said}");
    produce(&target, "new");
    assert_eq!(content(&target, "t", 2), "a new t:0:2");
}

#[test]
fn a_backup_waits_for_the_records_in_slow_remote_storage() {
    let (source, object) = slow_source();
    let mut saving = Process::spawn("the backup", &mut backup(&source, &source, "run"));
    let has_said = |process: &Process| process.stderr().find(&format!("Waiting for t-0: {WAITING}"));
    saving.try_until("it says what it waits for", PATIENCE, Duration::from_millis(50), has_said).unwrap();

    object.deliver();
    assert_eq!(saving.until_ended(), Some(0), "{}", saving.log());
    let target = started("");
    check_succeeds(backup(&source, &target, "restore --topics t"));
    assert_eq!(content(&target, "t", 3), "a b c t:0:3");
}

#[test]
fn a_log_whose_last_records_were_compacted_needs_no_force() {
    let mut source = started("");
    source.run("topics --create --topic t --config cleanup.policy=compact");
    produce(&source, "a");
    // Up to 3.8, Kafka's cleaner can leave no batch in the offsets before an empty active segment.
    source.stop(1);
    File::create(source.log_dir(1).join(format!("t-0/{:020}.log", 5))).unwrap();
    source.start(1);

    let target = mirror_of(&source);
    let mut stop = Process::spawn("the cutover", &mut target.command(STOP));
    check_succeeds(backup(&source, &source, "run"));
    check_succeeds(backup(&source, &target, "restore --topics t --as restored"));
    assert_eq!(content(&target, "restored", 1), "a restored:0:5");

    assert_eq!(stop.until_ended(), Some(0), "{}", stop.log());
    assert_eq!(content(&target, "t", 1), "a t:0:5");
    let said = target.run("cluster-mirrors --mirror old --verify");
    assert!(said.contains("The copy equals the source."), "{said}");
}
