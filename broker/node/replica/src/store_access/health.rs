//! Whether the store works, for the doctor and the metrics.

use milena_metrics::activity::StoreState;
use milena_object_store::{Failure, StoreError};
use milena_protocol::Timestamp;

/// How long a rejected write, a rejected removal or a loss marks the store as failed, even if other requests succeed.
/// By default, these operations are retried more often than this.
const FAILURE_HOLD_MS: Timestamp = 60_000;

/// The kinds of request to the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    Write,
    Read,
    Delete,
    List,
    /// A request that reads no object and is not counted in the metrics.
    Probe,
}

/// The outcome of the last requests.
#[derive(Debug, Clone)]
pub(crate) struct Health {
    pub(crate) state: StoreState,
    pub(crate) error: String,
    pub(crate) since: Timestamp,
    /// When the store last rejected a write, and a removal. A later success of the same kind clears the time.
    refused_at: [Option<Timestamp>; 2],
    /// The last loss that has stopped a leader, and its time.
    loss: Option<(String, Timestamp)>,
}

impl Health {
    pub(super) fn new(now: Timestamp) -> Self {
        Self { state: StoreState::Unknown, error: String::new(), since: now, refused_at: [None; 2], loss: None }
    }

    /// Returns the state to report. Even a store that responds counts as failed while a loss stops a leader.
    pub(super) fn report(&self, now: Timestamp) -> Self {
        match &self.loss {
            Some((error, time)) if self.state == StoreState::Ok && (*time..time + FAILURE_HOLD_MS).contains(&now) => {
                Self { state: StoreState::Failed, error: error.clone(), since: *time, ..self.clone() }
            }
            _ => self.clone(),
        }
    }

    pub(super) fn note_loss(&mut self, message: String, now: Timestamp) {
        self.loss = Some((message, now));
    }

    /// Records the result of a request.
    pub(super) fn note(&mut self, error: Option<&StoreError>, request: Request, now: Timestamp) {
        let state = match error.map(|error| error.kind) {
            None | Some(Failure::NotFound) => StoreState::Ok,
            Some(Failure::Denied) => StoreState::Denied,
            Some(Failure::NoBucket) => StoreState::NoBucket,
            Some(Failure::NoResponse) => StoreState::NoResponse,
            Some(Failure::Other) => StoreState::Failed,
        };
        let refused_at = (!matches!(state, StoreState::Ok | StoreState::NoResponse)).then_some(now);
        match request {
            Request::Write => self.refused_at[0] = refused_at,
            Request::Delete => self.refused_at[1] = refused_at,
            Request::Read | Request::List | Request::Probe => {}
        }
        let counts = |time: &Timestamp| (*time..time + FAILURE_HOLD_MS).contains(&now);
        if state == StoreState::Ok && self.refused_at.iter().flatten().any(counts) {
            return;
        }

        if state != self.state {
            (self.state, self.since) = (state, now);
        }
        self.error = error.filter(|_| state != StoreState::Ok).map(ToString::to_string).unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each probe hid that the key may read, and not write or remove.
    #[test]
    fn a_read_does_not_clear_a_refused_write_or_removal() {
        let mut health = Health::new(0);
        for (failure, request, now, expected) in [
            (Some(Failure::NoResponse), Request::Write, 1, StoreState::NoResponse),
            (Some(Failure::NotFound), Request::Read, 2, StoreState::Ok),
            (Some(Failure::Denied), Request::Write, 3, StoreState::Denied),
            (None, Request::Read, 4, StoreState::Denied),
            (None, Request::Write, 5, StoreState::Ok),
            (Some(Failure::Other), Request::Write, 6, StoreState::Failed),
            (None, Request::Read, 6 + FAILURE_HOLD_MS, StoreState::Ok),
            (Some(Failure::Denied), Request::Delete, 100_000, StoreState::Denied),
            (None, Request::Write, 100_001, StoreState::Denied),
            (None, Request::Delete, 100_002, StoreState::Ok),
        ] {
            health.note(failure.map(|failure| failure.because("reason")).as_ref(), request, now);
            assert_eq!((health.state, health.error.is_empty()), (expected, expected == StoreState::Ok), "at {now}");
        }
    }

    #[test]
    fn a_loss_shows_for_a_while_although_writes_succeed() {
        let mut health = Health::new(0);
        health.note_loss("lost".to_owned(), 1);
        health.note(None, Request::Write, 2);
        assert_eq!([3, 1 + FAILURE_HOLD_MS].map(|now| health.report(now).state), [StoreState::Failed, StoreState::Ok]);
    }
}
