//! What offsets ask of a streams group: the questions of [`Group`](crate::group::Group).

use kafka_protocol::ResponseError;

use super::StreamsGroup;
use crate::group::membership::{COMMIT_WITH_MEMBER_EPOCH_VERSION, Committer, MayCommit};

impl StreamsGroup {
    pub(in crate::group) fn check_offset_commit<'a>(
        &'a self,
        committer: &Committer<'a>,
    ) -> Result<MayCommit<'a>, ResponseError> {
        if committer.needs_no_member(self.is_empty()) {
            return Ok(MayCommit::All);
        }
        let Committer { member_id, generation: member_epoch, is_transactional, version, .. } = *committer;
        let known = self.member_epoch(member_id)?;
        if !is_transactional && version < COMMIT_WITH_MEMBER_EPOCH_VERSION {
            return Err(ResponseError::UnsupportedVersion);
        }
        match member_epoch.cmp(&known) {
            std::cmp::Ordering::Equal => Ok(MayCommit::All),
            std::cmp::Ordering::Greater => Err(ResponseError::StaleMemberEpoch),
            std::cmp::Ordering::Less => Ok(MayCommit::ActiveSince { group: self, member_id, member_epoch }),
        }
    }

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

    pub(in crate::group) fn check_offset_fetch(
        &self,
        member_id: Option<&str>,
        member_epoch: i32,
    ) -> Result<(), ResponseError> {
        match member_id {
            None if member_epoch < 0 => Ok(()),
            None => Err(ResponseError::UnknownMemberId),
            Some(id) if self.member_epoch(id)? == member_epoch => Ok(()),
            Some(_) => Err(ResponseError::StaleMemberEpoch),
        }
    }

    pub(in crate::group) fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.is_empty() && self.topics.as_ref().is_some_and(|topology| topology.readers.contains_key(topic))
    }

    fn member_epoch(&self, id: &str) -> Result<i32, ResponseError> {
        if self.members.contains_key(id) {
            Ok(self.current_of(id).member_epoch)
        } else {
            Err(ResponseError::UnknownMemberId)
        }
    }
}
