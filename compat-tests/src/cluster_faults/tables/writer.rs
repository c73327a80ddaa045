//! Draws transactions that span all partitions, and runs them one after the other.

use std::{
    sync::{Arc, atomic::Ordering},
    thread,
    time::Duration,
};

use rand::{Rng, rngs::SmallRng, seq::index::sample};

use super::{DRAFTS, Shared, TABLE, TOPICS};
use crate::{
    Outcome,
    testbed::transactions::{Client, Transaction, Write},
};

/// A transaction draws its keys from a window of this size. The window moves on, so the last value of an older key is final.
const KEYS: usize = 40;
/// Of each transaction, in each compacted partition.
const RECORDS: usize = 4;
const PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Writer {
    pub(super) index: usize,
    pub(super) client: Client,
    pub(super) shared: Arc<Shared>,
    pub(super) random: SmallRng,
}

impl Writer {
    /// Writes until it is told to stop. No transaction is open then.
    pub(super) fn run(mut self) -> Outcome<Vec<Transaction>> {
        let (shared, mut transactions, mut known) = (Arc::clone(&self.shared), Vec::new(), None);
        while !shared.stop.load(Ordering::Acquire) {
            thread::sleep(PAUSE);
            let generation = shared.generation.read().map_err(|_| "the operator has panicked")?;
            // A producer would go on with its sequence numbers in the new topic.
            if known.replace(*generation) != Some(*generation) {
                self.client.start()?;
            }

            let mut transaction = self.draw(transactions.len(), *generation);
            match self.client.transact(&transaction) {
                Ok(()) => {
                    _ = shared.commits[self.index].fetch_add(transaction.asks_to_commit.into(), Ordering::Release);
                }
                Err(error) => {
                    transaction.failure = Some(error.to_string());
                    self.client.start()?;
                }
            }
            transactions.push(transaction);
        }
        // This waits for the markers of the last transaction.
        self.client.start()?;
        Ok(transactions)
    }

    fn draw(&mut self, number: usize, generation: u32) -> Transaction {
        let (name, mut writes) = (format!("{}.{number}", self.index), Vec::new());
        for (topic, partitions, _) in TOPICS {
            let is_compacted = topic == TABLE || topic == DRAFTS;
            for partition in 0..partitions {
                for key in sample(&mut self.random, KEYS, if is_compacted { RECORDS } else { 1 }) {
                    let value = (!is_compacted || self.random.random_ratio(2, 3)).then(|| name.clone());
                    writes.push(Write { topic, partition, key: format!("{}/{}", self.index, number + key), value });
                }
            }
        }
        Transaction { name, generation, writes, asks_to_commit: self.random.random_ratio(3, 4), failure: None }
    }
}
