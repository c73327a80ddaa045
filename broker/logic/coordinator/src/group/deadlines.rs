//! The next deadline of each group.
//!
//! Heartbeats extend sessions, up to a hundred thousand times a second, and do not update this index. At the old
//! deadline the group finds nothing to do, and sets a new one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::shard::Millis;

/// At most one deadline for each group.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    by_time: BTreeSet<(Millis, Arc<str>)>,
    by_group: BTreeMap<Arc<str>, Millis>,
}

impl Deadlines {
    /// Replaces a group's deadline. `None` removes it.
    pub(super) fn set(&mut self, group: &Arc<str>, deadline: Option<Millis>) {
        let known = match deadline {
            Some(deadline) => self.by_group.insert(Arc::clone(group), deadline),
            None => self.by_group.remove(group),
        };
        if known == deadline {
            return;
        }
        if let Some(known) = known {
            self.by_time.remove(&(known, Arc::clone(group)));
        }
        if let Some(deadline) = deadline {
            self.by_time.insert((deadline, Arc::clone(group)));
        }
    }

    /// The earliest deadline, and its group.
    pub(super) fn first(&self) -> Option<(Millis, &Arc<str>)> {
        self.by_time.first().map(|(deadline, group)| (*deadline, group))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_has_one_time_the_latest_that_was_set() {
        let mut deadlines = Deadlines::default();
        let (one, two): (Arc<str>, Arc<str>) = ("one".into(), "two".into());
        deadlines.set(&one, Some(5));
        deadlines.set(&two, Some(7));
        deadlines.set(&one, Some(9));
        assert_eq!(deadlines.first(), Some((7, &two)));
        deadlines.set(&two, None);
        assert_eq!(deadlines.first(), Some((9, &one)));
        deadlines.set(&one, None);
        assert_eq!(deadlines.first(), None);
    }
}
