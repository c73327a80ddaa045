//! A mirror beside the other features of a broker.

use std::{collections::BTreeMap, thread, time::Duration};

use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId,
    alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
};
use milena_mirror::api::State;
use rdkafka::producer::BaseProducer;

use super::{
    applications::under_load,
    pair::Pair,
    program::tool,
    topics::{self, MAGIC, ORDERS},
};
use crate::{
    Outcome,
    crash_groups::client,
    faults::loop_disk::LoopDisk,
    moving::site::{Side, Site},
    raw::topic_name,
    testbed::{PARTITIONS, nodes::until, records::TOPIC},
    zookeeper::setup::require,
};

const NO_ROOM: &str = "No disk space left for ";

/// Messages of the formats 0 and 1 keep their bytes, plain and compressed, also after a restart.
pub(super) fn old_formats(pair: &mut Pair) -> Outcome {
    const FORMATS: [(&str, &str, u8); 2] = [("format-0", "0.9.0", 0), ("format-1", "0.10.0", 1)];
    pair.boot()?;
    for (topic, version, _) in FORMATS {
        topics::create(&pair.source, topic, 1, &[("message.format.version", version)])?;
    }
    let producer: BaseProducer = client(&pair.source.bootstrap()).set("compression.type", "gzip").create()?;
    pair.follow()?;

    for _ in 0..2 {
        for (topic, ..) in FORMATS {
            topics::append(&pair.source, topic, 0, 10)?;
            topics::send_compressible(&producer, topic, "compressed")?;
            pair.until_equal(topic)?;
        }
        pair.kill_target_node(1)?;
    }
    pair.run("--verify")?;
    pair.cut_over()?;

    for (topic, _, magic) in FORMATS {
        let batches = topics::logs(&pair.target, topic)?.swap_remove(0).batches;
        require(batches.iter().all(|batch| batch[MAGIC] == magic), &format!("{topic} has only its own format"))?;
        topics::append(&pair.target, topic, 0, 1)?;
        // librdkafka 2.12 cannot read these formats in an answer of Fetch 12 or later.
        let words = format!("console-consumer --topic {topic} --partition 0 --offset earliest --max-messages 23");
        let count = tool(&pair.target, &words)?.lines().count();
        require(count == 23, &format!("a consumer reads 23 records of {topic}, not {count}"))?;
    }
    Ok(())
}

/// The mirror reads the source's tier, and the target moves the copy into its own.
pub(super) fn tiering(pair: &mut Pair) -> Outcome {
    let tier = |site: &Site| {
        tool(site, "configs --alter --topic orders --add-config remote.storage.enable=true,local.retention.bytes=1")?;
        let first = site.node(1).data_dir().join("orders-0/00000000000000000000.log");
        until("the first segment is only in the tier", || require(!first.exists(), "no local segment"))
    };
    pair.boot()?;
    topics::create(&pair.source, ORDERS, 1, &[("segment.bytes", "1048576")])?;
    topics::append_large(&pair.source, ORDERS, 35)?;
    tier(&pair.source)?;

    pair.follow()?;
    pair.until_equal(ORDERS)?;
    tier(&pair.target)?;
    pair.kill_target_node(1)?;
    topics::append_large(&pair.source, ORDERS, 15)?;
    // The new log start lies in the tier.
    topics::delete_below(&pair.source, ORDERS, 15)?;
    pair.until_equal(ORDERS)?;
    pair.run("--verify")?;
    pair.cut_over()?;
    pair.until_equal(ORDERS)?;
    topics::append(&pair.target, ORDERS, 0, 1)
}

/// The copy begins with gaps, and the target compacts, too. Each key ends with the same value.
pub(super) fn compaction(pair: &mut Pair) -> Outcome {
    pair.boot()?;
    let configs = [("cleanup.policy", "compact"), ("segment.ms", "100"), ("min.cleanable.dirty.ratio", "0.01")];
    topics::create(&pair.source, ORDERS, 1, &configs)?;
    let mut written = 0_i64;
    // Writes five keys in turn, until a cluster has removed a record that was written in this call.
    let mut write_until_compacted = |site: &Site| {
        let first = written;
        until("a record is compacted away", || {
            thread::sleep(Duration::from_millis(50));
            let mut batch = topics::orders(1).keyed(&format!("key {}", written % 5));
            batch.records[0].value = Some(written.to_string().into_bytes());
            written = topics::append_batch(&pair.source, ORDERS, 0, &batch)? + 1;
            let log = topics::logs(site, ORDERS)?.swap_remove(0);
            let has_first = log.batches.iter().any(|batch| batch.starts_with(&first.to_be_bytes()));
            require(log.offsets.end > first && !has_first, &format!("a gap at offset {first}"))
        })
    };
    write_until_compacted(&pair.source)?;
    pair.follow()?;
    pair.until_caught_up(ORDERS)?;
    write_until_compacted(&pair.target)?;

    pair.until_caught_up(ORDERS)?;
    pair.run("--verify")?;
    pair.cut_over()?;
    let table = |site: &Site| topics::committed_records(site, ORDERS).map(BTreeMap::from_iter);
    let (there, here) = (table(&pair.source)?, table(&pair.target)?);
    require(here == there, &format!("the last values {there:?}, not {here:?}"))
}

/// Under load, each replica of the copy moves, and each node of the target restarts.
pub(super) fn reassignment_and_roll(pair: &mut Pair) -> Outcome {
    pair.boot()?;
    under_load(pair, |pair| {
        for replicas in [&[2, 3][..], &[3, 1], &[1, 2], &[1, 2, 3]] {
            reassign(&pair.target, replicas)?;
        }
        pair.target.all().into_iter().try_for_each(|id| {
            pair.target.stop(&[id])?;
            pair.target.start(Side::Milena, &[id])
        })
    })?;
    pair.cut_over()
}

/// Moves all partitions of the topic under load to these brokers.
fn reassign(site: &Site, replicas: &[i32]) -> Outcome {
    let replicas: Vec<_> = replicas.iter().copied().map(BrokerId).collect();
    let rows = (0..PARTITIONS).map(|index| {
        ReassignablePartition::default().with_partition_index(index).with_replicas(Some(replicas.clone()))
    });
    let topic = ReassignableTopic::default().with_name(topic_name(TOPIC)).with_partitions(rows.collect());
    let request = AlterPartitionReassignmentsRequest::default().with_timeout_ms(30_000).with_topics(vec![topic]);
    let answer = topics::call(&mut topics::connect(site)?, 0, &request)?;
    until("the partitions have moved", || {
        let rows = topics::describe(site, TOPIC)?.topics.swap_remove(0).partitions;
        let have_moved = rows.iter().all(|row| row.replica_nodes == replicas && row.isr_nodes.len() == replicas.len());
        require(have_moved, &format!("{replicas:?} in {rows:?}, after {answer:?}"))
    })
}

/// A broker that leads a part of the copy leaves the target under load.
pub(super) fn decommission(pair: &mut Pair) -> Outcome {
    pair.errors.declare(&["no longer has a registration for broker 2"]);
    pair.boot()?;
    under_load(pair, |pair| {
        let leads = topics::leaders(&pair.target, TOPIC)?.contains(&pair.target.node(2).bootstrap());
        require(leads, "broker 2 leads a partition")?;
        tool(&pair.target, "decommission 2 --yes --keep-free 0")?;
        pair.target.kill(&[2])
    })?;
    pair.cut_over()
}

/// A throttled Fetch is answered without records. The cut-over must not take that for the source's end.
pub(super) fn quota(pair: &mut Pair) -> Outcome {
    const ALL_CLIENTS: &str = "configs --alter --entity-type clients --entity-default";
    pair.boot()?;
    topics::create(&pair.source, ORDERS, 1, &[])?;
    tool(&pair.source, &format!("{ALL_CLIENTS} --add-config consumer_byte_rate=200000"))?;
    topics::append_large(&pair.source, ORDERS, 60)?;

    pair.follow()?;
    pair.until_state(ORDERS, State::Mirroring)?;
    pair.cut_over()?;
    tool(&pair.source, &format!("{ALL_CLIENTS} --delete-config consumer_byte_rate"))?;
    pair.until_equal(ORDERS)
}

/// A full disk holds the copy, and it goes on by itself when there is room.
pub(super) fn full_disk(pair: &mut Pair) -> Outcome {
    let disk = LoopDisk::create(48)?;
    let (node, data) = (pair.target.node(1), disk.log_dir()?);
    node.add_settings(&format!("log.dirs={}\nmetadata.log.dir={}\n", data.display(), node.data_dir().display()))?;
    pair.errors.declare(&[NO_ROOM, "is offline until disk space is freed"]);
    pair.boot_with_orders()?;

    disk.fill()?;
    topics::append_large(&pair.source, ORDERS, 120)?;
    until("the disk is full", || require(pair.target.node(1).log().contains(NO_ROOM), "its ERROR line"))?;
    disk.make_room()?;
    pair.until_equal(ORDERS)?;
    pair.cut_over()?;
    // No file may be open when the disk is unmounted.
    pair.target.kill(&[1])
}

/// `storage release` refuses while the mirror runs. After the cut-over, Kafka serves the copy.
pub(super) fn release(pair: &mut Pair) -> Outcome {
    pair.boot_with_orders()?;
    pair.target.stop(&[1])?;
    pair.target.beside(1, "release", 1)?;
    pair.target.start(Side::Milena, &[1])?;
    topics::append(&pair.source, ORDERS, 0, 10)?;
    pair.cut_over()?;
    pair.run("--delete")?;

    pair.target.stop(&[1])?;
    pair.target.release(&[1], "release")?;
    // The stop has checked Milena's lines, and the next ones are Kafka's.
    pair.errors.declare(&[""]);
    pair.target.start(Side::Kafka, &[1])?;
    pair.until_equal(ORDERS)?;
    topics::append(&pair.target, ORDERS, 0, 1)
}
