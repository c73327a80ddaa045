//! Where the replicas of a cluster are: the input of the planner.

use milena_client::TopicPartition;

/// The brokers and partitions of a cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Layout {
    /// Sorted by id. A replica on a broker that is not listed counts as down.
    pub(crate) brokers: Vec<Broker>,
    /// Sorted by name.
    pub(crate) partitions: Vec<Partition>,
}

#[derive(Debug, Clone)]
pub(crate) struct Broker {
    pub(crate) id: i32,
    pub(crate) rack: Option<String>,
    pub(crate) state: State,
    /// A plan copies fewer bytes than this to the broker.
    pub(crate) room_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    /// It takes new replicas.
    Open,
    /// It runs, but none of its log dirs takes a new replica.
    Cordoned,
    /// It is fenced, or not registered.
    Down,
}

#[derive(Debug, Clone)]
pub(crate) struct Partition {
    pub(crate) name: TopicPartition,
    /// The preferred leader is first. During a reassignment, these are the replicas after its end.
    pub(crate) replicas: Vec<i32>,
    pub(crate) leader: Option<i32>,
    /// The size of its largest replica.
    pub(crate) bytes: u64,
    /// Whether a reassignment is under way.
    pub(crate) is_moving: bool,
    /// The brokers that lose their replicas at the end of that reassignment.
    pub(crate) removing: Vec<i32>,
}

impl Layout {
    pub(crate) fn broker(&self, id: i32) -> Option<&Broker> {
        self.brokers.iter().find(|broker| broker.id == id)
    }

    /// The partitions that have a replica on a broker.
    pub(crate) fn on(&self, id: i32) -> impl Iterator<Item = &Partition> {
        self.partitions.iter().filter(move |partition| partition.replicas.contains(&id))
    }
}

#[cfg(test)]
impl Layout {
    /// Open brokers from id 1 on, one for each letter of `racks` (`-` for no rack), and empty partitions of one topic.
    pub(crate) fn of(racks: &str, replicas: &[&[i32]]) -> Self {
        let broker = |(id, rack): (i32, char)| Broker {
            id,
            rack: (rack != '-').then(|| rack.to_string()),
            state: State::Open,
            room_bytes: u64::MAX,
        };
        let partition = |(index, replicas): (i32, &&[i32])| Partition {
            name: TopicPartition::new("t", index),
            replicas: replicas.to_vec(),
            leader: replicas.first().copied(),
            bytes: 0,
            is_moving: false,
            removing: Vec::new(),
        };
        Self {
            brokers: (1..).zip(racks.chars()).map(broker).collect(),
            partitions: (0..).zip(replicas).map(partition).collect(),
        }
    }
}
