//! The log dir and the store of format version 3 open whole. `tests/data/format-3` says what is in them.

use std::fs;
use std::process::Command;

use milena_test_nodes::{Voters, until};

use crate::support;

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-3");

fn lines(numbers: std::ops::RangeInclusive<u32>) -> String {
    numbers.map(|number| number.to_string() + "\n").collect()
}

#[test]
fn a_node_keeps_its_tier_and_its_share_group() {
    let mut nodes = support::nodes(1, Voters::Fixed, &fs::read_to_string(format!("{DATA}/server.properties")).unwrap());
    let (archive, dir) = (format!("{DATA}/killed.tar.gz"), nodes.dir().display().to_string());
    assert!(Command::new("tar").args(["-xzf", &archive, "-C", &dir]).status().unwrap().success());
    nodes.set(1, &format!("log.dirs={dir}/logs\nrsm.config.dir={dir}/store"));
    nodes.start(1);

    let offset = |time: &str| nodes.run(&format!("get-offsets --topic history --time {time}"));
    assert_eq!(["earliest", "earliest-local", "latest"].map(offset), [5, 30, 40].map(|it| format!("history:0:{it}\n")));
    assert_eq!(nodes.run("console-consumer --topic history --from-beginning --max-messages 35"), lines(6..=40));
    assert_eq!(nodes.run("console-share-consumer --topic jobs --group workers --max-messages 5"), lines(11..=15));

    nodes.run("configs --alter --topic history --add-config local.retention.ms=1");
    until("the tier has the last records", || (offset("earliest-local") == "history:0:40\n").then_some(()));
    assert_eq!(nodes.run("console-consumer --topic history --from-beginning --max-messages 35"), lines(6..=40));
    assert!(!nodes.log(1).contains(" ERROR "));
}
