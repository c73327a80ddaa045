//! Builds the response with which a request fails, for any API and version. This module does no IO.
//!
//! Clients look for their topics, partitions and groups in the response. So each array of the response that has error
//! codes gets one entry for each entry of the request's array, with the same names and ids.

use kafka_protocol::{ResponseError, messages::ApiKey};
use milena_protocol::{
    definitions::{self, Field, Type},
    errors,
};

use super::message::{Request, Struct, Value, in_version, is_topic_name};

/// Returns the body, and the number of its error codes. `None` if it has no place for the error, as for a Metadata
/// request without topics.
pub(super) fn response<'a>(request: &Request<'a>, code: i16) -> Option<(Struct<'a>, u32)> {
    let (key, version) = (request.head.key, request.head.version);
    let mut failure = Failure { version, code, is_innermost_only: is_innermost_only(key, code), errors: 0 };
    let body = failure.fill(definitions::response(key)?.fields(), request.schema.fields(), &request.body);
    (failure.errors > 0).then_some((body, failure.errors))
}

/// Whether clients act on this error only if it belongs to a topic or a partition, and not to the whole response.
fn is_innermost_only(key: i16, code: i16) -> bool {
    use ResponseError as E;
    let Some(error) = ResponseError::try_from_code(code) else { return false };
    match ApiKey::try_from(key) {
        Ok(ApiKey::Fetch) => {
            !matches!(error, E::FetchSessionIdNotFound | E::InvalidFetchSessionEpoch | E::FetchSessionTopicIdError)
        }
        Ok(ApiKey::ShareFetch | ApiKey::ShareAcknowledge) => !matches!(
            error,
            E::ShareSessionNotFound
                | E::InvalidShareSessionEpoch
                | E::ShareSessionLimitReached
                | E::GroupAuthorizationFailed
        ),
        Ok(ApiKey::Metadata) => error != E::RebootstrapRequired,
        Ok(ApiKey::OffsetFetch) => matches!(
            error,
            E::UnstableOffsetCommit | E::UnknownTopicOrPartition | E::UnknownTopicId | E::TopicAuthorizationFailed
        ),
        _ => false,
    }
}

struct Failure {
    version: i16,
    code: i16,
    is_innermost_only: bool,
    errors: u32,
}

impl Failure {
    /// Sets the errors and the arrays of one struct of the response. `asked` is the matching struct of the request.
    fn fill<'a>(&mut self, fields: &[Field], asked_fields: &[Field], asked: &Struct<'a>) -> Struct<'a> {
        let version = self.version;
        let asked_array = in_version(asked_fields, version).find(|field| field.is_array);
        let has_entries = |field: &Field| field.is_array && has_error_code(&field.fields, version);
        let is_innermost = asked_array.is_none() || !in_version(fields, version).any(has_entries);
        let has_error = !self.is_innermost_only || is_innermost;
        let mut values = Vec::new();
        for field in in_version(fields, version) {
            let value = if has_entries(field) {
                let (entry_fields, entries) = asked_entries(field, version, asked_array, asked);
                Value::Array(entries.into_iter().map(|entry| self.entry(&field.fields, entry_fields, entry)).collect())
            } else if has_error && is_error_code(field) {
                self.errors += 1;
                Value::Number(self.code.into())
            } else if has_error && field.name.ends_with("ErrorMessage") {
                Value::Bytes(errors::of_code(self.code).message.as_bytes())
            } else if is_unknown_after_error(field) {
                Value::Number(-1)
            } else if field.name == "CurrentLeader" {
                Value::Struct(Struct(vec![("LeaderId", Value::Number(-1)), ("LeaderEpoch", Value::Number(-1))]))
            } else {
                continue;
            };
            values.push((field.name, value));
        }
        Struct(values)
    }

    /// The entry of the response for one entry of the request.
    fn entry<'a>(&mut self, fields: &[Field], asked_fields: &[Field], asked: &Value<'a>) -> Value<'a> {
        let version = self.version;
        let mut keys = in_version(fields, version).filter_map(|field| Some((field, key_name(field)?)));
        let (mut values, rest): (Vec<_>, _) = if let Value::Struct(asked) = asked {
            let copy = |(field, name): (&Field, &str)| {
                let source = in_version(asked_fields, version).find(|it| key_name(it) == Some(name))?;
                Some((field.name, asked.get(source.name)?.clone()))
            };
            (keys.filter_map(copy).collect(), self.fill(fields, asked_fields, asked))
        } else {
            // The request has only a name or a partition's index.
            let key = keys.next().map(|(field, _)| (field.name, asked.clone()));
            (key.into_iter().collect(), self.fill(fields, &[], &Struct::default()))
        };
        values.extend(rest.0);
        Value::Struct(Struct(values))
    }
}

/// The entries of the request that an array of the response stands for, and their fields. In nearly all APIs, they are
/// those of `first_array`.
fn asked_entries<'f, 'v, 'a>(
    array: &Field,
    version: i16,
    first_array: Option<&'f Field>,
    asked: &'v Struct<'a>,
) -> (&'f [Field], Vec<&'v Value<'a>>) {
    let Some(first) = first_array else { return (&[], Vec::new()) };
    let elements = |asked: &'v Struct<'a>, name: &str| asked.get(name).map(Value::elements).unwrap_or_default();
    let entries = elements(asked, first.name).iter();
    match array.struct_name {
        // Version 3 adds a top-level error code. Java's client reads it only if the response has no log dir.
        Some("DescribeLogDirsResult") if version < 3 => (&[], vec![&Value::Bytes(&[])]),
        Some("DescribeLogDirsResult") => (&[], Vec::new()),
        Some("AlterUserScramCredentialsResult") => {
            (&first.fields, entries.chain(elements(asked, "Upsertions")).collect())
        }
        Some("AlterReplicaLogDirTopicResult") => {
            let topics = |dir: &'v Value<'a>| if let Value::Struct(dir) = dir { elements(dir, "Topics") } else { &[] };
            let fields = first.fields.iter().find(|field| field.is_array).map_or(&[][..], |field| &field.fields);
            (fields, entries.flat_map(topics).collect())
        }
        _ => (&first.fields, entries.collect()),
    }
}

/// If the field identifies an entry, returns a name that is the same in requests and responses.
fn key_name(field: &Field) -> Option<&'static str> {
    match field.name {
        "Entity" => Some(field.name),
        _ if field.is_array || field.name.ends_with("ErrorMessage") => None,
        _ if is_topic_name(field) => Some("Topic"),
        "Index" | "Partition" | "PartitionId" | "PartitionIndex" => Some("Partition"),
        "User" => Some("Name"),
        "ResourceType" | "ProducerId" | "TopicId" => Some(field.name),
        _ => (field.kind == Type::String).then_some(field.name),
    }
}

fn is_error_code(field: &Field) -> bool {
    field.name.ends_with("ErrorCode")
}

fn has_error_code(fields: &[Field], version: i16) -> bool {
    in_version(fields, version).any(|field| is_error_code(field) || has_error_code(&field.fields, version))
}

/// Whether the field is an offset, an id or an epoch whose default of 0 would be a valid value.
fn is_unknown_after_error(field: &Field) -> bool {
    let is_id = ["NodeId", "Port", "LeaderId", "ProducerEpoch"].contains(&field.name);
    !field.is_array && field.default.is_none() && (field.kind == Type::Int64 || is_id)
}

#[cfg(test)]
mod tests {
    use milena_protocol::{api, definitions::sample, guard};

    use super::{super::message::Head, *};

    /// The values of a message that name a topic, a partition or a group, in their order.
    fn names<'a>(fields: &[Field], values: &Struct<'a>, depth: usize, found: &mut Vec<Value<'a>>) {
        let others = ["ForgottenTopicsData", "Assignments", "Cursor"];
        let mut fields: Vec<_> = fields.iter().filter(|field| !others.contains(&field.name)).collect();
        fields.sort_by_key(|field| (field.is_array, field.kind == Type::Uuid));
        for field in fields {
            let Some(value) = values.get(field.name) else { continue };
            let is_partition = field.kind == Type::Int32
                && "Index Partition Partitions PartitionId PartitionIndex PartitionIndexes"
                    .split(' ')
                    .any(|it| it == field.name);
            let is_name =
                is_partition || field.name == "TopicId" || matches!(field.entity, Some("topicName" | "groupId"));
            for element in if field.is_array { value.elements() } else { std::slice::from_ref(value) } {
                match element {
                    Value::Struct(inner) => names(&field.fields, inner, depth + 1, found),
                    Value::Null | Value::Bytes([]) => {}
                    Value::Number(0) if field.kind == Type::Uuid => {}
                    _ if is_name && (depth > 0 || field.is_array) => found.push(element.clone()),
                    _ => {}
                }
            }
        }
    }

    #[test]
    fn every_api_and_version_fails_with_the_names_of_its_request() {
        // Their responses have one error code, and no entry for a topic.
        let without_entries =
            "Heartbeat StreamsGroupTopologyDescriptionUpdate DescribeLogDirs ListPartitionReassignments";
        let mut names_compared = 0;
        for api in api::APIS {
            let (schema, response_schema) =
                (definitions::request(api.key).unwrap(), definitions::response(api.key).unwrap());
            for version in schema.versions.first..=api.max {
                let (label, mut failures) = (format!("{} v{version}", api.name), 0);
                for seed in 0..12 {
                    let body = sample::request(api.key, version, seed);
                    let frame = milena_net::kafka::request_frame("shop", api.key, version, &body).unwrap();
                    let frame = &frame[..];
                    let request = Request::read(Head::read(frame).unwrap(), frame).expect(&label);
                    let Some((body, _)) = response(&request, 7) else { continue };
                    failures += 1;

                    let frame = request.response_frame(&body).unwrap();
                    let start = 8 + api::response_header_version(api.key, version) as usize;
                    let measured = guard::check_response(api.key, version, &frame[start..]);
                    assert_eq!(measured, Ok(()), "{label}");
                    if !without_entries.split(' ').any(|end| api.name.ends_with(end)) {
                        let (mut asked, mut echoed) = (Vec::new(), Vec::new());
                        names(schema.fields(), &request.body, 0, &mut asked);
                        names(response_schema.fields(), &request.read_response(&frame).unwrap(), 0, &mut echoed);
                        assert_eq!(asked, echoed, "{label}");
                        names_compared += asked.len();
                    }
                }
                assert!(failures > 0, "{label} cannot fail");
            }
        }
        assert!(names_compared > 1000, "{names_compared}");
    }
}
