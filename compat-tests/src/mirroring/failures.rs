//! The source does not continue the copy. The topic fails with a reason, and keeps its records until `--recover`.

use std::{fs, ops::Range, thread, time::Duration};

use milena_mirror::api::State;

use super::{
    pair::Pair,
    program::{require_words, tool},
    topics::{self, Log, ORDERS, PAYMENTS, Payer},
};
use crate::{Outcome, moving::site::Side, raw::requests::metadata, testbed::nodes::until, zookeeper::setup::require};

/// A part of the ERROR line about a failed topic.
pub(super) const FAILED: &str = "has stopped copying a topic";
/// The checksum of a batch covers everything after it.
const CRC: Range<usize> = 17..21;

pub(super) fn created_again(pair: &mut Pair) -> Outcome {
    pair.boot_with_orders()?;
    let copy = pause(pair, ORDERS)?;
    tool(&pair.source, "topics --delete --topic orders")?;
    until("the topic is gone", || require(topics::describe(&pair.source, ORDERS).is_err(), "no topic"))?;
    topics::create(&pair.source, ORDERS, 1, &[])?;
    // The new topic has a batch at the end of the copy.
    (0..2).try_for_each(|_| topics::append(&pair.source, ORDERS, 0, 10))?;
    fails_and_recovers(pair, ORDERS, &copy, "deleted the topic")
}

/// The pause also holds the log start.
pub(super) fn passed_by_log_start(pair: &mut Pair) -> Outcome {
    pair.boot_with_orders()?;
    let copy = pause(pair, ORDERS)?;
    (0..2).try_for_each(|_| topics::append(&pair.source, ORDERS, 0, 10))?;
    topics::delete_below(&pair.source, ORDERS, 25)?;
    // The source still serves the whole batch that holds its log start.
    fails_and_recovers(pair, ORDERS, &copy, "10 to 19")
}

/// The source's new leader lacks the last copied batch, and then grows past the end of the copy.
pub(super) fn unclean_election(pair: &mut Pair) -> Outcome {
    pair.boot_with_orders()?;
    let leader = topics::describe(&pair.source, ORDERS)?.topics[0].partitions[0].leader_id.0 as usize;
    let follower = if leader == 2 { 3 } else { 2 };
    pair.source.stop(&[follower])?;
    topics::append(&pair.source, ORDERS, 0, 10)?;
    pair.until_equal(ORDERS)?;
    let copy = pause(pair, ORDERS)?;

    pair.source.stop(&[leader])?;
    pair.source.start(Side::Kafka, &[follower])?;
    let offset = topics::append_batch(&pair.source, ORDERS, 0, &topics::orders(10))?;
    require(offset == 10, &format!("the source has lost its records from offset 10 on, not from {offset}"))?;
    topics::append(&pair.source, ORDERS, 0, 10)?;
    fails_and_recovers(pair, ORDERS, &copy, "orders-0")
}

/// The copy has an open transaction whose abort marker the source removes. The producer's next marker would commit it.
pub(super) fn lost_abort_marker(pair: &mut Pair) -> Outcome {
    pair.boot()?;
    let configs = [
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "2000"),
        ("segment.ms", "100"),
        ("min.cleanable.dirty.ratio", "0.01"),
    ];
    topics::create(&pair.source, PAYMENTS, 1, &configs)?;
    let payer = Payer::start(&pair.source, "none")?;
    payer.begin("aborted")?;
    pair.follow()?;
    pair.until_equal(PAYMENTS)?;
    let copy = pause(pair, PAYMENTS)?;

    payer.abort()?;
    payer.begin("committed")?;
    payer.commit()?;
    until("the source removes the record at offset 0 and its marker", || {
        // Each record closes a segment for the cleaner.
        thread::sleep(Duration::from_millis(200));
        topics::append_batch(&pair.source, PAYMENTS, 0, &topics::orders(1).keyed("other"))?;
        let first = topics::logs(&pair.source, PAYMENTS)?.swap_remove(0).batches.swap_remove(0);
        let base_offset = i64::from_be_bytes(first[..8].try_into()?);
        require(base_offset >= 2, &format!("no batch at {base_offset}"))
    })?;
    fails(pair, PAYMENTS, &copy, "payments-0")?;

    // The new copy must not take its own gaps for late ones.
    tool(&pair.source, "configs --alter --topic payments --add-config delete.retention.ms=86400000")?;
    pair.run("--recover --topics payments --yes")?;
    pair.until_caught_up(PAYMENTS)?;
    let keys: Vec<_> = topics::committed_records(&pair.target, PAYMENTS)?.into_iter().map(|(key, _)| key).collect();
    require(keys.first().is_some_and(|key| key == "committed"), &format!("no aborted record in {keys:?}"))
}

/// A tombstone expires at the source by the old `delete.retention.ms`, and the copy then gets a higher one.
pub(super) fn raised_retention(pair: &mut Pair) -> Outcome {
    pair.boot()?;
    topics::create_table(&pair.source, ORDERS, "3000")?;
    pair.follow()?;
    pair.until_equal(ORDERS)?;
    let copy = pause(pair, ORDERS)?;
    topics::delete_key_without_trace(&pair.source, ORDERS)?;
    for site in [&pair.source, &pair.target] {
        tool(site, "configs --alter --topic orders --add-config delete.retention.ms=86400000")?;
    }
    pair.kill_target_node(1)?;
    fails(pair, ORDERS, &copy, "delete.retention.ms (3000)")
}

/// The copy is empty and down, while the source returns to a backup and grows past it.
pub(super) fn restored_source(pair: &mut Pair) -> Outcome {
    pair.boot_with_orders()?;
    pair.source.stop(&[1])?;
    pair.source.save()?;
    pair.source.start(Side::Milena, &[1])?;
    topics::append(&pair.source, ORDERS, 0, 10)?;
    pair.until_equal(ORDERS)?;
    topics::delete_below(&pair.source, ORDERS, 20)?;
    pair.until_caught_up(ORDERS)?;

    pair.target.stop(&[1])?;
    pair.source.stop(&[1])?;
    pair.source.restore()?;
    pair.source.start(Side::Milena, &[1])?;
    (0..2).try_for_each(|_| topics::append(&pair.source, ORDERS, 0, 10))?;
    pair.errors.declare(&[FAILED]);
    pair.target.start(Side::Milena, &[1])?;
    pair.until_state(ORDERS, State::Failed).map(drop)
}

/// The source gives the name of a topic to another reader. That reader must not get the old copy.
pub(super) fn lost_topic(pair: &mut Pair) -> Outcome {
    pair.errors.declare(&[FAILED]);
    pair.boot_with_orders()?;
    tool(&pair.source, "topics --delete --topic orders")?;
    pair.until_state(ORDERS, State::Failed)?;
    topics::create(&pair.source, ORDERS, 1, &[])?;
    // The second ACL shows that a round has seen the first.
    tool(&pair.source, "acls --add --allow-principal User:eve --operation Read --topic orders")?;
    tool(&pair.source, "acls --add --allow-principal User:ann --operation Read --topic other")?;
    let acls = until("the ACLs are copied", || {
        let acls = tool(&pair.target, "acls --list")?;
        require_words(&acls, &["User:ann"]).map(|()| acls)
    })?;
    require(!acls.contains("User:eve"), &format!("no new reader of the old records: {acls}"))
}

/// `--force` says that it opens a failed topic.
pub(super) fn forced_failure(pair: &mut Pair) -> Outcome {
    pair.errors.declare(&[FAILED]);
    pair.boot_with_orders()?;
    tool(&pair.source, "topics --delete --topic orders")?;
    pair.until_state(ORDERS, State::Failed)?;
    require_words(&pair.run("--stop --force")?, &["FAILED", "deleted the topic"])
}

/// A client asks for a topic that the mirror has not created yet.
pub(super) fn automatic_creation(pair: &mut Pair) -> Outcome {
    pair.target.node(1).add_settings("auto.create.topics.enable=true\n")?;
    pair.boot()?;
    pair.run(&format!("--create {}", pair.config(&pair.source.bootstrap(), "")?))?;
    pair.run("--start --topics orders")?;
    let request = metadata(&[ORDERS, "own"]).with_allow_auto_topic_creation(true);
    until("only the other topic is created", || {
        topics::call(&mut topics::connect(&pair.target)?, 10, &request)?;
        topics::describe(&pair.target, "own")
    })?;
    topics::create(&pair.source, ORDERS, 3, &[])?;
    pair.until_topic(ORDERS, "it has three partitions", |topic| topic.partitions.len() == 3).map(drop)
}

/// Pauses the mirror, and returns the copy.
fn pause(pair: &Pair, topic: &str) -> Outcome<Vec<Log>> {
    pair.run("--pause")?;
    pair.until_state(topic, State::Paused)?;
    topics::logs(&pair.target, topic)
}

/// After `--resume`, the topic must fail with these words in its reason, and keep its copy through a restart.
fn fails(pair: &mut Pair, topic: &str, copy: &[Log], words: &str) -> Outcome {
    pair.errors.declare(&[FAILED]);
    // The topic may have failed during the pause. It then fails again.
    pair.run("--resume")?;
    let reason = pair.until_state(topic, State::Failed)?.reason;
    require(reason.as_ref().is_some_and(|it| it.contains(words)), &format!("\"{words}\" in the reason {reason:?}"))?;
    pair.launch("--stop")?.refuses(topic)?;

    pair.kill_target_node(1)?;
    pair.until_state(topic, State::Failed)?;
    topics::require_logs(&pair.target, topic, copy)
}

fn fails_and_recovers(pair: &mut Pair, topic: &str, copy: &[Log], words: &str) -> Outcome {
    fails(pair, topic, copy, words)?;
    pair.run(&format!("--recover --topics {topic} --yes"))?;
    pair.until_equal(topic)?;
    let (exported, count) =
        (pair.export_to_file(topic)?.len(), copy.iter().map(|log| log.batches.len() * 10).sum::<usize>());
    require(exported == count, &format!("all {count} records of the copy lie aside, not {exported}"))?;
    pair.run("--verify").map(drop)
}

/// `--verify` finds one changed byte in a batch whose checksum is right.
pub(super) fn changed_record(pair: &mut Pair) -> Outcome {
    pair.boot_with_orders()?;
    // The mirror itself compares only the last batch.
    topics::append(&pair.source, ORDERS, 0, 10)?;
    pair.until_equal(ORDERS)?;
    pair.run("--verify")?;

    pair.target.stop(&[1])?;
    let path = pair.target.node(1).data_dir().join("orders-0/00000000000000000000.log");
    let mut segment = fs::read(&path)?;
    let end = topics::batch_length(&segment).ok_or("the segment is empty")?;
    // A record ends with its value and the number of its headers.
    segment[end - 2] ^= 1;
    let crc = crc32c::crc32c(&segment[CRC.end..end]);
    segment[CRC].copy_from_slice(&crc.to_be_bytes());
    fs::write(&path, segment)?;
    pair.target.start(Side::Milena, &[1])?;

    pair.until_caught_up(ORDERS)?;
    require(pair.until_equal(ORDERS).is_err(), "the test's own comparison finds the change")?;
    pair.launch("--verify")?.refuses("orders-0")
}
