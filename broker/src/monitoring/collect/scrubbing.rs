//! Collects the metrics of scrubs and repairs.

use std::collections::BTreeSet;

use milena_metrics::table;
use milena_metrics::verification::Verdict;
use milena_server::node::Node;

use super::Out;
use crate::monitoring::ports::{Detail, Partitions};

pub(super) fn write(out: &mut Out<'_, '_>, node: &Node, detail: Detail) {
    let (scrubbing, (bytes, repairs)) = (node.scrubber.describe(), node.scrubber.counts());
    for directory in node.replicas.directories().iter() {
        let path = directory.path.display().to_string();
        let recent = scrubbing.repairs.iter().filter(|repair| repair.counts_against(&path, node.now()));
        out.put(&table::RECENT_REPAIRS, &[&path], recent.count());
    }
    out.put(&table::REPAIRS, &[], repairs);
    out.put(&table::SCRUB_BYTES, &[], bytes);

    let led =
        scrubbing.partitions.iter().filter(|it| it.verdict > Verdict::NotSeen).map(|it| (&it.topic, it.partition));
    let unsound: BTreeSet<_> = scrubbing.corrupt.iter().map(|it| (&it.topic, it.partition)).chain(led).collect();
    out.put(&table::UNSOUND_PARTITIONS, &[], unsound.len());
    for partition in scrubbing.partitions.iter().filter(|_| detail.partitions > Partitions::None) {
        if let Some(verified_ms) = partition.verified_ms {
            out.put(&table::VERIFIED, &[&partition.topic, &partition.partition.to_string()], verified_ms / 1_000);
        }
    }
}
