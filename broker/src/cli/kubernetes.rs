//! `milena kubernetes`: the commands that the pods and the hooks of the Helm chart run (docs/kubernetes.md).
//!
//! `release` reads the StatefulSets and pods, and asks each node for its report. `check` and `next_step` decide without
//! IO. The hooks keep no state, so they can be repeated, and two of them may run at once.
//!
//! Absent: an operator, custom resources, and Kafka credentials for the hooks.

mod check;
mod next_step;
mod release;
mod roll;
mod start;

use std::{process::ExitCode, time::Duration};

use clap::Subcommand;

use super::fail;
pub(super) use start::file_of_pod;

/// The id of the first broker that is not a controller.
const FIRST_BROKER_ID: i32 = 100;
/// Pause between two checks of the cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Start the node of this pod
    Start(start::Arguments),
    /// Refuse an upgrade or a rollback that the running cluster would not survive
    Check(check::Arguments),
    /// Replace the outdated pods one by one, each when it is safe to stop
    Roll(roll::Arguments),
}

pub(super) fn run(command: &Command, environment: Vec<(String, String)>) -> ExitCode {
    let result = match command {
        Command::Start(arguments) => start::run(arguments, environment),
        Command::Check(arguments) => {
            check::run(arguments, milena_config::environment::value(&environment, "HELM_RELEASE"))
                .map(|()| ExitCode::SUCCESS)
        }
        Command::Roll(arguments) => roll::run(arguments).map(|()| ExitCode::SUCCESS),
    };
    result.unwrap_or_else(|message| fail(&message))
}

/// Returns the node id of a pod: N for `RELEASE-N`, and 100 more for `RELEASE-broker-N`.
fn node_id(release: &str, pod: &str) -> Option<i32> {
    let rest = pod.strip_prefix(release)?.strip_prefix('-')?;
    let (first, ordinal) = rest.strip_prefix("broker-").map_or((0, rest), |ordinal| (FIRST_BROKER_ID, ordinal));
    Some(first + i32::from(ordinal.parse::<u16>().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_pod_gives_its_node_id() {
        let ids = ["kafka-0", "kafka-broker-12", "kafka-roll-x7", "kafka2-0", "kafka-"].map(|it| node_id("kafka", it));
        assert_eq!(ids, [Some(0), Some(112), None, None, None]);
        assert_eq!(node_id("my-broker", "my-broker-1"), Some(1));
    }

    #[test]
    fn the_chart_has_the_version_of_the_program() {
        let chart = include_str!("../../../docker/chart/Chart.yaml");
        let version = env!("CARGO_PKG_VERSION");
        assert!(chart.contains(&format!("\nversion: {version}\nappVersion: {version}\n")), "{chart}");
    }
}
