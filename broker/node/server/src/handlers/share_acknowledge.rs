//! ShareAcknowledge (key 79): a member of a share group accepts, releases or rejects records, or ends its session.
//!
//! Versions 1-2: v2 renewals (KIP-1222). Source: `KafkaApis.handleShareAcknowledgeRequest`.

use milena_protocol::TopicIdPartition;
use milena_protocol::messages::share_fetch::{
    AcknowledgedPartition, AcknowledgedTopic, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
};
use milena_share::FINAL_EPOCH;

use super::context::Context;
use super::support::acknowledgements::{Acknowledged, Leaders, member};
use super::support::permission::{OnGroup, OnTopic};

pub(super) async fn handle(
    context: &Context<'_>,
    request: ShareAcknowledgeRequest,
    read_group: OnGroup,
    read_topic: OnTopic,
) -> ShareAcknowledgeResponse {
    let (shares, epoch) = (&context.node.shares, request.share_session_epoch);
    let member = member(context, read_group, request.group_id, request.member_id);
    let member = match member.and_then(|member| shares.sessions().proceed(&member, epoch).map(|()| member)) {
        Ok(member) => member,
        Err(error) => return ShareAcknowledgeResponse { error_code: error.code(), ..Default::default() },
    };

    let config = shares.config(&member.group);
    let acknowledged =
        Acknowledged::begin(context, read_topic, &member, &config, &request.topics, request.is_renew_ack);
    if epoch == FINAL_EPOCH {
        shares.end_session(&member);
    }

    let (mut responses, mut leaders) = (Vec::<AcknowledgedTopic>::new(), Leaders::default());
    for (partition @ TopicIdPartition { topic_id, partition: partition_index }, (error_code, error_message)) in
        acknowledged.verdicts().await
    {
        let current_leader = leaders.name(context, partition, error_code);
        let response = AcknowledgedPartition { partition_index, error_code, error_message, current_leader };
        match responses.last_mut().filter(|topic| topic.topic_id == topic_id) {
            Some(topic) => topic.partitions.push(response),
            None => responses.push(AcknowledgedTopic { topic_id, partitions: vec![response] }),
        }
    }
    ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: config.record_lock_duration_ms,
        responses,
        node_endpoints: leaders.endpoints(context),
        ..Default::default()
    }
}
