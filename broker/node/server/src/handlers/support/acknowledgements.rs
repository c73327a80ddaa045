//! Code that ShareFetch and ShareAcknowledge share: identifies the member, applies its acknowledgements, and names the
//! current leaders.
//!
//! Source: `KafkaApis.handleAcknowledgements`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_metadata::image::MetadataImage;
use milena_protocol::TopicIdPartition;
use milena_protocol::messages::share_fetch::{AcknowledgementBatch, LeaderIdAndEpoch, NodeEndpoint, RequestedTopic};
use milena_share::{Member, ShareConfig, are_well_formed};

use super::endpoints::{current_leader, endpoint};
use super::errors::UNKNOWN_TOPIC;
use super::permission::{OnGroup, OnTopic};
use crate::handlers::context::Context;
use crate::share::Stored;

/// The longest member id: a UUID in its usual form.
const MEMBER_ID_MAX: usize = 36;

/// An error code and its message.
pub(crate) type Verdict = (i16, Option<Arc<str>>);

/// Returns the share group member that sent the request. Fails if share groups are disabled, or if the client may not
/// read the group.
pub(crate) fn member(
    context: &Context<'_>,
    read: OnGroup,
    group: Option<Arc<str>>,
    id: Option<Arc<str>>,
) -> Result<Member, ResponseError> {
    if !context.node.image().features.share_groups_enabled() {
        return Err(ResponseError::UnsupportedVersion);
    }
    let group = group.ok_or(ResponseError::InvalidRequest)?;
    read.check(context, &group)?;
    let id = id.filter(|id| (1..=MEMBER_ID_MAX).contains(&id.encode_utf16().count()));
    Ok(Member { group, id: id.ok_or(ResponseError::InvalidRequest)? })
}

/// Checks that the partition exists, and that the member may read it.
pub(crate) fn check_partition(
    context: &Context<'_>,
    image: &MetadataImage,
    read: OnTopic,
    TopicIdPartition { topic_id, partition: index }: TopicIdPartition,
) -> Result<(), ResponseError> {
    let topic = image.topics.by_id(topic_id).ok_or(ResponseError::UnknownTopicId)?;
    read.check(context, &topic.name)?;
    if topic.partitions.contains_key(&index) { Ok(()) } else { Err(ResponseError::UnknownTopicOrPartition) }
}

/// Acknowledgements that were accepted or rejected locally. The result of the accepted ones waits for the share
/// coordinator.
#[derive(Default)]
pub(crate) struct Acknowledged(BTreeMap<TopicIdPartition, Result<Stored, Verdict>>);

impl Acknowledged {
    /// Applies the acknowledgements of a request to the share-partitions. If a partition is named twice, its last entry
    /// counts.
    pub(crate) fn begin(
        context: &Context<'_>,
        read: OnTopic,
        member: &Member,
        config: &ShareConfig,
        topics: &[RequestedTopic],
        may_renew: bool,
    ) -> Self {
        let (image, shares) = (context.node.image(), &context.node.shares);
        let by_partition = topics.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|it| (TopicIdPartition::new(topic.topic_id, it.partition_index), &it.acknowledgement_batches[..]))
        });
        let by_partition: BTreeMap<TopicIdPartition, &[AcknowledgementBatch]> = by_partition.collect();

        let (mut acknowledged, mut has_batches) = (BTreeMap::new(), false);
        for (&partition, batches) in &by_partition {
            let checked = match check_partition(context, &image, read, partition) {
                Err(ResponseError::UnknownTopicId) => Err(ResponseError::UnknownTopicId),
                _ if !are_well_formed(batches, may_renew) => Err(ResponseError::InvalidRequest),
                checked => checked,
            };
            let outcome = checked.map_err(|error| (error.code(), None)).and_then(|()| {
                if batches.is_empty() {
                    return Ok(Stored::default());
                }
                has_batches = true;
                let unknown = || (ResponseError::UnknownTopicOrPartition.code(), Some(UNKNOWN_TOPIC.into()));
                let window = shares.window(&member.group, partition).ok_or_else(unknown)?;
                let acknowledged = window.acknowledge(shares, &member.id, batches, config);
                acknowledged.map_err(|(error, message)| (error.code(), Some(message.into())))
            });
            acknowledged.insert(partition, outcome);
        }
        // As in Kafka, partitions without acknowledgements are returned only if another partition has some.
        acknowledged.retain(|_, outcome| has_batches || outcome.is_err());
        Self(acknowledged)
    }

    /// Waits until each partition's acknowledgements are stored or have failed.
    pub(crate) async fn verdicts(self) -> BTreeMap<TopicIdPartition, Verdict> {
        let mut verdicts = BTreeMap::new();
        for (partition, outcome) in self.0 {
            let verdict = match outcome {
                Ok(stored) => match stored.confirmed().await {
                    Ok(()) => (0, None),
                    Err(failed) => {
                        let message = failed.message.map(|reason| format!("Error in write state RPC. {reason}").into());
                        (failed.error.code(), message)
                    }
                },
                Err(verdict) => verdict,
            };
            verdicts.insert(partition, verdict);
        }
        verdicts
    }
}

/// The current leaders that a response names to a member that sent its request to the wrong broker (KIP-951).
#[derive(Default)]
pub(crate) struct Leaders(BTreeSet<i32>);

impl Leaders {
    /// The field `current_leader` of a partition with this error. Without such an error Kafka sends zeros.
    pub(crate) fn name(
        &mut self,
        context: &Context<'_>,
        TopicIdPartition { topic_id, partition: index }: TopicIdPartition,
        error_code: i16,
    ) -> LeaderIdAndEpoch {
        if ![ResponseError::NotLeaderOrFollower.code(), ResponseError::FencedLeaderEpoch.code()].contains(&error_code) {
            return LeaderIdAndEpoch::default();
        }
        let (leader_id, leader_epoch) = current_leader(context.node, topic_id, index).unwrap_or((-1, -1));
        self.0.insert(leader_id);
        LeaderIdAndEpoch { leader_id, leader_epoch }
    }

    /// The addresses of the named leaders.
    pub(crate) fn endpoints(self, context: &Context<'_>) -> Vec<NodeEndpoint> {
        let image = context.node.image();
        let brokers = self.0.into_iter().filter_map(|id| endpoint(context, image.brokers.get(id)?));
        brokers
            .map(|broker| NodeEndpoint {
                node_id: broker.id.0,
                host: Arc::from(&*broker.host),
                port: broker.port,
                rack: broker.rack.as_deref().map(Arc::from),
            })
            .collect()
    }
}
