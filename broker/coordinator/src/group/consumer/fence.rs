//! Members go: because they leave, or because they were not heard of in time.

use std::sync::Arc;

use super::draft::Draft;
use super::member::MemberState;
use super::migration;
use super::state::{ConsumerGroup, Timers};
use crate::group::config::{GroupConfig, GroupKind};
use crate::group::record::GroupRecord;
use crate::group::request::{GroupReply, GroupRequest};
use crate::group::{At, Group, GroupShard, GroupSoft, LOG};
use crate::shard::Outcome;

/// How many members go at once, so that their tombstones fit into a batch.
const FENCED_AT_ONCE: usize = 100;

/// Members are gone: what they owned is free, and the others get a new assignment.
pub(super) fn fence(draft: Draft<'_>, members: &[Arc<str>], reply: Option<GroupReply>) -> Outcome<GroupShard> {
    if migration::is_downgrade(&draft.group, members, 0, draft.at.settings) {
        let generation = draft.group.epoch;
        return migration::downgrade(draft, members, generation, reply);
    }
    fence_without_downgrade(draft, members, reply)
}

fn fence_without_downgrade(
    mut draft: Draft<'_>,
    members: &[Arc<str>],
    reply: Option<GroupReply>,
) -> Outcome<GroupShard> {
    for id in members {
        draft.remove(id);
    }
    let (subscribed, resolved) = (draft.group.subscribed_regexes(), draft.group.resolved_regexes());
    let unused: Vec<_> = resolved.keys().filter(|regex| !subscribed.contains_key(*regex)).cloned().collect();
    for regex in unused {
        draft.forget_regex(&regex);
    }
    draft.refresh_metadata(true);
    draft.finish(reply)
}

/// A late member goes alone, and the group keeps its protocol: as a classic one it would be a single record, which may never fit.
pub(in crate::group) fn fence_one(
    shard: &GroupShard,
    at: At<'_>,
    name: &Arc<str>,
    member_id: &Arc<str>,
) -> Outcome<GroupShard> {
    match shard.groups.get(name) {
        Some(Group::Consumer(group)) => {
            fence_without_downgrade(Draft::new(name, Some(group), at), std::slice::from_ref(member_id), None)
        }
        _ => Outcome::default(),
    }
}

/// What a loaded group needs: sessions begin anew.
pub(in crate::group) fn loaded(
    name: &Arc<str>,
    group: &Arc<ConsumerGroup>,
    at: At<'_>,
) -> (Vec<GroupRecord>, Vec<GroupSoft>) {
    let session_ends = at.now + i64::from(GroupConfig::of(GroupKind::Consumer, name, at).session_timeout_ms);
    let mut group = ConsumerGroup::clone(group);
    group.soft.newest_topics_version = at.image.offset;
    for (id, member) in group.members().clone().iter() {
        let is_revoking = member.state == MemberState::UnrevokedPartitions;
        let revocation = is_revoking.then(|| at.now + i64::from(member.metadata.rebalance_timeout_ms));
        group
            .soft
            .timers
            .insert(Arc::clone(id), Timers { session: Some(session_ends), revocation, ..Timers::default() });
    }
    (Vec::new(), vec![GroupSoft::Put(Arc::clone(name), Group::Consumer(Arc::new(group)))])
}

/// Time has passed: members that are late are gone, and regular expressions are resolved further.
pub(in crate::group) fn expire(name: &Arc<str>, group: &Arc<ConsumerGroup>, at: At<'_>) -> Outcome<GroupShard> {
    let is_due = |deadline: Option<i64>| deadline.is_some_and(|deadline| deadline <= at.now);
    let timers = group.soft.timers.iter().filter(|(_, timers)| is_due(timers.first()));
    let late: Vec<_> = timers.map(|(id, _)| Arc::clone(id)).take(FENCED_AT_ONCE).collect();
    let mut draft = Draft::new(name, Some(group), at);
    if !late.is_empty() {
        for member_id in &late {
            tracing::info!(
                target: LOG,
                "[GroupId {name}] Member {member_id} is fenced: it was not heard of, or kept its partitions, for too long"
            );
        }
        let if_refused = Some(GroupRequest::FenceOne { group: Arc::clone(name), member: Arc::clone(&late[0]) });
        Outcome { if_refused, ..fence(draft, &late, None) }
    } else if is_due(group.soft.resolution.as_ref().map(|resolution| resolution.due)) {
        draft.resolve_regexes();
        // Each pattern's topics are true by themselves: a group may have more patterns than fit into a batch. A new coordinator that finds only
        // some notices by their hash that the group's topics are news.
        Outcome { is_divisible: true, ..draft.finish(None) }
    } else {
        Outcome { soft: vec![GroupSoft::Schedule(Arc::clone(name), group.deadline())], ..Outcome::default() }
    }
}
