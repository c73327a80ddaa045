//! The figures that the charts and the page show, and their labels. A row is left out if no run has its figure.

/// A figure of the benchmark.
pub(super) struct Row {
    pub(super) workload: &'static str,
    /// Its name and its unit.
    pub(super) metric: (&'static str, &'static str),
    pub(super) label: &'static str,
}

pub(super) struct Chart {
    pub(super) file: &'static str,
    pub(super) title: &'static str,
    pub(super) rows: &'static [Row],
}

const CORE: (&str, &str) = ("total broker CPU", "% of a core");
const GIGABYTE: (&str, &str) = ("broker CPU", "s/GB");
const P99: (&str, &str) = ("end-to-end p99", "ms");
const P999: (&str, &str) = ("end-to-end p99.9", "ms");
const MAXIMUM: (&str, &str) = ("end-to-end maximum", "ms");
const PAUSE: (&str, &str) = ("longest pause of the machine", "ms");
const RATE: (&str, &str) = ("highest rate", "per second");
const THROUGHPUT: (&str, &str) = ("throughput", "MB/s");
const REQUEST: (&str, &str) = ("broker CPU", "µs/request");
const TRANSACTION: (&str, &str) = ("broker CPU", "µs/transaction");
const MEMORY: (&str, &str) = ("memory", "MB resident");
const ALL_MEMORY: (&str, &str) = ("total broker memory", "MB resident");
const START: (&str, &str) = ("time to first Metadata response", "ms");
const FIRST_RECORD: (&str, &str) = ("time to first record", "ms");

pub(super) const CHARTS: [Chart; 2] = [
    Chart {
        file: "overview",
        title: "Milena and Apache Kafka (lower is better)",
        rows: &[
            row("cluster", CORE, "3 nodes, 5,000 records/s: CPU"),
            row("perf-tools", CORE, "3 nodes, Kafka's own load tools: CPU"),
            row("cluster/tls", CORE, "3 nodes with TLS: CPU"),
            row("cluster/synced", CORE, "3 nodes, syncing each write: CPU"),
            row("cluster", P99, "3 nodes: end-to-end latency, p99"),
            row("cluster", ALL_MEMORY, "3 nodes: memory"),
            row("produce", GIGABYTE, "1 node: CPU to receive large batches"),
            row("cached-read", GIGABYTE, "1 node: CPU to send from the page cache"),
            row("cold-read", GIGABYTE, "1 node: CPU to send from disk"),
            row("ack-latency", ("ack p99", "µs"), "1 node: acknowledgement latency, p99"),
            row("idle", MEMORY, "1 node: memory without load"),
            row("startup", START, "1 node: startup time"),
        ],
    },
    Chart {
        file: "one-node",
        title: "CPU time of one node (lower is better)",
        rows: &[
            row("produce", GIGABYTE, "Receive records of 1 KB in large batches"),
            row("small-records", GIGABYTE, "Receive records of 100 B in large batches"),
            row("small-requests", REQUEST, "Receive one record per request"),
            row("transactions", TRANSACTION, "Commit transactions"),
            row("cached-read", GIGABYTE, "Send from the page cache"),
            row("cold-read", GIGABYTE, "Send from disk"),
        ],
    },
];

/// The rows of `docs/performance.md`, for someone who chooses or sizes a broker. `run.json` has all others.
pub(super) const ROWS: &[Row] = &[
    heading("Three nodes on two cores"),
    row("cluster", CORE, "5,000 records/s"),
    row("cluster", ALL_MEMORY, ""),
    row("cluster", P99, ""),
    row("cluster", P999, ""),
    row("cluster", MAXIMUM, ""),
    row("cluster", PAUSE, ""),
    row("perf-tools", CORE, "the same rate from Kafka's performance tools"),
    row("cluster/low", CORE, "1,000 records/s"),
    row("cluster/low", P99, ""),
    row("slow-log-dir/leader", P99, "beside a slow log dir of the leader"),
    row("slow-log-dir/follower", P99, "beside a slow log dir of a follower"),
    row("cluster/tls", CORE, "with TLS"),
    row("cluster/highest", RATE, "records with a p99 below 100 ms"),
    row("cluster/tls/highest", RATE, "the same with TLS"),
    heading("Three nodes at a higher rate"),
    row("sizing", CORE, "30,000 records/s"),
    row("sizing", ALL_MEMORY, ""),
    row("sizing", P99, ""),
    row("sizing/50", CORE, "50,000 records/s, which overload the machine"),
    row("sizing/50", ALL_MEMORY, ""),
    row("sizing/50", P99, ""),
    heading("A sync before each acknowledgement"),
    row("cluster/synced", CORE, "5,000 records/s, `flush.messages=1`"),
    row("cluster/synced", P99, ""),
    row("cluster/synced", P999, ""),
    row("perf-tools/synced", CORE, "from Kafka's performance tools"),
    row("journal", CORE, "`cluster/synced` on ext4 with a journal"),
    row("journal", P99, ""),
    row("journal", P999, ""),
    heading("One node"),
    row("produce", GIGABYTE, "large batches, one partition"),
    row("cached-read", GIGABYTE, "from the page cache"),
    row("cold-read", GIGABYTE, "from disk"),
    row("cold-read/unverified", GIGABYTE, "without checksum verification"),
    row("ack-latency", ("ack p99", "µs"), "1,000 records/s"),
    row("transactions", TRANSACTION, ""),
    row("idle", MEMORY, ""),
    row("startup", START, ""),
    heading("In a test suite"),
    row("first-record", FIRST_RECORD, "one new node"),
    row("first-record/3", FIRST_RECORD, "three new nodes"),
    heading("Three nodes on one core"),
    row("replicated", CORE, "100 partitions, 2,000 records/s"),
    row("replicated/java", CORE, ""),
    heading("Replication at 50 ms"),
    row("long-link/16", THROUGHPUT, "16 partitions"),
    row("long-link/16/tuned", THROUGHPUT, "larger buffers and fetches"),
];

/// Begins a new table. This row has no workload.
const fn heading(label: &'static str) -> Row {
    row("", ("", ""), label)
}

const fn row(workload: &'static str, metric: (&'static str, &'static str), label: &'static str) -> Row {
    Row { workload, metric, label }
}
