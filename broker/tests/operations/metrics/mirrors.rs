//! Tests the metrics and alerts of a mirror, and what the doctor says at the same time.

use std::fs;

use milena_test_nodes::{Nodes, Voters, run, until};

use super::prometheus::{ALERTS, Prometheus, program};
use super::{open_ports, produce, scrape};

/// A real mirror would need minutes for this lag.
const FALLING_BEHIND: &str = r#"
rule_files: [all-alerts.yml]
tests:
  - interval: 1m
    input_series: [{series: 'milena_mirror_lag_seconds{mirror="old",topic="t"}', values: '0+60x30'}]
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 4m, exp_samples: []}
      - expr: 'count(ALERTS{alertname="MilenaMirrorFallsBehind",alertstate="firing"})'
        eval_time: 30m
        exp_samples: [{labels: '{}', value: 1}]
"#;

#[test]
#[ignore = "needs prometheus"]
fn each_fault_of_a_mirror_has_its_alert_and_its_finding() {
    let (mut source, mut nodes) = (Nodes::started(1, ""), Nodes::new(1, Voters::Fixed));
    let ports = open_ports(&mut nodes);
    nodes.set(1, "metrics.partitions=all");
    nodes.start_all();
    let prometheus = Prometheus::start(nodes.dir(), &ports);
    assert!(!scrape(&ports[&1]).keys().any(|series| series.contains("mirror")));
    for topic in ["kept", "deleted", "moved"] {
        source.run(&format!("topics --create --topic {topic} --partitions 1"));
    }
    produce(&source, "kept", 5);
    source.run("consumer-groups --group shop --topic kept --reset-offsets --to-offset 3 --execute");

    let file = nodes.dir().join("source.properties");
    fs::write(&file, format!("bootstrap.servers={}", source.bootstrap())).unwrap();
    nodes.run(&format!("cluster-mirrors --mirror old --create --mirror-config {}", file.display()));
    nodes.run("cluster-mirrors --mirror old --start --topics .*");
    prometheus.until("count(milena_mirror_lag_records == 0) == 3 and count(milena_mirror_partition_lag_seconds) == 3");
    prometheus.until("absent(ALERTS{alertname=~'MilenaMirror.*'})");

    let until_reported = |alert: &str, finding: &str| {
        prometheus.until(&format!("ALERTS{{alertname='MilenaMirror{alert}',alertstate='firing'}}"));
        until(finding, || nodes.try_run("doctor").stdout.contains(&format!("[mirror-{finding}]")).then_some(()));
    };
    source.run("topics --delete --topic deleted");
    nodes.run("cluster-mirrors --mirror old --stop --force --topics moved");
    produce(&source, "moved", 2);
    until_reported("LateRecords", "late-records");
    until_reported("Failed", "failed");
    prometheus.until("milena_mirror_late_records{topic='moved'} == 2");
    prometheus.until("kafka_consumergroup_current_offset{consumergroup='shop'} == 3");

    source.kill(1);
    until_reported("Trouble", "trouble");
    until_reported("LagUnknown", "lag-unknown");
    prometheus.until("absent(milena_mirror_lag_records{topic='kept'})");

    fs::write(nodes.dir().join("all-alerts.yml"), ALERTS).unwrap();
    fs::write(nodes.dir().join("behind.yml"), FALLING_BEHIND).unwrap();
    let ran = run(program("promtool").args(["test", "rules"]).arg(nodes.dir().join("behind.yml")));
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert_eq!(ALERTS.matches("- alert: MilenaMirror").count(), 5, "each alert is tested here");
}
