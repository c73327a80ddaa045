//! What `milena recover-partitions` asks of the controller while a broker starts.

use milena_metadata::Operation;
use milena_metadata::decide::Response;
use milena_metadata::planned_election::{PlannedElection, request_starting_brokers, starting_brokers};
use milena_metadata::record::NO_LEADER;

use crate::best_log::Outage;
use crate::witnesses::SESSION;

/// Broker 1 was the last in-sync replica, and is opening its logs. Broker 2 runs, and lags.
fn with_starting_broker() -> Outage {
    let mut outage = Outage::with_replicas(&[1, 2], &[]);
    outage.fence(2);
    outage.fence(1);
    outage.restart(2);
    assert_eq!(outage.report_at(SESSION, &[], Some(1)), NO_LEADER);
    outage
}

/// Returns the leader afterwards.
fn elect_lagging(outage: &mut Outage, without: &[i32]) -> i32 {
    let leader_epoch = outage.partition().leader_epoch;
    let (version, request) = PlannedElection { leader_epoch, leader: 2, without: without.to_vec() }.request("t", 0, 1);
    outage.0.run(Operation::ElectLeaders { version, request });
    outage.leader()
}

fn listed(outage: &Outage) -> Vec<i32> {
    let (version, request) = request_starting_brokers(1);
    let decision = outage.0.decide(Operation::ElectLeaders { version, request });
    assert!(decision.records.is_empty());
    let Response::ElectLeaders(response) = decision.response else { panic!("not an election") };
    starting_brokers(&response)
}

#[test]
fn a_planned_election_waits_for_a_starting_broker_unless_it_is_given_up() {
    let mut outage = with_starting_broker();
    assert_eq!(listed(&outage), [1]);
    assert_eq!(elect_lagging(&mut outage, &[]), NO_LEADER);
    assert_eq!(elect_lagging(&mut outage, &[3]), NO_LEADER);
    assert_eq!(elect_lagging(&mut outage, &[3, 1]), 2);
}

#[test]
fn a_broker_no_longer_starts_a_session_after_its_process_has_ended() {
    let mut outage = with_starting_broker();
    outage.report_at(SESSION * 2, &[], None);
    assert_eq!(listed(&outage), [0; 0]);
    assert_eq!(elect_lagging(&mut outage, &[]), 2);
}

#[test]
fn an_unfenced_broker_no_longer_starts() {
    let mut outage = with_starting_broker();
    outage.restart(1);
    assert_eq!(listed(&outage), [0; 0]);
}
