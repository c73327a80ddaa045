//! Replication throttles for selected replicas, such as those that a reassignment moves (KIP-73).
//!
//! A broker counts the bytes that it sends or fetches for throttled replicas. While their rate is above the limit,
//! replicas that are not in sync have to wait. `now` is the monotonic clock. Source: `ReplicationQuotaManager`,
//! `SimpleRate`.
//!
//! A replica that producers wait for is never throttled. The high watermark waits for the ISR, for replicas that are
//! being added to it, and for replicas that have caught up within `replica.lag.time.max.ms`. So a move may exceed its
//! throttle just before it ends. Kafka's leader exempts only the ISR.
//!
//! A follower cannot tell from its metadata that the leader waits for it. It throttles a replica only if the leader's
//! last response had a high watermark beyond the replica's log end. So the leader reports at most the fetch offset as
//! the high watermark to a replica that it waits for. A Kafka leader in a joined cluster does not do this.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use milena_metadata::image::{ConfigResourceType, ConfigsDelta, MetadataImage};
use milena_protocol::TopicPartition;
use milena_storage::env::Clock;
use parking_lot::Mutex;
use tokio::sync::watch;

/// The limits of one broker.
#[derive(Debug)]
pub struct ReplicationQuotas {
    /// Limits the bytes that the broker sends to its followers.
    pub leader: ReplicationQuota,
    /// Limits the bytes that the broker fetches from leaders.
    pub follower: ReplicationQuota,
}

impl ReplicationQuotas {
    /// Reads the limits of the broker `id` from the metadata. The rate is measured over `windows` windows of length
    /// `window`.
    pub fn new(id: i32, windows: usize, window: Duration, image: &MetadataImage) -> Self {
        let quota = |rate, replicas| {
            let bytes = Mutex::new(SimpleRate { windows: windows.max(1), window, samples: VecDeque::new() });
            ReplicationQuota { broker: id, rate, replicas, limits: watch::Sender::new(Limits::default()), bytes }
        };
        let quotas = Self {
            leader: quota("leader.replication.throttled.rate", "leader.replication.throttled.replicas"),
            follower: quota("follower.replication.throttled.rate", "follower.replication.throttled.replicas"),
        };
        quotas.configure(&image.configs.iter().map(|(resource, _)| resource.clone()).collect(), image);
        quotas
    }

    /// Applies the changed configs of these resources.
    pub fn configure(&self, changed: &ConfigsDelta, image: &MetadataImage) {
        self.leader.configure(changed, image);
        self.follower.configure(changed, image);
    }
}

/// The configured limit for one direction.
#[derive(Debug, Clone, Default, PartialEq)]
struct Limits {
    /// Bytes a second; `None` if there is no limit.
    rate: Option<u64>,
    /// By topic; a topic without throttled replicas on this broker is not listed.
    throttled: OrdMap<Arc<str>, Throttled>,
}

/// Which partitions of a topic have a throttled replica on this broker.
#[derive(Debug, Clone, PartialEq)]
enum Throttled {
    All,
    These(BTreeSet<i32>),
}

impl Throttled {
    /// Reads a list such as `0:1,0:2` of partitions and brokers; `*` stands for all.
    fn parse(replicas: &str, broker: i32) -> Option<Self> {
        if replicas.trim() == "*" {
            return Some(Self::All);
        }
        let partition = |entry: &str| {
            let (index, id) = entry.trim().split_once(':')?;
            (id.parse() == Ok(broker)).then(|| index.parse().ok())?
        };
        let these: BTreeSet<i32> = replicas.split(',').filter_map(partition).collect();
        (!these.is_empty()).then_some(Self::These(these))
    }
}

impl Limits {
    /// Bytes a second; `None` if this broker's replica is not throttled.
    fn of(&self, partition: &TopicPartition) -> Option<u64> {
        let rate = self.rate?;
        let is_throttled = match self.throttled.get(&partition.topic)? {
            Throttled::All => true,
            Throttled::These(these) => these.contains(&partition.partition),
        };
        is_throttled.then_some(rate)
    }
}

/// The limit for one direction.
#[derive(Debug)]
pub struct ReplicationQuota {
    broker: i32,
    /// Name of the broker config that sets the rate.
    rate: &'static str,
    /// Name of the topic config that lists the throttled replicas.
    replicas: &'static str,
    limits: watch::Sender<Limits>,
    bytes: Mutex<SimpleRate>,
}

/// A subscription to changes of the limits.
#[derive(Debug)]
pub struct LimitChanges(watch::Receiver<Limits>);

impl ReplicationQuota {
    fn configure(&self, changed: &ConfigsDelta, image: &MetadataImage) {
        let mut limits = self.limits.borrow().clone();
        let configs = [image.configs.broker(self.broker), image.configs.default_broker()];
        limits.rate = configs.iter().find_map(|configs| configs.get(self.rate)).and_then(|rate| rate.parse().ok());
        for resource in changed.iter().filter(|resource| resource.resource_type == ConfigResourceType::Topic) {
            let replicas = image.configs.get(resource).get(self.replicas);
            match replicas.and_then(|replicas| Throttled::parse(replicas, self.broker)) {
                Some(throttled) => _ = limits.throttled.insert(Arc::clone(&resource.name), throttled),
                None => _ = limits.throttled.remove(&resource.name),
            }
        }
        self.limits.send_if_modified(|now| {
            let is_other = *now != limits;
            *now = limits;
            is_other
        });
    }

    /// Whether the replica has a limit.
    pub fn is_throttled(&self, partition: &TopicPartition) -> bool {
        self.limits.borrow().of(partition).is_some()
    }

    /// Whether a replica that is not in sync has to wait.
    pub fn is_exceeded(&self, partition: &TopicPartition, now: Duration) -> bool {
        let limit = self.limits.borrow().of(partition);
        limit.is_some_and(|limit| self.bytes.lock().measure(now) > limit as f64)
    }

    /// Counts bytes that were sent or fetched for a partition.
    pub fn record(&self, partition: &TopicPartition, bytes: usize, now: Duration) {
        if bytes > 0 && self.limits.borrow().of(partition).is_some() {
            self.bytes.lock().record(bytes, now);
        }
    }

    /// Subscribes to later changes of the limits.
    pub fn changes(&self) -> LimitChanges {
        LimitChanges(self.limits.subscribe())
    }

    /// Waits until the limit is not exceeded. Cancel-safe.
    pub async fn relief(&self, clock: &dyn Clock) {
        loop {
            let (rate, now) = (self.limits.borrow().rate, clock.monotonic());
            let wait = rate.and_then(|rate| {
                let mut bytes = self.bytes.lock();
                (bytes.measure(now) > rate as f64).then(|| bytes.until_below(rate as f64, now))
            });
            let Some(wait) = wait else { return };
            tokio::time::sleep(wait.max(Duration::from_millis(1))).await;
        }
    }
}

impl LimitChanges {
    /// Waits until the limits have changed since the last call. Cancel-safe.
    pub async fn next(&mut self) {
        // The quota owns the sender.
        _ = self.0.changed().await;
    }
}

/// Bytes a second over the last windows.
#[derive(Debug)]
struct SimpleRate {
    windows: usize,
    window: Duration,
    samples: VecDeque<Sample>,
}

#[derive(Debug)]
struct Sample {
    start: Duration,
    last: Duration,
    bytes: usize,
}

impl SimpleRate {
    fn record(&mut self, bytes: usize, now: Duration) {
        match self.samples.back_mut() {
            Some(sample) if now.saturating_sub(sample.start) < self.window => {
                (sample.last, sample.bytes) = (now, sample.bytes.saturating_add(bytes));
            }
            _ => self.samples.push_back(Sample { start: now, last: now, bytes }),
        }
        // One extra sample is kept, because it overlaps the oldest window.
        if self.samples.len() > self.windows + 1 {
            self.samples.pop_front();
        }
    }

    /// How long a sample counts after its last bytes.
    fn monitored(&self) -> Duration {
        self.window.saturating_mul(u32::try_from(self.windows).unwrap_or(u32::MAX))
    }

    fn measure(&mut self, now: Duration) -> f64 {
        let monitored = self.monitored();
        self.samples.retain(|sample| now.saturating_sub(sample.last) < monitored);
        let Some(oldest) = self.samples.front() else { return 0.0 };
        let elapsed = now.saturating_sub(oldest.start).max(self.window);
        self.samples.iter().map(|sample| sample.bytes as f64).sum::<f64>() / elapsed.as_secs_f64()
    }

    /// Time until the measured rate falls to `rate`, if no more bytes are recorded.
    fn until_below(&self, rate: f64, now: Duration) -> Duration {
        // Rounded up, so that the caller does not wake just too early.
        const ROUNDING: Duration = Duration::from_millis(1);
        let monitored = self.monitored();
        let mut bytes: f64 = self.samples.iter().map(|sample| sample.bytes as f64).sum();
        let mut below = now + ROUNDING;
        for sample in &self.samples {
            // The rate falls with time, and jumps when the oldest sample expires.
            let elapsed = Duration::try_from_secs_f64(bytes / rate).unwrap_or(Duration::MAX);
            let sunk = if elapsed <= self.window { now } else { sample.start.saturating_add(elapsed) };
            let (sunk, gone) = (sunk.saturating_add(ROUNDING), sample.last + monitored);
            below = below.max(sunk.min(gone));
            if sunk < gone {
                break;
            }
            bytes -= sample.bytes as f64;
        }
        below.saturating_sub(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_rate_is_that_of_the_last_windows() {
        let mut rate = SimpleRate { windows: 3, window: SECOND, samples: VecDeque::new() };
        let mut check = |now, expected: f64| assert!((rate.measure(now) - expected).abs() < 0.01, "{rate:?}");
        check(SECOND, 0.0);
        rate.record(600, 10 * SECOND);
        let mut check = |now, expected: f64| assert!((rate.measure(now) - expected).abs() < 0.01, "{rate:?}");
        check(10 * SECOND, 600.0);
        check(12 * SECOND, 300.0);
        check(13 * SECOND, 0.0);
    }

    #[test]
    fn says_when_the_rate_is_below_the_limit() {
        let rate = |samples: &[(u64, usize)]| {
            let mut rate = SimpleRate { windows: 3, window: SECOND, samples: VecDeque::new() };
            for (at, bytes) in samples {
                rate.record(*bytes, Duration::from_secs(*at));
            }
            rate
        };
        let check = |samples: &[(u64, usize)], limit: f64, expected: u64| {
            let now = Duration::from_secs(samples.last().map_or(0, |(at, _)| *at));
            let wait = rate(samples).until_below(limit, now);
            assert_eq!(wait, Duration::from_millis(expected), "{samples:?} {limit}");
            assert!(rate(samples).measure(now + wait) <= limit);
            assert!(
                expected == 1 || rate(samples).measure((now + wait).saturating_sub(Duration::from_millis(2))) > limit
            );
        };
        check(&[], 1.0, 1);
        check(&[(10, 600)], 600.0, 1);
        check(&[(10, 600)], 300.0, 2_001);
        check(&[(10, 600)], 0.0, 3_000);
        check(&[(10, 600), (12, 600)], 400.0, 1_501);
        check(&[(10, 600), (12, 900)], 300.0, 3_000);
    }

    #[test]
    fn a_list_names_partitions_and_brokers() {
        let check = |list, expected: &[i32]| {
            let these = (!expected.is_empty()).then(|| Throttled::These(expected.iter().copied().collect()));
            assert_eq!(Throttled::parse(list, 1), these, "{list}");
        };
        assert_eq!(Throttled::parse("*", 1), Some(Throttled::All));
        check("0:1,3:1", &[0, 3]);
        check("0:1, 3:1", &[0, 3]);
        check("3:2,1:3", &[]);
        check("", &[]);
        check("3", &[]);
    }
}
