//! The connections to the source's leaders. Each sends the requests of its partitions, and passes the responses to
//! them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use kafka_protocol::messages::{FetchRequest, ListOffsetsRequest, ListOffsetsResponse};
use milena_mirror::copy::{Limits, PartitionRequest, Session, SourceResponse};
use milena_mirror::gap::{self, LocalStarts};
use milena_system::memory_of_this_process;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::led::LedPartition;
use super::now;
use crate::mirroring::source::{SourceConnection, SourceError};
use crate::mirroring::{LOGGER, Link};

/// The range of a response's size limit. The maximum allows 100 MB/s over a round trip of 50 ms, with time left for the
/// append.
const RESPONSE_BYTES_MAX: u64 = 16 << 20;
const RESPONSE_BYTES_MIN: u64 = 16 << 10;
/// The responses of one round of all fetchers use at most this fraction of the process's memory. The appends copy them
/// once.
const MEMORY_PART: u64 = 32;
/// Maximum size of the records that wait for slow appends, as a multiple of the response size limit.
const RESPONSES_WAITING_MAX: usize = 4;
/// How long the source may hold a Fetch without records.
const WAIT_MS: i32 = 500;
/// The wait of a probe, and of a Fetch while a partition is appending or its cutover is ending.
const SHORT_WAIT_MS: i32 = 50;
/// How long the next Fetch waits for the appends. It leaves out the partitions that take longer.
const APPEND_WAIT: Duration = Duration::from_millis(100);
/// The minimum duration of a round with few records.
/// Each partition adds to it, because both sides check every partition in each round.
const ROUND_MIN: Duration = Duration::from_millis(5);
const ROUND_PER_PARTITION: Duration = Duration::from_micros(10);
/// Maximum pause for a quota of the source.
const THROTTLE_MAX_MS: i32 = 60_000;

type Partitions = Arc<[Arc<LedPartition>]>;

/// The fetchers of one mirror. They end with this value.
pub(super) struct Fetchers {
    shared: Arc<Shared>,
    /// By the source's broker and the number of the connection. A fetcher ends when its sender is dropped.
    running: BTreeMap<(i32, u8), watch::Sender<Partitions>>,
    tasks: JoinSet<()>,
}

struct Shared {
    link: Arc<Link>,
    memory_bytes: u64,
    count: AtomicUsize,
    /// When the throttle `mirror.replication.throttled.rate` has allowed all bytes fetched so far.
    throttled_until: Mutex<Instant>,
}

struct Fetcher {
    shared: Arc<Shared>,
    broker: i32,
    connection: Option<SourceConnection>,
    session: Session,
    /// Appends and comparisons. Each returns the size of its records.
    tasks: JoinSet<usize>,
    waiting_bytes: usize,
    has_warned: bool,
}

/// The partitions of one request, each with its part of the request.
#[derive(Default)]
struct PartitionRequests<'a> {
    partitions: Vec<&'a Arc<LedPartition>>,
    wanted: Vec<PartitionRequest>,
}

impl Fetchers {
    pub(super) fn new(link: &Arc<Link>) -> Self {
        let shared = Shared {
            link: Arc::clone(link),
            memory_bytes: memory_of_this_process() / MEMORY_PART,
            count: AtomicUsize::new(0),
            throttled_until: Mutex::new(Instant::now()),
        };
        Self { shared: Arc::new(shared), running: BTreeMap::new(), tasks: JoinSet::new() }
    }

    /// Gives each partition to a fetcher of its leader at the source.
    pub(super) fn assign(&mut self, all: &[&Arc<LedPartition>]) {
        let connections = u128::from(self.shared.link.settings.fetchers.max(1));
        let mut wanted: BTreeMap<(i32, u8), Vec<Arc<LedPartition>>> = BTreeMap::new();
        for led in all {
            let Some(broker) = led.copy.lock().source_leader() else { continue };
            let (topic, index) = (led.partition.topic_id.as_u128(), led.partition.topic_partition.partition);
            let connection = (topic.wrapping_add(index as u128) % connections) as u8;
            wanted.entry((broker, connection)).or_default().push(Arc::clone(led));
        }

        while self.tasks.try_join_next().is_some() {}
        self.running.retain(|key, _| wanted.contains_key(key));
        self.shared.count.store(wanted.len(), Ordering::Relaxed);
        for (key, partitions) in wanted {
            if let Some(running) = self.running.get(&key) {
                running.send_replace(partitions.into());
                continue;
            }
            let (sender, receiver) = watch::channel(Partitions::from(partitions));
            let fetcher = Fetcher {
                shared: Arc::clone(&self.shared),
                broker: key.0,
                connection: None,
                session: Session::default(),
                tasks: JoinSet::new(),
                waiting_bytes: 0,
                has_warned: false,
            };
            self.tasks.spawn(Box::pin(fetcher.run(receiver)));
            self.running.insert(key, sender);
        }
    }
}

impl Shared {
    /// The size limit of one response. With a throttle, all fetchers together get at most one second's worth of bytes.
    fn response_bytes_max(&self) -> usize {
        let all = self.link.settings.throttled_rate.unwrap_or(u64::MAX).min(self.memory_bytes);
        (all / self.count.load(Ordering::Relaxed).max(1) as u64).clamp(RESPONSE_BYTES_MIN, RESPONSE_BYTES_MAX) as usize
    }

    /// When the throttle allows the next Fetch, after one that began at `began` and brought `bytes`.
    fn charge_throttle(&self, bytes: usize, began: Instant) -> Instant {
        let Some(rate) = self.link.settings.throttled_rate.filter(|_| bytes > 0) else { return began };
        let mut throttled_until = self.throttled_until.lock();
        *throttled_until =
            (*throttled_until).max(began) + Duration::from_micros(bytes as u64 * 1_000_000 / rate.max(1));
        *throttled_until
    }
}

impl Fetcher {
    async fn run(mut self, assigned: watch::Receiver<Partitions>) {
        while assigned.has_changed().is_ok() {
            let partitions = Arc::clone(&assigned.borrow());
            Box::pin(self.round(&partitions)).await;
        }
        while self.tasks.join_next().await.is_some() {}
    }

    /// Sends the pending requests of all partitions once, and waits until the next round may begin.
    async fn round(&mut self, partitions: &[Arc<LedPartition>]) {
        let (began, at) = (Instant::now(), now(&self.shared.link.node));
        let (mut bounds, mut probes, mut fetches) =
            (PartitionRequests::default(), PartitionRequests::default(), PartitionRequests::default());
        let mut wait_ms = WAIT_MS;
        for led in partitions {
            if led.is_processing() {
                wait_ms = SHORT_WAIT_MS;
                continue;
            }
            let local = led.local();
            let mut copy = led.copy.lock();
            if copy.is_ending() {
                wait_ms = SHORT_WAIT_MS;
            }
            let Some(request) = copy.next_request(local, at).filter(|request| request.route.leader == self.broker)
            else {
                continue;
            };
            let requests = match request.fetch {
                None => &mut bounds,
                Some(fetch) if fetch.is_probe => &mut probes,
                Some(_) => &mut fetches,
            };
            requests.partitions.push(led);
            requests.wanted.push(PartitionRequest { name: led.partition.topic_partition.clone(), request });
        }

        let mut next = began + ROUND_PER_PARTITION * partitions.len() as u32;
        if !bounds.wanted.is_empty() {
            wait_ms = 0;
        }
        if fetches.wanted.is_empty() {
            next += Duration::from_millis(wait_ms as u64 / 2);
        }
        while let Some(finished) = self.tasks.try_join_next() {
            self.waiting_bytes -= finished.unwrap_or(0);
        }
        let slow = self.tasks.len();

        match self.call(&bounds, &probes, &fetches, wait_ms).await {
            Ok(bytes) => {
                if bytes >= self.shared.response_bytes_max() / 16 {
                    next = began;
                } else {
                    next += ROUND_MIN;
                }
                next = next.max(self.shared.charge_throttle(bytes, began));
            }
            Err(error) => self.on_request_failed(&error, [&bounds, &probes, &fetches]),
        }
        self.wait_for_appends(slow).await;
        if next > Instant::now() {
            sleep_until(next).await;
        }
    }

    /// Returns the size of the records.
    async fn call(
        &mut self,
        bounds: &PartitionRequests<'_>,
        probes: &PartitionRequests<'_>,
        fetches: &PartitionRequests<'_>,
        wait_ms: i32,
    ) -> Result<usize, SourceError> {
        let mut bytes = 0;
        if !bounds.wanted.is_empty() {
            Box::pin(self.request_bounds(bounds)).await?;
        }
        if !probes.wanted.is_empty() {
            bytes += Box::pin(self.probe(probes)).await?;
        }
        if !fetches.wanted.is_empty() {
            bytes += Box::pin(self.fetch(fetches, wait_ms)).await?;
        }
        Ok(bytes)
    }

    async fn request_bounds(&mut self, requests: &PartitionRequests<'_>) -> Result<(), SourceError> {
        let mut connection = self.connect().await?;
        let version = connection.version::<ListOffsetsRequest>()?;
        let is_ending = requests.partitions.iter().any(|led| led.copy.lock().is_ending());
        let log_ends = if is_ending {
            let request = PartitionRequest::log_ends_request(&requests.wanted, version);
            Box::pin(connection.call(&request, version)).await?
        } else {
            ListOffsetsResponse::default()
        };
        let [starts, ends] = PartitionRequest::bounds_requests(&requests.wanted, version);
        let starts = Box::pin(connection.call(&starts, version)).await?;
        let ends = Box::pin(connection.call(&ends, version)).await?;
        (self.connection, self.has_warned) = (Some(connection), false);

        let responses = PartitionRequest::bounds(&requests.wanted, &starts, &ends, &log_ends);
        self.distribute(requests, responses.into_iter().map(Some).collect());
        throttle(ends.throttle_time_ms).await;
        Ok(())
    }

    /// Sends one Fetch in this fetcher's session. Returns the size of the records.
    async fn fetch(&mut self, requests: &PartitionRequests<'_>, wait_ms: i32) -> Result<usize, SourceError> {
        let mut connection = self.connect().await?;
        let limits = self.limits(&connection, wait_ms)?;
        let (request, version) = self.session.request(&requests.wanted, limits);
        let response = Box::pin(connection.call(&request, version)).await?;
        let throttle_time_ms = response.throttle_time_ms;
        let responses = self.session.responses(requests.wanted.len(), response);
        (self.connection, self.has_warned) = (Some(connection), false);

        let bytes = self.distribute(requests, responses);
        throttle(throttle_time_ms).await;
        Ok(bytes)
    }

    /// Sends one Fetch without a session, and asks for evidence if the response is idle. Returns the size of the records.
    async fn probe(&mut self, requests: &PartitionRequests<'_>) -> Result<usize, SourceError> {
        let mut connection = self.connect().await?;
        let mut session = Session::none();
        let (request, version) = session.request(&requests.wanted, self.limits(&connection, SHORT_WAIT_MS)?);
        let response = Box::pin(connection.call(&request, version)).await?;
        let mut throttle_time_ms = response.throttle_time_ms;
        let is_idle = gap::is_idle(&response);
        let mut responses = session.responses(requests.wanted.len(), response);

        if is_idle {
            let local_starts = connection.local_starts();
            let listed = if local_starts == LocalStarts::Listed {
                let version = connection.version::<ListOffsetsRequest>()?;
                let request = PartitionRequest::local_starts_request(&requests.wanted, version);
                Box::pin(connection.call(&request, version)).await?
            } else {
                ListOffsetsResponse::default()
            };
            PartitionRequest::add_evidence(&requests.wanted, local_starts, &listed, &mut responses);
            throttle_time_ms = listed.throttle_time_ms;
        }
        (self.connection, self.has_warned) = (Some(connection), false);

        let bytes = self.distribute(requests, responses);
        throttle(throttle_time_ms).await;
        Ok(bytes)
    }

    fn limits(&self, connection: &SourceConnection, wait_ms: i32) -> Result<Limits, SourceError> {
        let bytes = self.shared.response_bytes_max() as i32;
        Ok(Limits { version: connection.version::<FetchRequest>()?, wait_ms, bytes })
    }

    async fn connect(&mut self) -> Result<SourceConnection, SourceError> {
        match self.connection.take() {
            Some(connection) => Ok(connection),
            None => Box::pin(self.shared.link.source.connect(self.broker)).await,
        }
    }

    /// Passes each response to its partition, and starts the append or the comparison. Returns the size of the records.
    fn distribute(&mut self, requests: &PartitionRequests<'_>, responses: Vec<Option<SourceResponse>>) -> usize {
        let link = &self.shared.link;
        let (at, mut all_bytes, mut has_news) = (now(&link.node), 0, false);
        for ((led, PartitionRequest { request, .. }), response) in
            requests.partitions.iter().zip(&requests.wanted).zip(responses)
        {
            let Some(response) = response else { continue };
            let bytes = if let SourceResponse::Records { records, .. } = &response { records.len() } else { 0 };
            has_news |= matches!(
                response,
                SourceResponse::Refused(_) | SourceResponse::Diverging(_) | SourceResponse::Broken(_)
            );
            all_bytes += bytes;
            let Some(guard) = led.begin_processing() else { continue };

            if bytes > 0 && request.fetch.is_some_and(|fetch| fetch.compares) {
                self.tasks.spawn(Box::pin(guard.compare(Arc::clone(link), *request, response).map(move |()| bytes)));
                self.waiting_bytes += bytes;
            } else if let Some((append, leader_epoch)) = led.decide(request, response, None, at) {
                self.tasks.spawn(Box::pin(guard.append(Arc::clone(link), append, leader_epoch).map(move |()| bytes)));
                self.waiting_bytes += bytes;
            }
        }
        if has_news {
            link.copying.scan_needed.notify_one();
        }
        all_bytes
    }

    fn on_request_failed(&mut self, error: &SourceError, all: [&PartitionRequests<'_>; 3]) {
        if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                target: LOGGER,
                "Mirror {} cannot fetch from the source; retrying: {error}",
                self.shared.link.name
            );
        }
        self.session.reset();
        for requests in all {
            self.distribute(requests, vec![Some(SourceResponse::Broken(error.to_string())); requests.wanted.len()]);
        }
    }

    /// Waits up to `APPEND_WAIT` until at most `slow` tasks are left. Waits without a limit while the tasks hold too many bytes.
    async fn wait_for_appends(&mut self, slow: usize) {
        let deadline = Instant::now() + APPEND_WAIT;
        loop {
            let is_full = self.waiting_bytes > RESPONSES_WAITING_MAX * self.shared.response_bytes_max();
            let finished = match self.tasks.try_join_next() {
                Some(finished) => Some(finished),
                None if is_full => self.tasks.join_next().await,
                None if self.tasks.len() > slow => timeout_at(deadline, self.tasks.join_next()).await.ok().flatten(),
                None => None,
            };
            let Some(finished) = finished else { break };
            self.waiting_bytes -= finished.unwrap_or(0);
        }
    }
}

async fn throttle(time_ms: i32) {
    if time_ms > 0 {
        sleep(Duration::from_millis(time_ms.min(THROTTLE_MAX_MS) as u64)).await;
    }
}
