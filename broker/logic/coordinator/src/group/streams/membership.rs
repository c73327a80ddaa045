//! The checks of [`Group`](crate::group::Group) for the offsets of a streams group.

use kafka_protocol::ResponseError;

use super::StreamsGroup;
use crate::group::membership::MemberEpoch;

impl StreamsGroup {
    /// Checks that the member has had the active task of a partition since `member_epoch`.
    pub(in crate::group) fn check_active_since(
        &self,
        member_id: &str,
        member_epoch: i32,
        topic: &str,
        partition: i32,
    ) -> Result<(), ResponseError> {
        let since = || {
            let (subtopology, member) = (self.topics.as_ref()?.readers.get(topic)?, self.current.get(member_id)?);
            let held = member.active_tasks.iter().chain(&member.active_tasks_pending_revocation);
            held.filter(|tasks| tasks.subtopology_id == *subtopology).find_map(|tasks| {
                let index = tasks.partitions.binary_search(&partition).ok()?;
                Some(
                    *tasks
                        .assignment_epochs
                        .as_ref()
                        .and_then(|epochs| epochs.get(index))
                        .unwrap_or(&member.member_epoch),
                )
            })
        };
        if since().is_some_and(|since| since <= member_epoch) { Ok(()) } else { Err(ResponseError::StaleMemberEpoch) }
    }

    pub(in crate::group) fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.is_empty() && self.topics.as_ref().is_some_and(|topology| topology.readers.contains_key(topic))
    }

    pub(in crate::group) fn member_epoch(&self, id: &str) -> Result<MemberEpoch, ResponseError> {
        if self.members.contains_key(id) {
            Ok(MemberEpoch { epoch: self.current_of(id).member_epoch, is_classic: false })
        } else {
            Err(ResponseError::UnknownMemberId)
        }
    }
}
