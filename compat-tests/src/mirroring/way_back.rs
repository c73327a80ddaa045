//! The old cluster follows the new one.

use std::mem;

use milena_mirror::api::{Request, State};
use milena_test_nodes::phrases;

use super::{
    failures::FAILED,
    groups,
    pair::{MIRROR, Pair},
    program::{require_words, tool},
    topics::{self, ORDERS, PAYMENTS, Payer},
};
use crate::{Outcome, moving::site::Side, testbed::nodes::until, zookeeper::setup::require};

const POLICY_VIOLATION: i16 = 44;

/// The clusters change their roles, and the old one gets a mirror without topics.
fn turn(pair: &mut Pair) -> Outcome {
    mem::swap(&mut pair.source, &mut pair.target);
    pair.run(&format!("--create {}", pair.config(&pair.source.bootstrap(), "")?)).map(drop)
}

/// The old cluster keeps its topic, and copies only the new records.
pub(super) fn planned(pair: &mut Pair) -> Outcome {
    pair.boot_with_orders()?;
    let id = topics::describe(&pair.source, ORDERS)?.topics[0].topic_id;
    pair.cut_over()?;
    topics::append(&pair.target, ORDERS, 0, 5)?;

    turn(pair)?;
    pair.run("--start --topics .*")?;
    pair.until_equal(ORDERS)?;
    require(topics::describe(&pair.target, ORDERS)?.topics[0].topic_id == id, "the old topic keeps its id")?;
    topics::require_refusal(&pair.target, ORDERS, POLICY_VIOLATION)?;
    pair.run("--verify")?;
    pair.cut_over()?;
    let offset = topics::append_batch(&pair.target, ORDERS, 0, &topics::orders(1))?;
    require(offset == 15, &format!("the old cluster continues at offset 15, not {offset}"))?;

    // Each cluster now has a stopped copy of the other one. The older of them must not hide a late write.
    topics::append(&pair.source, ORDERS, 0, 2)?;
    pair.until_progress(ORDERS, "two late records", |progress| progress.late_records == Some(2))?;
    mem::swap(&mut pair.source, &mut pair.target);
    pair.launch("--start --topics .*")?.refuses("the offsets 15 to 16")
}

/// The old cluster has records of its own in two partitions. They stay until a recovery sets them aside, and an export brings them back.
pub(super) fn after_disaster(pair: &mut Pair) -> Outcome {
    pair.boot()?;
    topics::create(&pair.source, ORDERS, 3, &[])?;
    (0..3).try_for_each(|partition| topics::append(&pair.source, ORDERS, partition, 10))?;
    pair.follow()?;
    pair.until_equal(ORDERS)?;
    pair.run("--pause")?;
    [(0, 3), (2, 4)]
        .into_iter()
        .try_for_each(|(partition, count)| topics::append(&pair.source, ORDERS, partition, count))?;
    let before = topics::logs(&pair.source, ORDERS)?;
    pair.run("--stop --force")?;
    topics::append(&pair.target, ORDERS, 0, 5)?;

    turn(pair)?;
    pair.launch("--start --topics .*")?.refuses("10 to 12 of partition 0, the offsets 10 to 13 of partition 2")?;
    pair.launch("--recover --topics orders")?.refuses("orders-2: the offsets 0 to 13 are quarantined")?;
    topics::require_logs(&pair.target, ORDERS, &before)?;

    pair.run("--recover --topics orders --yes")?;
    let servers = pair.source.bootstrap();
    require_words(&pair.export(ORDERS, &["--to-topic", ORDERS, "--bootstrap-server", &servers])?, &["Exported 7 "])?;
    pair.until_equal(ORDERS)?;
    let ends: Vec<i64> = topics::offsets(&pair.target, ORDERS)?.iter().map(|offsets| offsets.end).collect();
    require(ends == [18, 10, 14], &format!("each record returns to its partition, not {ends:?}"))
}

/// The forced cut-over aborts a transaction that the source commits.
pub(super) fn after_aborts(pair: &mut Pair) -> Outcome {
    pair.boot()?;
    topics::create(&pair.source, PAYMENTS, 1, &[])?;
    let payer = Payer::start(&pair.source, "none")?;
    payer.begin("committed there")?;
    topics::append_batch(&pair.source, PAYMENTS, 0, &topics::orders(1).keyed("copied"))?;
    pair.follow()?;
    pair.until_equal(PAYMENTS)?;
    pair.run("--pause")?;
    topics::append_batch(&pair.source, PAYMENTS, 0, &topics::orders(1).keyed("plain"))?;
    payer.commit()?;
    payer.begin("aborted")?;
    payer.abort()?;
    until("the markers are written", || require(topics::offsets(&pair.source, PAYMENTS)?[0].end == 6, "the end 6"))?;
    pair.run("--stop --force")?;

    turn(pair)?;
    pair.launch("--start --topics .*")?.refuses("the offsets 0 to 5 of partition 0")?;
    pair.run("--recover --topics payments --yes")?;
    let keys: Vec<_> = pair.export_to_file(PAYMENTS)?.iter().map(|record| record["key"].clone()).collect();
    require(keys == ["committed there", "plain"], &format!("the records that the new cluster lacks, not {keys:?}"))
}

/// The old cluster has lost copied records, and has acknowledged others at their offsets. The export must take these, too.
pub(super) fn after_loss(pair: &mut Pair) -> Outcome {
    pair.boot_with_orders()?;
    pair.source.stop(&[1])?;
    pair.source.save()?;
    pair.source.start(Side::Milena, &[1])?;
    topics::append(&pair.source, ORDERS, 0, 2)?;
    pair.until_equal(ORDERS)?;
    pair.source.stop(&[1])?;
    pair.run("--stop --force")?;
    pair.source.restore()?;
    pair.source.start(Side::Milena, &[1])?;
    for (key, count) in [("rewritten", 2), ("beyond", 1)] {
        topics::append_batch(&pair.source, ORDERS, 0, &topics::orders(count).keyed(key))?;
    }

    turn(pair)?;
    pair.launch("--start --topics .*")?.refuses("only this cluster has")?;
    pair.run("--recover --topics orders --yes")?;
    let exported = pair.export_to_file(ORDERS)?;
    require(exported.len() == 13, &format!("the whole log, not {exported:?}"))
}

/// The old cluster's own records are only in its tier, which a recovery would delete.
pub(super) fn tiered(pair: &mut Pair) -> Outcome {
    pair.boot()?;
    topics::create(
        &pair.source,
        ORDERS,
        1,
        &[("remote.storage.enable", "true"), ("local.retention.ms", "1"), ("segment.ms", "100")],
    )?;
    pair.follow()?;
    pair.run("--stop --force")?;
    until("the first record leaves the disk", || {
        topics::append(&pair.source, ORDERS, 0, 1)?;
        let local_start = tool(&pair.source, "get-offsets --topic orders --time earliest-local")?;
        require(local_start.trim() != "orders:0:0", "a local start above 0")
    })?;

    turn(pair)?;
    pair.launch("--start --topics .*")?.refuses("only this cluster has")?;
    pair.launch("--recover --topics orders --yes")?.refuses("Nothing was deleted: remote storage")?;
    require(topics::offsets(&pair.target, ORDERS)?[0].start == 0, "the topic has its first record")?;
    pair.run("--recover --topics orders --yes --force").map(drop)
}

/// The new cluster deletes a key, and removes its tombstone before the old one returns.
pub(super) fn too_late(pair: &mut Pair) -> Outcome {
    pair.errors.declare(&[FAILED]);
    pair.boot()?;
    topics::create_table(&pair.source, ORDERS, "4000")?;
    pair.follow()?;
    pair.until_equal(ORDERS)?;
    pair.source.stop(&[1])?;
    pair.run("--stop --force")?;
    topics::delete_key_without_trace(&pair.target, ORDERS)?;
    pair.source.start(Side::Milena, &[1])?;

    turn(pair)?;
    // The command may already see the failure, and then exits with 1.
    let (mirror, include) = (MIRROR.to_owned(), vec![".*".to_owned()]);
    pair.send(&Request::StartMirrorTopics { mirror, include, exclude: Vec::new() })?;
    pair.until_state(ORDERS, State::Failed)?;
    pair.run("--recover --topics orders --yes")?;
    let refusal = pair.export(ORDERS, &["--to-topic", ORDERS, "--bootstrap-server", &pair.source.bootstrap()]).err();
    require_words(&refusal.map(|error| error.to_string()).unwrap_or_default(), &["is compacted"])
}

/// The old cluster gives up its fence, and a reader that the new one has lost. A cut-over names a fence that is left.
pub(super) fn acls(pair: &mut Pair) -> Outcome {
    const READER: &str = "--allow-principal User:eve --operation Read --topic orders";
    pair.boot_with_orders()?;
    tool(&pair.source, &format!("acls --add {READER}"))?;
    tool(&pair.source, "acls --add --deny-principal User:* --operation Write --topic orders")?;
    tool(&pair.source, "acls --add --allow-principal User:ann --operation Read --topic orders")?;
    pair.cut_over()?;

    turn(pair)?;
    pair.run("--start --topics .*")?;
    tool(&pair.source, &format!("acls --remove --force {READER}"))?;
    until("only the other reader is left", || {
        let acls = tool(&pair.target, "acls --list")?;
        require(acls.contains("User:ann") && !acls.contains("User:eve") && !acls.contains("DENY"), &acls)
    })?;

    tool(&pair.target, "acls --add --deny-principal User:* --operation Write --topic *")?;
    let printed = pair.run("--stop --force")?;
    require(!printed.contains(phrases::PRODUCERS_CAN_WRITE), &printed)?;
    require_words(&printed, &["--remove --deny-principal 'User:*' --operation Write --topic '*'"])
}

/// With mirrors both ways, the copy of a commit must not come back and undo a reset.
pub(super) fn no_circle(pair: &mut Pair) -> Outcome {
    pair.boot_with_orders()?;
    groups::commit(&pair.source, "billing", ORDERS, 2)?;
    pair.cut_over()?;
    turn(pair)?;
    pair.run("--start --topics .*")?;

    // The stopped mirror sees the copy of each commit after the reset, unless a round of its own comes between.
    let refresh = Request::RefreshClusterMirror { mirror: MIRROR.to_owned() };
    for offset in 3..8 {
        groups::commit(&pair.source, "billing", ORDERS, offset)?;
        pair.send(&refresh)?;
        groups::commit(&pair.source, "billing", ORDERS, 0)?;
        mem::swap(&mut pair.source, &mut pair.target);
        pair.send(&refresh)?;
        groups::require_offset(&pair.target, "billing", 0)?;
        mem::swap(&mut pair.source, &mut pair.target);
    }
    Ok(())
}
