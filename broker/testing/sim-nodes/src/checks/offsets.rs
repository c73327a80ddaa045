//! No replica goes offline, since no log is damaged. Its log start and its last stable offset fall only with its high watermark,
//! or to a transaction whose marker is not committed. Followers delete what their leader has deleted.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use milena_protocol::record_batch::BatchHeader;
use milena_replica::replica::partition::Partition;
use tokio::time::sleep;

use super::stored;
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::{plain, process, produce, transactions};

const PAUSE: Duration = Duration::from_millis(40);
/// After the last write, retention has deleted all records within this time.
const EXPIRY: Duration = Duration::from_secs(14);
const TOPICS: [(&str, i32); 2] = [(transactions::TOPIC, transactions::PARTITIONS), (plain::TOPIC, produce::PARTITIONS)];

#[derive(Clone, Copy, Debug)]
struct Offsets {
    log_start: i64,
    last_stable: i64,
    high_watermark: i64,
}

impl Offsets {
    /// Whether a transaction begins at the last stable offset, and has no marker below the high watermark.
    fn rests_on_undecided(self, log: &[BatchHeader]) -> bool {
        let mut batches = log.iter().filter(|it| (self.last_stable..self.high_watermark).contains(&it.base_offset));
        let Some(first) = batches.next().filter(|it| it.attributes.is_transactional()) else { return false };
        !batches.any(|it| it.attributes.is_control() && it.producer_id == first.producer_id)
    }
}

/// Looks at the replicas again and again.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    let mut seen: BTreeMap<(i32, &str, i32), (Weak<Partition>, Offsets)> = BTreeMap::new();
    let partitions = || TOPICS.into_iter().flat_map(|(topic, count)| (0..count).map(move |index| (topic, index)));
    loop {
        sleep(PAUSE).await;
        for (broker, (topic, index)) in (1..=cluster.world.brokers).flat_map(|id| partitions().map(move |it| (id, it)))
        {
            let Some(replica) = cluster.replica(broker, topic, index).filter(|it| !it.is_retired()) else { continue };
            assert!(!replica.is_offline(), "{topic}-{index} is offline on broker {broker}, and its log is whole");

            let now = Offsets {
                // As readers see it: lost oldest segments do not raise it.
                log_start: replica.reader().deleted_end(),
                last_stable: replica.last_stable_offset(),
                high_watermark: replica.high_watermark(),
            };
            let before = seen.insert((broker, topic, index), (replica.weak(), now));
            let Some((_, before)) = before.filter(|(same, _)| same.ptr_eq(&replica.weak())) else { continue };
            let is_undecided =
                || now.rests_on_undecided(&stored::headers(&cluster.machine(broker).disk(), topic, index));
            assert!(
                now.high_watermark < before.high_watermark
                    || (now.log_start >= before.log_start && (now.last_stable >= before.last_stable || is_undecided())),
                "offsets of {topic}-{index} fall on broker {broker}: from {before:?} to {now:?}"
            );
        }
    }
}

/// Checks once nothing is written any more.
pub(crate) async fn check_retention(cluster: &Cluster) {
    sleep(EXPIRY).await;
    let give_up = process::now() + cluster.world.patience() / 2;
    let image = cluster.image().expect("the cluster is whole");
    for (index, partition) in image.topics.by_name(plain::TOPIC).iter().flat_map(|topic| &topic.partitions) {
        let start = |broker| cluster.replica(broker, plain::TOPIC, *index).map(|it| it.reader().log_start_offset());
        let leaders = partition.has_leader().then(|| start(partition.leader)).flatten();
        while let Some(behind) = partition.isr.iter().find(|broker| start(**broker) < leaders) {
            assert!(process::now() < give_up, "broker {behind} keeps expired records of {}-{index}", plain::TOPIC);
            sleep(LOOK_AGAIN).await;
        }
    }
}
