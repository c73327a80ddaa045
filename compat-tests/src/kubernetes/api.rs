//! Plain HTTP, for probes and for the API server. `kubectl proxy` adds TLS and the administrator's token.

use std::{
    collections::BTreeMap,
    io::{Read as _, Write as _},
    net::TcpStream,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use milena_test_nodes::try_until;
use serde_json::Value;

use crate::Outcome;

pub(super) const NAMESPACE: &str = "streams";
/// The port of `kubectl proxy`, in the test's own network.
pub(super) const PROXY_PORT: u16 = 8001;
/// How long one step of a test may take on a busy machine.
pub(super) const PATIENCE: Duration = Duration::from_mins(5);
/// Interval of all polling.
pub(super) const TICK: Duration = Duration::from_millis(200);

/// The content of a ConfigMap or a Secret.
pub(super) type Data = BTreeMap<String, Vec<u8>>;

/// Sends one request, and returns the status and the body. HTTP/1.0 has no chunks.
pub(crate) fn http(address: &str, method: &str, path: &str, body: &str, timeout: Duration) -> Outcome<(u16, String)> {
    let mut stream = TcpStream::connect_timeout(&address.parse()?, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    let kind = if method == "PATCH" { "merge-patch+json" } else { "json" };
    let headers = format!("Host: {address}\r\nContent-Type: application/{kind}\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{method} {path} HTTP/1.0\r\n{headers}\r\n\r\n{body}").as_bytes())?;

    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (head, body) = answer.split_once("\r\n\r\n").ok_or("the answer is not HTTP")?;
    Ok((head.split(' ').nth(1).ok_or("the answer has no status")?.parse()?, body.to_owned()))
}

/// Calls the API server. A path without a leading slash is in the core API of the test's namespace.
pub(super) fn call(method: &str, path: &str, body: &Value) -> Outcome<Value> {
    let path = if path.starts_with('/') { path.to_owned() } else { format!("/api/v1/namespaces/{NAMESPACE}/{path}") };
    let body = if body.is_null() { String::new() } else { body.to_string() };
    match http(&format!("127.0.0.1:{PROXY_PORT}"), method, &path, &body, PATIENCE)? {
        (200..300, answer) => Ok(serde_json::from_str(&answer).unwrap_or_default()),
        (status, answer) => Err(format!("{method} {path}: {status} {}", answer.trim()).into()),
    }
}

pub(super) fn get(path: &str) -> Outcome<Value> {
    call("GET", path, &Value::Null)
}

pub(super) fn list(path: &str) -> Outcome<Vec<Value>> {
    Ok(items(&get(path)?["items"]).to_vec())
}

pub(super) fn config_map(name: &str) -> Outcome<Data> {
    Ok(entries(&get(&format!("configmaps/{name}"))?["data"])
        .map(|(key, value)| (key.to_owned(), value.into()))
        .collect())
}

pub(super) fn secret(name: &str) -> Outcome<Data> {
    let mut data = Data::new();
    for (key, value) in entries(&get(&format!("secrets/{name}"))?["data"]) {
        data.insert(key.to_owned(), STANDARD.decode(value)?);
    }
    Ok(data)
}

/// Empty if the value is absent.
pub(super) fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Empty if the value is absent.
pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// The entries of a map of strings.
pub(super) fn entries(value: &Value) -> impl Iterator<Item = (&str, &str)> {
    value.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), string(value)))
}

pub(super) fn name_of(object: &Value) -> &str {
    string(&object["metadata"]["name"])
}

pub(super) fn uid_of(object: &Value) -> &str {
    string(&object["metadata"]["uid"])
}

pub(super) fn is_ready(pod: &Value) -> bool {
    let is_true = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
    pod["metadata"]["deletionTimestamp"].is_null() && items(&pod["status"]["conditions"]).iter().any(is_true)
}

/// Repeats an attempt until it succeeds.
pub(super) fn until<T>(what: &str, attempt: impl FnMut() -> Outcome<T>) -> Outcome<T> {
    try_until(PATIENCE, TICK, attempt).map_err(|error| format!("waited in vain: {what}: {error}").into())
}
