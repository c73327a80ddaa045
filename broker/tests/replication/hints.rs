//! A broker that sends a client away names the leader and its address (KIP-951).

use super::*;

/// Produce named the registered address, where Metadata and Fetch named the dynamic one.
#[test]
fn produce_names_the_leader_at_its_dynamic_address() {
    // Only a configuration that names ZooKeeper may change the key. Beside `process.roles`, nothing connects there.
    let cluster = Cluster::start_with("zookeeper.connect=127.0.0.1:1\n");
    cluster.create_topic(&[1, 2]);
    let address = Some("PLAINTEXT://published.example:1234");
    let request = config_change(ConfigResourceType::Broker, "1", "advertised.listeners", address);
    until("the address is changed", || {
        let answer: IncrementalAlterConfigsResponse = cluster.call(1, ApiKey::IncrementalAlterConfigs, 1, &request)?;
        (answer.responses[0].error_code == 0).then_some(())
    });

    let request = produce_request(BatchBuilder::new(), 1, "a");
    until("broker 2 names the new address", || {
        let answer: ProduceResponse = cluster.call(2, ApiKey::Produce, 11, &request)?;
        let leader = answer.node_endpoints.first()?;
        ((leader.node_id.0, &*leader.host, leader.port) == (1, "published.example", 1234)).then_some(())
    });
}
