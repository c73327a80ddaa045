//! Collects the metrics of share groups on the partitions that this broker leads. Their lag is in [`super::groups`].

use milena_metrics::table;
use milena_server::node::Node;

use super::Out;
use super::groups::{SERIES_MAX, weight};
use crate::monitoring::ports::{Detail, Partitions};

/// Returns the number of series that it has left out.
pub(super) fn write(out: &mut Out<'_, '_>, node: &Node, detail: Detail) -> usize {
    let (counts, summary) = (&node.shares.counts, node.shares.summary());
    out.put(&table::SHARE_SESSIONS, &[], summary.sessions);
    out.put(&table::SHARE_SESSION_PARTITIONS, &[], summary.session_partitions);
    out.put(&table::SHARE_LOCK_TIMEOUTS, &[], counts.lock_timeouts.rates());
    out.put(&table::SHARE_DEAD_LETTERS, &[], counts.dead_letters.rates());
    out.put(&table::SHARE_DEAD_LETTER_REQUESTS, &[], counts.dead_letter_requests.rates());
    out.put(&table::SHARE_DEAD_LETTER_FAILURES, &[], counts.failed_dead_letter_requests.rates());
    let blocked: usize = node.shares.blocked_letters().iter().map(|blocked| blocked.count as usize).sum();
    out.put(&table::SHARE_BLOCKED_LETTERS, &[], blocked);
    let meters = [&counts.accepted, &counts.released, &counts.rejected, &counts.renewed];
    for (name, meter) in ["Accept", "Release", "Reject", "Renew"].into_iter().zip(meters) {
        out.put(&table::SHARE_ACKNOWLEDGEMENTS, &[name], meter.rates());
    }
    if detail.partitions == Partitions::None {
        return 0;
    }

    let mut series = 0;
    let fitting = summary.windows.iter().take_while(|window| {
        series += 2 * weight(&window.group);
        series <= SERIES_MAX
    });
    let shown: Vec<_> = fitting.map(|window| (window, window.partition.to_string())).collect();
    for (window, index) in &shown {
        out.put(&table::SHARE_IN_FLIGHT, &[&window.group, &window.topic, index], window.in_flight);
    }
    for (window, index) in &shown {
        out.put(&table::SHARE_IN_FLIGHT_RANGES, &[&window.group, &window.topic, index], window.ranges);
    }
    2 * (summary.windows.len() - shown.len())
}
