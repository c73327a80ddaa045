//! Scrubs and the checks of old logs raise no false alarm, and in the end they find every partition equal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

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
        if let Some(alarm) = trace::take_alarms().into_iter().find(|it| !follows_partial_election(&cluster, it)) {
            panic!("a false alarm: {alarm}");
        }
        sleep(PAUSE).await;
    }
}

/// Whether the line reports the rebuild of a diverged log, and an election may have passed that log over.
fn follows_partial_election(cluster: &Cluster, line: &str) -> bool {
    let rebuilt = line.split_once("has rebuilt ").filter(|_| line.contains("the leader may be missing records"));
    let Some((topic, index)) = rebuilt.and_then(|(_, rest)| rest.split(' ').next()?.rsplit_once('-')) else {
        return false;
    };
    let election =
        cluster.image().and_then(|it| Some(it.topics.partition(topic, index.parse().ok()?)?.partial_election_epoch));
    election.is_none_or(|epoch| epoch >= 0)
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
