//! Whether a reader's schema reads all data of a writer's. Messages match by name, and fields by number.
//!
//! Fields may be added, removed and renamed, and enums may change in any way. Imported messages count where a field
//! uses them, and may move to another package. Source: Confluent's `MessageSchemaDiff` and `FieldSchemaDiff`.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr;

use super::binary::Kind;
use super::tree::{Field, Message, join};
use super::unit::{Budget, Member, Type, Unit, VALUE_COST};
use crate::Incompatibility;

/// Maximum number of problems that one comparison reports.
const PROBLEMS_MAX: usize = 100;

pub(super) fn problems(reader: &Unit, writer: &Unit) -> Vec<Incompatibility> {
    let (ours, theirs) = (reader.file.package(), writer.file.package());
    if ours != theirs {
        let message = format!(
            "the reader has the package \"{ours}\", but the writer has \"{theirs}\": keep the package, or use a new \
             subject"
        );
        return vec![Incompatibility { rule: "PACKAGE_CHANGED", path: String::new(), message }];
    }

    let mut comparison = Comparison { package: ours, pending: Vec::new(), seen: BTreeSet::new(), problems: Vec::new() };
    for message in writer.file.messages.iter().skip(1).filter(|message| !message.is_map_entry) {
        match reader.message_named(&message.full_name) {
            Some(ours) => comparison.add(ours, Type { unit: writer, message }),
            None => comparison.report("MESSAGE_REMOVED", &message.full_name, "", |path| {
                format!(
                    "the writer has the message {path}, but the reader does not: keep the message, even if no field \
                     uses it"
                )
            }),
        }
    }

    let (budget, mut next) = (Budget::new(), 0);
    while let Some(&(ours, theirs)) = comparison.pending.get(next) {
        let cost = |message: &Message| -> usize {
            message.fields.iter().map(|field| VALUE_COST + field.options.list.len()).sum()
        };
        if budget.spend(cost(ours.message) + cost(theirs.message)).is_err() {
            let message = "the schemas are too large to compare: split them".to_owned();
            comparison.problems.push(Incompatibility { rule: "TOO_COMPLEX", path: String::new(), message });
            break;
        }
        comparison.fields(ours, theirs);
        comparison.oneofs(ours.message, theirs.message);
        next += 1;
    }
    comparison.problems
}

/// In a pair, the reader comes first.
struct Comparison<'a> {
    package: &'a str,
    pending: Vec<(Type<'a>, Type<'a>)>,
    seen: BTreeSet<(*const Message, *const Message)>,
    problems: Vec<Incompatibility>,
}

impl<'a> Comparison<'a> {
    fn add(&mut self, ours: Type<'a>, theirs: Type<'a>) {
        if !ptr::eq(ours.message, theirs.message) && self.seen.insert((ours.message, theirs.message)) {
            self.pending.push((ours, theirs));
        }
    }

    fn report(&mut self, rule: &'static str, scope: &str, name: &str, message: impl FnOnce(&str) -> String) {
        if self.problems.len() < PROBLEMS_MAX {
            let scope = without_package(scope, self.package);
            let path = if name.is_empty() { scope.to_owned() } else { join(scope, name) };
            self.problems.push(Incompatibility { rule, message: message(&path), path });
        }
    }

    fn fields(&mut self, reader: Type<'a>, writer: Type<'a>) {
        let scope = &reader.message.full_name;
        let mut pairs: BTreeMap<i32, [Option<Member<'a>>; 2]> = BTreeMap::new();
        for (side, of) in [reader, writer].into_iter().enumerate() {
            for member in of.members() {
                pairs.entry(member.field.number).or_default()[side] = Some(member);
            }
        }
        for (number, pair) in pairs {
            match pair.map(|member| member.filter(|member| member.field.is_required())) {
                [Some(ours), None] => self.report("REQUIRED_FIELD_ADDED", scope, ours.name, |path| {
                    format!(
                        "the reader requires {path} (number {number}), and the writer may leave it out: give the \
                        field the same label in both schemas, and make a new field optional"
                    )
                }),
                [None, Some(theirs)] => self.report("REQUIRED_FIELD_REMOVED", scope, theirs.name, |path| {
                    format!(
                        "the writer requires {path} (number {number}), and the reader does not: give the field the \
                        same label in both schemas, and never remove a required field"
                    )
                }),
                _ => {}
            }
            if let [Some(ours), Some(theirs)] = pair {
                self.types(scope, ours, theirs);
            }
        }
    }

    fn types(&mut self, scope: &str, ours: Member<'a>, theirs: Member<'a>) {
        let rule = match (ours.message(), theirs.message()) {
            (Some(_), Some(_)) if ours.field.features.is_delimited != theirs.field.features.is_delimited => {
                "FIELD_KIND_CHANGED"
            }
            (Some(one), Some(other)) => {
                // The name of a map's entry message derives from the field's name, so it may differ.
                let is_map = one.message.is_map_entry || other.message.is_map_entry;
                if is_map || local_name(one) == local_name(other) {
                    return self.add(one, other);
                }
                "FIELD_NAMED_TYPE_CHANGED"
            }
            (None, None) if wire_group(ours.field.kind) != wire_group(theirs.field.kind) => "FIELD_SCALAR_KIND_CHANGED",
            // A reader's field that is not repeated skips a packed list.
            (None, None) if theirs.is_packed() && !ours.field.is_repeated() => "FIELD_NUMERIC_LABEL_CHANGED",
            (None, None) => return,
            _ => "FIELD_KIND_CHANGED",
        };
        self.report(rule, scope, ours.name, |path| {
            let (number, ours, theirs) = (ours.field.number, type_of(ours.field), type_of(theirs.field));
            format!("{path} (number {number}) is {ours} in the reader, and {theirs} in the writer: keep the type, or add a field with a new number")
        });
    }

    fn oneofs(&mut self, reader: &Message, writer: &Message) {
        let scope = &reader.full_name;
        let ours: BTreeMap<i32, Option<usize>> =
            reader.fields.iter().map(|field| (field.number, field.oneof)).collect();
        let is_kept = |field: &Field| ours.contains_key(&field.number);

        // A field may move out of a oneof, because the reader still gets its value. It may be removed only together
        // with the whole oneof.
        let names: BTreeSet<&str> =
            reader.fields.iter().filter_map(|field| Some(&*reader.oneofs[field.oneof?].name)).collect();
        for fields in writer.fields.chunk_by(|one, other| one.oneof == other.oneof) {
            let Some(name) = fields[0].oneof.map(|index| &*writer.oneofs[index].name) else { continue };
            if !names.contains(name) && !fields.iter().any(is_kept) {
                continue;
            }
            for field in fields.iter().filter(|field| !is_kept(field)) {
                self.report("ONEOF_FIELD_REMOVED", scope, &field.name, |path| {
                    format!(
                        "the writer has {path} in the oneof {name}, and the reader has no field with its number: \
                        keep the field, and mark it as deprecated"
                    )
                });
            }
        }

        // The reader keeps only one field of a oneof, so the writer must not be able to set two.
        let mut first: BTreeMap<usize, &Field> = BTreeMap::new();
        for field in writer.fields.iter().rev() {
            let Some(&Some(index)) = ours.get(&field.number) else { continue };
            let other = *first.entry(index).or_insert(field);
            if !ptr::eq(other, field) && (field.oneof.is_none() || field.oneof != other.oneof) {
                let rule = if other.oneof.is_some() {
                    "FIELD_MOVED_TO_EXISTING_ONEOF"
                } else {
                    "MULTIPLE_FIELDS_MOVED_TO_ONEOF"
                };
                self.report(rule, scope, &field.name, |path| {
                    let (other, oneof) = (&other.name, &reader.oneofs[index].name);
                    format!(
                        "the writer can set both {path} and {other}, and the reader's oneof {oneof} keeps only one \
                        of them: do not move an existing field into the oneof, but add a field with a new number"
                    )
                });
            }
        }
    }
}

fn local_name(of: Type<'_>) -> &str {
    without_package(&of.message.full_name, of.unit.file.package())
}

fn without_package<'a>(full_name: &'a str, package: &str) -> &'a str {
    full_name.strip_prefix(package).and_then(|rest| rest.strip_prefix('.')).unwrap_or(full_name)
}

/// Groups the types that can read each other's data.
fn wire_group(kind: Kind) -> Kind {
    match kind {
        Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum => Kind::Int32,
        Kind::Sint64 => Kind::Sint32,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        Kind::Bytes => Kind::String,
        _ => kind,
    }
}

fn type_of(field: &Field) -> String {
    let name = field.kind.name().unwrap_or(&field.type_name.full);
    let label = if field.is_repeated() { "repeated " } else { "" };
    format!("{label}{}{name}", if field.features.is_delimited { "delimited " } else { "" })
}
