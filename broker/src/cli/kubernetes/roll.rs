//! `milena kubernetes roll`: takes the steps that `next_step` decides, until every pod is new and healthy.

use std::{
    thread,
    time::{Duration, Instant},
};

use clap::Args;
use milena_net::kubernetes::Api;
use serde_json::json;

use super::{
    POLL_INTERVAL,
    next_step::{Step, next_step},
    release::{self, Objects, Pod},
};
use crate::cli::say;

#[derive(Debug, Args)]
pub(in crate::cli) struct Arguments {
    /// The name of the Helm release
    #[arg(long, value_name = "name")]
    release: String,
    /// Fail if no pod can be replaced within this time
    #[arg(long, value_name = "seconds", default_value_t = 600)]
    timeout: u32,
}

enum Progress {
    Replaced,
    Done,
}

pub(super) fn run(arguments: &Arguments) -> Result<(), String> {
    let api = Api::in_pod()?;
    let (mut since, mut last_reason) = (Instant::now(), String::new());
    loop {
        match step(&api, &arguments.release) {
            Ok(Progress::Done) => {
                say("All pods are up to date and ready.");
                return Ok(());
            }
            Ok(Progress::Replaced) => since = Instant::now(),
            Err(reason) if since.elapsed() >= Duration::from_secs(u64::from(arguments.timeout)) => {
                return Err(format!(
                    "The rolling restart stopped after {} seconds without progress: {reason}",
                    arguments.timeout
                ));
            }
            Err(reason) if reason == last_reason => {}
            Err(reason) => {
                say(&format!("Waiting: {reason}"));
                last_reason = reason;
            }
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Reads the state of the pods, and replaces one if it may stop. An `Err` says why the restart must wait.
fn step(api: &Api, release: &str) -> Result<Progress, String> {
    let objects = Objects::read(api, release)?;
    objects.check_observed()?;
    let mut pods = objects.nodes(release);
    let clusters = release::fetch_reports(&mut pods);

    match next_step(&pods, &clusters) {
        Step::Replace(pod) => {
            remove(api, pod)?;
            say(&format!("Replacing {}.", pod.name));
            Ok(Progress::Replaced)
        }
        Step::Wait(reason) => Err(reason),
        Step::Done => Ok(Progress::Done),
    }
}

/// Evicts a ready pod, so that the budget stops a second hook or a drain from taking another one. Deletes an unready
/// pod, which the budget may hold for ever. The preconditions spare a successor, and a pod that becomes ready meanwhile.
fn remove(api: &Api, pod: &Pod) -> Result<(), String> {
    let path = format!("/api/v1/namespaces/{}/pods/{}", api.namespace(), pod.name);
    let response = if pod.is_ready {
        // No resourceVersion: an eviction itself changes the pod before it deletes it.
        let eviction = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": pod.name, "namespace": api.namespace()},
            "deleteOptions": {"preconditions": {"uid": pod.uid}},
        });
        api.post(&format!("{path}/eviction"), &eviction)
    } else {
        // The reports take seconds, and a pod that keeps crashing changes more often. So this reads the pod again.
        let current = api.get(&path).map_err(|error| format!("cannot read {}: {error}", pod.name))?;
        if release::is_ready(&current) {
            return Err(format!("{} has become ready", pod.name));
        }
        let preconditions = json!({"uid": pod.uid, "resourceVersion": current["metadata"]["resourceVersion"]});
        api.delete(&path, &json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": preconditions}))
    };
    response.map(drop).map_err(|error| format!("cannot remove {}: {error}", pod.name))
}
