//! The origin of an append. Source: `AppendOrigin`.

use crate::verification::VerificationGuard;

/// The origin of a batch. Validation and the producer state apply different rules to each origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendOrigin {
    /// A client's Produce: exactly one batch, which passes every check and is no control batch.
    Client,
    /// A client's Produce of v0-2. As `Client`, but message sets of magic 0 and 1 are converted to one batch, and records without a whole message are no error:
    /// nothing is appended then.
    OldClient,
    /// As `Client`, for a transactional batch that the transaction coordinator must verify
    /// ([`crate::Log::begin_verification`]). It has a guard if the coordinator was queried. Without a guard, the
    /// transaction must be open in the log.
    Verified(Option<VerificationGuard>),
    /// A coordinator of this broker: sequences are not checked.
    Coordinator,
    /// As `Coordinator`, for records that belong to a producer's transaction, with a guard as in `Verified`.
    VerifiedCoordinator(Option<VerificationGuard>),
    /// A transaction marker.
    Marker {
        /// The level of `transaction.version`. From level 2 on, the marker's epoch is higher than that of the producer's records.
        transaction_version: i16,
        /// The coordinator's number of the transaction. A marker without one is never a duplicate.
        number: Option<i64>,
        /// Whether a coordinator of Milena sends it. Such a marker does not end a transaction that the leader holds.
        is_of_coordinator: bool,
    },
    /// Records from the leader: offsets are kept.
    Replication,
}

impl AppendOrigin {
    /// A marker as Kafka's tools send it.
    pub const PLAIN_MARKER: Self = Self::Marker { transaction_version: 0, number: None, is_of_coordinator: false };

    /// Whether a client sent the records.
    pub(crate) fn is_client(self) -> bool {
        matches!(self, AppendOrigin::Client | AppendOrigin::OldClient | AppendOrigin::Verified(_))
    }
}
