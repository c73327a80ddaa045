//! Elections that find no leader: what they leave alone, and what ElectLeaders answers.

use kafka_protocol::ResponseError::{EligibleLeadersNotAvailable, PreferredLeaderNotAvailable};
use kafka_protocol::messages::ElectLeadersRequest;
use milena_metadata::decide::{LogReports, Response};
use milena_metadata::image::ELIGIBLE_LEADER_REPLICAS_VERSION;
use milena_metadata::log_report::Loss;
use milena_metadata::partition_change::{Conditions, Election, Event, Fallback, partition_change};
use milena_metadata::record::{LEADER_RECOVERED, NO_LEADER, PartitionChangeRecord};
use milena_metadata::{Operation, PartitionRegistration};
use milena_protocol::TopicIdPartition;
use uuid::Uuid;

use crate::best_log::Outage;

/// The change of a partition with eligible leader replicas, if only the brokers `running` may lead.
pub(crate) fn change(
    partition: &PartitionRegistration,
    event: Event<'_>,
    running: &[i32],
    min_isr: usize,
    fallback: Fallback,
) -> Option<PartitionChangeRecord> {
    let conditions = Conditions {
        is_acceptable_leader: &|id| running.contains(&id),
        min_isr,
        elr_enabled: true,
        unclean_election_enabled: false,
        fallback,
    };
    partition_change(TopicIdPartition::new(Uuid::nil(), 0), partition, event, &conditions)
}

#[test]
fn the_best_log_does_not_lead_while_an_absent_replica_is_in_sync_or_eligible() {
    let outage = Outage::with_replicas(&[1, 2], &[]);
    for (isr, elr, expected) in [(vec![], vec![1], None), (vec![1], vec![], None), (vec![], vec![], Some(2))] {
        let partition = PartitionRegistration { leader: NO_LEADER, isr, elr, ..outage.partition() };
        let record = change(&partition, Event::LogReported, &[2], 2, Fallback { best: Some(2), ..Fallback::default() });
        assert_eq!(record.map(|record| record.leader), expected, "{partition:?}");
    }
}

#[test]
fn a_replica_that_the_same_change_removes_is_not_elected() {
    let outage = Outage::with_replicas(&[1, 2], &[]);
    let partition =
        PartitionRegistration { leader: NO_LEADER, isr: vec![1], removing_replicas: vec![2], ..outage.partition() };
    let fallback = Fallback { unclean: Some(2), ..Fallback::default() };
    let record = change(&partition, Event::ElectionRequested(Election::Unclean), &[2], 1, fallback);
    let after = partition.merge(&record.unwrap());
    assert_eq!((after.replicas, after.leader), (vec![1], NO_LEADER));
}

#[test]
fn an_unclean_election_prefers_a_silent_replica_to_one_without_records() {
    let mut outage = Outage::with_replicas(&[1, 2, 3], &[]);
    (1..=3).for_each(|id| outage.restart(id));
    outage.fence(3);
    outage.report_loss(1, Loss::Log);
    assert_eq!(outage.request_unclean_election(), 2);
}

#[test]
fn a_failed_election_of_all_partitions_names_each_with_the_error_of_its_type() {
    let mut outage = Outage::with_replicas(&[1, 2], &[]);
    (1..=2).for_each(|id| outage.fence(id));
    // Version 0 has no type, and means the preferred leader.
    for (version, election_type, error) in
        [(2, 0, PreferredLeaderNotAvailable), (2, 1, EligibleLeadersNotAvailable), (0, 1, PreferredLeaderNotAvailable)]
    {
        let request = ElectLeadersRequest::default().with_election_type(election_type).with_topic_partitions(None);
        let decision = outage.0.decide(Operation::ElectLeaders { version, request: request.with_timeout_ms(1) });
        let Response::ElectLeaders(response) = decision.response else { panic!("another response") };
        let results = response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
        assert_eq!(results.map(|result| result.error_code).collect::<Vec<_>>(), [error.code()]);
    }
}

#[test]
fn a_broker_that_leaves_changes_only_the_partitions_in_whose_isr_it_is() {
    let mut outage = Outage::with_replicas(&[1, 2, 3], &[]);
    (1..=3).for_each(|id| outage.restart(id));
    outage.set("unclean.leader.election.enable", "true");
    outage.fence(4);
    assert_eq!(outage.leader(), NO_LEADER);
}

#[test]
fn the_return_of_a_broker_without_a_replica_brings_an_unclean_election() {
    let mut outage = Outage::with_replicas(&[1, 2, 3], &[]);
    (1..=3).for_each(|id| outage.restart(id));
    outage.set("unclean.leader.election.enable", "true");
    outage.restart(4);
    assert_ne!(outage.leader(), NO_LEADER);
}

#[test]
fn without_eligible_replicas_the_only_replica_stays_in_sync_through_a_crash() {
    let mut outage = Outage::with_replicas(&[1], &[ELIGIBLE_LEADER_REPLICAS_VERSION]);
    outage.restart(1);
    assert_eq!((outage.leader(), outage.partition().leader_recovery_state), (1, LEADER_RECOVERED));
}

#[test]
fn the_controller_forgets_reports_that_no_longer_hold() {
    let mut outage = Outage::with_replicas(&[1, 2], &[]);
    (1..=2).for_each(|id| outage.restart(id));
    assert_eq!([1, 2].map(|id| outage.report(id, (&[(0, 0)], 5))), [NO_LEADER, 2]);
    outage.0.run(Operation::ElectUncleanLeaders);
    assert_eq!(format!("{:?}", outage.0.log_reports), format!("{:?}", LogReports::default()));
}
