//! Moves a member from its current assignment to its target assignment, one heartbeat at a time.
//!
//! ```text
//!            must revoke partitions                       has revoked all of them
//!   Stable ---------------------------> UnrevokedPartitions ----------------------> Stable, at the target epoch
//!     ^                                                          |
//!     |  the last one is free                                    |  others still own some of its target
//!     +----------------------- UnreleasedPartitions <------------+
//! ```
//!
//! A member gets a partition only after the previous owner has released it. Source: `CurrentAssignmentBuilder`.

use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use milena_metadata::image::MetadataImage;
use milena_protocol::TopicIdPartition;
use uuid::Uuid;

use super::member::{Member, MemberState};
use super::owned::{Owned, OwnedPartitions};
use super::state::ConsumerGroup;
use crate::group::error::GroupError;

/// The member's state as its heartbeat reports it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Report<'a> {
    /// The partitions that the member owns; `None` if the heartbeat omits them.
    pub(super) owned: Option<&'a [TopicPartitions]>,
    /// Whether the member has just changed its subscription. The partitions of unsubscribed topics are then revoked at
    /// once.
    pub(super) has_new_subscription: bool,
    /// Whether the member has missed the response with its current epoch. It may miss the next one, too, so its
    /// previous epoch stays valid.
    pub(super) has_previous_epoch: bool,
}

/// Returns the member after its next reconciliation step. It may be unchanged.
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
    /// Whether the member may still own any of these partitions. True if it has not reported its partitions.
    fn owns_any(&self, partitions: &OwnedPartitions) -> bool {
        self.owned.is_none_or(|topics| {
            topics.iter().any(|topic| {
                topic
                    .partitions
                    .iter()
                    .any(|partition| partitions.contains_key(&TopicIdPartition::new(topic.topic_id, *partition)))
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
        let is_in_target = |(TopicIdPartition { topic_id, partition }, _): &Owned| {
            let topic = target.binary_search_by(|(known, _)| known.cmp(topic_id));
            topic.is_ok_and(|index| target[index].1.binary_search(partition).is_ok())
        };
        let (kept, to_revoke): (Vec<Owned>, Vec<Owned>) = member.assigned.iter().partition(is_in_target);
        let to_revoke = OwnedPartitions::from(to_revoke);
        if !to_revoke.is_empty() && self.report.owns_any(&to_revoke) {
            return Member {
                state: MemberState::UnrevokedPartitions,
                assigned: kept.into(),
                pending_revocation: to_revoke,
                ..self.at_epoch(member.epoch)
            };
        }

        // The kept partitions are in the target, and both ascend.
        let mut kept = kept.into_iter().peekable();
        let mut assigned: Vec<Owned> = Vec::with_capacity(target.iter().map(|(_, partitions)| partitions.len()).sum());
        let mut state = MemberState::Stable;
        let mut is_taken = self.group.owners().other_than(self.id);
        for (topic_id, partitions) in target {
            for &partition in partitions {
                if let Some(owned) = kept.next_if(|(known, _)| *known == TopicIdPartition::new(topic_id, partition)) {
                    assigned.push(owned);
                } else if is_taken(topic_id, partition) {
                    state = MemberState::UnreleasedPartitions;
                } else {
                    assigned.push((TopicIdPartition::new(topic_id, partition), epoch));
                }
            }
        }
        Member {
            state,
            assigned: assigned.into(),
            pending_revocation: OwnedPartitions::default(),
            ..self.at_epoch(epoch)
        }
    }

    fn without_unsubscribed_topics(&self) -> Member {
        let member = self.member;
        let (kept, removed): (Vec<Owned>, Vec<Owned>) =
            member.assigned.iter().partition(|(id, _)| self.subscribes_to(id.topic_id));
        if removed.is_empty() {
            return member.clone();
        }
        let assigned = OwnedPartitions::from(kept);
        let pending_revocation: OwnedPartitions = member.pending_revocation.iter().chain(removed).collect();
        if self.report.owns_any(&pending_revocation) {
            let state = MemberState::UnrevokedPartitions;
            Member { state, assigned, pending_revocation, ..self.at_epoch(member.epoch) }
        } else {
            Member { assigned, ..self.at_epoch(member.epoch) }
        }
    }

    fn at_epoch(&self, epoch: i32) -> Member {
        let previous_epoch =
            if self.report.has_previous_epoch { self.member.previous_epoch } else { self.member.epoch };
        Member { epoch, previous_epoch, ..self.member.clone() }
    }

    /// The member's part of the target assignment, without topics that it does not subscribe to any more.
    fn target(&self) -> Vec<(Uuid, &[i32])> {
        let topics = self.group.target_assignment(self.id).into_iter().flat_map(|assignment| assignment.iter());
        topics
            .filter(|(topic_id, _)| self.subscribes_to(**topic_id))
            .map(|(topic_id, partitions)| (*topic_id, partitions.as_slice()))
            .collect()
    }

    fn subscribes_to(&self, topic_id: Uuid) -> bool {
        let Some(topic) = self.image.topics.by_id(topic_id) else { return false };
        let matched = self.member.regex().and_then(|regex| self.group.resolved_regexes().get(regex));
        self.member.metadata.subscribed_topic_names.binary_search(&topic.name).is_ok()
            || matched.is_some_and(|regex| regex.topics.binary_search(&topic.name).is_ok())
    }
}
