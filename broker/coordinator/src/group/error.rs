//! Why a heartbeat is refused, in Kafka's words: clients log them.

use std::sync::Arc;

use kafka_protocol::ResponseError;

use super::consumer::assignor::AssignorError;

/// Why a heartbeat changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum GroupError {
    #[error("{0}")]
    InvalidRequest(&'static str),
    #[error("ServerAssignor {name} is not supported. Supported assignors: {}.", supported.join(", "))]
    UnsupportedAssignor { name: String, supported: Vec<String> },
    /// Asked to join or to beat.
    #[error("Consumer group {0} not found.")]
    ConsumerGroupNotFound(Arc<str>),
    /// Asked to leave.
    #[error("Group {0} not found.")]
    GroupNotFound(Arc<str>),
    #[error("Group {0} is not a consumer group.")]
    NotAConsumerGroup(Arc<str>),
    #[error("Cannot upgrade classic group {group} to consumer group because {reason}.")]
    CannotUpgrade { group: Arc<str>, reason: &'static str },
    #[error("The consumer group has reached its maximum capacity of {0} members.")]
    GroupMaxSizeReached(i32),
    #[error("Member {member} is not a member of group {group}.")]
    UnknownMember { group: Arc<str>, member: Arc<str> },
    #[error("Instance id {0} is unknown.")]
    UnknownInstance(Arc<str>),
    #[error(
        "The consumer group member has a {} member epoch ({received}) than the one known by the group coordinator ({known}). \
         The member must abandon all its partitions and rejoin.",
        if received > known { "greater" } else { "smaller" }
    )]
    FencedMemberEpoch { received: i32, known: i32 },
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

impl GroupError {
    /// Kafka's code.
    pub(super) fn code(&self) -> ResponseError {
        match self {
            Self::InvalidRequest(_) => ResponseError::InvalidRequest,
            Self::UnsupportedAssignor { .. } => ResponseError::UnsupportedAssignor,
            Self::ConsumerGroupNotFound(_)
            | Self::GroupNotFound(_)
            | Self::NotAConsumerGroup(_)
            | Self::CannotUpgrade { .. } => ResponseError::GroupIdNotFound,
            Self::GroupMaxSizeReached(_) => ResponseError::GroupMaxSizeReached,
            Self::UnknownMember { .. } | Self::UnknownInstance(_) => ResponseError::UnknownMemberId,
            Self::FencedMemberEpoch { .. } | Self::UnknownMemberState => ResponseError::FencedMemberEpoch,
            Self::UnreleasedInstance { .. } => ResponseError::UnreleasedInstanceId,
            Self::FencedInstance { .. } => ResponseError::FencedInstanceId,
            Self::InvalidRegularExpression { .. } => ResponseError::InvalidRegularExpression,
            Self::Assignor { .. } => ResponseError::UnknownServerError,
        }
    }
}
