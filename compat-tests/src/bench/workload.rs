//! The workloads as data: what a topic looks like, what the client does with it, and which figures are read from it.
//!
//! The workloads `idle` and `startup` need no client, and are in `still`.

use super::coordinators::Load;
use crate::Outcome;

/// One thing the client does, and what is read from it.
pub(crate) struct Workload {
    /// Its name in the options, the output and the manual.
    pub(crate) id: &'static str,
    pub(crate) title: &'static str,
    pub(crate) partitions: i32,
    /// Topic configs beside the defaults.
    pub(crate) topic: &'static [(&'static str, &'static str)],
    pub(crate) job: Job,
    pub(crate) figure: Figure,
}

impl Workload {
    /// The id of the workload whose topic this one reads.
    pub(crate) fn reads(&self) -> Option<&'static str> {
        if let Job::ReadBack { of } = self.job { Some(of) } else { None }
    }

    /// Whether its client uses the listener with TLS.
    pub(crate) fn is_encrypted(&self) -> bool {
        self.id.starts_with("tls")
    }
}

/// What the client does.
pub(crate) enum Job {
    /// Appends `messages` (or `quick_messages` in a smoke run) of `message_bytes` each.
    Produce {
        message_bytes: u64,
        messages: u64,
        quick_messages: u64,
        /// Messages per second; as fast as possible if none.
        rate: Option<u64>,
        acks: &'static str,
        settings: &'static [(&'static str, &'static str)],
    },
    /// Reads what the workload of this id wrote, from its beginning to its end.
    ReadBack { of: &'static str },
    /// Keeps the coordinators busy for so long.
    Coordinate { load: Load, seconds: u64 },
}

/// What the broker's CPU time is divided by.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Figure {
    /// Payload, in units of 1e9 bytes.
    PerGigabyte,
    /// The same, of records that have been evicted from the page cache.
    PerGigabyteFromDevice,
    /// Requests; the client's own count.
    PerRequest,
    /// Requests, and the client's latencies besides.
    Latency,
    /// No CPU time: only the latencies, alone and while a consumer reads the topic of this workload from the device.
    LatencyBesideReader { of: &'static str },
    /// Transactions, and how long their commits take.
    PerTransaction,
    /// Rebalances, and how long they take.
    PerRebalance,
}

/// Kafka runs this workload as `cold-read`.
pub(super) const UNVERIFIED: &str = "cold-read/unverified";
pub(super) const BULK: &[(&str, &str)] = &[("batch.size", "1000000"), ("linger.ms", "5")];
const ONE_MESSAGE_A_REQUEST: &[(&str, &str)] = &[("linger.ms", "0"), ("batch.num.messages", "1")];
const NO_LINGER: &[(&str, &str)] = &[("linger.ms", "0")];
const LIGHT_LOAD: Job = Job::Produce {
    message_bytes: 100,
    messages: 5_000,
    quick_messages: 1_200,
    rate: Some(1000),
    acks: "1",
    settings: NO_LINGER,
};

/// All workloads with a client, in the order of a round.
pub(crate) const ALL: &[Workload] = &[
    Workload {
        id: "produce",
        title: "produce, 1 KB messages, batches of 1 MB, acks=1, 1 partition",
        partitions: 1,
        topic: &[],
        job: bulk(1000, (1_000_000, 80_000), "1"),
        figure: Figure::PerGigabyte,
    },
    Workload {
        id: "produce/16",
        title: "the same over 16 partitions, acks=all",
        partitions: 16,
        topic: &[],
        job: bulk(1000, (600_000, 80_000), "-1"),
        figure: Figure::PerGigabyte,
    },
    Workload {
        id: "small-batches",
        title: "produce, 1 KB messages, batches of 16 KB",
        partitions: 1,
        topic: &[],
        job: Job::Produce {
            message_bytes: 1000,
            messages: 300_000,
            quick_messages: 60_000,
            rate: None,
            acks: "1",
            settings: &[("batch.size", "16384"), ("linger.ms", "1")],
        },
        figure: Figure::PerRequest,
    },
    Workload {
        id: "small-requests",
        title: "produce, one message of 100 B a request, 1 connection",
        partitions: 1,
        topic: &[],
        job: Job::Produce {
            message_bytes: 100,
            messages: 60_000,
            quick_messages: 15_000,
            rate: None,
            acks: "1",
            settings: ONE_MESSAGE_A_REQUEST,
        },
        figure: Figure::PerRequest,
    },
    Workload {
        id: "cached-read",
        title: "consume from the page cache",
        partitions: 1,
        topic: &[],
        job: Job::ReadBack { of: "produce" },
        figure: Figure::PerGigabyte,
    },
    Workload {
        id: "ack-latency",
        title: "1,000 messages of 100 B a second, acks=1, no linger",
        partitions: 1,
        topic: &[],
        job: LIGHT_LOAD,
        figure: Figure::Latency,
    },
    transactions("transactions", "transactions of 100 messages, one after the other", None),
    transactions("transactions/10", "ten transactions of 100 messages a second", Some(100)),
    rebalances("rebalance/1", "the only member of a classic group joins and leaves", "classic", 1),
    rebalances("rebalance/10", "the tenth member of a classic group joins and leaves", "classic", 10),
    rebalances("rebalance/100", "the hundredth member of a classic group joins and leaves", "classic", 100),
    rebalances("rebalance/848/1", "the only member of a KIP-848 group joins and leaves", "consumer", 1),
    rebalances("rebalance/848/10", "the tenth member of a KIP-848 group joins and leaves", "consumer", 10),
    rebalances("rebalance/848/100", "the hundredth member of a KIP-848 group joins and leaves", "consumer", 100),
    Workload {
        id: "synced-latency",
        title: "1,000 messages of 100 B a second, flush.messages=1",
        partitions: 1,
        topic: &[("flush.messages", "1")],
        job: LIGHT_LOAD,
        figure: Figure::Latency,
    },
    Workload {
        id: "cold-read",
        title: "consume from disk",
        partitions: 1,
        topic: &[],
        job: Job::ReadBack { of: "produce" },
        figure: Figure::PerGigabyteFromDevice,
    },
    Workload {
        id: UNVERIFIED,
        title: "consume from disk with unverified.device.reads.enable",
        partitions: 1,
        topic: &[],
        job: Job::ReadBack { of: "produce" },
        figure: Figure::PerGigabyteFromDevice,
    },
    Workload {
        id: "small-records",
        title: "produce, 100 B messages, batches of 1 MB, acks=1, 1 partition",
        partitions: 1,
        topic: &[],
        job: bulk(100, (3_000_000, 100_000), "1"),
        figure: Figure::PerGigabyte,
    },
    Workload {
        id: "cold-read-latency",
        title: "a light load alone, and while a consumer reads from disk",
        partitions: 1,
        topic: &[],
        job: Job::ReadBack { of: "produce" },
        figure: Figure::LatencyBesideReader { of: "produce" },
    },
    Workload {
        id: "catch-up",
        title: "a consumer catches up on 1,000 partitions, from disk",
        partitions: BACKLOG.partitions,
        topic: &[],
        job: Job::ReadBack { of: BACKLOG.id },
        figure: Figure::PerGigabyteFromDevice,
    },
    Workload {
        id: "tls",
        title: "produce large batches over TLS",
        partitions: 1,
        topic: &[],
        job: bulk(1000, (500_000, 20_000), "1"),
        figure: Figure::PerGigabyte,
    },
    Workload {
        id: "tls/fetch",
        title: "consume over TLS",
        partitions: 1,
        topic: &[],
        job: Job::ReadBack { of: "tls" },
        figure: Figure::PerGigabyte,
    },
];

/// The workload of three nodes.
pub(crate) const REPLICATED: Workload = Workload {
    id: "replicated-produce",
    title: "produce large batches to three nodes: 3 partitions, 3 replicas, acks=all",
    partitions: 3,
    topic: &[("min.insync.replicas", "2")],
    job: bulk(1000, (600_000, 20_000), "-1"),
    figure: Figure::PerGigabyte,
};

/// Fills the topic of `catch-up` evenly. The groups of `rebalance` subscribe to it, too.
/// All rounds share the topic, because Kafka takes long to create and delete its logs.
pub(crate) const BACKLOG: Workload = Workload {
    id: "backlog",
    title: "produce, 1 KB messages, batches of 64 KB, 1,000 partitions",
    partitions: 1000,
    topic: &[],
    job: Job::Produce {
        message_bytes: 1000,
        messages: 2_000_000,
        quick_messages: 20_000,
        rate: None,
        acks: "1",
        settings: &[("batch.size", "64000"), ("linger.ms", "1000"), ("sticky.partitioning.linger.ms", "0")],
    },
    figure: Figure::PerGigabyte,
};

/// Produces large batches as fast as possible.
const fn bulk(message_bytes: u64, (messages, quick_messages): (u64, u64), acks: &'static str) -> Job {
    Job::Produce { message_bytes, messages, quick_messages, rate: None, acks, settings: BULK }
}

/// Fills a topic as fast as possible, with `acks=1`. The caller of the client gives the number of messages.
pub(super) const fn fill(message_bytes: u64, settings: &'static [(&'static str, &'static str)]) -> Job {
    Job::Produce { message_bytes, messages: 0, quick_messages: 0, rate: None, acks: "1", settings }
}

const fn transactions(id: &'static str, title: &'static str, interval_ms: Option<u64>) -> Workload {
    let job = Job::Coordinate { load: Load::Transactions { interval_ms }, seconds: 4 };
    Workload { id, title, partitions: 1, topic: &[], job, figure: Figure::PerTransaction }
}

const fn rebalances(id: &'static str, title: &'static str, protocol: &'static str, members: u32) -> Workload {
    let job = Job::Coordinate { load: Load::Rebalances { protocol, members }, seconds: 2 };
    Workload { id, title, partitions: BACKLOG.partitions, topic: &[], job, figure: Figure::PerRebalance }
}

/// The workload of this id.
pub(crate) fn named(id: &str) -> Outcome<&'static Workload> {
    ALL.iter().chain([&BACKLOG]).find(|workload| workload.id == id).ok_or_else(|| format!("no workload {id}").into())
}
