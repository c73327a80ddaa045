//! Selects the replica from which a consumer should read. A follower in its rack is nearer than a leader in another
//! rack (KIP-392).
//!
//! A follower that is out of sync is never selected, because its consumers could lag without limit. Source:
//! `ReplicaManager.findPreferredReadReplica`, `RackAwareReplicaSelector`.

use milena_protocol::Offset;

use super::Leader;
use crate::context::Context;

/// The properties of a consumer that decide its preferred read replica.
#[derive(Clone, Copy, Debug)]
pub struct ClientMetadata<'a> {
    /// `client.rack`
    pub rack: &'a str,
    /// The listener on which it reaches the brokers.
    pub listener: &'a str,
}

impl Leader {
    /// The in-sync follower to read from; `None` for the leader, which is broker `local`.
    pub(crate) fn preferred_read_replica(
        &self,
        local: i32,
        client: &ClientMetadata<'_>,
        fetch_offset: Offset,
        context: &Context<'_>,
    ) -> Option<i32> {
        let is_near = |id: i32| {
            context.brokers.get(id).is_some_and(|broker| {
                broker.rack.as_deref() == Some(client.rack)
                    && !broker.fenced
                    && broker.end_point(client.listener).is_some()
            })
        };
        if is_near(local) {
            return None;
        }

        let readable = self.followers.iter().filter(|(id, follower)| {
            self.in_sync.committed().contains(id)
                && (follower.log_start_offset..=follower.log_end_offset).contains(&fetch_offset)
                && is_near(**id)
        });
        let most_caught_up = readable.max_by_key(|(_, follower)| (follower.log_end_offset, follower.last_caught_up_ms));
        most_caught_up.map(|(id, _)| *id)
    }
}

#[cfg(test)]
mod tests {
    use milena_metadata::record::{BrokerEndpoint, PartitionRecord, Record, RegisterBrokerRecord};
    use milena_metadata::{MetadataImage, PartitionRegistration};
    use milena_storage::LogPosition;
    use uuid::Uuid;

    use super::*;
    use crate::follower::FollowerFetch;
    use crate::{PartitionCore, Settings};

    /// Brokers 1 to 5 in the racks a, b, b, b and c; broker 4 is fenced.
    fn brokers() -> MetadataImage {
        let registration = |(id, rack): (i32, &str)| {
            Record::RegisterBroker(RegisterBrokerRecord {
                broker_id: id,
                is_migrating_zk_broker: false,
                incarnation_id: Uuid::from_u128(1),
                broker_epoch: 10,
                end_points: vec![BrokerEndpoint {
                    name: "PLAINTEXT".into(),
                    host: "localhost".into(),
                    port: 9092,
                    security_protocol: 0,
                }],
                features: vec![],
                rack: Some(rack.into()),
                fenced: id == 4,
                in_controlled_shutdown: false,
                log_dirs: vec![],
                cordoned_log_dirs: None,
            })
        };
        let records: Vec<_> = (1..).zip(["a", "b", "b", "b", "c"]).map(registration).collect();
        MetadataImage::from_records(&records, 0, 0)
    }

    /// Who is named for offset 5 by broker 1, which leads. Its followers have the records from `log_start_offset` up to these ends.
    fn preferred(rack: &str, isr: &[i32], log_start_offset: Offset, log_ends: &[(i32, Offset)]) -> Option<i32> {
        let image = brokers();
        let context = Context { now: 100, broker_epoch: 10, brokers: &image.brokers };
        let registration = PartitionRegistration::from(&PartitionRecord {
            partition_id: 0,
            topic_id: Uuid::from_u128(1),
            replicas: vec![1, 2, 3, 4, 5],
            isr: isr.to_vec(),
            removing_replicas: vec![],
            adding_replicas: vec![],
            leader: 1,
            leader_recovery_state: 0,
            leader_epoch: 1,
            partition_epoch: 1,
            directories: vec![],
            eligible_leader_replicas: None,
            last_known_elr: None,
            partial_election_epoch: -1,
            integrity: milena_metadata::integrity::PartitionIntegrity::default(),
        });
        let settings = Settings { min_in_sync_replicas: 1, flush_messages: i64::MAX, replica_lag_time_max_ms: 1_000 };
        let log = LogPosition { log_start_offset: 0, log_end_offset: 10, last_epoch: 1, flushed: 0, cleaned: 0 };
        let mut core = PartitionCore::new(1, settings, log, 0);
        _ = core.on_metadata(&registration, &context);
        for &(replica_id, fetch_offset) in log_ends {
            let fetch = FollowerFetch {
                replica_id,
                broker_epoch: 10,
                leader_epoch: 1,
                fetch_offset,
                last_fetched_epoch: -1,
                log_start_offset,
                cleaned: 0,
            };
            _ = core.on_follower_fetch(&fetch, None, &context).unwrap();
        }
        core.preferred_read_replica(&ClientMetadata { rack, listener: "PLAINTEXT" }, 5, &context)
    }

    #[test]
    fn names_the_most_caught_up_in_sync_follower_in_the_consumers_rack() {
        let all = [1, 2, 3, 4, 5];
        assert_eq!(preferred("b", &all, 0, &[(2, 8), (3, 9), (4, 10)]), Some(3), "broker 4 is fenced");
        assert_eq!(preferred("b", &[1, 2], 0, &[(2, 8), (3, 9)]), Some(2), "broker 3 is out of sync");
        assert_eq!(preferred("c", &all, 0, &[(5, 5)]), Some(5), "it waits there for the next record");
    }

    #[test]
    fn stays_with_the_leader_if_no_other_replica_is_nearer() {
        let all = [1, 2, 3, 4, 5];
        assert_eq!(preferred("a", &all, 0, &[(2, 10)]), None);
        assert_eq!(preferred("elsewhere", &all, 0, &[(2, 10)]), None);
        assert_eq!(preferred("b", &all, 0, &[]), None, "nothing is known of its followers yet");
        assert_eq!(preferred("b", &all, 0, &[(2, 4)]), None, "the record is not there yet");
        assert_eq!(preferred("b", &all, 6, &[(2, 10)]), None, "the record is deleted there");
    }
}
