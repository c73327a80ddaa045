//! The counters of a node. `monitoring` and DescribeActivity read them.
//!
//! A request costs relaxed additions and two clock readings. Only an error or a refusal takes a lock.

pub mod clients;
pub(crate) mod groups;
pub mod requests;

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use milena_metadata::image::MetadataDelta;
use milena_metrics::Meter;
use milena_metrics::activity::Sample;
use milena_net::Memory;
use milena_protocol::Timestamp;
use milena_storage::env::Clock;
use parking_lot::Mutex;

use clients::Clients;
use requests::Requests;

/// The counters that belong to no partition.
#[derive(Debug)]
pub struct Counters {
    pub(crate) clock: Arc<dyn Clock>,
    pub started: Timestamp,
    pub requests: Requests,
    pub clients: Clients,
    pub(crate) groups: groups::Groups,
    pub isr_shrinks: Meter,
    pub isr_expands: Meter,
    pub unclean_elections: Meter,
    /// The memory of requests and responses. It is set when the listeners begin to serve.
    pub memory: OnceLock<Arc<Memory>>,
    /// The last samples, the oldest first.
    pub history: Mutex<VecDeque<Sample>>,
}

impl Counters {
    pub(crate) fn new(clock: &Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self {
            clock: Arc::clone(clock),
            started: clock.now(),
            requests: Requests::default(),
            clients: Clients::default(),
            groups: groups::Groups::default(),
            isr_shrinks: Meter::default(),
            isr_expands: Meter::default(),
            unclean_elections: Meter::default(),
            memory: OnceLock::new(),
            history: Mutex::default(),
        })
    }

    /// Counts unclean elections, and ISR changes of the partitions that `node_id` leads.
    pub(crate) fn on_metadata(&self, node_id: i32, delta: &MetadataDelta) {
        for change in delta.topics.changed.values() {
            for index in &change.partitions {
                let Some((before, after)) = change.before.partitions.get(index).zip(change.after.partitions.get(index))
                else {
                    continue;
                };
                self.unclean_elections.add(before.is_unclean_leader(after.leader).into());
                if after.leader == node_id {
                    self.isr_shrinks.add(before.isr.iter().any(|id| !after.isr.contains(id)).into());
                    self.isr_expands.add(after.isr.iter().any(|id| !before.isr.contains(id)).into());
                }
            }
        }
    }
}
