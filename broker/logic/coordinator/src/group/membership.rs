//! What others ask of a group, whichever protocol it speaks: may this member commit, is this topic subscribed, may the group go.
//!
//! A name without a [`Group`] may still have offsets (a simple group): then there are no members to ask, and only a commit
//! without a generation is fine. It is deleted as an empty classic group is. Source: `Group` and its implementations `ClassicGroup`, `ConsumerGroup`,
//! `ShareGroup` and `StreamsGroup`.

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

/// Who commits offsets, as its request says.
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
    /// Whether the member speaks the classic protocol.
    pub(super) is_classic: bool,
}

impl MemberEpoch {
    /// The error for another epoch, in the member's protocol.
    pub(super) fn mismatch(self) -> ResponseError {
        if self.is_classic { ResponseError::IllegalGeneration } else { ResponseError::StaleMemberEpoch }
    }
}

/// Which partitions a [`Committer`] may commit.
#[derive(Clone, Copy, Debug)]
pub enum MayCommit<'a> {
    All,
    /// Its member epoch is an old one: those that it has owned since then (KIP-1251).
    OwnedSince {
        group: &'a ConsumerGroup,
        /// The member's id.
        member_id: &'a str,
        /// The epoch that it believes in.
        member_epoch: i32,
    },
    /// The same in a streams group: the partitions of the active tasks that it has had since then.
    ActiveSince {
        group: &'a StreamsGroup,
        /// The member's id.
        member_id: &'a str,
        /// The epoch that it believes in.
        member_epoch: i32,
    },
}

impl MayCommit<'_> {
    /// Asks for one partition; an error refuses the whole request.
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

/// From when on `offsets.retention.minutes` count for offsets of topics that a group is not subscribed to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetentionStart {
    /// Each from its own commit.
    Commit,
    /// All from the moment when the group lost its last member.
    Empty(Timestamp),
    /// Not now.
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

    /// A commit that was not transactional and passed its check shows that the member lives.
    pub fn touch_on_commit(&self, member_id: &str, now: Millis) -> Option<GroupSoft> {
        match self {
            Group::Classic(group) => group.touch_on_commit(member_id, now),
            Group::Consumer(_) | Group::Share(_) | Group::Streams(_) => None,
        }
    }

    /// Whether this member may read offsets; `None` and -1 for those who are no members.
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

    /// From when on offsets that are not subscribed to age.
    pub fn retention_start(&self) -> RetentionStart {
        match self {
            Group::Classic(group) => group.retention_start(),
            Group::Consumer(_) | Group::Share(_) | Group::Streams(_) => RetentionStart::Commit,
        }
    }

    /// Whether nobody is in the group.
    pub fn is_empty(&self) -> bool {
        match self {
            Group::Classic(group) => group.is_empty(),
            Group::Consumer(group) => group.is_empty(),
            Group::Share(group) => group.is_empty(),
            Group::Streams(group) => group.is_empty(),
        }
    }

    /// Whether the group goes with its last offset. A share group stays until it is deleted.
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

/// What deletes a group, its offsets excluded; `None` is a simple group.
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
