//! The errors of fetching the metadata from Kafka's controllers.

use milena_metadata::kraft::ReplayError;
use milena_net::kafka::RequestError;
use milena_protocol::errors;

/// Why a fetch of the metadata failed.
#[derive(Debug)]
pub(super) enum FetchError {
    Retriable(RetriableError),
    Fatal(FatalError),
}

/// The fetch may succeed at another controller, or later at the same one.
#[derive(Debug, thiserror::Error)]
pub(super) enum RetriableError {
    #[error("{0}")]
    Request(RequestError),
    #[error("the connection timed out")]
    ConnectTimeout,
    #[error(
        "the controller does not tell its cluster id ({}). Format the log dirs with that id first",
        errors::name(*error_code)
    )]
    DescribeCluster { error_code: i16 },
    #[error("{}", errors::name(*error_code))]
    Fetch { error_code: i16 },
    #[error("the snapshot cannot be fetched: {}", errors::name(*error_code))]
    FetchSnapshot { error_code: i16 },
}

/// The broker cannot follow Kafka's metadata, and must not continue.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FatalError {
    /// The registration timeout passed during startup. `last_errors` has the last error of each address.
    #[error("no active controller has responded ({last_errors})")]
    NoActiveController { last_errors: String },
    #[error("{reason}. The controllers must run Apache Kafka 3.9 or newer")]
    UnsupportedVersion { reason: String },
    #[error("the controllers run Milena, not Apache Kafka. Remove adoption.join from the configuration")]
    ControllersRunMilena,
    #[error(
        "its controllers belong to another cluster than {cluster_id}, which this node's log dirs or CLUSTER_ID name"
    )]
    InconsistentClusterId { cluster_id: String },
    #[error(
        "Kafka's controllers no longer have the metadata at offset {offset} that this broker has acted on. They \
         were probably restored from a backup. Restart this broker"
    )]
    Diverged { offset: i64 },
    #[error("Kafka's metadata log is corrupt: {reason}")]
    Corrupt { reason: String },
    #[error("{0}. Run a newer Milena on this node, or give it to Apache Kafka with \"milena storage release\"")]
    UnknownMetadata(ReplayError),
    #[error("{}", ReplayError::Migrating)]
    Migrating,
}

impl From<RetriableError> for FetchError {
    fn from(error: RetriableError) -> Self {
        Self::Retriable(error)
    }
}

impl From<FatalError> for FetchError {
    fn from(error: FatalError) -> Self {
        Self::Fatal(error)
    }
}

impl From<RequestError> for FetchError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Unsupported(reason) => Self::Fatal(FatalError::UnsupportedVersion { reason }),
            error => Self::Retriable(RetriableError::Request(error)),
        }
    }
}

impl From<ReplayError> for FetchError {
    fn from(error: ReplayError) -> Self {
        Self::Fatal(match error {
            ReplayError::Corrupt(reason) => FatalError::Corrupt { reason },
            ReplayError::Unknown(_) => FatalError::UnknownMetadata(error),
            ReplayError::Migrating => FatalError::Migrating,
        })
    }
}
