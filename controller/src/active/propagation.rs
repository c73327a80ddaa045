//! A success means visible: the answer to a change waits until all living nodes act on it, but never long.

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

/// Who has not applied a change by then is told of it later than the client.
const PROPAGATION_TIMEOUT: Duration = Duration::from_millis(100);
/// The question to a distant node goes on after the answer to the client, so that its connection is kept.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Holds answers back until all nodes have caught up with them.
pub(crate) struct Propagation {
    pool: Arc<Pool>,
    published: Arc<Published>,
    in_flight: JoinSet<()>,
    /// The changes whose questions have gone on after the answer.
    late: Arc<AtomicUsize>,
}

impl Propagation {
    pub(crate) fn new(pool: Arc<Pool>, published: Arc<Published>) -> Self {
        Self { pool, published, in_flight: JoinSet::new(), late: Arc::default() }
    }

    /// Answers once this node and all `others` act on the metadata up to `offset`. A lone node's broker waits for itself.
    pub(crate) fn respond(&mut self, others: BTreeSet<NodeId>, offset: i64, responses: PendingResponses) {
        while self.in_flight.try_join_next().is_some() {}
        if others.is_empty() {
            responses.send(&Ok::<i64, SubmitError>(offset));
            return;
        }

        if self.late.load(Ordering::Relaxed) > 0 {
            // A node is late, so this answer would wait the whole time too. Asking all nodes would only open more connections.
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
