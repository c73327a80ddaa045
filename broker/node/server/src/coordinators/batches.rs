//! Batches items for other brokers: markers, partitions to add to a transaction, or operations on share-partitions.
//!
//! Only a few requests to each broker are in flight. Items that arrive meanwhile share the next request.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Maximum requests in flight to one broker, each on its own connection. A request may wait for a slow replica.
const IN_FLIGHT_MAX: usize = 4;
/// Maximum items in one request.
const ITEMS_MAX: usize = 500;

/// Sends items of one kind.
pub(super) trait Sender: Send + Sync + 'static {
    type Item: Send + Sync;
    type Response: Send;

    /// The key that matches a response to its item. A request contains each key at most once.
    fn key(item: &Self::Item) -> i64;

    /// Returns the responses in the order of the items.
    fn send(&self, broker: i32, items: Vec<Self::Item>) -> impl Future<Output = Vec<Self::Response>> + Send;
}

type Waiting<S> = (<S as Sender>::Item, oneshot::Sender<<S as Sender>::Response>);

/// The items for one broker, and the number of tasks that send them.
type Queue<S> = (VecDeque<Waiting<S>>, usize);

/// The queues of unsent items, one for each broker.
pub(super) struct Batches<S: Sender> {
    sender: S,
    queues: Mutex<BTreeMap<i32, Queue<S>>>,
}

impl<S: Sender> Batches<S> {
    pub(super) fn new(sender: S) -> Arc<Self> {
        Arc::new(Self { sender, queues: Mutex::default() })
    }

    /// Queues an item and returns its response, or `None` if this broker stops. If the call is cancelled, an item that
    /// is still queued is not sent.
    pub(super) async fn call(self: &Arc<Self>, broker: i32, item: S::Item) -> Option<S::Response> {
        let (caller, response) = oneshot::channel();
        {
            let mut queues = self.queues.lock();
            let (waiting, tasks) = queues.entry(broker).or_default();
            waiting.push_back((item, caller));
            if *tasks < IN_FLIGHT_MAX {
                *tasks += 1;
                tokio::spawn(Arc::clone(self).send_all(broker));
            }
        }
        response.await.ok()
    }

    /// Sends batches to a broker until its queue is empty.
    async fn send_all(self: Arc<Self>, broker: i32) {
        while let Some(batch) = self.take(broker) {
            let (items, callers): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
            for (caller, response) in callers.into_iter().zip(self.sender.send(broker, items).await) {
                // The call may have been cancelled.
                let _ = caller.send(response);
            }
        }
    }

    /// Takes the next batch from a queue. Returns `None` if the queue is empty; the calling task must then end.
    fn take(&self, broker: i32) -> Option<Vec<Waiting<S>>> {
        let mut queues = self.queues.lock();
        let (waiting, tasks) = queues.get_mut(&broker)?;
        let (mut batch, mut keys) = (Vec::new(), BTreeSet::new());
        for entry in std::mem::take(waiting).into_iter().filter(|(_, caller)| !caller.is_closed()) {
            if batch.len() < ITEMS_MAX && keys.insert(S::key(&entry.0)) {
                batch.push(entry);
            } else {
                waiting.push_back(entry);
            }
        }
        *tasks -= usize::from(batch.is_empty());
        (!batch.is_empty()).then_some(batch)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::future::join_all;

    use super::*;

    /// Doubles numbers, and remembers the requests.
    #[derive(Default)]
    struct Doubler(Mutex<Vec<Vec<i64>>>);

    impl Sender for Doubler {
        type Item = i64;
        type Response = i64;

        fn key(item: &i64) -> i64 {
            *item
        }

        async fn send(&self, _broker: i32, items: Vec<i64>) -> Vec<i64> {
            self.0.lock().push(items.clone());
            tokio::time::sleep(Duration::from_secs(1)).await;
            items.iter().map(|number| number * 2).collect()
        }
    }

    /// Each marker under way took a connection, and kept it: 1,040 after 1,000 commits.
    #[tokio::test(start_paused = true)]
    async fn what_comes_while_all_connections_are_busy_goes_together() {
        let batches = Batches::new(Doubler::default());
        let call = async |(at, number): (u64, i64)| {
            tokio::time::sleep(Duration::from_millis(at)).await;
            let timeout = Duration::from_millis(if number == 7 { 1 } else { 10_000 });
            tokio::time::timeout(timeout, batches.call(2, number)).await.ok().flatten()
        };
        let responses = join_all((0..).step_by(10).zip([1, 2, 3, 4, 5, 6, 7, 5, 8]).map(call)).await;
        assert_eq!(responses, [Some(2), Some(4), Some(6), Some(8), Some(10), Some(12), None, Some(10), Some(16)]);
        let requests: [&[i64]; 6] = [&[1], &[2], &[3], &[4], &[5, 6, 8], &[5]];
        assert_eq!(*batches.sender.0.lock(), requests);
    }
}
