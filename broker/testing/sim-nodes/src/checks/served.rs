//! Once all accidents are mended, every partition with a log has a leader, and consumers get every acknowledged batch that a
//! copy has kept, unless it rightly lies aside. No transaction stays open, unless a fault has taken its marker.

use milena_protocol::record_batch::batches;
use tokio::time::sleep;

use crate::checks::stored::rightly_lies_aside;
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::consume::{Isolation, Source, fetch};
use crate::history::Batch;
use crate::produce::{self, PARTITIONS};
use crate::{files, process};

/// Checks once all clients have ended and the cluster is whole.
pub(crate) async fn check(cluster: &Cluster) {
    let give_up = process::now() + cluster.world.patience();
    while let Some(name) = leaderless(cluster) {
        assert!(process::now() < give_up, "{name} has a log and no leader");
        sleep(LOOK_AGAIN).await;
    }

    let (mut client, mut missing) = (produce::client(cluster.world.brokers), cluster.history.lock().batches.clone());
    missing.retain(|batch| !rightly_lies_aside(cluster, batch));
    for partition in 0..PARTITIONS {
        let source = Source { partition, replica: None, isolation: Isolation::ReadUncommitted };
        let (mut offset, mut waited_since) = (0, process::now());
        loop {
            let row = fetch(&mut client, source, offset).await;
            for header in batches(row.records.as_deref().unwrap_or_default()).map_while(Result::ok) {
                let header = header.header();
                missing.retain(|it| *it != Batch { partition, offset: header.base_offset, crc: header.crc });
                (offset, waited_since) = (header.next_offset(), process::now());
            }
            let first = missing.iter().filter(|it| it.partition == partition).min();
            let may_end_it = |marker: &Batch| marker.partition == partition && marker.offset > row.last_stable_offset;
            let lacks_marker = row.error_code == 0 && cluster.history.lock().lost_markers.iter().any(may_end_it);
            if first.is_none() && (row.last_stable_offset == row.high_watermark || lacks_marker) {
                break;
            }
            let is_late = process::now() > waited_since + cluster.world.patience();
            assert!(first.is_none_or(|it| it.offset >= offset && !is_late), "{first:?} is acknowledged and not served");
            assert!(!is_late, "a transaction stays open at {partition}@{}", row.last_stable_offset);
        }
    }
}

fn leaderless(cluster: &Cluster) -> Option<String> {
    let image = cluster.image()?;
    let mut partitions = image.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)));
    let (topic, (index, _)) = partitions.find(|(topic, (index, partition))| {
        let has_log = |id: &i32| !files::partition_dirs(&cluster.machine(*id).disk(), &topic.name, **index).is_empty();
        !partition.has_leader() && partition.replicas.iter().any(has_log)
    })?;
    Some(format!("{}-{index}", topic.name))
}
