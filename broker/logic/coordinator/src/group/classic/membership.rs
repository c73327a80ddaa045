//! The checks of [`Group`](crate::group::Group) for a classic group: offset commits, deletions and retention.

use std::sync::Arc;

use kafka_protocol::ResponseError;

use super::{ClassicGroup, State};
use crate::group::GroupSoft;
use crate::group::consumer_protocol::CONSUMER;
use crate::group::membership::{Committer, RetentionStart};
use crate::shard::Millis;

impl ClassicGroup {
    /// Any client may commit without a generation while the group is empty. Members may commit in PreparingRebalance.
    /// In CompletingRebalance, only transactional commits are accepted.
    pub(in crate::group) fn check_offset_commit(&self, committer: &Committer<'_>) -> Result<(), ResponseError> {
        let &Committer { member_id, instance_id, generation, is_transactional, .. } = committer;
        if generation < 0 && self.state == State::Empty {
            return Ok(());
        }
        if generation >= 0 || !member_id.is_empty() || instance_id.is_some() {
            self.check_member(member_id, instance_id)?;
            if generation != self.generation {
                return Err(ResponseError::IllegalGeneration);
            }
        } else if !is_transactional {
            return Err(ResponseError::UnknownMemberId);
        }
        if !is_transactional && self.state == State::CompletingRebalance {
            return Err(ResponseError::RebalanceInProgress);
        }
        Ok(())
    }

    pub(in crate::group) fn touch_on_commit(&self, member_id: &str, now: Millis) -> Option<GroupSoft> {
        let (member_id, member) = self.members.get_key_value(member_id)?;
        Some(GroupSoft::Touch {
            group: Arc::clone(&self.group_id),
            member: Arc::clone(member_id),
            session_ends: now + Millis::from(member.session_timeout_ms),
        })
    }

    pub(in crate::group) fn check_offset_delete(&self) -> Result<(), ResponseError> {
        if self.state == State::Empty || self.is_of_consumers() { Ok(()) } else { Err(ResponseError::NonEmptyGroup) }
    }

    /// While the subscriptions of consumers are unknown, every topic counts as subscribed.
    pub(in crate::group) fn is_subscribed_to(&self, topic: &str) -> bool {
        match &self.subscribed_topics {
            Some(topics) => topics.contains(topic),
            None => self.is_of_consumers(),
        }
    }

    pub(in crate::group) fn retention_start(&self) -> RetentionStart {
        match (self.state, self.state_timestamp) {
            _ if self.protocol_type.is_none() => RetentionStart::Commit,
            (State::Empty, Some(since)) => RetentionStart::Empty(since),
            (State::Empty, None) => RetentionStart::Commit,
            (State::Stable, _) if self.subscribed_topics.is_some() => RetentionStart::Commit,
            _ => RetentionStart::Never,
        }
    }

    /// Whether the group's protocol type is `consumer`.
    pub(in crate::group) fn is_of_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }
}
