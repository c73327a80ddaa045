//! `milena backup` with one node and a directory. The part `backup` has buckets, Kafka, transactions and faults.

mod chains;
mod history;
mod holds;
mod plan;
mod settings;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use milena_test_nodes::{Nodes, Process, Ran, run, run_line, until};

use crate::support::{lone_node, milena, until_equal};

const FORMAT_1: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/backup-1/store.tar.gz");

struct Site {
    nodes: Nodes,
    store: PathBuf,
}

impl Site {
    fn new() -> Self {
        let mut nodes = lone_node(
            "offsets.topic.num.partitions=1\noffsets.topic.replication.factor=1\ngroup.initial.rebalance.delay.ms=0\n\
 log.retention.check.interval.ms=3600000\nlog.initial.task.delay.ms=3600000",
        );
        nodes.start(1);
        let store = nodes.dir().join("store");
        Self { nodes, store }
    }

    /// A site with the topic `t`, which has the records `a` and `b`.
    fn with_topic() -> Self {
        let site = Self::new();
        site.nodes.run("topics --create --topic t");
        site.produce("t", "a\nb\n");
        site
    }

    fn command(&self, words: &str) -> Command {
        let file = self.nodes.dir().join("store.properties");
        fs::write(&file, format!("rsm.config.dir={}\nrsm.config.key.prefx=a/", self.store.display())).unwrap();
        let mut command = milena();
        command.args(["backup", "--store"]).arg(file).args(words.split_whitespace());
        if words.starts_with("run") || words.starts_with("restore") {
            command.args(["--bootstrap-server", &self.nodes.bootstrap()]);
        }
        command
    }

    fn try_backup(&self, words: &str) -> Ran {
        run(&mut self.command(words))
    }

    #[track_caller]
    fn backup(&self, words: &str) -> String {
        let ran = self.try_backup(words);
        assert_eq!(ran.code, Some(0), "{words}: {ran:?}");
        ran.stdout
    }

    /// Checks that the command fails with these words, and changes nothing in the store. Returns its output.
    #[track_caller]
    fn refuses(&self, words: &str, reason: &str) -> String {
        let before = self.objects("");
        let ran = self.try_backup(words);
        let output = ran.stdout + &ran.stderr;
        assert!(ran.code == Some(1) && output.contains(reason), "{words}: {output}");
        assert_eq!(self.objects(""), before);
        output
    }

    fn objects(&self, folder: &str) -> Vec<PathBuf> {
        let found = run(Command::new("find").arg(self.store.join("backup").join(folder)).args(["-type", "f"]));
        let mut paths: Vec<PathBuf> = found.stdout.lines().map(PathBuf::from).collect();
        paths.sort();
        paths
    }

    fn produce(&self, topic: &str, lines: &str) {
        let file = self.nodes.dir().join("input");
        fs::write(&file, lines).unwrap();
        let ran =
            run(self.nodes.command(&format!("console-producer --topic {topic}")).stdin(File::open(file).unwrap()));
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }

    /// The offsets and values of the first committed records.
    fn consume(&self, topic: &str, count: usize) -> String {
        let options =
            "--partition 0 --offset earliest --isolation-level read_committed --formatter-property print.offset=true";
        let lines = self
            .nodes
            .run(&format!("console-consumer --topic {topic} --max-messages {count} --timeout-ms 60000 {options}"));
        lines.replace("Offset:", "").replace('\t', "=").replace('\n', " ")
    }
}

/// The commands that an output advises.
fn advised(output: &str) -> Vec<&str> {
    output.lines().filter(|line| line.starts_with("  milena ")).collect()
}

fn flip_last_bit(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(path, bytes).unwrap();
}

#[test]
fn a_deleted_topic_comes_back_with_its_offsets_and_its_group() {
    let site = Site::with_topic();
    site.nodes.run("consumer-groups --group g --topic t --reset-offsets --to-offset 1 --execute");
    site.backup("run");
    site.produce("t", "c\n");
    site.backup("run");

    let before = site.objects("");
    site.backup("run");
    assert_eq!(site.objects("").len(), before.len() + 1, "a point after no change is one object");
    assert!(site.refuses("restore", "--as").contains("rsm.config.key.prefx is unknown"));
    site.backup("restore --topics t --as old");
    assert_eq!(site.consume("old", 3), "0=a 1=b 2=c ");

    site.nodes.run("topics --delete --topic t");
    site.backup("run");
    let advice = site.refuses("restore --topics t", "no topic that matches");
    history::follow_first(&advice);
    site.produce("t", "d\n");
    assert_eq!(site.nodes.run("console-consumer --topic t --group g --max-messages 3"), "b\nc\nd\n");
    assert_eq!(site.consume("t", 4), "0=a 1=b 2=c 3=d ");
    let point = advice.split_whitespace().skip_while(|word| *word != "--point").nth(1).unwrap();
    site.refuses(&format!("restore --topics t --point {point}"), "from a finished restore");
}

#[test]
fn a_restore_replaces_a_topic_which_is_then_kept() {
    let site = Site::with_topic();
    site.nodes.run("consumer-groups --group g --topic t --reset-offsets --to-offset 1 --execute");
    site.backup("run");
    site.produce("t", "c\n");
    site.refuses("restore --topics t", "--replace");
    assert!(site.backup("restore --topics t --replace --dry-run").contains("Replace the topic t"));
    assert_eq!(site.nodes.run("get-offsets --topic t"), "t:0:3\n");

    site.backup("restore --topics t --replace");
    site.produce("t", "d\n");
    assert_eq!(site.nodes.run("console-consumer --topic t --group g --max-messages 2"), "b\nd\n");
    site.nodes.run("topics --undelete --topic t --as newer");
    assert_eq!(site.consume("newer", 3), "0=a 1=b 2=c ");
}

#[test]
fn a_corrupt_chunk_is_found_and_a_full_run_replaces_it() {
    let site = Site::with_topic();
    site.backup("run");
    flip_last_bit(&site.objects("chunks")[0]);
    assert!(site.refuses("verify", "the offsets 0 to 1 of t-0").contains("--full"));
    site.refuses("restore --topics t --as old", "the offsets 0 to 1 of t-0");

    // A new point must not keep the interrupted restore from continuing.
    site.backup("run --topics t");
    flip_last_bit(&site.objects("chunks")[0]);
    assert!(site.backup("restore --topics t --as old").contains("is not of the newest point"));
    assert_eq!(site.consume("old", 2), "0=a 1=b ");

    fs::remove_file(&site.objects("chunks")[0]).unwrap();
    site.backup("run --topics t --full");
    site.refuses("verify", "1 of 3 points are whole");
    site.backup("prune --keep 0s --min-age 0s");
    site.backup("verify");
    assert_eq!(site.objects("").len(), 5, "a point, a manifest, an index, a chunk and the prune's record");
}

#[test]
fn a_retention_that_has_become_too_short_stops_an_interrupted_restore() {
    let site = Site::with_topic();
    site.nodes.run("configs --alter --topic t --add-config retention.ms=1");
    site.backup("run");
    flip_last_bit(&site.objects("chunks")[0]);
    site.refuses("restore --topics t --as old", "is corrupt");
    flip_last_bit(&site.objects("chunks")[0]);

    // This has the effect that time has on a longer retention.
    site.nodes.run("configs --alter --topic old --add-config retention.ms=1");
    let advice = site.refuses("restore --topics t --as old", "would now delete saved records");
    assert_eq!(run_line(advised(&advice)[0]).code, Some(0), "{advice}");
    let restored = site.backup("restore --topics t --as old");
    assert_eq!(site.consume("old", 2), "0=a 1=b ");
    settings::follow(&restored);
    until_equal(&true, || site.nodes.run("configs --describe --topic old").contains("retention.ms=1 "));
}

#[test]
fn an_abandoned_restore_does_not_choose_the_point_of_other_topics() {
    let site = Site::with_topic();
    site.nodes.run("topics --create --topic u");
    site.backup("run");
    site.backup("run");
    site.nodes.run("topics --delete --topic t|u");
    let first = site.objects("points")[0].file_stem().unwrap().to_str().unwrap().to_owned();
    flip_last_bit(&site.objects("chunks")[0]);
    site.refuses(&format!("restore --topics t --point {first}"), "is corrupt");
    flip_last_bit(&site.objects("chunks")[0]);

    site.refuses("restore", &format!("--point {first}"));
    assert!(site.backup("run").contains("0 topics"), "an unfinished topic is not saved");
    site.backup(&format!("restore --point {first}"));
    assert_eq!(site.consume("t", 2), "0=a 1=b ");
}

#[test]
fn the_schemas_can_be_added_to_a_finished_restore() {
    let site = Site::with_topic();
    site.nodes.run("topics --create --topic ids");
    site.produce("ids", "schema\n");
    site.backup("run --topics t --schemas-topic ids");
    site.nodes.run("topics --delete --topic t|ids");

    site.backup("restore --no-schemas");
    assert!(!site.nodes.run("topics --list").contains("ids"));
    assert!(site.backup("restore --schemas").contains("No broker runs a schema registry"));
    assert_eq!(site.consume("ids", 1), "0=schema ");
}

#[test]
fn a_running_backup_saves_everything_again_into_an_emptied_store() {
    let site = Site::with_topic();
    let mut running = Process::spawn("backup", &mut site.command("run --every 100ms"));
    running.until_printed("Saved the point");
    running.signal("STOP");
    fs::rename(site.store.join("backup"), site.store.join("gone")).unwrap();
    running.signal("CONT");
    until("the store has the records again", || (!site.objects("chunks").is_empty()).then_some(()));
    until("the newest point is whole", || site.try_backup("restore --topics t --as new").code.filter(|it| *it == 0));
    assert_eq!(site.consume("new", 2), "0=a 1=b ");
}

#[test]
fn a_corrupt_point_stops_a_prune_until_it_is_deleted() {
    let site = Site::with_topic();
    (0..3).for_each(|_| drop(site.backup("run")));
    let point = &site.objects("points")[1];
    flip_last_bit(point);
    site.refuses("list", "is corrupt");
    site.refuses("prune --keep 1d", "delete that object");

    fs::remove_file(point).unwrap();
    site.refuses("verify", "is missing");
    site.backup("prune --keep 1d");
    site.backup("verify");
    assert_eq!(site.backup("list --json").lines().count(), 2);
}

#[test]
fn a_backup_of_format_1_is_restored_and_protected() {
    let site = Site::new();
    let unpacked = Command::new("tar").args(["-xzf", FORMAT_1, "-C"]).arg(site.nodes.dir()).status();
    assert!(unpacked.unwrap().success());
    site.backup("verify");
    site.refuses("run", "has a backup of the cluster");

    let restored = site.backup("restore");
    assert_eq!(site.consume("orders", 4), "1=b 2=c 3=d 4=e ");
    assert_eq!(site.consume("table", 2), "1=second 2=third ");
    assert_eq!(site.nodes.run("console-consumer --topic orders --group billing --max-messages 1"), "c\n");

    let configs = || site.nodes.run("configs --describe --topic orders");
    assert!(configs().contains("retention.ms=-1"));
    settings::follow(&restored);
    until_equal(&true, || configs().contains("retention.ms=1000 "));

    fs::write(site.store.join("backup/points/9999999999999-0000000000000000.json"), r#"{"format":2}"#).unwrap();
    for command in ["run", "list", "verify", "restore --topics table --as other", "prune --keep 0s"] {
        site.refuses(command, "Use a newer release");
    }
}

/// The backup reported success, and was in a new directory below the working directory.
#[test]
fn a_store_with_quotes_a_comment_or_a_tilde_is_refused_unless_it_has_data() {
    let site = Site::with_topic();
    let dir = site.nodes.dir();
    let backup = |value: &str, words: &str| {
        fs::write(dir.join("keys"), format!("rsm.config.dir={value}")).unwrap();
        run(milena().args(["backup", "--store", "keys"]).args(words.split(' ')).current_dir(dir))
    };
    let save = format!("run --bootstrap-server {}", site.nodes.bootstrap());
    for (value, cause) in [("\"store\"", "quotes"), ("store  # the share", "comment"), ("~/store", "home directory")] {
        let ran = backup(value, &save);
        assert!(ran.code == Some(1) && ran.stderr.contains("rsm.config.dir") && ran.stderr.contains(cause), "{ran:?}");
        assert!(!dir.join(value).exists());
    }
    site.refuses("run --exclude-topics 't'", "remove the quotes");

    let ran = backup("store", &save);
    assert!(ran.stdout.contains(&format!("Backing up to {}.", site.store.display())), "{ran:?}");
    fs::rename(&site.store, dir.join("\"store\"")).unwrap();
    let ran = backup("\"store\"", &save);
    assert!(ran.code == Some(0) && ran.stderr.contains("The store stays in"), "{ran:?}");
    assert_eq!(fs::read_dir(dir.join("\"store\"/backup/points")).unwrap().count(), 2);
}
