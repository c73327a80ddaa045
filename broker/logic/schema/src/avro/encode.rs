//! JSON as Avro's binary encoding.
//!
//! The whole value is read in the form that `decode` produces, or else in Avro's JSON encoding.
//! If both fit, the first form applies, in which bytes are base64. A missing field gets its default.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use super::{Budget, Fault, Field, Kind, Logical, Node, Schema, Types, clipped, split_name};
use crate::Json;
use crate::json::DEPTH_MAX;

/// Limits the output, and the attempts at the branches of unions.
const BUDGET: usize = 64 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Readable,
    /// A character stands for a byte, and `{"type": value}` selects a branch.
    Avro,
    /// A character stands for a byte, and a union has no wrapper.
    Default,
}

pub(super) fn payload(schema: &Schema, value: &Json) -> Result<Vec<u8>, Fault> {
    let mut encoder = Encoder { types: &schema.types, out: Vec::new(), budget: Budget(BUDGET), has_wrappers: false };
    if let Err(readable) = encoder.value(&schema.root, value, Form::Readable, 0) {
        encoder.out.clear();
        let avro = encoder.value(&schema.root, value, Form::Avro, 0);
        avro.map_err(|avro| if encoder.has_wrappers { avro } else { readable })?;
    }
    Ok(encoder.out)
}

struct Encoder<'a> {
    types: &'a Types,
    out: Vec<u8>,
    budget: Budget,
    /// Whether the value has union wrappers, and so is meant as Avro's JSON encoding.
    has_wrappers: bool,
}

impl Encoder<'_> {
    fn value(&mut self, node: &Node, value: &Json, form: Form, depth: usize) -> Result<(), Fault> {
        if depth > DEPTH_MAX {
            return Err("it is nested too deeply".into());
        }
        self.budget.spend(Budget::ITEM + length(value))?;
        let node = self.types.resolve(node);
        match (&node.kind, value) {
            (Kind::Union(branches), _) if form == Form::Avro && *value != Json::Null => {
                self.wrapped(branches, value, depth)?;
            }
            (Kind::Union(branches), _) => self.union(branches, value, form, depth)?,
            (Kind::Record { fields, .. }, Json::Object(members)) => self.record(fields, members, form, depth)?,
            (Kind::Array(node), Json::Array(items)) => {
                self.long(items.len() as i64);
                for (index, item) in items.iter().enumerate() {
                    self.value(node, item, form, depth + 1).map_err(|fault| fault.in_item(index))?;
                }
                self.out.extend((!items.is_empty()).then_some(0));
            }
            (Kind::Map(node), Json::Object(members)) => {
                self.long(members.len() as i64);
                for (key, value) in members {
                    self.budget.spend(key.len())?;
                    self.bytes(key.as_bytes());
                    self.value(node, value, form, depth + 1).map_err(|fault| fault.in_field(key))?;
                }
                self.out.extend((!members.is_empty()).then_some(0));
            }
            _ => self.scalar(node, value, form).ok_or_else(|| unexpected(value, &expected(node)))?,
        }
        Ok(())
    }

    fn record(&mut self, fields: &[Field], members: &[(String, Json)], form: Form, depth: usize) -> Result<(), Fault> {
        self.budget.spend(Budget::ITEM * (members.len() + fields.len()))?;
        let mut members: BTreeMap<_, _> = members.iter().map(|(key, value)| (key, value)).collect();
        let values: Vec<_> = fields.iter().map(|field| members.remove(&field.name)).collect();
        if let Some(key) = members.keys().next().filter(|_| form != Form::Default) {
            return Err(Fault::from("the schema has no such field").in_field(key));
        }
        for (field, value) in fields.iter().zip(values) {
            let written = match (value, &field.default) {
                (Some(value), _) => self.value(&field.node, value, form, depth + 1),
                (None, Some(default)) => self.value(&field.node, default, Form::Default, depth + 1),
                (None, None) => Err("the field is missing, and has no default".into()),
            };
            written.map_err(|fault| fault.in_field(&field.name))?;
        }
        Ok(())
    }

    fn union(&mut self, branches: &[Node], value: &Json, form: Form, depth: usize) -> Result<(), Fault> {
        self.budget.spend(8 * branches.len())?;
        let mut order: Vec<_> = branches.iter().map(|branch| self.types.resolve(branch)).enumerate().collect();
        order.retain(|(_, branch)| matches!(branch.kind, Kind::Null) == (*value == Json::Null));
        if form == Form::Readable {
            order.sort_by_key(|(_, branch)| rank(branch, value));
        }

        let start = self.out.len();
        let mut deepest: Option<Fault> = None;
        for (index, branch) in &order {
            self.long(*index as i64);
            match self.value(branch, value, form, depth) {
                Err(fault) if order.len() > 1 && !self.budget.is_spent() => {
                    if fault.path.len() > deepest.as_ref().map_or(0, |deepest| deepest.path.len()) {
                        deepest = Some(fault);
                    }
                }
                result => return result,
            }
            self.out.truncate(start);
        }
        Err(deepest.unwrap_or_else(|| unexpected(value, &one_of(branches))))
    }

    fn wrapped(&mut self, branches: &[Node], value: &Json, depth: usize) -> Result<(), Fault> {
        self.budget.spend(8 * branches.len())?;
        if let Some([(name, value)]) = value.as_object()
            && let Some(index) = (branches.iter().position(|branch| branch.name == *name))
                .or_else(|| branches.iter().position(|branch| split_name(&branch.name).1 == name))
        {
            self.has_wrappers = true;
            self.long(index as i64);
            return self.value(&branches[index], value, Form::Avro, depth);
        }
        Err(unexpected(
            value,
            &format!(
                "an object whose only key is {}, because other union values in this record are written in that form",
                one_of(branches)
            ),
        ))
    }

    fn scalar(&mut self, node: &Node, value: &Json, form: Form) -> Option<()> {
        match (&node.kind, value) {
            (Kind::Null, Json::Null) => {}
            (Kind::Boolean, Json::Bool(value)) => self.out.push((*value).into()),
            (Kind::Int, Json::Number(_)) => self.long(value.as_number::<i32>()?.into()),
            (Kind::Long, Json::Number(_)) => self.long(value.as_number()?),
            (Kind::Int | Kind::Long, Json::String(text)) => self.long(node.logical?.parse_number(text)?),
            (Kind::Float | Kind::Double, Json::Number(text) | Json::String(text)) => {
                let is_special = matches!(text.as_str(), "NaN" | "Infinity" | "-Infinity");
                let is_number = matches!(value, Json::Number(_));
                if matches!(node.kind, Kind::Float) {
                    let number = text.parse().ok().filter(|number: &f32| is_special || is_number && number.is_finite());
                    self.out.extend(number?.to_le_bytes());
                } else {
                    let number = text.parse().ok().filter(|number: &f64| is_special || is_number && number.is_finite());
                    self.out.extend(number?.to_le_bytes());
                }
            }
            (Kind::String, Json::String(text)) => self.bytes(text.as_bytes()),
            (Kind::Bytes, _) => self.bytes(&bytes(node, value, form, None)?),
            (Kind::Fixed(size), _) => {
                self.out.extend(bytes(node, value, form, Some(*size)).filter(|bytes| bytes.len() == *size)?);
            }
            (Kind::Enum { symbols, .. }, Json::String(text)) => {
                let index = symbols.iter().position(|symbol| symbol == text);
                self.budget.spend(index.unwrap_or(symbols.len())).ok()?;
                self.long(index? as i64);
            }
            _ => return None,
        }
        Some(())
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.long(bytes.len() as i64);
        self.out.extend(bytes);
    }

    fn long(&mut self, number: i64) {
        crate::varint::put(&mut self.out, ((number << 1) ^ (number >> 63)) as u64);
    }
}

fn length(value: &Json) -> usize {
    if let Json::String(text) | Json::Number(text) = value { text.len() } else { 0 }
}

fn bytes(node: &Node, value: &Json, form: Form, size: Option<usize>) -> Option<Vec<u8>> {
    let readable = || node.logical?.parse_bytes(value, size);
    match (value, node.logical) {
        (Json::String(text), None) if form == Form::Readable => BASE64_STANDARD.decode(text).ok(),
        (Json::String(text), logical) if form != Form::Readable => {
            let bytes: Option<Vec<u8>> = text.chars().map(|char| u8::try_from(char).ok()).collect();
            // A quoted decimal that is too long or too precise must not be encoded as the bytes of its characters.
            let is_decimal = matches!(logical, Some(Logical::Decimal { .. }))
                && form == Form::Avro
                && text.len() > 2
                && text.parse::<f64>().is_ok();
            bytes.filter(|bytes| !is_decimal && size.is_none_or(|size| size == bytes.len())).or_else(readable)
        }
        _ => readable(),
    }
}

/// Ranks a union's branch for a value. Among the branches that accept the value, the lowest rank changes it least.
fn rank(branch: &Node, value: &Json) -> u8 {
    match (&branch.kind, branch.logical) {
        (Kind::Record { fields, .. }, _) if value.as_object().is_some_and(|members| members.len() == fields.len()) => 0,
        (Kind::Enum { .. } | Kind::Int | Kind::Long, None) => 0,
        (Kind::String, _) | (_, Some(Logical::Duration)) => 1,
        (Kind::Map(_), _) | (_, Some(Logical::Decimal { .. })) => 2,
        (Kind::Double, _) => 3,
        (Kind::Float, _) => 4,
        (Kind::Bytes, None) => 6,
        _ => 5,
    }
}

fn expected(node: &Node) -> String {
    match (&node.kind, node.logical) {
        (_, Some(logical)) => logical.expected(),
        (Kind::Bytes, _) => "bytes in base64".to_owned(),
        (Kind::Fixed(size), _) => format!("{size} bytes in base64"),
        (Kind::Enum { symbols, .. }, _) => list(symbols.iter().map(String::as_str)),
        (Kind::Record { .. } | Kind::Map(_), _) => "an object".to_owned(),
        _ => format!("the type {}", node.name),
    }
}

fn one_of(branches: &[Node]) -> String {
    list(branches.iter().map(|branch| &*branch.name))
}

fn list<'a>(names: impl Iterator<Item = &'a str>) -> String {
    format!("one of {}", clipped(&names.take(40).collect::<Vec<_>>().join(", ")))
}

fn unexpected(value: &Json, expected: &str) -> Fault {
    let found = match value {
        Json::Array(_) => "an array".to_owned(),
        Json::Object(_) => "an object".to_owned(),
        _ => clipped(&value.to_string()),
    };
    format!("expected {expected}, but found {found}").into()
}
