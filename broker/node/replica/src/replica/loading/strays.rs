//! Whether the log of a replica that the metadata takes from this broker may be deleted. Pure.
//!
//! Metadata can be older than a disk: after the controllers were restored from a backup, or after a survivor began a new quorum.
//! The log may then be the last copy of its records, and it is renamed to `-stray` instead.

use milena_metadata::MetadataImage;

/// Whether the image contains the broker's current registration. If so, it includes all metadata that the broker
/// received earlier.
pub(in crate::replica) fn knows_broker(image: &MetadataImage, id: i32, broker_epoch: i64) -> bool {
    image.brokers.get(id).is_some_and(|broker| broker.epoch == broker_epoch)
}

/// Whether `after` follows from `before` in one metadata log, as far as this broker can tell.
pub(in crate::replica) fn is_same_history(
    before: &MetadataImage,
    after: &MetadataImage,
    id: i32,
    broker_epoch: i64,
) -> bool {
    after.offset >= before.offset
        && after.cluster == before.cluster
        && knows_broker(before, id, broker_epoch)
        && knows_broker(after, id, broker_epoch)
}

#[cfg(test)]
mod tests {
    use milena_metadata::Record;
    use milena_metadata::record::{ClusterRecord, RegisterBrokerRecord};
    use uuid::Uuid;

    use super::*;

    fn image(offset: i64, founder: u128, broker_epoch: i64) -> MetadataImage {
        let cluster = ClusterRecord { cluster_id: "cluster".into(), founder: Uuid::from_u128(founder) };
        let broker = RegisterBrokerRecord {
            broker_id: 1,
            is_migrating_zk_broker: false,
            incarnation_id: Uuid::from_u128(1),
            broker_epoch,
            end_points: Vec::new(),
            features: Vec::new(),
            rack: None,
            fenced: false,
            in_controlled_shutdown: false,
            log_dirs: Vec::new(),
            cordoned_log_dirs: None,
        };
        MetadataImage::from_records(&[Record::Cluster(cluster), Record::RegisterBroker(broker)], offset, 1)
    }

    #[test]
    fn metadata_of_a_backup_or_of_a_new_quorum_is_another_history() {
        let follows = |before, after| is_same_history(&before, &after, 1, 10);
        assert!(follows(image(20, 7, 10), image(21, 7, 10)));
        assert!(!follows(image(20, 7, 10), image(15, 7, 10)), "it goes back");
        assert!(!follows(image(20, 7, 10), image(21, 8, 10)), "another quorum");
        assert!(!follows(image(20, 7, 10), image(21, 7, 5)), "the backup is older than this start");
        assert!(!follows(image(20, 7, 15), image(21, 7, 10)), "the broker has started with newer metadata");
    }
}
