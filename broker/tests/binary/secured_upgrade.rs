//! The log dirs of a secured cluster of format version 2 open whole. `tests/data/format-2` says what is in them.

use std::fs;
use std::process::Command;

use milena_test_nodes::{Nodes, Voters, run, until};

use crate::support;

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-2");

/// Nodes with the tools of these tests.
struct Cluster(Nodes);

impl Cluster {
    fn start() -> Self {
        let properties = fs::read_to_string(format!("{DATA}/server.properties")).unwrap().replace("\\\n", "");
        let mut nodes = support::nodes(3, Voters::Fixed, &properties);
        for id in 1..=3 {
            let (archive, log_dir) = (format!("{DATA}/node-{id}.tar.gz"), nodes.log_dir(id));
            fs::create_dir(&log_dir).unwrap();
            assert!(Command::new("tar").args(["-xzf", &archive, "-C"]).arg(log_dir).status().unwrap().success());
            let (client, controller) = (nodes.address(id), nodes.controller_address(id));
            nodes.set(id, &format!("listeners=CLIENT://{client},CONTROLLER://{controller}"));
            nodes.launch(id);
        }
        Self(nodes)
    }

    fn logs(&self) -> String {
        (1..=3).map(|id| self.0.log(id)).collect()
    }

    /// Runs a tool as this user until its output is as wanted.
    #[expect(clippy::print_stderr, reason = "the test harness shows this with the failure")]
    fn until(&self, user: &str, arguments: &str, is_wanted: impl Fn(&str) -> bool) {
        let (tool, options) = arguments.split_once(' ').unwrap();
        let mut command = self.0.command(tool);
        command.arg("--command-config").arg(format!("{DATA}/{user}.properties")).args(options.split(' '));
        until(&format!("{arguments} prints what is wanted"), || {
            let ran = run(&mut command);
            let printed = ran.stdout + &ran.stderr;
            eprintln!("{printed}");
            is_wanted(&printed).then_some(())
        });
    }

    fn shows(&self, user: &str, arguments: &str, wanted: &str) {
        self.until(user, arguments, |printed| {
            printed.split_whitespace().collect::<Vec<_>>().join(" ").contains(wanted)
        });
    }
}

#[test]
fn a_secured_cluster_keeps_everything_and_stays_at_level_9_until_that_is_raised() {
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

    let level = "SupportedMaxVersion: 10 FinalizedVersionLevel:";
    cluster.shows("admin", "features describe", &format!("{level} 9"));
    cluster.shows("admin", "features upgrade --feature milena.version=10", "was upgraded to 10");
    cluster.shows("admin", "features describe", &format!("{level} 10"));
    assert!(!cluster.logs().contains(" ERROR "), "{}", cluster.logs());
}
