//! Reads the specification of a pod: its variables, and the fields that the stand-in does not understand.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{
    api::{self, items, string},
    network::API_SERVICE,
};
use crate::Outcome;

/// The fields that take effect, with all fields below them. Init containers count as containers, all three probes as
/// `probe`, and the sources of a projected volume as volumes.
const UNDERSTOOD: &str = "hostname subdomain nodeName restartPolicy terminationGracePeriodSeconds serviceAccount \
    serviceAccountName automountServiceAccountToken securityContext.runAsUser securityContext.runAsGroup \
    securityContext.fsGroup volumes.name volumes.emptyDir volumes.persistentVolumeClaim.claimName \
    volumes.projected.defaultMode volumes.serviceAccountToken.path volumes.downwardAPI.items.path \
    volumes.downwardAPI.items.fieldRef volumes.configMap.name volumes.configMap.defaultMode volumes.configMap.items.key \
    volumes.configMap.items.path volumes.secret.name volumes.secret.secretName volumes.secret.defaultMode \
    volumes.secret.items.key volumes.secret.items.path containers.name containers.image containers.command containers.args \
    containers.workingDir containers.ports.name containers.ports.containerPort containers.env.name containers.env.value \
    containers.env.valueFrom.fieldRef containers.env.valueFrom.secretKeyRef containers.env.valueFrom.configMapKeyRef \
    containers.envFrom.secretRef.name containers.envFrom.configMapRef.name containers.volumeMounts.name \
    containers.volumeMounts.mountPath containers.volumeMounts.readOnly containers.terminationMessagePath \
    containers.terminationMessagePolicy containers.securityContext.runAsUser containers.securityContext.runAsGroup \
    containers.probe.httpGet.path containers.probe.httpGet.port containers.probe.httpGet.scheme=HTTP \
    containers.probe.tcpSocket.port containers.probe.initialDelaySeconds containers.probe.periodSeconds \
    containers.probe.timeoutSeconds containers.probe.failureThreshold containers.probe.successThreshold=1";

/// The fields that change nothing here, or whose value is what the stand-in always does.
const WITHOUT_EFFECT: &str = "dnsPolicy=ClusterFirst schedulerName priority priorityClassName preemptionPolicy tolerations \
    enableServiceLinks topologySpreadConstraints.maxSkew topologySpreadConstraints.topologyKey topologySpreadConstraints.labelSelector \
    topologySpreadConstraints.whenUnsatisfiable affinity.podAntiAffinity.preferredDuringSchedulingIgnoredDuringExecution \
    securityContext.runAsNonRoot securityContext.seccompProfile securityContext.fsGroupChangePolicy \
    volumes.serviceAccountToken.expirationSeconds containers.resources containers.imagePullPolicy \
    containers.ports.protocol=TCP containers.securityContext.runAsNonRoot containers.securityContext.seccompProfile \
    containers.securityContext.allowPrivilegeEscalation=false containers.securityContext.capabilities.drop \
    containers.securityContext.readOnlyRootFilesystem=true";

/// Refuses a pod that the stand-in would not run as a kubelet does.
pub(super) fn check(pod: &Value) -> Outcome {
    if items(&pod["spec"]["containers"]).len() != 1 {
        return Err("the stand-in for the kubelet runs one container in a pod".into());
    }
    let mut fields = Vec::new();
    flatten("", &pod["spec"], &mut fields);
    let is_known = |field: &str| {
        let known = UNDERSTOOD.split(' ').chain(WITHOUT_EFFECT.split(' '));
        known.filter_map(|known| field.strip_prefix(known)).any(|rest| rest.is_empty() || rest.starts_with(['.', '=']))
    };
    fields.retain(|field| !is_known(field));
    if fields.is_empty() {
        Ok(())
    } else {
        Err(format!("the stand-in for the kubelet does not know {fields:?}").into())
    }
}

/// Adds `path=value` for each string, number and boolean.
fn flatten(path: &str, value: &Value, fields: &mut Vec<String>) {
    match value {
        Value::Object(object) => {
            for (key, value) in object {
                let below = match key.as_str() {
                    "initContainers" => "containers".to_owned(),
                    "startupProbe" | "livenessProbe" | "readinessProbe" => format!("{path}.probe"),
                    "sources" => "volumes".to_owned(),
                    _ => format!("{path}.{key}"),
                };
                flatten(below.trim_start_matches('.'), value, fields);
            }
        }
        Value::Array(values) => {
            for value in values {
                flatten(path, value, fields);
            }
        }
        Value::String(text) => fields.push(format!("{path}={text}")),
        other => fields.push(format!("{path}={other}")),
    }
}

/// In the order in which they run.
pub(super) fn containers(pod: &Value) -> Vec<&Value> {
    items(&pod["spec"]["initContainers"]).iter().chain(items(&pod["spec"]["containers"])).collect()
}

/// The variables of a container. Fails while a Secret or a ConfigMap is missing.
pub(super) fn variables(pod: &Value, container: &Value) -> Outcome<BTreeMap<String, String>> {
    let mut variables = BTreeMap::from([
        ("KUBERNETES_SERVICE_HOST".to_owned(), API_SERVICE.to_owned()),
        ("KUBERNETES_SERVICE_PORT".to_owned(), "443".to_owned()),
    ]);
    for source in items(&container["envFrom"]) {
        let data = match source["secretRef"]["name"].as_str() {
            Some(name) => api::secret(name)?,
            None => api::config_map(string(&source["configMapRef"]["name"]))?,
        };
        for (name, bytes) in data {
            variables.insert(name, String::from_utf8(bytes)?);
        }
    }

    for variable in items(&container["env"]) {
        let from = &variable["valueFrom"];
        let value = if from.is_null() {
            expand(string(&variable["value"]), &variables)
        } else if from["fieldRef"].is_object() {
            field(pod, &from["fieldRef"])?
        } else {
            let is_secret = from["secretKeyRef"].is_object();
            let reference = &from[if is_secret { "secretKeyRef" } else { "configMapKeyRef" }];
            let name = string(&reference["name"]);
            let data = if is_secret { api::secret(name) } else { api::config_map(name) };
            match data.ok().and_then(|mut data| data.remove(string(&reference["key"]))) {
                Some(bytes) => String::from_utf8(bytes)?,
                None if reference["optional"] == true => continue,
                None => return Err(format!("{reference} is missing").into()),
            }
        };
        variables.insert(string(&variable["name"]).to_owned(), value);
    }
    Ok(variables)
}

/// The value of a `fieldRef`, such as `status.podIP` or `metadata.labels['name']`.
pub(super) fn field(pod: &Value, reference: &Value) -> Outcome<String> {
    let path = string(&reference["fieldPath"]);
    let (names, key) = path.split_once("['").unwrap_or((path, ""));
    let value = names.split('.').fold(pod, |value, name| &value[name]);
    match key.strip_suffix("']") {
        Some(key) => Ok(string(&value[key]).to_owned()),
        None => Ok(value.as_str().ok_or_else(|| format!("the pod has no text at {path}"))?.to_owned()),
    }
}

/// Replaces `$(NAME)` if the variable exists. `$$` stands for `$`.
pub(super) fn expand(text: &str, variables: &BTreeMap<String, String>) -> String {
    let (mut expanded, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('$') {
        expanded.push_str(before);
        let reference = after.strip_prefix('(').and_then(|inside| inside.split_once(')'));
        if let Some((value, following)) =
            reference.and_then(|(name, following)| Some((variables.get(name)?, following)))
        {
            expanded.push_str(value);
            rest = following;
        } else {
            expanded.push('$');
            rest = after.strip_prefix('$').unwrap_or(after);
        }
    }
    expanded + rest
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn variables_are_expanded_as_the_kubelet_does() {
        let variables = BTreeMap::from([("A".to_owned(), "1".to_owned())]);
        assert_eq!(expand("$(A) $$(A) $(B) ${A} $(A $", &variables), "1 $(A) $(B) ${A} $(A $");
    }

    #[test]
    fn a_field_names_a_text_or_a_label() {
        let pod = json!({"metadata": {"name": "a-0", "labels": {"a.io/index": "0"}}});
        let read = |path: &str| field(&pod, &json!({"fieldPath": path})).ok();
        assert_eq!(read("metadata.name").as_deref(), Some("a-0"));
        assert_eq!(read("metadata.labels['a.io/index']").as_deref(), Some("0"));
        assert_eq!(read("status.podIP"), None);
    }

    #[test]
    fn unknown_fields_and_values_are_refused() {
        let is_accepted = |container: Value| check(&json!({"spec": {"containers": [container]}})).is_ok();
        assert!(is_accepted(json!({"name": "a", "livenessProbe": {"httpGet": {"port": 1, "scheme": "HTTP"}}})));
        assert!(!is_accepted(json!({"livenessProbe": {"httpGet": {"scheme": "HTTPS"}}})));
        assert!(!is_accepted(json!({"volumeMounts": [{"name": "a", "subPath": "b"}]})));
    }
}
