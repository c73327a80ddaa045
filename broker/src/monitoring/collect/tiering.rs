//! Collects the metrics of tiered storage.

use milena_metrics::activity::{StoreState, TieredPartition};
use milena_metrics::table::{self, Metric};
use milena_server::node::Node;

use super::Out;

type OfPartition = (&'static Metric, fn(&TieredPartition) -> u64);

static OF_PARTITIONS: [OfPartition; 4] = [
    (&table::REMOTE_COPY_LAG_BYTES, |partition| partition.lag_bytes),
    (&table::REMOTE_COPY_LAG_SEGMENTS, |partition| partition.lag_segments),
    (&table::REMOTE_LOG_BYTES, |partition| partition.remote_bytes),
    (&table::REMOTE_LOG_SEGMENTS, |partition| partition.remote_segments),
];

pub(super) fn write(out: &mut Out<'_, '_>, node: &Node) {
    let Some((remote, tiering)) = node.replicas.host().remote.get().zip(milena_replica::tiering::describe(node)) else {
        return;
    };
    for (metric, meter) in [
        (&table::REMOTE_COPY_BYTES, &remote.copies.bytes),
        (&table::REMOTE_COPY_REQUESTS, &remote.copies.requests),
        (&table::REMOTE_COPY_ERRORS, &remote.copies.errors),
        (&table::REMOTE_FETCH_BYTES, &remote.fetches.bytes),
        (&table::REMOTE_FETCH_REQUESTS, &remote.fetches.requests),
        (&table::REMOTE_FETCH_ERRORS, &remote.fetches.errors),
        (&table::REMOTE_DELETE_REQUESTS, &remote.deletions.requests),
        (&table::REMOTE_DELETE_ERRORS, &remote.deletions.errors),
    ] {
        out.put(metric, &[], meter.rates());
    }

    for (metric, value) in &OF_PARTITIONS {
        let sum = |partitions: &[TieredPartition]| partitions.iter().map(value).sum::<u64>() as i64;
        out.put(metric, &[], sum(&tiering.partitions));
        for topic in tiering.partitions.chunk_by(|one, next| one.topic == next.topic) {
            out.put(metric, &[&topic[0].topic], sum(topic));
        }
    }
    out.put(&table::REMOTE_STORE_UP, &[], i64::from(matches!(tiering.state, StoreState::Ok | StoreState::Unknown)));
}
