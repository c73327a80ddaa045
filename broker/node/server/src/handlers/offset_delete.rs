//! OffsetDelete (key 47): deletes a group's committed offsets for some partitions (KIP-496).
//!
//! Version 0. Source: `KafkaApis.handleOffsetDeleteRequest`.

use kafka_protocol::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use kafka_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};
use milena_coordinator::group::request::{GroupReply, GroupRequest};

use super::context::Context;
use super::support::coordinator_calls::call_group_coordinator;
use super::support::partitions::take_refused;
use super::support::permission::{OnGroup, OnTopic};
use crate::coordinators::Deferred;

pub(super) async fn handle(
    context: &Context<'_>,
    mut request: OffsetDeleteRequest,
    delete_group: OnGroup,
    read_topic: OnTopic,
) -> Deferred<OffsetDeleteResponse> {
    if let Err(error) = delete_group.check(context, &request.group_id) {
        return Deferred::Now(OffsetDeleteResponse::default().with_error_code(error.code()));
    }
    let image = context.node.image();
    let mut refused = Vec::new();
    let mut known = Vec::with_capacity(request.topics.len());
    for mut topic in std::mem::take(&mut request.topics) {
        let (indexes, error) =
            take_refused(context, read_topic, &image, &topic.name, &mut topic.partitions, |it| it.partition_index);
        if !indexes.is_empty() {
            let partitions = indexes.into_iter().map(|index| {
                OffsetDeleteResponsePartition::default().with_partition_index(index).with_error_code(error.code())
            });
            let refused_topic = OffsetDeleteResponseTopic::default().with_name(topic.name.clone());
            refused.push(refused_topic.with_partitions(partitions.collect()));
        }
        known.extend(Some(topic).filter(|topic| !topic.partitions.is_empty()));
    }
    request.topics = known;
    let group = request.group_id.clone();
    let extract = |reply| match reply {
        GroupReply::OffsetDelete(response) => Some(response),
        _ => None,
    };
    let response = call_group_coordinator(context, &group, GroupRequest::OffsetDelete { request }, extract, |error| {
        OffsetDeleteResponse::default().with_error_code(error.code())
    });
    response.await.map(|mut response| {
        // The rejected partitions are not added to a response with a top-level error.
        if response.error_code != 0 {
            return response;
        }
        for refused_topic in refused {
            match response.topics.iter_mut().find(|topic| topic.name == refused_topic.name) {
                Some(topic) => topic.partitions.extend(refused_topic.partitions),
                None => response.topics.push(refused_topic),
            }
        }
        response
    })
}
