//! Deployments that name the JMX exporter or Strimzi's reporter keep their port.

use std::fs;
use std::net::TcpListener;
use std::path::Path;

use milena_test_nodes::{Nodes, Process, Voters, free_port, milena};

use super::{get, produce, scrape};

/// Starts the stopped node with a Java agent option, and returns the node and its log.
fn start_with_agent(nodes: &Nodes, port: u16, rules: &Path) -> (Process, String) {
    let option =
        format!("-Xmx1g -javaagent:/missing/jmx_prometheus_javaagent-1.0.1.jar=127.0.0.1:{port}:{}", rules.display());
    let mut command = milena();
    command.arg(nodes.log_dir(1).with_extension("properties")).env("KAFKA_OPTS", option);
    let mut node = Process::spawn("the node with an agent", &mut command);
    node.until_ready();
    let log = node.stdout();
    (node, log)
}

#[test]
fn the_agents_port_has_the_names_of_its_rules_or_stays_closed() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    nodes.start(1);
    nodes.stop(1);
    let (port, file) = (free_port(), nodes.dir().join("rules.yml"));
    let address = format!("127.0.0.1:{port}");

    let rule = r"{pattern: 'name=(\w+)PerSec, topic=(.+)><>Count', name: shop_$1, type: COUNTER, labels: {topic: $2}}";
    fs::write(&file, format!("lowercaseOutputName: true\nrules: [{rule}]")).unwrap();
    let node = start_with_agent(&nodes, port, &file);
    produce(&nodes, "orders", 42);
    let series = scrape(&address);
    assert_eq!(series[r#"shop_messagesin_total{topic="orders"}"#] as i32, 42);
    assert!(!series.keys().any(|name| name.starts_with("kafka_")), "{series:#?}");
    drop(node);

    let taken = TcpListener::bind(&address).unwrap();
    assert!(start_with_agent(&nodes, port, &file).1.contains("the metrics server cannot listen on"));
    drop(taken);
    fs::write(&file, "httpServer: {authentication: {basic: {username: a, password: b}}}").unwrap();
    for file in [file, nodes.dir().join("missing.yml")] {
        let (_node, log) = start_with_agent(&nodes, port, &file);
        assert!(log.contains("cannot serve metrics on the port") && get(&address, "/metrics").is_none(), "{log}");
    }
}

#[test]
fn strimzis_reporter_keeps_its_port_and_its_names() {
    let address = format!("127.0.0.1:{}", free_port());
    let nodes = Nodes::started(
        1,
        &format!(
            "metric.reporters=io.strimzi.kafka.metrics.prometheus.ServerKafkaMetricsReporter
             prometheus.metrics.reporter.listener=http://{address}
             prometheus.metrics.reporter.allowlist=kafka_server_brokertopic.*"
        ),
    );
    produce(&nodes, "orders", 42);
    let series = scrape(&address);
    assert_eq!(series[r#"kafka_server_brokertopicmetrics_messagesinpersec_total{topic="orders"}"#] as i32, 42);
    assert!(!series.keys().any(|name| name.starts_with("kafka_log")), "{series:#?}");
    assert!(!nodes.log(1).contains("reporter"), "no warning names its keys: {}", nodes.log(1));
}
