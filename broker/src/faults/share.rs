//! Keeps a share session intact when a rule fails one of its requests. This module does no IO.
//!
//! After an error, the client goes on with the session's next epoch, and does not name its partitions again.
//! Source: `ShareSessionHandler.handleResponse`.

use kafka_protocol::messages::ApiKey;
use milena_protocol::TopicIdPartition;

use super::message::{Request, Struct, Value};

/// Without these fields, a request neither acknowledges nor acquires records, and does not wait.
const FIELDS_FOR_RECORDS: [&str; 3] = ["AcknowledgementBatches", "MaxRecords", "MaxWaitMs"];

/// Returns the group id and the member id if the request is a ShareFetch in an existing session.
pub(super) fn fetching_member<'a>(request: &Request<'a>) -> Option<(&'a str, &'a str)> {
    let continues_session = matches!(request.body.get("ShareSessionEpoch"), Some(Value::Number(1..)));
    if request.head.key != ApiKey::ShareFetch as i16 || !continues_session {
        return None;
    }
    let text = |name| match request.body.get(name)? {
        Value::Bytes(bytes) => str::from_utf8(bytes).ok(),
        _ => None,
    };
    text("GroupId").zip(text("MemberId"))
}

/// Adds the session's partitions to a ShareFetch, so that they get the error too.
pub(super) fn add_partitions(request: &mut Request<'_>, partitions: &[TopicIdPartition]) {
    for &TopicIdPartition { topic_id, partition } in partitions {
        let topic_id = ("TopicId", Value::Number(topic_id.as_u128() as i128));
        let new_topic = Struct(vec![topic_id, ("Partitions", Value::Array(Vec::new()))]);
        if let Some(topic) = find_or_add(&mut request.body, "Topics", new_topic) {
            find_or_add(topic, "Partitions", Struct(vec![("PartitionIndex", Value::Number(partition.into()))]));
        }
    }
}

/// Returns a copy of a share request that only updates the session. Returns `None` for other APIs.
pub(super) fn session_update<'a>(request: &Request<'a>) -> Option<Struct<'a>> {
    request.body.get("ShareSessionEpoch")?;
    let mut body = request.body.clone();
    remove_fields_for_records(&mut body);
    Some(body)
}

/// Looks up `new` in an array by its first field, and appends it if it is missing. Returns the entry.
fn find_or_add<'s, 'a>(parent: &'s mut Struct<'a>, array: &str, new: Struct<'a>) -> Option<&'s mut Struct<'a>> {
    let (_, Value::Array(entries)) = parent.0.iter_mut().find(|(name, _)| *name == array)? else { return None };
    let found = entries.iter().position(|entry| matches!(entry, Value::Struct(it) if it.0.first() == new.0.first()));
    let index = found.unwrap_or_else(|| {
        entries.push(Value::Struct(new));
        entries.len() - 1
    });
    if let Value::Struct(entry) = &mut entries[index] { Some(entry) } else { None }
}

fn remove_fields_for_records(fields: &mut Struct<'_>) {
    fields.0.retain(|(name, _)| !FIELDS_FOR_RECORDS.contains(name));
    for (_, value) in &mut fields.0 {
        let Value::Array(entries) = value else { continue };
        for entry in entries {
            if let Value::Struct(inner) = entry {
                remove_fields_for_records(inner);
            }
        }
    }
}
