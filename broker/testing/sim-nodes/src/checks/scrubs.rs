//! Scrubs and the checks of old logs raise no false alarm, and in the end they find every partition equal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_replica::events::{Divergence, Event};
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::trace;
use crate::world::Kind;

const PAUSE: Duration = Duration::from_secs(1);
/// With one of these, a log or a tier may be damaged or different.
const HARMFUL: [Kind; 3] = [Kind::Damage, Kind::RemovedFiles, Kind::StoreAccidents];

/// Runs for ever.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    while !HARMFUL.into_iter().any(|kind| cluster.world.has(kind)) {
        if let Some((node, alarm)) = trace::take_alarms().into_iter().find(|(_, it)| !follows_partial_election(it)) {
            panic!("a false alarm on node {node}: {alarm:?}");
        }
        sleep(PAUSE).await;
    }
}

/// Whether the event is the rebuild of a diverged log that ends before the epoch of a partial election. An unknown epoch is no excuse.
fn follows_partial_election(event: &Event) -> bool {
    match event {
        Event::Rebuilt(_, Some(Divergence { last_epoch: Some(last), partial_election_epoch: Some(election) })) => {
            last < election
        }
        _ => false,
    }
}

/// Waits until each partition with several replicas has been verified once more. A leader verifies one partition at a time,
/// so each of them counts as progress.
pub(crate) async fn until_verified(cluster: &Cluster, on_progress: impl Fn()) {
    let verified = || -> BTreeMap<(String, i32), Option<i64>> {
        let partitions = cluster.nodes().flat_map(|node| node.scrubber.describe().partitions);
        partitions.map(|it| ((it.topic, it.partition), it.verified_ms)).collect()
    };
    let before = verified();
    let unverified = || {
        let (now, image) = (verified(), cluster.image().expect("the cluster is whole"));
        let partitions = image.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)));
        let names = partitions
            .filter(|(_, (_, it))| it.replicas.len() > 1)
            .map(|(topic, (index, _))| (topic.name.to_string(), *index));
        names
            .filter(|name| now.get(name).is_none_or(|time| time.is_none() || before.get(name) == Some(time)))
            .collect::<Vec<_>>()
    };
    let mut fewest = usize::MAX;
    while let waiting @ [(topic, index), ..] = &unverified()[..] {
        if waiting.len() < fewest {
            fewest = waiting.len();
            tracing::info!("{fewest} partitions are not verified yet, such as {topic}-{index}");
            on_progress();
        }
        sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use milena_protocol::TopicPartition;

    use super::*;

    #[test]
    fn only_a_partial_election_after_the_last_record_excuses_a_rebuild() {
        let name = || TopicPartition { topic: "t".into(), partition: 0 };
        let is_excused = |last_epoch, partial_election_epoch| {
            follows_partial_election(&Event::Rebuilt(name(), Some(Divergence { last_epoch, partial_election_epoch })))
        };

        assert!(is_excused(Some(2), Some(3)));
        for (last, election) in
            [(Some(3), Some(3)), (Some(4), Some(3)), (Some(0), Some(-1)), (Some(2), None), (None, Some(3))]
        {
            assert!(!is_excused(last, election), "{last:?} and {election:?}");
        }
        assert!(!follows_partial_election(&Event::Rebuilt(name(), None)));
        assert!(!follows_partial_election(&Event::RangeRepaired(name())));
    }
}
