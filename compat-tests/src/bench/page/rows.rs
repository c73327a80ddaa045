//! The figures that the charts and the two pages show, and their labels. A row is left out if no run has its figure.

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

const CORE: (&str, &str) = ("CPU of all brokers", "% of a core");
const RECORD: (&str, &str) = ("CPU of all brokers", "µs/record");
const GROWTH: (&str, &str) = ("CPU of all brokers", "times the usual size's");
const GIGABYTE: (&str, &str) = ("broker CPU", "s/GB");
const P50: (&str, &str) = ("producer to consumer p50", "ms");
const P99: (&str, &str) = ("producer to consumer p99", "ms");
const P999: (&str, &str) = ("producer to consumer p99.9", "ms");
const MAXIMUM: (&str, &str) = ("producer to consumer maximum", "ms");
const PAUSE: (&str, &str) = ("longest pause of the machine", "ms");
const BARE_SYNC: (&str, &str) = ("the longest bare fdatasync", "ms");
const METADATA: (&str, &str) = ("the longest metadata change", "ms");
const RATE: (&str, &str) = ("highest rate", "per second");
const THROUGHPUT: (&str, &str) = ("throughput", "MB/s");
const REQUEST: (&str, &str) = ("broker CPU", "µs/request");
const TRANSACTION: (&str, &str) = ("broker CPU", "µs/transaction");
const MEMORY: (&str, &str) = ("memory", "MB resident");
const ALL_MEMORY: (&str, &str) = ("memory of all brokers", "MB resident");
const START: (&str, &str) = ("exec to first Metadata answer", "ms");
const FIRST_RECORD: (&str, &str) = ("start to a group's first record", "ms");
const NODE_MEMORY: (&str, &str) = ("memory of each node", "MB resident");
const REBALANCE: (&str, &str) = ("broker CPU", "ms/rebalance");
const JOIN: (&str, &str) = ("stable after a join", "ms");
const LEAVE: (&str, &str) = ("stable after a leave", "ms");

pub(super) const CHARTS: [Chart; 2] = [
    Chart {
        file: "overview",
        title: "Milena and Apache Kafka (lower is better)",
        rows: &[
            row("W90", CORE, "3 nodes, 5,000 records/s: CPU"),
            row("W94", CORE, "3 nodes, Kafka's own load tools: CPU"),
            row("W90/tls", CORE, "3 nodes with TLS: CPU"),
            row("W90/synced", CORE, "3 nodes, syncing each write: CPU"),
            row("W90", P99, "3 nodes: end-to-end latency, p99"),
            row("W90", ALL_MEMORY, "3 nodes: memory"),
            row("W1", GIGABYTE, "1 node: CPU to receive large batches"),
            row("W6", GIGABYTE, "1 node: CPU to send from the page cache"),
            row("W43", GIGABYTE, "1 node: CPU to send from disk"),
            row("W8", ("ack p99", "µs"), "1 node: acknowledgement latency, p99"),
            row("W17", MEMORY, "1 node: memory without load"),
            row("W18", START, "1 node: startup time"),
        ],
    },
    Chart {
        file: "one-node",
        title: "CPU time of one node (lower is better)",
        rows: &[
            row("W1", GIGABYTE, "Receive records of 1 KB in large batches"),
            row("W44", GIGABYTE, "Receive records of 100 B in large batches"),
            row("W4", REQUEST, "Receive one record per request"),
            row("W14", TRANSACTION, "Commit transactions"),
            row("W6", GIGABYTE, "Send from the page cache"),
            row("W43", GIGABYTE, "Send from disk"),
        ],
    },
];

/// The rows of `docs/performance.md`, which matter most to someone who chooses a broker.
pub(super) const MAIN_ROWS: &[Row] = &[
    heading("Three nodes on two cores"),
    row("W90", CORE, "5,000 records/s"),
    row("W90", ALL_MEMORY, ""),
    row("W90", P99, ""),
    row("W90", P999, ""),
    row("W90", MAXIMUM, ""),
    row("W90", PAUSE, ""),
    row("W94", CORE, "the same rate from Kafka's performance tools"),
    row("W93/leader", P99, "beside a slow log dir of the leader"),
    row("W93/follower", P99, "beside a slow log dir of a follower"),
    row("W90/tls", CORE, "with TLS"),
    row("W90/highest", RATE, "records with a p99 below 100 ms"),
    row("W90/tls/highest", RATE, "the same with TLS"),
    heading("Three nodes at 50 MB/s"),
    row("W96", CORE, "50,000 records/s"),
    row("W96", ALL_MEMORY, ""),
    row("W96", P99, ""),
    heading("A sync before each acknowledgement"),
    row("W90/synced", CORE, "5,000 records/s, `flush.messages=1`"),
    row("W90/synced", P99, ""),
    row("W90/synced", P999, ""),
    row("W94/synced", CORE, "from Kafka's performance tools"),
    row("W95", CORE, "`cluster/synced` on ext4 with a journal"),
    row("W95", P99, ""),
    row("W95", P999, ""),
    heading("One node"),
    row("W1", GIGABYTE, "large batches, one partition"),
    row("W6", GIGABYTE, "from the page cache"),
    row("W43", GIGABYTE, "from disk"),
    row("W43/unverified", GIGABYTE, "without checksum verification"),
    row("W8", ("ack p99", "µs"), "1,000 records/s"),
    row("W14", TRANSACTION, ""),
    row("W17", MEMORY, ""),
    row("W18", START, ""),
    heading("In a test suite"),
    row("W19", FIRST_RECORD, "one new node"),
    row("W19/3", FIRST_RECORD, "three new nodes"),
];

/// The rows of `docs/performance-reference.md`.
pub(super) const REFERENCE_ROWS: &[Row] = &[
    heading("Three nodes on two cores"),
    row("W90/tls", ALL_MEMORY, ""),
    row("W90/tls", P99, ""),
    row("W90/low", CORE, "1,000 records/s"),
    row("W90/low", P99, ""),
    heading("A sync before each acknowledgement"),
    row("W90/synced", P50, ""),
    row("W90/synced", MAXIMUM, ""),
    row("W90/synced", ("a bare fdatasync", "ms"), ""),
    row("W90/synced/slow", CORE, "syncs take 2 ms longer"),
    row("W90/synced/slow", P50, ""),
    row("W90/synced/slow", P99, ""),
    row("W95", P50, "ext4 with a journal"),
    row("W95", ("a bare fdatasync", "ms"), ""),
    row("W91", P99, "one node, 2,000 records/s"),
    row("W91", ("threads started", "per second"), ""),
    row("W91/slow", P99, "syncs take 2 ms longer"),
    row("W92", P99, "one node, 200 records/s"),
    row("W92", METADATA, ""),
    row("W92/half", P99, "a writer at half speed"),
    row("W92/half", METADATA, ""),
    row("W92/half", BARE_SYNC, ""),
    row("W92/half", THROUGHPUT, "the writer"),
    row("W92/full", P99, "a writer at full speed"),
    row("W92/full", METADATA, ""),
    row("W92/full", BARE_SYNC, ""),
    row("W92/full", THROUGHPUT, "the writer"),
    heading("Three nodes on one core"),
    row("W41/low", CORE, "100 records/s"),
    row("W41/java/low", CORE, ""),
    row("W45/lz4", CORE, "20,000 records/s"),
    row("W45/lz4/low", CORE, "2,000 records/s"),
    row("W45/zstd", CORE, "20,000 records/s"),
    row("W45/zstd/low", CORE, "2,000 records/s"),
    row("W42", CORE, "104 partitions"),
    row("W20", ("CPU of all brokers", "s/GB"), "large batches"),
    row("W42/10000", CORE, "10,000 partitions"),
    row("W40", CORE, "100 partitions, 2,000 records/s"),
    row("W40", P99, ""),
    row("W40/java", CORE, ""),
    row("W41", CORE, "500 records/s"),
    row("W41", P50, ""),
    row("W41", ("system calls", "per record"), ""),
    heading("One node"),
    row("W1/16", GIGABYTE, "16 partitions"),
    row("W44", GIGABYTE, "100 bytes"),
    row("W3", REQUEST, "16 KB"),
    row("W4", REQUEST, "one record each"),
    row("W43", THROUGHPUT, ""),
    row("W43/unverified", THROUGHPUT, ""),
    row("W48", GIGABYTE, "1,000 partitions from disk"),
    row("W-TLS", GIGABYTE, "producer"),
    row("W-TLS/fetch", GIGABYTE, "consumer"),
    row("W8", ("ack p50", "µs"), "1,000 records/s"),
    row("W24", ("ack p50", "µs"), "`flush.messages=1`"),
    row("W24", ("ack p99", "µs"), ""),
    row("W24", ("broker CPU", "µs/message"), ""),
    row("W47", ("p99 alone", "µs"), ""),
    row("W47", ("p99 beside the reader", "µs"), ""),
    row("W47", ("p99 beside the reader", "times that alone"), ""),
    row("W14", ("commit p50", "ms"), ""),
    row("W14/10", TRANSACTION, "ten per second"),
    row("W14/10", ("commit p50", "ms"), ""),
    row("W14/10", ("commit p99", "ms"), ""),
    heading("In a test suite"),
    row("W19", NODE_MEMORY, "one node"),
    row("W19/3", NODE_MEMORY, "three nodes"),
    heading("Groups"),
    row("W22/1", JOIN, "classic, 1 member"),
    row("W22/100", JOIN, "classic, 100 members"),
    row("W22/100", REBALANCE, ""),
    row("W22/848/1", JOIN, "KIP-848, 1 member"),
    row("W22/848/1", LEAVE, ""),
    row("W22/848/1", REBALANCE, ""),
    row("W22/848/10", LEAVE, "KIP-848, 10 members"),
    row("W22/848/10", REBALANCE, ""),
    row("W22/848/100", JOIN, "KIP-848, 100 members"),
    row("W22/848/100", REBALANCE, ""),
    row("W36", ("broker CPU", "µs/record"), ""),
    row("W36", ("records", "per second"), ""),
    heading("Ten times the size"),
    row("W30/20", ("broker CPU, first read", "s/GB"), "20 partitions"),
    row("W30/20", ("broker CPU, later reads", "s/GB"), ""),
    row("W30/200", ("broker CPU, first read", "s/GB"), ""),
    row("W30/200", ("broker CPU, later reads", "s/GB"), ""),
    row("W30/1000", ("broker CPU, first read", "s/GB"), ""),
    row("W30/1000", ("broker CPU, later reads", "s/GB"), ""),
    row("W31/10000", ("CPU of all brokers", "ms/transaction"), ""),
    row("W31/100000", ("CPU of all brokers", "ms/transaction"), ""),
    row("W32/10", ("broker CPU", "ms/partition"), "10 segments"),
    row("W32/10", ("read", "KB/partition"), ""),
    row("W32/100", ("broker CPU", "ms/partition"), ""),
    row("W32/100", ("read", "KB/partition"), ""),
    row("W33/1000", ("broker CPU", "ms/topic"), "1,000 existing topics"),
    row("W33/10000", ("broker CPU", "ms/topic"), ""),
    row("W34/1", ("memory with the groups", "MB resident"), "first wave of 20,000 groups"),
    row("W34/1", ("memory after they expired", "MB resident"), ""),
    row("W34/10", ("memory with the groups", "MB resident"), "tenth wave"),
    row("W34/10", ("memory after they expired", "MB resident"), ""),
    row("W50/100", RECORD, ""),
    row("W50/1000", GROWTH, ""),
    row("W50/java/1000", GROWTH, ""),
    row("W51/1000", GROWTH, ""),
    row("W52/100", GROWTH, ""),
    heading("Replication at 50 ms"),
    row("W53/1", THROUGHPUT, "one partition"),
    row("W53/16", THROUGHPUT, "16 partitions"),
    row("W53/1/tuned", THROUGHPUT, "larger buffers and fetches"),
    row("W53/16/tuned", THROUGHPUT, ""),
    row("W53/16/fetchers", THROUGHPUT, "`num.replica.fetchers=4`"),
    heading("Many brokers"),
    row("W54/6", ("CPU of one broker", "% of a core"), "idle"),
    row("W54/6", ("wake-ups of one broker", "per second"), ""),
    row("W54/6", ("CPU of the controllers", "% of a core"), ""),
    row("W54/6", ("wake-ups of the controllers", "per second"), ""),
    row("W54/60", ("CPU of one broker", "% of a core"), "idle"),
    row("W54/60", ("CPU of one broker", "times the usual size's"), ""),
    row("W54/60", ("wake-ups of one broker", "per second"), ""),
    row("W54/60", ("CPU of the controllers", "% of a core"), ""),
    row("W54/60", ("wake-ups of the controllers", "per second"), ""),
    row("W55", ("CPU of the controllers", "% of a core"), "500 simulated brokers, 200,000 partitions"),
    row("W55", ("peak memory of a controller", "MB resident"), ""),
    row("W55", ("all join a new cluster", "s"), ""),
    row("W55", ("all partitions are created", "s"), ""),
    row("W55", ("all have a new topic", "s"), ""),
    row("W55", ("all know of a death", "s"), ""),
    row("W55", ("all return at once", "s"), ""),
    row("W55", ("new terms of the quorum", "count"), ""),
    row("W55", ("living brokers that were fenced", "count"), ""),
    heading("Tiered storage"),
    row("W60", GIGABYTE, "HTTPS"),
    row("W60", ("added memory", "MB anonymous"), ""),
    row("W60/http", GIGABYTE, ""),
    row("W61", ("p99, alone", "µs"), ""),
    row("W61", ("p99, beside uploads", "µs"), ""),
    row("W61", ("uploads", "MB/s"), ""),
    row("W62", ("first record", "ms"), ""),
    row("W62", THROUGHPUT, ""),
    row("W63/10", ("from the start to the first offset", "ms"), "10 segments"),
    row("W63/10", ("idle", "MB anonymous"), ""),
    row("W63/100", ("from the start to the first offset", "ms"), ""),
    row("W63/100", ("idle", "MB anonymous"), ""),
    heading("Mirroring"),
    row("W70/1", THROUGHPUT, "one partition"),
    row("W70/16", THROUGHPUT, "16 partitions"),
    row("W71", ("CPU of the copier", "s/GB"), "Milena and MirrorMaker 2"),
    row("W71", ("peak memory of the copier", "MB resident"), ""),
    row("W72", ("until all are copied", "s"), "10,000 partitions"),
    row("W72", ("idle", "% of a core"), ""),
    row("W72", ("idle", "MB resident"), ""),
    row("W73", ("from the quiet period's end until writable", "s"), "1,000 partitions"),
    heading("Scrubbing"),
    row("W80", GIGABYTE, ""),
    row("W80", ("p99, alone", "µs"), ""),
    row("W80", ("p99, beside a scrub", "µs"), ""),
    heading("Schema validation"),
    row("W81/plain", ("broker CPU, 1 KB", "s/GB"), "without validation"),
    row("W81/validated", ("broker CPU, 1 KB", "s/GB"), "with validation"),
    heading("Metrics and console"),
    row("W35", ("broker CPU, with gzip", "ms/scrape"), "10,000 partitions and 1,000 groups"),
    row("W35", ("list of topics", "ms/page"), ""),
    row("W35", ("idle, after a scrape and a page", "MB resident"), "no topics"),
    row("W35", ("idle, after a scrape and a page", "MB anonymous"), ""),
];

/// Begins a new table. This row has no workload.
const fn heading(label: &'static str) -> Row {
    row("", ("", ""), label)
}

const fn row(workload: &'static str, metric: (&'static str, &'static str), label: &'static str) -> Row {
    Row { workload, metric, label }
}
