//! The source's topics, with their leaders and configs.

use std::collections::BTreeMap;

use milena_backup::manifest::{Manifest, Topic};
use milena_backup::partition::Partition;
use milena_client::{
    Client, Error, Leader, ResponseError, To, check,
    configs::{Detail, describe_topics},
    pattern::Pattern,
};
use milena_mirror::configs::{EFFECTIVE, described};
use milena_protocol::{LeaderEpoch, Timestamp, kafka_uuid};
use uuid::Uuid;

use super::brokers::Brokers;
use crate::output::{now, warn};

/// Brokers write these, and a restore cannot create them. Kafka does not call all of them internal.
const BROKERS_TOPICS: [&str; 4] =
    [OFFSETS_TOPIC, "__transaction_state", "__share_group_state", "__remote_log_metadata"];
const OFFSETS_TOPIC: &str = "__consumer_offsets";
const TOPICS_PER_REQUEST: usize = 200;

#[derive(Debug)]
pub(super) struct Selection {
    /// Each pattern with its text. An empty list includes all topics.
    pub(super) included: Vec<(String, Pattern)>,
    pub(super) excluded: Vec<Pattern>,
    pub(super) schemas_topic: String,
}

/// The selected topics, as one Metadata response describes them.
#[derive(Debug, Default)]
pub(super) struct Layout {
    pub(super) cluster_id: String,
    pub(super) topics: BTreeMap<String, LiveTopic>,
    /// The leaders of the group coordinators' partitions, if the backup may see them.
    pub(super) coordinators: Vec<Option<(i32, i32)>>,
}

#[derive(Debug)]
pub(super) struct LiveTopic {
    id: Uuid,
    replication_factor: i16,
    leaders: Vec<Option<Leader>>,
}

/// A partition with its leader.
#[derive(Debug, Clone, Copy)]
pub(super) struct Led<'a> {
    pub(super) topic: &'a str,
    pub(super) index: i32,
    pub(super) leader: Leader,
}

impl Selection {
    pub(super) fn includes(&self, topic: &str) -> bool {
        let is_included = self.included.is_empty() || self.included.iter().any(|(_, pattern)| pattern.matches(topic));
        (is_included || topic == self.schemas_topic)
            && !self.excluded.iter().any(|pattern| pattern.matches(topic))
            && !BROKERS_TOPICS.contains(&topic)
    }
}

impl Layout {
    /// Reads the topics. A broker that has just started may lack some, so a known topic counts as deleted only if no
    /// broker has it.
    pub(super) async fn read(brokers: &mut Brokers, selection: &Selection, known: &Manifest) -> Result<Self, Error> {
        let attempt = async |client: &mut Client| Self::of_any_broker(client, selection).await;
        let mut layout = brokers.client.operation("metadata", attempt).await?;

        let is_missing = |name: &&String| selection.includes(name) && !layout.topics.contains_key(*name);
        if known.topics.keys().any(|name| is_missing(&name)) {
            let all = brokers.ids().await?.into_iter().map(|id| (id, ()));
            let call = async |client: &mut Client, id, (): &()| Self::of_broker(client, To::Node(id), selection).await;
            for other in brokers.call_each(all, call).await.into_iter().filter_map(|((), other)| other.ok()) {
                for (name, topic) in other.topics.into_iter().filter(|(name, _)| known.topics.contains_key(name)) {
                    layout.topics.entry(name).or_insert(topic);
                }
            }
        }

        // These serve no reads, and no client has written to them.
        let restoring = brokers.client.operation("listRestores", Client::unfinished_restores).await?;
        layout.topics.retain(|name, _| !restoring.contains(name));
        Ok(layout)
    }

    async fn of_any_broker(client: &mut Client, selection: &Selection) -> Result<Self, Error> {
        // This refreshes the list of brokers.
        client.topics(Some(&[]), false).await?;
        Self::of_broker(client, To::Any, selection).await
    }

    async fn of_broker(client: &mut Client, to: To, selection: &Selection) -> Result<Self, Error> {
        let response = client.metadata_on(to).await?;
        let Some(cluster_id) = response.cluster_id.filter(|_| !response.brokers.is_empty()) else {
            return Err(Error::new(
                ResponseError::LeaderNotAvailable,
                Some("The broker does not know its cluster yet"),
            ));
        };

        let mut layout = Self { cluster_id: cluster_id.to_string(), ..Self::default() };
        for mut topic in response.topics.into_iter().filter(|topic| !topic.partitions.is_empty()) {
            topic.partitions.sort_by_key(|partition| partition.partition_index);
            let leaders = topic.partitions.iter().map(|it| Leader { node: it.leader_id.0, epoch: it.leader_epoch });
            let leaders = leaders.map(|leader| (leader.node >= 0).then_some(leader));
            let name = topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default();
            if name == OFFSETS_TOPIC {
                layout.coordinators = leaders.map(|leader| leader.map(|it| (it.node, it.epoch))).collect();
            } else if !topic.is_internal && selection.includes(&name) {
                // A reassignment adds replicas for a while.
                let replicas = topic.partitions.iter().map(|it| it.replica_nodes.len()).min().unwrap_or(1).max(1);
                let replication_factor = i16::try_from(replicas).unwrap_or(i16::MAX);
                layout
                    .topics
                    .insert(name, LiveTopic { id: topic.topic_id, replication_factor, leaders: leaders.collect() });
            }
        }
        Ok(layout)
    }

    /// Gives the manifest these topics and partitions. A topic with a new id begins empty.
    pub(super) fn apply(&self, manifest: &mut Manifest) {
        manifest.topics.retain(|name, _| {
            let exists = self.topics.contains_key(name);
            if !exists {
                warn(format_args!("The topic {name} is deleted, hidden or not selected. Only earlier points have it."));
            }
            exists
        });

        let now = now();
        for (name, live) in &self.topics {
            let id = kafka_uuid::encode(live.id);
            let topic = manifest.topics.entry(name.clone()).or_default();
            if topic.id != id || topic.partitions.len() > live.leaders.len() && live.id.is_nil() {
                *topic = Topic { id, ..Topic::default() };
            }
            topic.replication_factor = live.replication_factor;
            // A broker with old metadata may know fewer partitions. They then count as having no leader.
            topic.partitions.resize_with(topic.partitions.len().max(live.leaders.len()), Partition::default);

            for (index, partition) in topic.partitions.iter_mut().enumerate() {
                if live.leaders.get(index).copied().flatten().is_none() {
                    partition.on_failure("it has no leader", now);
                } else if live.id.is_nil() {
                    partition.compare_again();
                }
            }
        }
    }

    /// The partitions that have a leader.
    pub(super) fn led(&self) -> impl Iterator<Item = Led<'_>> {
        self.topics.keys().flat_map(|name| self.led_of(name))
    }

    /// The partitions of one topic that have a leader.
    pub(super) fn led_of(&self, name: &str) -> impl Iterator<Item = Led<'_>> + use<'_> {
        self.topics.get_key_value(name).into_iter().flat_map(|(topic, live)| {
            (0..).zip(&live.leaders).filter_map(move |(index, leader)| Some(Led { topic, index, leader: (*leader)? }))
        })
    }

    /// The partitions that are not stale, and lack a leader in whose epoch they pass the test.
    pub(super) fn failing<'a>(
        &self,
        manifest: &'a mut Manifest,
        test: fn(&Partition, LeaderEpoch) -> bool,
    ) -> Vec<&'a mut Partition> {
        let mut failing = Vec::new();
        for (name, topic) in &mut manifest.topics {
            for (index, partition) in topic.partitions.iter_mut().enumerate() {
                let leader = self.topics.get(name).and_then(|live| *live.leaders.get(index)?);
                if partition.stale.is_none() && !leader.is_some_and(|leader| test(partition, leader.epoch)) {
                    failing.push(partition);
                }
            }
        }
        failing
    }

    /// Fails the topics that have been created again since `earlier`. Their newest batches may be those of the new topic.
    pub(super) fn fail_replaced(&self, earlier: &Self, manifest: &mut Manifest) {
        let now = now();
        for (name, topic) in &mut manifest.topics {
            if self.topics.get(name).zip(earlier.topics.get(name)).is_some_and(|(live, before)| live.id != before.id) {
                topic.partitions.iter_mut().for_each(|it| it.on_failure("its topic was created again", now));
            }
        }
    }

    pub(super) fn has_other_leaders_than(&self, earlier: &Self) -> bool {
        let epochs =
            |topic: &LiveTopic| topic.leaders.iter().map(|leader| leader.map(|it| it.epoch)).collect::<Vec<_>>();
        self.topics.iter().any(|(name, topic)| earlier.topics.get(name).is_some_and(|it| epochs(it) != epochs(topic)))
    }

    /// Whether a topic or a partition has been created since `earlier`.
    pub(super) fn has_more_than(&self, earlier: &Self) -> bool {
        let count_before = |name| earlier.topics.get(name).map_or(0, |topic: &LiveTopic| topic.leaders.len());
        self.topics.iter().any(|(name, topic)| topic.leaders.len() > count_before(name))
    }
}

/// Reads the configs of all topics. The partitions of a topic without configs fail.
pub(super) async fn read_configs(client: &mut Client, manifest: &mut Manifest) -> Result<(), Error> {
    let names: Vec<String> = manifest.topics.keys().cloned().collect();
    for names in names.chunks(TOPICS_PER_REQUEST) {
        let attempt = async |client: &mut Client| describe_topics(client, names, Detail::All).await;
        for result in client.operation("describeConfigs", attempt).await? {
            let Some(topic) = manifest.topics.get_mut(&*result.resource_name) else { continue };
            if let Err(error) = check(result.error_code, None) {
                let now = now();
                topic.partitions.iter_mut().for_each(|partition| fail(partition, "DescribeConfigs", &error, now));
                continue;
            }

            topic.configs.clear();
            topic.inherited.clear();
            for (key, config) in described(&result.configs) {
                if config.is_set {
                    topic.configs.insert(key.to_owned(), config.value.to_owned());
                } else if EFFECTIVE.contains(&key) {
                    topic.inherited.insert(key.to_owned(), config.value.to_owned());
                }
            }
        }
    }
    Ok(())
}

/// Tells a partition that a request has failed, for which the backup needs this permission.
pub(super) fn fail(partition: &mut Partition, permission: &str, error: &Error, now: Timestamp) {
    if error.is(ResponseError::TopicAuthorizationFailed) {
        partition.give_up(&format!("the backup needs the permission {permission} on the topic, or --exclude-topics"));
    } else {
        partition.on_failure(error.message.trim_end_matches('.'), now);
    }
}
