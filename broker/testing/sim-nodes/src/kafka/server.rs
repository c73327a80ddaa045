//! The listener of one of Kafka's controllers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, LeaderIdAndEpoch, PartitionData, SnapshotId};
use kafka_protocol::messages::fetch_snapshot_response::{PartitionSnapshot, TopicSnapshot};
use kafka_protocol::messages::{
    AllocateProducerIdsResponse, AlterPartitionResponse, ApiKey, ApiVersionsResponse, AssignReplicasToDirsResponse,
    BrokerHeartbeatResponse, BrokerRegistrationResponse, CreateTopicsRequest, CreateTopicsResponse,
    DescribeClusterResponse, DescribeQuorumResponse, EnvelopeRequest, EnvelopeResponse, FetchRequest, FetchResponse,
    FetchSnapshotRequest, FetchSnapshotResponse, RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable};
use milena_metadata::{Operation, Response};
use milena_net::socket::Connection;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::quorum::Quorum;
use super::{PORT, STEP, runs, sessions};
use crate::{files, network, process};

const NOT_CONTROLLER: i16 = ResponseError::NotController.code();
/// Small, so that a snapshot takes several requests.
const SNAPSHOT_PIECE_BYTES: usize = 4_096;

/// One controller's view of the quorum.
#[derive(Clone)]
struct Controller {
    id: i32,
    quorum: Arc<Mutex<Quorum>>,
}

/// A request without its body.
pub(super) struct Head {
    pub(super) key: ApiKey,
    pub(super) version: i16,
    pub(super) header: RequestHeader,
}

impl Head {
    /// Reads it from a frame, which then begins with the body. `None` for a request that only Milena has.
    pub(super) fn take(frame: &mut Bytes) -> Option<Self> {
        let start = &mut &frame[..];
        let (key, version) = (ApiKey::try_from(start.get_i16()).ok()?, start.get_i16());
        Some(Self { key, version, header: decode(frame, key.request_header_version(version)) })
    }

    /// The frame of its response.
    pub(super) fn respond(&self, body: &impl Encodable) -> Bytes {
        let header = ResponseHeader::default().with_correlation_id(self.header.correlation_id);
        encode((&header, self.key.response_header_version(self.version)), (body, self.version))
    }
}

pub(super) fn decode<T: Decodable>(bytes: &mut Bytes, version: i16) -> T {
    T::decode(bytes, version).expect("a node has encoded it")
}

/// A header and a body, each in its version.
pub(super) fn encode(header: (&impl Encodable, i16), body: (&impl Encodable, i16)) -> Bytes {
    let mut frame = BytesMut::new();
    header
        .0
        .encode(&mut frame, header.1)
        .and_then(|()| body.0.encode(&mut frame, body.1))
        .expect("the version has its fields");
    frame.freeze()
}

/// Serves the requests to controller `id`. Dropping the future closes the controller's connections.
pub(super) async fn run(id: i32, quorum: Arc<Mutex<Quorum>>) {
    let (listener, mut connections) = (network::listen(id, PORT), JoinSet::new());
    while let Ok((connection, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        connections.spawn(Controller { id, quorum: Arc::clone(&quorum) }.serve(connection));
    }
}

impl Controller {
    async fn serve(self, mut connection: Box<dyn Connection>) -> io::Result<()> {
        loop {
            let mut frame = vec![0; connection.read_u32().await? as usize];
            connection.read_exact(&mut frame).await?;
            self.until(|_| true).await;
            let response = self.respond(frame.into()).await;
            connection.write_all(&[&(response.len() as u32).to_be_bytes(), &response[..]].concat()).await?;
        }
    }

    /// Waits until this process runs, and the condition holds.
    async fn until(&self, holds: impl Fn(&Quorum) -> bool) {
        while !(runs(self.id) && holds(&self.quorum.lock())) {
            sleep(STEP).await;
        }
    }

    async fn respond(&self, mut body: Bytes) -> Bytes {
        let head = Head::take(&mut body).expect("a joined broker sends Kafka's requests");
        let version = head.version;
        match head.key {
            ApiKey::ApiVersions => return head.respond(&self.api_versions()),
            ApiKey::DescribeCluster => {
                return head.respond(&DescribeClusterResponse::default().with_cluster_id(files::cluster_id().into()));
            }
            ApiKey::DescribeQuorum => return head.respond(&self.describe_quorum()),
            ApiKey::Fetch => return head.respond(&self.fetch(&decode(&mut body, version)).await),
            ApiKey::FetchSnapshot => return head.respond(&self.snapshot(&decode(&mut body, version))),
            ApiKey::Envelope => {
                let mut inner = decode::<EnvelopeRequest>(&mut body, version).request_data;
                let response = self.decide(&Head::take(&mut inner).expect("it is forwarded"), inner).await;
                let error_code = if response.is_some() { 0 } else { NOT_CONTROLLER };
                return head
                    .respond(&EnvelopeResponse::default().with_error_code(error_code).with_response_data(response));
            }
            _ => {}
        }

        if let Some(response) = self.decide(&head, body.clone()).await {
            return response;
        }
        match head.key {
            ApiKey::BrokerRegistration => {
                head.respond(&BrokerRegistrationResponse::default().with_error_code(NOT_CONTROLLER))
            }
            ApiKey::BrokerHeartbeat => {
                head.respond(&BrokerHeartbeatResponse::default().with_error_code(NOT_CONTROLLER))
            }
            ApiKey::AlterPartition => head.respond(&AlterPartitionResponse::default().with_error_code(NOT_CONTROLLER)),
            ApiKey::AssignReplicasToDirs => {
                head.respond(&AssignReplicasToDirsResponse::default().with_error_code(NOT_CONTROLLER))
            }
            ApiKey::AllocateProducerIds => {
                head.respond(&AllocateProducerIdsResponse::default().with_error_code(NOT_CONTROLLER))
            }
            ApiKey::CreateTopics => {
                let topics = decode::<CreateTopicsRequest>(&mut body, version).topics.into_iter();
                let rows =
                    topics.map(|it| CreatableTopicResult::default().with_name(it.name).with_error_code(NOT_CONTROLLER));
                head.respond(&CreateTopicsResponse::default().with_topics(rows.collect()))
            }
            key => panic!("a broker sends {key:?} in its own name"),
        }
    }

    /// The response, once its records are committed. `None` if this controller does not lead, or has resigned before that.
    async fn decide(&self, head: &Head, mut body: Bytes) -> Option<Bytes> {
        macro_rules! table {
            ($($key:ident $name:ident,)*) => {{
                let operation = match head.key {
                    $(ApiKey::$key => Operation::$name { version: head.version, request: decode(&mut body, head.version) },)*
                    key => panic!("the model of Kafka's controller lacks {key:?}"),
                };
                match self.commit(operation).await? {
                    $(Response::$name(response) => Some(head.respond(&response)),)*
                    other => unreachable!("{other:?} answers no request of Kafka"),
                }
            }};
        }
        table!(
            BrokerRegistration RegisterBroker, BrokerHeartbeat BrokerHeartbeat, AlterPartition AlterPartition,
            AssignReplicasToDirs AssignReplicasToDirs, AllocateProducerIds AllocateProducerIds, CreateTopics CreateTopics,
            CreatePartitions CreatePartitions, DeleteTopics DeleteTopics, IncrementalAlterConfigs IncrementalAlterConfigs,
            ElectLeaders ElectLeaders, AlterPartitionReassignments AlterPartitionReassignments,
        )
    }

    async fn commit(&self, operation: Operation) -> Option<Response> {
        let (response, epoch, offset) = {
            let mut quorum = self.quorum.lock();
            let is_active = quorum.leader == self.id && quorum.high_watermark() > 0;
            (is_active.then(|| quorum.decide(operation))?, quorum.epoch, quorum.newest().offset)
        };
        self.until(|quorum| quorum.epoch != epoch || quorum.high_watermark() > offset).await;
        (self.quorum.lock().epoch == epoch).then_some(response)
    }

    fn api_versions(&self) -> ApiVersionsResponse {
        let row = |key: ApiKey| {
            let (row, versions) = (ApiVersion::default().with_api_key(key as i16), key.valid_versions());
            row.with_min_version(versions.min).with_max_version(versions.max)
        };
        let mut response = ApiVersionsResponse::default().with_api_keys(ApiKey::iter().map(row).collect());
        sessions::limit_versions(&self.quorum.lock().world, &mut response);
        response
    }

    /// Lists only the leader, from which a starting broker learns the time.
    fn describe_quorum(&self) -> DescribeQuorumResponse {
        use kafka_protocol::messages::describe_quorum_response::{PartitionData, ReplicaState, TopicData};

        let leader = self.quorum.lock().leader.into();
        let voter = ReplicaState::default().with_replica_id(leader).with_last_fetch_timestamp(process::wall_clock_ms());
        let partition = PartitionData::default().with_leader_id(leader).with_current_voters(vec![voter]);
        DescribeQuorumResponse::default().with_topics(vec![TopicData::default().with_partitions(vec![partition])])
    }

    async fn fetch(&self, request: &FetchRequest) -> FetchResponse {
        assert_eq!(request.replica_state.replica_id.0, -1, "a fetch with a replica id would count toward commits");
        let (topic, asked) = (&request.topics[0], &request.topics[0].partitions[0]);
        let deadline = process::now() + Duration::from_millis(request.max_wait_ms as u64);
        let error_of = |quorum: &Quorum| {
            let is_fenced = (asked.current_leader_epoch < quorum.epoch).then_some(ResponseError::FencedLeaderEpoch);
            is_fenced.or((quorum.leader != self.id).then_some(ResponseError::NotLeaderOrFollower))
        };
        self.until(|it| {
            error_of(it).is_some() || it.newest().offset >= asked.fetch_offset || process::now() >= deadline
        })
        .await;

        let quorum = self.quorum.lock();
        let leader = LeaderIdAndEpoch::default().with_leader_id(quorum.leader.into()).with_leader_epoch(quorum.epoch);
        let (row, start) = (PartitionData::default().with_current_leader(leader), &quorum.snapshot.0);
        let row = match error_of(&quorum) {
            Some(error) => row.with_error_code(error.code()).with_high_watermark(-1),
            None if asked.fetch_offset <= start.offset => row
                .with_high_watermark(quorum.high_watermark())
                .with_snapshot_id(SnapshotId::default().with_end_offset(start.offset + 1).with_epoch(start.epoch)),
            None => row
                .with_high_watermark(quorum.high_watermark())
                .with_records(Some(quorum.read(asked.fetch_offset, request.max_bytes as usize))),
        };
        let topic = FetchableTopicResponse::default().with_topic_id(topic.topic_id).with_partitions(vec![row]);
        FetchResponse::default().with_responses(vec![topic])
    }

    fn snapshot(&self, request: &FetchSnapshotRequest) -> FetchSnapshotResponse {
        let (asked, quorum) = (&request.topics[0].partitions[0], self.quorum.lock());
        let ((image, file), row) = (&quorum.snapshot, PartitionSnapshot::default());
        let row = if asked.snapshot_id.end_offset == image.offset + 1 {
            let start = asked.position as usize;
            let piece = file.slice(start..file.len().min(start + SNAPSHOT_PIECE_BYTES));
            row.with_size(file.len() as i64).with_position(asked.position).with_unaligned_records(piece)
        } else {
            row.with_error_code(ResponseError::SnapshotNotFound.code())
        };
        FetchSnapshotResponse::default().with_topics(vec![TopicSnapshot::default().with_partitions(vec![row])])
    }
}
