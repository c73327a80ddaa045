//! Questions to other brokers, in Kafka's protocol, on the listener that `inter.broker.listener.name` names.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiVersionsRequest, RequestHeader};
use kafka_protocol::protocol::{Encodable, StrBytes};
use milena_net::{Connector, PeerStream};
use milena_protocol::{Offset, api, frame, guard};
use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use crate::replica::Replicas;

/// How long an answer may take. Markers wait for the disks of the other broker.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The API key of HighWatermarks, a request of our own (`handlers/support/own.rs`).
pub const HIGH_WATERMARKS: i16 = 0x4D42;
/// The API key of SchemaLog, another request of our own.
pub const SCHEMA_LOG: i16 = 0x4D44;
/// The API key of ReplicaCheck, with which replicas are compared and healed.
pub const REPLICA_CHECK: i16 = 0x4D45;
/// The software name with which a broker begins each connection to another one.
pub const SOFTWARE_NAME: &str = "milena";
/// The version of ApiVersions that names the expected cluster and node (KIP-1242).
const IDENTITY_VERSION: i16 = 5;

/// Connections of this broker to others. Each carries one request at a time.
#[derive(Debug)]
pub struct Brokers {
    /// `node.id` of this broker.
    pub id: i32,
    cluster_id: String,
    listener: String,
    connector: Connector,
    replicas: Arc<Replicas>,
    /// Connections that wait for their next request, by broker and its epoch: a broker that restarted is another one.
    idle: Mutex<BTreeMap<(i32, i64), Vec<PeerStream>>>,
    /// Why the last connection of a fetcher failed, by the id of its leader.
    pub unreachable_leaders: Mutex<BTreeMap<i32, String>>,
}

impl Brokers {
    /// No connections yet. `listener` is the name that all brokers give the listener for each other.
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

    /// The same brokers, with connections of its own. It is for requests that a quota throttles: the other broker then reads
    /// nothing from their connection for a while.
    pub fn with_own_connections(&self) -> Arc<Self> {
        Self::new(self.id, &self.cluster_id, &self.listener, self.connector.clone(), &self.replicas)
    }

    /// Sends a request and returns the body of its answer, which holds a message of this API and version.
    ///
    /// # Errors
    /// The broker is not alive or did not answer. It may have acted on the request, and the request may still arrive after any later one.
    pub async fn ask(&self, broker: i32, key: i16, version: i16, body: &[u8]) -> io::Result<Bytes> {
        self.ask_before(None, broker, key, version, body).await
    }

    /// As [`Brokers::ask`], but sends nothing once the deadline has passed.
    pub async fn ask_before(
        &self,
        deadline: Option<Instant>,
        broker: i32,
        key: i16,
        version: i16,
        body: &[u8],
    ) -> io::Result<Bytes> {
        let (epoch, ..) = self.address(broker)?;
        let mut stream = match self.take((broker, epoch)) {
            Some(stream) => stream,
            None => self.connect(broker, None).await?,
        };
        if deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            self.keep((broker, epoch), stream);
            return Err(io::ErrorKind::TimedOut.into());
        }

        let answered = tokio::time::timeout(ANSWER_TIMEOUT, exchange(&mut stream, self.id, key, version, body)).await;
        let answer = answered.map_err(|_| io::ErrorKind::TimedOut)??;
        self.keep((broker, epoch), stream);
        Ok(answer)
    }

    /// The high watermark of each partition that `broker` leads, by topic id and index.
    ///
    /// # Errors
    /// It does not answer, refuses, or is of a release without this request.
    pub async fn high_watermarks(&self, broker: i32, partitions: &[(Uuid, i32)]) -> io::Result<Vec<Option<Offset>>> {
        let mut body = Vec::new();
        for (topic_id, index) in partitions {
            body.put_u128(topic_id.as_u128());
            body.put_i32(*index);
        }

        let mut answer = self.ask(broker, HIGH_WATERMARKS, 0, &body).await?;
        if answer.try_get_i16() != Ok(0) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        Ok(partitions.iter().map(|_| answer.try_get_i64().ok().filter(|offset| *offset >= 0)).collect())
    }

    /// A connection of its own to another broker. Without `receive_buffer_bytes` the system chooses.
    ///
    /// # Errors
    /// The broker is not alive, does not accept it in time, or its address leads to another broker.
    pub async fn connect(&self, broker: i32, receive_buffer_bytes: Option<u32>) -> io::Result<PeerStream> {
        let mut connector = self.connector.clone();
        connector.setup.receive_buffer_bytes = receive_buffer_bytes;
        let mut changes = self.replicas.changes();
        let (epoch, host, port) = self.address(broker)?;
        // A lost machine refuses nothing. Its broker may be back at another address long before the attempt ends.
        let has_gone = |_: &i64| !self.address(broker).is_ok_and(|(now, ..)| now == epoch);
        let open = async {
            let mut stream = connector.open(&host, port).await?;
            let checked = tokio::time::timeout(ANSWER_TIMEOUT, self.check_identity(&mut stream, broker)).await;
            checked.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?.map(|()| stream)
        };
        tokio::select! {
            biased;
            opened = Box::pin(open) => opened,
            _ = changes.wait_for(has_gone) => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// Fails if another broker answers. A cache of DNS may name an address that has passed to another broker, and the
    /// connection would outlive that mistake. An earlier release answers UNSUPPORTED_VERSION, and passes.
    async fn check_identity(&self, stream: &mut PeerStream, broker: i32) -> io::Result<()> {
        let expected = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str(SOFTWARE_NAME))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")))
            .with_cluster_id(Some(StrBytes::from_string(self.cluster_id.clone())))
            .with_node_id(broker);
        let mut body = Vec::new();
        expected.encode(&mut body, IDENTITY_VERSION).map_err(io::Error::other)?;
        stream.send(&request(self.id, api::API_VERSIONS, IDENTITY_VERSION, &body)?).await?;

        // In every version, the error code follows a header of version 0.
        let mut answer = stream.receive(ANSWER_BYTES_MAX).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        frame::parse_response_header(&mut answer, 0).map_err(invalid)?;
        if answer.try_get_i16() == Ok(ResponseError::RebootstrapRequired.code()) {
            return Err(io::Error::other("a different broker responds at its address than the metadata lists"));
        }
        Ok(())
    }

    /// Returns the address of another broker for an error message, or the reason why it has none.
    pub(crate) fn place_of(&self, broker: i32) -> String {
        let listener = &self.listener;
        match self.address(broker) {
            Ok((_, host, port)) => format!("{listener}://{host}:{port}"),
            Err(_) => format!("that broker is fenced, or has no listener {listener}"),
        }
    }

    /// The epoch of a living broker, and where it listens.
    fn address(&self, broker: i32) -> io::Result<(i64, String, u16)> {
        let image = self.replicas.image();
        let registration = image.brokers.get(broker).filter(|broker| !broker.fenced);
        let address = registration.and_then(|broker| {
            let end_point = broker.end_point(&self.listener)?;
            Some((broker.epoch, end_point.host.to_string(), end_point.port))
        });
        address.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn take(&self, broker: (i32, i64)) -> Option<PeerStream> {
        let mut idle = self.idle.lock();
        let streams = idle.get_mut(&broker)?;
        streams.retain_mut(|stream| stream.is_idle() && !stream.is_expiring());
        streams.pop()
    }

    fn keep(&self, broker: (i32, i64), stream: PeerStream) {
        let mut idle = self.idle.lock();
        idle.retain(|(id, epoch), _| *id != broker.0 || *epoch == broker.1);
        idle.entry(broker).or_default().push(stream);
    }
}

async fn exchange(stream: &mut PeerStream, from: i32, key: i16, version: i16, body: &[u8]) -> io::Result<Bytes> {
    stream.send(&request(from, key, version, body)?).await?;
    let answer = stream.receive(ANSWER_BYTES_MAX).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
    body_of_answer(answer, key, version)
}

/// The frame of a request. `client` is who asks: for a broker its id.
pub(crate) fn request(client: impl ToString, key: i16, version: i16, body: &[u8]) -> io::Result<BytesMut> {
    let mut request = BytesMut::new();
    let header = RequestHeader::default()
        .with_request_api_key(key)
        .with_request_api_version(version)
        .with_client_id(Some(StrBytes::from_string(client.to_string())));
    header.encode(&mut request, api::request_header_version(key, version)).map_err(io::Error::other)?;
    request.extend_from_slice(body);
    Ok(request)
}

/// What follows the header of an answer, checked: a decoder may read it.
fn body_of_answer(mut answer: Bytes, key: i16, version: i16) -> io::Result<Bytes> {
    let header_version = api::response_header_version(key, version);
    frame::parse_response_header(&mut answer, header_version).map_err(invalid)?;
    if ![HIGH_WATERMARKS, SCHEMA_LOG, REPLICA_CHECK].contains(&key) {
        guard::check_response(key, version, &answer).map_err(invalid)?;
    }
    Ok(answer)
}

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
