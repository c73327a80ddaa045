//! A new active controller does not know which of the unfenced brokers still run. After an outage, none does.
//!
//! If it removed the dead ones from an ISR one by one, the last would be left alone there. Elections would then wait for that broker,
//! although it has never committed a record alone. So the controller defers the fencing of a dead broker, and the registration of its
//! successor, until it can remove all dead members of each ISR in one change. It need not wait if each such ISR keeps a living member.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use milena_metadata::{MetadataImage, Operation, decide::replaces_incarnation};
use tokio::time::Instant;

use crate::submit::Request;

/// Maximum interval between two checks of which brokers are alive.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// The state of the brokers that were unfenced when this controller's term began.
pub(crate) struct Takeover {
    began: Instant,
    /// The brokers that have given no sign of life in this term, with their epochs.
    silent: BTreeMap<i32, i64>,
    /// The silent brokers whose sessions have expired since, or that have a successor.
    dead: BTreeMap<i32, i64>,
    /// The successors' registrations, each with the time at which its deferral ends.
    deferred: Vec<(Request, Instant)>,
}

impl Takeover {
    pub(crate) fn begin(image: &MetadataImage, now: Instant) -> Self {
        let brokers = image.brokers.alive().filter(|it| !image.is_left_by_kafka(it));
        let silent = brokers.map(|broker| (broker.id, broker.epoch)).collect();
        Self { began: now, silent, dead: BTreeMap::new(), deferred: Vec::new() }
    }

    /// The registered process of this broker has sent a heartbeat.
    pub(crate) fn on_heartbeat(&mut self, broker_id: i32) {
        self.silent.remove(&broker_id);
        self.dead.remove(&broker_id);
    }

    /// Call this before fencing a broker. Returns whether the fencing is deferred until [`Takeover::release`].
    pub(crate) fn defers_fencing(&mut self, broker_id: i32) -> bool {
        self.dead.extend(self.silent.remove_entry(&broker_id));
        self.dead.contains_key(&broker_id)
    }

    /// Removes the registrations of successors from `waiting`. Each is deferred for at most half of its remaining time,
    /// because a session may be longer than the startup timeout.
    pub(crate) fn defer_registrations(
        &mut self,
        waiting: &mut VecDeque<Request>,
        image: &MetadataImage,
        node_id: i32,
        now: Instant,
    ) {
        if self.silent.is_empty() && self.dead.is_empty() {
            return;
        }
        for request in std::mem::take(waiting) {
            if let Operation::RegisterBroker { request: registration, .. } = &request.operation
                && replaces_incarnation(image, node_id, registration)
                && self.defers_fencing(registration.broker_id.0)
            {
                let until = now + request.deadline.saturating_duration_since(now) / 2;
                self.deferred.push((request, until));
            } else {
                waiting.push_back(request);
            }
        }
    }

    /// When to call [`Takeover::release`] again; `None` if nothing is deferred.
    pub(crate) fn next_check(&self, now: Instant) -> Option<Instant> {
        let pause = ((now - self.began) / 4).clamp(Duration::from_millis(1), PAUSE_MAX);
        if self.dead.is_empty() && self.deferred.is_empty() { None } else { Some(now + pause) }
    }

    /// Whether another node waits for a response.
    pub(crate) fn has_callers(&self) -> bool {
        self.deferred.iter().any(|(request, _)| request.forwarded)
    }

    /// Returns the brokers to fence together, and the registrations to decide after that. `None` while these must wait. `runs` tells
    /// whether a broker's registered process is known to run.
    pub(crate) fn release(
        &mut self,
        image: &MetadataImage,
        runs: impl Fn(i32) -> bool,
        now: Instant,
    ) -> Option<Released> {
        self.silent.retain(|id, _| image.brokers.is_unfenced(*id) && !runs(*id));

        let mut partitions = image.topics.iter().flat_map(|topic| topic.partitions.values());
        let has_time = self.deferred.iter().all(|(_, until)| now < *until);
        if has_time && !self.silent.is_empty() && partitions.any(|partition| self.is_uncertain(&partition.isr)) {
            return None;
        }

        let mut dead = Vec::from_iter(std::mem::take(&mut self.dead));
        let registrations = self.take_registrations();
        if dead.len() == 1 && !registrations.is_empty() {
            // The registration has the same effect as the fencing, with half as many records.
            dead.clear();
        }
        Some(Released { dead, registrations })
    }

    /// Whether the ISR has dead and silent members, and none that is known to be alive.
    fn is_uncertain(&self, isr: &[i32]) -> bool {
        let dead = isr.iter().filter(|id| self.dead.contains_key(id)).count();
        let silent = isr.iter().filter(|id| self.silent.contains_key(id)).count();
        dead > 0 && silent > 0 && dead + silent == isr.len()
    }

    /// Removes and returns the deferred registrations.
    pub(crate) fn take_registrations(&mut self) -> Vec<Request> {
        self.deferred.drain(..).map(|(request, _)| request).collect()
    }
}

/// The fencings and registrations whose deferral has ended.
pub(crate) struct Released {
    /// The ids and epochs of brokers.
    pub(crate) dead: Vec<(i32, i64)>,
    pub(crate) registrations: Vec<Request>,
}

#[cfg(test)]
mod tests {
    use milena_metadata::{
        Record,
        decide::bootstrap_records,
        record::{PartitionRecord, TopicRecord},
    };
    use uuid::Uuid;

    use super::*;
    use crate::active::batch::tests::{forwarded, registration};

    /// Brokers 1 to 4, and one partition with this ISR.
    fn image(isr: &[i32]) -> MetadataImage {
        let topic_id = Uuid::from_u128(7);
        let partition = PartitionRecord {
            partition_id: 0,
            topic_id,
            replicas: isr.to_vec(),
            isr: isr.to_vec(),
            removing_replicas: Vec::new(),
            adding_replicas: Vec::new(),
            leader: isr[0],
            leader_recovery_state: 0,
            leader_epoch: 0,
            partition_epoch: 0,
            directories: Vec::new(),
            eligible_leader_replicas: None,
            last_known_elr: None,
            partial_election_epoch: -1,
            integrity: milena_metadata::integrity::PartitionIntegrity::default(),
        };
        let mut records = bootstrap_records(&BTreeMap::new());
        records.extend([1, 2, 3, 4].map(registration));
        records.extend([Record::Topic(TopicRecord { name: "t".into(), topic_id }), Record::Partition(partition)]);
        MetadataImage::from_records(&records, 20, 1)
    }

    #[test]
    fn a_dead_broker_waits_only_beside_silent_ones() {
        let check = |isr: &[i32], dead: &[i32], running: &[i32]| {
            let (image, now) = (image(isr), Instant::now());
            let mut takeover = Takeover::begin(&image, now);
            assert!(dead.iter().all(|id| takeover.defers_fencing(*id)));
            takeover.release(&image, |id| running.contains(&id), now).map(|released| released.dead.len())
        };
        assert_eq!(check(&[1, 2, 3], &[1], &[4]), None);
        assert_eq!(check(&[1, 2, 3], &[1, 2], &[]), None);
        assert_eq!(check(&[1, 2, 3], &[1, 2, 3], &[]), Some(3));
        assert_eq!(check(&[1, 2, 3], &[1], &[3]), Some(1), "the failover of one node");
        assert_eq!(check(&[1], &[1], &[]), Some(1));
        assert_eq!(check(&[2, 3], &[1], &[]), Some(1));
    }

    #[test]
    fn a_broker_that_has_been_heard_is_fenced_alone() {
        let mut takeover = Takeover::begin(&image(&[1, 2]), Instant::now());
        takeover.on_heartbeat(1);
        assert!(!takeover.defers_fencing(1));
    }

    #[test]
    fn a_registration_goes_on_before_its_timeout() {
        let (image, now) = (image(&[1, 2]), Instant::now());
        let mut takeover = Takeover::begin(&image, now);
        takeover.defers_fencing(1);
        let request = forwarded(Operation::RegisterBroker { version: 4, request: Default::default() }, now);
        takeover.deferred.push((request, now + PAUSE_MAX));

        assert!(takeover.release(&image, |_| false, now).is_none());
        assert_eq!(takeover.release(&image, |_| false, now + PAUSE_MAX).unwrap().registrations.len(), 1);
        assert_eq!(takeover.next_check(now), None);
    }
}
