//! The states of a transactional id, with Kafka's numbers and names (`TransactionState`).

/// The state of a transactional id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub(super) enum TransactionState {
    /// A producer has been initialized and has written nothing yet.
    Empty = 0,
    /// Partitions have been added.
    Ongoing = 1,
    /// The transaction commits; its markers are being written.
    PrepareCommit = 2,
    /// The transaction aborts; its markers are being written.
    PrepareAbort = 3,
    /// Every partition has its marker.
    CompleteCommit = 4,
    /// Every partition has its marker.
    CompleteAbort = 5,
    /// The id is about to be forgotten. Kafka never writes it.
    Dead = 6,
    /// The epoch is being raised. Kafka never writes it.
    PrepareEpochFence = 7,
}

impl TransactionState {
    const ALL: [(TransactionState, &'static str); 8] = [
        (TransactionState::Empty, "Empty"),
        (TransactionState::Ongoing, "Ongoing"),
        (TransactionState::PrepareCommit, "PrepareCommit"),
        (TransactionState::PrepareAbort, "PrepareAbort"),
        (TransactionState::CompleteCommit, "CompleteCommit"),
        (TransactionState::CompleteAbort, "CompleteAbort"),
        (TransactionState::Dead, "Dead"),
        (TransactionState::PrepareEpochFence, "PrepareEpochFence"),
    ];

    /// The state that a record of `__transaction_state` names by its number.
    pub(super) fn from_id(id: i8) -> Option<Self> {
        Self::ALL.iter().map(|(state, _)| *state).find(|state| state.id() == id)
    }

    /// The state with this name, as ListTransactions filters by it. The name is case-sensitive.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|(_, known)| *known == name).map(|(state, _)| *state)
    }

    /// Its number in records.
    pub(super) fn id(self) -> i8 {
        self as i8
    }

    /// Its name in responses.
    pub(super) fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    /// Whether the result is fixed, and some partitions still need their marker.
    pub(super) fn awaits_markers(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    /// Whether no transaction is in progress, so that the id may expire.
    pub(super) fn is_idle(self) -> bool {
        matches!(self, Self::Empty | Self::CompleteCommit | Self::CompleteAbort)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_names_lead_back_to_their_state() {
        for id in 0..8 {
            let state = TransactionState::from_id(id).unwrap();
            assert_eq!((state.id(), TransactionState::from_name(state.name())), (id, Some(state)));
        }
        assert_eq!(TransactionState::from_id(8), None);
        assert_eq!(TransactionState::from_name("ongoing"), None);
    }
}
