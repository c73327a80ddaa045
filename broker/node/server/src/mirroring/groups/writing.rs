//! Writes the offsets of one group to its coordinator, which is this broker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::try_join_all;
use kafka_protocol::ResponseError;
use milena_coordinator::group::request::{
    Copied, CopiedOffset, GroupReply, GroupRequest, ShareStateRequest, ShareStateStep,
};
use milena_coordinator::share_state::SharePartitionKey;
use milena_mirror::offsets::Step;
use milena_protocol::{Offset, TopicIdPartition};

use crate::coordinators::StateError;
use crate::node::Node;

/// Maximum partitions of one group that wait for the share coordinator at the same time.
const CONCURRENCY_MAX: usize = 100;

/// Returns the group's state after the write, or a message with the cause of the failure and the fix.
pub(super) async fn write(
    node: &Node,
    name: &Arc<str>,
    is_share_group: bool,
    steps: &[Step],
) -> Result<Copied, String> {
    let copied = if !is_share_group {
        Box::pin(commit(node, name, steps)).await
    } else if node.check_share_groups().is_ok() && node.coordinators.share_states.is_stored {
        Box::pin(set_start_offsets(node, name, steps)).await.map_err(|failure| failure.error)
    } else {
        return Err(
            "share groups are disabled in this cluster. Enable them, or add the group to mirror.groups.exclude"
                .to_owned(),
        );
    };

    copied.map_err(|error| match error {
        ResponseError::GroupIdNotFound => {
            "this cluster has a group of another type with the same name. Delete that group, or add the name to \
             mirror.groups.exclude"
                .to_owned()
        }
        ResponseError::OffsetMetadataTooLarge => {
            "the offset metadata exceeds offset.metadata.max.bytes in this cluster".to_owned()
        }
        error => format!("the group's coordinator in this cluster returned {error}"),
    })
}

async fn commit(node: &Node, name: &Arc<str>, steps: &[Step]) -> Result<Copied, ResponseError> {
    let copied = |step: &Step| CopiedOffset {
        topic_id: step.partition.topic_id,
        partition: step.partition.partition,
        offset: step.offset,
        leader_epoch: step.leader_epoch,
        metadata: Arc::clone(&step.metadata),
        overrides: step.overrides,
    };
    let request = GroupRequest::CopyOffsets { group: Arc::clone(name), offsets: steps.iter().map(copied).collect() };
    match node.coordinators.groups.call(name, request).await.wait().await? {
        GroupReply::CopyOffsets(copied) => copied,
        reply => unreachable!("unexpected reply: {reply:?}"),
    }
}

/// Other brokers keep the start offsets. The group's epoch shows that they have not changed between the reading and the write.
async fn set_start_offsets(node: &Node, name: &Arc<str>, steps: &[Step]) -> Result<Copied, StateError> {
    let request = GroupRequest::DescribeShareGroup { group: Arc::clone(name) };
    let (epoch, has_members) = match node.coordinators.groups.call(name, request).await.wait().await? {
        GroupReply::DescribeShareGroup(it) => ((it.error_code == 0).then_some(it.group_epoch), !it.members.is_empty()),
        reply => unreachable!("unexpected reply: {reply:?}"),
    };
    let mut present = start_offsets(node, name, steps).await?;

    let raised = |step: &Step| Some((step.partition, step.start_offset(present.get(&step.partition).copied())?));
    let start_offsets: BTreeMap<TopicIdPartition, Offset> = steps.iter().filter_map(raised).collect();
    if !has_members && !start_offsets.is_empty() {
        let groups = &node.coordinators.share_groups;
        let begun = groups.call(name, ShareStateRequest::Copy { epoch, start_offsets }).await?;
        if let ShareStateStep::Initialize(step) = begun {
            let failures = groups.alter(&step).await?;
            if let Some(failure) = failures.into_values().next() {
                return Err(failure);
            }
            present.extend(step.start_offsets);
        }
    }
    Ok(Copied { has_members, offsets: steps.iter().map(|step| present.get(&step.partition).copied()).collect() })
}

/// The start offsets that the group has here. Ignores share state that the group does not list: an interrupted write has left it.
async fn start_offsets(
    node: &Node,
    name: &Arc<str>,
    steps: &[Step],
) -> Result<BTreeMap<TopicIdPartition, Offset>, StateError> {
    let mut present = BTreeMap::new();
    let listed = node.coordinators.share_groups.call(name, ShareStateRequest::List).await?;
    let ShareStateStep::Partitions(initialized) = listed else { return Ok(present) };
    let initialized: BTreeSet<TopicIdPartition> = initialized.into_iter().collect();
    let key =
        |&TopicIdPartition { topic_id, partition }| SharePartitionKey { group: Arc::clone(name), topic_id, partition };
    let keys: Vec<_> = steps.iter().filter_map(|step| initialized.get(&step.partition)).map(key).collect();

    for some in keys.chunks(CONCURRENCY_MAX) {
        let mut calls = Vec::with_capacity(some.len());
        for key in some {
            calls.push(node.coordinators.share_states.summary(key));
        }
        let summaries = try_join_all(calls).await?;
        for (key, summary) in some.iter().zip(summaries).filter(|(_, summary)| summary.start_offset >= 0) {
            present.insert(TopicIdPartition::new(key.topic_id, key.partition), summary.start_offset);
        }
    }
    Ok(present)
}
