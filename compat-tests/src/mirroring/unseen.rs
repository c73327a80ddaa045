//! What the mirror has not seen or not copied is never called equal.

use super::{
    groups,
    pair::Pair,
    program::{Running, require_words, tool},
    topics::{self, ORDERS},
};
use crate::{Outcome, cluster::CLUSTER_ID, zookeeper::setup::require};

const SIGNAL: &str = "billing has the source's offsets";

/// The group also reads a topic that is not mirrored.
pub(super) fn other_topic(pair: &mut Pair) -> Outcome {
    pair.boot()?;
    for topic in [ORDERS, "refunds"] {
        topics::create(&pair.source, topic, 1, &[])?;
        topics::append(&pair.source, topic, 0, 10)?;
        groups::commit(&pair.source, "billing", topic, 4)?;
    }
    pair.run(&format!("--create {}", pair.config(&pair.source.bootstrap(), "")?))?;
    pair.run("--start --topics orders")?;
    require_words(
        &pair.until_described("its other offsets")?,
        &["billing gets no offset in 1 partition", "(refunds)"],
    )?;
    pair.run("--start --topics refunds")?;
    pair.until_described(SIGNAL).map(drop)
}

/// The only replica of the group's partition of `__consumer_offsets` is on the second broker, which stops.
pub(super) fn lost_coordinator(pair: &mut Pair) -> Outcome {
    [1, 2].into_iter().try_for_each(|id| pair.source.node(id).add_settings("offsets.topic.num.partitions=1\n"))?;
    pair.boot()?;
    tool(&pair.source, "topics --create --topic orders --replica-assignment 1")?;
    tool(
        &pair.source,
        "topics --create --topic __consumer_offsets --replica-assignment 2 --config cleanup.policy=compact",
    )?;
    topics::append(&pair.source, ORDERS, 0, 10)?;
    groups::commit(&pair.source, "billing", ORDERS, 1)?;
    pair.follow()?;
    pair.until_described(SIGNAL)?;
    pair.source.stop(&[2])?;

    let printed = pair.until_described("__consumer_offsets-0 has no leader at the source")?;
    require_words(&printed, &["Unverified", "billing was last seen"])?;
    let doctor = Running::milena(&pair.target.tools, &pair.target.bootstrap(), "doctor")?.output()?;
    require_words(&doctor, &["could not compare some group offsets", "group billing"])?;
    pair.launch("--stop")?.refuses("has not started")?;
    pair.launch("--verify")?.refuses("NOT COMPARED groups")?;
    require_words(&pair.run("--stop --force")?, &["Unverified", "group billing"])
}

/// The group is reset at the source in one partition, and is behind in another one.
pub(super) fn reset_at_source(pair: &mut Pair) -> Outcome {
    pair.boot()?;
    topics::create(&pair.source, ORDERS, 2, &[])?;
    topics::append(&pair.source, ORDERS, 0, 10)?;
    groups::commit(&pair.source, "billing", ORDERS, 8)?;
    pair.follow()?;
    groups::until_copied(pair, "billing")?;
    groups::commit(&pair.source, "billing", ORDERS, 2)?;
    groups::commit_in(&pair.source, "billing", ORDERS, 1, 5)?;
    require_words(&pair.until_described("behind the source in 1 partition")?, &["ahead of the source in 1 partition"])?;
    let printed = pair.run("--stop")?;
    let (warned, stopped) = (printed.find("ahead of the source"), printed.find("Stopped 1 topic"));
    require(warned.is_some() && warned < stopped, &format!("a warning before the topic is stopped: {printed}"))
}

/// Two containers without `CLUSTER_ID` have the same id.
pub(super) fn same_cluster_id(pair: &mut Pair) -> Outcome {
    pair.target.cluster_id = CLUSTER_ID;
    pair.boot()?;
    pair.launch(&format!("--create {}", pair.config(&pair.source.bootstrap(), "")?))?.refuses("CLUSTER_ID")
}
