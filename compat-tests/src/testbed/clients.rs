//! Who works with the cluster during a round: clients of plain records, or groups and transactions.

use rand::{Rng, rngs::SmallRng};

use super::{
    PARTITIONS,
    nodes::Nodes,
    records::{self, Records},
};
use crate::{
    Outcome,
    cluster::Tools,
    crash_groups::{self, World},
};

pub(crate) enum Clients {
    Records(Records),
    Groups(World),
}

impl Clients {
    /// Creates a topic and starts producers and consumers.
    pub(crate) fn records(nodes: &Nodes<'_>, tools: &Tools, random: &mut SmallRng) -> Outcome<Self> {
        nodes.create_topic(records::TOPIC, PARTITIONS)?;
        let java = if random.random() { Some(tools) } else { None };
        let start = if nodes.has_kafka_broker() { Records::start_beside_kafka } else { Records::start };
        Ok(Self::Records(start(&nodes.bootstrap(), java, random)?))
    }

    /// Creates the topics and starts the members of groups.
    pub(crate) fn groups(nodes: &Nodes<'_>, random: &mut SmallRng) -> Outcome<Self> {
        crash_groups::TOPICS.iter().try_for_each(|topic| nodes.create_topic(topic, PARTITIONS))?;
        let start = if nodes.has_kafka_broker() { World::start_beside_kafka } else { World::start };
        Ok(Self::Groups(start(&nodes.bootstrap(), random)))
    }

    /// The topics that they use.
    pub(crate) fn topics(&self) -> &'static [&'static str] {
        match self {
            Self::Records(_) => &[records::TOPIC],
            Self::Groups(_) => &crash_groups::TOPICS,
        }
    }

    /// These, and those that the brokers keep for groups and transactions.
    pub(crate) fn all_topics(&self) -> &'static [&'static str] {
        match self {
            Self::Records(_) => &[records::TOPIC],
            Self::Groups(_) => &["source", "sink", "__consumer_offsets", "__transaction_state"],
        }
    }

    /// Some clients go and others come.
    pub(crate) fn change(&mut self, random: &mut SmallRng) -> Outcome {
        match self {
            Self::Groups(world) if random.random() => world.replace_somebody(random),
            _ => Ok(()),
        }
    }

    /// Stops all and judges what they saw and what is there; a word about it.
    pub(crate) fn finish(self, nodes: &Nodes<'_>, random: &mut SmallRng) -> Outcome<String> {
        match self {
            Self::Records(records) => Ok(format!("{} records", records.finish(nodes)?)),
            Self::Groups(mut world) => {
                let stable = world.until_stable();
                // A client that has ended says more than a group without it.
                world.check()?;
                stable?;
                world.come_to_rest(random)?;
                world.check()?;
                let (records, transactions) = world.acknowledged();
                world.finish()?;
                Ok(format!("{records} records, {transactions} transactions"))
            }
        }
    }
}
