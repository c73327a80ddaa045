//! Adapts a joined broker's heartbeats to Kafka's controller. Pure.
//!
//! Kafka unfences a broker that has read its own registration, even if it has missed its fencing and believes that it
//! still leads. So such a broker reports no offset. Kafka also acts on `want_fence`, `want_shut_down` and the offset of
//! every heartbeat, so a report about log dirs repeats their last values.

use std::time::Duration;

use kafka_protocol::messages::BrokerHeartbeatRequest;
use tokio::time::Instant;

/// The state from earlier heartbeats and their responses.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    /// `None` before the broker has asked to be unfenced.
    last: Option<BrokerHeartbeatRequest>,
    /// When the last successful heartbeat was sent.
    last_acknowledged: Option<Instant>,
    /// The broker may have been fenced at any offset up to this one.
    must_reach: i64,
}

impl Heartbeats {
    /// Whether the broker may have been fenced without knowing it. [`Heartbeats::on_offset`] must come before the next heartbeat.
    pub(super) fn has_lapsed(&self, session: Duration, now: Instant) -> bool {
        self.last_acknowledged.is_none_or(|at| now.saturating_duration_since(at) > session / 2)
    }

    /// The controller has committed the metadata up to `offset`.
    pub(super) fn on_offset(&mut self, offset: i64) {
        self.must_reach = self.must_reach.max(offset);
    }

    /// The heartbeat to send for `request`.
    pub(super) fn complete(&mut self, mut request: BrokerHeartbeatRequest) -> BrokerHeartbeatRequest {
        if request.offline_log_dirs.is_empty() && request.cordoned_log_dirs.is_none() {
            self.last = Some(request.clone());
        } else {
            request.want_fence = self.last.as_ref().is_none_or(|last| last.want_fence);
            request.want_shut_down = self.last.as_ref().is_some_and(|last| last.want_shut_down);
            request.current_metadata_offset = self.last.as_ref().map_or(-1, |last| last.current_metadata_offset);
        }

        if request.current_metadata_offset < self.must_reach {
            request.current_metadata_offset = -1;
        }
        request
    }

    /// The response to a heartbeat that was sent at `sent`, with the controller's offset after it.
    pub(super) fn on_response(&mut self, sent: Instant, is_fenced: bool, offset: i64) {
        if is_fenced {
            self.on_offset(offset);
        }
        self.last_acknowledged = self.last_acknowledged.max(Some(sent));
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const SESSION: Duration = Duration::from_secs(9);

    fn at(offset: i64) -> BrokerHeartbeatRequest {
        BrokerHeartbeatRequest::default().with_current_metadata_offset(offset)
    }

    #[test]
    fn a_broker_that_may_have_missed_its_fencing_reports_no_offset() {
        let (mut heartbeats, start) = (Heartbeats::default(), Instant::now());
        heartbeats.on_response(start, false, 10);
        assert!(
            !heartbeats.has_lapsed(SESSION, start + SESSION / 4) && heartbeats.has_lapsed(SESSION, start + SESSION)
        );
        assert_eq!(heartbeats.complete(at(8)).current_metadata_offset, 8);

        heartbeats.on_offset(20);
        assert_eq!([19, 20].map(|offset| heartbeats.complete(at(offset)).current_metadata_offset), [-1, 20]);
        heartbeats.on_response(start + SESSION, true, 30);
        assert!(!heartbeats.has_lapsed(SESSION, start + SESSION), "a busy controller's newest offset is never reached");
        assert_eq!([29, 30].map(|offset| heartbeats.complete(at(offset)).current_metadata_offset), [-1, 30]);
    }

    #[test]
    fn a_report_about_log_dirs_unfences_no_broker() {
        let mut heartbeats = Heartbeats::default();
        let (failed, cordoned) =
            (at(5).with_offline_log_dirs(vec![Uuid::max()]), at(5).with_cordoned_log_dirs(Some(Vec::new())));
        assert!(heartbeats.complete(cordoned.clone()).want_fence, "before the logs are open");

        heartbeats.complete(at(5));
        assert!(!heartbeats.complete(cordoned).want_fence);
        heartbeats.complete(at(5).with_want_shut_down(true));
        assert!(heartbeats.complete(failed).want_shut_down);
    }
}
