//! The log dirs of a secured cluster of format version 2 open whole. `tests/data/format-2` says what is in them.

use std::fs::{self, File};
use std::net::TcpListener;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use tempfile::TempDir;

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-2");
const MILENA: &str = env!("CARGO_BIN_EXE_milena");

struct Cluster {
    dir: TempDir,
    nodes: Vec<Child>,
    bootstrap: String,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            // One that has ended is no error.
            let _ = (node.kill(), node.wait());
        }
    }
}

impl Cluster {
    fn start() -> Self {
        // All are bound before one is let go, so that they differ.
        let sockets = [(); 6].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let addresses = sockets.map(|socket| socket.local_addr().unwrap());
        let voters = [1, 2, 3].map(|id| format!("{id}@{}", addresses[id + 2])).join(",");
        let dir = tempfile::tempdir().unwrap();
        let start = |id: usize| {
            let log_dir = dir.path().join(id.to_string());
            fs::create_dir(&log_dir).unwrap();
            let unpacked =
                Command::new("tar").args(["-xzf", &format!("{DATA}/node-{id}.tar.gz"), "-C"]).arg(&log_dir).status();
            assert!(unpacked.unwrap().success());

            let settings = [
                format!("node.id={id}"),
                format!("log.dirs={}", log_dir.display()),
                format!("listeners=CLIENT://{},CONTROLLER://{}", addresses[id - 1], addresses[id + 2]),
                format!("controller.quorum.voters={voters}"),
            ];
            let mut node = Command::new(MILENA);
            node.arg(format!("{DATA}/server.properties")).args(settings.iter().flat_map(|line| ["--override", line]));
            node.env_clear().stdout(File::create(log_dir.with_extension("log")).unwrap()).spawn().unwrap()
        };
        let nodes = (1..=3).map(start).collect();
        Self { dir, nodes, bootstrap: addresses[0].to_string() }
    }

    /// All that a tool prints for this user.
    fn tool(&self, user: &str, arguments: &str) -> String {
        let (tool, arguments) = arguments.split_once(' ').unwrap();
        let mut command = Command::new(MILENA);
        command.args([
            tool,
            "--bootstrap-server",
            &self.bootstrap,
            "--command-config",
            &format!("{DATA}/{user}.properties"),
        ]);
        let output = command.args(arguments.split(' ')).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    fn logs(&self) -> String {
        (1..=3).map(|id| fs::read_to_string(self.dir.path().join(format!("{id}.log"))).unwrap()).collect()
    }

    /// Runs a tool until its output is as wanted.
    fn until(&self, user: &str, arguments: &str, is_wanted: impl Fn(&str) -> bool) {
        let give_up = Instant::now() + Duration::from_mins(2);
        loop {
            let printed = self.tool(user, arguments);
            if is_wanted(&printed) {
                return;
            }
            assert!(Instant::now() < give_up, "{arguments} printed: {printed}\n{}", self.logs());
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn shows(&self, user: &str, arguments: &str, wanted: &str) {
        self.until(user, arguments, |printed| {
            printed.split_whitespace().collect::<Vec<_>>().join(" ").contains(wanted)
        });
    }
}

#[test]
fn a_secured_cluster_keeps_everything_and_its_level_until_that_is_raised() {
    let cluster = Cluster::start();
    let in_sync = |printed: &str| {
        printed
            .split("Isr: ")
            .skip(1)
            .filter(|isr| isr.starts_with(char::is_numeric) && isr[..5].matches(',').count() == 2)
            .count()
    };
    cluster.until("admin", "topics --describe", |printed| in_sync(printed) == 4);

    let all = (1..=110).map(|number| number.to_string()).collect::<Vec<_>>().join(" ");
    cluster.shows("admin", "console-consumer --topic orders --partition 0 --offset 0 --max-messages 110", &all);
    cluster.shows("shop", "consumer-groups --describe --group billing", "billing orders 0 40 110 70");
    cluster.until("shop", "topics --list", |printed| printed == "orders\n");
    cluster.shows("admin", "topics --describe --topic orders", "max.message.bytes=50000");
    cluster.shows("admin", "configs --describe --entity-type users --entity-name shop", "producer_byte_rate=1000000");
    cluster.shows("shop", "delegation-tokens --describe", "Total number of tokens : 1");

    let level = "milena.version SupportedMinVersion: 0 SupportedMaxVersion: 3 FinalizedVersionLevel:";
    cluster.shows("admin", "features describe", &format!("{level} 0"));
    cluster.shows("admin", "features upgrade --feature milena.version=1", "was upgraded to 1");
    cluster.shows("admin", "features describe", &format!("{level} 1"));
    assert!(!cluster.logs().contains(" ERROR "), "{}", cluster.logs());
}
