//! The state that the metadata fetches and other requests share: the leader of Kafka's quorum, and the connections to
//! it.

use std::{
    collections::BTreeMap,
    io,
    ops::RangeInclusive,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use kafka_protocol::{
    ResponseError,
    messages::{
        FetchRequest,
        fetch_request::{FetchPartition, FetchTopic},
    },
    protocol::{Request, StrBytes},
};
use milena_metadata::kraft::Voter;
use milena_net::kafka::{self, Connection, RequestError};
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, watch},
    time::sleep,
};
use uuid::Uuid;

use super::heartbeats::Heartbeats;
use crate::{
    changes::Published,
    config::ControllerConfig,
    statistics::Statistics,
    submit::{SubmitError, Submitted},
};

pub(super) const METADATA_TOPIC: &str = "__cluster_metadata";
const METADATA_TOPIC_ID: Uuid = Uuid::from_u128(1);
/// The first version whose response says where the leader listens. Kafka 3.9 has it.
const FETCH_VERSIONS: RangeInclusive<i16> = 17..=18;
/// Limits only the requests whose callers have no earlier deadline.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(5);
/// Delay before a retry when a controller is unreachable or not active yet.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Maximum requests of clients in flight. Each takes a connection, and the broker's own requests do not wait for them.
const FORWARDED_MAX: usize = 8;

/// A host and a port.
pub(super) type Address = (String, u16);

/// A controller that has responded as the leader of the quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Leader {
    pub(super) id: i32,
    pub(super) epoch: i32,
    pub(super) address: Address,
}

/// The client of Kafka's controllers.
pub(super) struct Link {
    pub(super) config: ControllerConfig,
    pub(super) published: Arc<Published>,
    pub(super) statistics: Arc<Statistics>,
    pub(super) cluster_id: OnceLock<String>,
    /// The last known leader. It stays until another leader has responded.
    pub(super) leader: watch::Sender<Option<Leader>>,
    /// Whether the last fetch of the metadata has reached a leader.
    pub(super) has_leader: AtomicBool,
    /// The versions that the leader serves.
    pub(super) versions: Mutex<BTreeMap<i16, RangeInclusive<i16>>>,
    /// Set if the metadata log names the voters.
    pub(super) voters: Mutex<Option<Vec<Voter>>>,
    pub(super) heartbeats: Mutex<Heartbeats>,
    pub(super) forwarded: Semaphore,
    idle: Mutex<Vec<(Leader, Connection)>>,
}

impl Link {
    pub(super) fn new(config: ControllerConfig, published: Arc<Published>) -> Self {
        Self {
            published,
            statistics: Arc::default(),
            cluster_id: config.cluster_id.clone().map_or_else(OnceLock::new, OnceLock::from),
            leader: watch::Sender::new(None),
            has_leader: AtomicBool::new(false),
            versions: Mutex::default(),
            voters: Mutex::default(),
            heartbeats: Mutex::default(),
            forwarded: Semaphore::new(FORWARDED_MAX),
            idle: Mutex::default(),
            config,
        }
    }

    /// The leader, if the last fetch of the metadata has reached it.
    pub(super) fn current_leader(&self) -> Option<Leader> {
        let leader = self.leader.borrow();
        if leader.is_some() && self.has_leader.load(Ordering::Relaxed) { leader.clone() } else { None }
    }

    pub(super) async fn connect(&self, (host, port): &Address, timeout: Duration) -> Result<Connection, RequestError> {
        let stream = Box::pin(self.config.connector.open(host, *port)).await.map_err(io::Error::other)?;
        Connection::start(stream, &self.config.node_id.to_string(), timeout).await
    }

    /// A fetch of the metadata after `(end_offset, last_epoch)`, and its version. It has the replica id of a consumer: a voter's
    /// id would count toward commits.
    pub(super) fn fetch(
        &self,
        connection: &Connection,
        leader_epoch: i32,
        (end_offset, last_epoch): (i64, i32),
        max_bytes: i32,
    ) -> Result<(FetchRequest, i16), RequestError> {
        let version = connection.version_of(FetchRequest::KEY, FETCH_VERSIONS)?;
        let mut partition = FetchPartition::default()
            .with_current_leader_epoch(leader_epoch)
            .with_fetch_offset(end_offset)
            .with_last_fetched_epoch(last_epoch)
            .with_partition_max_bytes(max_bytes);
        if version >= 18 {
            partition.high_watermark = end_offset;
        }

        let topic = FetchTopic::default().with_topic_id(METADATA_TOPIC_ID).with_partitions(vec![partition]);
        let cluster_id = self.cluster_id.get().cloned().map(StrBytes::from_string);
        let request = FetchRequest::default().with_cluster_id(cluster_id).with_max_bytes(max_bytes);
        Ok((request.with_topics(vec![topic]), version))
    }

    /// Sends a request to the active controller, and waits while there is none. `error_of` finds the error of a whole response.
    ///
    /// Kafka's responses have no metadata offset. So the returned offset comes from the high watermark of the same
    /// leader after the response, in the same epoch. It is `None` if that leader has resigned meanwhile.
    pub(super) async fn call<R: Request + Sync>(
        &self,
        request: &R,
        version: i16,
        error_of: fn(&R::Response) -> i16,
    ) -> Result<(R::Response, Option<i64>), SubmitError> {
        let mut body = BytesMut::new();
        request.encode(&mut body, version).map_err(|error| SubmitError::Unsupported(error.to_string()))?;
        let (encoded, offset) = Box::pin(self.call_encoded(R::KEY, version, &body)).await?;
        let response = kafka::decode::<R>(encoded, version).map_err(|_| SubmitError::WrongReply)?;

        match ResponseError::try_from_code(error_of(&response)) {
            // Kafka's controller also returns NOT_CONTROLLER if it resigns before the change is committed.
            Some(ResponseError::NotController | ResponseError::RequestTimedOut) => {
                Err(after_a_pause(SubmitError::OutcomeUnknown).await)
            }
            _ => Ok((response, offset)),
        }
    }

    /// As [`Link::call`], for an encoded body of a flexible version. Returns the unchecked body of the response.
    pub(super) async fn call_encoded(
        &self,
        key: i16,
        version: i16,
        body: &[u8],
    ) -> Result<(Bytes, Option<i64>), SubmitError> {
        let (leader, mut connection) = self.connection().await;
        self.statistics.sent(body.len());
        let Some(response) =
            self.unless_replaced(&leader, connection.call_flexible(key, version, body, REQUEST_TIMEOUT)).await
        else {
            return Err(after_a_pause(SubmitError::OutcomeUnknown).await);
        };
        self.statistics.received(response.len());
        Ok((response, self.committed_offset(leader, connection).await))
    }

    /// As [`Link::call`], for a request that may be repeated and whose sender must know the offset.
    pub(super) async fn submit<R: Request + Sync>(
        &self,
        request: &R,
        version: i16,
        error_of: fn(&R::Response) -> i16,
    ) -> Result<Submitted<R::Response>, SubmitError> {
        let (response, offset) = self.call(request, version, error_of).await?;
        Ok(Submitted { response, offset: offset.ok_or(SubmitError::OutcomeUnknown)? })
    }

    /// The offset of the last record that is committed now.
    pub(super) async fn current_offset(&self) -> Result<i64, SubmitError> {
        let (leader, connection) = self.connection().await;
        match self.committed_offset(leader, connection).await {
            Some(offset) => Ok(offset),
            None => Err(after_a_pause(SubmitError::NotController { leader: None }).await),
        }
    }

    async fn committed_offset(&self, leader: Leader, mut connection: Connection) -> Option<i64> {
        let image = self.published.image();
        let (request, version) = self.fetch(&connection, leader.epoch, (image.offset + 1, image.epoch), 1).ok()?;
        let response = self.unless_replaced(&leader, connection.call(&request, version, REQUEST_TIMEOUT)).await?;
        self.keep(leader, connection);

        let partition = response.responses.first()?.partitions.first()?;
        (partition.error_code == 0 && partition.high_watermark > 0).then(|| partition.high_watermark - 1)
    }

    /// Cancels `work` when another leader is known, so that a stalled controller cannot block it.
    async fn unless_replaced<T>(
        &self,
        leader: &Leader,
        work: impl Future<Output = Result<T, RequestError>>,
    ) -> Option<T> {
        let mut leaders = self.leader.subscribe();
        let replaced = async { drop(leaders.wait_for(|now| now.as_ref() != Some(leader)).await) };
        tokio::select! {
            biased;
            done = work => done.inspect_err(|error| tracing::debug!("no response from Kafka's controller: {error}")).ok(),
            () = replaced => None,
        }
    }

    /// Waits until a request can be sent at once.
    pub(super) async fn until_connected(&self) {
        let (leader, connection) = self.connection().await;
        self.keep(leader, connection);
    }

    /// Waits for a connection to the leader.
    async fn connection(&self) -> (Leader, Connection) {
        loop {
            if let Some(leader) = self.current_leader() {
                if let Some(idle) = self.take(&leader) {
                    return idle;
                }
                if let Some(connection) =
                    self.unless_replaced(&leader, self.connect(&leader.address, REQUEST_TIMEOUT)).await
                {
                    return (leader, connection);
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }

    fn take(&self, leader: &Leader) -> Option<(Leader, Connection)> {
        let mut idle = self.idle.lock();
        idle.retain_mut(|(to, connection)| to == leader && connection.is_ready());
        idle.pop()
    }

    fn keep(&self, leader: Leader, connection: Connection) {
        self.idle.lock().push((leader, connection));
    }
}

/// Delays an error, because callers retry at once.
async fn after_a_pause(error: SubmitError) -> SubmitError {
    sleep(RETRY_DELAY).await;
    error
}
