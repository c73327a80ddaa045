//! The cases. Most repeat a failure that users of other charts and operators have reported.

use std::{
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::{
    api::{self, TICK, is_ready, string, until},
    dedicated, guide, security,
    site::{IN_POD, Pods, Site, pod, until_ready},
    state::Trouble,
    uses,
    watcher::{VOTERS, Watcher, view},
};
use crate::{Outcome, testbed::records::TOPIC, zookeeper::setup::require};

type Case = fn(&Site) -> Outcome;

/// Without `--all`, only the first runs. The longest of the others come first.
pub(super) const CASES: &[(&str, Case)] = &[
    ("upgrade", upgrade),
    ("slow-follower", slow_follower),
    ("bad-image", bad_image),
    ("long-recovery", long_recovery),
    ("pod-down", pod_down),
    ("scaling", scaling),
    ("guide", guide::follow),
    ("dedicated", dedicated::upgrade),
    ("refusals", refusals),
    ("secured", security::secured),
    ("secret-provider", security::secret_provider),
    ("plain-manifests", uses::plain_manifests),
    ("earlier-chart", uses::earlier_chart),
    ("dependency", uses::dependency),
    ("new-issuer", security::new_issuer),
    ("new-passwords", security::new_passwords),
    ("watcher", watcher_notices),
];

/// How long a wrong restart gets to happen. A longer time makes no test fail.
const TEMPTATION: Duration = Duration::from_secs(20);
/// An upgrade that a case expects to fail gets this `roll.timeoutSeconds`, so that it fails soon.
const ROLL_TIMEOUT_SECONDS: u32 = 40;

/// Parts of the ERROR lines that a case causes.
pub(super) fn errors(case: &str) -> &'static [&'static str] {
    match case {
        "scaling" => &["no longer has a registration for broker 100"],
        "guide" => &["no longer has a registration for broker 101"],
        _ => &[],
    }
}

fn upgrade(site: &Site) -> Outcome {
    site.install(&json!({}))?;
    site.under_load(|| upgrade_all(site))
}

/// Upgrades to a good image. When Helm returns, all pods must have it.
fn upgrade_all(site: &Site) -> Outcome {
    site.upgrade(&json!({"image": {"tag": "next"}}))?;
    require_image("milena:next")
}

fn require_image(image: &str) -> Outcome {
    for name in VOTERS {
        require(pod(name)?["spec"]["containers"][0]["image"] == image, &format!("{name} has {image}"))?;
    }
    Ok(())
}

/// An upgrade and a drain wait for a pod that runs and has not caught up (bitnami/charts#13129).
fn slow_follower(site: &Site) -> Outcome {
    site.install(&json!({}))?;
    site.under_load(|| {
        with_slow_successors(site, || upgrade_all(site))?;

        let before = Pods::now()?;
        with_slow_successors(site, || {
            for name in ["kafka-2", "kafka-1"] {
                let pod = pod(name)?;
                site.run(&format!(
                    "kubectl drain {} --delete-emptydir-data --timeout=5m",
                    string(&pod["spec"]["nodeName"])
                ))?;
            }
            Ok(())
        })?;
        before.require_replaced(&["kafka-1", "kafka-2"])
    })
}

/// Takes steps that replace pods. The first new pod is slow for a while.
fn with_slow_successors(site: &Site, steps: impl FnOnce() -> Outcome + Send) -> Outcome {
    let before = Pods::now()?;
    for name in VOTERS {
        site.cause(name, Trouble::Slow);
    }
    thread::scope(|scope| -> Outcome {
        let steps = scope.spawn(steps);
        let has_begun = until("a new pod runs", || {
            let runs = |name: &&str| pod(name).is_ok_and(|pod| is_running(&pod));
            require(steps.is_finished() || before.replaced()?.iter().any(runs), "one of them")
        });
        thread::sleep(TEMPTATION);
        site.heal();
        steps.join().map_err(|_| "a step panicked")?.and(has_begun)
    })
}

/// Also false for a pod that is terminating.
fn is_running(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_null()
        && pod["status"]["containerStatuses"][0]["state"]["running"].is_object()
}

/// An upgrade to a broker that exits stops after one pod. One to an unknown image stops no pod. A rollback repairs both.
fn bad_image(site: &Site) -> Outcome {
    site.install(&json!({}))?;
    let roll_back = || site.run("helm rollback kafka 1 --timeout=10m");
    site.under_load(|| {
        let before = Pods::now()?;
        let values = json!({"image": {"tag": "bad"}, "roll": {"timeoutSeconds": ROLL_TIMEOUT_SECONDS}});
        site.upgrade_fails(&values, "roll", "without progress")?;
        let replaced = before.replaced()?;
        require(replaced.len() == 1, &format!("one pod has the bad image, and not {replaced:?}"))?;
        roll_back()?;
        before.require_replaced(&replaced)?;
        require_image(concat!("milena:", env!("CARGO_PKG_VERSION")))?;

        let before = Pods::now()?;
        let upgrade = site.helm("upgrade --reset-values --timeout=20s", &json!({"image": {"tag": "unknown"}}));
        require(upgrade.is_err(), "an upgrade to an unknown image fails")?;
        roll_back()?;
        before.require_replaced(&[])
    })
}

/// No probe kills a node that recovers its logs for longer than the liveness probe allows (strimzi-kafka-operator#5263).
fn long_recovery(site: &Site) -> Outcome {
    site.install(&json!({}))?;
    site.under_load(|| {
        site.hold_down("kafka-2")?;
        site.cause("kafka-2", Trouble::Stalled(format!("/var/lib/kafka/data/log/{TOPIC}-0/{:020}.log", 0)));
        until("the container runs again", || require(is_running(&pod("kafka-2")?), "it runs"))?;

        let started = pod("kafka-2")?;
        let probe = |key: &str| started["spec"]["containers"][0]["livenessProbe"][key].as_u64().unwrap_or(0);
        let allowed = probe("initialDelaySeconds") + probe("periodSeconds") * probe("failureThreshold");
        throughout(Duration::from_secs(allowed) + TEMPTATION, || require(!is_ready(&pod("kafka-2")?), "it recovers"))?;
        site.heal();
        until_ready(&["kafka-2"])?;
        require(pod("kafka-2")?["status"]["containerStatuses"][0]["restartCount"] == 1, "no probe has restarted it")
    })
}

/// One dead node leaves the others ready (redpanda-operator#648), and an upgrade stops no second pod (kubernetes#96218).
fn pod_down(site: &Site) -> Outcome {
    site.install(&json!({}))?;
    site.under_load(|| {
        let before = Pods::now()?;
        site.hold_down("kafka-0")?;
        // If the active controller has died, the others were without a quorum for a moment.
        until_ready(&["kafka-1", "kafka-2"])?;
        throughout(TEMPTATION, || require(is_ready(&pod("kafka-1")?) && is_ready(&pod("kafka-2")?), "two are ready"))?;

        let values = json!({"image": {"tag": "next"}, "roll": {"timeoutSeconds": ROLL_TIMEOUT_SECONDS}});
        site.upgrade_fails(&values, "roll", "without progress: kafka-0")?;
        before.require_replaced(&["kafka-0"])?;
        site.heal();
        upgrade_all(site)
    })
}

/// A broker joins the same cluster (bitnami/charts#31404), and leaves only when it is empty. A volume grows.
fn scaling(site: &Site) -> Outcome {
    let with_brokers = |count: u32| json!({"brokers": {"replicas": count}, "racks": {"enabled": true}});
    site.install(&with_brokers(0))?;
    site.under_load(|| {
        let before = Pods::now()?;
        site.upgrade(&with_brokers(1))?;
        until_ready(&["kafka-broker-0"])?;
        let (old, new) = (view("kafka-0")?, view("kafka-broker-0")?);
        require(old.cluster_id.is_some() && old.cluster_id == new.cluster_id, "the cluster ids are equal")?;
        let node = pod("kafka-broker-0")?["spec"]["nodeName"].clone();
        let rack = new.brokers.iter().find(|broker| broker.node_id.0 == 100).and_then(|broker| broker.rack.as_deref());
        require(
            rack == Some(string(&node).replace("node", "zone").as_str()),
            &format!("{rack:?} is the zone of {node}"),
        )?;

        site.exec("kafka-0", &format!("milena rebalance --yes {IN_POD}"))?;
        until("the rebalance shows", || {
            let mut rows = view("kafka-broker-0")?.topics.into_iter().flat_map(|topic| topic.partitions);
            require(rows.any(|row| row.replica_nodes.iter().any(|id| id.0 == 100)), "the new broker has replicas")
        })?;
        site.upgrade_fails(&with_brokers(0), "check", "milena decommission 100")?;
        require(is_running(&pod("kafka-broker-0")?), "the broker still runs")?;

        let advice = site.logs("kafka-check")?;
        let command = advice.lines().find_map(|line| line.split_once("kubectl exec -it kafka-0 -- "));
        site.exec("kafka-0", &format!("{} --yes", command.ok_or("the hook names no command")?.1.trim()))?;
        site.upgrade(&with_brokers(0))?;
        until("the broker is gone", || require(pod("kafka-broker-0").is_err(), "it has no pod"))?;
        api::get("persistentvolumeclaims/data-kafka-broker-0")?;

        let larger = json!({"spec": {"resources": {"requests": {"storage": "30Gi"}}}});
        api::call("PATCH", "persistentvolumeclaims/data-kafka-0", &larger)?;
        until("the volume grows", || {
            require(site.exec("kafka-0", "df -BG --output=size /var/lib/kafka/data")?.contains("30G"), "30 GiB")
        })?;
        before.require_replaced(&[])
    })
}

/// Two renderings are equal (bitnami/charts#23407). Unknown values and other voters (bitnami/charts#17459) stop no pod.
fn refusals(site: &Site) -> Outcome {
    let values = security::values();
    require(site.helm("template", &values)? == site.helm("template", &values)?, "two renderings are equal")?;
    security::require_failure(site.run("kubectl run root --image=milena:next"), "violates PodSecurity")?;

    site.install(&json!({}))?;
    site.under_load(|| {
        let before = Pods::now()?;
        for values in
            [json!({"replicaCount": 3}), json!({"tls": {"secret": "tls"}}), json!({"controllers": {"replicas": 2}})]
        {
            security::require_failure(site.helm("upgrade", &values), "schema")?;
        }
        for count in [1, 5] {
            site.upgrade_fails(
                &json!({"controllers": {"replicas": count}}),
                "check",
                "Cannot change controllers.replicas",
            )?;
        }
        require(pod("kafka-3").is_err(), "no voter is added")?;
        before.require_replaced(&[])
    })
}

/// The test of the other tests: the watcher notices a partition with one replica, and two voters that are down.
fn watcher_notices(site: &Site) -> Outcome {
    site.install(&json!({}))?;
    site.exec("kafka-0", &format!("milena topics --create --topic {TOPIC} --replication-factor 1 {IN_POD}"))?;
    until("the topic exists", || {
        require(view("kafka-2")?.topics.iter().any(|it| !it.partitions.is_empty()), "a partition")
    })?;

    let watcher = Watcher::start(&site.shared, VOTERS);
    for name in ["kafka-0", "kafka-1"] {
        site.cause(name, Trouble::Down);
        until("the pod is down", || require(!is_running(&pod(name)?), "it does not run"))?;
    }
    let findings = watcher.finish().err().map(|error| error.to_string()).unwrap_or_default();
    let has_both = findings.contains("below min.insync.replicas") && findings.contains("the quorum ended");
    require(has_both, &format!("two findings: {findings}"))
}

/// Requires that something holds at each look for this time.
fn throughout(time: Duration, holds: impl Fn() -> Outcome) -> Outcome {
    let begun = Instant::now();
    while begun.elapsed() < time {
        holds()?;
        thread::sleep(TICK);
    }
    Ok(())
}
