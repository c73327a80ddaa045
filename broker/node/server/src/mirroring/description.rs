//! Describes the mirrors from the metadata and from the results of this broker's tasks.

use milena_metadata::acl::{Acl, PatternType};
use milena_metadata::mirror::{Mirror, MirrorState, MirroredPartition, MirroredTopic, Parting};
use milena_metadata::{MetadataImage, TopicImage};
use milena_mirror::acls::is_like_the_fence;
use milena_mirror::api::{self, State};
use milena_mirror::secrets;
use milena_protocol::kafka_uuid;

use crate::mirror_links::MirrorLink;
use crate::node::Node;

/// All mirrors, with all their topics and groups, and without secrets.
pub fn describe(node: &Node) -> Vec<api::Mirror> {
    let image = node.image();
    image.mirrors.iter().map(|mirror| describe_mirror(node, &image, mirror)).collect()
}

fn describe_mirror(node: &Node, image: &MetadataImage, mirror: &Mirror) -> api::Mirror {
    let mut described = api::Mirror {
        name: mirror.name.to_string(),
        config: secrets::described(&mirror.config),
        source_cluster_id: mirror.source_cluster_id.to_string(),
        quarantines: true,
        ..api::Mirror::default()
    };
    let link = node.mirrors.get(mirror);

    for (id, mirrored) in image.mirrors.topics_of(&mirror.name) {
        let topic = image.topics.by_id(id);
        described.topics.extend(topic.map(|topic| describe_topic(image, topic, mirrored, link.as_deref())));
    }
    described.topics.sort_by(|one, other| one.name.cmp(&other.name));
    for acl in image.acls.iter().filter(|acl| node.config.authorizer.is_some() && is_like_the_fence(acl)) {
        add_fence(&mut described.topics, acl);
    }
    for topic in &mut described.topics {
        topic.has_schemas = topic.name == node.config.schema_topic();
    }

    if let Some(link) = link {
        link.add_findings(&mut described);
    }
    described
}

/// Adds an ACL to the `fences` of the topics that it covers. `topics` must be sorted by name.
fn add_fence(topics: &mut [api::Topic], acl: &Acl) {
    let name = &*acl.resource_name;
    let pattern = if acl.pattern_type == PatternType::Prefixed { " --resource-pattern-type prefixed" } else { "" };
    let first = topics.partition_point(|topic| *topic.name < *name);
    for topic in topics[first..].iter_mut().take_while(|topic| acl.covers(&topic.name)) {
        topic.fences.push(format!("--topic '{name}'{pattern}"));
    }
}

fn describe_topic(
    image: &MetadataImage,
    topic: &TopicImage,
    mirrored: &MirroredTopic,
    link: Option<&dyn MirrorLink>,
) -> api::Topic {
    let partitions = topic.partitions.iter().map(|(&index, partition)| {
        let MirroredPartition { stop_offset, parting, own_from, .. } = image.mirrors.partition(topic.id, index);
        let lost = &partition.integrity.lost;
        api::Partition {
            index,
            leader: partition.leader,
            stop_offset,
            progress: link.and_then(|link| link.progress(topic.id, index)),
            parting: parting.map(|Parting { shared_end, copied_end, last_crc, at_ms, .. }| api::Parting {
                last_crc,
                shared_end,
                copied_end,
                at_ms,
            }),
            own_from,
            lost: (!lost.is_empty()).then(|| (lost.start, lost.end - 1)),
        }
    });
    api::Topic {
        name: topic.name.to_string(),
        source_topic_id: Some(mirrored.source_topic_id).filter(|id| !id.is_nil()).map(kafka_uuid::encode),
        state: match mirrored.state {
            MirrorState::Mirroring => State::Mirroring,
            MirrorState::Paused => State::Paused,
            MirrorState::Stopping | MirrorState::Ending | MirrorState::Forced => State::Stopping,
            MirrorState::Stopped => State::Stopped,
            MirrorState::Failed => State::Failed,
        },
        is_ending: matches!(mirrored.state, MirrorState::Ending | MirrorState::Forced),
        reason: mirrored.reason.as_deref().map(str::to_owned),
        partitions: partitions.collect(),
        ..api::Topic::default()
    }
}
