//! Keeps librdkafka's debug log of a producer's open transaction, to tell why a transaction has timed out.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
    time::{Duration, Instant},
};

use rdkafka::{
    ClientContext,
    config::RDKafkaLogLevel,
    producer::{DeliveryResult, ProducerContext},
};

/// The default of `transaction.timeout.ms`.
pub(crate) const TRANSACTION_TIMEOUT: Duration = Duration::from_mins(1);

/// The log of one transaction: each line with the time since the transaction began.
pub(crate) type Lines = Vec<(Duration, String)>;

/// The context of a producer.
pub(super) struct Trace(Mutex<(Instant, Lines)>);

impl Trace {
    pub(super) fn new() -> Self {
        Self(Mutex::new((Instant::now(), Vec::new())))
    }

    pub(super) fn begin(&self) {
        *self.state() = (Instant::now(), Vec::new());
    }

    /// Returns the log if the transaction has outlasted its timeout. A second call returns none.
    pub(super) fn end(&self) -> Option<Lines> {
        let (began, lines) = &mut *self.state();
        (std::mem::replace(began, Instant::now()).elapsed() >= TRANSACTION_TIMEOUT).then(|| std::mem::take(lines))
    }

    fn state(&self) -> MutexGuard<'_, (Instant, Lines)> {
        self.0.lock().expect("no thread panics with this lock")
    }
}

impl ClientContext for Trace {
    fn log(&self, _: RDKafkaLogLevel, facility: &str, message: &str) {
        let (began, lines) = &mut *self.state();
        lines.push((began.elapsed(), format!("{facility} {message}")));
    }
}

impl ProducerContext for Trace {
    type DeliveryOpaque = ();

    fn delivery(&self, _: &DeliveryResult<'_>, (): ()) {}
}

/// Whether the transaction has timed out for the known cause in librdkafka: the group's coordinator was killed, and the producer
/// looks for the new one only when one of its connections opens or closes (librdkafka issue 5511).
///
/// The log then shows a transaction that has offsets to commit, and a producer that neither sends a request nor waits for an answer.
pub(crate) fn waited_for_a_dead_coordinator(lines: &Lines) -> bool {
    let (mut unanswered, mut last_request, mut has_offsets) = (BTreeMap::new(), Duration::ZERO, false);
    for (time, line) in lines.iter().filter(|(time, line)| *time < TRANSACTION_TIMEOUT && !line.contains(" Metadata")) {
        // Each connection has a thread, which the line names.
        let Some((facility, connection)) = line.split_once(']').and_then(|(head, _)| head.split_once(' ')) else {
            continue;
        };
        let waiting: &mut usize = unanswered.entry(connection).or_default();
        match facility {
            "SEND" if line.contains(": Sent ") => (*waiting, last_request) = (*waiting + 1, *time),
            "RECV" => *waiting = waiting.saturating_sub(1),
            "FAIL" => *waiting = 0,
            _ => {}
        }
        has_offsets |= line.contains("AddOffsetsToTxn response") && line.contains("NO_ERROR");
        has_offsets &= !line.contains("Sent EndTxnRequest");
    }
    has_offsets && last_request < TRANSACTION_TIMEOUT / 2 && unanswered.values().all(|waiting| *waiting == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_that_is_silent_or_keeps_refusing_is_not_the_known_cause() {
        let added = (0, "ADDOFFSETS [thrd:main]: AddOffsetsToTxn response from TxnCoordinator/3: NO_ERROR ()");
        let sent = "SEND [thrd:b:9092/1]: b:9092/1: Sent TxnOffsetCommitRequest (v3, 66 bytes @ 0, CorrId 7)";
        let received = "RECV [thrd:b:9092/1]: b:9092/1: Received TxnOffsetCommitResponse (v3, 18 bytes, CorrId 7)";
        let failed = "FAIL [thrd:b:9092/1]: b:9092/1: Disconnected";
        let is_known = |lines: &[(u64, &str)]| {
            let lines = lines.iter().map(|(seconds, line)| (Duration::from_secs(*seconds), (*line).to_owned()));
            waited_for_a_dead_coordinator(&lines.collect())
        };

        assert!(is_known(&[added]));
        assert!(is_known(&[added, (0, sent), (1, failed)]));
        assert!(!is_known(&[]));
        assert!(!is_known(&[added, (0, sent)]));
        assert!(!is_known(&[added, (59, sent), (59, received)]));
    }
}
