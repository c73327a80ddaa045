//! The errors of consumer, share and streams groups. Their texts are Kafka's, because clients log them.

use std::sync::Arc;

use kafka_protocol::ResponseError;

use super::OUT_OF_MEMORY;
use super::config::GroupKind;
use super::consumer::assignor::AssignorError;
use super::text::clipped;

/// Why a request was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum GroupError {
    #[error("{0}")]
    InvalidRequest(&'static str),
    #[error("{0}")]
    InvalidValue(String),
    #[error("{0}")]
    InvalidTopology(String),
    #[error(
        "The topology sent by the member differs from the group's topology with the same epoch {0}. Make sure all \
         members of the group run the same topology."
    )]
    InvalidTopologyEpoch(i32),
    /// No client library sends such a request. Kafka responds with UNKNOWN_SERVER_ERROR and no message.
    #[error("The request is malformed.")]
    Malformed,
    #[error("The coordinator is out of memory.")]
    OutOfMemory,
    #[error("The group is not empty.")]
    NotEmpty,
    #[error("ServerAssignor {name} is not supported. Supported assignors: {}.", supported.join(", "))]
    UnsupportedAssignor { name: String, supported: Vec<String> },
    /// For a heartbeat that neither joins nor leaves.
    #[error("{0:?} group {1} not found.")]
    KindNotFound(GroupKind, Arc<str>),
    /// For other requests, such as a leave.
    #[error("Group {0} not found.")]
    GroupNotFound(Arc<str>),
    #[error("Group {1} is not a {0} group.")]
    OtherKind(GroupKind, Arc<str>),
    #[error("Cannot upgrade classic group {group} to consumer group because {reason}.")]
    CannotUpgrade { group: Arc<str>, reason: &'static str },
    #[error("The {0} group has reached its maximum capacity of {1} members.")]
    GroupMaxSizeReached(GroupKind, i32),
    #[error("Member {member} is not a member of group {group}.")]
    UnknownMember { group: Arc<str>, member: Arc<str> },
    #[error("Instance id {0} is unknown.")]
    UnknownInstance(Arc<str>),
    #[error(
        "The {kind} group member has a {} member epoch ({received}) than the one known by the group coordinator ({known}). \
         The member must abandon all its partitions and rejoin.",
        if received > known { "greater" } else { "smaller" }
    )]
    FencedMemberEpoch { kind: GroupKind, received: i32, known: i32 },
    #[error(
        "The share group member has a smaller member epoch ({received}) than the one known by the group coordinator \
         ({known}), and it does not match the previous member epoch ({previous}). The member must abandon all its \
         partitions and rejoin."
    )]
    OldShareMemberEpoch { received: i32, known: i32, previous: i32 },
    #[error("The streams group member is in a unknown state. The member must abandon all its tasks and rejoin.")]
    UnknownStreamsMemberState,
    #[error("The consumer group member is in a unknown state. The member must abandon all its partitions and rejoin.")]
    UnknownMemberState,
    #[error(
        "Static member {member} with instance id {instance} cannot join the group because the instance id is owned by {owner} member."
    )]
    UnreleasedInstance { member: Arc<str>, instance: Arc<str>, owner: Arc<str> },
    #[error("Static member {member} with instance id {instance} was fenced by member {owner}.")]
    FencedInstance { member: Arc<str>, instance: Arc<str>, owner: Arc<str> },
    #[error("SubscribedTopicRegex `{regex}` is not a valid regular expression: {reason}.")]
    InvalidRegularExpression { regex: Arc<str>, reason: String },
    #[error("Failed to compute a new target assignment for epoch {epoch}: {error}")]
    Assignor { epoch: i32, error: AssignorError },
}

/// Fails with INVALID_REQUEST and `reason` unless `holds` is true.
pub(super) fn require(holds: bool, reason: &'static str) -> Result<(), GroupError> {
    if holds { Ok(()) } else { Err(GroupError::InvalidRequest(reason)) }
}

impl GroupError {
    /// Checks that a known member joins with the instance id that it already has.
    pub(super) fn check_same_instance(member: &str, known: Option<&Arc<str>>, instance: &Arc<str>) -> Result<(), Self> {
        let user = match known {
            Some(known) if known == instance => return Ok(()),
            Some(known) => format!("a static member with instance id {known}"),
            None => "a dynamic member".into(),
        };
        Err(Self::InvalidValue(format!(
            "Member {member} with instance id {instance} cannot join the group because the member id is already used by {user}."
        )))
    }

    /// The text for the client.
    pub(super) fn message(&self) -> String {
        clipped(self.to_string())
    }

    /// Kafka's code.
    pub(super) fn code(&self) -> ResponseError {
        match self {
            Self::InvalidRequest(_) | Self::InvalidValue(_) => ResponseError::InvalidRequest,
            Self::InvalidTopology(_) => ResponseError::StreamsInvalidTopology,
            Self::InvalidTopologyEpoch(_) => ResponseError::StreamsInvalidTopologyEpoch,
            Self::OutOfMemory => OUT_OF_MEMORY,
            Self::NotEmpty => ResponseError::NonEmptyGroup,
            Self::UnsupportedAssignor { .. } => ResponseError::UnsupportedAssignor,
            Self::KindNotFound(..) | Self::GroupNotFound(_) | Self::OtherKind(..) | Self::CannotUpgrade { .. } => {
                ResponseError::GroupIdNotFound
            }
            Self::GroupMaxSizeReached(..) => ResponseError::GroupMaxSizeReached,
            Self::UnknownMember { .. } | Self::UnknownInstance(_) => ResponseError::UnknownMemberId,
            Self::FencedMemberEpoch { .. }
            | Self::OldShareMemberEpoch { .. }
            | Self::UnknownMemberState
            | Self::UnknownStreamsMemberState => ResponseError::FencedMemberEpoch,
            Self::UnreleasedInstance { .. } => ResponseError::UnreleasedInstanceId,
            Self::FencedInstance { .. } => ResponseError::FencedInstanceId,
            Self::InvalidRegularExpression { .. } => ResponseError::InvalidRegularExpression,
            Self::Assignor { .. } | Self::Malformed => ResponseError::UnknownServerError,
        }
    }
}
