//! Share sessions: the partitions that a member fetches from this broker, and the epoch of its next request.
//!
//! A session belongs to the connection that opened it. Source: `ShareSessionCache`, `SharePartitionManager.newContext`.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_protocol::TopicIdPartition;

/// The epoch of the request that opens a session.
const INITIAL_EPOCH: i32 = 0;
/// The epoch of the request that ends a session.
pub const FINAL_EPOCH: i32 = -1;
/// Maximum partitions of all sessions together. Each takes about 40 bytes.
const PARTITIONS_MAX: usize = 1_000_000;

/// A member of a share group.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Member {
    /// The group's id.
    pub group: Arc<str>,
    /// The id that the member chose.
    pub id: Arc<str>,
}

/// The share sessions of a broker.
#[derive(Debug, Default)]
pub struct Sessions {
    by_member: BTreeMap<Member, Session>,
    partition_count: usize,
}

#[derive(Debug)]
struct Session {
    connection: u64,
    next_epoch: i32,
    /// For each partition, whether the next response must include it even without records.
    partitions: BTreeMap<TopicIdPartition, bool>,
    /// The next fetch begins after the partition that was served first. So each partition is sometimes first, where
    /// even a large batch fits.
    served_first: Option<TopicIdPartition>,
    /// Whether the present fetch has served a partition.
    has_served: bool,
}

impl Sessions {
    /// The number of sessions, and of their partitions.
    pub fn counts(&self) -> (usize, usize) {
        (self.by_member.len(), self.partition_count)
    }

    /// Whether a member of this group has a session.
    pub fn has_group(&self, group: &Arc<str>) -> bool {
        let first = Member { group: Arc::clone(group), id: Arc::default() };
        self.by_member.range(first..).next().is_some_and(|(member, _)| member.group == *group)
    }

    /// Opens or replaces a member's session, for a ShareFetch with epoch 0.
    ///
    /// # Errors
    /// SHARE_SESSION_LIMIT_REACHED.
    pub fn open(&mut self, member: &Member, connection: u64, sessions_max: usize) -> Result<(), ResponseError> {
        self.end(member);
        if self.by_member.len() >= sessions_max {
            return Err(ResponseError::ShareSessionLimitReached);
        }
        let session =
            Session { connection, next_epoch: 1, partitions: BTreeMap::new(), served_first: None, has_served: false };
        self.by_member.insert(member.clone(), session);
        Ok(())
    }

    /// As [`Sessions::proceed`] for a ShareFetch, which must come from the session's connection. Otherwise a late fetch
    /// from a connection that the member has given up could acquire records.
    ///
    /// # Errors
    /// SHARE_SESSION_NOT_FOUND, INVALID_SHARE_SESSION_EPOCH.
    pub fn proceed_on(&mut self, member: &Member, connection: u64, epoch: i32) -> Result<(), ResponseError> {
        if self.by_member.get(member).is_some_and(|session| session.connection != connection) {
            return Err(ResponseError::ShareSessionNotFound);
        }
        self.proceed(member, epoch)
    }

    /// Checks the epoch of any later request, and expects the next one.
    ///
    /// A ShareAcknowledge may come from any connection, because franz-go 1.21.0 to 1.22.0 sends it on a second one.
    ///
    /// # Errors
    /// SHARE_SESSION_NOT_FOUND, INVALID_SHARE_SESSION_EPOCH.
    pub fn proceed(&mut self, member: &Member, epoch: i32) -> Result<(), ResponseError> {
        if epoch == INITIAL_EPOCH {
            return Err(ResponseError::InvalidShareSessionEpoch);
        }
        let session = self.by_member.get_mut(member).ok_or(ResponseError::ShareSessionNotFound)?;
        if epoch == session.next_epoch {
            session.next_epoch = epoch.checked_add(1).unwrap_or(1);
        } else if epoch != FINAL_EPOCH {
            return Err(ResponseError::InvalidShareSessionEpoch);
        }
        Ok(())
    }

    /// The partitions of a member's session, if it has one.
    pub fn partitions(&self, member: &Member) -> Vec<TopicIdPartition> {
        self.by_member.get(member).into_iter().flat_map(|session| session.partitions.keys().copied()).collect()
    }

    /// Returns the `named` partitions that are not in the member's session.
    pub fn lacking(&self, member: &Member, named: impl Iterator<Item = TopicIdPartition>) -> Vec<TopicIdPartition> {
        let session = self.by_member.get(member);
        named.filter(|partition| session.is_some_and(|session| !session.partitions.contains_key(partition))).collect()
    }

    /// Changes the partitions of a session, and returns all of them in the order in which to fetch.
    ///
    /// # Errors
    /// SHARE_SESSION_NOT_FOUND. SHARE_SESSION_LIMIT_REACHED if the sessions have too many partitions: end this one then.
    pub fn update(
        &mut self,
        member: &Member,
        added: impl Iterator<Item = TopicIdPartition>,
        forgotten: impl Iterator<Item = TopicIdPartition>,
    ) -> Result<Vec<TopicIdPartition>, ResponseError> {
        let session = self.by_member.get_mut(member).ok_or(ResponseError::ShareSessionNotFound)?;
        for partition in added {
            if self.partition_count >= PARTITIONS_MAX {
                return Err(ResponseError::ShareSessionLimitReached);
            }
            self.partition_count += usize::from(session.partitions.insert(partition, true).is_none());
        }
        for partition in forgotten {
            self.partition_count -= usize::from(session.partitions.remove(&partition).is_some());
        }

        let mut partitions: Vec<TopicIdPartition> = session.partitions.keys().copied().collect();
        let turn = partitions.partition_point(|partition| Some(*partition) <= session.served_first);
        partitions.rotate_left(turn);
        session.has_served = false;
        Ok(partitions)
    }

    /// Notes a partition's result, and returns whether the response must include the partition. Call it in the order of
    /// the fetch.
    pub fn must_respond(
        &mut self,
        member: &Member,
        partition: TopicIdPartition,
        has_records: bool,
        has_error: bool,
    ) -> bool {
        let Some(session) = self.by_member.get_mut(member) else { return true };
        if has_records && !std::mem::replace(&mut session.has_served, true) {
            session.served_first = Some(partition);
        }
        let is_due = session.partitions.get_mut(&partition).is_some_and(|is_due| std::mem::replace(is_due, has_error));
        is_due || has_records || has_error
    }

    /// Ends a member's session, if it has one.
    pub fn end(&mut self, member: &Member) {
        self.partition_count -= self.by_member.remove(member).map_or(0, |session| session.partitions.len());
    }

    /// The members whose sessions belong to this connection.
    pub fn of_connection(&self, connection: u64) -> Vec<Member> {
        let sessions = self.by_member.iter().filter(|(_, session)| session.connection == connection);
        sessions.map(|(member, _)| member.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn member(group: &str, id: &str) -> Member {
        Member { group: group.into(), id: id.into() }
    }

    fn update(sessions: &mut Sessions, added: &[i32], forgotten: &[i32]) -> Vec<i32> {
        let ids = |indexes: &[i32]| {
            indexes.iter().map(|index| TopicIdPartition::new(Uuid::nil(), *index)).collect::<Vec<_>>().into_iter()
        };
        let partitions = sessions.update(&member("g", "a"), ids(added), ids(forgotten)).unwrap();
        partitions.into_iter().map(|id| id.partition).collect()
    }

    #[test]
    fn each_request_has_the_next_epoch() {
        let (mut sessions, one) = (Sessions::default(), member("g", "a"));
        assert_eq!(sessions.proceed(&one, 1), Err(ResponseError::ShareSessionNotFound));
        sessions.open(&one, 7, 10).unwrap();
        for (epoch, is_right) in [(2, false), (0, false), (1, true), (1, false), (-2, false), (2, true), (-1, true)] {
            assert_eq!(sessions.proceed(&one, epoch).is_ok(), is_right, "{epoch}");
        }
    }

    #[test]
    fn a_member_may_replace_its_session_when_all_are_taken() {
        let mut sessions = Sessions::default();
        sessions.open(&member("g", "a"), 7, 1).unwrap();
        update(&mut sessions, &[1, 2], &[]);
        assert_eq!(sessions.open(&member("h", "a"), 7, 1), Err(ResponseError::ShareSessionLimitReached));
        sessions.open(&member("g", "a"), 8, 1).unwrap();

        assert_eq!(sessions.counts(), (1, 0));
        assert_eq!((sessions.of_connection(7), sessions.of_connection(8)), (vec![], vec![member("g", "a")]));
        assert_eq!(["f", "g", "h"].map(|group| sessions.has_group(&group.into())), [false, true, false]);
    }

    /// Fetches began after the last partition with records. Between two busy ones, a large batch never came first.
    #[test]
    fn partitions_take_turns() {
        let mut sessions = Sessions::default();
        sessions.open(&member("g", "a"), 7, 1).unwrap();
        assert_eq!(update(&mut sessions, &[2, 0, 1, 1, 3], &[3]), [0, 1, 2]);
        for expected in [[1, 2, 0], [2, 0, 1], [0, 1, 2]] {
            for served in [expected[2], expected[1]] {
                sessions.must_respond(&member("g", "a"), TopicIdPartition::new(Uuid::nil(), served), true, false);
            }
            assert_eq!(update(&mut sessions, &[], &[]), expected);
        }
        assert_eq!(sessions.counts(), (1, 3));
    }

    #[test]
    fn an_empty_partition_is_answered_when_it_is_new_and_after_an_error() {
        let mut sessions = Sessions::default();
        sessions.open(&member("g", "a"), 7, 1).unwrap();
        update(&mut sessions, &[0], &[]);
        let responds = [false, false, true, false, false].map(|has_error| {
            sessions.must_respond(&member("g", "a"), TopicIdPartition::new(Uuid::nil(), 0), false, has_error)
        });
        assert_eq!(responds, [true, false, true, true, false]);
    }

    #[test]
    fn all_sessions_together_have_a_bounded_number_of_partitions() {
        let mut sessions = Sessions { partition_count: PARTITIONS_MAX - 1, ..Sessions::default() };
        sessions.open(&member("g", "a"), 7, 1).unwrap();
        let added = [TopicIdPartition::new(Uuid::nil(), 0), TopicIdPartition::new(Uuid::nil(), 1)].into_iter();
        let refused = sessions.update(&member("g", "a"), added, std::iter::empty());
        assert_eq!(refused, Err(ResponseError::ShareSessionLimitReached));
        sessions.end(&member("g", "a"));
        assert_eq!(sessions.counts(), (0, PARTITIONS_MAX - 1));
    }
}
