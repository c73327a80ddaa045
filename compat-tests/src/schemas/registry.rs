//! A plain HTTP client of a node's registry, and the records that the cases write themselves.

use serde_json::{Value, json};

use crate::{
    Outcome,
    cluster::free_port,
    kubernetes::api::http,
    mirroring::topics,
    moving::site::Site,
    raw::Batch,
    scenarios::produce::now_ms,
    testbed::nodes::{PATIENCE, until},
    zookeeper::setup::require,
};

/// The registry's topic.
pub(super) const SCHEMAS: &str = "_schemas";

pub(crate) struct Registry {
    address: String,
}

impl Registry {
    /// Gives each node a registry before its first start. It removes SASL and the authorizer, which would require a login.
    pub(crate) fn add_to(site: &Site) -> Outcome<Vec<Self>> {
        let mut all = Vec::new();
        for id in site.all() {
            let (node, address) = (site.node(id), format!("127.0.0.1:{}", free_port()?));
            let listeners = format!("PLAINTEXT://{},CONTROLLER://{}", node.bootstrap(), node.controller());
            node.add_settings(&format!(
                "listeners={listeners}\nauthorizer.class.name=\nschema.registry.listener=http://{address}\n"
            ))?;
            all.push(Self { address });
        }
        Ok(all)
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Sends one request, and returns the status and the body. A status of 500 or more is an error.
    pub(super) fn call(&self, method: &str, path: &str, body: &Value) -> Outcome<(u16, Value)> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let (status, answer) = http(&self.address, method, path, &body, PATIENCE)?;
        require(status < 500, &format!("an answer from {}, not {status} {answer}", self.address))?;
        Ok((status, serde_json::from_str(&answer)?))
    }

    /// Repeats a request until it is answered. The status must be 200.
    pub(super) fn send(&self, method: &str, path: &str, body: &Value) -> Outcome<Value> {
        let what = format!("{method} {}{path}", self.url());
        let (status, answer) = until(&what, || self.call(method, path, body))?;
        require(status == 200, &format!("{what} succeeds, not {status} {answer}"))?;
        Ok(answer)
    }

    pub(crate) fn get(&self, path: &str) -> Outcome<Value> {
        self.send("GET", path, &Value::Null)
    }

    /// The answer to a GET must be this.
    pub(crate) fn require(&self, path: &str, expected: &Value) -> Outcome {
        let answer = self.get(path)?;
        require(answer == *expected, &format!("{}{path} is {expected}, not {answer}", self.url()))
    }

    /// Registers [`avro`] with this name, and returns its id.
    pub(crate) fn register(&self, subject: &str, name: &str) -> Outcome<i64> {
        id_in(&self.send("POST", &format!("/subjects/{subject}/versions"), &json!({"schema": avro(name)}))?)
    }

    /// Deletes a subject softly, and then for good.
    pub(super) fn erase(&self, subject: &str) -> Outcome {
        self.send("DELETE", &format!("/subjects/{subject}"), &Value::Null)?;
        self.send("DELETE", &format!("/subjects/{subject}?permanent=true"), &Value::Null).map(drop)
    }
}

/// An Avro record with this name, as registries print it.
pub(crate) fn avro(name: &str) -> String {
    format!(r#"{{"type":"record","name":"{name}","fields":[{{"name":"id","type":"int"}}]}}"#)
}

pub(super) fn id_in(answer: &Value) -> Outcome<i64> {
    Ok(answer["id"].as_i64().ok_or_else(|| format!("no id in {answer}"))?)
}

/// The record of a version, with Confluent's key. It has [`avro`] with this name.
pub(super) fn version(subject: &str, version: i64, id: i64, name: &str) -> (String, Value) {
    let key = format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":{version},"magic":1}}"#);
    (key, json!({"subject": subject, "version": version, "id": id, "schema": avro(name), "deleted": false}))
}

/// Appends one batch to [`SCHEMAS`]. The value `null` is a tombstone.
pub(super) fn append_json(site: &Site, records: &[(String, Value)]) -> Outcome {
    let bytes = |(key, value): &(String, Value)| {
        (key.clone().into_bytes(), (!value.is_null()).then(|| value.to_string().into_bytes()))
    };
    append(site, SCHEMAS, records.iter().map(bytes).collect())
}

/// Appends one batch with these keys and values to partition 0.
pub(super) fn append(site: &Site, topic: &str, records: Vec<(Vec<u8>, Option<Vec<u8>>)>) -> Outcome {
    let mut batch = Batch::new(now_ms(), &vec![""; records.len()]);
    for (record, (key, value)) in batch.records.iter_mut().zip(records) {
        (record.key, record.value) = (Some(key), value);
    }
    topics::append_batch(site, topic, 0, &batch).map(drop)
}
