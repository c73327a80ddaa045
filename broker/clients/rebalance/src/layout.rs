//! The placement of a cluster's replicas, which is the input of the planner.

use milena_client::TopicPartition;

/// The brokers and partitions of a cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Layout {
    /// The brokers, sorted by id. A replica on a broker that is not listed counts as down.
    pub(crate) brokers: Vec<Broker>,
    /// The partitions, sorted by name.
    pub(crate) partitions: Vec<Partition>,
}

#[derive(Debug, Clone)]
pub(crate) struct Broker {
    pub(crate) id: i32,
    pub(crate) rack: Option<String>,
    pub(crate) state: State,
    /// The exclusive limit for the bytes that a plan copies to this broker.
    pub(crate) available_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    /// The broker accepts new replicas.
    Open,
    /// The broker is running, but none of its log dirs accepts a new replica.
    Cordoned,
    /// The broker is fenced or not registered.
    Down,
}

#[derive(Debug, Clone)]
pub(crate) struct Partition {
    pub(crate) name: TopicPartition,
    /// The replicas, with the preferred leader first. During a reassignment, these are the target replicas.
    pub(crate) replicas: Vec<i32>,
    pub(crate) leader: Option<i32>,
    /// The size of its largest replica.
    pub(crate) bytes: u64,
    /// Whether a reassignment is in progress.
    pub(crate) is_moving: bool,
    /// The brokers that get a replica by that reassignment.
    pub(crate) adding: Vec<i32>,
    /// The brokers that lose their replicas at the end of that reassignment.
    pub(crate) removing: Vec<i32>,
}

impl Layout {
    pub(crate) fn broker(&self, id: i32) -> Option<&Broker> {
        self.brokers.iter().find(|broker| broker.id == id)
    }

    /// Returns the partitions that have a replica on a broker.
    pub(crate) fn on(&self, id: i32) -> impl Iterator<Item = &Partition> {
        self.partitions.iter().filter(move |partition| partition.replicas.contains(&id))
    }
}

#[cfg(test)]
impl Layout {
    /// Builds a layout with empty partitions of one topic, and an open broker for each letter of `racks` (`-` for no
    /// rack). Broker ids begin at 1.
    pub(crate) fn of(racks: &str, replicas: &[&[i32]]) -> Self {
        let broker = |(id, rack): (i32, char)| Broker {
            id,
            rack: (rack != '-').then(|| rack.to_string()),
            state: State::Open,
            available_bytes: u64::MAX,
        };
        let partition = |(index, replicas): (i32, &&[i32])| Partition {
            name: TopicPartition::new("t", index),
            replicas: replicas.to_vec(),
            leader: replicas.first().copied(),
            bytes: 0,
            is_moving: false,
            adding: Vec::new(),
            removing: Vec::new(),
        };
        Self {
            brokers: (1..).zip(racks.chars()).map(broker).collect(),
            partitions: (0..).zip(replicas).map(partition).collect(),
        }
    }
}
