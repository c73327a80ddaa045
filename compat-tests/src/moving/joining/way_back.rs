//! Kafka takes a node back after accidents: an unclean election, a corrupt log, metadata that Milena cannot get.

use std::{fs, io::Write as _, path::PathBuf, process::Command};

use milena_protocol::record_batch::batches;

use super::{
    KAFKA, MILENA, balance, begin,
    logs::{until_leads, until_warned},
    replicas, tool, tool_at, until_partition, until_values, write,
};
use crate::{
    Outcome,
    moving::{
        clients::{create_topic, values},
        site::{
            Side::{Kafka, Milena},
            Site,
        },
    },
    raw::{
        Batch, Connection,
        requests::{Topic, fetch, from_offset},
    },
    run_command,
    zookeeper::setup::{require, until},
};

const FIRST_SEGMENT: &str = "00000000000000000000.log";

/// The names in the Milena node's log dir that contain this text.
fn entries(site: &Site, text: &str) -> Outcome<Vec<String>> {
    let names = fs::read_dir(site.node(MILENA).data_dir())?.map(|it| Ok(it?.file_name().display().to_string()));
    let mut names = names.collect::<Outcome<Vec<_>>>()?;
    names.retain(|name| name.contains(text));
    Ok(names)
}

fn release(site: &mut Site, arguments: &str) -> Outcome {
    site.release(&[MILENA], arguments)?;
    let left = entries(site, "milena")?;
    require(left.is_empty(), &format!("no file of Milena after the release, not {left:?}"))
}

fn elect_uncleanly(site: &Site, id: usize, topic: &str) -> Outcome {
    // A lone replica that was the last leader is elected without a request.
    until(|| {
        let said = tool(site, &format!("leader-election --election-type unclean --topic {topic} --partition 0"))?;
        require(!said.contains("Error"), &said)
    })?;
    until_leads(site, id, topic)
}

/// The compacted replica never followed again, sent Kafka a private request, and could not lead when it was the last copy.
pub(super) fn diverged_compacted_log(site: &mut Site) -> Outcome {
    const TOPICS: [&str; 2] = ["table", "cleaned"];
    let set = |site: &Site, id, line| {
        TOPICS
            .iter()
            .try_for_each(|topic| write(site, id, &format!("{topic} --reader-property parse.key=true"), "-1", line))
    };
    let until_whole_topics =
        |site: &Site| TOPICS.iter().try_for_each(|it| until_values(site, it, &["first", "second"]));
    site.node(MILENA).add_settings("log.cleaner.backoff.ms=200\n")?;
    begin(site)?;
    let compacted = format!("--replica-assignment {MILENA}:{KAFKA} --config cleanup.policy=compact");
    create_topic(site, "table", &compacted)?;
    create_topic(site, "cleaned", &format!("{compacted} --config segment.ms=1 --config min.cleanable.dirty.ratio=0"))?;
    set(site, MILENA, "a\tfirst\n")?;

    // In one topic, a record that the election loses replaces the first value.
    site.stop(&[KAFKA])?;
    set(site, MILENA, "a\tonly on Milena\n")?;
    set(site, MILENA, "c\tlast\n")?;
    until_values(site, "cleaned", &["only on Milena", "last"])?;
    site.stop(&[MILENA])?;

    site.launch(Kafka, &[KAFKA])?;
    site.node_mut(KAFKA).until_it_answers()?;
    TOPICS.iter().try_for_each(|topic| elect_uncleanly(site, KAFKA, topic))?;
    set(site, KAFKA, "b\tsecond\n")?;
    site.start(Milena, &[MILENA])?;
    replicas::until_equal(site)?;
    let said = site.said(MILENA);
    require(said.contains("replica of cleaned-0 as offline") && !said.contains("table-0 as offline"), &said)?;
    balance(site)?;

    site.stop(&[KAFKA])?;
    until_whole_topics(site)?;
    site.stop(&[MILENA])?;
    release(site, "release")?;
    site.launch(Kafka, &[MILENA])?;
    site.node_mut(MILENA).until_it_answers()?;
    until_whole_topics(site)?;

    TOPICS
        .iter()
        .try_for_each(|it| require(quarantined(site, it)?.contains("only on Milena"), "the quarantined record"))
}

/// The leader stopped while Milena copied a diverged log again. The controller elected the partial copy by itself.
pub(super) fn partial_copy(site: &mut Site) -> Outcome {
    let set = |site: &Site, lines: &str| write(site, MILENA, "table --reader-property parse.key=true", "-1", lines);
    site.node(MILENA).add_settings("log.cleaner.backoff.ms=200\nreplica.fetch.max.bytes=1\n")?;
    begin(site)?;
    let configs = "cleanup.policy=compact segment.ms=1 min.cleanable.dirty.ratio=0 unclean.leader.election.enable=true \
                   leader.replication.throttled.replicas=*";
    let configs = configs.replace(' ', " --config ");
    create_topic(site, "table", &format!("--replica-assignment {MILENA}:{KAFKA} --config {configs}"))?;
    let common: Vec<_> = (0..30).map(|key| format!("{key}\tcommon\n")).collect();
    set(site, &common.concat())?;
    tool(site, &format!("configs --alter --broker {KAFKA} --add-config leader.replication.throttled.rate=1"))?;

    site.stop(&[KAFKA])?;
    set(site, "0\tonly on Milena\n")?;
    set(site, "x\tlast\n")?;
    until(|| require(values(&site.bootstrap(), "table")?.len() == common.len() + 1, "a compacted log"))?;
    site.stop(&[MILENA])?;
    site.launch(Kafka, &[KAFKA])?;
    site.node_mut(KAFKA).until_it_answers()?;
    until_leads(site, KAFKA, "table")?;

    site.launch(Milena, &[MILENA])?;
    until(|| require(site.said(MILENA).contains("copies the whole partition again. Its old log"), "a new copy"))?;
    site.stop(&[KAFKA])?;
    let consent = until_warned(site)?;
    until_partition(site, (MILENA, "table"), "has no leader", |it| it.leader_id.0 < 0)?;
    require(site.said(MILENA).contains("only in its quarantined log"), "a warning that names the quarantine")?;

    tool(site, &format!("configs {consent}"))?;
    elect_uncleanly(site, MILENA, "table")?;
    set(site, "y\tnew\n")?;
    require(quarantined(site, "table")?.matches("common").count() == common.len() - 1, "the quarantined records")
}

/// The text of a topic's quarantined records on the Milena node.
fn quarantined(site: &Site, topic: &str) -> Outcome<String> {
    let mut bytes = Vec::new();
    for name in entries(site, &format!(".{topic}-0."))? {
        bytes.extend(fs::read(site.node(MILENA).data_dir().join(name))?);
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Changes the value of the first record, and reads it. The stopped broker then starts with a note of the corruption.
fn corrupt_and_read(site: &mut Site, topic: &str) -> Outcome<PathBuf> {
    let dir = site.node(MILENA).data_dir().join(format!("{topic}-0"));
    let file = fs::OpenOptions::new().write(true).open(dir.join(FIRST_SEGMENT))?;
    std::os::unix::fs::FileExt::write_all_at(&file, b"!", file.metadata()?.len() - 2)?;
    // The broker verifies only what it reads from the device.
    file.sync_all()?;
    rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;

    let request = fetch(11, Topic { name: topic, id: uuid::Uuid::nil() }, vec![from_offset(0, 0)]);
    until(|| {
        Connection::open(&site.node(MILENA).bootstrap())?.call(11, &request)?;
        let noted = fs::read_to_string(site.node(MILENA).data_dir().join("milena-logs.integrity"))?;
        require(noted.contains(r#""corrupt":{"0""#), "a note of the corruption")
    })?;
    Ok(dir)
}

/// Recovers a corrupt replica as Milena's messages say: first while another broker leads, and then when it is the last copy.
///
/// An outdated entry in `milena-logs.integrity` kept the replica offline, although Kafka had replaced the corrupt log.
pub(super) fn corrupt_log(site: &mut Site) -> Outcome {
    begin(site)?;
    create_topic(site, "hurt", &format!("--replica-assignment {MILENA}:{KAFKA} --config segment.ms=1"))?;
    for line in ["first\n", "second\n"] {
        write(site, MILENA, "hurt", "-1", line)?;
    }
    let dir = corrupt_and_read(site, "hurt")?;
    until_leads(site, KAFKA, "hurt")?;
    site.kill(&[MILENA])?;

    let said = site.said_beside(MILENA, "release", 1)?;
    require(said.contains("hurt-0") && said.contains("out of the log dirs"), &said)?;
    fs::rename(&dir, site.node(MILENA).scratch_dir().join("hurt-0"))?;
    let note = fs::read(site.node(MILENA).data_dir().join("milena-logs.integrity"))?;
    site.release(&[MILENA], "release")?;
    site.start(Kafka, &[MILENA])?;
    site.stop(&[MILENA])?;

    // An earlier release has left the note.
    fs::write(site.node(MILENA).data_dir().join("milena-logs.integrity"), &note)?;
    site.start(Milena, &[MILENA])?;
    balance(site)?;

    site.stop(&[KAFKA])?;
    corrupt_and_read(site, "hurt")?;
    until(|| require(site.said(MILENA).contains(r#"run "milena repair""#), "the advice to repair the log"))?;
    site.kill(&[MILENA])?;
    let said = site.said_beside(MILENA, "release --without-metadata", 1)?;
    require(said.contains("hurt-0") && said.contains("If the directory is the last copy, keep it"), &said)?;
    run_command(Command::new(&site.tools.milena).arg("repair").arg(&dir).arg("--yes"))?;
    site.launch(Milena, &[MILENA])?;
    tool(site, &format!("configs {}", until_warned(site)?))?;
    until_partition(site, (MILENA, "hurt"), "is online", |it| !it.offline_replicas.contains(&(MILENA as i32).into()))?;
    elect_uncleanly(site, MILENA, "hurt")?;
    until_values(site, "hurt", &["second"])?;

    // The advice for a last copy, if no controller can be asked.
    site.kill(&[MILENA])?;
    fs::write(site.node(MILENA).data_dir().join("milena-logs.integrity"), note)?;
    site.beside(MILENA, "release --without-metadata", 1)?;
    fs::remove_file(site.node(MILENA).data_dir().join("milena-logs.integrity"))?;
    release(site, "release --without-metadata")
}

/// Appends a quota with an unknown key to the log of the stopped controller, as a later Kafka could.
fn append_unknown_quota(site: &Site) -> Outcome {
    let path = site.node(1).data_dir().join("__cluster_metadata-0").join(FIRST_SEGMENT);
    let stored = fs::read(&path)?;
    let last = batches(&stored).last().ok_or("the metadata log is empty")??;
    let (base_offset, leader_epoch) = (last.header().next_offset(), last.header().leader_epoch);

    let record = "\x01\x0e\0\x02\x05user\x06alice\0\x0blater_rate\x40\x59\0\0\0\0\0\0\0\0";
    let batch = Batch { base_offset, leader_epoch, ..Batch::new(last.header().max_timestamp, &[record]) }.encode();
    Ok(fs::OpenOptions::new().append(true).open(path)?.write_all(&batch)?)
}

/// An unknown quota stopped the broker and its release. Without a controller, no release was possible.
pub(super) fn without_metadata(site: &mut Site) -> Outcome {
    begin(site)?;
    create_topic(site, "kept", &format!("--replica-assignment {MILENA}:{KAFKA}"))?;
    write(site, MILENA, "kept", "-1", "first\n")?;
    site.stop(&[KAFKA])?;
    site.stop(&[MILENA, 1])?;

    append_unknown_quota(site)?;
    site.launch(Kafka, &[1])?;
    site.launch(Milena, &[MILENA])?;
    until_leads(site, MILENA, "kept")?;
    require(site.said(MILENA).contains("invalid quota key"), "a warning of the unknown quota")?;
    tool_at(site, &site.node(MILENA).bootstrap(), "console-producer --topic kept", "second\n")?;
    site.beside(MILENA, "release --dry-run", 0)?;
    site.stop(&[MILENA, 1])?;

    site.node(MILENA).add_settings("initial.broker.registration.timeout.ms=1000\n")?;
    let said = site.said_beside(MILENA, "release", 1)?;
    require(said.contains("add --without-metadata"), &said)?;
    site.node(MILENA).add_settings("initial.broker.registration.timeout.ms=600000\n")?;

    let foreign = site.node(MILENA).data_dir().join("backup");
    fs::create_dir(&foreign)?;
    site.without_change(&[MILENA], |site| site.beside(MILENA, "release --without-metadata", 1))?;
    fs::remove_dir(foreign)?;
    release(site, "release --without-metadata")?;
    require(site.said(MILENA).contains("Not checked without the metadata"), "the skipped checks")?;

    // A release was killed after it had removed the guard, and the file has lost its key.
    fs::write(site.node(MILENA).data_dir().join("milena-joined"), "")?;
    site.node(MILENA).add_settings("adoption.join=false\n")?;
    release(site, "release --without-metadata")?;

    site.start(Kafka, &site.all())?;
    until_values(site, "kept", &["first", "second"])
}
