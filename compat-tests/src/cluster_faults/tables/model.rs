//! What the topics must hold after the writers' transactions. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::{DRAFTS, EVENTS, LEDGER, reading::Read};
use crate::testbed::transactions::Transaction;

/// A key, and its value or a tombstone.
pub(super) type Pair<'a> = (&'a str, Option<&'a str>);

/// The committed records of each partition, in the order of each writer.
pub(super) struct Model<'a>(BTreeMap<(&'a str, i32), Vec<Pair<'a>>>);

impl<'a> Model<'a> {
    /// `ledger` decides the commits that have failed, and must agree with all other outcomes. `generation` is the last one.
    pub(super) fn new(transactions: &'a [Transaction], ledger: &[Read], generation: u32) -> Result<Self, String> {
        let ledger: BTreeSet<_> = ledger.iter().filter_map(|read| read.value.as_deref()).collect();
        let mut partitions: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for transaction in transactions {
            let Transaction { name, asks_to_commit, failure, .. } = transaction;
            match (ledger.contains(name.as_str()), asks_to_commit) {
                (true, false) => return Err(format!("the aborted transaction {name} is visible")),
                (false, true) if failure.is_none() => return Err(format!("the committed transaction {name} is lost")),
                (false, _) => continue,
                (true, true) => {}
            }

            let writes = transaction.writes.iter();
            for write in writes.filter(|write| write.topic != DRAFTS || transaction.generation == generation) {
                let pair = (write.key.as_str(), write.value.as_deref());
                partitions.entry((write.topic, write.partition)).or_default().push(pair);
            }
        }
        Ok(Self(partitions))
    }

    /// Every record that was read is a committed one, and no value is there twice.
    pub(super) fn has_committed(&self, topic: &str, partition: i32, read: &[Read]) -> Result<(), String> {
        let (committed, mut seen): (BTreeSet<_>, _) =
            (self.of(topic, partition).into_iter().collect(), BTreeSet::new());
        let mut is_wrong =
            |pair: Pair<'_>| !committed.contains(&pair) || pair.1.is_some() && !seen.insert(format!("{pair:?}"));
        let wrong = read.iter().find(|read| is_wrong(read.pair()));
        wrong.map_or(Ok(()), |wrong| Err(format!("{wrong:?} was not committed, or is there twice")))
    }

    /// Nothing is missing that neither compaction nor retention may remove.
    pub(super) fn equals(&self, topic: &str, partition: i32, read: &[Read]) -> Result<(), String> {
        let (committed, read): (_, Vec<_>) = (self.of(topic, partition), read.iter().map(Read::pair).collect());
        if topic == EVENTS || topic == LEDGER {
            let is_whole = topic == EVENTS || read.len() == committed.len();
            let has_all_since = |writer| of_writer(&committed, writer).ends_with(&of_writer(&read, writer));
            let is_right = is_whole && !read.is_empty() && ['0', '1'].into_iter().all(has_all_since);
            return if is_right { Ok(()) } else { Err(format!("records are missing or out of order: {read:?}")) };
        }

        let (expected, found) = (last_values(committed), last_values(read));
        let differs = expected.keys().chain(found.keys()).find(|key| expected.get(*key) != found.get(*key));
        differs.map_or(Ok(()), |key| Err(format!("{key} is {:?}, not {:?}", found.get(key), expected.get(key))))
    }

    fn of(&self, topic: &str, partition: i32) -> Vec<Pair<'_>> {
        self.0.get(&(topic, partition)).cloned().unwrap_or_default()
    }
}

/// The last value of each key that is not deleted.
pub(super) fn last_values<'a>(pairs: impl IntoIterator<Item = Pair<'a>>) -> BTreeMap<&'a str, &'a str> {
    let mut last = BTreeMap::new();
    last.extend(pairs);
    last.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

fn of_writer<'a>(pairs: &[Pair<'a>], writer: char) -> Vec<Pair<'a>> {
    pairs.iter().copied().filter(|(key, _)| key.starts_with(writer)).collect()
}

#[cfg(test)]
mod tests {
    use super::{super::TABLE, *};
    use crate::testbed::transactions::Write;

    fn transaction(name: &str, topic: &'static str, value: Option<&str>, asks_to_commit: bool) -> Transaction {
        let write = Write { topic, partition: 0, key: "0/k".to_owned(), value: value.map(str::to_owned) };
        Transaction { name: name.to_owned(), generation: 0, writes: vec![write], asks_to_commit, failure: None }
    }

    fn read(values: &[&str]) -> Vec<Read> {
        values.iter().map(|value| Read { offset: 0, key: "0/k".to_owned(), value: Some((*value).to_owned()) }).collect()
    }

    #[test]
    fn finds_a_deleted_key_that_returns_and_an_aborted_record() {
        let transactions = [
            transaction("a", TABLE, Some("a"), true),
            transaction("b", TABLE, None, true),
            transaction("c", TABLE, Some("c"), false),
        ];
        let model = Model::new(&transactions, &read(&["a", "b"]), 0).unwrap();

        assert!(model.equals(TABLE, 0, &[]).is_ok());
        assert!(model.equals(TABLE, 0, &read(&["a"])).is_err());
        assert!(model.has_committed(TABLE, 0, &read(&["a"])).is_ok());
        assert!(model.has_committed(TABLE, 0, &read(&["a", "a"])).is_err());
        assert!(model.has_committed(TABLE, 0, &read(&["c"])).is_err());
        assert!(Model::new(&transactions, &read(&["a"]), 0).is_err());
        assert!(Model::new(&transactions, &read(&["a", "b", "c"]), 0).is_err());
    }

    #[test]
    fn retention_may_remove_only_the_oldest_records() {
        let transactions = ["a", "b", "c"].map(|name| transaction(name, EVENTS, Some(name), true));
        let model = Model::new(&transactions, &read(&["a", "b", "c"]), 0).unwrap();

        assert!(model.equals(EVENTS, 0, &read(&["b", "c"])).is_ok());
        for wrong in [&["a", "c"][..], &["a", "b"], &[]] {
            assert!(model.equals(EVENTS, 0, &read(wrong)).is_err(), "{wrong:?}");
        }
    }
}
