//! The Secrets and ConfigMaps of Kubernetes as values of a configuration.
//!
//! Source of the syntax: Strimzi's `KubernetesSecretConfigProvider` and `KubernetesConfigMapConfigProvider`. Unlike in
//! Strimzi, a key that matches nothing is an error, and not an empty value.

use std::collections::{BTreeMap, btree_map::Entry};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use milena_jvm::Pattern;
use milena_net::kubernetes::Api;
use serde_json::Value;

/// The kind of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Secret,
    ConfigMap,
}

/// `${provider:[namespace/]name:keys}`
pub(super) struct Reference<'a> {
    pub(super) kind: Kind,
    /// `[namespace/]name`
    pub(super) object: &'a str,
    /// One key, or a pattern with `*`, `?` and `[…]`.
    pub(super) keys: &'a str,
    /// The text between the values of several keys.
    pub(super) separator: &'a str,
}

/// Reads each object once, so that a key and its certificate belong together even while their Secret is replaced.
#[derive(Default)]
pub(super) struct Objects {
    api: Option<Api>,
    by_path: BTreeMap<String, Value>,
}

impl Objects {
    /// Blocks while it asks the API server. An error contains no value of the object.
    pub(super) fn read(&mut self, reference: &Reference<'_>) -> Result<String, String> {
        let api = self.api.take().map_or_else(Api::in_pod, Ok)?;
        let api = self.api.insert(api);
        let object = match self.by_path.entry(reference.path(api.namespace())?) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let object = api.get(entry.key()).map_err(|error| error.to_string())?;
                entry.insert(object)
            }
        };
        reference.value_in(object)
    }
}

impl Reference<'_> {
    fn path(&self, own_namespace: &str) -> Result<String, String> {
        let (namespace, name) = self.object.split_once('/').unwrap_or((own_namespace, self.object));
        let is_letter = |char: char| char.is_ascii_lowercase() || char.is_ascii_digit();
        let is_name =
            |text: &str| text.starts_with(is_letter) && text.chars().all(|char| is_letter(char) || ".-".contains(char));
        if !is_name(namespace) || !is_name(name) {
            return Err(
                "write NAMESPACE/NAME:KEY or NAME:KEY as the Kubernetes reference, with the names in lower case"
                    .to_owned(),
            );
        }
        let resource = match self.kind {
            Kind::Secret => "secrets",
            Kind::ConfigMap => "configmaps",
        };
        Ok(format!("/api/v1/namespaces/{namespace}/{resource}/{name}"))
    }

    /// Joins the values of the matching keys, in the order of the keys.
    fn value_in(&self, object: &Value) -> Result<String, String> {
        let pattern =
            glob(self.keys).ok_or_else(|| format!("{} is neither a key nor a pattern that matches keys", self.keys))?;
        let mut values = BTreeMap::new();
        for (key, value) in object["data"].as_object().into_iter().flatten() {
            if pattern.matches(key).map_err(|error| error.to_string())? {
                values.insert(key, self.text(value).ok_or_else(|| format!("the value of {key} is not text"))?);
            }
        }
        if values.is_empty() {
            return Err(format!("the {:?} has no key {}", self.kind, self.keys));
        }
        Ok(values.into_values().collect::<Vec<_>>().join(self.separator))
    }

    fn text(&self, value: &Value) -> Option<String> {
        match self.kind {
            Kind::Secret => String::from_utf8(STANDARD.decode(value.as_str()?).ok()?).ok(),
            Kind::ConfigMap => value.as_str().map(str::to_owned),
        }
    }
}

/// Translates a glob of Java. Braces are left out, because the first `}` ends a reference.
fn glob(text: &str) -> Option<Pattern> {
    if !text.chars().all(|char| char.is_ascii_alphanumeric() || "-_.*?[]!".contains(char)) {
        return None;
    }
    Pattern::new(&text.replace('.', r"\.").replace('*', ".*").replace('?', ".").replace("[!", "[^")).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn secret<'a>(object: &'a str, keys: &'a str) -> Reference<'a> {
        Reference { kind: Kind::Secret, object, keys, separator: "+" }
    }

    #[test]
    fn a_reference_names_one_object() {
        assert_eq!(secret("shop/a.b-1", "").path("own").unwrap(), "/api/v1/namespaces/shop/secrets/a.b-1");
        let map = Reference { kind: Kind::ConfigMap, ..secret("a", "") };
        assert_eq!(map.path("own").unwrap(), "/api/v1/namespaces/own/configmaps/a");
        for object in ["", "shop/", "/a", "a/b/c", "../a", "shop/..", "a?watch=1", "a%2fb", "Upper"] {
            assert!(secret(object, "").path("own").is_err(), "{object}");
        }
    }

    #[test]
    fn matching_values_are_joined_in_the_order_of_their_keys() {
        let object = json!({"data": {
            "b.crt": STANDARD.encode("B"),
            "a.crt": STANDARD.encode("A\n"),
            "a-crt": STANDARD.encode("other"),
            "a.p12": STANDARD.encode([0xff_u8]),
            "damaged": "top-secret!",
        }});
        for (keys, expected) in [
            ("a.crt", Ok("A\n")),
            ("*.crt", Ok("A\n+B")),
            ("a?crt", Ok("other+A\n")),
            ("[b-c].crt", Ok("B")),
            ("[!b].crt", Ok("A\n")),
            ("crt", Err("the Secret has no key crt")),
            ("*.key", Err("the Secret has no key *.key")),
            ("a.*", Err("the value of a.p12 is not text")),
            ("damaged", Err("the value of damaged is not text")),
            ("[a", Err("[a is neither a key nor a pattern that matches keys")),
            ("a|b", Err("a|b is neither a key nor a pattern that matches keys")),
        ] {
            assert_eq!(secret("a", keys).value_in(&object), expected.map(str::to_owned).map_err(str::to_owned));
        }
        assert!(secret("a", "*").value_in(&json!([])).is_err());
    }
}
