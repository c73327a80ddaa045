//! `milena backup restore` into brokers with small disks.

use std::fs;
use std::process::Command;
use std::time::Duration;

use milena_test_nodes::{Nodes, PATIENCE, Process, Voters, milena, run};

use crate::small_disk::SmallDisk;

/// A stopped cluster that has a backup of the topic `orders`.
struct Source(Nodes);

impl Source {
    /// Each record has 100 kB.
    fn save(topic_options: &str, records: usize) -> Self {
        let mut source = Self(tiering(1));
        source.0.start_all();
        source.0.run(&format!("topics --create --topic orders {topic_options}"));
        source.0.run(&format!(
            "producer-perf-test --topic orders --num-records {records} --record-size 100000 --throughput -1"
        ));

        let dir = source.0.dir();
        fs::write(dir.join("store.properties"), format!("rsm.config.dir={}/backup", dir.display())).unwrap();
        let ran = run(&mut source.backup("run", &source.0.bootstrap()));
        assert_eq!(ran.code, Some(0), "{ran:?}");
        source.0.kill(1);
        source
    }

    fn backup(&self, words: &str, bootstrap: &str) -> Command {
        let mut command = milena();
        command.args(["backup", "--store"]).arg(self.0.dir().join("store.properties"));
        command.args(words.split(' ')).args(["--bootstrap-server", bootstrap]);
        command
    }
}

/// Nodes with remote storage, and with the default intervals of uploads and retention.
fn tiering(count: i32) -> Nodes {
    let mut nodes = Nodes::new(count, Voters::Fixed);
    let properties = format!("remote.log.storage.system.enable=true\nrsm.config.dir={}/tier", nodes.dir().display());
    nodes.set_all(&properties);
    nodes
}

/// Starts the nodes. Each has two log dirs on one disk of 64 MiB.
fn start_on_small_disks(nodes: &mut Nodes) -> Vec<SmallDisk> {
    let mut disks = Vec::new();
    for id in nodes.ids() {
        let (disk, metadata) = (SmallDisk::mount(nodes.dir().join(format!("small-{id}"))), nodes.log_dir(id));
        nodes.set(id, &format!("metadata.log.dir={}\nlog.dirs={1}/a,{1}/b", metadata.display(), disk.0.display()));
        disks.push(disk);
    }
    nodes.start_all();
    disks
}

fn enlarge(disk: &SmallDisk) {
    assert_eq!(run(Command::new("mount").args(["-o", "remount,size=128m"]).arg(&disk.0)).code, Some(0));
}

fn until_waiting(restore: &mut Process, reason: &str) {
    let waits = |restore: &Process| restore.stderr().contains(reason).then_some(());
    restore.try_until(reason, PATIENCE, Duration::from_millis(100), waits).unwrap();
}

/// The sum of the end offsets.
fn records_in(nodes: &Nodes, topic: &str) -> usize {
    let offsets = nodes.run(&format!("get-offsets --topic {topic}"));
    offsets.lines().map(|line| line.rsplit(':').next().unwrap().parse::<usize>().unwrap()).sum()
}

/// A full disk is an ERROR.
fn assert_no_errors(nodes: &Nodes) {
    for log in nodes.ids().into_iter().map(|id| nodes.log(id)) {
        assert!(!log.contains(" ERROR "), "{log}");
    }
}

/// The restore filled the disk, and the producers of other topics got `KAFKA_STORAGE_ERROR`.
#[test]
#[ignore = "needs root"]
fn a_tiered_topic_that_is_larger_than_the_disks_is_restored_beside_a_producer() {
    let configs = "--config remote.storage.enable=true --config segment.bytes=2097152 --config local.retention.bytes=1";
    let source = Source::save(configs, 1_500);
    let mut target = tiering(2);
    let _disks = start_on_small_disks(&mut target);
    target.run("topics --create --topic live --partitions 2");

    let command = &mut source.backup("restore --replication-factor 2", &target.bootstrap());
    let (mut restore, mut sent) = (Process::spawn("the restore", command), 0);
    while restore.is_running() {
        target.run(
            "producer-perf-test --topic live --num-records 4 --record-size 5000 --throughput -1 \
             --command-property retries=0 enable.idempotence=false acks=all",
        );
        sent += 4;
    }
    assert_eq!(restore.until_ended(), Some(0), "{}", restore.log());
    assert_eq!([records_in(&target, "orders"), records_in(&target, "live")], [1_500, sent]);
    assert_eq!(target.run("get-offsets --topic orders --time earliest"), "orders:0:0\n");
    assert_no_errors(&target);
}

#[test]
#[ignore = "needs root"]
fn a_plan_that_cannot_fit_is_refused_or_waits_until_the_disk_is_larger() {
    let source = Source::save("--partitions 4", 700);
    let mut target = Nodes::new(1, Voters::Fixed);
    let disks = start_on_small_disks(&mut target);

    let ran = run(&mut source.backup("restore", &target.bootstrap()));
    assert!(ran.code == Some(1) && ran.stderr.contains("does not fit on broker 1"), "{ran:?}");
    assert_eq!(target.run("topics --list --exclude-internal").trim(), "");

    assert!(ran.stderr.contains("add --no-space-check"), "{ran:?}");
    let mut forced = Process::spawn("the restore", &mut source.backup("restore --no-space-check", &target.bootstrap()));
    until_waiting(&mut forced, "A disk of broker 1 is nearly full");
    forced.try_kill().unwrap();

    enlarge(&disks[0]);
    let ran = run(&mut source.backup("restore", &target.bootstrap()));
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert_eq!(records_in(&target, "orders"), 700);
    assert_no_errors(&target);
}

#[test]
#[ignore = "needs root"]
fn without_the_permission_to_describe_disks_a_restore_waits_for_the_leader_and_the_follower() {
    const LOGIN: &str = "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required";
    let source = Source::save("--partitions 1", 700);
    let mut target = Nodes::new(2, Voters::Fixed);
    target.set_all(&format!(
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
         super.users=User:ANONYMOUS
         sasl.enabled.mechanisms=PLAIN
         listener.name.users.plain.{LOGIN} user_ann=\"word\";"
    ));
    let bootstrap = [1, 2].map(|id| target.add_listener(id, "USERS", "SASL_PLAINTEXT")).join(",");
    let disks = start_on_small_disks(&mut target);
    target.run("acls --add --allow-principal User:ann --operation Create --operation Write --topic orders");
    let login = target.dir().join("ann.properties");
    let keys = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN";
    fs::write(&login, format!("{keys}\n{LOGIN} username=\"ann\" password=\"word\";")).unwrap();

    let restore_until = |reason: &str| {
        let mut command = source.backup("restore --replication-factor 2", &bootstrap);
        let mut restore = Process::spawn("the restore", command.arg("--command-config").arg(&login));
        until_waiting(&mut restore, reason);
        restore
    };
    let mut first = restore_until("is nearly full");
    assert!(first.stdout().contains("The free disk space is unknown"), "{}", first.log());
    first.try_kill().unwrap();

    let leader = if target.run("topics --describe --topic orders").contains("Leader: 1") { 1 } else { 2 };
    let follower = 3 - leader;
    enlarge(&disks[leader - 1]);
    let mut second = restore_until(&format!("A disk of broker {follower} is nearly full"));
    enlarge(&disks[follower - 1]);
    assert_eq!(second.until_ended(), Some(0), "{}", second.log());
    assert_eq!(records_in(&target, "orders"), 700);
    assert_no_errors(&target);
}
