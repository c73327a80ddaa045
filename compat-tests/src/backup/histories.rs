//! The source changes records that it has had before. Each point must still have one state of the source.

use std::{collections::BTreeMap, thread, time::Duration};

use super::{
    command::{self, Backup},
    proxy::{Request, is_upload},
    records::kcat,
};
use crate::{
    Outcome,
    mirroring::{
        pair::Pair,
        program::tool,
        topics::{self, ORDERS},
    },
    moving::site::Site,
    raw::Batch,
    scenarios::produce::now_ms,
    testbed::nodes::until,
    zookeeper::setup::require,
};

/// The values of all keys fill more than two chunks.
const KEYS: usize = 80;
const VALUE_BYTES: usize = 500_000;
/// The table is written again during so many uploads of the backup.
const REWRITES: usize = 3;

/// The key of each offset of a table, and the size of its value. A tombstone has the size -1.
#[derive(Default)]
struct Table(BTreeMap<i64, (String, i64)>);

impl Table {
    fn write(&mut self, site: &Site, key: &str, value: Option<&str>) -> Outcome<i64> {
        let mut batch = Batch::new(now_ms(), &[""]).keyed(key);
        batch.records[0].value = value.map(Into::into);
        let offset = topics::append_batch(site, ORDERS, 0, &batch)?;
        self.0.insert(offset, (key.to_owned(), value.map_or(-1, |value| value.len() as i64)));
        Ok(offset)
    }

    /// Writes all keys, with a tombstone for every seventh. Returns when the cleaner has removed all earlier records.
    fn rewrite(&mut self, site: &Site, round: usize) -> Outcome {
        let first = self.write(site, "filler", Some(""))?;
        for key in 0..KEYS {
            let value = "x".repeat(VALUE_BYTES + round);
            self.write(site, &format!("key-{key}"), (key % 7 != round).then_some(&value))?;
        }
        until("the cleaner removes the earlier values", || {
            // Each record closes a segment for the cleaner.
            thread::sleep(Duration::from_millis(200));
            self.write(site, "filler", Some(""))?;
            let printed = tool(site, &format!("console-consumer --topic {ORDERS} {FIRST_OFFSET}"))?;
            let offset: i64 = printed.trim().trim_start_matches("Offset:").parse()?;
            require(offset >= first, &format!("no record below {first}, not {offset}"))
        })
    }
}

/// Options of the console consumer.
const FIRST_OFFSET: &str = "--partition 0 --offset earliest --max-messages 1 \
    --formatter-property print.offset=true --formatter-property print.value=false";

/// During the first backup, the cleaner removes the records that the backup has not fetched yet.
pub(super) fn compaction(pair: &mut Pair, backup: &Backup<'_>) -> Outcome {
    pair.boot()?;
    let (source, target) = (&pair.source, &pair.target);
    let configs = [("cleanup.policy", "compact"), ("segment.ms", "100"), ("min.cleanable.dirty.ratio", "0.01")];
    topics::create(source, ORDERS, 1, &configs)?;
    let mut table = Table::default();
    table.rewrite(source, 0)?;
    let end_before = topics::offsets(source, ORDERS)?[0].end;

    let mut running = backup.launch_held(&command::run(source), |line| is_upload(line, "/chunks/"))?;
    for round in 1..=REWRITES {
        let upload = running.expect_request()?;
        table.rewrite(source, round)?;
        upload.pass();
    }
    running.finish(Request::pass)?.succeeds()?;

    backup.succeeds("verify")?;
    backup.succeeds(&command::restore(target))?;
    let end = topics::offsets(target, ORDERS)?[0].end;
    require(end >= end_before, &format!("the point ends at {end_before} or later, not at {end}"))?;
    let mut restored = Table::default();
    for line in kcat(target, ORDERS, "read_committed", "%o %k %S")? {
        let [offset, key, size] = line.split(' ').collect::<Vec<_>>()[..] else { return Err(line.into()) };
        restored.0.insert(offset.parse()?, (key.to_owned(), size.parse()?));
    }
    let last_values = |table: &Table| -> BTreeMap<_, _> {
        table.0.range(..end).map(|(offset, (key, size))| (key.clone(), (*offset, *size))).collect()
    };
    let (expected, actual) = (last_values(&table), last_values(&restored));
    require(actual == expected, &format!("the last offsets and sizes {expected:?}, not {actual:?}"))
}

/// The cleaner removes the last saved batch between two runs. The second one must not copy the topic again.
pub(super) fn compacted_last_batch(pair: &mut Pair, backup: &Backup<'_>) -> Outcome {
    pair.boot()?;
    let configs = [("cleanup.policy", "compact"), ("segment.ms", "100"), ("min.cleanable.dirty.ratio", "0.01")];
    topics::create(&pair.source, ORDERS, 1, &configs)?;
    // A leader epoch above 0 needs the longer proof.
    pair.source.stop(&[1])?;
    pair.source.start(pair.source_side, &[1])?;
    pair.source.until_whole(&[ORDERS])?;

    let source = &pair.source;
    let mut table = Table::default();
    table.write(source, "stays", Some(""))?;
    let last = table.write(source, "changes", Some(""))?.to_string();
    backup.save(source)?;
    until("the cleaner removes the last saved batch", || {
        table.write(source, "changes", Some(""))?;
        require(!kcat(source, ORDERS, "read_committed", "%o")?.contains(&last), "no record at its offset")
    })?;

    let printed = backup.succeeds(&command::run(source))?;
    require(!printed.contains("again, because"), &format!("no new copy: {printed}"))?;
    backup.succeeds("verify").map(drop)
}

/// The new leader lacks the last saved batch, and then grows past the saved end.
pub(super) fn unclean_election(pair: &mut Pair, backup: &Backup<'_>) -> Outcome {
    start_with_orders(pair)?;
    let leader = topics::describe(&pair.source, ORDERS)?.topics[0].partitions[0].leader_id.0 as usize;
    let (follower, words) = (if leader == 2 { 3 } else { 2 }, command::run(&pair.source));
    pair.source.stop(&[follower])?;
    topics::append(&pair.source, ORDERS, 0, 10)?;

    save_before_and_after(pair, backup, &words, |pair| {
        pair.source.stop(&[leader])?;
        pair.source.start(pair.source_side, &[follower])?;
        let offset = topics::append_batch(&pair.source, ORDERS, 0, &topics::orders(10))?;
        require(offset == 10, &format!("the source has lost its records from offset 10 on, not from {offset}"))?;
        topics::append(&pair.source, ORDERS, 0, 10)
    })
}

/// The new topic has a batch at the saved end.
pub(super) fn recreated_topic(pair: &mut Pair, backup: &Backup<'_>) -> Outcome {
    start_with_orders(pair)?;
    save_before_and_after(pair, backup, &command::run(&pair.source), |pair| {
        recreate(&pair.source, 1)?;
        (0..2).try_for_each(|_| topics::append(&pair.source, ORDERS, 0, 10))
    })
}

/// The log start passes the saved end.
pub(super) fn deleted_records(pair: &mut Pair, backup: &Backup<'_>) -> Outcome {
    start_with_orders(pair)?;
    save_before_and_after(pair, backup, &command::run(&pair.source), |pair| {
        (0..2).try_for_each(|_| topics::append(&pair.source, ORDERS, 0, 10))?;
        topics::delete_below(&pair.source, ORDERS, 25)
    })
}

/// Starts both clusters. The source has [`ORDERS`] with one batch of ten records.
pub(super) fn start_with_orders(pair: &mut Pair) -> Outcome {
    pair.boot()?;
    topics::create(&pair.source, ORDERS, 1, &[])?;
    pair.source.until_whole(&[ORDERS])?;
    topics::append(&pair.source, ORDERS, 0, 10)
}

/// Replaces [`ORDERS`] with an empty topic.
pub(super) fn recreate(site: &Site, partitions: i32) -> Outcome {
    tool(site, "topics --delete --topic orders")?;
    until("the topic is gone", || require(topics::describe(site, ORDERS).is_err(), "no topic"))?;
    topics::create(site, ORDERS, partitions, &[])
}

/// One backup runs throughout a change, and another runs before and after it. Both must restore both states.
fn save_before_and_after(
    pair: &mut Pair,
    backup: &Backup<'_>,
    run: &str,
    change: impl FnOnce(&mut Pair) -> Outcome,
) -> Outcome {
    let steady = backup.second();
    let mut running = steady.launch(&format!("{run} --every 500ms"))?;
    let mut save = |source: &Site| -> Outcome<_> {
        // The first of the two points may have begun earlier.
        let points = [backup.save(source)?, steady.next_points(&mut running, 2, |_| true)?];
        Ok((points, topics::logs(source, ORDERS)?))
    };
    let before = save(&pair.source)?;
    change(pair)?;
    let after = save(&pair.source)?;
    drop(running);

    for (points, logs) in [before, after] {
        for (backup, point) in [backup, &steady].into_iter().zip(points) {
            pair.renew_target()?;
            backup.succeeds(&format!(
                "{} --point {} --replication-factor 1",
                command::restore(&pair.target),
                point.name
            ))?;
            topics::require_logs(&pair.target, ORDERS, &logs)?;
        }
    }
    [backup, &steady].iter().try_for_each(|backup| backup.succeeds("verify").map(drop))
}
