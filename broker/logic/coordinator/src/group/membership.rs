//! Checks that work on a group of any protocol: whether a member may commit, a topic is subscribed, or the group may be
//! deleted.
//!
//! A group id without a [`Group`] may still have offsets. Such a simple group has no members, accepts only commits
//! without a generation, and is deleted like an empty classic group. Source: `Group` and its implementations
//! `ClassicGroup`, `ConsumerGroup`, `ShareGroup` and `StreamsGroup`.

use std::cmp::Ordering;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_protocol::Timestamp;
use uuid::Uuid;

use super::consumer::ConsumerGroup;
use super::record::GroupRecord;
use super::share::ShareGroup;
use super::streams::StreamsGroup;
use super::{Group, GroupSoft};
use crate::shard::Millis;

/// The first version of OffsetCommit with a member epoch.
const COMMIT_WITH_MEMBER_EPOCH_VERSION: i16 = 9;

/// The client that commits offsets, as its request identifies it.
#[derive(Clone, Copy, Debug)]
pub struct Committer<'a> {
    /// Empty for a simple consumer.
    pub member_id: &'a str,
    /// `group.instance.id`
    pub instance_id: Option<&'a str>,
    /// Generation or member epoch, -1 for none.
    pub generation: i32,
    /// Whether it is a TxnOffsetCommit.
    pub is_transactional: bool,
    /// The version of OffsetCommit or TxnOffsetCommit.
    pub version: i16,
}

impl Committer<'_> {
    /// Whether it may commit for a consumer or streams group without being a member.
    fn needs_no_member(&self, is_group_empty: bool) -> bool {
        let has_no_identity = self.generation == -1 && self.member_id.is_empty() && self.instance_id.is_none();
        self.generation < 0 && is_group_empty || self.is_transactional && has_no_identity
    }
}

/// The epoch of a member of a consumer or streams group.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemberEpoch {
    pub(super) epoch: i32,
    /// Whether the member uses the classic protocol.
    pub(super) is_classic: bool,
}

impl MemberEpoch {
    /// The error for a wrong epoch, in the member's protocol.
    pub(super) fn mismatch(self) -> ResponseError {
        if self.is_classic { ResponseError::IllegalGeneration } else { ResponseError::StaleMemberEpoch }
    }
}

/// Which partitions a [`Committer`] may commit.
#[derive(Clone, Copy, Debug)]
pub enum MayCommit<'a> {
    All,
    /// The request has an old member epoch. The member may commit the partitions that it has owned since that epoch
    /// (KIP-1251).
    OwnedSince {
        group: &'a ConsumerGroup,
        member_id: &'a str,
        /// The epoch in the request.
        member_epoch: i32,
    },
    /// The same in a streams group: the partitions of the active tasks that it has had since then.
    ActiveSince {
        group: &'a StreamsGroup,
        member_id: &'a str,
        /// The epoch in the request.
        member_epoch: i32,
    },
}

impl MayCommit<'_> {
    /// Checks one partition. An error fails the whole request.
    pub fn check(&self, topic: &str, topic_id: Uuid, partition: i32) -> Result<(), ResponseError> {
        match self {
            MayCommit::All => Ok(()),
            MayCommit::OwnedSince { group, member_id, member_epoch } => {
                group.check_owned_since(member_id, *member_epoch, topic, topic_id, partition)
            }
            MayCommit::ActiveSince { group, member_id, member_epoch } => {
                group.check_active_since(member_id, *member_epoch, topic, partition)
            }
        }
    }
}

/// When `offsets.retention.minutes` begins for the offsets of topics that the group does not subscribe to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetentionStart {
    /// At each offset's commit.
    Commit,
    /// When the group lost its last member.
    Empty(Timestamp),
    /// The offsets do not expire in the group's current state.
    Never,
}

impl Group {
    /// Whether this member may commit now.
    pub fn check_offset_commit<'a>(&'a self, committer: &Committer<'a>) -> Result<MayCommit<'a>, ResponseError> {
        let Committer { member_id, generation: member_epoch, is_transactional, version, .. } = *committer;
        let (known, with_old_epoch) = match self {
            Group::Classic(group) => return group.check_offset_commit(committer).map(|()| MayCommit::All),
            Group::Share(_) => return Err(ResponseError::GroupIdNotFound),
            _ if committer.needs_no_member(self.is_empty()) => return Ok(MayCommit::All),
            Group::Consumer(group) => {
                (group.member_epoch(member_id)?, MayCommit::OwnedSince { group, member_id, member_epoch })
            }
            Group::Streams(group) => {
                (group.member_epoch(member_id)?, MayCommit::ActiveSince { group, member_id, member_epoch })
            }
        };

        if !is_transactional && !known.is_classic && version < COMMIT_WITH_MEMBER_EPOCH_VERSION {
            return Err(ResponseError::UnsupportedVersion);
        }
        match member_epoch.cmp(&known.epoch) {
            Ordering::Equal => Ok(MayCommit::All),
            Ordering::Greater => Err(known.mismatch()),
            Ordering::Less => Ok(with_old_epoch),
        }
    }

    /// Extends a classic member's session. Call it for a valid commit that is not transactional.
    pub fn touch_on_commit(&self, member_id: &str, now: Millis) -> Option<GroupSoft> {
        match self {
            Group::Classic(group) => group.touch_on_commit(member_id, now),
            Group::Consumer(_) | Group::Share(_) | Group::Streams(_) => None,
        }
    }

    /// Checks that this member may fetch offsets. A client that is not a member passes `None` and -1.
    pub fn check_offset_fetch(&self, member_id: Option<&str>, member_epoch: i32) -> Result<(), ResponseError> {
        let known = match (self, member_id) {
            (Group::Classic(_) | Group::Share(_), _) => return Ok(()),
            (_, None) if member_epoch < 0 => return Ok(()),
            (_, None) => return Err(ResponseError::UnknownMemberId),
            (Group::Consumer(group), Some(id)) => group.member_epoch(id)?,
            (Group::Streams(group), Some(id)) => group.member_epoch(id)?,
        };
        if member_epoch == known.epoch { Ok(()) } else { Err(known.mismatch()) }
    }

    /// Whether offsets may be deleted at all; those of subscribed topics may not ([`Group::is_subscribed_to`]).
    pub fn check_offset_delete(&self) -> Result<(), ResponseError> {
        match self {
            Group::Classic(group) => group.check_offset_delete(),
            Group::Consumer(_) | Group::Streams(_) => Ok(()),
            Group::Share(_) => Err(ResponseError::GroupIdNotFound),
        }
    }

    /// Whether a member reads the topic, as far as is known: offsets of such topics neither expire nor can be deleted.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        match self {
            Group::Classic(group) => group.is_subscribed_to(topic),
            Group::Consumer(group) => group.is_subscribed_to(topic),
            Group::Share(_) => false,
            Group::Streams(group) => group.is_subscribed_to(topic),
        }
    }

    /// When retention begins for the offsets of unsubscribed topics.
    pub fn retention_start(&self) -> RetentionStart {
        match self {
            Group::Classic(group) => group.retention_start(),
            Group::Consumer(_) | Group::Share(_) | Group::Streams(_) => RetentionStart::Commit,
        }
    }

    /// Whether the group has no members.
    pub fn is_empty(&self) -> bool {
        match self {
            Group::Classic(group) => group.is_empty(),
            Group::Consumer(group) => group.is_empty(),
            Group::Share(group) => group.is_empty(),
            Group::Streams(group) => group.is_empty(),
        }
    }

    /// Whether the group is deleted when its last offset expires. A share group is only deleted on request.
    pub fn may_expire(&self) -> bool {
        self.is_empty() && !matches!(self, Group::Share(_))
    }

    /// Its type, as ListGroups names it.
    pub fn type_name(&self) -> &'static str {
        match self {
            Group::Classic(_) => "classic",
            Group::Consumer(_) => "consumer",
            Group::Share(_) => "share",
            Group::Streams(_) => "streams",
        }
    }

    /// Whether the group may be deleted.
    pub fn check_delete(&self) -> Result<(), ResponseError> {
        if self.is_empty() { Ok(()) } else { Err(ResponseError::NonEmptyGroup) }
    }

    /// The group's state as Kafka shows it.
    pub fn state_name(&self) -> &'static str {
        match self {
            Group::Classic(group) => group.state_name(),
            Group::Consumer(group) => group.state_name(),
            Group::Share(group) => group.state_name(),
            Group::Streams(group) => group.state_name(),
        }
    }
}

/// Appends the tombstones of a group, without those of its offsets. `None` is a simple group.
pub fn group_tombstones(group: Option<&Group>, name: &Arc<str>, records: &mut Vec<GroupRecord>) {
    match group {
        Some(Group::Consumer(group)) => group.tombstones(name, records),
        Some(Group::Share(_)) => records.extend(ShareGroup::tombstones(name)),
        Some(Group::Streams(_)) => records.extend(StreamsGroup::tombstones(name)),
        Some(Group::Classic(_)) | None => {
            records.push(GroupRecord::GroupMetadata { group: Arc::clone(name), value: None });
        }
    }
}
