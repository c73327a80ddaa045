//! Checks the schema ids of a batch. `docs/internals/decisions/0023-schema-validation.md` has the rules.
//!
//! The first pass over the records only collects their distinct ids. A second pass lists the records of a rejected batch.
//!
//! The leader reads the ids while it has the batch decompressed for its other checks. It caches the ids that have
//! passed, until the registry's topic changes. A broker without `schema.registry.listener` loads its own copy of the
//! schemas when it first has to check an id.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use milena_metadata::topic_config::{RequiredSubject, required_subjects};
use milena_protocol::Timestamp;
use milena_protocol::records::{RecordView, Records};
use milena_replica::replica::partition::Partition;
use milena_schema::wire::{KEY_HEADER, SchemaId, VALUE_HEADER, id_at_start};
use milena_storage::{AppendOrigin, Prepared};

use super::{ProduceError, code_of, error_of_validation};
use crate::node::Node;
use crate::registry_topic::is_registered;

/// Maximum distinct schemas in a batch.
const SCHEMAS_MAX: usize = 1_000;
/// Maximum rejected records that a response lists.
const LISTED_MAX: usize = 1_000;
/// The name and the header of each field.
const FIELDS: [(&str, &str); 2] = [("key", KEY_HEADER), ("value", VALUE_HEADER)];

/// The subject of each of the [`FIELDS`], if it is checked.
type Subjects = [Option<RequiredSubject>; 2];
/// The position of a field in [`FIELDS`], and the schema that it names.
type Use = (usize, SchemaId);

/// What a checked field of a record names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Named {
    Schema(SchemaId),
    Nothing,
    MalformedHeader,
}

/// The result of the first pass.
#[derive(Debug, Default)]
struct Found {
    /// Has one more than [`SCHEMAS_MAX`] if the batch names too many.
    uses: BTreeSet<Use>,
    has_unnamed: bool,
}

/// Validates a batch, and refuses it unless all its records name registered schemas. A batch with another fault is
/// returned, so that the append reports that fault.
pub(super) async fn prepare(
    node: &Node,
    partition: &Partition,
    records: BytesMut,
    origin: AppendOrigin,
    now: Timestamp,
) -> Result<Prepared, ProduceError> {
    // Only this error makes a producer look for the new leader.
    partition.check_leader(-1).map_err(|error| code_of(&error))?;
    let subjects = required_subjects(&node.image(), &partition.topic_partition.topic);
    let (prepared, found) = {
        let validator = partition.validator(&records).await;
        let found = RefCell::default();
        let inspector = |records: Records<'_>| _ = found.replace(collect(records, &subjects));
        (validator.prepare(records, origin, now, Some(&inspector)), found.take())
    };
    if !prepared.is_valid() {
        return Ok(prepared);
    }

    let reasons = match refused_uses(node, &subjects, &found.uses).await {
        Ok(reasons) => reasons,
        // A retry would not help these records.
        Err(_) if found.has_unnamed => BTreeMap::new(),
        Err(reason) => {
            let message = format!("The schema ids of the records cannot be checked now: {reason}.");
            return Err(ProduceError { message: Some(message), ..ResponseError::NotEnoughReplicas.into() });
        }
    };
    if found.has_unnamed || !reasons.is_empty() {
        let validator = partition.validator(prepared.records()).await;
        let error = RefCell::new(ResponseError::InvalidRecord.into());
        let inspector = |records: Records<'_>| _ = error.replace(rejection(records, &subjects, &reasons));
        validator.inspect(&prepared, &inspector).map_err(|error| error_of_validation(&error, -1))?;
        return Err(ProduceError { log_start_offset: partition.log_start_offset(), ..error.into_inner() });
    }
    if found.uses.len() > SCHEMAS_MAX {
        let message = format!("The batch names more than {SCHEMAS_MAX} schemas.");
        return Err(ProduceError { message: Some(message), ..ResponseError::MessageTooLarge.into() });
    }
    Ok(prepared)
}

/// The reason for each use that is not allowed. The error says why the schemas cannot be read.
async fn refused_uses(node: &Node, subjects: &Subjects, uses: &BTreeSet<Use>) -> Result<BTreeMap<Use, String>, String> {
    let with_subjects = uses.iter().filter_map(|(field, id)| Some((*field, subjects[*field].as_ref()?, *id)));
    let unknown = with_subjects.filter(|(_, subject, id)| !node.schema_checks.has_passed(subject, *id));
    let (uses, schemas): (Vec<Use>, Vec<_>) =
        unknown.map(|(field, subject, id)| ((field, id), (subject.clone(), id))).unzip();
    if uses.is_empty() {
        return Ok(BTreeMap::new());
    }

    let topic = node.config.schema_topic();
    if !is_registered(&node.image(), topic) {
        return Err(format!(
            "no broker has a schema registry with the topic {topic}. Set schema.registry.listener on a broker, and the \
             same schema.registry.topic on all"
        ));
    }
    let verdicts = node.schema_checks.ask(schemas).await?;
    let reasons: BTreeMap<_, _> =
        uses.into_iter().zip(verdicts).filter_map(|(one, reason)| Some((one, reason?))).collect();
    let image = node.image();
    let is_copy = image.topics.by_name(topic).is_some_and(|topic| image.mirrors.refuses_writes(topic.id, 0).is_some());
    match reasons.values().next() {
        Some(reason) if is_copy => Err(format!("{reason}, but a mirror or a restore may still bring it to {topic}")),
        _ => Ok(reasons),
    }
}

/// Calls `each` with everything that the checked fields of a record name.
fn visit(record: &RecordView<'_>, subjects: &Subjects, mut each: impl FnMut(usize, Named)) {
    // A tombstone passes, whatever its key.
    let Some(value) = record.value else { return };
    for (field, bytes) in [record.key, Some(value)].into_iter().enumerate() {
        let Some(bytes) = bytes.filter(|_| subjects[field].is_some()) else { continue };
        let (mut has_header, mut has_null) = (false, false);
        for header in record.headers.clone().filter(|header| header.key == FIELDS[field].1.as_bytes()) {
            has_null |= header.value.is_none();
            let Some(header) = header.value else { continue };
            has_header = true;
            each(field, id_at_start(header).map_or(Named::MalformedHeader, Named::Schema));
        }
        // A client that finds a null header reads the id in the payload.
        if !has_header || has_null {
            each(field, id_at_start(bytes).map_or(Named::Nothing, Named::Schema));
        }
    }
}

fn collect(records: Records<'_>, subjects: &Subjects) -> Found {
    let (mut found, mut last) = (Found::default(), [None; 2]);
    for record in records {
        // The batch's structure has been checked.
        let Ok(record) = record else { return Found { has_unnamed: true, ..found } };
        visit(&record, subjects, |field, named| match named {
            Named::Schema(id) if last[field] == Some(id) || found.uses.len() > SCHEMAS_MAX => {}
            Named::Schema(id) => {
                last[field] = Some(id);
                found.uses.insert((field, id));
            }
            Named::Nothing | Named::MalformedHeader => found.has_unnamed = true,
        });
    }
    found
}

/// INVALID_RECORD, with the first fault of each rejected record.
fn rejection(records: Records<'_>, subjects: &Subjects, reasons: &BTreeMap<Use, String>) -> ProduceError {
    let reason_of = |field: usize, named| {
        let (name, header) = FIELDS[field];
        match named {
            Named::Schema(id) => {
                reasons.get(&(field, id)).map(|reason| format!("The record's {name} is invalid: {reason}."))
            }
            Named::MalformedHeader => Some(format!("The record's header {header} does not begin with a schema id.")),
            Named::Nothing => Some(format!(
                "The record's {name} does not begin with a schema id, and the record has no header {header}. The topic \
                 has confluent.{name}.schema.validation=true, so use a serializer for the schema registry."
            )),
        }
    };
    let faults = records.map_while(Result::ok).zip(0..).filter_map(|(record, index)| {
        let mut first = None;
        visit(&record, subjects, |field, named| first = first.take().or_else(|| reason_of(field, named)));
        Some((index, first?))
    });
    let record_errors: Vec<(i32, String)> = faults.take(LISTED_MAX).collect();
    let message =
        record_errors.first().map(|(index, reason)| format!("Record {index} of the batch is rejected. {reason}"));
    ProduceError { message, record_errors, ..ResponseError::InvalidRecord.into() }
}

#[cfg(test)]
mod tests {
    use milena_protocol::BatchView;
    use milena_protocol::records::{BatchBuilder, Header, records};
    use milena_schema::wire::join;

    use super::*;

    /// A key, a value, and the values of the header `__value_schema_id`.
    type Record<'a> = (Option<&'a [u8]>, Option<&'a [u8]>, &'a [Option<&'a [u8]>]);

    fn with_records<T>(all: &[Record<'_>], then: impl FnOnce(Records<'_>) -> T) -> T {
        let mut batch = BatchBuilder::new();
        for (key, value, headers) in all {
            batch.append(
                0,
                *key,
                *value,
                headers.iter().map(|value| Header { key: VALUE_HEADER.as_bytes(), value: *value }),
            );
        }
        let batch = batch.build().unwrap();
        then(records(BatchView::parse(&batch).unwrap().record_bytes(), all.len() as i32))
    }

    fn both() -> Subjects {
        ["t-key", "t-value"].map(|name| Some(RequiredSubject::Named(name.to_owned())))
    }

    #[test]
    fn a_rejection_lists_each_record_with_an_unregistered_or_missing_id() {
        let (good, bad) = (join(1, b"x"), join(2, b"x"));
        let (good, bad, plain) = (Some(&good[..]), Some(&bad[..]), Some(&b"plain"[..]));
        let cases: [(Record<'_>, bool); 12] = [
            ((good, good, &[]), false),
            ((None, good, &[]), false),
            ((plain, None, &[]), false),
            ((None, plain, &[good]), false),
            ((None, good, &[None]), false),
            ((plain, good, &[]), true),
            ((good, bad, &[]), true),
            ((None, Some(b""), &[]), true),
            ((None, good, &[plain]), true),
            ((None, plain, &[good, None]), true),
            ((None, good, &[bad, good]), true),
            ((None, good, &[good, bad]), true),
        ];
        let reasons = BTreeMap::from([((1, SchemaId::Id(2)), "unknown".to_owned())]);
        let error = with_records(&cases.map(|(record, _)| record), |records| rejection(records, &both(), &reasons));
        let expected: Vec<i32> =
            (0..).zip(cases).filter(|(_, (_, is_listed))| *is_listed).map(|(index, _)| index).collect();
        assert_eq!(error.record_errors.iter().map(|(index, _)| *index).collect::<Vec<_>>(), expected);

        for (record, is_listed) in cases {
            let found = with_records(&[record], |records| collect(records, &both()));
            assert_eq!(found.has_unnamed || found.uses.contains(&(1, SchemaId::Id(2))), is_listed, "{record:?}");
        }
    }

    #[test]
    fn the_memory_for_a_batch_is_bounded() {
        let values: Vec<Vec<u8>> = (1..3_000).map(|id| join(id, b"")).collect();
        let all: Vec<Record<'_>> =
            values.iter().map(|value| (Some(&b"plain"[..]), Some(&value[..]), &[][..])).collect();
        assert_eq!(with_records(&all, |records| collect(records, &both())).uses.len(), SCHEMAS_MAX + 1);
        assert_eq!(
            with_records(&all, |records| rejection(records, &both(), &BTreeMap::new())).record_errors.len(),
            LISTED_MAX
        );
    }
}
