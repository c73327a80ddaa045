//! The runtime of the coordinators. Each partition of `__consumer_offsets`, `__transaction_state` and
//! `__share_group_state` that this broker leads has a shard.
//!
//! ```text
//!  handlers -> Runtime::call -> the shard of the key's partition: decide, append, apply
//!                                      | the high watermark passes the shard's last offset
//!                                      v
//!            Deferred (now, or later: a JoinGroup waits for the others)      effects -> markers
//! ```
//!
//! The state and the decisions are in `milena-coordinator`. This module loads, appends and waits. A shard begins and
//! ends with the leadership of its partition. A new leader replays the partition, and responds with
//! COORDINATOR_LOAD_IN_PROGRESS meanwhile. Source: `CoordinatorRuntime`, `TransactionMarkerChannelManager`.

mod batches;
mod deferred;
mod effects;
mod fates;
mod hold;
mod led;
mod loader;
mod lost_markers;
mod markers;
mod membership;
mod memory;
mod producer_ids;
mod remote_brokers;
mod runtime;
mod share_groups;
mod share_states;
mod watches;

use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_config::LiveConfig;
use milena_controller::Controller;
use milena_coordinator::group::GroupShard;
use milena_coordinator::group::request::Initialization;
use milena_coordinator::share_state::ShareStateShard;
use milena_coordinator::transaction::TransactionShard;
use milena_coordinator::transaction::request::{TransactionEffect, TransactionReply, TransactionRequest};
use milena_protocol::Codec;
use milena_protocol::control_record::TransactionResult;
use milena_replica::brokers::Brokers;
use milena_replica::replica::Replicas;
use milena_storage::env::Env;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use crate::auto_creation::AutoCreation;
use crate::successors::Successors;
use effects::Effects;
use fates::Fates;
use lost_markers::LostMarkers;
use remote_brokers::RemoteBrokers;
use watches::Watches;

pub use deferred::Deferred;
pub use milena_coordinator::share_state::StateError;
pub use milena_metadata::decide::{OFFSETS_TOPIC, SHARE_GROUPS_TOPIC, TRANSACTIONS_TOPIC};

pub(crate) use hold::Acquired;
pub use hold::CommitHold;
pub use markers::{Marker, Markers};
pub use membership::TransactionSupport;
pub use memory::Memory;
pub use producer_ids::ProducerIds;
pub use runtime::{Runtime, ShardContext};
pub use share_groups::ShareGroups;
pub use share_states::ShareStates;

/// The coordinators of this broker, and their clients for other brokers.
pub struct Coordinators {
    /// Groups and their offsets.
    pub groups: Arc<Runtime<GroupShard>>,
    pub transactions: Arc<Runtime<TransactionShard>>,
    /// Delays commits for a backup.
    pub hold: Arc<CommitHold>,
    /// Tells a backup which groups it must read during a hold.
    pub(crate) watches: Watches,
    /// The stored state of share-partitions.
    pub share_coordinator: Arc<Runtime<ShareStateShard>>,
    /// The client of the share coordinators of all brokers.
    pub share_states: Arc<ShareStates>,
    /// Initializes and deletes the state of this broker's share groups.
    pub share_groups: ShareGroups,
    /// Markers of transactions.
    pub markers: Arc<Markers>,
    /// Asks the coordinators of all brokers about open transactions.
    pub(crate) fates: Arc<Fates>,
    /// Ids for producers.
    pub producer_ids: Arc<ProducerIds>,
    /// Tells whether this broker still leads a partition.
    pub successors: Arc<Successors>,
    /// The client for coordinators and partitions on other brokers.
    brokers: Arc<RemoteBrokers>,
    /// The queue of transaction effects, until [`Coordinators::run`] takes it.
    transaction_effects: Mutex<Option<mpsc::UnboundedReceiver<TransactionEffect>>>,
    /// The same for share groups.
    initializations: Mutex<Option<mpsc::UnboundedReceiver<Initialization>>>,
}

impl Coordinators {
    /// Coordinators that lead nothing yet.
    pub(crate) fn new(
        replicas: &Arc<Replicas>,
        live: &Arc<LiveConfig>,
        env: &Env,
        producer_ids: ProducerIds,
        brokers: Arc<Brokers>,
        controller: &Controller,
        auto_creation: Arc<AutoCreation>,
    ) -> Self {
        let memory = Memory::of_this_process();
        let successors = Arc::new(Successors::new(replicas, &brokers, controller, live));
        let (effects, initializations) = mpsc::unbounded_channel();
        let groups = Runtime::new(
            OFFSETS_TOPIC,
            ShardContext {
                replicas: Arc::clone(replicas),
                successors: Arc::clone(&successors),
                live: Arc::clone(live),
                settings: |settings| &settings.groups,
                compression: |settings| settings.offsets_topic_compression_codec,
                write_timeout_ms: |settings| settings.offsets_commit_timeout_ms,
                clock: Arc::clone(&env.clock),
                seed: env.seed,
                memory: Arc::clone(&memory),
                effects,
            },
        );
        let (effects, transaction_effects) = mpsc::unbounded_channel();
        let transactions = Runtime::new(
            TRANSACTIONS_TOPIC,
            ShardContext {
                replicas: Arc::clone(replicas),
                successors: Arc::clone(&successors),
                live: Arc::clone(live),
                settings: |settings| &settings.transactions,
                compression: |_| Codec::None,
                write_timeout_ms: |settings| settings.offsets_commit_timeout_ms,
                clock: Arc::clone(&env.clock),
                seed: env.seed,
                memory: Arc::clone(&memory),
                effects,
            },
        );
        let share_coordinator = Runtime::new(
            SHARE_GROUPS_TOPIC,
            ShardContext {
                replicas: Arc::clone(replicas),
                successors: Arc::clone(&successors),
                live: Arc::clone(live),
                settings: |settings| &settings.share_states,
                compression: |settings| settings.share_coordinator_state_topic_compression_codec,
                write_timeout_ms: |settings| settings.share_coordinator_write_timeout_ms,
                clock: Arc::clone(&env.clock),
                seed: env.seed,
                memory,
                effects: mpsc::unbounded_channel().0,
            },
        );
        let share_states = ShareStates::new(
            Arc::clone(&share_coordinator),
            Arc::clone(&brokers),
            Arc::clone(replicas),
            controller.clone(),
            auto_creation,
            live.settings().is_share_state_stored,
        );
        let markers = Markers::new(Arc::clone(replicas), Arc::clone(&groups), Arc::clone(&env.clock));
        let fates = Arc::new(Fates {
            replicas: Arc::clone(replicas),
            transactions: Arc::clone(&transactions),
            brokers: Arc::clone(&brokers),
        });
        let (producer_ids, brokers) = (Arc::new(producer_ids), RemoteBrokers::new(brokers, Arc::clone(replicas)));
        Self {
            share_groups: ShareGroups { groups: Arc::clone(&groups), states: Arc::clone(&share_states) },
            hold: CommitHold::new(Arc::clone(&transactions), env),
            watches: Watches::new(Arc::clone(&groups), Arc::clone(replicas), env),
            groups,
            transactions,
            share_coordinator,
            share_states,
            markers,
            fates,
            producer_ids,
            successors,
            brokers,
            transaction_effects: Mutex::new(Some(transaction_effects)),
            initializations: Mutex::new(Some(initializations)),
        }
    }

    /// Sends a producer's request to its transaction coordinator. A commit first waits for the end of a hold.
    pub(crate) async fn call_transaction(
        &self,
        transactional_id: &str,
        request: TransactionRequest,
    ) -> Deferred<Result<TransactionReply, ResponseError>> {
        let is_commit = matches!(request, TransactionRequest::EndTransaction { result: TransactionResult::Commit, .. });
        let _admitted = if is_commit { Some(self.hold.admit_commit().await) } else { None };
        self.transactions.call(transactional_id, request).await
    }

    /// Follows the metadata and executes effects until `stop` turns true. Call it only once.
    pub fn run(&self, controller: &Controller, stop: &watch::Receiver<bool>) {
        tokio::spawn(Arc::clone(&self.groups).follow(controller.changes(), stop.clone()));
        tokio::spawn(Arc::clone(&self.transactions).follow(controller.changes(), stop.clone()));
        tokio::spawn(Arc::clone(&self.share_coordinator).follow(controller.changes(), stop.clone()));
        tokio::spawn(Arc::clone(&self.share_coordinator).prune(stop.clone()));
        let lost_markers = LostMarkers { fates: Arc::clone(&self.fates), markers: Arc::clone(&self.markers) };
        tokio::spawn(lost_markers.serve(stop.clone()));
        if let Some(receiver) = self.initializations.lock().take() {
            tokio::spawn(self.share_groups.clone().serve(receiver, stop.clone()));
        }
        if let Some(receiver) = self.transaction_effects.lock().take() {
            let effects = Effects {
                transactions: Arc::clone(&self.transactions),
                hold: Arc::clone(&self.hold),
                markers: Arc::clone(&self.markers),
                producer_ids: Arc::clone(&self.producer_ids),
                brokers: Arc::clone(&self.brokers),
            };
            tokio::spawn(Arc::new(effects).serve(receiver, stop.clone()));
        }
    }
}
