//! Members of a consumer group that use the classic protocol. The coordinator assigns partitions to them as to any
//! other member.
//!
//! ```text
//!   JoinGroup   takes the member a step towards the target assignment; its generation is its member epoch; no leader
//!   SyncGroup   brings what the member owns now
//!   Heartbeat   says REBALANCE_IN_PROGRESS when there is another step to take
//! ```
//!
//! No request is parked: a member that waits for partitions continues with those that it has. A member that does not
//! join or sync in time is fenced. Classic members come from an upgraded classic group, or join directly unless
//! `group.consumer.migration.policy` is `disabled`. Source: `GroupMetadataManager.classicGroup*ToConsumerGroup`.

mod heartbeat;
mod join;
mod leave;
mod sync;
#[cfg(test)]
pub(super) mod test_client;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::ResponseError;

use super::ConsumerGroup;
use super::heartbeat::check_static_member;
use super::member::Member;
use crate::group::record::ClassicMemberMetadata;
use crate::group::timers::Timers;
use crate::group::{Group, GroupMoment, GroupSoft};
use crate::shard::Millis;

pub(in crate::group) use heartbeat::heartbeat;
pub(in crate::group) use join::join;
pub(in crate::group) use leave::leave;
pub(in crate::group) use sync::sync;

/// The member that has sent a request of the classic protocol.
struct ClassicCaller<'a> {
    group: &'a ConsumerGroup,
    id: &'a Arc<str>,
    member: &'a Member,
    classic: &'a ClassicMemberMetadata,
}

impl<'a> ClassicCaller<'a> {
    /// Checks that the member exists, uses the classic protocol, and has this generation.
    fn check(
        group: &'a ConsumerGroup,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<Self, ResponseError> {
        let (id, member) = check_member(group, member_id, instance_id)?;
        let classic = member.metadata.classic_member_metadata.as_ref().ok_or(ResponseError::UnknownMemberId)?;
        if generation != member.epoch {
            return Err(ResponseError::IllegalGeneration);
        }
        Ok(Self { group, id, member, classic })
    }

    /// The protocol that its JoinGroup response named, and its subscription.
    fn protocol(&self) -> Option<&'a (Arc<str>, Bytes)> {
        self.classic.supported_protocols.first()
    }

    fn session_ends(&self, at: GroupMoment<'_>) -> Millis {
        at.now + Millis::from(self.classic.session_timeout_ms)
    }

    /// Returns the soft change that updates the member's timers.
    fn update_timers(&self, group_id: &str, update: impl FnOnce(&mut Timers)) -> GroupSoft {
        let mut group = self.group.clone();
        group.soft_state.timers.update(self.id, update);
        GroupSoft::Put(group_id.into(), Group::Consumer(Arc::new(group)))
    }

    /// The deadline for a rejoin that is requested now.
    fn join_ends(&self, at: GroupMoment<'_>) -> Millis {
        at.now + Millis::from(self.member.metadata.rebalance_timeout_ms)
    }
}

/// Checks that a member of either protocol exists and owns its instance id.
fn check_member<'a>(
    group: &'a ConsumerGroup,
    member_id: &str,
    instance_id: Option<&str>,
) -> Result<(&'a Arc<str>, &'a Member), ResponseError> {
    if let Some(instance_id) = instance_id {
        check_static_member(group, &member_id.into(), &instance_id.into()).map_err(|error| error.code())?;
    }
    group.members().get_key_value(member_id).map(|(id, member)| (id, &**member)).ok_or(ResponseError::UnknownMemberId)
}
