//! The [`Integrity`] of this broker's replicas, and the state of their repairs. Startups, reads and scrubs add to it, and `scrubbing`
//! repairs. `stored` keeps it across restarts.

pub(crate) mod stored;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};

use milena_integrity::{Integrity, Stale};
use milena_metrics::Meter;
use milena_metrics::verification::Repair;
use milena_protocol::{Offset, TopicIdPartition};
use milena_storage::error::{CorruptFile, segment_of};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use crate::replica::host::Host;

const REPAIRS_MAX: usize = 100;

/// The findings of the replicas that have a known defect. Usually there is none.
#[derive(Debug, Default)]
pub(crate) struct IntegrityTable {
    replicas: RwLock<BTreeMap<TopicIdPartition, Findings>>,
    /// Lets a fetch skip the lock while the table is empty.
    has_any: AtomicBool,
    /// The text of each file, by its log dir and name, as it was last read or written.
    stored: Mutex<BTreeMap<(usize, &'static str), String>>,
    /// Notified when there is something new to repair.
    pub(crate) has_work: Notify,
    /// Notified when the files may be outdated.
    pub(crate) is_unsaved: Notify,
    /// The last repairs, the oldest first.
    pub(crate) repairs: Mutex<VecDeque<Repair>>,
    pub(crate) repair_count: Meter,
}

/// The known defects of one replica. Only `integrity` survives a restart; the rest is detected again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Findings {
    pub(crate) integrity: Integrity,
    /// Offsets whose segments must be read, to tell whether they lack batches.
    pub(crate) suspects: BTreeSet<Offset>,
    /// Whether corruption has taken the replica offline.
    pub(crate) is_offline: bool,
    /// The log dir of a log that is too corrupt to be opened.
    pub(crate) refused_in: Option<usize>,
    /// Why the last attempt to repair the replica has failed.
    pub(crate) obstacle: Option<String>,
}

impl Findings {
    pub(crate) fn has_work(&self) -> bool {
        let has_removed = !self.integrity.removed.offsets.is_empty();
        self.integrity.needs_repair() || has_removed || !self.suspects.is_empty() || self.is_offline
    }

    /// Records a corrupt segment. Returns false if it was already known.
    pub(crate) fn add_corrupt(&mut self, base_offset: Offset, reason: String) -> bool {
        self.suspects.insert(base_offset);
        self.integrity.corrupt.insert(base_offset, reason).is_none()
    }
}

impl IntegrityTable {
    /// Calls `look` with the integrity of a replica.
    pub(crate) fn of<T>(&self, partition_id: TopicIdPartition, look: impl FnOnce(&Integrity) -> T) -> T {
        let replicas = self.has_any.load(Ordering::Acquire).then(|| self.replicas.read());
        match replicas.as_ref().and_then(|it| it.get(&partition_id)) {
            Some(findings) => look(&findings.integrity),
            None => look(&Integrity::default()),
        }
    }

    pub(crate) fn get(&self, partition_id: TopicIdPartition) -> Findings {
        self.replicas.read().get(&partition_id).cloned().unwrap_or_default()
    }

    pub(crate) fn all(&self) -> BTreeMap<TopicIdPartition, Findings> {
        self.replicas.read().clone()
    }

    pub(crate) fn note_repair(&self, repair: Repair) {
        let mut repairs = self.repairs.lock();
        if repairs.len() >= REPAIRS_MAX {
            repairs.pop_front();
        }
        repairs.push_back(repair);
        self.repair_count.add(1);
    }
}

impl Host {
    /// Changes the findings of a replica, and wakes the tasks that store, report and repair them.
    pub(crate) fn change_findings<T>(
        &self,
        partition_id: TopicIdPartition,
        change: impl FnOnce(&mut Findings) -> T,
    ) -> T {
        let table = &self.integrity;
        let mut replicas = table.replicas.write();
        let before = replicas.remove(&partition_id).unwrap_or_default();
        let mut findings = before.clone();
        let result = change(&mut findings);
        debug_assert_eq!(findings.integrity.check_change(&before.integrity), Ok(()));

        // A task that is woken must wait for the lock, and not see an empty table.
        table.has_any.store(true, Ordering::Release);
        if findings.integrity != before.integrity {
            table.is_unsaved.notify_one();
            self.unreported.add([partition_id.topic_id]);
        }
        if !findings.has_work() {
            findings.obstacle = None;
        } else if findings != before {
            table.has_work.notify_one();
        }
        if findings != Findings::default() {
            replicas.insert(partition_id, findings);
        }
        table.has_any.store(!replicas.is_empty(), Ordering::Release);
        result
    }

    pub(in crate::replica) fn set_stale(&self, partition_id: TopicIdPartition, stale: Option<Stale>) {
        if self.integrity.of(partition_id, |it| it.stale != stale) {
            self.change_findings(partition_id, |it| it.integrity.stale = stale);
        }
    }

    /// Removes the findings of a replica that has left this broker.
    pub(crate) fn forget_findings(&self, partition_id: TopicIdPartition) {
        if self.integrity.has_any.load(Ordering::Acquire) {
            self.change_findings(partition_id, |it| *it = Findings::default());
        }
    }

    /// Records corruption that a read has found. `goes_offline` is false if the replica was offline already.
    pub(in crate::replica) fn on_corrupt_read(
        &self,
        partition_id: TopicIdPartition,
        corrupt: &CorruptFile,
        goes_offline: bool,
    ) {
        let Some(base_offset) = segment_of(&corrupt.path) else { return };
        self.change_findings(partition_id, |findings| {
            findings.add_corrupt(base_offset, corrupt.to_string());
            findings.is_offline |= goes_offline;
        });
    }

    /// Records that a log in this log dir is too corrupt to be opened.
    pub(in crate::replica) fn on_corrupt_open(
        &self,
        partition_id: TopicIdPartition,
        log_dir: usize,
        corrupt: &CorruptFile,
    ) {
        self.change_findings(partition_id, |findings| {
            let base_offset = segment_of(&corrupt.path).unwrap_or(0);
            findings.add_corrupt(base_offset, corrupt.to_string());
            findings.suspects = [base_offset].into();
            findings.refused_in = Some(log_dir);
        });
    }
}
