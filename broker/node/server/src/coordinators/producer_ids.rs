//! Hands out producer ids. They come in blocks from the controller, and none is given twice, not even after a crash.
//!
//! The next block is fetched before the current one ends, so that a short outage of the controller quorum fails no
//! producer. Source: `RPCProducerIdManager`.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{AllocateProducerIdsRequest, BrokerId};
use milena_controller::Controller;
use milena_protocol::ProducerId;
use milena_replica::replica::Replicas;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// How long the controller may take for a block.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Producers wait for a block until this long after it was first requested. After that they are rejected at once. They
/// are also rejected at once while this broker knows that no controller responds.
const BLOCK_WAIT_MAX: Duration = Duration::from_secs(5);
/// The next block is fetched when fewer ids than this are left.
const PREFETCH_THRESHOLD: i64 = 100;

/// The ids that this broker has. Pure.
#[derive(Debug, Default)]
struct Blocks {
    current: Range<ProducerId>,
    next: Option<Range<ProducerId>>,
    is_fetching: bool,
    /// When the next block was first requested.
    wanted_since: Option<Instant>,
}

impl Blocks {
    /// The next id, or until when to wait for one; and whether to fetch a block now.
    fn take(&mut self, now: Instant) -> (Result<ProducerId, Instant>, bool) {
        if self.current.is_empty() {
            self.current = self.next.take().unwrap_or_default();
        }
        let id = self.current.next();
        let is_short = self.next.is_none() && self.current.end - self.current.start < PREFETCH_THRESHOLD;
        let wanted_since = if is_short { *self.wanted_since.get_or_insert(now) } else { now };
        let fetches = is_short && !std::mem::replace(&mut self.is_fetching, true);
        (id.ok_or(wanted_since + BLOCK_WAIT_MAX), fetches)
    }

    fn on_response(&mut self, block: Option<Range<ProducerId>>) {
        self.is_fetching = false;
        if block.is_some() {
            (self.next, self.wanted_since) = (block, None);
        }
    }
}

/// Allocates producer ids.
pub struct ProducerIds {
    controller: Controller,
    replicas: Arc<Replicas>,
    broker_epoch: i64,
    blocks: Mutex<Blocks>,
    has_block: Notify,
}

impl ProducerIds {
    /// `broker_epoch` is the epoch of this broker's registration.
    pub fn new(controller: Controller, replicas: &Arc<Replicas>, broker_epoch: i64) -> Self {
        Self {
            controller,
            replicas: Arc::clone(replicas),
            broker_epoch,
            blocks: Mutex::default(),
            has_block: Notify::new(),
        }
    }

    /// The next id. Cancel-safe.
    ///
    /// # Errors
    /// COORDINATOR_LOAD_IN_PROGRESS while the controller gives no block.
    pub async fn next(self: &Arc<Self>) -> Result<ProducerId, ResponseError> {
        loop {
            // Register before the check, so that no notification is missed.
            let has_block = self.has_block.notified();
            let (id, fetches) = self.blocks.lock().take(Instant::now());
            if fetches {
                tokio::spawn(Arc::clone(self).fetch());
            }
            match id {
                Ok(id) => return Ok(id),
                Err(_) if self.lacks_controller() => return Err(ResponseError::CoordinatorLoadInProgress),
                Err(until) => timeout_at(until, has_block).await.or(Err(ResponseError::CoordinatorLoadInProgress))?,
            }
        }
    }

    fn lacks_controller(&self) -> bool {
        let mandate = &self.replicas.host().mandate;
        self.controller.has_company() && mandate.has_had_lease() && !mandate.has_lease()
    }

    /// Requests a block. The task ends at its timeout, or when the controller stops.
    async fn fetch(self: Arc<Self>) {
        let request = AllocateProducerIdsRequest::default()
            .with_broker_id(BrokerId(self.replicas.host().id))
            .with_broker_epoch(self.broker_epoch);
        let submitted = self.controller.submit((0, request), Instant::now() + TIMEOUT).await;
        let block = match submitted.map(|submitted| submitted.response) {
            Ok(given) if given.error_code == 0 => {
                Some(given.producer_id_start.0..given.producer_id_start.0 + i64::from(given.producer_id_len))
            }
            _ => None,
        };

        let has_block = block.is_some();
        self.blocks.lock().on_response(block);
        if has_block {
            self.has_block.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without a quorum, three producers were refused after 30, 60 and 90 seconds.
    #[test]
    fn all_producers_share_one_wait_for_a_block() {
        let (mut blocks, start) = (Blocks::default(), Instant::now());
        assert_eq!(blocks.take(start), (Err(start + BLOCK_WAIT_MAX), true));
        assert_eq!(blocks.take(start + BLOCK_WAIT_MAX), (Err(start + BLOCK_WAIT_MAX), false));
        blocks.on_response(None);
        assert_eq!(blocks.take(start + TIMEOUT), (Err(start + BLOCK_WAIT_MAX), true));
    }

    #[test]
    fn the_next_block_is_fetched_before_the_present_one_ends() {
        let (mut blocks, now) = (Blocks::default(), Instant::now());
        blocks.on_response(Some(0..1000));
        let fetched_at: Vec<_> = (0..950).filter(|id| blocks.take(now) != (Ok(*id), false)).collect();
        assert_eq!(fetched_at, [900]);
        blocks.on_response(Some(3000..4000));
        assert!((950..1000).chain(3000..3100).all(|id| blocks.take(now) == (Ok(id), false)));
    }
}
