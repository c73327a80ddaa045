//! Recognises an administrator's operation or a broker's registration that may have arrived after its own retry.
//!
//! A proxy can deliver a request after the forwarding node has given up and sent it again. That copy could delete a topic that was
//! created since, or restore an ACL that was removed. So an operation that changes something is refused if an equal one may have been
//! decided after it was sent. A node that still waits sends it again.

use std::collections::VecDeque;

use milena_metadata::Operation;
use milena_metadata::deleted::DeletedChange::{Purge, Replace, Undelete};
use milena_metadata::mirror::{ChangeMirror, MirrorChange};
use tokio::time::Instant;

use crate::peers::operation::Encoded;

const REMEMBERED_MAX: usize = 1024;

pub(crate) struct LateCopies {
    /// The checksums of recent operations, and when they were admitted, oldest first.
    recent: VecDeque<(u32, Instant)>,
    /// `recent` says nothing about the time before this: any operation may have been decided then.
    unknown_until: Instant,
}

impl LateCopies {
    /// For a term that begins now.
    pub(super) fn new(now: Instant) -> Self {
        Self { recent: VecDeque::new(), unknown_until: now }
    }

    /// Whether the decision may be applied. `sent_after` is `None` if the operation was not forwarded, or changes
    /// nothing.
    pub(super) fn admit(&mut self, checksum: u32, sent_after: Option<Instant>, now: Instant) -> bool {
        let last = self.recent.iter().rfind(|(known, _)| *known == checksum).map_or(self.unknown_until, |(_, at)| *at);
        if sent_after.is_some_and(|sent_after| sent_after < last) {
            return false;
        }

        if self.recent.len() == REMEMBERED_MAX
            && let Some((_, forgotten)) = self.recent.pop_front()
        {
            self.unknown_until = forgotten;
        }
        self.recent.push_back((checksum, now));
        true
    }
}

/// Identifies equal operations. `None` for those that are fenced in another way or destroy nothing, such as the
/// creation of a topic. Many clients send those at once.
pub(super) fn checksum(operation: &Operation) -> Option<u32> {
    let mut same = match operation {
        Operation::Charged { operation, .. } => return checksum(operation),
        // A late registration of a stopped process would replace that of its successor. So all registrations of one
        // broker count as equal.
        Operation::RegisterBroker { request, .. } => return Some(crc32c::crc32c(&request.broker_id.0.to_be_bytes())),
        Operation::DeleteTopics { .. }
        | Operation::AlterConfigs { .. }
        | Operation::IncrementalAlterConfigs { .. }
        | Operation::ElectLeaders { .. }
        | Operation::AlterPartitionReassignments { .. }
        | Operation::UnregisterBroker { .. }
        | Operation::UpdateFeatures { .. }
        | Operation::CreateAcls { .. }
        | Operation::DeleteAcls { .. }
        | Operation::AlterUserScramCredentials { .. }
        | Operation::ChangeMirror(ChangeMirror {
            change: MirrorChange::Deleted(Purge { .. } | Replace { .. } | Undelete(_)),
            ..
        })
        | Operation::AlterClientQuotas { .. } => operation.clone(),
        _ => return None,
    };
    // A client's retry has less time left.
    match &mut same {
        Operation::DeleteTopics { request, .. } => request.timeout_ms = 0,
        Operation::ElectLeaders { request, .. } => request.timeout_ms = 0,
        Operation::AlterPartitionReassignments { request, .. } => request.timeout_ms = 0,
        Operation::UpdateFeatures { request, .. } => request.timeout_ms = 0,
        _ => {}
    }
    Some(crc32c::crc32c(&Encoded::new(&same).ok()?.0))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kafka_protocol::messages::{BrokerId, BrokerRegistrationRequest, DeleteTopicsRequest, TopicName};
    use uuid::Uuid;

    use super::*;

    fn deletion_within(topic: usize, timeout_ms: i32) -> u32 {
        let request = DeleteTopicsRequest::default().with_topic_names(vec![TopicName(topic.to_string().into())]);
        checksum(&Operation::DeleteTopics { version: 5, request: request.with_timeout_ms(timeout_ms) }).unwrap()
    }

    fn deletion(topic: usize) -> u32 {
        deletion_within(topic, 2_000)
    }

    #[test]
    fn a_retry_with_a_shorter_timeout_is_the_same_operation() {
        assert_eq!(deletion(0), deletion_within(0, 1_900));
    }

    /// A proxy delivered the registration of a process that had died. It replaced that of the running process, which then exited.
    #[test]
    fn a_registration_is_refused_if_another_process_of_that_broker_has_overtaken_it() {
        let registration = |id, process| {
            let request = BrokerRegistrationRequest::default().with_broker_id(BrokerId(id));
            let request = request.with_incarnation_id(Uuid::from_u128(process));
            checksum(&Operation::RegisterBroker { version: 4, request }).unwrap()
        };
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut copies = LateCopies::new(at(0));

        assert!(copies.admit(registration(2, 11), Some(at(5)), at(6)));
        assert!(!copies.admit(registration(2, 10), Some(at(1)), at(7)));
        assert!(copies.admit(registration(3, 20), Some(at(1)), at(7)));
    }

    #[test]
    fn an_operation_is_refused_if_an_equal_one_may_have_overtaken_it() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut copies = LateCopies::new(at(1));
        assert!(!copies.admit(deletion(0), Some(at(0)), at(2)), "an earlier controller may have decided it");
        assert!(copies.admit(deletion(0), Some(at(2)), at(3)));
        assert!(copies.admit(deletion(1), Some(at(2)), at(4)));
        assert!(!copies.admit(deletion(0), Some(at(2)), at(4)));

        assert!((1..=REMEMBERED_MAX).all(|topic| copies.admit(deletion(topic), None, at(5))));
        assert!(!copies.admit(deletion(0), Some(at(2)), at(6)));
        assert!(copies.admit(deletion(0), Some(at(6)), at(7)));
    }
}
