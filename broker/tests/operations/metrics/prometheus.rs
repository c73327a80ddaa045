//! Runs a Prometheus that scrapes nodes and evaluates our alert rules without their delays.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use milena_test_nodes::{Process, free_port, until};
use serde_json::Value;

use super::get;

pub(crate) const ALERTS: &str = include_str!("../../../../docs/monitoring/alerts.yml");

pub(crate) struct Prometheus {
    _process: Process,
    address: String,
}

/// Returns the command for `prometheus` or `promtool`.
pub(crate) fn program(name: &str) -> Command {
    let tools = milena_test_nodes::tools();
    Command::new(tools.join("prometheus/usr/bin").join(name))
}

impl Prometheus {
    pub(crate) fn start(dir: &Path, targets: &BTreeMap<i32, String>) -> Self {
        let at_once: Vec<&str> = ALERTS.lines().filter(|line| !line.trim_start().starts_with("for:")).collect();
        fs::write(dir.join("alerts.yml"), at_once.join("\n")).expect("the rules are written");
        let config = format!(
            "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: [alerts.yml]\n\
             scrape_configs: [{{job_name: milena, static_configs: [{{targets: {:?}}}]}}]",
            targets.values().collect::<Vec<_>>()
        );
        fs::write(dir.join("prometheus.yml"), config).expect("the configuration is written");

        let address = format!("127.0.0.1:{}", free_port());
        let mut command = program("prometheus");
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", "--web.listen-address", &address]);
        Self { _process: Process::spawn("Prometheus", command.current_dir(dir)), address }
    }

    /// Runs a query, and returns its numeric values.
    pub(crate) fn query(&self, query: &str) -> Vec<f64> {
        let path =
            format!("/api/v1/query?query={}", form_urlencoded::byte_serialize(query.as_bytes()).collect::<String>());
        let (status, text) =
            until("Prometheus answers", || get(&self.address, &path).filter(|(status, _)| *status != 503));
        assert_eq!(status, 200, "{query}: {text}");
        let answer: Value = serde_json::from_str(&text).expect("the answer is JSON");
        let values = answer["data"]["result"].as_array().into_iter().flatten();
        values.filter_map(|series| series["value"][1].as_str()?.parse().ok()).filter(|it: &f64| !it.is_nan()).collect()
    }

    /// Waits until a query has a value.
    #[track_caller]
    pub(crate) fn until(&self, query: &str) {
        until(query, || self.query(query).pop());
    }
}
