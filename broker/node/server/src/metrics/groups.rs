//! The recent history of groups. The doctor uses it to distinguish a slow consumer from a stalled one.

use std::collections::BTreeMap;

use milena_metrics::activity::GroupPast;
use milena_protocol::Timestamp;
use parking_lot::Mutex;

use super::clients::{Connected, TEXT_BYTES_MAX};

const GROUPS_MAX: usize = 1_000;
const MINUTE_MS: i64 = 60_000;
/// After this time without an event, a group may be evicted from the table, and its count of expulsions restarts.
const QUIET_MS: i64 = 15 * MINUTE_MS;

/// The groups that this broker has coordinated.
#[derive(Debug, Default)]
pub(crate) struct Groups(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    groups: BTreeMap<String, GroupPast>,
    next_sweep: Timestamp,
}

impl Groups {
    /// Records an offset commit. `digest` is a hash of the committed offsets.
    pub(crate) fn on_commit(&self, now: Timestamp, connection: &Connected, group: &str, digest: u64) {
        let previous = connection.last_commit.lock().replace((now, digest));
        if previous.is_none_or(|(_, before)| before != digest) {
            let pace_ms = now - previous.map_or(connection.opened, |(time, _)| time);
            self.change(now, group, |past| (past.moved_ms, past.pace_ms) = (now, pace_ms));
        }
    }

    /// Records that a member was removed from its group, because it did not poll or send heartbeats in time.
    pub(crate) fn on_expulsion(&self, now: Timestamp, connection: &Connected, group: &str) {
        self.change(now, group, |past| {
            past.expulsions = if now - past.expelled_ms < QUIET_MS { past.expulsions + 1 } else { 1 };
            (past.expelled_ms, past.expelled_client) = (now, connection.peer().client_id);
        });
    }

    pub(crate) fn all(&self) -> Vec<GroupPast> {
        self.0.lock().groups.values().cloned().collect()
    }

    fn change(&self, now: Timestamp, group: &str, change: impl FnOnce(&mut GroupPast)) {
        let Table { groups, next_sweep } = &mut *self.0.lock();
        if let Some(past) = groups.get_mut(group) {
            return change(past);
        }
        if groups.len() >= GROUPS_MAX && now >= *next_sweep {
            groups.retain(|_, past| now - past.moved_ms.max(past.expelled_ms) < QUIET_MS);
            *next_sweep = now + MINUTE_MS;
        }
        if groups.len() < GROUPS_MAX && group.len() <= TEXT_BYTES_MAX {
            let new = GroupPast { group: group.to_owned(), ..GroupPast::default() };
            change(groups.entry(group.to_owned()).or_insert(new));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_commit_is_no_move() {
        let (groups, connection) = (Groups::default(), Connected::default());
        for (now, digest) in [(5_000, 1), (10_000, 1), (15_000, 2), (20_000, 2)] {
            groups.on_commit(now, &connection, "shop", digest);
        }
        assert_eq!(groups.all().iter().map(|it| (it.moved_ms, it.pace_ms)).collect::<Vec<_>>(), [(15_000, 5_000)]);
    }

    #[test]
    fn a_full_table_takes_a_new_group_only_in_the_place_of_quiet_ones() {
        let (groups, connection) = (Groups::default(), Connected::default());
        (0..2 * GROUPS_MAX).for_each(|number| groups.on_expulsion(1, &connection, &number.to_string()));
        assert_eq!(groups.all().len(), GROUPS_MAX);
        groups.on_expulsion(1 + QUIET_MS, &connection, "new");
        assert_eq!(groups.all().len(), 1);
    }
}
