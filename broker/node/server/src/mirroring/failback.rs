//! Finds the topics of this cluster that allow a failback, because the source has a stopped copy of them.

use std::collections::BTreeMap;

use milena_metadata::MetadataImage;
use milena_metadata::mirror::{Join, SourceTopic};
use milena_mirror::api::{Diverged, Mirror, Topic};
use milena_mirror::failback::{COLLISION, FailbackPlan, compare, is_stopped_copy};
use milena_mirror::topics::Listed;
use milena_protocol::TopicIdPartition;
use uuid::Uuid;

use super::Link;
use super::admin::RoundReport;
use super::topics::{Topics, with_own_configs};
use crate::node::Node;

/// A topic, its id here, and its stopped copy at the source.
struct Offer<'a> {
    name: &'a str,
    listed: Listed,
    id: Uuid,
    copy: &'a Topic,
}

/// Returns the topics that join the mirror or have diverged. Reports an error for each topic of `own` that does not
/// join. The topics of `stopped` were mirrored here earlier.
pub(super) async fn offered(
    link: &Link,
    image: &MetadataImage,
    own: &Topics<'_>,
    stopped: &Topics<'_>,
    found: &mut RoundReport,
) -> Vec<SourceTopic> {
    if own.is_empty() && stopped.is_empty() {
        return Vec::new();
    }
    let (mirrors, reason) = match link.source.mirrors().await {
        Ok(mirrors) => (mirrors, COLLISION.to_owned()),
        Err(error) => (
            Vec::new(),
            format!(
                "a topic with this name exists in this cluster. The mirror cannot check whether a failback into that \
                 topic is possible, because the source did not describe its mirrors: {error}"
            ),
        ),
    };
    let copies = copies(&mirrors, &link.node.cluster_id);
    let mut offers = Vec::new();
    for (index, &(name, listed)) in own.iter().chain(stopped).enumerate() {
        let Some(id) = image.topics.by_name(name).map(|topic| topic.id) else { continue };
        match copies.get(name).copied() {
            Some(copy) if is_stopped_copy(copy, id) => offers.push(Offer { name, listed, id, copy }),
            _ if index < own.len() => found.error(Some(name), reason.as_str()),
            _ => {}
        }
    }

    let ends = high_watermarks(&link.node, by_leader(image, &offers)).await;
    let mut topics = Vec::new();
    for Offer { name, listed, id, copy } in offers {
        let count = image.topics.by_id(id).map_or(0, |topic| topic.partition_count());
        let ours: Vec<_> = (0..count)
            .map(|index| (ends.get(&TopicIdPartition::new(id, index)).copied(), image.mirrors.partition(id, index)))
            .collect();
        let Ok(plan) = compare(copy, &ours).map_err(|reason| found.error(Some(name), reason)) else { continue };
        let FailbackPlan { shared_ends: offsets, divergence, stopped_at_ms } = plan;
        if let Some((reason, own_from)) = divergence.clone() {
            found.error(Some(name), format!("{reason}; --recover quarantines the logs and copies the topic again"));
            found.diverged.push(Diverged { topic: name.to_owned(), reason, own_from });
        }
        let crcs = copy.partitions.iter().map(|partition| partition.parting?.last_crc).chain(std::iter::repeat(None));
        let divergence = divergence.map(|(reason, own_from)| (reason.into(), own_from.into_iter().zip(crcs).collect()));
        let joins = Some(Join { topic_id: id, offsets, stopped_at_ms, acls: Vec::new(), divergence });
        topics.extend(with_own_configs(image, &[(name, listed)]).pop().map(|topic| SourceTopic { joins, ..topic }));
    }
    topics
}

/// The topics that the source has copied from this cluster, by name.
fn copies<'a>(mirrors: &'a [Mirror], cluster_id: &str) -> BTreeMap<&'a str, &'a Topic> {
    let topics = mirrors.iter().filter(|mirror| mirror.source_cluster_id == cluster_id).flat_map(|it| &it.topics);
    topics.map(|topic| (topic.name.as_str(), topic)).collect()
}

fn by_leader(image: &MetadataImage, offers: &[Offer<'_>]) -> BTreeMap<i32, Vec<TopicIdPartition>> {
    let mut partitions: BTreeMap<i32, Vec<TopicIdPartition>> = BTreeMap::new();
    for topic in offers.iter().filter_map(|offer| image.topics.by_id(offer.id)) {
        for (index, partition) in &topic.partitions {
            partitions.entry(partition.leader).or_default().push(TopicIdPartition::new(topic.id, *index));
        }
    }
    partitions
}

/// A partition is left out if its leader does not respond.
async fn high_watermarks(
    node: &Node,
    partitions: BTreeMap<i32, Vec<TopicIdPartition>>,
) -> BTreeMap<TopicIdPartition, i64> {
    let mut known = BTreeMap::new();
    for (leader, partitions) in partitions {
        let ends: Vec<Option<i64>> = if leader == node.id {
            partitions.iter().map(|id| node.led_high_watermark(id.topic_id, id.partition)).collect()
        } else {
            node.brokers.high_watermarks(leader, &partitions).await.unwrap_or_default()
        };
        known.extend(partitions.into_iter().zip(ends).filter_map(|(partition, end)| Some((partition, end?))));
    }
    known
}
