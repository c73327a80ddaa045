//! The log reports that the active controller has received from brokers. They are not stored in the metadata: brokers
//! repeat them, so the next active controller gets them too.

use std::collections::BTreeMap;
use std::time::Duration;

use uuid::Uuid;

use crate::image::MetadataImage;
use crate::log_report::LogReport;

use super::Operation;

/// The reports that the active controller has received: at most one for each replica.
#[derive(Debug, Clone, Default)]
pub struct LogReports {
    /// By topic id, partition and broker.
    by_replica: BTreeMap<(Uuid, i32, i32), Received>,
    /// When each broker was last known to be starting: its process ran, but it was fenced.
    last_starting: BTreeMap<i32, Duration>,
    /// The monotonic clock at the last [`LogReports::observe`].
    now: Duration,
    /// `now` minus the session timeout; `None` if the clock has not run that long.
    session_ago: Option<Duration>,
}

#[derive(Debug, Clone)]
struct Received {
    report: LogReport,
    broker_epoch: i64,
    /// When it arrived for the first time.
    since: Duration,
}

impl LogReports {
    /// Notes the time, and the nodes whose processes run. A broker may run for minutes before it reports, while it recovers its logs.
    pub fn observe(
        &mut self,
        image: &MetadataImage,
        now: Duration,
        session: Duration,
        running: impl IntoIterator<Item = i32>,
    ) {
        self.now = now;
        self.session_ago = now.checked_sub(session);
        for id in running {
            self.note_running(image, id);
        }
    }

    fn note_running(&mut self, image: &MetadataImage, id: i32) {
        if !image.brokers.is_unfenced(id) {
            self.last_starting.insert(id, self.now);
        }
    }

    /// Stores the reports in an operation. Call it for every operation, before the operation is decided on `image`.
    pub fn note(&mut self, image: &MetadataImage, operation: &Operation) {
        match operation {
            Operation::AssignReplicasToDirs { request, .. } => {
                let broker_id = request.broker_id.0;
                let broker_epoch = request.broker_epoch;
                for report in LogReport::all_in(request).into_iter().flatten() {
                    if report.is_current(image, broker_id, broker_epoch) {
                        let replica = (report.topic_id, report.partition_id, broker_id);
                        let since = self.current(image, replica).map_or(self.now, |known| known.since);
                        self.by_replica.insert(replica, Received { report, broker_epoch, since });
                        self.note_running(image, broker_id);
                    }
                }
            }
            // Drops outdated reports. The unclean election runs periodically. A reassignment may assign a replica again
            // to a broker that has deleted its log.
            Operation::ElectUncleanLeaders | Operation::AlterPartitionReassignments { .. } => {
                self.by_replica.retain(|(.., id), it| it.report.is_current(image, *id, it.broker_epoch));
            }
            _ => {}
        }
    }

    /// The report of a replica, if it is still current.
    pub(super) fn get(&self, image: &MetadataImage, topic_id: Uuid, index: i32, replica: i32) -> Option<&LogReport> {
        self.current(image, (topic_id, index, replica)).map(|received| &received.report)
    }

    /// Whether a broker was starting within the last session timeout, so that it may still report or lead.
    pub(super) fn is_starting(&self, broker: i32) -> bool {
        self.last_starting.get(&broker).copied() > self.session_ago
    }

    /// Whether the wait for a replica is over: its report is one session timeout old, or it has no report and its
    /// broker is not starting.
    ///
    /// A broker reports before it is unfenced. So an unfenced broker that sends no report cannot read the log, and waiting for it is
    /// as useless as waiting for a dead broker.
    pub(super) fn is_settled(&self, image: &MetadataImage, topic_id: Uuid, index: i32, replica: i32) -> bool {
        match self.current(image, (topic_id, index, replica)) {
            Some(received) => Some(received.since) <= self.session_ago,
            None => !self.is_starting(replica),
        }
    }

    fn current(&self, image: &MetadataImage, replica: (Uuid, i32, i32)) -> Option<&Received> {
        self.by_replica.get(&replica).filter(|it| it.report.is_current(image, replica.2, it.broker_epoch))
    }
}
