//! The names under which people see workloads and metrics.
//!
//! The source and the JSON files identify a workload by a code such as `W43`, so that saved results stay comparable.
//! The options, the output and the manual use its name, such as `cold-read`. A variant has the same suffix in both forms.

/// The name and the code of each workload.
pub(super) const WORKLOADS: &[(&str, &str)] = &[
    ("produce", "W1"),
    ("small-batches", "W3"),
    ("small-requests", "W4"),
    ("cached-read", "W6"),
    ("ack-latency", "W8"),
    ("transactions", "W14"),
    ("idle", "W17"),
    ("startup", "W18"),
    ("first-record", "W19"),
    ("replicated-produce", "W20"),
    ("rebalance", "W22"),
    ("synced-latency", "W24"),
    ("restart-read", "W30"),
    ("old-producers", "W31"),
    ("retention", "W32"),
    ("create-topic", "W33"),
    ("group-expiry", "W34"),
    ("monitoring", "W35"),
    ("share-group", "W36"),
    ("replicated", "W40"),
    ("replicated-single", "W41"),
    ("replicated-idle", "W42"),
    ("cold-read", "W43"),
    ("small-records", "W44"),
    ("compressed", "W45"),
    ("replicated-max-rate", "W46"),
    ("cold-read-latency", "W47"),
    ("catch-up", "W48"),
    ("more-partitions", "W50"),
    ("more-connections", "W51"),
    ("more-groups", "W52"),
    ("long-link", "W53"),
    ("many-brokers", "W54"),
    ("controllers", "W55"),
    ("tiered-upload", "W60"),
    ("tiered-latency", "W61"),
    ("tiered-read", "W62"),
    ("tiered-startup", "W63"),
    ("mirror-long-link", "W70"),
    ("mirror-copy", "W71"),
    ("mirror-partitions", "W72"),
    ("mirror-cutover", "W73"),
    ("scrub", "W80"),
    ("schema-validation", "W81"),
    ("cluster", "W90"),
    ("synced-partitions", "W91"),
    ("busy-disk", "W92"),
    ("slow-log-dir", "W93"),
    ("perf-tools", "W94"),
    ("journal", "W95"),
    ("sizing", "W96"),
    ("tls", "W-TLS"),
];

/// Metrics and units as the JSON files spell them, and as tables show them.
const LABELS: &[(&str, &str)] = &[
    ("a bare fdatasync", "fdatasync on the idle disk"),
    ("ack p99, Kafka's by default (W8)", "ack p99 (Kafka without a sync)"),
    ("all have a new topic", "propagating a new topic"),
    ("all join a new cluster", "joining a new cluster"),
    ("all know of a death", "propagating a broker failure"),
    ("all partitions are created", "creating all partitions"),
    ("all return at once", "restarting all brokers"),
    ("CPU of all brokers", "total broker CPU"),
    ("CPU of one broker", "CPU per broker"),
    ("CPU of the controllers", "total controller CPU"),
    ("CPU of the copier", "CPU"),
    ("exec to first Metadata answer", "time to first Metadata response"),
    ("from the quiet period's end until writable", "time until writable"),
    ("from the start to the first offset", "time to first offset"),
    ("idle, after a scrape and a page", "idle memory"),
    ("living brokers that were fenced", "wrongly fenced brokers"),
    ("memory after they expired", "memory after expiry"),
    ("memory of all brokers", "total broker memory"),
    ("memory of each node", "memory per node"),
    ("new terms of the quorum", "new quorum terms"),
    ("p99 beside the reader", "p99 during cold reads"),
    ("p99, alone", "p99 alone"),
    ("p99, beside a scrub", "p99 during a scrub"),
    ("p99, beside uploads", "p99 during uploads"),
    ("peak memory of a controller", "peak controller memory"),
    ("peak memory of the copier", "peak memory"),
    ("producer to consumer maximum", "end-to-end maximum"),
    ("producer to consumer p50", "end-to-end p50"),
    ("producer to consumer p99", "end-to-end p99"),
    ("producer to consumer p99.9", "end-to-end p99.9"),
    ("stable after a join", "rebalance after join"),
    ("stable after a leave", "rebalance after leave"),
    ("start to a group's first record", "time to first record"),
    ("the longest bare fdatasync", "slowest plain fdatasync"),
    ("the longest metadata change", "slowest metadata change"),
    ("times that alone", "relative to p99 alone"),
    ("times the usual size's", "relative to the smallest size"),
    ("until all are copied", "time to copy"),
    ("wake-ups of one broker", "wake-ups per broker"),
    ("wake-ups of the controllers", "total controller wake-ups"),
];

/// Replaces each workload code in `text` with the workload's name.
pub(super) fn with_names(text: &str) -> String {
    let is_separator = |c: char| !c.is_alphanumeric() && c != '-';
    let replace = |piece: &str| {
        let word = piece.trim_end_matches(is_separator);
        let workload = WORKLOADS.iter().find(|(_, code)| *code == word);
        workload.map_or_else(|| piece.to_owned(), |(name, code)| piece.replace(code, name))
    };
    text.split_inclusive(is_separator).map(replace).collect()
}

/// A metric and its unit, as a table shows them.
pub(super) fn metric_label(metric: &str, unit: &str) -> String {
    let [metric, unit] = [metric, unit].map(|text| LABELS.iter().find(|it| it.0 == text).map_or(text, |it| it.1));
    format!("{metric}, {unit}")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::bench::shell::workspace;

    #[test]
    fn only_whole_codes_are_replaced() {
        assert_eq!(with_names("W43/unverified, W4: failed"), "cold-read/unverified, small-requests: failed");
        assert_eq!(with_names("--only W1,W-TLS/fetch"), "--only produce,tls/fetch");
        assert_eq!(with_names("W2 W100 xW1 5 µs"), "W2 W100 xW1 5 µs");
    }

    #[test]
    fn the_manual_lists_each_code_once_beside_its_name() {
        let mut page = fs::read_to_string(workspace().join("docs/benchmark.md")).unwrap();
        for (name, code) in WORKLOADS {
            let entry = format!("`{name}` ({code})");
            assert!(page.contains(&entry), "{entry} is missing");
            page = page.replacen(&entry, "", 1);
        }
        assert!(with_names(&page) == page, "the page uses a code in place of a name");
    }
}
