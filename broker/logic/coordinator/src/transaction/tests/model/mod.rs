//! The model of one transactional id: its producers, its coordinator, and the leaders of its partitions.
//!
//! Besides the faults of the network, transactions time out, the id expires, new producers fence the old ones, batches
//! and markers are late, and epochs run out. The model checks "no needless death" and "retries", and also:
//!
//! * A transaction is committed in all of its partitions or in none, as its application believes.
//! * No transaction stays open, and no marker or batch reaches another transaction.
//! * A fenced producer never succeeds again, and epochs never fall.
//! * The log gives the live state, also after compaction.
//!
//! The coordinator cannot recognize two kinds of late requests. A producer's first InitProducerId looks like that of a
//! new producer. Without `transaction.version` 2, an EndTxn looks like that of the next transaction (KIP-890).

mod leaders;
mod producer;
mod world;

use producer::Kind::{self, Java1, Java2, Librdkafka};
use producer::Plan::{self, Aborts, Commits, Fails};
use world::World;

use crate::model::{enumerate, sample};
use crate::transaction::transition::LAST_EPOCH;

/// `transaction.timeout.ms`
const TIMEOUT_MS: i32 = 10_000;

/// The cluster's `transaction.version`, and the first producer.
const SETUPS: [(i16, Kind); 5] = [(2, Java2), (2, Java1), (2, Librdkafka), (1, Java1), (1, Librdkafka)];

const PLANS: [Plan; 4] = [Commits(2), Fails(1), Commits(1), Aborts(2)];

#[test]
fn transactions_survive_any_one_fault() {
    for (version, kind) in SETUPS {
        enumerate(1, |schedule| World::new(version, LAST_EPOCH, kind, &PLANS).run(schedule));
    }
}

#[test]
fn one_transaction_survives_any_two_faults() {
    enumerate(2, |schedule| World::new(2, LAST_EPOCH, Java2, &[Commits(1)]).run(schedule));
}

#[test]
fn transactions_survive_random_faults() {
    let plans = PLANS.repeat(3);
    for (version, kind) in SETUPS {
        sample(30, |schedule| World::new(version, LAST_EPOCH - 1, kind, &plans).run(schedule));
    }
}
