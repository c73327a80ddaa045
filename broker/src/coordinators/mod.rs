//! Where groups and transactions run: each led partition of `__consumer_offsets` and `__transaction_state` has a shard.
//!
//! ```text
//!  handlers -> Runtime::ask -> the shard of the key's partition: decide, append, apply
//!                                      | the high watermark passes the shard's last offset
//!                                      v
//!              Answer (now, or later: a JoinGroup waits for the others)      effects -> markers
//! ```
//!
//! What the state is and what is decided upon it is `milena-coordinator`'s; here it waits, appends and loads.
//! Leadership of a partition makes and ends a shard: a new leader replays the partition and answers
//! COORDINATOR_LOAD_IN_PROGRESS meanwhile. Source: `CoordinatorRuntime`, `TransactionMarkerChannelManager`.

mod answer;
mod batches;
mod effects;
mod elsewhere;
mod led;
mod loader;
mod markers;
mod membership;
mod memory;
mod producer_ids;
mod runtime;

use std::sync::Arc;

use milena_controller::Controller;
use milena_coordinator::group::GroupShard;
use milena_coordinator::transaction::TransactionShard;
use milena_coordinator::transaction::request::TransactionEffect;
use milena_protocol::Codec;
use milena_storage::env::Env;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use crate::brokers::Brokers;
use crate::config::LiveConfig;
use crate::replica::Replicas;
use effects::Effects;
use elsewhere::Elsewhere;

pub use answer::Answer;
pub use milena_metadata::decide::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};

pub use markers::{Marker, Markers};
pub use membership::TransactionSupport;
pub use memory::Memory;
pub use producer_ids::ProducerIds;
pub use runtime::{Runtime, Surroundings};

/// Both coordinators of this broker, and who writes markers for them.
pub struct Coordinators {
    /// Groups and their offsets.
    pub groups: Arc<Runtime<GroupShard>>,
    /// Transactions.
    pub transactions: Arc<Runtime<TransactionShard>>,
    /// Markers of transactions.
    pub markers: Arc<Markers>,
    /// Ids for producers.
    pub producer_ids: Arc<ProducerIds>,
    /// Coordinators and partitions elsewhere.
    brokers: Arc<Elsewhere>,
    /// What transactions want done, until [`Coordinators::run`] takes it up.
    wanted: Mutex<Option<mpsc::UnboundedReceiver<TransactionEffect>>>,
}

impl Coordinators {
    /// Coordinators that lead nothing yet.
    pub fn new(
        replicas: &Arc<Replicas>,
        live: &Arc<LiveConfig>,
        env: &Env,
        producer_ids: ProducerIds,
        brokers: Arc<Brokers>,
    ) -> Self {
        let memory = Memory::of_this_process();
        let groups = Runtime::new(
            OFFSETS_TOPIC,
            Surroundings {
                replicas: Arc::clone(replicas),
                live: Arc::clone(live),
                settings: |settings| &settings.groups,
                compression: |settings| settings.offsets_topic_compression_codec,
                clock: Arc::clone(&env.clock),
                seed: env.seed,
                memory: Arc::clone(&memory),
                // Groups want nothing done.
                effects: mpsc::unbounded_channel().0,
            },
        );
        let (effects, wanted) = mpsc::unbounded_channel();
        let transactions = Runtime::new(
            TRANSACTIONS_TOPIC,
            Surroundings {
                replicas: Arc::clone(replicas),
                live: Arc::clone(live),
                settings: |settings| &settings.transactions,
                compression: |_| Codec::None,
                clock: Arc::clone(&env.clock),
                seed: env.seed,
                memory,
                effects,
            },
        );
        let markers = Markers::new(Arc::clone(replicas), Arc::clone(&groups), Arc::clone(&env.clock));
        let (producer_ids, brokers) = (Arc::new(producer_ids), Elsewhere::new(brokers, Arc::clone(replicas)));
        Self { groups, transactions, markers, producer_ids, brokers, wanted: Mutex::new(Some(wanted)) }
    }

    /// Follows the metadata and writes markers until `stop` turns true. Once in the life of the broker.
    pub fn run(&self, controller: &Controller, stop: &watch::Receiver<bool>) {
        tokio::spawn(Arc::clone(&self.groups).follow(controller.changes(), stop.clone()));
        tokio::spawn(Arc::clone(&self.transactions).follow(controller.changes(), stop.clone()));
        if let Some(wanted) = self.wanted.lock().take() {
            let effects = Effects {
                transactions: Arc::clone(&self.transactions),
                markers: Arc::clone(&self.markers),
                producer_ids: Arc::clone(&self.producer_ids),
                brokers: Arc::clone(&self.brokers),
            };
            tokio::spawn(Arc::new(effects).serve(wanted, stop.clone()));
        }
    }
}
