//! A Kafka and a Milena keep the same log through divergence, deleted records and a lost log.

use std::{fs, thread};

use milena_test_nodes::phrases;

use super::{KAFKA, LAST_FETCH, MILENA, balance, begin, replicas, tool, until_partition, until_values, write};
use crate::{
    Outcome,
    moving::{
        clients::create_topic,
        site::{Side::Milena, Site},
    },
    zookeeper::setup::{require, until},
};

pub(super) fn until_leads(site: &Site, id: usize, topic: &str) -> Outcome {
    until_partition(site, (id, topic), &format!("is led by {id}"), |it| it.leader_id.0 == id as i32)
}

/// Each program follows the other.
pub(super) fn follow_each_other(site: &mut Site) -> Outcome {
    let said = begin(site)?;
    for part in ["Brokers that run Apache Kafka: [2]", "Off while joined", "Nothing was changed"] {
        require(
            said.contains(part) && !said.contains(phrases::CONFIG_NOT_COMPARED),
            &format!("{part:?} in the dry run: {said}"),
        )?;
    }

    for (leader, follower) in [(KAFKA, MILENA), (MILENA, KAFKA)] {
        let [synced, deleted, diverged] = ["synced", "deleted", "diverged"].map(|name| format!("{name}-of-{leader}"));
        let (side, pair) = (site.side(follower).ok_or("not running")?, format!("{leader}:{follower}"));
        create_topic(site, &synced, &format!("--replica-assignment {pair},{pair} --config flush.messages=1"))?;
        create_topic(site, &deleted, &format!("--replica-assignment {pair}"))?;
        create_topic(site, &diverged, &format!("--replica-assignment {follower}:{leader}"))?;
        write(site, leader, &synced, "-1", &"line\n".repeat(200))?;
        for topic in [&deleted, &diverged] {
            write(site, leader, topic, "-1", "first\n")?;
        }

        // The follower-to-be leads `diverged`, and dies with records that only it has.
        site.node(leader).freeze()?;
        thread::sleep(LAST_FETCH);
        write(site, follower, &diverged, "1", "lost\nlost\n")?;
        site.kill(&[follower])?;
        site.node(leader).thaw()?;
        until_leads(site, leader, &diverged)?;
        write(site, leader, &diverged, "-1", "second\n")?;

        // Meanwhile the log start of `deleted` passes its end.
        write(site, leader, &deleted, "-1", "a\nb\nc\nkept\n")?;
        let file = site.node(leader).scratch_dir().join("offsets.json");
        fs::write(
            &file,
            format!(r#"{{"version":1,"partitions":[{{"topic":"{deleted}","partition":0,"offset":4}}]}}"#),
        )?;
        tool(site, &format!("delete-records --offset-json-file {}", file.display()))?;

        site.start(side, &[follower])?;
        replicas::until_equal(site)?;
        site.stop(&[leader])?;
        until_values(site, &diverged, &["first", "second"])?;
        until_values(site, &deleted, &["kept"])?;
        until_values(site, &synced, &["line"; 200])?;
        site.start(if side == Milena { super::Kafka } else { Milena }, &[leader])?;
        balance(site)?;
    }
    site.require_no_errors(MILENA)
}

/// The last in-sync replica returns without its logs. It must not lead, which would erase the other replica.
pub(super) fn lost_log(site: &mut Site) -> Outcome {
    begin(site)?;
    let topics = ["rescued", "given-up"];
    for topic in topics {
        create_topic(site, topic, &format!("--replica-assignment {MILENA}:{KAFKA}"))?;
        write(site, MILENA, topic, "-1", "first\n")?;
    }
    site.stop(&[KAFKA])?;
    site.stop(&[MILENA])?;
    for topic in topics {
        fs::remove_dir_all(site.node(MILENA).data_dir().join(format!("{topic}-0")))?;
    }

    let said = site.said_beside(MILENA, "release --dry-run", 1)?;
    require(said.contains("Kafka could elect an empty log"), &said)?;
    site.launch(Milena, &[MILENA])?;
    site.launch(super::Kafka, &[KAFKA])?;
    let consent = until_warned(site)?;
    site.node_mut(KAFKA).until_it_answers()?;
    for topic in topics {
        until_partition(site, (KAFKA, topic), "has no leader", |it| {
            it.leader_id.0 < 0 && it.offline_replicas.len() == 1
        })?;
    }

    until(|| tool(site, "leader-election --election-type unclean --topic rescued --partition 0"))?;
    until_partition(site, (MILENA, "rescued"), "is whole", |it| {
        it.isr_nodes.len() == 2 && it.offline_replicas.is_empty()
    })?;
    tool(site, &format!("configs {consent}"))?;
    until_leads(site, MILENA, "given-up")?;

    balance(site)?;
    write(site, MILENA, "given-up", "-1", "new\n")?;
    until_values(site, "rescued", &["first"])?;
    until_values(site, "given-up", &["new"])?;
    replicas::until_equal(site)
}

/// A replica without its oldest segment must not lead, which would make the other replica delete those records, too.
pub(super) fn lost_segment(site: &mut Site) -> Outcome {
    begin(site)?;
    create_topic(site, "old", &format!("--replica-assignment {MILENA}:{KAFKA} --config segment.ms=1"))?;
    for line in ["first\n", "second\n", "third\n"] {
        write(site, MILENA, "old", "-1", line)?;
    }
    site.stop(&[MILENA])?;
    let dir = site.node(MILENA).data_dir().join("old-0");
    ["log", "index", "timeindex"]
        .into_iter()
        .try_for_each(|suffix| fs::remove_file(dir.join(format!("{:020}.{suffix}", 0))))?;

    site.launch(Milena, &[MILENA])?;
    site.node_mut(MILENA).until_it_answers()?;
    _ = tool(site, "leader-election --election-type preferred --all-topic-partitions");
    until_partition(site, (KAFKA, "old"), "is led by Kafka", |it| {
        it.leader_id.0 == KAFKA as i32 && it.offline_replicas.len() == 1
    })?;
    until_values(site, "old", &["first", "second", "third"])?;

    until(|| require(site.said(MILENA).contains("Reassign it to another broker"), "a warning of the replica"))?;

    // Kafka's broker would not know of the hole.
    let said = site.said_beside(MILENA, "release --dry-run", 1)?;
    require(said.contains("Kafka would take their logs for complete"), &said)?;
    let said = until(|| site.said_beside(MILENA, "release --dry-run --without-metadata", 1))?;
    require(said.contains("Kafka would take them for complete"), &said)?;

    // As the last member of the ISR, the replica would keep the complete one from being elected.
    site.stop(&[KAFKA])?;
    site.launch(super::Kafka, &[KAFKA])?;
    site.node_mut(KAFKA).until_it_answers()?;
    until_leads(site, KAFKA, "old")?;

    // Without the other replica, only the operator can give up the first record.
    site.stop(&[KAFKA])?;
    let consent = until_warned(site)?;
    let said = site.said_beside(MILENA, "release --dry-run", 1)?;
    require(said.contains("may be the last copies") && !said.contains("Move their directories"), &said)?;
    let said = tool(site, "recover-partitions").err().ok_or("no partition waits")?.to_string();
    require(said.contains(&consent) && said.contains("--election-type unclean --topic old --partition 0"), &said)?;

    // A consent that is given while the partition has a leader applies when it loses that leader.
    site.launch(super::Kafka, &[KAFKA])?;
    site.node_mut(KAFKA).until_it_answers()?;
    until_leads(site, KAFKA, "old")?;
    tool(site, &format!("configs {consent}"))?;
    site.stop(&[KAFKA])?;
    until(|| tool(site, "leader-election --election-type unclean --topic old --partition 0"))?;
    until_leads(site, MILENA, "old")?;
    until_values(site, "old", &["second", "third"])
}

/// Follows the advice for a replica without its oldest segment, while the partition has a leader.
pub(super) fn reassigned_hole(site: &mut Site) -> Outcome {
    begin(site)?;
    create_topic(site, "old", &format!("--replica-assignment {KAFKA}:{MILENA} --config segment.ms=1"))?;
    for line in ["first\n", "second\n"] {
        write(site, KAFKA, "old", "-1", line)?;
    }
    site.stop(&[MILENA])?;
    fs::remove_file(site.node(MILENA).data_dir().join(format!("old-0/{:020}.log", 0)))?;
    site.launch(Milena, &[MILENA])?;
    until(|| require(site.said(MILENA).contains("or away and back"), "the advice"))?;

    let plan = site.node(KAFKA).scratch_dir().join("plan.json");
    for replicas in [&[KAFKA][..], &[KAFKA, MILENA]] {
        let partition = serde_json::json!({ "topic": "old", "partition": 0, "replicas": replicas });
        fs::write(&plan, serde_json::json!({ "version": 1, "partitions": [partition] }).to_string())?;
        until(|| tool(site, &format!("reassign-partitions --execute --reassignment-json-file {}", plan.display())))?;
        until_partition(site, (MILENA, "old"), "is reassigned", |it| {
            it.replica_nodes.len() == replicas.len() && it.isr_nodes.len() == replicas.len()
        })?;
    }
    site.stop(&[KAFKA])?;
    until_values(site, "old", &["first", "second"])
}

/// The last leader's recovery cut its log at a missing segment above the recovery point. Kafka's controller elected it, and the
/// other replica truncated committed records.
pub(super) fn cut_log(site: &mut Site) -> Outcome {
    begin(site)?;
    create_topic(site, "cut", &format!("--replica-assignment {MILENA}:{KAFKA} --config segment.ms=1"))?;
    for line in ["first\n", "second\n", "third\n"] {
        write(site, MILENA, "cut", "-1", line)?;
    }
    site.stop(&[KAFKA])?;
    site.kill(&[MILENA])?;
    let dir = site.node(MILENA).data_dir();
    fs::remove_file(dir.join(format!("cut-0/{:020}.log", 1)))?;
    fs::write(dir.join("recovery-point-offset-checkpoint"), "0\n0\n")?;

    site.launch(Milena, &[MILENA])?;
    site.launch(super::Kafka, &[KAFKA])?;
    until_warned(site)?;
    site.node_mut(KAFKA).until_it_answers()?;
    until(|| tool(site, "leader-election --election-type unclean --topic cut --partition 0"))?;
    until_partition(site, (MILENA, "cut"), "is whole", |it| it.isr_nodes.len() == 2)?;
    until_values(site, "cut", &["first", "second", "third"])
}

/// Milena replaces a Kafka whose disk has failed, and is killed while the controller still refuses its registration.
pub(super) fn new_disk(site: &mut Site) -> Outcome {
    begin(site)?;
    create_topic(site, "kept", &format!("--replica-assignment {MILENA}:{KAFKA}"))?;
    write(site, MILENA, "kept", "-1", "first\n")?;
    // Milena refuses to start on Kafka's log dirs if they lack a partition's only replica. A new disk must not cause that.
    tool(site, &format!("topics --create --topic lost --replica-assignment {KAFKA}"))?;
    write(site, KAFKA, "lost", "-1", "first\n")?;

    site.kill(&[KAFKA])?;
    let dir = site.node(KAFKA).data_dir();
    fs::remove_dir_all(&dir)?;
    site.launch(Milena, &[KAFKA])?;
    until(|| require(dir.join("meta.properties").exists(), "the formatted log dir"))?;
    site.kill(&[KAFKA])?;

    // A kill a moment earlier leaves the directory marked as joined, but not formatted.
    site.launch(Milena, &[KAFKA])?;
    until(|| require(site.said(KAFKA).contains("Joining the Apache Kafka cluster"), "the start after the kill"))?;
    site.kill(&[KAFKA])?;
    fs::remove_file(dir.join("meta.properties"))?;

    site.launch(Milena, &[KAFKA])?;
    site.node_mut(KAFKA).until_it_answers()?;
    until_partition(site, (KAFKA, "kept"), "is whole", |it| it.isr_nodes.len() == 2)?;
    site.stop(&[MILENA])?;
    until_values(site, "kept", &["first"])
}

/// The options of the command with which Milena's warning says that its losses are accepted.
pub(super) fn until_warned(site: &Site) -> Outcome<String> {
    until(|| {
        let said = site.said(MILENA);
        let command = said.split_once("kafka-configs.sh --bootstrap-server HOST:PORT ").ok_or("no warning")?.1;
        Ok(command.split(" (").next().unwrap_or_default().to_owned())
    })
}
