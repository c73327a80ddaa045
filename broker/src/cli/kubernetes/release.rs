//! Reads the state of one release of the chart: from the Kubernetes API, and from the nodes themselves.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    thread,
    time::Duration,
};

use milena_jvm::percent;
use milena_net::kubernetes::Api;
use serde_json::Value;
use ureq::Agent;

use super::node_id;
use crate::monitoring::{
    POD_PORT,
    report::{Cluster, Report},
};

/// How long a node may take for its report, which includes waiting for the voters.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
const OF_NODES: &str = "app.kubernetes.io/name=milena,app.kubernetes.io/component=node";
const SETS: (&str, &str) = ("/apis/apps/v1", "statefulsets");

/// The objects of a release, as the API returns them.
pub(super) struct Objects {
    pub(super) sets: Vec<Value>,
    pub(super) pods: Vec<Value>,
}

/// A pod that exists, or that a StatefulSet asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Pod {
    pub(super) name: String,
    pub(super) id: i32,
    pub(super) uid: String,
    pub(super) address: Option<IpAddr>,
    pub(super) is_outdated: bool,
    /// The readiness that the disruption budget counts. It is some seconds old.
    pub(super) is_ready: bool,
    pub(super) state: State,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum State {
    Missing,
    /// The pod is terminating, or its StatefulSet no longer asks for it.
    Leaving,
    /// The container does not run, for this reason.
    Down(String),
    /// The node has not responded, for this reason. It may still serve clients.
    Silent(String),
    Starting,
    /// The node has started, and is not ready for this reason.
    Unready(String),
    Serving,
}

impl Objects {
    pub(super) fn read(api: &Api, release: &str) -> Result<Self, String> {
        let labels = format!("{OF_NODES},app.kubernetes.io/instance={release}");
        Ok(Self { sets: list(api, SETS, &labels)?, pods: list(api, ("/api/v1", "pods"), &labels)? })
    }

    /// Checks that the status of each StatefulSet describes its present spec. An older status names an older revision.
    pub(super) fn check_observed(&self) -> Result<(), String> {
        if self.sets.is_empty() {
            return Err("the release has no StatefulSet".to_owned());
        }
        let is_stale = |set: &&Value| {
            set["status"]["observedGeneration"].as_i64() < set["metadata"]["generation"].as_i64()
                || !set["status"]["updateRevision"].is_string()
        };
        let stale = self.sets.iter().find(is_stale);
        stale.map_or(Ok(()), |set| {
            Err(format!("Kubernetes has not yet updated the status of the StatefulSet {}", name(set)))
        })
    }

    /// Returns the pods in the order of their node ids. A running one is [`State::Silent`] until [`fetch_reports`] has its report.
    pub(super) fn nodes(&self, release: &str) -> Vec<Pod> {
        let mut revisions = BTreeMap::new();
        for set in &self.sets {
            for ordinal in 0..set["spec"]["replicas"].as_u64().unwrap_or(0).min(u64::from(u16::MAX)) {
                revisions.insert(format!("{}-{ordinal}", name(set)), &set["status"]["updateRevision"]);
            }
        }
        let mut found: BTreeMap<&str, &Value> = revisions.keys().map(|name| (name.as_str(), &Value::Null)).collect();
        found.extend(self.pods.iter().map(|pod| (name(pod), pod)));

        let pods = found.into_iter().filter_map(|(name, object)| {
            Some(pod(name, node_id(release, name)?, object, revisions.get(name).copied()))
        });
        let mut pods: Vec<Pod> = pods.collect();
        pods.sort_by_key(|pod| pod.id);
        pods
    }
}

/// The StatefulSets of all releases in the namespace.
pub(super) fn all_sets(api: &Api) -> Result<Vec<Value>, String> {
    list(api, SETS, OF_NODES)
}

fn list(api: &Api, (group, kind): (&str, &str), labels: &str) -> Result<Vec<Value>, String> {
    let path = format!("{group}/namespaces/{}/{kind}?labelSelector={}", api.namespace(), percent::encode(labels));
    let list = api.get(&path).map_err(|error| format!("cannot list the {kind}: {error}"))?;
    list["items"].as_array().cloned().ok_or_else(|| format!("cannot list the {kind}: the response has no items field"))
}

/// `object` is null for a missing pod. `revision` is the one that the pod should have, if it should exist.
fn pod(name: &str, id: i32, object: &Value, revision: Option<&Value>) -> Pod {
    let (metadata, status) = (&object["metadata"], &object["status"]);
    let is_ready = is_ready(object);
    let container = &entry(&status["containerStatuses"], "name", "milena")["state"];
    let is_down = if container.is_null() { status["phase"] == "Pending" } else { container["running"].is_null() };

    let state = if object.is_null() {
        State::Missing
    } else if revision.is_none() || !metadata["deletionTimestamp"].is_null() {
        State::Leaving
    } else if is_down && !is_ready {
        let reason = container["waiting"]["reason"].as_str().or(container["terminated"]["reason"].as_str());
        State::Down(reason.unwrap_or("Pending").to_owned())
    } else {
        State::Silent("it has no address".to_owned())
    };
    Pod {
        name: name.to_owned(),
        id,
        uid: text(&metadata["uid"]).to_owned(),
        address: text(&status["podIP"]).parse().ok(),
        is_outdated: revision != Some(&metadata["labels"]["controller-revision-hash"]),
        is_ready,
        state,
    }
}

/// Fetches the reports of all running nodes concurrently, and sets their states. Returns the controllers' views of the
/// cluster.
pub(super) fn fetch_reports(pods: &mut [Pod]) -> Vec<Cluster> {
    let config = Agent::config_builder().proxy(None).max_redirects(0).timeout_global(Some(REPORT_TIMEOUT));
    let agent = &config.build().new_agent();
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for pod in pods.iter_mut().filter(|pod| matches!(pod.state, State::Silent(_))) {
            threads.push(scope.spawn(move || fetch_report(agent, pod)));
        }
        threads.into_iter().filter_map(|thread| thread.join().expect("asking does not panic")).collect()
    })
}

fn fetch_report(agent: &Agent, pod: &mut Pod) -> Option<Cluster> {
    let url = format!("http://{}/report", SocketAddr::new(pod.address?, POD_PORT));
    let body = agent.get(url).call().and_then(|mut response| response.body_mut().read_to_vec());
    let report = body
        .map_err(|error| error.to_string())
        .and_then(|body| serde_json::from_slice::<Report>(&body).map_err(|error| error.to_string()));

    let (state, cluster) = match report {
        Err(reason) => (State::Silent(reason), None),
        Ok(Report { has_started: false, .. }) => (State::Starting, None),
        Ok(Report { problem, cluster, .. }) => (problem.map_or(State::Serving, State::Unready), cluster),
    };
    pod.state = state;
    cluster
}

pub(super) fn is_ready(pod: &Value) -> bool {
    entry(&pod["status"]["conditions"], "type", "Ready")["status"] == "True"
}

pub(super) fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the object in a list whose `key` has this value, or null.
fn entry<'a>(list: &'a Value, key: &str, value: &str) -> &'a Value {
    list.as_array().and_then(|list| list.iter().find(|entry| entry[key] == value)).unwrap_or(&Value::Null)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn set(name: &str, replicas: i32, observed_generation: i32) -> Value {
        json!({
            "metadata": {"name": name, "generation": 2},
            "spec": {"replicas": replicas},
            "status": {"observedGeneration": observed_generation, "updateRevision": "new"},
        })
    }

    fn object(name: &str, revision: &str, container: Value) -> Value {
        let ready = if container["running"].is_null() { "False" } else { "True" };
        json!({
            "metadata": {"name": name, "uid": "u", "labels": {"controller-revision-hash": revision}},
            "status": {
                "phase": "Running",
                "podIP": "fd00::7",
                "conditions": [{"type": "Initialized", "status": "True"}, {"type": "Ready", "status": ready}],
                "containerStatuses": [{"name": "proxy", "state": {"running": {}}}, {"name": "milena", "state": container}],
            },
        })
    }

    #[test]
    fn every_pod_that_exists_or_should_exist_gets_a_state() {
        let running = |name: &str, revision: &str| object(name, revision, json!({"running": {}}));
        let mut terminating = running("kafka-3", "old");
        terminating["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        let pods = vec![
            running("kafka-0", "new"),
            object("kafka-1", "old", json!({"waiting": {"reason": "CrashLoopBackOff"}})),
            terminating,
            json!({"metadata": {"name": "kafka-4"}, "status": {"phase": "Pending"}}),
            running("kafka-broker-0", "new"),
        ];
        let pods = Objects { sets: vec![set("kafka", 5, 2), set("kafka-broker", 0, 2)], pods }.nodes("kafka");

        let found: Vec<_> = pods.iter().map(|pod| (pod.id, pod.is_outdated, pod.is_ready, pod.state.clone())).collect();
        let expected = [
            (0, false, true, State::Silent("it has no address".to_owned())),
            (1, true, false, State::Down("CrashLoopBackOff".to_owned())),
            (2, true, false, State::Missing),
            (3, true, true, State::Leaving),
            (4, true, false, State::Down("Pending".to_owned())),
            (100, true, true, State::Leaving),
        ];
        assert_eq!(found, expected);
        assert_eq!(pods[0].address, "fd00::7".parse().ok());
    }

    #[test]
    fn the_status_of_an_earlier_generation_does_not_count() {
        let check = |sets| Objects { sets, pods: Vec::new() }.check_observed();
        assert_eq!(check(vec![set("kafka", 3, 2), set("kafka-broker", 0, 2)]), Ok(()));
        assert!(check(vec![set("kafka", 3, 2), set("kafka-broker", 0, 1)]).unwrap_err().contains("kafka-broker"));
        assert!(check(vec![json!({"metadata": {"generation": 1}})]).is_err());
        assert!(check(Vec::new()).is_err());
    }
}
