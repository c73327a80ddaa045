//! How a member comes from what it owns to its part of the target assignment, one heartbeat at a time.
//!
//! ```text
//!            must give something back                     everything it gave back
//!   Stable ---------------------------> UnrevokedPartitions ----------------------> Stable, at the target epoch
//!     ^                                                          |
//!     |  the last one is free                                    |  others still own some of its target
//!     +----------------------- UnreleasedPartitions <------------+
//! ```
//!
//! A partition is given to a member only when nobody owns it any more. Source: `CurrentAssignmentBuilder`.

use std::collections::BTreeSet;

use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use milena_metadata::image::MetadataImage;
use uuid::Uuid;

use super::member::{Member, MemberState, OwnedPartitions};
use super::state::ConsumerGroup;
use crate::group::error::GroupError;

/// What a member's heartbeat tells about it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Report<'a> {
    /// The partitions that it owns; `None` if it does not say.
    pub(super) owned: Option<&'a [TopicPartitions]>,
    /// Whether it has just changed its subscription: topics that are not in it any more are taken away at once.
    pub(super) has_new_subscription: bool,
}

/// The member's next step, which may be none.
pub(super) fn next_step(
    group: &ConsumerGroup,
    id: &str,
    member: &Member,
    report: Report<'_>,
    image: &MetadataImage,
) -> Result<Member, GroupError> {
    let step = Step { group, id, member, report, image };
    Ok(match member.state {
        MemberState::Stable if member.epoch != group.assignment_epoch => step.towards_target(),
        MemberState::UnrevokedPartitions if !report.owns_any(&member.pending_revocation) => step.towards_target(),
        MemberState::Stable | MemberState::UnrevokedPartitions if report.has_new_subscription => {
            step.without_unsubscribed_topics()
        }
        MemberState::Stable | MemberState::UnrevokedPartitions => member.clone(),
        MemberState::UnreleasedPartitions => step.towards_target(),
        MemberState::Unknown if report.owned.is_some_and(<[_]>::is_empty) => step.towards_target(),
        MemberState::Unknown => return Err(GroupError::UnknownMemberState),
    })
}

impl Report<'_> {
    /// Whether the member still owns any of these partitions, as far as is known.
    fn owns_any(&self, partitions: &OwnedPartitions) -> bool {
        self.owned.is_none_or(|topics| {
            topics.iter().any(|topic| {
                topic.partitions.iter().any(|partition| partitions.contains_key(&(topic.topic_id, *partition)))
            })
        })
    }
}

struct Step<'a> {
    group: &'a ConsumerGroup,
    id: &'a str,
    member: &'a Member,
    report: Report<'a>,
    image: &'a MetadataImage,
}

impl Step<'_> {
    fn towards_target(&self) -> Member {
        let (member, epoch) = (self.member, self.group.assignment_epoch);
        let target = self.target();
        let (mut assigned, to_revoke): (OwnedPartitions, OwnedPartitions) =
            member.assigned.iter().partition(|(partition, _)| target.contains(*partition));
        if !to_revoke.is_empty() && self.report.owns_any(&to_revoke) {
            return Member {
                state: MemberState::UnrevokedPartitions,
                assigned,
                pending_revocation: to_revoke,
                ..self.at_epoch(member.epoch)
            };
        }
        let mut state = MemberState::Stable;
        for (topic_id, partition) in target {
            if assigned.contains_key(&(topic_id, partition)) {
                continue;
            }
            if self.group.owner(topic_id, partition).is_some_and(|owner| &**owner != self.id) {
                state = MemberState::UnreleasedPartitions;
            } else {
                assigned.insert((topic_id, partition), epoch);
            }
        }
        Member { state, assigned, pending_revocation: OwnedPartitions::new(), ..self.at_epoch(epoch) }
    }

    fn without_unsubscribed_topics(&self) -> Member {
        let member = self.member;
        let (assigned, removed): (OwnedPartitions, OwnedPartitions) =
            member.assigned.iter().partition(|((topic_id, _), _)| self.subscribes_to(*topic_id));
        if removed.is_empty() {
            return member.clone();
        }
        let mut pending_revocation = member.pending_revocation.clone();
        pending_revocation.extend(removed);
        if self.report.owns_any(&pending_revocation) {
            let state = MemberState::UnrevokedPartitions;
            Member { state, assigned, pending_revocation, ..self.at_epoch(member.epoch) }
        } else {
            Member { assigned, ..self.at_epoch(member.epoch) }
        }
    }

    fn at_epoch(&self, epoch: i32) -> Member {
        Member { epoch, previous_epoch: self.member.epoch, ..self.member.clone() }
    }

    /// The member's part of the target assignment, without topics that it does not subscribe to any more.
    fn target(&self) -> BTreeSet<(Uuid, i32)> {
        let topics = self.group.target_assignment(self.id).into_iter().flat_map(|assignment| assignment.iter());
        topics
            .filter(|(topic_id, _)| self.subscribes_to(**topic_id))
            .flat_map(|(topic_id, partitions)| partitions.iter().map(|partition| (*topic_id, *partition)))
            .collect()
    }

    fn subscribes_to(&self, topic_id: Uuid) -> bool {
        let Some(topic) = self.image.topics.by_id(topic_id) else { return false };
        let matched = self.member.regex().and_then(|regex| self.group.resolved_regexes().get(regex));
        self.member.metadata.subscribed_topic_names.binary_search(&topic.name).is_ok()
            || matched.is_some_and(|regex| regex.topics.binary_search(&topic.name).is_ok())
    }
}
