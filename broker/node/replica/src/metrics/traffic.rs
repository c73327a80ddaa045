//! Records and bytes by topic.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use milena_metrics::Meter;
use parking_lot::Mutex;
use uuid::Uuid;

/// What Kafka's `BrokerTopicMetrics` count.
#[derive(Debug, Clone, Copy)]
pub enum Counted {
    MessagesIn,
    BytesIn,
    BytesOut,
    ProduceRequests,
    FailedProduceRequests,
    FetchRequests,
    FailedFetchRequests,
}

/// A meter for each [`Counted`].
#[derive(Debug, Default)]
pub struct Meters(pub [Meter; 7]);

impl Meters {
    pub fn of(&self, counted: Counted) -> &Meter {
        &self.0[counted as usize]
    }
}

/// The traffic of a broker.
#[derive(Debug, Default)]
pub struct Traffic {
    /// The sum of all topics, including deleted ones.
    pub total: Meters,
    /// Bytes fetched from the leaders that this broker follows.
    pub replication_bytes_in: Meter,
    /// Bytes sent to this broker's followers.
    pub replication_bytes_out: Meter,
    /// A topic's meters live as long as one of its replicas on this broker.
    topics: Mutex<BTreeMap<Uuid, Weak<Meters>>>,
}

impl Traffic {
    /// The meters that the partitions of a topic share.
    pub(crate) fn of_topic(&self, topic_id: Uuid) -> Arc<Meters> {
        let mut topics = self.topics.lock();
        let known = topics.entry(topic_id).or_default();
        known.upgrade().unwrap_or_else(|| {
            let meters = Arc::default();
            *known = Arc::downgrade(&meters);
            meters
        })
    }

    /// The topics that still have a replica here. Forgets the others.
    pub fn topics(&self) -> Vec<(Uuid, Arc<Meters>)> {
        let mut topics = self.topics.lock();
        topics.retain(|_, meters| meters.strong_count() > 0);
        topics.iter().filter_map(|(id, meters)| Some((*id, meters.upgrade()?))).collect()
    }
}
