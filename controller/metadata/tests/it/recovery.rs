//! The metadata of a quorum that a survivor begins.

use milena_metadata::recovery::{EPOCH_LEAP, Origin, recover};
use uuid::Uuid;

use crate::support::Cluster;
use crate::topics::{assigned, create};

#[test]
fn partitions_keep_their_surviving_replicas_and_all_epochs_leap() {
    let mut cluster = Cluster::with_brokers(4);
    create(&mut cluster, vec![assigned("t", &[(0, &[2, 3, 1]), (1, &[2, 3, 4])])]);
    create(&mut cluster, vec![assigned("u", &[(0, &[2, 3]), (1, &[1, 4])])]);
    cluster.stop_broker(4);
    let before = cluster.image.clone();

    let recovered = recover(&before, &[2, 3].into(), Uuid::from_u128(7), Origin::Current);
    let named = |topic: &str, index| vec![(topic.into(), index)];
    assert_eq!([recovered.in_sync, recovered.behind, recovered.lost], [named("t", 0), named("t", 1), named("u", 0)]);
    cluster.image = recovered.image;
    let state = |cluster: &Cluster, topic: &str, index: i32| {
        let partition = &cluster.topic(topic).partitions[&index];
        assert!(partition.leader_epoch >= EPOCH_LEAP && partition.partition_epoch >= EPOCH_LEAP);
        assert_eq!(partition.directories.len(), partition.replicas.len());
        (partition.replicas.clone(), partition.leader)
    };
    assert_eq!(state(&cluster, "t", 0), (vec![1], 1));
    assert_eq!(state(&cluster, "t", 1), (vec![4], -1), "its broker is down");
    assert_eq!(state(&cluster, "u", 0), (vec![2, 3], -1));
    assert_eq!(state(&cluster, "u", 1), (vec![1, 4], 1));
    assert_eq!(cluster.image.brokers.iter().map(|broker| broker.id).collect::<Vec<_>>(), [1, 4]);
    assert!(cluster.image.producer_ids.next_producer_id > before.producer_ids.next_producer_id + 1_000_000);

    let epoch = cluster.image.brokers.get(4).unwrap().epoch;
    cluster.start_broker(4, 44, epoch);
    assert_eq!(state(&cluster, "t", 1), (vec![4], 4));
    assert!(cluster.image.brokers.get(4).unwrap().epoch > before.offset + 1_000_000);
}
