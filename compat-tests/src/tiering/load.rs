//! The clients that work while nodes and the store fail, and the judgement of what they have written.
//!
//! Java and librdkafka write transactions, of which a quarter abort. A third client reads the topic from its start again and again.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::{self, JoinHandle},
    time::Instant,
};

use rand::{Rng, SeedableRng, rngs::SmallRng};

use super::{
    PARTITIONS, PAUSE, TOPIC,
    reading::{Batches, Consumed, Step},
};
use crate::{
    Outcome,
    cluster::Tools,
    testbed::{
        nodes::PATIENCE,
        transactions::{Client, Transaction, Write},
    },
};

const VALUE_BYTES: usize = 20_000;
/// Of each transaction, in each partition.
const RECORDS: usize = 8;

pub(super) struct Load {
    shared: Arc<Shared>,
    writers: Vec<JoinHandle<Outcome<Vec<Transaction>>>>,
    reader: Option<JoinHandle<Outcome<Batches>>>,
}

#[derive(Default)]
struct Shared {
    /// The writers pause when they have written so many bytes to each partition.
    wanted_bytes: AtomicUsize,
    written_bytes: AtomicUsize,
    stop: AtomicBool,
}

impl Load {
    pub(super) fn start(tools: &Tools, bootstrap: &str, random: &mut SmallRng) -> Outcome<Self> {
        let shared = Arc::<Shared>::default();
        let clients = [("librdkafka", Client::librdkafka(bootstrap)), ("java", Client::java(tools, bootstrap)?)];
        let writers = clients.map(|(name, client)| {
            let (shared, random) = (Arc::clone(&shared), SmallRng::from_rng(random));
            thread::spawn(move || write(name, client, &shared, random))
        });

        let (bootstrap, for_reader) = (bootstrap.to_owned(), Arc::clone(&shared));
        let reader = thread::spawn(move || read(&bootstrap, &for_reader));
        Ok(Self { shared, writers: writers.into(), reader: Some(reader) })
    }

    /// Lets the writers add so many bytes to each partition, and does not wait.
    pub(super) fn write(&self, bytes: usize) {
        self.shared.wanted_bytes.fetch_add(bytes, Ordering::Release);
    }

    /// Waits until the writers pause.
    pub(super) fn until_written(&mut self) -> Outcome {
        let give_up = Instant::now() + PATIENCE * 2;
        while !self.shared.is_written() {
            if self.writers.iter().any(JoinHandle::is_finished) || Instant::now() > give_up {
                self.finish()?;
                return Err("the writers make no progress".into());
            }
            thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// Stops the clients. Returns all transactions, and the batches that the reader has seen.
    pub(super) fn finish(&mut self) -> Outcome<(Vec<Transaction>, Batches)> {
        self.shared.stop.store(true, Ordering::Release);
        let mut transactions = Vec::new();
        for writer in self.writers.drain(..) {
            transactions.extend(writer.join().map_err(|_| "a writer has panicked")??);
        }
        let reader = self.reader.take().ok_or("the clients have stopped already")?;
        Ok((transactions, reader.join().map_err(|_| "the reader has panicked")??))
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Release);
    }
}

impl Shared {
    fn is_written(&self) -> bool {
        self.written_bytes.load(Ordering::Acquire) >= self.wanted_bytes.load(Ordering::Acquire)
    }
}

fn write(writer: &str, mut client: Client, shared: &Shared, mut random: SmallRng) -> Outcome<Vec<Transaction>> {
    let mut transactions = Vec::new();
    client.start()?;
    while !shared.stop.load(Ordering::Acquire) {
        thread::sleep(PAUSE);
        if shared.is_written() {
            continue;
        }

        let mut transaction = transaction(format!("{writer}.{}", transactions.len()), random.random_ratio(3, 4));
        if let Err(error) = client.transact(&transaction) {
            transaction.failure = Some(error.to_string());
            client.start()?;
        } else {
            shared.written_bytes.fetch_add(RECORDS * VALUE_BYTES, Ordering::Release);
        }
        // The value follows from the key.
        transaction.writes.iter_mut().for_each(|write| write.value = None);
        transactions.push(transaction);
    }
    // This waits for the markers of the last transaction.
    client.start()?;
    Ok(transactions)
}

/// A key is `<transaction>/<partition>/<number>`.
pub(super) fn transaction(name: String, asks_to_commit: bool) -> Transaction {
    let places = (0..PARTITIONS).flat_map(|partition| (0..RECORDS).map(move |number| (partition, number)));
    let writes = places.map(|(partition, number)| {
        let key = format!("{name}/{partition}/{number}");
        Write { topic: TOPIC, partition, value: Some(value_of(&key)), key }
    });
    Transaction { writes: writes.collect(), name, generation: 0, asks_to_commit, failure: None }
}

fn value_of(key: &str) -> String {
    key.repeat(VALUE_BYTES.div_ceil(key.len()))
}

fn read(bootstrap: &str, shared: &Shared) -> Outcome<Batches> {
    let (mut batches, mut positions) = (Batches::default(), [0; PARTITIONS as usize]);
    while !shared.stop.load(Ordering::Acquire) {
        for (partition, position) in (0..).zip(&mut positions) {
            thread::sleep(PAUSE);
            match batches.read(bootstrap, TOPIC, partition, *position)? {
                Step::Read(next) => *position = next,
                Step::End => *position = 0,
                Step::Empty | Step::Refused(_) | Step::Unanswered => {}
            }
        }
    }
    Ok(batches)
}

/// Compares the records of both isolation levels with what was written.
pub(super) fn judge(transactions: &[Transaction], all: &[Consumed], committed: &[Consumed]) -> Result<(), String> {
    let mut keys = BTreeSet::new();
    for record in all {
        if !keys.insert(record.key.as_str()) || record.checksum != crc32c::crc32c(value_of(&record.key).as_bytes()) {
            return Err(format!("a record is doubled or changed: {record:?}"));
        }
    }

    let (seen, mut visible): (BTreeSet<_>, _) = (committed.iter().map(|it| it.key.as_str()).collect(), BTreeSet::new());
    for Transaction { name, writes, asks_to_commit, failure, .. } in transactions {
        // A commit that has failed may have taken effect.
        let is_committed = *asks_to_commit && (failure.is_none() || writes.iter().any(|it| seen.contains(&*it.key)));
        if is_committed {
            visible.extend(writes.iter().map(|write| write.key.as_str()));
        }
        if (is_committed || failure.is_none()) && !writes.iter().all(|write| keys.contains(&*write.key)) {
            return Err(format!("a record of {name} is lost"));
        }
    }

    let expected: Vec<_> = all.iter().filter(|record| visible.contains(&*record.key)).cloned().collect();
    same("read_committed and the committed transactions", committed, &expected)
}

pub(super) fn same(what: &str, one: &[Consumed], other: &[Consumed]) -> Result<(), String> {
    match (0..one.len().max(other.len())).find(|index| one.get(*index) != other.get(*index)) {
        Some(index) => Err(format!("{what} differ: {:?} and {:?}", one.get(index), other.get(index))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_doubled_changed_and_aborted_records_are_noticed() {
        let transactions = [transaction("a".to_owned(), true), transaction("b".to_owned(), false)];
        let consumed = |write: &Write| {
            let checksum = crc32c::crc32c(value_of(&write.key).as_bytes());
            Consumed { partition: write.partition, offset: 0, key: write.key.clone(), checksum }
        };
        let all: Vec<_> = transactions.iter().flat_map(|it| &it.writes).map(consumed).collect();
        let committed = &all[..all.len() / 2];
        let passes = |all: &[Consumed], committed: &[Consumed]| judge(&transactions, all, committed).is_ok();

        assert!(passes(&all, committed));
        assert!(!passes(&all, &all) && !passes(&all, &committed[1..]));
        assert!(!passes(&all[..all.len() - 1], committed));
        assert!(!passes(&[&all[..], &all[all.len() - 1..]].concat(), committed));
        assert!(!passes(&[&all[..], &[Consumed { key: "c".to_owned(), ..all[0].clone() }]].concat(), committed));
    }
}
