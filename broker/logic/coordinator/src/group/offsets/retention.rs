//! Expires offsets `offsets.retention.minutes` after their commit, or after their group has lost its last member.
//!
//! Every `offsets.retention.check.interval.ms`, all groups are scanned in the order of their names, a limited number in
//! each step. An offset does not expire while its topic is subscribed, or while an open transaction is about to replace
//! it. An empty group without offsets is deleted too. Source: `OffsetMetadataManager.cleanupExpiredOffsets`,
//! `OffsetExpirationConditionImpl`.

use std::ops::Bound;
use std::sync::Arc;

use milena_protocol::Timestamp;
use milena_protocol::types::NO_TIMESTAMP;

use super::{Committed, Key, OffsetsSoft};
use crate::group::membership::{RetentionStart, group_tombstones};
use crate::group::record::GroupRecord;
use crate::group::{Group, GroupMoment, GroupShard, GroupSoft};
use crate::shard::Outcome;

/// Maximum tombstones of offsets in one step.
const RECORDS_MAX: usize = 1_000;
/// A step ends after it has scanned this many groups and offsets. A group is always scanned completely.
const SCANNED_MAX: usize = 10_000;

pub(in crate::group) fn loaded(at: GroupMoment<'_>) -> OffsetsSoft {
    OffsetsSoft::CheckRetention { at: at.now + at.settings.offsets_retention_check_interval_ms, after: None }
}

/// Runs the next step of the retention check.
pub(in crate::group) fn expire(shard: &GroupShard, at: GroupMoment<'_>) -> Outcome<GroupShard> {
    let Some((_, after)) = shard.offsets.retention.as_ref().filter(|(due, _)| *due <= at.now) else {
        return Outcome::default();
    };
    let mut after = after.clone();
    let mut records = if after.is_none() { shard.offsets.kept.tombstones(at.image) } else { Vec::new() };
    let mut scanned = 0;
    let next = loop {
        let Some(name) = next_group(shard, after.as_deref()) else { break loaded(at) };
        scanned += 1 + expire_group(shard, at, name, &mut records);
        if records.len() < RECORDS_MAX {
            after = Some(Arc::clone(name));
        }
        if records.len() >= RECORDS_MAX || scanned >= SCANNED_MAX {
            break OffsetsSoft::CheckRetention { at: at.now, after };
        }
    };
    Outcome { records, soft: vec![GroupSoft::Offsets(next)], is_divisible: true, ..Outcome::default() }
}

/// The next name that has members, records or offsets.
fn next_group<'a>(shard: &'a GroupShard, after: Option<&str>) -> Option<&'a Arc<str>> {
    let from = after.map_or(Bound::Unbounded, Bound::Excluded);
    let group = shard.groups.range::<str, _>((from, Bound::Unbounded)).next().map(|(name, _)| name);
    group.into_iter().chain(shard.offsets.groups.iter_after(after).next()).min()
}

/// Appends the tombstones of a group's expired offsets, up to `RECORDS_MAX`, and those of the group if no offset is
/// left. Returns the number of scanned offsets.
fn expire_group(shard: &GroupShard, at: GroupMoment<'_>, name: &Arc<str>, records: &mut Vec<GroupRecord>) -> usize {
    let offsets = &shard.offsets;
    let group = shard.groups.get(name);
    let start = group.map_or(RetentionStart::Commit, Group::retention_start);
    let mut count = 0;
    let mut is_all_expired = true;
    if let Some(id) = offsets.groups.find(name) {
        let mut topic = None;
        for (key, offset) in offsets.committed.range(Key::all_of(id)) {
            count += 1;
            let is_subscribed = match topic {
                Some((topic, is_subscribed)) if topic == key.topic => is_subscribed,
                _ => group.is_some_and(|group| group.is_subscribed_to(offsets.topics.name(key.topic))),
            };
            topic = Some((key.topic, is_subscribed));
            let is_expired = !is_subscribed && offset.is_expired(at, start) && !offsets.pending.contains(*key);
            if is_expired && records.len() < RECORDS_MAX {
                records.push(offsets.tombstone(*key));
            } else {
                is_all_expired = false;
            }
        }
        is_all_expired &= offsets.pending.of_group(id).next().is_none();
    }
    if is_all_expired && group.is_none_or(Group::may_expire) {
        group_tombstones(group, name, records);
    }
    count
}

impl Committed {
    fn is_expired(&self, at: GroupMoment<'_>, start: RetentionStart) -> bool {
        let start = match start {
            RetentionStart::Commit => self.value.commit_timestamp,
            // A mirror renews its offsets in an empty group.
            RetentionStart::Empty(since) if self.value.is_copy => since.max(self.value.commit_timestamp),
            RetentionStart::Empty(since) => since,
            RetentionStart::Never => return false,
        };
        if self.value.expire_timestamp != NO_TIMESTAMP {
            return at.expiry_time >= self.value.expire_timestamp;
        }
        at.expiry_time.saturating_sub(start) >= Timestamp::from(at.settings.offsets_retention_minutes) * 60_000
    }
}
