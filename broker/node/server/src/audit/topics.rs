//! The audit lines of requests that change topics and their partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse, CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest,
    CreateTopicsResponse, DeleteRecordsRequest, DeleteRecordsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    ElectLeadersRequest, ElectLeadersResponse,
};
use milena_metadata::decide::AutoCreatedTopic;
use milena_metadata::image::{ConfigResourceType, MetadataImage, TopicImage};
use milena_protocol::kafka_uuid;
use milena_protocol::messages::write_txn_markers::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use uuid::Uuid;

use super::{Audit, Audited, CLUSTER, Codes, Field, Outcome, configs, list, partition_name};

pub(super) const TOPIC: &str = "topic";

/// The id, the size and the own configs of a topic, as new values. An adopted topic may have a vendor's secret.
fn properties(image: &MetadataImage, topic: &TopicImage) -> Vec<Field> {
    let shape = [
        Field::added("id", kafka_uuid::encode(topic.id)),
        Field::added("partitions", topic.partition_count()),
        Field::added("replication_factor", topic.replication_factor()),
    ];
    let config =
        |(key, value): (&Arc<str>, &Arc<str>)| configs::field(ConfigResourceType::Topic, key, None, Some(value));
    shape.into_iter().chain(image.configs.topic(&topic.name).iter().map(config)).collect()
}

/// The properties of a topic that has just been created. `None` if it is already deleted again.
pub(super) fn created(audit: &Audit, name: &str) -> Option<Vec<Field>> {
    let image = audit.after();
    Some(properties(&image, image.topics.by_name(name)?))
}

impl Audited for CreateTopicsRequest {
    type Response = CreateTopicsResponse;

    fn is_audited(&self) -> bool {
        !self.validate_only
    }

    fn write(&self, audit: &Audit, responses: &[&Self::Response]) {
        let codes = Codes::of(responses.iter().flat_map(|it| &it.topics).map(|it| (&it.name, it.error_code)));
        for topic in &self.topics {
            let (resource, outcome) = ((TOPIC, topic.name.as_str()), audit.outcome(codes.get(&&topic.name)));
            if outcome == Outcome::SUCCESS
                && let Some(fields) = created(audit, &topic.name)
            {
                audit.write(resource, outcome, fields);
                continue;
            }

            let numbers =
                [("partitions", topic.num_partitions), ("replication_factor", topic.replication_factor.into())];
            let numbers = numbers.into_iter().filter(|(_, number)| *number != -1);
            let configs = topic.configs.iter().map(|it| {
                let new = configs::requested(ConfigResourceType::Topic, outcome, &it.name, it.value.as_deref());
                configs::field(ConfigResourceType::Topic, &it.name, None, new)
            });
            audit.write(resource, outcome, numbers.map(|(key, number)| Field::added(key, number)).chain(configs));
        }
    }
}

/// The topics that a client's request creates automatically.
pub(crate) struct AutoCreation(pub(crate) Vec<String>);

impl AutoCreation {
    pub(crate) const ACTION: &str = "AutoCreateTopics";
}

impl Audited for AutoCreation {
    type Response = Vec<AutoCreatedTopic>;

    fn write(&self, audit: &Audit, responses: &[&Self::Response]) {
        let codes = Codes::of(responses.iter().copied().flatten().map(|it| (&*it.name, it.error_code)));
        for name in &self.0 {
            let outcome = audit.outcome(codes.get(&name.as_str()));
            let fields = if outcome == Outcome::SUCCESS { created(audit, name) } else { None };
            audit.write((TOPIC, name), outcome, fields.unwrap_or_default());
        }
    }
}

impl Audited for DeleteTopicsRequest {
    type Response = DeleteTopicsResponse;

    fn write(&self, audit: &Audit, responses: &[&Self::Response]) {
        let results = || responses.iter().flat_map(|it| &it.responses);
        let by_name = Codes::of(results().filter_map(|it| Some((it.name.as_ref()?, it.error_code))));
        let by_id = Codes::of(results().map(|it| (it.topic_id, it.error_code)));
        // The controller may know an id that this node did not know yet.
        let names: BTreeMap<Uuid, &str> =
            results().filter_map(|it| Some((it.topic_id, it.name.as_ref()?.as_str()))).collect();

        let named = self.topic_names.iter().map(|name| (Some(name), Uuid::nil()));
        for (name, id) in named.chain(self.topics.iter().map(|it| (it.name.as_ref(), it.topic_id))) {
            let encoded_id = kafka_uuid::encode(id);
            let (topic, name, code) = match name {
                Some(name) => (audit.before.topics.by_name(name), name.as_str(), by_name.get(&name)),
                None => (audit.before.topics.by_id(id), names.get(&id).copied().unwrap_or(&encoded_id), by_id.get(&id)),
            };
            let old = topic.into_iter().flat_map(|topic| properties(&audit.before, topic));
            let resource = (TOPIC, topic.map_or(name, |topic| &topic.name));
            audit.write(resource, audit.outcome(code), old.map(Field::reversed));
        }
    }
}

impl Audited for CreatePartitionsRequest {
    type Response = CreatePartitionsResponse;

    fn is_audited(&self) -> bool {
        !self.validate_only
    }

    fn write(&self, audit: &Audit, responses: &[&Self::Response]) {
        let codes = Codes::of(responses.iter().flat_map(|it| &it.results).map(|it| (&it.name, it.error_code)));
        for topic in &self.topics {
            let old = audit.before.topics.by_name(&topic.name).map(|topic| topic.partition_count());
            let outcome = audit.outcome(codes.get(&&topic.name));
            audit.write((TOPIC, &topic.name), outcome, [Field::changed("partitions", old, topic.count)]);
        }
    }
}

impl Audited for DeleteRecordsRequest {
    type Response = DeleteRecordsResponse;

    const IS_REPEATED: bool = true;

    fn prepare(&self, audit: &mut Audit) {
        for topic in &self.topics {
            let Some(id) = audit.before.topics.by_name(&topic.name).map(|topic| topic.id) else { continue };
            let starts = topic.partitions.iter().filter_map(|it| {
                let partition = audit.log.node.replicas.get(id, it.partition_index).ok()?;
                let start = partition.tier().map_or_else(|| partition.log_start_offset(), |tier| tier.start);
                Some((partition_name(&topic.name, it.partition_index), start))
            });
            audit.offsets.entry(topic.name.to_string()).or_default().extend(starts);
        }
    }

    fn write(&self, audit: &Audit, responses: &[&Self::Response]) {
        let topics = responses.iter().flat_map(|it| &it.topics);
        let results: BTreeMap<_, _> = topics
            .flat_map(|topic| topic.partitions.iter().map(|it| ((&topic.name, it.partition_index), it)))
            .collect();
        for topic in &self.topics {
            let wanted: BTreeMap<i32, i64> =
                topic.partitions.iter().map(|it| (it.partition_index, it.offset)).collect();
            let entries = wanted.into_iter().map(|(index, offset)| match results.get(&(&topic.name, index)) {
                Some(result) if result.error_code == 0 => (Some(0), (index, result.low_watermark)),
                result => (result.map(|it| it.error_code), (index, offset)),
            });
            for (outcome, entries) in audit.by_outcome(entries) {
                let fields = entries.into_iter().map(|(index, start)| {
                    let partition = partition_name(&topic.name, index);
                    Field::changed(&partition, audit.old_offset(&topic.name, &partition), start)
                });
                audit.write_merged((TOPIC, &topic.name), outcome, fields.collect());
            }
        }
    }
}

impl Audited for AlterPartitionReassignmentsRequest {
    type Response = AlterPartitionReassignmentsResponse;

    fn write(&self, audit: &Audit, responses: &[&Self::Response]) {
        let topics = responses.iter().flat_map(|it| &it.responses);
        let results = topics
            .flat_map(|topic| topic.partitions.iter().map(|it| ((&topic.name, it.partition_index), it.error_code)));
        let codes = Codes::of(results).or(responses.iter().map(|it| it.error_code));
        for topic in &self.topics {
            let entries = topic.partitions.iter().map(|it| (codes.get(&(&topic.name, it.partition_index)), it));
            for (outcome, entries) in audit.by_outcome(entries) {
                let fields = entries.into_iter().map(|it| {
                    let old =
                        audit.before.topics.partition(&topic.name, it.partition_index).map(|old| list(&old.replicas));
                    let new =
                        it.replicas.as_ref().map_or_else(|| "cancel".to_owned(), |ids| list(ids.iter().map(|id| id.0)));
                    Field::changed(&partition_name(&topic.name, it.partition_index), old, new)
                });
                audit.write((TOPIC, &topic.name), outcome, fields);
            }
        }
    }
}

impl Audited for AlterReplicaLogDirsRequest {
    type Response = AlterReplicaLogDirsResponse;

    fn write(&self, audit: &Audit, responses: &[&Self::Response]) {
        let topics = responses.iter().flat_map(|it| &it.results);
        let codes = Codes::of(topics.flat_map(|topic| {
            topic.partitions.iter().map(|it| ((&topic.topic_name, it.partition_index), it.error_code))
        }));
        let mut wanted: BTreeMap<_, BTreeMap<i32, &str>> = BTreeMap::new();
        for dir in &self.dirs {
            for topic in &dir.topics {
                wanted
                    .entry(&topic.name)
                    .or_default()
                    .extend(topic.partitions.iter().map(|index| (*index, &*dir.path)));
            }
        }

        let node = &audit.log.node;
        let old_path = |topic: &str, index: i32| {
            let id = audit.before.topics.partition(topic, index)?.directory(node.id)?;
            node.replicas.directories().iter().find(|it| it.id == id).map(|it| it.path.display().to_string())
        };
        for (topic, partitions) in wanted {
            let entries = partitions.into_iter().map(|entry| (codes.get(&(topic, entry.0)), entry));
            for (outcome, entries) in audit.by_outcome(entries) {
                let field = |(index, path)| Field::changed(&partition_name(topic, index), old_path(topic, index), path);
                audit.write((TOPIC, topic), outcome, entries.into_iter().map(field));
            }
        }
    }
}

impl Audited for ElectLeadersRequest {
    type Response = ElectLeadersResponse;

    fn write(&self, audit: &Audit, responses: &[&Self::Response]) {
        let topics = responses.iter().flat_map(|it| &it.replica_election_results);
        let results = topics
            .flat_map(|topic| topic.partition_result.iter().map(|it| ((&topic.topic, it.partition_id), it.error_code)));
        let codes = Codes::of(results).or(responses.iter().map(|it| it.error_code).filter(|code| *code != 0));
        let election = || Field::added("election", if self.election_type == 1 { "unclean" } else { "preferred" });

        // A request for all partitions names none.
        let mut named: BTreeMap<_, BTreeSet<i32>> = BTreeMap::new();
        for topic in self.topic_partitions.iter().flatten() {
            named.entry(&topic.topic).or_default().extend(&topic.partitions);
        }
        for (topic, index) in codes.each.keys() {
            named.entry(*topic).or_default().insert(*index);
        }
        if named.is_empty() && (responses.is_empty() || codes.all.is_some()) {
            audit.write(CLUSTER, audit.outcome(codes.all), [election()]);
        }

        let after = audit.after();
        for (topic, indexes) in named {
            let entries = indexes.into_iter().map(|index| (codes.get(&(topic, index)), index));
            for (outcome, indexes) in audit.by_outcome(entries) {
                let fields = indexes.into_iter().map(|index| {
                    let [old, new] =
                        [&audit.before, &after].map(|image| image.topics.partition(topic, index).map(|it| it.leader));
                    Field::changed(
                        &partition_name(topic, index),
                        old,
                        if outcome == Outcome::SUCCESS { new } else { None },
                    )
                });
                audit.write((TOPIC, topic), outcome, [election()].into_iter().chain(fields));
            }
        }
    }
}

/// The markers of `kafka-transactions.sh abort`.
impl Audited for WriteTxnMarkersRequest {
    type Response = WriteTxnMarkersResponse;

    fn write(&self, audit: &Audit, responses: &[&Self::Response]) {
        let markers = responses.iter().flat_map(|it| &it.markers);
        let topics = markers.flat_map(|marker| marker.topics.iter().map(|topic| (marker.producer_id, topic)));
        let codes = Codes::of(topics.flat_map(|(producer_id, topic)| {
            topic.partitions.iter().map(move |it| ((producer_id, &topic.name, it.partition_index), it.error_code))
        }));
        for marker in &self.markers {
            let end = if marker.transaction_result { "commit" } else { "abort" };
            for topic in &marker.topics {
                let code = |index: i32| codes.get(&(marker.producer_id, &topic.name, index));
                for (outcome, indexes) in
                    audit.by_outcome(topic.partition_indexes.iter().map(|index| (code(*index), *index)))
                {
                    let fields =
                        indexes.into_iter().map(|index| Field::added(&partition_name(&topic.name, index), end));
                    let producer = Field::added("producer_id", marker.producer_id);
                    audit.write((TOPIC, &topic.name), outcome, [producer].into_iter().chain(fields));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use milena_metadata::record::{ConfigRecord, Record, TopicRecord};

    use super::*;

    #[test]
    fn the_unknown_config_of_an_adopted_topic_is_hidden() {
        let (name, value) = ("vendor.password".into(), Some("pencil".into()));
        let records = [
            Record::Topic(TopicRecord { name: "t".into(), topic_id: Uuid::from_u128(7) }),
            Record::Config(ConfigRecord { resource_type: 2, resource_name: "t".into(), name, value }),
        ];
        let image = MetadataImage::from_records(&records, 1, 1);
        let fields = properties(&image, image.topics.by_name("t").unwrap());
        assert_eq!(fields.last(), Some(&Field::added("vendor.password", configs::HIDDEN)));
    }
}
