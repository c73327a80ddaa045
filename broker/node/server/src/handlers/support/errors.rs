//! Kafka's error codes and messages.

use std::io::ErrorKind;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;
use milena_replica::replica::partition::{AccessError, PartitionError};
use milena_storage::error::StorageError;

use super::wire::text;
use crate::coordinators::StateError;

/// Kafka's error message for UNKNOWN_TOPIC_OR_PARTITION.
pub(crate) const UNKNOWN_TOPIC: &str = "This server does not host this topic-partition.";
/// Kafka's error message for INVALID_REQUEST.
pub(crate) const INVALID_REQUEST: &str = "This most likely occurs because of a request being malformed by the client library or the message was sent to an incompatible broker. See the broker logs for more details.";

/// Kafka's error message for a group whose assigned topics the client may not see.
pub(crate) const HIDDEN_TOPICS: &str =
    "The group has described topic(s) that the client is not authorized to describe.";

/// Kafka's standard message, for the APIs of share groups and streams groups that send it.
pub(crate) fn default_message(error: ResponseError) -> Option<Arc<str>> {
    let message = match error {
        ResponseError::TopicAuthorizationFailed | ResponseError::GroupAuthorizationFailed => denial_message(error),
        ResponseError::UnknownServerError => "The server experienced an unexpected error when processing the request.",
        ResponseError::UnsupportedVersion => "The version of API is not supported.",
        ResponseError::InvalidGroupId => "The group id is invalid.",
        ResponseError::RequestTimedOut => "The request timed out.",
        ResponseError::LeaderNotAvailable => {
            "There is no leader for this topic-partition as we are in the middle of a leadership election."
        }
        _ => return StateError::from(error).message,
    };
    Some(message.into())
}

/// The message of a failure, or else the standard one.
pub(crate) fn state_message(failure: &StateError) -> Option<StrBytes> {
    failure.message.clone().or_else(|| default_message(failure.error)).as_deref().map(text)
}

/// Kafka's error message for the error of a failed permission check.
pub(crate) fn denial_message(error: ResponseError) -> &'static str {
    match error {
        ResponseError::TopicAuthorizationFailed => "Topic authorization failed.",
        ResponseError::GroupAuthorizationFailed => "Group authorization failed.",
        ResponseError::TransactionalIdAuthorizationFailed => "Transactional Id authorization failed.",
        ResponseError::DelegationTokenAuthorizationFailed => "Delegation Token authorization failed.",
        _ => "Cluster authorization failed.",
    }
}

/// The error code for a request that a partition refuses. Logs the error if storage failed.
pub(crate) fn code_of(error: &PartitionError) -> ResponseError {
    match error {
        PartitionError::Refused(refusal) => code_of_refusal(*refusal),
        // Never OFFSET_OUT_OF_RANGE, at which a consumer would skip records. The download has logged its failure.
        PartitionError::Tier(_) => ResponseError::UnknownServerError,
        // The topic was deleted meanwhile, or an earlier log line has reported why the log is offline.
        PartitionError::Storage(StorageError::Offline | StorageError::Broken(_)) => ResponseError::KafkaStorageError,
        // Retention or the deletion of a topic can remove a file between the plan of a read and the read.
        PartitionError::Storage(StorageError::Disk(error)) if error.source.kind() == ErrorKind::NotFound => {
            tracing::warn!(
                target: "kafka.server.ReplicaManager",
                "A request did not find a log file, probably because retention or a topic deletion removed it: \
                 {error}. If this repeats, run \"milena doctor\""
            );
            ResponseError::KafkaStorageError
        }
        PartitionError::Storage(error) => {
            tracing::error!(
                target: "kafka.server.ReplicaManager",
                "A request failed with a storage error in a partition's log: {error}. After an I/O error, check the \
                 disk"
            );
            ResponseError::KafkaStorageError
        }
    }
}

pub(crate) fn code_of_refusal(refusal: AccessError) -> ResponseError {
    match refusal {
        AccessError::NotLeader => ResponseError::NotLeaderOrFollower,
        AccessError::Deleted => ResponseError::UnknownTopicOrPartition,
        AccessError::Offline => ResponseError::KafkaStorageError,
        AccessError::FencedLeaderEpoch => ResponseError::FencedLeaderEpoch,
        AccessError::UnknownLeaderEpoch => ResponseError::UnknownLeaderEpoch,
        AccessError::NotEnoughReplicas
        | AccessError::EarlierBatchExpected
        | AccessError::UndecidedTransaction
        | AccessError::MirrorStopping => ResponseError::NotEnoughReplicas,
        AccessError::NotEnoughReplicasAfterAppend => ResponseError::NotEnoughReplicasAfterAppend,
        AccessError::OffsetOutOfRange => ResponseError::OffsetOutOfRange,
        AccessError::OffsetNotAvailable | AccessError::Restoring => ResponseError::OffsetNotAvailable,
        AccessError::RecordTooLarge => ResponseError::InvalidRecord,
        AccessError::Mirrored | AccessError::NotCopying => ResponseError::PolicyViolation,
    }
}

/// Replaces PRODUCER_FENCED by INVALID_PRODUCER_EPOCH for clients below `first_version`, which do not know it.
pub(crate) fn fenced_since(version: i16, first_version: i16, error: ResponseError) -> ResponseError {
    match error {
        ResponseError::ProducerFenced if version < first_version => ResponseError::InvalidProducerEpoch,
        error => error,
    }
}
