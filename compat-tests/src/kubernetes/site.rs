//! What a test can do with its cluster: Helm, kubectl, commands in pods, faults and load. The release is named `kafka`.

use std::{collections::BTreeMap, env, fs, process::Command, sync::Arc};

use serde_json::Value;

use super::{
    api::{self, PATIENCE, is_ready, name_of, uid_of, until},
    state::{Shared, Trouble},
    watcher::{VOTERS, Watcher, view},
};
use crate::{
    Outcome,
    cluster::SOURCES,
    testbed::{
        PARTITIONS,
        records::{Records, TOPIC},
    },
    zookeeper::setup::require,
};

/// The Service of the chart.
pub(super) const BOOTSTRAP: &str = "kafka.streams.svc.cluster.local:9092";
/// The options of a tool in a pod, as the manual has them.
pub(super) const IN_POD: &str =
    "--bootstrap-server kafka.streams.svc.cluster.local:9092 --command-config /run/milena/client.properties";

pub(super) struct Site {
    pub(super) shared: Arc<Shared>,
}

impl Site {
    /// Runs a command whose arguments have no spaces, and returns its standard output. `milena` is the binary under test.
    pub(super) fn run(&self, line: &str) -> Outcome<String> {
        let (program, arguments) = line.split_once(' ').ok_or("no arguments")?;
        let program = if program == "milena" { env::var("MILENA_BIN")? } else { program.to_owned() };
        self.output(line, Command::new(program).args(arguments.split(' ')))
    }

    /// The same in a pod.
    pub(super) fn exec(&self, name: &str, line: &str) -> Outcome<String> {
        let pod = pod(name)?;
        let sandbox = self.shared.lock().sandboxes.get(uid_of(&pod)).cloned().ok_or("the pod does not run")?;
        let words: Vec<&str> = line.split(' ').collect();
        self.output(line, &mut sandbox.command(&pod, &pod["spec"]["containers"][0], &[], &words)?)
    }

    fn output(&self, line: &str, command: &mut Command) -> Outcome<String> {
        self.shared.log(&format!("$ {line}"));
        let output = command.output()?;
        let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        if output.status.success() {
            return Ok(stdout.into_owned());
        }
        let failure = format!("{line}: {}: {stdout}{}", output.status, stderr.trim());
        self.shared.log(&failure);
        Err(failure.into())
    }

    /// Runs `helm VERB` on the release and the chart, with these values. The hosts file has no cache, so pods wait only briefly.
    pub(super) fn helm(&self, verb: &str, values: &Value) -> Outcome<String> {
        fs::write("values.json", values.to_string())?;
        let mut helm = Command::new("helm");
        helm.args(verb.split(' ')).arg("kafka").arg(format!("{SOURCES}/docker/chart")).arg("--values=values.json");
        helm.arg("--set=dnsCacheSeconds=1");
        self.output(&format!("helm {verb} {values}"), &mut helm)
    }

    pub(super) fn install(&self, values: &Value) -> Outcome {
        self.helm("install", values)?;
        until_ready(&VOTERS)
    }

    pub(super) fn upgrade(&self, values: &Value) -> Outcome {
        let upgrade = self.helm(&format!("upgrade --reset-values --timeout={}s", 2 * PATIENCE.as_secs()), values);
        upgrade.map(drop).map_err(|error| format!("{error}\n{}", self.logs("kafka-roll").unwrap_or_default()).into())
    }

    /// Requires that an upgrade fails because a hook (`check` or `roll`) says these words.
    pub(super) fn upgrade_fails(&self, values: &Value, hook: &str, words: &str) -> Outcome {
        let said = || self.logs(&format!("kafka-{hook}"));
        let before = said()?.matches(words).count();
        require(self.upgrade(values).is_err(), &format!("the upgrade with {values} fails"))?;
        let said = said()?;
        require(said.matches(words).count() > before, &format!("the hook says \"{words}\": {said}"))
    }

    /// The output of all pods whose names have this prefix, over all their starts.
    pub(super) fn logs(&self, prefix: &str) -> Outcome<String> {
        let mut logs = String::new();
        for entry in fs::read_dir(&self.shared.logs)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(&format!("pod-{prefix}")) {
                logs.push_str(&String::from_utf8_lossy(&fs::read(entry.path())?));
            }
        }
        Ok(logs)
    }

    /// Replaces a pod's fault.
    pub(super) fn cause(&self, pod: &str, trouble: Trouble) {
        self.shared.lock().troubles.insert(pod.to_owned(), trouble);
    }

    pub(super) fn heal(&self) {
        self.shared.lock().troubles.clear();
    }

    /// Kills a pod's container and keeps it down. Returns when Kubernetes and the other nodes know.
    pub(super) fn hold_down(&self, name: &str) -> Outcome {
        self.cause(name, Trouble::Down);
        until("the pod is down and fenced", || {
            for other in VOTERS.into_iter().filter(|other| *other != name) {
                require(view(other)?.brokers.len() < VOTERS.len(), "a broker is missing")?;
            }
            require(!is_ready(&pod(name)?), "it is not ready")
        })
    }

    /// Takes these steps while clients write with `acks=all` and the watcher looks. Then reads every record back.
    pub(super) fn under_load(&self, steps: impl FnOnce() -> Outcome) -> Outcome {
        self.under_load_on(VOTERS, steps)
    }

    /// The same with these pods as the brokers.
    pub(super) fn under_load_on(&self, brokers: [&'static str; 3], steps: impl FnOnce() -> Outcome) -> Outcome {
        self.exec("kafka-0", &format!("milena topics --create --topic {TOPIC} --partitions {PARTITIONS} {IN_POD}"))?;
        until_whole(brokers)?;
        let records = Records::start(BOOTSTRAP, None, &mut crate::seeded())?;
        let watcher = Watcher::start(&self.shared, brokers);

        let outcome = steps().and_then(|()| until_ready(&VOTERS)).and_then(|()| until_whole(brokers));
        // A broken promise says more than the step that failed after it.
        watcher.finish().and(outcome)?;
        let acknowledged = records.finish_at(|partition| {
            let view = view(brokers[0])?;
            let row =
                view.topics.iter().flat_map(|topic| &topic.partitions).find(|row| row.partition_index == partition);
            let leader = view.brokers.iter().find(|broker| row.is_some_and(|row| row.leader_id == broker.node_id));
            leader.map(|leader| format!("{}:{}", leader.host, leader.port)).ok_or_else(|| "it has no leader".into())
        })?;
        self.shared.log(&format!("all {acknowledged} acknowledged records are there"));
        Ok(())
    }
}

pub(super) fn pod(name: &str) -> Outcome<Value> {
    api::get(&format!("pods/{name}"))
}

pub(super) fn until_ready(names: &[&str]) -> Outcome {
    until("the pods are ready", || {
        for name in names {
            let pod = pod(name)?;
            require(is_ready(&pod), &format!("{name} is ready: {}", pod["status"]["containerStatuses"]))?;
        }
        Ok(())
    })
}

/// Waits until each broker sees three replicas in sync in every partition.
fn until_whole(brokers: [&str; 3]) -> Outcome {
    until("all replicas are in sync", || {
        for name in brokers {
            let rows: Vec<_> = view(name)?.topics.into_iter().flat_map(|topic| topic.partitions).collect();
            let whole = rows.iter().filter(|row| row.isr_nodes.len() == 3).count();
            require(whole == PARTITIONS as usize, &format!("{name} sees them in sync: {rows:?}"))?;
        }
        Ok(())
    })
}

/// The uids of the pods at one moment, by name.
pub(super) struct Pods(BTreeMap<String, String>);

impl Pods {
    /// Without the pods that are terminating.
    pub(super) fn now() -> Outcome<Self> {
        let pods = api::list("pods")?;
        let pods = pods.iter().filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
        Ok(Self(pods.map(|pod| (name_of(pod).to_owned(), uid_of(pod).to_owned())).collect()))
    }

    /// The voters that have been deleted since that moment.
    pub(super) fn replaced(&self) -> Outcome<Vec<&'static str>> {
        let now = Self::now()?;
        Ok(VOTERS.into_iter().filter(|name| self.0.get(*name) != now.0.get(*name)).collect())
    }

    pub(super) fn require_replaced(&self, expected: &[&str]) -> Outcome {
        let replaced = self.replaced()?;
        require(replaced == expected, &format!("the replaced pods are {expected:?}, and not {replaced:?}"))
    }
}
