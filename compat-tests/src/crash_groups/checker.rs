//! Replays the history of groups and transactions and says which promise was broken.
//!
//! Pure, and without a line of the broker's. One idempotent producer writes records to the source, each with a name of its own. Groups read
//! it and commit; one of them, the copiers, writes a copy of each record to the sink and commits its offsets in the same
//! transaction. What must hold:
//!
//! - a group's committed offset never goes back, and is one that a member asked for;
//! - whoever takes over a partition goes on exactly there, and skips nothing afterwards;
//! - read_committed readers see nothing of a transaction before its commit was asked for, nothing of an aborted one ever,
//!   and all of a committed one;
//! - once another producer has taken a transactional id over, its former owner commits nothing;
//! - at the end an acknowledged record stands where its acknowledgement said, nothing stands there twice, and each
//!   record has exactly one visible copy;
//! - a group is stable again within its limit after a restart.
//!
//! A request whose answer never came may have been carried out or not: it allows, and obliges to nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    NO_OFFSET,
    event::{AtRest, Copied, End, Event, Place},
    violation::Violation,
};

/// What is known of one group's offset in one partition.
#[derive(Default, Debug)]
struct Offsets {
    asked_for: BTreeSet<i64>,
    /// The highest offset that was promised or told, by the length of the history at that time.
    known: Vec<(usize, i64)>,
}

impl Offsets {
    /// What whoever asked at this time must be told at least.
    fn known_at(&self, time: usize) -> i64 {
        let later = self.known.partition_point(|(since, _)| *since < time);
        later.checked_sub(1).map_or(0, |last| self.known[last].1)
    }

    fn learn(&mut self, now: usize, offset: i64) {
        if self.known.last().is_none_or(|(_, known)| *known < offset) {
            self.known.push((now, offset));
        }
    }
}

/// How far a member has come in a partition.
#[derive(Clone, Copy, Debug)]
enum Position {
    /// It was assigned at this time and has read nothing yet.
    Assigned(usize),
    Next(i64),
}

#[derive(Default, Debug)]
struct Transaction {
    producer: usize,
    copies: usize,
    asked: Option<End>,
    ended: Option<End>,
    /// Its producer had lost its transactional id before it asked for the commit.
    is_zombie: bool,
}

/// Everything that the history has told so far.
#[derive(Debug)]
pub(crate) struct Checker {
    stable_within: Duration,
    now: usize,
    sent: BTreeSet<usize>,
    acknowledged: Vec<(usize, Place)>,
    source: BTreeMap<Place, usize>,
    offsets: BTreeMap<(&'static str, i32), Offsets>,
    positions: BTreeMap<(&'static str, usize, i32), Position>,
    transactions: BTreeMap<usize, Transaction>,
    replaced: BTreeSet<usize>,
    visible: BTreeMap<i32, Vec<(Place, Copied)>>,
}

impl Checker {
    /// An empty history, of groups that are to be stable so soon after a restart.
    pub(crate) fn new(stable_within: Duration) -> Self {
        Self {
            stable_within,
            now: 0,
            sent: BTreeSet::new(),
            acknowledged: Vec::new(),
            source: BTreeMap::new(),
            offsets: BTreeMap::new(),
            positions: BTreeMap::new(),
            transactions: BTreeMap::new(),
            replaced: BTreeSet::new(),
            visible: BTreeMap::new(),
        }
    }

    /// Goes through the next events.
    pub(crate) fn replay(&mut self, events: &[Event]) -> Result<(), Violation> {
        for event in events {
            self.take(event)?;
            self.now += 1;
        }
        Ok(())
    }

    /// Acknowledged records, commits of groups, and transactions that were committed.
    pub(crate) fn tally(&self) -> (usize, usize, usize) {
        let commits = self.offsets.values().map(|offsets| offsets.known.len()).sum();
        let committed = self.transactions.values().filter(|transaction| transaction.ended == Some(End::Commit)).count();
        (self.acknowledged.len(), commits, committed)
    }

    fn take(&mut self, event: &Event) -> Result<(), Violation> {
        match *event {
            Event::Sent { name } => _ = self.sent.insert(name),
            Event::Acknowledged { name, at } => self.acknowledged.push((name, at)),
            Event::Refused { name, ref error } => return Err(Violation::Refused { name, error: error.clone() }),
            Event::Assigned { group, member, partition } => {
                self.positions.insert((group, member, partition), Position::Assigned(self.now));
            }
            Event::Read { group, member, at, name } => self.read(group, member, at, name)?,
            Event::Committing { group, next } => {
                self.offsets.entry((group, next.partition)).or_default().asked_for.insert(next.offset);
            }
            Event::Committed { group, next } => {
                self.offsets.entry((group, next.partition)).or_default().learn(self.now, next.offset);
            }
            Event::Told { group, next, asked } => self.told(group, next, asked)?,
            Event::Began { transaction, producer } => {
                self.transactions.insert(transaction, Transaction { producer, ..Transaction::default() });
            }
            Event::Ending { transaction, end, copies } => {
                let known = self.transactions.entry(transaction).or_default();
                (known.asked, known.copies) = (Some(end), copies);
                known.is_zombie = end == End::Commit && self.replaced.contains(&known.producer);
            }
            Event::Ended { transaction, end } => {
                let known = self.transactions.entry(transaction).or_default();
                known.ended = Some(end);
                if known.is_zombie && end == End::Commit {
                    return Err(Violation::Zombie { transaction, producer: known.producer });
                }
            }
            Event::Replaced { producer } => {
                self.replaced.insert(producer);
            }
            Event::Visible { at, copied } => {
                self.check_visible(at, copied)?;
                self.visible.entry(at.partition).or_default().push((at, copied));
            }
            Event::Stable { group, after } => {
                if after > self.stable_within {
                    return Err(Violation::Unstable { group, after });
                }
            }
        }
        Ok(())
    }

    fn read(&mut self, group: &'static str, member: usize, at: Place, name: usize) -> Result<(), Violation> {
        let before = *self.source.entry(at).or_insert(name);
        if before != name {
            return Err(Violation::Changed { at, before, now: name });
        }
        let position = self.positions.entry((group, member, at.partition)).or_insert(Position::Assigned(self.now));
        match *position {
            Position::Assigned(since) => {
                let offsets = self.offsets.entry((group, at.partition)).or_default();
                let committed = offsets.known_at(since);
                let may_begin = at.offset == 0 || offsets.asked_for.contains(&at.offset);
                if at.offset < committed || !may_begin {
                    return Err(Violation::BeganElsewhere { group, member, at, committed });
                }
            }
            Position::Next(expected) if expected != at.offset => {
                return Err(Violation::NotTheNext { group, member, at, expected });
            }
            Position::Next(_) => {}
        }
        *position = Position::Next(at.offset + 1);
        Ok(())
    }

    fn told(&mut self, group: &'static str, next: Place, asked: usize) -> Result<(), Violation> {
        let offsets = self.offsets.entry((group, next.partition)).or_default();
        let before = offsets.known_at(asked);
        if next.offset < before {
            return Err(Violation::CommitWentBack { group, next, before });
        }
        if !offsets.asked_for.contains(&next.offset) {
            return Err(Violation::CommitInvented { group, next });
        }
        offsets.learn(self.now, next.offset);
        Ok(())
    }

    fn check_visible(&self, at: Place, copied: Copied) -> Result<(), Violation> {
        let Some(transaction) = self.transactions.get(&copied.transaction) else {
            return Err(Violation::VisibleTooSoon { at, copied });
        };
        if transaction.is_zombie {
            return Err(Violation::Zombie { transaction: copied.transaction, producer: transaction.producer });
        }
        match (transaction.asked, transaction.ended) {
            (_, Some(End::Abort)) | (Some(End::Abort), _) => Err(Violation::VisibleThoughAborted { at, copied }),
            (None, _) => Err(Violation::VisibleTooSoon { at, copied }),
            (Some(End::Commit), _) => Ok(()),
        }
    }

    /// Judges what is there after everybody has finished: all promises are due.
    pub(crate) fn check_at_rest(&self, found: &AtRest) -> Result<(), Violation> {
        self.check_source(&found.source)?;
        self.check_sink(&found.sink)?;
        let mut copies: BTreeMap<Place, usize> = found.source.iter().map(|(place, _)| (*place, 0)).collect();
        for (_, copied) in &found.sink {
            *copies.entry(copied.of).or_default() += 1;
        }
        match copies.into_iter().find(|(_, copies)| *copies != 1) {
            Some((of, copies)) => Err(Violation::NotCopiedOnce { of, copies }),
            None => Ok(()),
        }
    }

    fn check_source(&self, found: &[(Place, usize)]) -> Result<(), Violation> {
        let (mut names, mut places) = (BTreeSet::new(), BTreeMap::new());
        for &(at, name) in found {
            if !self.sent.contains(&name) || !names.insert(name) {
                return Err(Violation::NotOnce { name, at });
            }
            if let Some(&before) = self.source.get(&at).filter(|before| **before != name) {
                return Err(Violation::Changed { at, before, now: name });
            }
            places.insert(at, name);
        }
        let is_lost = |(name, at): &&(usize, Place)| match at.offset {
            NO_OFFSET => !places.iter().any(|(place, there)| place.partition == at.partition && there == name),
            _ => places.get(at) != Some(name),
        };
        match self.acknowledged.iter().find(is_lost) {
            Some(&(name, at)) => Err(Violation::Lost { name, at }),
            None => Ok(()),
        }
    }

    fn check_sink(&self, found: &[(Place, Copied)]) -> Result<(), Violation> {
        let mut there: BTreeMap<i32, Vec<(Place, Copied)>> = BTreeMap::new();
        let mut visible: BTreeMap<usize, usize> = BTreeMap::new();
        for &(at, copied) in found {
            self.check_visible(at, copied)?;
            there.entry(at.partition).or_default().push((at, copied));
            *visible.entry(copied.transaction).or_default() += 1;
        }
        for (&name, transaction) in &self.transactions {
            let (visible, copies) = (visible.get(&name).copied().unwrap_or_default(), transaction.copies);
            let must_be_whole = visible > 0 || transaction.ended == Some(End::Commit);
            if must_be_whole && visible != copies {
                return Err(Violation::Torn { transaction: name, visible, copies });
            }
        }
        // Whoever read along saw a beginning of this, and skipped nothing.
        for (&partition, seen) in &self.visible {
            let there = there.get(&partition).map_or(&[][..], Vec::as_slice);
            for (index, seen) in seen.iter().enumerate() {
                if there.get(index) != Some(seen) {
                    return Err(Violation::SinkChanged {
                        partition,
                        seen: Some(*seen),
                        there: there.get(index).copied(),
                    });
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: &str = "group";

    fn at(offset: i64) -> Place {
        Place { partition: 0, offset }
    }

    fn copied(transaction: usize, of: i64) -> Copied {
        Copied { transaction, of: at(of) }
    }

    fn read(member: usize, offset: i64) -> Event {
        Event::Read { group: GROUP, member, at: at(offset), name: offset as usize }
    }

    fn assigned(member: usize) -> Event {
        Event::Assigned { group: GROUP, member, partition: 0 }
    }

    fn commit(offset: i64) -> [Event; 2] {
        let next = at(offset);
        [Event::Committing { group: GROUP, next }, Event::Committed { group: GROUP, next }]
    }

    fn told(offset: i64, asked: usize) -> Event {
        Event::Told { group: GROUP, next: at(offset), asked }
    }

    /// Producer 0 copies the records at these offsets in one transaction, and is told how it ended.
    fn transaction(name: usize, copies: usize, end: End) -> [Event; 3] {
        [
            Event::Began { transaction: name, producer: 0 },
            Event::Ending { transaction: name, end, copies },
            Event::Ended { transaction: name, end },
        ]
    }

    fn replay(events: &[Event]) -> Result<Checker, Violation> {
        let mut checker = Checker::new(Duration::from_secs(6));
        checker.replay(events)?;
        Ok(checker)
    }

    fn violation(events: &[Event]) -> Violation {
        replay(events).expect_err("this history is to break a promise")
    }

    /// Two records in the source, both acknowledged; transaction 0 copies both.
    fn two_copied() -> (Vec<Event>, AtRest) {
        let mut events: Vec<Event> = (0..2).map(|name| Event::Sent { name }).collect();
        events.extend((0..2).map(|name| Event::Acknowledged { name, at: at(name as i64) }));
        events.extend(transaction(0, 2, End::Commit));
        let source = vec![(at(0), 0), (at(1), 1)];
        (events, AtRest { source, sink: vec![(at(0), copied(0, 0)), (at(1), copied(0, 1))] })
    }

    fn at_rest(events: &[Event], found: &AtRest) -> Result<(), Violation> {
        replay(events)?.check_at_rest(found)
    }

    #[test]
    fn a_history_as_it_should_be_passes() {
        let (mut events, found) = two_copied();
        events.extend([assigned(0), read(0, 0), read(0, 1)]);
        events.extend(commit(1));
        // Another member reads again what was not committed.
        events.extend([assigned(1), read(1, 1), told(1, events.len())]);
        events.push(Event::Visible { at: at(0), copied: copied(0, 0) });
        events.push(Event::Stable { group: GROUP, after: Duration::from_secs(1) });
        assert_eq!(at_rest(&events, &found), Ok(()));
        assert_eq!(replay(&events).map(|checker| checker.tally()), Ok((2, 1, 1)));
    }

    #[test]
    fn a_committed_offset_that_goes_back_is_noticed() {
        let events = [&commit(5)[..], &commit(9), &[told(5, 4)]].concat();
        assert_eq!(violation(&events), Violation::CommitWentBack { group: GROUP, next: at(5), before: 9 });
        // What was told once stays true, too, though its acknowledgement was lost.
        let asked = Event::Committing { group: GROUP, next: at(9) };
        let events = [&commit(5)[..], &[asked, told(9, 3), told(5, 4)]].concat();
        assert_eq!(violation(&events), Violation::CommitWentBack { group: GROUP, next: at(5), before: 9 });
    }

    #[test]
    fn who_asked_before_a_commit_may_be_told_the_offset_before_it() {
        let events = [&commit(5)[..], &commit(9), &[told(5, 2)]].concat();
        assert_eq!(replay(&events).map(drop), Ok(()));
    }

    #[test]
    fn a_committed_offset_that_nobody_asked_for_is_noticed() {
        let events = [&commit(5)[..], &[told(6, 2)]].concat();
        assert_eq!(violation(&events), Violation::CommitInvented { group: GROUP, next: at(6) });
    }

    #[test]
    fn a_member_that_reads_committed_records_again_is_noticed() {
        let events = [&[assigned(0), read(0, 0)][..], &commit(1), &[assigned(1), read(1, 0)]].concat();
        let expected = Violation::BeganElsewhere { group: GROUP, member: 1, at: at(0), committed: 1 };
        assert_eq!(violation(&events), expected);
    }

    #[test]
    fn a_member_that_begins_after_what_was_committed_is_noticed() {
        let events = [&[assigned(0), read(0, 0)][..], &commit(1), &[assigned(1), read(1, 2)]].concat();
        let expected = Violation::BeganElsewhere { group: GROUP, member: 1, at: at(2), committed: 1 };
        assert_eq!(violation(&events), expected);
    }

    #[test]
    fn a_member_that_skips_or_repeats_a_record_is_noticed() {
        for offset in [0, 2] {
            let events = [assigned(0), read(0, 0), read(0, offset)];
            let expected = Violation::NotTheNext { group: GROUP, member: 0, at: at(offset), expected: 1 };
            assert_eq!(violation(&events), expected);
        }
    }

    #[test]
    fn a_record_that_changes_is_noticed() {
        let other = Event::Read { group: "other", member: 1, at: at(0), name: 7 };
        assert_eq!(violation(&[read(0, 0), other]), Violation::Changed { at: at(0), before: 0, now: 7 });
    }

    #[test]
    fn an_open_transaction_that_is_visible_is_noticed() {
        let events = [Event::Began { transaction: 0, producer: 0 }, Event::Visible { at: at(0), copied: copied(0, 0) }];
        assert_eq!(violation(&events), Violation::VisibleTooSoon { at: at(0), copied: copied(0, 0) });
    }

    #[test]
    fn an_aborted_transaction_that_is_visible_is_noticed() {
        let seen = Event::Visible { at: at(0), copied: copied(0, 0) };
        let events = [&transaction(0, 1, End::Abort)[..], &[seen]].concat();
        assert_eq!(violation(&events), Violation::VisibleThoughAborted { at: at(0), copied: copied(0, 0) });
    }

    #[test]
    fn a_transaction_of_which_a_part_is_visible_is_noticed() {
        let (events, mut found) = two_copied();
        found.sink.pop();
        assert_eq!(at_rest(&events, &found), Err(Violation::Torn { transaction: 0, visible: 1, copies: 2 }));
    }

    #[test]
    fn a_committed_transaction_that_is_gone_is_noticed() {
        let (events, mut found) = two_copied();
        found.sink.clear();
        assert_eq!(at_rest(&events, &found), Err(Violation::Torn { transaction: 0, visible: 0, copies: 2 }));
    }

    #[test]
    fn a_transaction_with_an_unknown_end_is_all_or_nothing() {
        let (mut events, found) = two_copied();
        events.pop();
        assert_eq!(at_rest(&events, &found), Ok(()));
        let half = AtRest { sink: found.sink[..1].to_vec(), ..found.clone() };
        assert_eq!(at_rest(&events, &half), Err(Violation::Torn { transaction: 0, visible: 1, copies: 2 }));
        // Another transaction has copied both instead.
        events.extend(transaction(1, 2, End::Commit));
        let sink = vec![(at(3), copied(1, 0)), (at(4), copied(1, 1))];
        assert_eq!(at_rest(&events, &AtRest { sink, ..found }), Ok(()));
    }

    #[test]
    fn a_zombie_that_commits_is_noticed_by_its_acknowledgement_and_by_its_copies() {
        let mut events = transaction(0, 1, End::Commit).to_vec();
        events.insert(1, Event::Replaced { producer: 0 });
        assert_eq!(violation(&events), Violation::Zombie { transaction: 0, producer: 0 });
        *events.last_mut().unwrap() = Event::Visible { at: at(0), copied: copied(0, 0) };
        assert_eq!(violation(&events), Violation::Zombie { transaction: 0, producer: 0 });
    }

    #[test]
    fn a_reader_that_was_shown_another_sink_is_noticed() {
        let (mut events, found) = two_copied();
        events.push(Event::Visible { at: at(1), copied: copied(0, 1) });
        let (seen, there) = (Some(found.sink[1]), Some(found.sink[0]));
        assert_eq!(at_rest(&events, &found), Err(Violation::SinkChanged { partition: 0, seen, there }));
    }

    #[test]
    fn an_acknowledged_record_that_is_gone_is_noticed() {
        let (events, mut found) = two_copied();
        found.source.pop();
        assert_eq!(at_rest(&events, &found), Err(Violation::Lost { name: 1, at: at(1) }));
    }

    #[test]
    fn a_record_acknowledged_without_an_offset_must_be_there_too() {
        let (mut events, found) = two_copied();
        events.push(Event::Acknowledged { name: 1, at: at(NO_OFFSET) });
        assert_eq!(at_rest(&events, &found), Ok(()));
        events.extend([Event::Sent { name: 2 }, Event::Acknowledged { name: 2, at: at(NO_OFFSET) }]);
        assert_eq!(at_rest(&events, &found), Err(Violation::Lost { name: 2, at: at(NO_OFFSET) }));
    }

    #[test]
    fn a_refused_record_is_noticed() {
        let (name, error) = (0, "no".to_owned());
        assert_eq!(violation(&[Event::Refused { name, error: error.clone() }]), Violation::Refused { name, error });
    }

    #[test]
    fn a_record_that_stands_there_twice_is_noticed() {
        let (events, mut found) = two_copied();
        found.source.push((at(2), 1));
        assert_eq!(at_rest(&events, &found), Err(Violation::NotOnce { name: 1, at: at(2) }));
    }

    #[test]
    fn a_record_that_is_copied_never_or_twice_is_noticed() {
        let (mut events, mut found) = two_copied();
        events.push(Event::Sent { name: 2 });
        found.source.push((at(2), 2));
        assert_eq!(at_rest(&events, &found), Err(Violation::NotCopiedOnce { of: at(2), copies: 0 }));
        events.extend(transaction(1, 2, End::Commit));
        found.sink.extend([(at(3), copied(1, 2)), (at(4), copied(1, 1))]);
        assert_eq!(at_rest(&events, &found), Err(Violation::NotCopiedOnce { of: at(1), copies: 2 }));
    }

    #[test]
    fn a_group_that_is_not_stable_in_time_is_noticed() {
        let after = Duration::from_secs(7);
        assert_eq!(violation(&[Event::Stable { group: GROUP, after }]), Violation::Unstable { group: GROUP, after });
    }
}
