//! A producer for one topic, with Kafka's settings: batches, compression, idempotence, retries and transactions.
//!
//! It works in two alternating steps. [`Producer::gather`] takes records from a channel into batches, and
//! [`Producer::flush`] sends them to all leaders at once until each has an outcome. New records wait in the channel
//! meanwhile, so a partition without a leader holds the others back.

mod config;
mod exchange;
mod identity;
mod partitioner;
mod queue;

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    mem,
    time::Duration,
};

use futures_util::future::join_all;
use tokio::{
    sync::mpsc::Receiver,
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::{
    client::{Client, Error, Leader, Link, ResponseError},
    properties::Properties,
};
use config::Config;
pub use exchange::send_batch;
use exchange::{Windows, exchange};
use identity::Identity;
use partitioner::Partitioner;
pub use partitioner::partition_of;
use queue::Queue;

/// The usual size of a record's lengths and deltas.
const RECORD_OVERHEAD: usize = 10;
/// Additional bytes that Kafka's producer counts when it compares a record with `max.request.size`.
const BATCH_OVERHEAD: usize = 76;
/// A link that was idle for longer is replaced. The broker may have closed it, and a request with `acks=0` would not
/// detect that.
const IDLE_MAX: Duration = Duration::from_secs(5);

/// A record to send.
#[derive(Debug)]
pub struct Record {
    /// The key, which selects the partition.
    pub key: Option<Vec<u8>>,
    /// The value; `None` for a tombstone.
    pub value: Option<Vec<u8>>,
    /// The name and the value of each header.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    /// Milliseconds since 1970.
    pub timestamp: i64,
    /// The partition. Without one, or if the topic lacks it, the partitioner chooses.
    pub partition: Option<usize>,
    created: Instant,
}

/// The data that the producer keeps about a record to report its outcome.
#[derive(Debug, Clone, Copy)]
pub struct Sent {
    /// When [`Record::new`] made it.
    pub created: Instant,
    /// The size of the key, if there is one.
    pub key_bytes: Option<usize>,
    /// The size of the value, if there is one.
    pub value_bytes: Option<usize>,
}

/// The result of sending some records.
#[derive(Debug)]
pub struct Outcome {
    /// The records, in their order.
    pub records: Vec<Sent>,
    /// `Ok` if they were acknowledged as `acks` demands.
    pub result: Result<(), Error>,
}

impl Record {
    /// Creates a record with the current time and without headers.
    pub fn new(key: Option<Vec<u8>>, value: Option<Vec<u8>>) -> Self {
        Self {
            key,
            value,
            headers: Vec::new(),
            timestamp: jiff::Timestamp::now().as_millisecond(),
            partition: None,
            created: Instant::now(),
        }
    }

    /// The record's approximate size in a batch.
    fn bytes(&self) -> usize {
        let size = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let headers: usize = self.headers.iter().map(|(key, value)| 2 + key.len() + size(value)).sum();
        RECORD_OVERHEAD + size(&self.key) + size(&self.value) + headers
    }

    fn sent(&self) -> Sent {
        Sent {
            created: self.created,
            key_bytes: self.key.as_ref().map(Vec::len),
            value_bytes: self.value.as_ref().map(Vec::len),
        }
    }
}

/// Sends records to one topic.
pub struct Producer {
    client: Client,
    config: Config,
    topic: String,
    partitioner: Partitioner,
    /// By partition; empty until the topic is known.
    leaders: Vec<Option<Leader>>,
    next_refresh: Instant,
    queues: BTreeMap<usize, Queue>,
    links: BTreeMap<i32, Link>,
    last_flush: Instant,
    /// The producer id and epoch for queues that have none.
    identity: Option<Identity>,
    /// The partitions of the open transaction.
    in_transaction: BTreeSet<i32>,
    outcomes: Vec<Outcome>,
}

impl Producer {
    /// Reads the settings and logs in, so that a failed login comes before the first record.
    pub async fn new(mut client: Client, topic: &str, properties: &Properties) -> Result<Self, Error> {
        let config = Config::read(properties)?;
        client.log_in().await?;
        client.set_operation_timeout(config.block_max.as_millis() as u64);
        Ok(Self {
            client,
            topic: topic.to_owned(),
            partitioner: Partitioner::new(config.partitioning, config.batch_bytes, rand::random::<u16>().into()),
            config,
            leaders: Vec::new(),
            next_refresh: Instant::now(),
            queues: BTreeMap::new(),
            links: BTreeMap::new(),
            last_flush: Instant::now(),
            identity: None,
            in_transaction: BTreeSet::new(),
            outcomes: Vec::new(),
        })
    }

    /// `buffer.memory`
    pub fn buffer_bytes(&self) -> usize {
        self.config.buffer_bytes
    }

    /// Waits for a record, then takes up to `count_max` records: those already in the channel, and those that arrive
    /// within `linger.ms` while no batch is full. Returns `false` if the channel is closed and empty.
    pub async fn gather(&mut self, records: &mut Receiver<Record>, count_max: usize) -> bool {
        let Some(mut record) = records.recv().await else { return false };
        if let Err(error) = self.find_topic().await {
            self.outcomes.push(Outcome { records: vec![record.sent()], result: Err(error) });
            return true;
        }
        let send_at = record.created + self.config.linger;
        let windows = self.config.batch_bytes.saturating_mul(self.config.in_flight * self.leaders.len());
        let (mut bytes, mut count) = (0, 0);
        loop {
            self.append(&record);
            (bytes, count) = (bytes + record.bytes(), count + 1);
            // The margin keeps the last records from beginning a batch that would need a round of its own.
            if count >= count_max || bytes + self.config.batch_bytes / 2 >= windows.min(self.config.buffer_bytes) {
                return true;
            }
            let next = match records.try_recv() {
                Err(_) if bytes < self.config.batch_bytes && Instant::now() < send_at => {
                    timeout_at(send_at, records.recv()).await.ok().flatten()
                }
                next => next.ok(),
            };
            let Some(next) = next else { return true };
            record = next;
        }
    }

    /// Sends the gathered records, for at most `delivery.timeout.ms`. Every record has an outcome afterwards.
    pub async fn flush(&mut self) -> Vec<Outcome> {
        if self.last_flush.elapsed() > IDLE_MAX {
            self.links.clear();
        }
        let time = self.config.delivery_timeout;
        let delivered = timeout(time, self.deliver()).await;
        for (partition, queue) in self.queues.iter_mut().filter(|(_, queue)| queue.len() > 0) {
            let (count, topic, ms) = (queue.records(), &self.topic, time.as_millis());
            let message =
                format!("Expiring {count} record(s) for {topic}-{partition}:{ms} ms has passed since batch creation");
            match &delivered {
                Ok(Err(error)) => queue.fail(error, &mut self.outcomes),
                _ => queue.fail(&Error::local("TimeoutException", message), &mut self.outcomes),
            }
            self.identity = None;
        }
        self.last_flush = Instant::now();
        mem::take(&mut self.outcomes)
    }

    /// Commits the open transaction, if there is one. None of its records may have failed.
    pub async fn commit(&mut self) -> Result<(), Error> {
        let is_open = !mem::take(&mut self.in_transaction).is_empty();
        let (Some(id), Some(identity), true) = (&self.config.transactional_id, self.identity, is_open) else {
            return Ok(());
        };
        self.client.operation("commitTransaction", async |client| identity.commit(client, id).await).await
    }

    fn append(&mut self, record: &Record) {
        let (bytes, limit) = (record.bytes() + BATCH_OVERHEAD, self.config.request_bytes_max);
        if bytes > limit {
            let message = format!(
                "The message is {bytes} bytes when serialized which is larger than {limit}, which is the value of the \
                 max.request.size configuration."
            );
            let result = Err(Error::local("RecordTooLargeException", message));
            return self.outcomes.push(Outcome { records: vec![record.sent()], result });
        }
        let named = record.partition.filter(|partition| *partition < self.leaders.len());
        let partition =
            named.unwrap_or_else(|| self.partitioner.choose(record.key.as_deref(), record.bytes(), &self.leaders));
        self.queues.entry(partition).or_default().append(record, &self.config);
    }

    /// Waits for at most `max.block.ms` until the topic's partitions are known.
    pub async fn find_topic(&mut self) -> Result<(), Error> {
        if self.leaders.is_empty() {
            let (topic, ms) = (&self.topic, self.config.block_max.as_millis());
            let found = self.client.operation("metadata", async |client| leaders_of(client, topic).await).await;
            self.leaders = found.map_err(|error| {
                let message = format!("Topic {topic} not present in metadata after {ms} ms.");
                let is_late = error.is_retriable || error.class.ends_with("TimeoutException");
                if is_late { Error::local("TimeoutException", message) } else { error }
            })?;
            self.next_refresh = Instant::now() + self.config.metadata_age_max;
        }
        Ok(())
    }

    async fn deliver(&mut self) -> Result<(), Error> {
        let mut backoff = self.client.backoff();
        while self.queues.values().any(|queue| queue.len() > 0) {
            match self.round().await {
                Err(error) if error.is_retriable => {
                    if error.code.is_none() {
                        self.client.warn_once(&error.message);
                    }
                    self.links.clear();
                    self.next_refresh = Instant::now();
                    sleep(backoff.next_pause()).await;
                }
                outcome => outcome?,
            }
        }
        Ok(())
    }

    /// Sends the next batches of every partition. After a retriable error, the caller must back off and refresh the
    /// metadata.
    async fn round(&mut self) -> Result<(), Error> {
        self.prepare().await?;
        let mut last_failure = Ok(());
        let mut by_leader: BTreeMap<i32, Windows> = BTreeMap::new();
        let mut request_bytes: BTreeMap<i32, usize> = BTreeMap::new();
        for (partition, queue) in self.queues.iter_mut().filter(|(_, queue)| queue.len() > 0) {
            let Some(Some(leader)) = self.leaders.get(*partition) else {
                last_failure = Err(Error::new(ResponseError::LeaderNotAvailable, None));
                continue;
            };
            if let Entry::Vacant(entry) = self.links.entry(leader.node) {
                entry.insert(self.client.link(leader.node).await?);
            }
            // A broker closes the connection if a request exceeds its limit, so further batches wait for the next round.
            let taken = request_bytes.entry(leader.node).or_default();
            let bytes = queue.largest_batch_bytes(&self.config) + BATCH_OVERHEAD;
            if *taken > 0 && *taken + bytes > self.config.request_bytes_max {
                continue;
            }
            *taken += bytes;
            queue.identity = queue.identity.or(self.identity);
            by_leader.entry(leader.node).or_default().insert(*partition, queue.window(&self.config));
        }
        let time = self.client.settings().request_timeout;
        let exchanges = self
            .links
            .iter_mut()
            .filter_map(|(node, link)| Some(exchange(link, &self.topic, by_leader.get(node)?, &self.config, time)));
        for results in join_all(exchanges).await {
            for (partition, results) in results.map_err(|error| last_failure = Err(error)).unwrap_or_default() {
                if let Some(retriable) = results.iter().find(|it| it.as_ref().is_err_and(|error| error.is_retriable)) {
                    last_failure.clone_from(retriable);
                }
                let queue = self.queues.entry(partition).or_default();
                queue.settle(results, &self.config, &mut self.outcomes);
                if queue.identity.is_none() {
                    self.identity = None;
                }
            }
        }
        // A transaction cannot continue after a failed batch.
        if self.config.transactional_id.is_some() {
            self.outcomes.iter().try_for_each(|outcome| outcome.result.clone().map_err(Error::at_once))?;
        }
        last_failure
    }

    /// Prepares a round: gets the leaders and a producer id, and adds the partitions to the transaction.
    async fn prepare(&mut self) -> Result<(), Error> {
        if Instant::now() >= self.next_refresh {
            self.leaders = leaders_of(&mut self.client, &self.topic).await?;
            self.next_refresh = Instant::now() + self.config.metadata_age_max;
        }
        if self.config.is_idempotent && self.identity.is_none() {
            self.identity = Some(Identity::obtain(&mut self.client, &self.config).await?);
        }
        let (Some(id), Some(identity)) = (&self.config.transactional_id, self.identity) else { return Ok(()) };
        let waiting = self.queues.iter().filter(|(_, queue)| queue.len() > 0).map(|(partition, _)| *partition as i32);
        let new: Vec<i32> = waiting.filter(|partition| !self.in_transaction.contains(partition)).collect();
        if !new.is_empty() {
            identity.add_partitions(&mut self.client, id, &self.topic, new.clone()).await?;
            self.in_transaction.extend(new);
        }
        Ok(())
    }
}

/// The leaders of a topic's partitions, of which there is at least one. The broker may create the topic.
async fn leaders_of(client: &mut Client, name: &str) -> Result<Vec<Option<Leader>>, Error> {
    let topic = client.topics(Some(&[name]), true).await?.remove(name).transpose()?;
    let leaders = topic.map(|topic| topic.leaders).filter(|leaders| !leaders.is_empty());
    leaders.ok_or_else(|| Error::new(ResponseError::UnknownTopicOrPartition, None))
}
