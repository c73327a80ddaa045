//! What a Kafka client does before it can produce or fetch: finds the leader, connects, asks again when it was sent away.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ApiKey, CreateTopicsRequest, CreateTopicsResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    MetadataRequest, MetadataResponse, RequestHeader, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use milena_net::PeerStream;

use crate::files::PORT;
use crate::network::address;
use crate::process;

/// `request.timeout.ms`: shorter than a client's 30 s, so that a simulation has more of them.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// For a request that waits for another cluster.
const OWN_REQUEST_TIMEOUT: Duration = Duration::from_secs(25);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// `retry.backoff.ms`
const BACKOFF: Duration = Duration::from_millis(100);
const QUICK_RETRIES: u32 = 10;
/// After that many failures in a row, and for a partition without a leader.
const LONG_BACKOFF: Duration = Duration::from_millis(500);
const RESPONSE_BYTES_MAX: usize = 64 * 1024 * 1024;

static RESTARTS: AtomicU32 = AtomicU32::new(0);

/// Makes all clients forget their leader epochs, as the restart that follows a restore.
pub(crate) fn restart_all() {
    RESTARTS.fetch_add(1, Ordering::Relaxed);
}

/// What a group or a transactional id belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coordinator {
    Group = 0,
    Transaction = 1,
}

/// One client, of one topic.
#[derive(Debug)]
pub(crate) struct Client {
    topic: &'static str,
    brokers: i32,
    /// Which one is asked next for metadata.
    next: i32,
    leaders: BTreeMap<i32, i32>,
    /// The newest leader epochs that any broker has told: older metadata is not believed. By restart and partition.
    epochs: BTreeMap<(u32, i32), i32>,
    coordinator: Option<i32>,
    streams: BTreeMap<i32, PeerStream>,
    correlation_id: i32,
    last_sent_away: Duration,
    /// How often it was sent away in a row.
    failures: u32,
}

impl Client {
    pub(crate) fn new(brokers: i32, topic: &'static str) -> Self {
        let next = rand::random_range(0..brokers);
        Self {
            topic,
            brokers,
            next,
            leaders: BTreeMap::new(),
            epochs: BTreeMap::new(),
            coordinator: None,
            streams: BTreeMap::new(),
            correlation_id: 0,
            last_sent_away: Duration::ZERO,
            failures: 0,
        }
    }

    /// Asks one broker. After an error its connection is closed.
    pub(crate) async fn call<T: Decodable>(
        &mut self,
        broker: i32,
        key: ApiKey,
        version: i16,
        request: &impl Encodable,
    ) -> io::Result<T> {
        let mut frame = self.begin_frame(key as i16, version, key.request_header_version(version))?;
        request.encode(&mut frame, version).map_err(io::Error::other)?;
        let mut answer = self.exchange(broker, &frame, key.response_header_version(version), REQUEST_TIMEOUT).await?;
        T::decode(&mut answer, version).map_err(io::Error::other)
    }

    /// The same for a request that only Milena has. Returns the body of the answer.
    pub(crate) async fn call_own(&mut self, broker: i32, key: i16, body: &[u8]) -> io::Result<Bytes> {
        let mut frame = self.begin_frame(key, 0, 1)?;
        frame.extend_from_slice(body);
        self.exchange(broker, &frame, 0, OWN_REQUEST_TIMEOUT).await
    }

    fn begin_frame(&mut self, key: i16, version: i16, header_version: i16) -> io::Result<BytesMut> {
        self.correlation_id += 1;
        let header = RequestHeader::default()
            .with_request_api_key(key)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation_id);
        let mut frame = BytesMut::new();
        header.encode(&mut frame, header_version).map_err(io::Error::other)?;
        Ok(frame)
    }

    async fn exchange(
        &mut self,
        broker: i32,
        frame: &[u8],
        header_version: i16,
        timeout: Duration,
    ) -> io::Result<Bytes> {
        let mut stream = match self.streams.remove(&broker) {
            Some(stream) => stream,
            None => PeerStream::connect(&address(broker).to_string(), PORT, CONNECT_TIMEOUT).await?,
        };
        let exchange = async {
            stream.send(frame).await?;
            stream.receive(RESPONSE_BYTES_MAX).await?.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))
        };
        let mut answer = tokio::time::timeout(timeout, exchange).await??;
        let header = ResponseHeader::decode(&mut answer, header_version).map_err(io::Error::other)?;
        assert_eq!(header.correlation_id, self.correlation_id, "an answer to another request");
        self.streams.insert(broker, stream);
        Ok(answer)
    }

    /// Asks the leader of a partition; `None` if there is no answer, and then another leader may be found next time.
    pub(crate) async fn call_leader<T: Decodable>(
        &mut self,
        partition: i32,
        key: ApiKey,
        version: i16,
        request: &impl Encodable,
    ) -> Option<T> {
        let Some(leader) = self.leaders.get(&partition).copied() else {
            self.find_leaders(partition).await;
            return None;
        };
        self.try_to_ask(leader, key, version, request).await
    }

    /// Asks a broker that may have gone, or may not be the right one any more.
    async fn try_to_ask<T: Decodable>(
        &mut self,
        broker: i32,
        key: ApiKey,
        version: i16,
        request: &impl Encodable,
    ) -> Option<T> {
        match self.call(broker, key, version, request).await {
            Ok(answer) => Some(answer),
            Err(error) => {
                tracing::info!("no answer to {key:?} from broker {broker}: {error}");
                self.sent_away().await;
                None
            }
        }
    }

    /// What is known of the leaders is out of date.
    pub(crate) async fn sent_away(&mut self) {
        self.leaders.clear();
        self.coordinator = None;
        let is_in_a_row = process::now() < self.last_sent_away + LONG_BACKOFF * 2;
        self.failures = if is_in_a_row { self.failures + 1 } else { 1 };
        self.last_sent_away = process::now();
        tokio::time::sleep(if self.failures > QUICK_RETRIES { LONG_BACKOFF } else { BACKOFF }).await;
    }

    pub(crate) async fn find_leaders(&mut self, wanted: i32) {
        let restart = RESTARTS.load(Ordering::Relaxed);
        let topic = MetadataRequestTopic::default().with_name(Some(self.topic_name()));
        let request = MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(false);
        let answer: io::Result<MetadataResponse> = self.ask_any(ApiKey::Metadata, 12, &request).await;
        let partitions = answer.into_iter().flat_map(|answer| answer.topics).flat_map(|topic| topic.partitions);
        let led = partitions.filter(|partition| partition.error_code == 0 && partition.leader_id.0 > 0);
        for row in led {
            let newest = self.epochs.entry((restart, row.partition_index)).or_insert(row.leader_epoch);
            if *newest <= row.leader_epoch {
                *newest = row.leader_epoch;
                self.leaders.insert(row.partition_index, row.leader_id.0);
            }
        }
        if !self.leaders.contains_key(&wanted) {
            tokio::time::sleep(LONG_BACKOFF).await;
        }
    }

    /// Asks the coordinator of a group or a transactional id; `None` as for a leader.
    pub(crate) async fn ask_coordinator<T: Decodable>(
        &mut self,
        kind: Coordinator,
        name: &'static str,
        key: ApiKey,
        version: i16,
        request: &impl Encodable,
    ) -> Option<T> {
        let Some(coordinator) = self.coordinator else {
            let name = StrBytes::from_static_str(name);
            let request = FindCoordinatorRequest::default().with_key(name).with_key_type(kind as i8);
            match self.ask_any::<FindCoordinatorResponse>(ApiKey::FindCoordinator, 3, &request).await {
                Ok(found) if found.error_code == 0 => self.coordinator = Some(found.node_id.0),
                _ => self.sent_away().await,
            }
            return None;
        };
        self.try_to_ask(coordinator, key, version, request).await
    }

    pub(crate) fn forget_coordinator(&mut self) {
        self.coordinator = None;
    }

    pub(crate) fn leader(&self, partition: i32) -> Option<i32> {
        self.leaders.get(&partition).copied()
    }

    pub(crate) fn topic_name(&self) -> TopicName {
        TopicName(StrBytes::from_static_str(self.topic))
    }

    /// Asks one broker after the other, one a call.
    pub(crate) async fn ask_any<T: Decodable>(
        &mut self,
        key: ApiKey,
        version: i16,
        request: &impl Encodable,
    ) -> io::Result<T> {
        self.next = (self.next + 1) % self.brokers;
        self.call(self.next + 1, key, version, request).await
    }

    /// Creates the topic with three replicas, or finds that it is there.
    pub(crate) async fn create_topic(&mut self, partitions: i32, configs: &[(&'static str, &'static str)]) {
        self.create_topic_on(partitions, &[], configs).await;
    }

    /// The same with these replicas in every partition, if any are named.
    pub(crate) async fn create_topic_on(
        &mut self,
        partitions: i32,
        replicas: &[i32],
        configs: &[(&'static str, &'static str)],
    ) {
        let config = |&(key, value): &(&'static str, &'static str)| {
            CreatableTopicConfig::default().with_name(key.into()).with_value(Some(value.into()))
        };
        let topic =
            CreatableTopic::default().with_configs(configs.iter().map(config).collect()).with_name(self.topic_name());
        let topic = if replicas.is_empty() {
            topic.with_num_partitions(partitions).with_replication_factor(3)
        } else {
            let place =
                CreatableReplicaAssignment::default().with_broker_ids(replicas.iter().map(|id| (*id).into()).collect());
            let places = (0..partitions).map(|index| place.clone().with_partition_index(index));
            topic.with_num_partitions(-1).with_replication_factor(-1).with_assignments(places.collect())
        };
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(5_000);
        loop {
            let answer: io::Result<CreateTopicsResponse> = self.ask_any(ApiKey::CreateTopics, 7, &request).await;
            let code = answer.ok().and_then(|answer| answer.topics.first().map(|topic| topic.error_code));
            tracing::info!("creating the topic: {code:?}");
            if code == Some(0) || code == Some(ResponseError::TopicAlreadyExists.code()) {
                return;
            }
            tokio::time::sleep(BACKOFF).await;
        }
    }
}
