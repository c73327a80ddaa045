//! Delays the response to a metadata change for a short time, until all live nodes have put the change into effect.

use std::{
    collections::BTreeSet,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::future::{join, join_all};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    changes::Published,
    node::NodeId,
    peers::{message::Request as Message, pool::Pool},
    submit::{PendingResponses, SubmitError},
};

/// Maximum delay of a response. A slower node learns of the change after the client.
const PROPAGATION_TIMEOUT: Duration = Duration::from_millis(100);
/// A request to a distant node continues after the response to the client, so that its connection can be reused.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Delays responses until all nodes have caught up with their changes.
pub(crate) struct Propagation {
    pool: Arc<Pool>,
    published: Arc<Published>,
    in_flight: JoinSet<()>,
    /// The number of changes that still wait for a node, although their responses were sent.
    late: Arc<AtomicUsize>,
}

impl Propagation {
    pub(crate) fn new(pool: Arc<Pool>, published: Arc<Published>) -> Self {
        Self { pool, published, in_flight: JoinSet::new(), late: Arc::default() }
    }

    /// Responds once this node and all `others` have put the metadata up to `offset` into effect. On a single node, the
    /// broker does the waiting itself.
    pub(crate) fn respond(&mut self, others: BTreeSet<NodeId>, offset: i64, responses: PendingResponses) {
        while self.in_flight.try_join_next().is_some() {}
        if others.is_empty() {
            responses.send(&Ok::<i64, SubmitError>(offset));
            return;
        }

        if self.late.load(Ordering::Relaxed) > 0 {
            // A node is late, so this response would wait for the full timeout too. More requests would only open more
            // connections.
            self.in_flight.spawn(async move {
                sleep(PROPAGATION_TIMEOUT).await;
                responses.send(&Ok(offset));
            });
            return;
        }

        let pool = Arc::clone(&self.pool);
        let published = Arc::clone(&self.published);
        let late = Arc::clone(&self.late);
        self.in_flight.spawn(async move {
            let message = Message::Reach { offset, timeout_ms: PROPAGATION_TIMEOUT.as_millis() as u32 };
            let calls = others.iter().map(|node| pool.call(*node, &message, CALL_TIMEOUT));
            let mut all = pin!(join(published.reached(offset), join_all(calls)));
            let is_late = timeout(PROPAGATION_TIMEOUT, &mut all).await.is_err();
            responses.send(&Ok(offset));

            if is_late {
                late.fetch_add(1, Ordering::Relaxed);
                let _ = timeout(CALL_TIMEOUT, all).await;
                late.fetch_sub(1, Ordering::Relaxed);
            }
        });
    }
}
