//! Removes members that have left or timed out.

use std::sync::Arc;

use super::draft::Draft;
use super::migration;
use super::state::ConsumerGroup;
use crate::group::request::GroupReply;
use crate::group::{GroupMoment, GroupShard};
use crate::shard::{Millis, Outcome};

/// Removes members and releases their partitions. Downgrades the group if it can, or else raises its epoch.
pub(super) fn fence(draft: Draft<'_>, members: &[Arc<str>], reply: Option<GroupReply>) -> Outcome<GroupShard> {
    if migration::is_downgrade(&draft.group, members, 0, draft.at.settings) {
        let generation = draft.group.epoch;
        return migration::downgrade(draft, members, generation, reply);
    }
    remove_members(draft, members, reply)
}

/// Fences members, and keeps the protocol of the group.
pub(in crate::group) fn remove_members(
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
    if draft.group.is_empty() {
        draft.set_assigned(0);
    }
    draft.finish(reply)
}

/// Restarts the session and revocation timers after a replay.
pub(in crate::group) fn loaded<'a>(name: &Arc<str>, group: &ConsumerGroup, at: GroupMoment<'a>) -> Draft<'a> {
    let mut draft = Draft::new(name, group, at);
    draft.group.soft_state.newest_topics_version = at.image.offset;
    for (id, member) in group.members().iter() {
        if let Some(classic) = &member.metadata.classic_member_metadata {
            // Its next heartbeat starts the timer for rejoining, if it must revoke partitions.
            let session_ends = at.now + Millis::from(classic.session_timeout_ms);
            draft.update_timers(id, |timers| timers.session = Some(session_ends));
        } else {
            draft.start_session(id);
            draft.set_revocation_timeout(id, member.revocation_timeout_ms());
            if member.previous_epoch == member.epoch {
                // Only the former coordinator knew whether it has reported its last change, and a client reports only once.
                let until = at.now + Millis::from(draft.config.session_timeout_ms);
                draft.group.soft_state.unacknowledged.insert(Arc::clone(id), until);
            }
        }
    }
    draft
}

/// Fences the members that have timed out, or continues to resolve regular expressions. `None` if nothing is due.
pub(in crate::group) fn expire(
    name: &Arc<str>,
    group: &ConsumerGroup,
    at: GroupMoment<'_>,
) -> Option<Outcome<GroupShard>> {
    let fenced =
        group.soft_state.timers.fence_late(name, at.now, |late| fence(Draft::new(name, group, at), late, None));
    if fenced.is_some() || group.soft_state.resolution.as_ref().is_none_or(|resolution| at.now < resolution.due) {
        return fenced;
    }

    let mut draft = Draft::new(name, group, at);
    draft.resolve_regexes();
    // A group may have more patterns than fit into a batch, and each pattern's record is valid alone. If a new
    // coordinator finds only some of them, the metadata hash shows that the group's topics have changed.
    Some(Outcome { is_divisible: true, ..draft.finish(None) })
}
