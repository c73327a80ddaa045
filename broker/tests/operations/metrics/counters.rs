//! Prometheus scrapes three nodes: the counters equal what the clients did, and the dashboards have data.

use std::fs::{self, File};

use milena_test_nodes::{Nodes, Voters, run, until};
use serde_json::Value;

use super::prometheus::{Prometheus, program};
use super::{get, open_ports, produce, scrape};

#[test]
#[ignore = "needs prometheus"]
fn counters_equal_what_the_clients_did_and_every_query_has_data() {
    let mut nodes = Nodes::new(3, Voters::Fixed);
    let ports = open_ports(&mut nodes);
    nodes.set_all(&format!("remote.log.storage.system.enable=true\nrsm.config.dir={}/store", nodes.dir().display()));
    nodes.start_all();
    let prometheus = Prometheus::start(nodes.dir(), &ports);
    nodes.run("topics --create --topic orders --partitions 6 --config remote.storage.enable=true");
    nodes.run("topics --create --topic synced --config flush.messages=1 --config max.message.bytes=1000");
    produce(&nodes, "orders", 3000);
    nodes.run("console-consumer --topic orders --group shop --from-beginning --max-messages 3000");

    let of_orders = |name: &str| format!("sum({name}{{topic='orders'}})");
    let [records_in, bytes_in, bytes_out] = ["messagesin", "bytesin", "bytesout"]
        .map(|name| of_orders(&format!("kafka_server_brokertopicmetrics_{name}_total")));
    prometheus.until(&format!("{records_in} == 3000"));
    prometheus.until(&format!("{bytes_in} > 300000 and {bytes_in} == {bytes_out}"));
    prometheus.until(&format!("3 * {bytes_in} == {}", of_orders("kafka_log_log_size")));
    prometheus.until("sum(kafka_network_requestmetrics_requests_total{request='CreateTopics'}) == 2");
    prometheus.until("sum(kafka_network_requestmetrics_errors_total{request='CreateTopics',error='NONE'}) == 2");
    nodes.try_run("topics --create --topic orders");
    prometheus.until("sum(kafka_network_requestmetrics_errors_total{error='TOPIC_ALREADY_EXISTS'}) == 1");

    // Exactly one node reports each series of the exporter.
    produce(&nodes, "orders", 500);
    prometheus.until(&format!("{} == 500", of_orders("kafka_consumergroup_lag")));
    prometheus.until(&format!("{} == 3500", of_orders("kafka_topic_partition_current_offset")));
    prometheus.until(&format!("{} == 18", of_orders("kafka_topic_partition_in_sync_replica")));
    prometheus.until("count(kafka_consumergroup_lag{consumergroup='shop'}) == 6 and count(kafka_broker_info) == 3");

    for line in
        include_str!("../../../base/metrics/tests/strimzi-names.txt").lines().filter(|line| !line.starts_with('#'))
    {
        prometheus.until(line.split('{').next().unwrap());
    }
    let dashboard: Value = serde_json::from_str(include_str!("../../../../docs/monitoring/dashboard.json")).unwrap();
    for panel in dashboard["panels"].as_array().unwrap() {
        let query =
            panel["targets"][0]["expr"].as_str().unwrap().replace("$job", "milena").replace("$__rate_interval", "5m");
        // A quantile needs an event between two scrapes.
        until(&query, || prometheus.query(&query).pop().ok_or_else(|| produce(&nodes, "synced", 1)).ok());
    }
    assert_own_names_pass_promtool(&nodes, &ports[&1]);

    nodes.run("topics --delete --topic orders");
    until("a deleted topic has no series", || {
        ports.values().all(|port| !scrape(port).keys().any(|series| series.contains("orders"))).then_some(())
    });
}

/// Runs `promtool` on Milena's own metric names only, because Kafka's names do not pass it.
fn assert_own_names_pass_promtool(nodes: &Nodes, port: &str) {
    let (_, text) = get(port, "/metrics").expect("the port is open");
    let own: String = text.split_inclusive('\n').filter(|line| line.contains("milena_")).collect();
    let file = nodes.dir().join("own.txt");
    fs::write(&file, own).expect("the file is written");
    let ran = run(program("promtool").args(["check", "metrics"]).stdin(File::open(file).expect("the file opens")));
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

#[test]
fn the_lag_of_a_partition_without_a_leader_is_absent() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    let ports = open_ports(&mut nodes);
    nodes.start_all();
    nodes.run("topics --create --topic warm");
    produce(&nodes, "warm", 1);
    nodes.run("console-consumer --topic warm --group shop --from-beginning --max-messages 1");
    let other = nodes.add_broker();
    nodes.start(other);
    nodes.run("topics --create --topic orders --replica-assignment 2");
    produce(&nodes, "orders", 7);
    nodes.run("consumer-groups --group shop --topic orders --reset-offsets --to-earliest --execute");

    let of_group = |name: &str| {
        let series = format!(r#"kafka_consumergroup_{name}{{consumergroup="shop",topic="orders",partition="0"}}"#);
        scrape(&ports[&1]).get(&series).map(|value| *value as i64)
    };
    until("the lag is known", || of_group("lag").filter(|lag| *lag == 7));
    nodes.kill(other);
    assert_eq!([of_group("current_offset"), of_group("lag")], [Some(0), None]);
}
