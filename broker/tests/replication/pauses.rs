//! A leader whose process stands still for longer than its session.

use super::*;

const SESSION: Duration = Duration::from_secs(3);

fn cluster_and_leader() -> (Cluster, i32) {
    let cluster = Cluster::start_with(&format!("broker.session.timeout.ms={}\n", SESSION.as_millis()));
    cluster.create_topic(&[1, 2, 3]);
    cluster.produce("before");
    let leader = cluster.until_in_sync(&[1, 2, 3]).leader_id.0;
    (cluster, leader)
}

/// The leader woke and acknowledged the requests that waited in its sockets, and then truncated their records.
#[test]
fn a_leader_that_stood_still_acknowledges_nothing_that_it_will_truncate() {
    let (cluster, leader) = cluster_and_leader();
    let connect = |_| {
        let mut client = Client::connect(cluster.address(leader));
        client.send(ApiKey::Metadata, 12, &about_the_topic());
        let _: MetadataResponse = client.receive(ApiKey::Metadata, 12);
        client
    };
    let mut clients: Vec<Client> = (0..20).map(connect).collect();

    cluster.signal_all("STOP", &[leader]);
    std::thread::sleep(SESSION);
    cluster.until_in_sync(&(1..=3).filter(|id| *id != leader).collect::<Vec<_>>());
    for client in &mut clients {
        client.send(ApiKey::Produce, 9, &produce_request(BatchBuilder::new(), 1, "meanwhile"));
    }
    cluster.signal_all("CONT", &[leader]);

    for client in &mut clients {
        let answer: ProduceResponse = client.receive(ApiKey::Produce, 9);
        assert_eq!(answer.responses[0].partition_responses[0].error_code, ResponseError::NotLeaderOrFollower.code());
    }
    cluster.until_in_sync(&[1, 2, 3]);
}

#[test]
fn a_leader_that_stood_still_goes_on_when_no_controller_answers() {
    let (mut cluster, leader) = cluster_and_leader();
    cluster.signal_all("STOP", &[1, 2, 3]);
    (1..=3).filter(|id| *id != leader).for_each(|id| cluster.kill(id));
    std::thread::sleep(SESSION);
    cluster.signal_all("CONT", &[leader]);

    let request = produce_request(BatchBuilder::new(), 1, "alone");
    let answer: ProduceResponse = cluster.call(leader, ApiKey::Produce, 9, &request).unwrap();
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
}
