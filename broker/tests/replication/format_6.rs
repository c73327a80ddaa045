//! Nodes that stopped in the middle of repairs. `tests/data/format-6` says what is in their directories.

use super::lost::{KEEPING, quarantined};
use super::*;

const FORMAT_6: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-6/nodes.tar.gz");

fn until_serves(cluster: &Cluster, id: i32, topic: &str, expected: &[&str]) {
    until(&format!("broker {id} serves {expected:?} of {topic}"), || {
        let records = cluster.served(id, topic)?.ok()?;
        records.iter().map(|(_, value)| value).eq(expected).then_some(())
    });
}

#[test]
fn nodes_of_format_version_6_keep_their_witnesses_losses_and_findings() {
    let mut cluster = Cluster::configure(KEEPING);
    assert!(Command::new("tar").args(["-xzf", FORMAT_6, "-C"]).arg(cluster.dir()).status().unwrap().success());
    (2..=3).for_each(|id| cluster.launch(id));
    (2..=3).for_each(|id| cluster.until_started(id));

    // The leader stays down, and broker 2 was killed. Only its mark proves that it has all records.
    cluster.until_in_sync(&[2, 3]);
    until_serves(&cluster, 3, TOPIC, &["first", "second", "third", "fourth"]);

    cluster.start(1);
    cluster.until_printed(3, "has rebuilt elected-0 from the log of broker 2");
    until_serves(&cluster, 3, "elected", &["first", "second", "third", "fourth"]);
    assert!(quarantined(&cluster, 3).contains("passed"));

    until("broker 3 has quarantined the lost record", || {
        let names = cluster.lying_in(3, ".aside.log");
        let name = names.iter().find(|name| name.contains(".lost-0."))?;
        String::from_utf8_lossy(&std::fs::read(cluster.log_dir(3).join(name)).ok()?).find("first")
    });

    // No read has met the corrupt batch since the startup.
    let segment = cluster.log_dir(1).join("corrupt-0/00000000000000000001.log");
    until("the batch is repaired", || {
        let text = String::from_utf8_lossy(&std::fs::read(&segment).ok()?).into_owned();
        (text.matches("second").count() == 2).then_some(())
    });

    cluster.until_in_sync(&[1, 2, 3]);
    assert_eq!(cluster.produce("fifth"), 4);
    cluster.until_run("verify");
}
