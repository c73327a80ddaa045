//! Requests to the groups of one partition of `__consumer_offsets`, and their replies.
//!
//! A request concerns one group, and arrives as `kafka-protocol` decoded it. `handlers/` splits requests for several
//! groups, and does the checks that need no group: authorization, existence of topics, topic ids against names. The
//! strings are slices of the request's frame, so copy any string that is stored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::error::ParseResponseErrorCode as _;
use kafka_protocol::messages::consumer_group_describe_response::DescribedGroup as DescribedConsumerGroup;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use kafka_protocol::messages::share_group_describe_response::DescribedGroup as DescribedShareGroup;
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, HeartbeatRequest, HeartbeatResponse,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, SyncGroupRequest, SyncGroupResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use milena_protocol::messages::streams_group::{
    DescribedGroup as DescribedStreamsGroup, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, TopicInfo,
};
use milena_protocol::{LeaderEpoch, Offset, Timestamp, TopicIdPartition};
use uuid::Uuid;

use crate::shard::Client;
use crate::shard::Millis;

/// A request to the groups of one partition.
#[derive(Clone, Debug)]
pub enum GroupRequest {
    JoinGroup {
        client: Client,
        request: JoinGroupRequest,
    },
    SyncGroup {
        client: Client,
        request: SyncGroupRequest,
    },
    Heartbeat {
        client: Client,
        request: HeartbeatRequest,
    },
    LeaveGroup {
        client: Client,
        request: LeaveGroupRequest,
    },
    ConsumerGroupHeartbeat {
        client: Client,
        request: ConsumerGroupHeartbeatRequest,
    },
    ShareGroupHeartbeat {
        client: Client,
        request: ShareGroupHeartbeatRequest,
    },
    StreamsGroupHeartbeat {
        client: Client,
        request: Box<StreamsGroupHeartbeatRequest>,
    },
    /// Every topic has its name and, if the metadata knows it, its id.
    OffsetCommit {
        client: Client,
        request: OffsetCommitRequest,
        /// When each offset was committed, in their order: v1 has that. Empty in other versions; -1 for now.
        commit_timestamps: Vec<Timestamp>,
    },
    /// Every topic has its name and its id.
    TxnOffsetCommit {
        client: Client,
        request: TxnOffsetCommitRequest,
    },
    /// In the form of v8 and later: one group, topics `None` for all.
    OffsetFetch {
        client: Client,
        require_stable: bool,
        group: OffsetFetchRequestGroup,
    },
    OffsetDelete {
        request: OffsetDeleteRequest,
    },
    /// A mirror brings the offsets that the group has in another cluster.
    CopyOffsets {
        group: Arc<str>,
        offsets: Vec<CopiedOffset>,
    },
    /// Lists the shard's groups that have kept offsets of a deleted topic.
    ListKept {
        topic_id: Uuid,
        /// The live topic that the undelete replaces.
        replaced: Option<Uuid>,
    },
    /// Writes the kept offsets as offsets of the topic that an unfinished undelete has created.
    RestoreKept {
        new_topic_id: Uuid,
    },
    DeleteGroup {
        group: Arc<str>,
    },
    DescribeGroup {
        client: Client,
        group: Arc<str>,
    },
    DescribeConsumerGroup {
        group: Arc<str>,
    },
    DescribeShareGroup {
        group: Arc<str>,
    },
    DescribeStreamsGroup {
        group: Arc<str>,
    },
    ShareState {
        group: Arc<str>,
        request: ShareStateRequest,
    },
    /// The log rejected the assignment of a classic group's leader
    /// ([`Outcome::if_refused`](crate::Outcome::if_refused)).
    AssignmentRefused {
        group: Arc<str>,
    },
    /// The log rejected the records that fence several members at once. Fences only one of them.
    FenceOne {
        group: Arc<str>,
        member: Arc<str>,
    },
    /// All groups of the shard that pass both filters (lower case; empty lets everything pass).
    ListGroups {
        client: Client,
        states: Vec<String>,
        types: Vec<String>,
    },
}

/// The reply to the [`GroupRequest`] of the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupReply {
    JoinGroup(JoinGroupResponse),
    SyncGroup(SyncGroupResponse),
    Heartbeat(HeartbeatResponse),
    LeaveGroup(LeaveGroupResponse),
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse),
    ShareGroupHeartbeat(ShareGroupHeartbeatResponse),
    /// With the internal topics that are missing. The handler creates them with the client's rights.
    StreamsGroupHeartbeat(StreamsGroupHeartbeatResponse, Vec<TopicInfo>),
    OffsetCommit(OffsetCommitResponse),
    TxnOffsetCommit(TxnOffsetCommitResponse),
    OffsetFetch(OffsetFetchResponseGroup),
    OffsetDelete(OffsetDeleteResponse),
    CopyOffsets(Result<Copied, ResponseError>),
    /// The reply to ListKept and to RestoreKept.
    Kept(KeptGroups),
    DeleteGroup(Result<(), ResponseError>),
    /// A reply to DeleteGroup: delete the state of these partitions, report [`ShareStateRequest::Deleted`], and send
    /// the request again.
    DeleteShareStateFirst(Vec<TopicIdPartition>),
    DescribeGroup(DescribedGroup),
    DescribeConsumerGroup(DescribedConsumerGroup),
    DescribeShareGroup(DescribedShareGroup),
    DescribeStreamsGroup(DescribedStreamsGroup),
    /// An error comes with its message.
    ShareState(Result<ShareStateStep, (ResponseError, String)>),
    ListGroups(Vec<ListedGroup>),
}

impl GroupReply {
    /// Whether the reply gives a member partitions, or has an error at which it may give them up or fail.
    pub(super) fn changes_membership(&self) -> bool {
        use ResponseError::{
            CoordinatorLoadInProgress, CoordinatorNotAvailable, MemberIdRequired, RebalanceInProgress,
        };
        const RETRIED: [ResponseError; 4] =
            [CoordinatorLoadInProgress, CoordinatorNotAvailable, MemberIdRequired, RebalanceInProgress];
        let is_refusal = |code: i16| code.err().is_some_and(|error| !RETRIED.contains(&error));
        match self {
            Self::JoinGroup(response) => is_refusal(response.error_code),
            Self::SyncGroup(response) => is_refusal(response.error_code) || !response.assignment.is_empty(),
            Self::Heartbeat(response) => is_refusal(response.error_code),
            Self::ConsumerGroupHeartbeat(response) => is_refusal(response.error_code) || response.assignment.is_some(),
            Self::ShareGroupHeartbeat(response) => is_refusal(response.error_code) || response.assignment.is_some(),
            Self::StreamsGroupHeartbeat(response, _) => {
                is_refusal(response.error_code) || response.active_tasks.is_some()
            }
            Self::OffsetCommit(response) => {
                response.topics.iter().flat_map(|topic| &topic.partitions).any(|it| is_refusal(it.error_code))
            }
            Self::TxnOffsetCommit(response) => {
                response.topics.iter().flat_map(|topic| &topic.partitions).any(|it| is_refusal(it.error_code))
            }
            _ => false,
        }
    }
}

/// The groups of one shard that an undelete concerns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeptGroups {
    /// The groups that have kept offsets.
    pub groups: Vec<Arc<str>>,
    /// The groups with members that subscribe to the replaced topic, or have offsets for it.
    pub running: Vec<Arc<str>>,
    /// Whether the topic may have had offsets that are not kept.
    pub lacks_offsets: bool,
    /// If it is set, nothing was written, and the request may be repeated.
    pub error: Option<ResponseError>,
}

/// An offset that a mirror brings.
#[derive(Clone, Debug)]
pub struct CopiedOffset {
    /// The topic's id in this cluster.
    pub topic_id: Uuid,
    pub partition: i32,
    /// `None` only renews the offset that is there.
    pub offset: Option<Offset>,
    /// It is stored with the offset.
    pub leader_epoch: LeaderEpoch,
    /// The client's own text.
    pub metadata: Arc<str>,
    /// Whether it may also replace a client's commit, or create an offset. Otherwise it replaces only an earlier copy.
    pub overrides: bool,
}

/// A group after a mirror has brought its offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Copied {
    /// If so, nothing has changed.
    pub has_members: bool,
    /// The offset in each partition, in the order of the request.
    pub offsets: Vec<Option<Offset>>,
}

/// A request about the state that a share group has at the share coordinator.
#[derive(Clone, Debug)]
pub enum ShareStateRequest {
    /// Lists the initialized partitions.
    List,
    /// Begins to set the start offsets of partitions that exist. The group must be empty or new.
    Alter(BTreeMap<TopicIdPartition, Offset>),
    /// The same for a mirror, which has compared the start offsets with the stored ones. FENCED_STATE_EPOCH if they may
    /// have changed since then.
    Copy {
        /// The group's epoch before the comparison; `None` if there was no share group.
        epoch: Option<i32>,
        /// The new start offsets.
        start_offsets: BTreeMap<TopicIdPartition, Offset>,
    },
    /// Reports the result of an [`Initialization`].
    Initialized {
        /// See [`Initialization::heartbeat_at`].
        heartbeat_at: Option<Millis>,
        /// These partitions can be assigned now.
        done: Vec<TopicIdPartition>,
        /// The next heartbeat initializes these again, unless they had state before.
        failed: Vec<TopicIdPartition>,
    },
    /// Begins to delete the state of topics, and returns their partitions. The group must be empty.
    Delete(BTreeSet<Uuid>),
    /// Reports that the state of these topics is deleted.
    Deleted(BTreeSet<Uuid>),
}

/// The reply to a [`ShareStateRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareStateStep {
    /// Nothing is left to do.
    Done,
    /// The partitions of a List or a Delete.
    Partitions(Vec<TopicIdPartition>),
    /// The broker must now call the share coordinator.
    Initialize(Initialization),
}

/// Work for the broker: initialize these partitions at the share coordinator, and report [`ShareStateRequest::Initialized`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Initialization {
    /// The share group.
    pub group: Arc<str>,
    /// The group epoch.
    pub state_epoch: i32,
    /// When a heartbeat began this attempt; `None` if an administrator did.
    pub heartbeat_at: Option<Millis>,
    /// The start offset of each partition. -1 leaves it to `share.auto.offset.reset`.
    pub start_offsets: BTreeMap<TopicIdPartition, Offset>,
}

/// The response to a TxnOffsetCommit with this code for every partition.
pub fn transactional_response(request: &TxnOffsetCommitRequest, error_code: i16) -> TxnOffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| transactional_topic(topic, error_code));
    TxnOffsetCommitResponse::default().with_topics(topics.collect())
}

/// One topic of such a response.
pub fn transactional_topic(topic: &TxnOffsetCommitRequestTopic, error_code: i16) -> TxnOffsetCommitResponseTopic {
    let response = TxnOffsetCommitResponsePartition::default().with_error_code(error_code);
    let partitions =
        topic.partitions.iter().map(|requested| response.clone().with_partition_index(requested.partition_index));
    TxnOffsetCommitResponseTopic::default()
        .with_name(topic.name.clone())
        .with_topic_id(topic.topic_id)
        .with_partitions(partitions.collect())
}
