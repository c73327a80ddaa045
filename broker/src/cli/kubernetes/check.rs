//! `milena kubernetes check`: runs before Helm changes anything, and refuses what a rolling restart would not survive.
//!
//! A template cannot do this: Argo CD renders without access to the cluster, and a rollback renders nothing.

use std::{
    collections::BTreeMap,
    thread,
    time::{Duration, Instant},
};

use clap::Args;
use milena_net::kubernetes::Api;
use serde_json::Value;

use super::{
    FIRST_BROKER_ID, POLL_INTERVAL,
    release::{self, Objects, name},
};
use crate::{
    cli::{property, say},
    monitoring::report::Cluster,
};

/// The annotation of StatefulSets and pods that holds their fixed values, as a JSON object of strings.
const FIXED: &str = "milena/fixed";
/// The first version that supports `milena.version` 9, as its major and minor number.
const FIRST_ROLLING_VERSION: (u32, u32) = (0, 10);
/// How long to retry until the API server responds, or until there is a quorum.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub(in crate::cli) struct Arguments {
    /// The name of the Helm release
    #[arg(long, value_name = "name")]
    release: String,
    /// The new brokers.replicas
    #[arg(long, value_name = "count")]
    brokers: u16,
    /// The address to show in the command that removes a broker
    #[arg(long, value_name = "host:port")]
    bootstrap_server: String,
    /// The new value of a setting that cannot change
    #[arg(long, value_name = "name=value", value_parser = property)]
    fixed: Vec<(String, String)>,
}

/// `helm_release` differs from the name in `arguments` if the chart has `fullnameOverride`.
pub(super) fn run(arguments: &Arguments, helm_release: Option<&str>) -> Result<(), String> {
    let api = Api::in_pod()?;
    let objects = with_retries(|| Objects::read(&api, &arguments.release))?;
    if let Some(helm_release) = helm_release.filter(|_| objects.sets.is_empty()) {
        keeps_name(&with_retries(|| release::all_sets(&api))?, helm_release)?;
    }
    objects.sets.iter().chain(&objects.pods).try_for_each(|object| keeps_fixed_values(object, &arguments.fixed))?;
    objects.pods.iter().try_for_each(|pod| can_be_rolled(pod, &objects.sets))?;

    let ids = objects.nodes(&arguments.release).into_iter().map(|pod| pod.id);
    let leaving: Vec<i32> = ids.filter(|id| *id >= FIRST_BROKER_ID + i32::from(arguments.brokers)).collect();
    if !leaving.is_empty() {
        let clusters = with_retries(|| {
            let clusters =
                release::fetch_reports(&mut Objects::read(&api, &arguments.release)?.nodes(&arguments.release));
            if clusters.is_empty() {
                return Err("Cannot lower brokers.replicas: no controller reports a working quorum.".to_owned());
            }
            Ok(clusters)
        })?;
        are_unused(arguments, &leaving, &clusters)?;
    }
    say("This change is safe for the cluster.");
    Ok(())
}

fn with_retries<T>(attempt: impl Fn() -> Result<T, String>) -> Result<T, String> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        let result = attempt();
        if result.is_ok() || Instant::now() >= deadline {
            return result;
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Under a new name, Helm would delete the nodes and begin an empty cluster.
fn keeps_name(sets: &[Value], helm_release: &str) -> Result<(), String> {
    let own = sets.iter().find(|set| set["metadata"]["annotations"]["meta.helm.sh/release-name"] == helm_release);
    own.map_or(Ok(()), |set| {
        Err(format!(
            "Cannot change fullnameOverride: this Helm release already has the StatefulSet {} under the old name. \
             Nothing was changed.",
            name(set)
        ))
    })
}

/// Compares the new values with those of a StatefulSet or a pod. Pods do not record `storage`, so a StatefulSet that was
/// deleted without its pods may return with larger claims.
fn keeps_fixed_values(object: &Value, wanted: &[(String, String)]) -> Result<(), String> {
    let annotation = object["metadata"]["annotations"][FIXED].as_str().unwrap_or_default();
    let present: BTreeMap<String, String> = serde_json::from_str(annotation)
        .map_err(|error| format!("Cannot read the annotation {FIXED} of {}: {error}", name(object)))?;
    for (key, new) in wanted {
        // Earlier charts gave the controllers the storage of the brokers.
        let of_brokers = || present.get(key.strip_prefix("controllers.").filter(|it| it.starts_with("storage."))?);
        if let Some(old) = present.get(key).or_else(of_brokers).filter(|old| *old != new) {
            return Err(format!(
                "Cannot change {key} from \"{old}\" to \"{new}\" in a running release. Nothing was changed. See \"Values \
                 that cannot change\" in docs/kubernetes.md."
            ));
        }
    }
    Ok(())
}

/// Refuses a pod of a release that needs a full stop. Only the tag of its image shows that. With a tag that is not a
/// version, the first new pod refuses to start instead.
fn can_be_rolled(pod: &Value, sets: &[Value]) -> Result<(), String> {
    let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
    let image = containers.filter(|container| container["name"] == "milena").find_map(|it| it["image"].as_str());
    let without_digest = image.and_then(|image| image.split('@').next()).unwrap_or_default();
    let tag = without_digest.rsplit_once(':').map_or("", |(_, tag)| tag);
    let mut numbers = tag.split('.').map(|number| number.parse::<u32>().ok());
    let version = numbers.next().flatten().zip(numbers.next().flatten());
    if version.is_none_or(|version| version >= FIRST_ROLLING_VERSION) {
        return Ok(());
    }

    Err(format!(
        "Cannot replace the pods one by one: {} runs Milena {tag}, and a rolling upgrade needs milena.version 9. No pod \
         was replaced. Stop all nodes with \"kubectl scale statefulset {} --replicas=0\", wait until the pods are gone, \
         and repeat the upgrade.",
        name(pod),
        sets.iter().map(name).collect::<Vec<_>>().join(" ")
    ))
}

fn are_unused(arguments: &Arguments, leaving: &[i32], clusters: &[Cluster]) -> Result<(), String> {
    let (release, server) = (&arguments.release, &arguments.bootstrap_server);
    let in_use = leaving.iter().rev().filter(|id| clusters.iter().any(|cluster| cluster.in_use.contains(*id)));
    let command = |id: &i32| {
        format!(
            "kubectl exec -it {release}-0 -- milena decommission {id} --bootstrap-server {server} \
             --command-config /run/milena/client.properties"
        )
    };
    let commands: Vec<String> = in_use.map(command).collect();
    if commands.is_empty() {
        return Ok(());
    }
    Err(format!(
        "Cannot lower brokers.replicas while a broker to be removed is still registered or has replicas. Nothing was \
         changed. First run: {}",
        commands.join("; ")
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_fixed_value_must_equal_the_recorded_one() {
        let object =
            json!({"metadata": {"annotations": {FIXED: r#"{"controllers.replicas":"3","tls.secretName":""}"#}}});
        let check = |object: &Value, wanted: &str| keeps_fixed_values(object, &[property(wanted).unwrap()]);
        for wanted in ["controllers.replicas=3", "tls.secretName=", "storage.size=1Ti"] {
            assert_eq!(check(&object, wanted), Ok(()));
        }
        assert!(
            check(&object, "controllers.replicas=5").unwrap_err().contains(r#"controllers.replicas from "3" to "5""#)
        );
        assert!(check(&object, "tls.secretName=tls").is_err());
        assert!(check(&json!({"metadata": {}}), "tls.secretName=").is_err());

        let earlier = json!({"metadata": {"annotations": {FIXED: r#"{"storage.size":"2Ti"}"#}}});
        assert_eq!(check(&earlier, "controllers.storage.size=2Ti"), Ok(()));
        assert!(check(&earlier, "controllers.storage.size=10Gi").is_err());
    }

    #[test]
    fn pods_of_an_older_release_need_a_full_stop() {
        let check = |image: &str| {
            let containers = json!([{"name": "proxy", "image": "proxy:0.1.0"}, {"name": "milena", "image": image}]);
            let sets = ["kafka", "kafka-broker"].map(|name| json!({"metadata": {"name": name}}));
            can_be_rolled(&json!({"metadata": {"name": "kafka-0"}, "spec": {"containers": containers}}), &sets)
        };
        for image in ["milena:0.10.0-dev", "milena:1.0.0", "milena:latest", "registry:5000/milena", "milena@sha256:0"] {
            assert_eq!(check(image), Ok(()), "{image}");
        }
        for image in ["milena:0.9.0", "registry:5000/milena:0.9.0@sha256:0"] {
            let reason = check(image).unwrap_err();
            assert!(reason.contains("kafka-0 runs Milena 0.9.0,"), "{reason}");
            assert!(reason.contains("scale statefulset kafka kafka-broker --replicas=0"), "{reason}");
        }
    }

    #[test]
    fn a_broker_may_leave_only_when_no_controller_knows_it() {
        let cluster = |ids: &[i32]| Cluster { in_use: ids.iter().copied().collect(), ..Cluster::default() };
        let arguments = Arguments {
            release: "kafka".to_owned(),
            brokers: 1,
            bootstrap_server: "kafka:9092".to_owned(),
            fixed: Vec::new(),
        };
        assert_eq!(are_unused(&arguments, &[101, 102], &[cluster(&[0, 100])]), Ok(()));
        let reason = are_unused(&arguments, &[101, 102], &[cluster(&[0]), cluster(&[0, 102])]).unwrap_err();
        assert!(reason.contains("milena decommission 102") && !reason.contains("101"), "{reason}");
    }
}
