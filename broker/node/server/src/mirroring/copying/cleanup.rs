//! Reads the source's `cleanup.policy` and `delete.retention.ms` for the partitions that this broker leads.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_mirror::copy::Now;
use tokio::task::JoinSet;

use super::led::LedPartition;
use super::now;
use crate::mirroring::Link;
use crate::mirroring::configs::{description_of, in_force};

const POLICY: &str = "cleanup.policy";
const RETENTION: &str = "delete.retention.ms";
/// Maximum topics in one request.
const BATCH: usize = 1_000;

/// Starts a task if the configs of a partition are due to be read.
pub(super) fn start(link: &Arc<Link>, all: &[&Arc<LedPartition>], task: &mut JoinSet<()>, at: Now) {
    let mut topics: BTreeMap<Arc<str>, Vec<Arc<LedPartition>>> = BTreeMap::new();
    for led in all.iter().filter(|led| led.copy.lock().needs_cleanup(link.settings.refresh_interval_ms as i64, at)) {
        topics.entry(Arc::clone(&led.partition.topic_partition.topic)).or_default().push(Arc::clone(led));
    }
    if !topics.is_empty() {
        task.spawn(Box::pin(read(Arc::clone(link), topics.into_iter().collect())));
    }
}

async fn read(link: Arc<Link>, topics: Vec<(Arc<str>, Vec<Arc<LedPartition>>)>) {
    for some in topics.chunks(BATCH) {
        let request = description_of(some.iter().map(|(name, _)| &**name), Some(&[POLICY, RETENTION]));
        let response = link.source.call(None, move |_| request).await.map_err(|error| error.to_string());
        let mut results = BTreeMap::new();
        results
            .extend(response.iter().flat_map(|it| &it.results).map(|result| (result.resource_name.as_str(), result)));

        for (name, partitions) in some {
            let configs =
                response.as_ref().map_err(String::clone).and_then(|_| in_force(results.get(&**name).copied()));
            let reading = configs.map(|configs| {
                let is_compacted = configs.get(POLICY).map(|policy| policy.value.contains("compact"));
                (is_compacted, configs.get(RETENTION).and_then(|retention| retention.value.trim().parse().ok()))
            });
            for led in partitions {
                led.copy.lock().on_cleanup(reading.clone(), now(&link.node));
            }
        }
    }
}
