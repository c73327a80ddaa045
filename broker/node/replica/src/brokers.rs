//! Requests to other brokers, in Kafka's protocol, on the listener `inter.broker.listener.name`.

mod list_offsets;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::protocol::{Decodable as _, Encodable, StrBytes};
use milena_net::kafka::{self, FEATURES_VERSION, ServerVersions};
use milena_net::{Connector, PeerStream};
use milena_protocol::{Offset, TopicIdPartition, api, guard};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::replica::Replicas;
pub(crate) use list_offsets::log_bounds;

/// Timeout for a response. It is long because transaction markers wait for the disks of the other broker.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The API key of HighWatermarks, a request of our own (`handlers/support/own.rs`).
pub const HIGH_WATERMARKS: i16 = 0x4D42;
/// The API key of SchemaLog, another request of our own.
pub const SCHEMA_LOG: i16 = 0x4D44;
/// The API key of ReplicaCheck, which compares and repairs replicas.
pub const REPLICA_CHECK: i16 = 0x4D45;
/// The API key of TransactionFates, with which a leader asks the coordinators about its open transactions.
pub const TRANSACTION_FATES: i16 = 0x4D4A;
/// The API key of RestoreTopic, with which a leader asks its followers for their disk space.
pub const RESTORE_TOPIC: i16 = 0x4D48;
/// The API key of DeletedTopics, with which a broker asks the others for their part of an undelete.
pub const DELETED_TOPICS: i16 = 0x4D4B;
const OWN_REQUESTS: [i16; 6] =
    [HIGH_WATERMARKS, SCHEMA_LOG, REPLICA_CHECK, TRANSACTION_FATES, RESTORE_TOPIC, DELETED_TOPICS];
/// The version of ApiVersions that names the expected cluster and node (KIP-1242).
const IDENTITY_VERSION: i16 = 5;

/// The program at the other end of a connection.
#[derive(Debug)]
pub(crate) enum Program {
    Milena,
    Kafka(ServerVersions),
}

impl Program {
    fn of(response: &ApiVersionsResponse) -> Self {
        let versions = ServerVersions::from(response);
        if versions.milena_version.is_some() { Self::Milena } else { Self::Kafka(versions) }
    }

    pub(crate) fn is_kafka(&self) -> bool {
        matches!(self, Self::Kafka(_))
    }

    /// The version to send: `highest`, or a lower one for an older Kafka broker.
    pub(crate) fn version(&self, key: ApiKey, highest: i16) -> i16 {
        match self {
            Self::Milena => highest,
            Self::Kafka(versions) => {
                versions.apis.get(&(key as i16)).map_or(highest, |served| highest.min(*served.end()))
            }
        }
    }
}

/// A connection to another broker.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) stream: PeerStream,
    pub(crate) program: Program,
}

/// Connections of this broker to others. Each carries one request at a time.
#[derive(Debug)]
pub struct Brokers {
    /// `node.id` of this broker.
    pub id: i32,
    cluster_id: String,
    listener: String,
    connector: Connector,
    replicas: Arc<Replicas>,
    /// Idle connections by broker id and broker epoch, so that none is reused after that broker has restarted.
    idle: Mutex<BTreeMap<(i32, i64), Vec<Peer>>>,
    /// Why the last connection of a fetcher failed, by the id of its leader.
    pub unreachable_leaders: Mutex<BTreeMap<i32, String>>,
}

impl Brokers {
    /// Creates an empty pool. `listener` is the name of the inter-broker listener.
    pub fn new(id: i32, cluster_id: &str, listener: &str, connector: Connector, replicas: &Arc<Replicas>) -> Arc<Self> {
        Arc::new(Self {
            id,
            cluster_id: cluster_id.to_owned(),
            listener: listener.to_owned(),
            connector,
            replicas: Arc::clone(replicas),
            idle: Mutex::default(),
            unreachable_leaders: Mutex::default(),
        })
    }

    /// Creates a separate pool for requests that a quota may throttle. While the other broker throttles a connection,
    /// it reads nothing from it.
    pub fn with_own_connections(&self) -> Arc<Self> {
        Self::new(self.id, &self.cluster_id, &self.listener, self.connector.clone(), &self.replicas)
    }

    /// Sends a request and returns the body of its response, which holds a message of this API and version.
    ///
    /// # Errors
    /// The broker is not alive or did not respond. It may have processed the request, and the request may still arrive
    /// after any later one.
    pub async fn call(&self, broker: i32, key: i16, version: i16, body: &[u8]) -> io::Result<Bytes> {
        self.call_before(None, broker, key, version, body).await
    }

    /// As [`Brokers::call`], but sends nothing once the deadline has passed.
    pub async fn call_before(
        &self,
        deadline: Option<Instant>,
        broker: i32,
        key: i16,
        version: i16,
        body: &[u8],
    ) -> io::Result<Bytes> {
        let (epoch, mut peer) = self.take_or_connect(broker).await?;
        // Kafka would log an error and close the connection. Only the connection shows reliably which program runs there.
        if OWN_REQUESTS.contains(&key) && peer.program.is_kafka() {
            self.keep((broker, epoch), peer);
            return Err(io::ErrorKind::Unsupported.into());
        }
        if deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            self.keep((broker, epoch), peer);
            return Err(io::ErrorKind::TimedOut.into());
        }

        let response = exchange(&mut peer.stream, self.id, key, version, body).await?;
        self.keep((broker, epoch), peer);
        Ok(response)
    }

    /// The version of a request to `broker`: `highest`, or a lower one for an older Kafka broker.
    ///
    /// # Errors
    /// The broker cannot be reached.
    pub async fn version(&self, broker: i32, key: ApiKey, highest: i16) -> io::Result<i16> {
        if !self.replicas.image().runs_kafka(broker) {
            return Ok(highest);
        }
        let (epoch, peer) = Box::pin(self.take_or_connect(broker)).await?;
        let version = peer.program.version(key, highest);
        self.keep((broker, epoch), peer);
        Ok(version)
    }

    /// A connection, and the epoch of the broker at its other end.
    async fn take_or_connect(&self, broker: i32) -> io::Result<(i64, Peer)> {
        let (epoch, ..) = self.address(broker)?;
        match self.take((broker, epoch)) {
            Some(peer) => Ok((epoch, peer)),
            None => Ok((epoch, self.connect(broker, None).await?)),
        }
    }

    /// The high watermark of each partition that `broker` leads, by topic id and index.
    ///
    /// # Errors
    /// The broker does not respond, rejects the request, or runs a release that does not support it.
    pub async fn high_watermarks(
        &self,
        broker: i32,
        partitions: &[TopicIdPartition],
    ) -> io::Result<Vec<Option<Offset>>> {
        let image = self.replicas.image();
        if image.runs_kafka(broker) {
            return Box::pin(list_offsets::high_watermarks(self, &image, broker, partitions)).await;
        }

        let mut body = Vec::new();
        for TopicIdPartition { topic_id, partition: index } in partitions {
            body.put_u128(topic_id.as_u128());
            body.put_i32(*index);
        }

        let mut response = self.call(broker, HIGH_WATERMARKS, 0, &body).await?;
        if response.try_get_i16() != Ok(0) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        Ok(partitions.iter().map(|_| response.try_get_i64().ok().filter(|offset| *offset >= 0)).collect())
    }

    /// Opens a connection outside the pool. Without `receive_buffer_bytes`, the operating system chooses the buffer
    /// size.
    ///
    /// # Errors
    /// The broker is not alive, does not accept the connection in time, or its address leads to another broker.
    pub(crate) async fn connect(&self, broker: i32, receive_buffer_bytes: Option<u32>) -> io::Result<Peer> {
        let mut connector = self.connector.clone();
        connector.setup.receive_buffer_bytes = receive_buffer_bytes;
        let mut changes = self.replicas.changes();
        let (epoch, host, port) = self.address(broker)?;
        // A machine that is down does not refuse connections. Its broker may be back at another address long before the
        // attempt times out.
        let has_gone = |_: &i64| !self.address(broker).is_ok_and(|(now, ..)| now == epoch);
        let open = async {
            let mut stream = connector.open(&host, port).await?;
            let checked = tokio::time::timeout(RESPONSE_TIMEOUT, self.check_identity(&mut stream, broker)).await;
            checked.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?.map(|program| Peer { stream, program })
        };
        tokio::select! {
            biased;
            opened = Box::pin(open) => opened,
            _ = changes.wait_for(has_gone) => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// Fails if a different broker responds. A DNS cache may return an address that now belongs to another broker, and
    /// the connection would outlive that stale entry. An older Kafka broker responds with UNSUPPORTED_VERSION, and passes.
    async fn check_identity(&self, stream: &mut PeerStream, broker: i32) -> io::Result<Program> {
        let anonymous = kafka::api_versions_request();
        let cluster_id = StrBytes::from_string(self.cluster_id.clone());
        let expected = anonymous.clone().with_cluster_id(Some(cluster_id)).with_node_id(broker);

        let mut version = IDENTITY_VERSION;
        let (error, mut body) = self.api_versions(stream, &expected, version).await?;
        if error == Some(ResponseError::RebootstrapRequired) {
            return Err(io::Error::other("a different broker responds at its address than the metadata lists"));
        }
        if !self.replicas.image().is_joined() {
            return Ok(Program::Milena);
        }

        if error == Some(ResponseError::UnsupportedVersion) {
            version = FEATURES_VERSION;
            (_, body) = self.api_versions(stream, &anonymous, version).await?;
        }
        guard::check_response(api::API_VERSIONS, version, &body).map_err(invalid)?;
        let response = ApiVersionsResponse::decode(&mut body, version).map_err(io::Error::other)?;
        ResponseError::try_from_code(response.error_code).map_or(Ok(Program::of(&response)), |it| Err(invalid(it)))
    }

    /// Returns the error and the unchecked body of the response.
    async fn api_versions(
        &self,
        stream: &mut PeerStream,
        request: &ApiVersionsRequest,
        version: i16,
    ) -> io::Result<(Option<ResponseError>, Bytes)> {
        let mut body = Vec::new();
        request.encode(&mut body, version).map_err(io::Error::other)?;
        let response = kafka::exchange(stream, self.id, api::API_VERSIONS, version, &body, RESPONSE_BYTES_MAX).await?;

        // In every version, the body begins with the error code.
        Ok((response.clone().try_get_i16().ok().and_then(ResponseError::try_from_code), response))
    }

    /// Returns the address of another broker for an error message, or the reason why it has none.
    pub(crate) fn describe_address(&self, broker: i32) -> String {
        let listener = &self.listener;
        match self.address(broker) {
            Ok((_, host, port)) => format!("{listener}://{host}:{port}"),
            Err(_) => format!("that broker is fenced, or has no listener {listener}"),
        }
    }

    /// The epoch, host and port of an unfenced broker.
    fn address(&self, broker: i32) -> io::Result<(i64, String, u16)> {
        let image = self.replicas.image();
        let registration = image.brokers.get(broker).filter(|broker| !broker.fenced);
        let address = registration.and_then(|broker| {
            let end_point = broker.end_point(&self.listener)?;
            Some((broker.epoch, end_point.host.to_string(), end_point.port))
        });
        address.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn take(&self, broker: (i32, i64)) -> Option<Peer> {
        let mut idle = self.idle.lock();
        let peers = idle.get_mut(&broker)?;
        peers.retain_mut(|Peer { stream, .. }| stream.is_idle() && !stream.is_expiring());
        peers.pop()
    }

    fn keep(&self, broker: (i32, i64), peer: Peer) {
        let mut idle = self.idle.lock();
        idle.retain(|(id, epoch), _| *id != broker.0 || *epoch == broker.1);
        idle.entry(broker).or_default().push(peer);
    }
}

/// Sends a request with the broker id `from` as its client id. The guard checks the response, unless the API is our own.
async fn exchange(stream: &mut PeerStream, from: i32, key: i16, version: i16, body: &[u8]) -> io::Result<Bytes> {
    let exchanged = kafka::exchange(stream, from, key, version, body, RESPONSE_BYTES_MAX);
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, exchanged).await.map_err(|_| io::ErrorKind::TimedOut)??;
    if !OWN_REQUESTS.contains(&key) {
        guard::check_response(key, version, &response).map_err(invalid)?;
    }
    Ok(response)
}

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
