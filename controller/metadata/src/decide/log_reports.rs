//! The active controller's memory of the brokers' reports about their logs. Reports are no metadata: brokers repeat them, so the
//! next active controller gets them too.

use std::collections::BTreeMap;

use uuid::Uuid;

use crate::image::MetadataImage;
use crate::log_report::LogReport;

use super::Operation;

/// The reports that the active controller has received: at most one for each replica.
#[derive(Debug, Clone, Default)]
pub struct LogReports {
    /// By topic id, partition and broker, with the broker's epoch.
    by_replica: BTreeMap<(Uuid, i32, i32), (i64, LogReport)>,
}

impl LogReports {
    /// Remembers the reports in an operation. Call it with every operation, before that is decided on `image`.
    pub fn note(&mut self, image: &MetadataImage, operation: &Operation) {
        match operation {
            Operation::AssignReplicasToDirs { request, .. } => {
                let (broker_id, broker_epoch) = (request.broker_id.0, request.broker_epoch);
                for report in LogReport::all_in(request).into_iter().flatten() {
                    if report.is_current(image, broker_id, broker_epoch) {
                        let replica = (report.topic_id, report.partition_id, broker_id);
                        self.by_replica.insert(replica, (broker_epoch, report));
                    }
                }
            }
            // The first comes regularly. The second may give a broker a replica again whose log it has deleted.
            Operation::ElectUncleanLeaders | Operation::AlterPartitionReassignments { .. } => {
                self.by_replica.retain(|(.., id), (epoch, report)| report.is_current(image, *id, *epoch));
            }
            _ => {}
        }
    }

    /// The report of a replica, if it still holds.
    pub(super) fn get(&self, image: &MetadataImage, topic_id: Uuid, index: i32, replica: i32) -> Option<&LogReport> {
        let (broker_epoch, report) = self.by_replica.get(&(topic_id, index, replica))?;
        report.is_current(image, replica, *broker_epoch).then_some(report)
    }
}
