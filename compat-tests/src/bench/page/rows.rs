//! Which figures the page shows, and under which words. A row is left out if the run does not have its figure.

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
        title: "Milena beside Apache Kafka (less is better)",
        rows: &[
            row("W90", CORE, "3 nodes, 5,000 records/s: CPU"),
            row("W90/tls", CORE, "3 nodes, the same with TLS: CPU"),
            row("W90/synced", CORE, "3 nodes, a sync for each write: CPU"),
            row("W90", P99, "3 nodes: producer to consumer, p99"),
            row("W90", ALL_MEMORY, "3 nodes: memory"),
            row("W1", GIGABYTE, "1 node: CPU to receive large batches"),
            row("W6", GIGABYTE, "1 node: CPU to send from the cache"),
            row("W43", GIGABYTE, "1 node: CPU to send from the device"),
            row("W8", ("ack p99", "µs"), "1 node: acknowledgement, p99"),
            row("W17", MEMORY, "1 node: memory without load"),
            row("W18", START, "1 node: from start to first answer"),
        ],
    },
    Chart {
        file: "one-node",
        title: "One node: CPU (less is better)",
        rows: &[
            row("W1", GIGABYTE, "Receive records of 1 KB in large batches"),
            row("W44", GIGABYTE, "Receive records of 100 B in large batches"),
            row("W4", REQUEST, "Receive one record a request"),
            row("W14", TRANSACTION, "Commit transactions"),
            row("W6", GIGABYTE, "Send from the page cache"),
            row("W43", GIGABYTE, "Send from the device"),
        ],
    },
];

pub(super) const TABLE: &[Row] = &[
    heading("Three nodes on two cores"),
    row("W90", CORE, "5,000 records/s"),
    row("W90", ALL_MEMORY, ""),
    row("W90", P99, ""),
    row("W90", P999, ""),
    row("W90", MAXIMUM, ""),
    row("W90/tls", CORE, "the same with TLS"),
    row("W90/tls", ALL_MEMORY, ""),
    row("W90/tls", P99, ""),
    row("W90/low", CORE, "1,000 records/s"),
    row("W90/low", P99, ""),
    row("W90/highest", RATE, "records with a p99 below 100 ms"),
    row("W90/tls/highest", RATE, "the same with TLS"),
    heading("A sync before each acknowledgement"),
    row("W90/synced", CORE, "W90 with `flush.messages=1`"),
    row("W90/synced", P50, ""),
    row("W90/synced", P99, ""),
    row("W90/synced", P999, ""),
    row("W90/synced", MAXIMUM, ""),
    row("W90/synced", ("a bare fdatasync", "ms"), "the idle disk"),
    row("W90/synced/slow", CORE, "each sync takes 2 ms more"),
    row("W90/synced/slow", P50, ""),
    row("W90/synced/slow", P99, ""),
    row("W91", P99, "one node, 2,000 records/s to 100 partitions"),
    row("W91", ("threads started", "per second"), ""),
    row("W91/slow", P99, "each sync takes 2 ms more"),
    row("W92", P99, "one node, 200 records/s"),
    row("W92", METADATA, ""),
    row("W92/half", P99, "beside a writer at half the device's rate"),
    row("W92/half", METADATA, ""),
    row("W92/half", BARE_SYNC, ""),
    row("W92/half", THROUGHPUT, "that writer"),
    row("W92/full", P99, "beside a writer at full speed"),
    row("W92/full", METADATA, ""),
    row("W92/full", BARE_SYNC, ""),
    row("W92/full", THROUGHPUT, "that writer"),
    heading("Three nodes on one core"),
    row("W41/low", CORE, "one partition, 100 records/s"),
    row("W41/java/low", CORE, "the same with Java clients"),
    row("W45/lz4", CORE, "lz4, 20,000 records/s"),
    row("W45/lz4/low", CORE, "lz4, 2,000 records/s"),
    row("W45/zstd", CORE, "zstd, 20,000 records/s"),
    row("W45/zstd/low", CORE, "zstd, 2,000 records/s"),
    row("W42", CORE, "idle, 104 partitions"),
    row("W20", ("CPU of all brokers", "s/GB"), "large batches"),
    row("W42/10000", CORE, "idle, 10,000 partitions"),
    row("W40", CORE, "100 partitions, 2,000 records/s"),
    row("W40", P99, ""),
    row("W40/java", CORE, "the same with Java clients"),
    row("W41", CORE, "one partition, 500 records/s"),
    row("W41", P50, ""),
    row("W41", ("system calls", "per record"), ""),
    heading("One node"),
    row("W1", GIGABYTE, "large batches, records of 1 KB"),
    row("W1/16", GIGABYTE, "16 partitions"),
    row("W44", GIGABYTE, "records of 100 bytes"),
    row("W3", REQUEST, "batches of 16 KB"),
    row("W4", REQUEST, "one record a request"),
    row("W6", GIGABYTE, "a consumer, from the page cache"),
    row("W43", GIGABYTE, "from the device"),
    row("W43/unverified", GIGABYTE, "the same with `unverified.device.reads.enable`"),
    row("W48", GIGABYTE, "from the device, 1,000 partitions"),
    row("W-TLS", GIGABYTE, "a producer over TLS"),
    row("W-TLS/fetch", GIGABYTE, "a consumer over TLS"),
    row("W8", ("ack p50", "µs"), "1,000 records/s"),
    row("W8", ("ack p99", "µs"), ""),
    row("W24", ("ack p50", "µs"), "the same with `flush.messages=1`"),
    row("W24", ("ack p99", "µs"), ""),
    row("W24", ("broker CPU", "µs/message"), ""),
    row("W47", ("p99 alone", "µs"), "to a consumer, and a reader from the device"),
    row("W47", ("p99 beside the reader", "µs"), ""),
    row("W47", ("p99 beside the reader", "times that alone"), ""),
    row("W14", TRANSACTION, "transactions"),
    row("W14", ("commit p50", "ms"), ""),
    row("W14/10", TRANSACTION, "ten transactions a second"),
    row("W14/10", ("commit p50", "ms"), ""),
    row("W14/10", ("commit p99", "ms"), ""),
    row("W17", MEMORY, "no load"),
    row("W18", START, "start"),
    heading("In a test suite"),
    row("W19", FIRST_RECORD, "one node"),
    row("W19", NODE_MEMORY, ""),
    row("W19/3", FIRST_RECORD, "three nodes"),
    row("W19/3", NODE_MEMORY, ""),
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
    row("W36", ("broker CPU", "µs/record"), "a share group"),
    row("W36", ("records", "per second"), ""),
    heading("Ten times the size"),
    row("W30/20", ("broker CPU, first read", "s/GB"), "a consumer after a restart, 20 partitions"),
    row("W30/20", ("broker CPU, later reads", "s/GB"), ""),
    row("W30/200", ("broker CPU, first read", "s/GB"), "200 partitions"),
    row("W30/200", ("broker CPU, later reads", "s/GB"), ""),
    row("W30/1000", ("broker CPU, first read", "s/GB"), "1,000 partitions"),
    row("W30/1000", ("broker CPU, later reads", "s/GB"), ""),
    row("W31/10000", ("CPU of all brokers", "ms/transaction"), "transactions beside 10,000 old producers"),
    row("W31/100000", ("CPU of all brokers", "ms/transaction"), "100,000 old producers"),
    row("W32/10", ("broker CPU", "ms/partition"), "first check of retention, 10 segments"),
    row("W32/10", ("read", "KB/partition"), ""),
    row("W32/100", ("broker CPU", "ms/partition"), "100 segments"),
    row("W32/100", ("read", "KB/partition"), ""),
    row("W33/1000", ("broker CPU", "ms/topic"), "creating a topic beside 1,000 topics"),
    row("W33/10000", ("broker CPU", "ms/topic"), "10,000 topics"),
    row("W34/1", ("memory with the groups", "MB resident"), "20,000 groups, first wave"),
    row("W34/1", ("memory after they expired", "MB resident"), ""),
    row("W34/10", ("memory with the groups", "MB resident"), "tenth wave"),
    row("W34/10", ("memory after they expired", "MB resident"), ""),
    row("W50/100", RECORD, "a fixed rate, 100 partitions"),
    row("W50/1000", GROWTH, "1,000 partitions"),
    row("W50/java/1000", GROWTH, "1,000 partitions with Java clients"),
    row("W51/1000", GROWTH, "1,000 connections"),
    row("W52/100", GROWTH, "100 groups"),
    heading("Replication at 50 ms"),
    row("W53/1", THROUGHPUT, "one partition"),
    row("W53/16", THROUGHPUT, "16 partitions"),
    row("W53/1/tuned", THROUGHPUT, "one partition, socket buffers of -1, fetches of 10 MiB"),
    row("W53/16/tuned", THROUGHPUT, "the same with 16 partitions"),
    row("W53/16/fetchers", THROUGHPUT, "16 partitions, `num.replica.fetchers=4`"),
    heading("Many brokers"),
    row("W54/6", ("CPU of one broker", "% of a core"), "6 idle brokers"),
    row("W54/6", ("wake-ups of one broker", "per second"), ""),
    row("W54/6", ("CPU of the controllers", "% of a core"), ""),
    row("W54/6", ("wake-ups of the controllers", "per second"), ""),
    row("W54/60", ("CPU of one broker", "% of a core"), "60 idle brokers"),
    row("W54/60", ("CPU of one broker", "times the usual size's"), ""),
    row("W54/60", ("wake-ups of one broker", "per second"), ""),
    row("W54/60", ("CPU of the controllers", "% of a core"), ""),
    row("W54/60", ("wake-ups of the controllers", "per second"), ""),
    row("W55", ("CPU of the controllers", "% of a core"), "500 idle stand-ins, 200,000 partitions"),
    row("W55", ("peak memory of a controller", "MB resident"), ""),
    row("W55", ("all join a new cluster", "s"), ""),
    row("W55", ("all partitions are created", "s"), ""),
    row("W55", ("all have a new topic", "s"), ""),
    row("W55", ("all know of a death", "s"), ""),
    row("W55", ("all return at once", "s"), ""),
    row("W55", ("new terms of the quorum", "count"), ""),
    row("W55", ("living brokers that were fenced", "count"), ""),
    heading("Tiered storage"),
    row("W60", GIGABYTE, "uploads over HTTPS"),
    row("W60", ("added memory", "MB anonymous"), ""),
    row("W60/http", GIGABYTE, "over plain HTTP"),
    row("W61", ("p99, alone", "µs"), "a light load"),
    row("W61", ("p99, beside uploads", "µs"), ""),
    row("W61", ("uploads", "MB/s"), ""),
    row("W62", ("first record", "ms"), "a consumer of the tier"),
    row("W62", THROUGHPUT, ""),
    row("W63/10", ("from the start to the first offset", "ms"), "10 tiered segments"),
    row("W63/10", ("idle", "MB anonymous"), ""),
    row("W63/100", ("from the start to the first offset", "ms"), "100 tiered segments"),
    row("W63/100", ("idle", "MB anonymous"), ""),
    heading("Mirroring"),
    row("W70/1", THROUGHPUT, "a round trip of 50 ms, one partition"),
    row("W70/16", THROUGHPUT, "16 partitions"),
    row("W71", ("CPU of the copier", "s/GB"), "the whole broker of a mirror, and MirrorMaker 2 alone"),
    row("W71", ("peak memory of the copier", "MB resident"), ""),
    row("W72", ("until all are copied", "s"), "10,000 partitions"),
    row("W72", ("idle", "% of a core"), ""),
    row("W72", ("idle", "MB resident"), ""),
    row("W73", ("from the quiet period's end until writable", "s"), "the cut-over of 1,000 partitions"),
    heading("Scrubbing"),
    row("W80", GIGABYTE, "a scrub"),
    row("W80", ("p99, alone", "µs"), "a light load"),
    row("W80", ("p99, beside a scrub", "µs"), ""),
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

/// Whether a metric only explains the others, so that neither broker wins it.
pub(super) fn is_neutral(metric: &str) -> bool {
    let of_the_machine = ["a bare fdatasync", "the device alone", "not in the page cache"];
    ["client CPU", "CPU in overload", "outside the kernel", "syncs"].contains(&metric)
        || of_the_machine.contains(&metric)
}

pub(super) fn is_more_better(metric: &str) -> bool {
    ["throughput", "requests", "records", "transactions", "highest rate", "read from the device"].contains(&metric)
}
