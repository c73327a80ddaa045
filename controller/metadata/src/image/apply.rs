//! Applies records to an image.

use std::sync::Arc;

use milena_protocol::TopicIdPartition;

use crate::record::{BrokerRegistrationChangeRecord, NO_LEADER_CHANGE, PartitionChangeRecord, PartitionRecord, Record};

use super::{
    BrokerRegistration, ConfigResource, ConfigResourceType, MIN_INSYNC_REPLICAS, MetadataDelta, MetadataImage,
    PartitionRegistration, ProducerIdsImage, REMOTE_STORAGE_ENABLE, TopicImage,
};

impl MetadataImage {
    /// Returns the image after `records`, and the delta. The last record has this `offset` and `epoch`.
    pub fn apply(&self, records: &[Record], offset: i64, epoch: i32) -> (MetadataImage, MetadataDelta) {
        let mut image = self.clone();
        for record in records {
            let is_valid = image.replay(record);
            debug_assert!(is_valid.is_some(), "metadata record against nothing: {record:?}");
        }
        image.offset = offset;
        image.epoch = epoch;
        let delta = MetadataDelta::between(self, &image);
        for id in &delta.brokers {
            image.brokers.note_change(*id, offset);
        }
        (image, delta)
    }

    /// Applies one record, such as one of Kafka's log, and leaves the offset unchanged. Returns false if the record
    /// contradicts the image.
    #[must_use]
    pub fn try_replay(&mut self, record: &Record) -> bool {
        self.replay(record).is_some()
    }

    /// Returns `None` if the record contradicts the image, for example by naming an unknown topic. The image is
    /// unchanged then.
    fn replay(&mut self, record: &Record) -> Option<()> {
        match record {
            Record::Topic(record) => {
                if self.topics.by_name(&record.name).is_some() || self.topics.by_id(record.topic_id).is_some() {
                    return None;
                }
                self.topics.insert(TopicImage::new(Arc::clone(&record.name), record.topic_id));
            }
            Record::RemoveTopic(record) => {
                let topic = self.topics.remove(record.topic_id)?;
                self.configs.remove(&ConfigResource::topic(Arc::clone(&topic.name)));
                self.tiers.on_topic_removed(record.topic_id);
                self.mirrors.on_topic_removed(record.topic_id);
            }
            Record::Partition(record) => self.replay_partition(record)?,
            Record::PartitionChange(record) => self.replay_partition_change(record)?,
            Record::ClearElr(record) => self.replay_clear_elr(&record.topic_name)?,
            Record::Config(record) => {
                let resource_type = ConfigResourceType::from_id(record.resource_type)?;
                let resource = ConfigResource { resource_type, name: Arc::clone(&record.resource_name) };
                if &*record.name == MIN_INSYNC_REPLICAS && resource == ConfigResource::default_broker() {
                    self.is_min_isr_from_file = false;
                }
                self.configs.set(resource, Arc::clone(&record.name), record.value.clone());
                if resource_type == ConfigResourceType::Topic
                    && &*record.name == REMOTE_STORAGE_ENABLE
                    && !self.is_tiered(&record.resource_name)
                    && let Some(topic) = self.topics.by_name(&record.resource_name)
                {
                    self.tiers.switch_off(topic.id);
                }
            }
            Record::RegisterBroker(record) => {
                self.brokers.by_id.insert(record.broker_id, Arc::new(BrokerRegistration::from(record)));
            }
            Record::UnregisterBroker(record) => {
                let broker = self.brokers.get(record.broker_id)?;
                if broker.epoch != record.broker_epoch {
                    return None;
                }
                self.brokers.by_id.remove(&record.broker_id);
            }
            Record::BrokerRegistrationChange(record) => self.replay_registration_change(record)?,
            Record::FenceBroker(record) => {
                let mut change = BrokerRegistrationChangeRecord::new(record.id, record.epoch);
                change.fenced = 1;
                self.replay_registration_change(&change)?;
            }
            Record::UnfenceBroker(record) => {
                let mut change = BrokerRegistrationChangeRecord::new(record.id, record.epoch);
                change.fenced = -1;
                self.replay_registration_change(&change)?;
            }
            Record::FeatureLevel(record) => {
                if let Some(adopted) = &mut self.adopted {
                    adopted.kept_features.retain(|kept| kept.name != record.name);
                }
                if record.feature_level == 0 {
                    self.features.finalized.remove(&record.name);
                } else {
                    self.features.finalized.insert(Arc::clone(&record.name), record.feature_level);
                }
            }
            Record::ProducerIds(record) => {
                self.producer_ids = ProducerIdsImage {
                    next_producer_id: record.next_producer_id,
                    last_broker_id: record.broker_id,
                    last_broker_epoch: record.broker_epoch,
                };
            }
            Record::Cluster(record) => self.cluster = Some(record.clone()),
            Record::Adopted(record) => self.adopted = Some(record.clone()),
            Record::Guard => self.is_guarded = true,
            Record::MinIsrFromFile => self.is_min_isr_from_file = true,
            Record::Tier(record) => {
                self.topics.partition_by_id(record.topic_id, record.partition_id)?;
                self.tiers
                    .by_partition
                    .insert(TopicIdPartition::new(record.topic_id, record.partition_id), record.tier);
            }
            Record::DeletedTier { topic_id, has_objects: true } => _ = self.tiers.deleted.insert(*topic_id),
            Record::DeletedTier { topic_id, has_objects: false } => _ = self.tiers.deleted.remove(topic_id)?,
            Record::Mirror(record) => self.replay_mirror(record)?,
            Record::Deleted(record) => self.deleted.replay(record)?,
            Record::AccessControlEntry(record) => self.acls.insert(record.id, &record.acl)?,
            Record::RemoveAccessControlEntry { id } => {
                self.acls.remove(*id)?;
                self.mirrors.on_acl_removed(*id);
            }
            Record::UserScramCredential(record) => {
                self.scram.by_user.insert((Arc::clone(&record.name), record.mechanism), record.credential.clone());
            }
            Record::RemoveUserScramCredential { name, mechanism } => {
                self.scram.by_user.remove(&(Arc::clone(name), *mechanism))?;
            }
            Record::DelegationToken(token) => {
                self.delegation_tokens.by_id.insert(Arc::clone(&token.token_id), token.clone());
            }
            Record::RemoveDelegationToken { token_id } => {
                self.delegation_tokens.by_id.remove(token_id)?;
            }
            Record::ClientQuota(record) => self.client_quotas.replay(record),
            Record::NoOp => {}
        }
        Some(())
    }

    fn replay_partition(&mut self, record: &PartitionRecord) -> Option<()> {
        self.topics.update(record.topic_id, |topic| {
            topic.set_partition(record.partition_id, Arc::new(PartitionRegistration::from(record)));
        })
    }

    fn replay_partition_change(&mut self, record: &PartitionChangeRecord) -> Option<()> {
        let partition = self.topics.partition_by_id(record.topic_id, record.partition_id)?;
        let changed = Arc::new(partition.merge(record));
        self.topics.update(record.topic_id, |topic| {
            topic.set_partition(record.partition_id, changed);
        })
    }

    fn replay_clear_elr(&mut self, topic_name: &str) -> Option<()> {
        let ids: Vec<_> = if topic_name.is_empty() {
            self.topics.iter().map(|topic| topic.id).collect()
        } else {
            vec![self.topics.by_name(topic_name)?.id]
        };
        // Without a leader nothing is committed, so the replicas stay complete under any minimum. Kafka clears those
        // partitions too, and so do the records that were written below level 6.
        let clears_all = self.is_joined() || self.features.milena_version() < 6;
        for id in ids {
            self.topics.update(id, |topic| {
                let with_elr = |partition: &PartitionRegistration| {
                    (clears_all || partition.has_leader())
                        && !(partition.elr.is_empty() && partition.last_known_elr.is_empty())
                };
                let cleared: Vec<_> = topic
                    .partitions
                    .iter()
                    .filter(|(_, partition)| with_elr(partition))
                    .map(|(partition_id, partition)| {
                        let mut partition = PartitionRegistration::clone(partition);
                        partition.elr.clear();
                        partition.last_known_elr.clear();
                        (*partition_id, Arc::new(partition))
                    })
                    .collect();
                topic.partitions.extend(cleared);
            });
        }
        Some(())
    }

    fn replay_registration_change(&mut self, record: &BrokerRegistrationChangeRecord) -> Option<()> {
        let broker = self.brokers.get(record.broker_id)?;
        if broker.epoch != record.broker_epoch {
            return None;
        }
        let mut broker = BrokerRegistration::clone(broker);
        match record.fenced {
            -1 => broker.fenced = false,
            1 => broker.fenced = true,
            _ => {}
        }
        if record.in_controlled_shutdown == 1 {
            broker.in_controlled_shutdown = true;
        }
        if !record.log_dirs.is_empty() {
            broker.log_dirs.clone_from(&record.log_dirs);
            broker.log_dirs.sort_unstable();
        }
        if record.cordoned_log_dirs.is_some() {
            broker.cordoned_log_dirs.clone_from(&record.cordoned_log_dirs);
        }
        self.brokers.by_id.insert(record.broker_id, Arc::new(broker));
        Some(())
    }
}

impl PartitionRegistration {
    /// Returns the state after a change, as Kafka's `PartitionRegistration.merge` does. The leader epoch rises if the
    /// record names a leader, even the same one. The partition epoch rises with every record.
    #[must_use]
    pub fn merge(&self, record: &PartitionChangeRecord) -> PartitionRegistration {
        let mut merged = self.clone();
        let assign = |target: &mut Vec<i32>, value: &Option<Vec<i32>>| {
            if let Some(value) = value {
                target.clone_from(value);
            }
        };
        if let Some(replicas) = &record.replicas {
            merged.replicas.clone_from(replicas);
            merged.directories = match &record.directories {
                Some(directories) => directories.clone(),
                None => replicas
                    .iter()
                    .map(|replica| self.directory(*replica).unwrap_or(crate::UNASSIGNED_DIRECTORY))
                    .collect(),
            };
        } else if let Some(directories) = &record.directories {
            merged.directories.clone_from(directories);
        }
        assign(&mut merged.isr, &record.isr);
        assign(&mut merged.removing_replicas, &record.removing_replicas);
        assign(&mut merged.adding_replicas, &record.adding_replicas);
        assign(&mut merged.elr, &record.eligible_leader_replicas);
        assign(&mut merged.last_known_elr, &record.last_known_elr);
        if record.leader != NO_LEADER_CHANGE {
            merged.leader = record.leader;
            merged.leader_epoch += 1;
        }
        if let Some(integrity) = &record.integrity {
            merged.integrity.clone_from(integrity);
        }
        merged.integrity.incomplete.retain(|id| merged.replicas.contains(id));
        merged.integrity.passed_over.retain(|id| merged.replicas.contains(id) && !merged.isr.contains(id));
        if record.is_partial_election || merged.integrity.lost != self.integrity.lost {
            merged.partial_election_epoch = merged.leader_epoch;
        }
        if record.leader_recovery_state != -1 {
            merged.leader_recovery_state = record.leader_recovery_state;
        }
        merged.partition_epoch += 1;
        merged
    }
}
