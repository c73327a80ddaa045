//! One attempt to write dead letters (KIP-1191): checks or creates the topic, reads the records, and produces with `acks=all`.
//!
//! As in Kafka, the requests go through the listener between brokers, so the ACLs of the broker's principal apply. Only a broker
//! without an authorizer serves its own requests directly. Source: `ShareGroupDLQStateManager`.

use std::io;
use std::ops::Range;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse, ProduceRequest, TopicName};
use kafka_protocol::protocol::{Decodable as _, Request, StrBytes};
use milena_coordinator::share_state::SharePartitionKey;
use milena_metadata::decide::{Call, Sender, validate_topic_name};
use milena_metrics::activity::Obstacle;
use milena_protocol::{Chunk, Offset, TopicIdPartition, errors};
use milena_replica::brokers::Brokers;
use milena_replica::env::{Threads, spawn_blocking};
use milena_replica::fetch::Copies;
use milena_replica::fetch::read::checked;
use milena_replica::node::ReplicaNode;
use milena_replica::replica::partition::{AccessError, Acks, FetchSpec, Found, Isolation, Partition, PartitionError};
use milena_replica::replica::waiters::FetchWaiter;
use milena_share::{Cause, Composed, DeadLetterConfig, DeadRecord, Letters, ShareSettings};
use milena_storage::{AppendOrigin, CompressionType, LogConfig};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use uuid::Uuid;

use super::Counts;
use super::batches::Batches;

/// Maximum concurrent attempts of a broker. Each holds one read, one batch of dead letters and one connection.
const ATTEMPTS_AT_ONCE: usize = 8;
/// Maximum bytes of one read, unless its first batch is larger.
const READ_BYTES_MAX: i32 = 1 << 20;
/// Time limit for a read, for the creation of the topic, and for the replication of a batch.
const TIMEOUT_MS: i32 = 15_000;
const TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS as u64);
const PRODUCE_VERSION: i16 = 13;
const CREATE_TOPICS_VERSION: i16 = 7;

/// One batch is decompressed at a time, because it can take much memory.
static DECOMPRESSING: Mutex<()> = Mutex::new(());
/// The threads that read the records of dead letters, or wait for their turn to decompress them.
static COMPOSERS: LazyLock<Threads> = LazyLock::new(|| Threads::new(8));

/// Why an attempt failed, and the details for an operator.
pub(super) type Failure = (Obstacle, String);

/// Writes to the dead-letter topics of all groups.
pub(super) struct DeadLetterTopics {
    node: Arc<ReplicaNode>,
    brokers: Arc<Brokers>,
    has_authorizer: bool,
    attempts: Semaphore,
}

/// The result of a successful attempt.
#[derive(Default)]
pub(super) struct Written {
    /// The number of records that may be archived. It is 0 after the creation of the topic.
    pub(super) settled: usize,
    /// As [`Composed::too_large`].
    pub(super) too_large: Option<Offset>,
}

/// The source records that were read for the letters.
enum Source {
    Batches(Chunk),
    /// The records below this offset are unavailable or not needed, so their dead letters contain no copy of them.
    NothingBelow(Offset),
}

impl DeadLetterTopics {
    pub(super) fn new(node: &Arc<ReplicaNode>, brokers: &Arc<Brokers>, has_authorizer: bool) -> Self {
        let attempts = Semaphore::new(ATTEMPTS_AT_ONCE);
        Self { node: Arc::clone(node), brokers: brokers.with_own_connections(), has_authorizer, attempts }
    }

    /// Writes the dead letters for a prefix of the `dead` records. Some may have been written even after a failure.
    pub(super) async fn write(
        &self,
        key: &SharePartitionKey,
        config: &DeadLetterConfig,
        dead: &[DeadRecord],
        counts: &Counts,
    ) -> Result<Written, Failure> {
        let _permit = self.attempts.acquire().await;
        let image = self.node.image();
        let topic = image.topics.by_name(&config.topic_name);
        check_topic(config, topic.is_some(), &self.node.settings().share)?;
        let Some(topic) = topic else { return self.create(&config.topic_name).await.map(|()| Written::default()) };

        let index = key.partition % topic.partition_count().max(1);
        let leader = topic.partitions.get(&index).filter(|it| it.has_leader()).map(|it| it.leader);
        let leader =
            leader.ok_or_else(|| failed(format!("partition {index} of the dead letter topic has no leader")))?;
        let log = milena_config::log_config(image.configs.topic(&topic.name), &self.node.settings().log);

        let composed = self.compose(key, config, dead, uncompressed_bytes_max(&log)).await;
        let Composed { batch, settled, too_large } =
            composed.map_err(|error| failed(format!("the records cannot be read: {error}")))?;
        let (count, records) = (batch.count() as u64, batch.build().map_err(|error| failed(error.to_string()))?);
        drop(batch);
        if count > 0 {
            counts.dead_letter_requests.add(1);
            let produced = self.produce(leader, TopicIdPartition::new(topic.id, index), records).await;
            produced.inspect_err(|_| counts.failed_dead_letter_requests.add(1))?;
            counts.dead_letters.add(count);
        }
        Ok(Written { settled, too_large })
    }

    async fn compose(
        &self,
        key: &SharePartitionKey,
        config: &DeadLetterConfig,
        dead: &[DeadRecord],
        bytes_max: usize,
    ) -> io::Result<Composed> {
        let (Some(first), Some(last)) = (dead.first(), dead.last()) else { return Ok(Composed::default()) };
        let has_copies = config.copy_record_enable;
        // A control record reaches the delivery limit if no member reports it as a gap.
        let source = if has_copies || dead.iter().any(|record| record.cause == Cause::Exhausted) {
            let partition = self.node.replicas.get(key.topic_id, key.partition).map_err(io::Error::other)?;
            timeout(TIMEOUT, self.read(&partition, first.offset..last.offset + 1)).await?.map_err(io::Error::other)?
        } else {
            Source::NothingBelow(Offset::MAX)
        };

        let topic = self.node.image().topics.by_id(key.topic_id).map(|topic| Arc::clone(&topic.name));
        let topic = topic.ok_or(io::ErrorKind::NotFound)?;
        let (group, partition, now, dead) = (Arc::clone(&key.group), key.partition, self.node.now(), dead.to_vec());
        let composed = spawn_blocking(COMPOSERS.permit().await, move || -> io::Result<Composed> {
            let letters = Letters { group: &group, topic: &topic, partition, now, has_copies, bytes_max };
            let log = match source {
                Source::NothingBelow(end) => {
                    return Ok(letters.without_log(&dead[..dead.partition_point(|record| record.offset < end)]));
                }
                Source::Batches(Chunk::Bytes(bytes)) => bytes,
                Source::Batches(Chunk::File(range)) => {
                    let mut bytes = vec![0; range.len];
                    range.source.read_exact_at(&mut bytes, range.position)?;
                    Bytes::from(bytes)
                }
            };
            let _alone = DECOMPRESSING.lock();
            Ok(letters.with_log(&dead, &log))
        });
        let composed = composed.await.map_err(io::Error::other)??;
        if composed.settled == 0 { Err(io::ErrorKind::InvalidData.into()) } else { Ok(composed) }
    }

    /// Reads the first batches with these offsets. Waits for remote storage, and for the high watermark of a new
    /// leader.
    async fn read(&self, partition: &Partition, offsets: Range<Offset>) -> Result<Source, PartitionError> {
        let (waiter, first) = (FetchWaiter::new(), offsets.start);
        loop {
            partition.fetch_waiters.add(&waiter);
            let count = waiter.count();
            let spec = FetchSpec {
                current_leader_epoch: -1,
                fetch_offset: first,
                last_fetched_epoch: -1,
                max_bytes: READ_BYTES_MAX,
                isolation: Isolation::ReadUncommitted,
                min_one_batch: true,
                now: self.node.now(),
            };
            let mut fetched = match partition.fetch(spec).await {
                Err(PartitionError::Refused(AccessError::OffsetOutOfRange)) => {
                    return Ok(Source::NothingBelow(partition.log_start_offset().max(first + 1)));
                }
                fetched => fetched?,
            };
            if let Some(mut local) = fetched.found.take_local() {
                let found = Batches::find(partition, &local.range, offsets, Vec::new()).await?;
                if !found.batches.is_empty() {
                    local.range.len = found.bytes();
                }
                return checked(partition, local, &mut Copies::for_client()).await.map(Source::Batches);
            }

            let is_uncommitted = (fetched.high_watermark..partition.reader().log_end_offset()).contains(&first);
            if !is_uncommitted && !matches!(fetched.found, Found::Downloading) {
                return Ok(Source::NothingBelow(first + 1));
            }
            waiter.expect(count, 1);
            waiter.woken().await;
        }
    }

    async fn create(&self, name: &str) -> Result<(), Failure> {
        let config = |(key, value): (&'static str, &'static str)| {
            CreatableTopicConfig::default()
                .with_name(StrBytes::from_static_str(key))
                .with_value(Some(StrBytes::from_static_str(value)))
        };
        let configs = [("errors.deadletterqueue.group.enable", "true"), ("message.timestamp.type", "CreateTime")];
        let topic = CreatableTopic::default()
            .with_name(TopicName(StrBytes::from_string(name.to_owned())))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_configs(configs.into_iter().map(config).collect());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
        let response: CreateTopicsResponse = if self.has_authorizer {
            self.call(self.node.id, CREATE_TOPICS_VERSION, &request).await?
        } else {
            let call = Call::from((CREATE_TOPICS_VERSION, request)).sent_by(Sender::Broker);
            let submitted = self.node.submit(call, TIMEOUT).await;
            submitted.map_err(|error| failed(format!("it cannot be created: {}", errors::name(error.code()))))?
        };

        let result = response.topics.first().ok_or_else(|| failed("the CreateTopics response is empty"))?;
        let obstacle = match ResponseError::try_from_code(result.error_code) {
            None => return Ok(()),
            // The task of another partition has created the topic.
            Some(ResponseError::TopicAlreadyExists) => Obstacle::Failing,
            Some(_) => Obstacle::Missing,
        };
        let message = result.error_message.as_deref().unwrap_or_default();
        Err((
            obstacle,
            format!("the broker cannot create the dead letter topic: {} {message}", errors::name(result.error_code)),
        ))
    }

    async fn produce(
        &self,
        leader: i32,
        TopicIdPartition { topic_id, partition: index }: TopicIdPartition,
        records: BytesMut,
    ) -> Result<(), Failure> {
        let refused = |reason: String| {
            failed(format!("partition {index} of the dead letter topic rejected the records: {reason}"))
        };
        // Only the handler of Produce checks schema ids.
        let is_validated = self.node.replicas.get(topic_id, index).is_ok_and(|it| it.has_schema_validation());
        if leader == self.node.id && !self.has_authorizer && !is_validated {
            return self.append(topic_id, index, records).await.map_err(|error| refused(error.to_string()));
        }

        let partition = PartitionProduceData::default().with_index(index).with_records(Some(records.freeze()));
        let topic = TopicProduceData::default().with_topic_id(topic_id).with_partition_data(vec![partition]);
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(TIMEOUT_MS).with_topic_data(vec![topic]);
        let response = self.call(leader, PRODUCE_VERSION, &request).await?;
        let partition = response.responses.first().and_then(|topic| topic.partition_responses.first());
        match partition.map_or(Some(ResponseError::UnknownServerError), |partition| {
            ResponseError::try_from_code(partition.error_code)
        }) {
            None => Ok(()),
            Some(ResponseError::TopicAuthorizationFailed) => Err((
                Obstacle::Denied,
                "the brokers' principal needs the Write permission on the dead letter topic".to_owned(),
            )),
            Some(error) => Err(refused(errors::name(error.code()).to_owned())),
        }
    }

    async fn append(&self, topic_id: Uuid, index: i32, records: BytesMut) -> io::Result<()> {
        let partition = self.node.replicas.get(topic_id, index).map_err(io::Error::other)?;
        let now = self.node.now();
        // This future is dropped when the window ends, and that must not interrupt an append.
        let appending =
            tokio::spawn(async move { partition.append(records, AppendOrigin::Client, Acks::All, now).await });
        let appended = appending.await.map_err(io::Error::other)?.map_err(io::Error::other)?;
        let Some(wait) = appended.wait else { return Ok(()) };
        timeout(TIMEOUT, wait.done()).await?.map_err(io::Error::other)
    }

    async fn call<R: Request + Sync>(&self, broker: i32, version: i16, request: &R) -> Result<R::Response, Failure> {
        let mut body = BytesMut::new();
        request.encode(&mut body, version).map_err(|error| failed(error.to_string()))?;
        let response = self.brokers.call(broker, R::KEY, version, &body).await;
        let mut response = response.map_err(|error| failed(format!("broker {broker} did not respond: {error}")))?;
        R::Response::decode(&mut response, version).map_err(|error| failed(error.to_string()))
    }
}

/// The largest uncompressed batch that the topic takes, whatever it contains.
fn uncompressed_bytes_max(log: &LogConfig) -> usize {
    let bytes_max = log.max_message_bytes.min(log.segment_bytes).max(0) as usize;
    if matches!(log.compression_type, CompressionType::Producer | CompressionType::Uncompressed) {
        return bytes_max;
    }
    // The limit applies after the compression, which makes random bytes larger.
    (bytes_max - bytes_max / 8).min(log.record_bytes_max())
}

fn failed(reason: impl Into<String>) -> Failure {
    (Obstacle::Failing, reason.into())
}

/// Whether a group may write to the topic that it names, or may have it created.
fn check_topic(config: &DeadLetterConfig, exists: bool, settings: &ShareSettings) -> Result<(), Failure> {
    let (name, prefix) = (&*config.topic_name, settings.deadletterqueue_topic_name_prefix.as_str());
    if name.starts_with("__") || validate_topic_name(name).is_err() {
        Err((Obstacle::WrongName, "the dead letter topic's name is invalid or internal".to_owned()))
    } else if !name.starts_with(prefix) {
        Err((
            Obstacle::WrongName,
            format!(
                "the dead letter topic's name does not begin with errors.deadletterqueue.topic.name.prefix={prefix}"
            ),
        ))
    } else if exists && !config.group_enable {
        Err((
            Obstacle::NotEnabled,
            "the dead letter topic does not have errors.deadletterqueue.group.enable=true".to_owned(),
        ))
    } else if !exists && !settings.deadletterqueue_auto_create_topics_enable {
        Err((Obstacle::Missing, "it does not exist".to_owned()))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use milena_share::Bounded;

    use super::*;

    #[test]
    fn a_topic_needs_the_prefix_and_the_consent_of_its_config() {
        let any = Bounded { min: 1, default: 1, max: 1 };
        // `consent` is `None` if the topic does not exist.
        let check = |name: &str, consent: Option<bool>, prefix: &str, may_create: bool| {
            let settings = ShareSettings {
                record_lock_duration_ms: any,
                delivery_count_limit: any,
                partition_max_record_locks: any,
                max_share_sessions: 1,
                deadletterqueue_auto_create_topics_enable: may_create,
                deadletterqueue_topic_name_prefix: prefix.to_owned(),
            };
            let group_enable = consent == Some(true);
            let config = DeadLetterConfig { topic_name: name.into(), copy_record_enable: false, group_enable };
            check_topic(&config, consent.is_some(), &settings).err().map(|(obstacle, _)| obstacle)
        };
        assert_eq!(check("dlq.a", Some(true), "dlq.", false), None);
        assert_eq!(check("a", None, "", true), None);
        assert_eq!(check("dlq.a", None, "dlq.", false), Some(Obstacle::Missing));
        assert_eq!(check("dlq.a", Some(false), "dlq.", true), Some(Obstacle::NotEnabled));
        for (name, prefix) in [("payments", "dlq."), ("__consumer_offsets", ""), ("dlq. a", "dlq.")] {
            assert_eq!(check(name, Some(true), prefix, true), Some(Obstacle::WrongName), "{name}");
            assert_eq!(check(name, None, prefix, true), Some(Obstacle::WrongName), "{name}");
        }
    }
}
