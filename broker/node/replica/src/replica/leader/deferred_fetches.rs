//! A follower's fetches of partitions whose append lock is busy.
//!
//! The leader needs that lock to accept a follower's position. If the request waited for it, one slow write would delay all
//! partitions of the session. So a task waits instead, and applies the newest fetch of its partition.
//!
//! A request of a Kafka follower still waits for each append lock. Kafka would take a late response for the response to
//! its newest fetch.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use milena_partition_core::{FollowerFetch, ReadPosition};
use milena_protocol::fetch_request::Stream;
use milena_protocol::{Offset, TopicIdPartition};
use milena_storage::leader_epochs::EpochEndOffset;

use super::waiting_followers::{FollowerSession, Waiting};
use crate::replica::partition::{Partition, PartitionError};

/// One partition of a follower's request.
#[derive(Debug)]
pub struct Position {
    /// What the follower waits for if its log agrees with the leader's.
    pub waiting: Waiting,
    /// The high watermark that the follower knows.
    pub high_watermark: Offset,
    /// Whether the fetch opens a stream, or only reports its progress in one.
    pub stream: Stream,
}

/// Why a follower gets a partition response at once, instead of waiting for records.
#[derive(Debug)]
pub enum Rejection {
    /// After the end of this epoch, the follower's log has records that the leader's log does not have.
    Diverges(EpochEndOffset),
    /// The leader does not accept the fetch.
    Refused(PartitionError),
}

/// A fetch that the next response must reject.
#[derive(Debug)]
pub struct Rejected {
    pub partition: Arc<Partition>,
    /// The fetch whose position the partition response must repeat.
    pub fetch: FollowerFetch,
    pub rejection: Rejection,
}

/// The deferred fetches of one session.
#[derive(Debug, Default)]
pub(super) struct DeferredFetches {
    /// Each entry has a task. The value is `None` while that task applies the fetch, unless a newer fetch has arrived.
    open: BTreeMap<TopicIdPartition, Option<Position>>,
    rejected: BTreeMap<TopicIdPartition, Rejected>,
}

impl FollowerSession {
    /// Accepts a follower's position, now or when the append lock is free. [`FollowerSession::take_rejected`] returns
    /// the failures.
    pub fn on_position(self: &Arc<Self>, position: Position) {
        let partition = Arc::clone(&position.waiting.partition);
        let key = partition.id();
        if !self.deferred.lock().open.contains_key(&key)
            && let Some(result) = partition.try_follower_fetch(&position.waiting.fetch, position.high_watermark)
        {
            return self.complete_fetch(&mut self.deferred.lock(), position, result);
        }

        if !matches!(position.stream, Stream::Reports(_)) {
            // The follower no longer wants a response for its earlier position.
            self.forget(&key);
        }
        let mut deferred = self.deferred.lock();
        deferred.rejected.remove(&key);
        if deferred.open.insert(key, Some(position)).is_none() {
            tokio::spawn(Arc::clone(self).apply_deferred(partition));
        }
    }

    /// Takes the fetches that the leader has rejected. Each needs a partition response.
    pub fn take_rejected(&self) -> impl Iterator<Item = Rejected> + use<> {
        std::mem::take(&mut self.deferred.lock().rejected).into_values()
    }

    async fn apply_deferred(self: Arc<Self>, partition: Arc<Partition>) {
        let key = partition.id();
        let mut locked = partition.lock_for_follower().await;

        // The follower may have a newer session, whose positions must not be replaced by older ones.
        while !self.has_ended() {
            let Some(position) = self.deferred.lock().open.get_mut(&key).and_then(Option::take) else { return };
            let result = match &mut locked {
                Ok(log) => partition.accept_fetch(log, &position.waiting.fetch, position.high_watermark),
                Err(refusal) => Err((*refusal).into()),
            };

            let mut deferred = self.deferred.lock();
            if let Entry::Occupied(entry) = deferred.open.entry(key)
                && entry.get().is_none()
            {
                entry.remove();
                return self.complete_fetch(&mut deferred, position, result);
            }
        }
    }

    fn complete_fetch(
        self: &Arc<Self>,
        deferred: &mut DeferredFetches,
        Position { waiting, high_watermark, stream }: Position,
        result: Result<ReadPosition, PartitionError>,
    ) {
        let key = waiting.partition.id();
        deferred.rejected.remove(&key);
        if let Stream::Reports(id) = stream {
            return self.on_report(key, id, matches!(result, Ok(ReadPosition::Agrees)));
        }

        let rejection = match result {
            Ok(ReadPosition::Agrees) => return self.wait(waiting, high_watermark),
            Ok(ReadPosition::Diverges(end)) => Rejection::Diverges(end),
            Err(error) => Rejection::Refused(error),
        };
        deferred.rejected.insert(key, Rejected { partition: waiting.partition, fetch: waiting.fetch, rejection });
        self.wake();
    }
}
