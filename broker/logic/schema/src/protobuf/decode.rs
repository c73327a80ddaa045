//! Decodes a record into human-readable JSON.
//!
//! Fields have their declared names, extensions their full names in square brackets, and unknown fields their numbers.
//! A field that proto3 leaves out because it is zero is shown, so that a search finds it.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::binary::{Kind, Raw, take_field, varint};
use super::tree::{Message, NESTING_MAX};
use super::unit::{Budget, Context, Member, Type, Unit, VALUE_COST, within};
use super::well_known;
use crate::{Error, Json, json};

/// Maximum depth of messages. Each takes up to two levels of JSON, and a caller may put some around them.
pub(super) const DEPTH_MAX: usize = json::DEPTH_MAX / 2 - 4;

pub(super) fn decode(unit: &Unit, payload: &[u8]) -> Result<Json, Error> {
    // `@kafkajs/confluent-schema-registry` 4 writes no indexes, so its records begin with a tag.
    indexed(unit, payload).or_else(|error| match payload.first() {
        Some(8..) => indexed(unit, &[&[0], payload].concat()).map_err(|_| error),
        _ => Err(error),
    })
}

fn indexed(unit: &Unit, mut payload: &[u8]) -> Result<Json, Error> {
    let indexes = indexes(&mut payload).ok_or_else(|| Error("the record has invalid message indexes".to_owned()))?;
    let select = |is_counted: &dyn Fn(&Message) -> bool| {
        let step = |outer: Type<'_>, position: &usize| {
            let nested = outer.message.nested.iter().map(|index| unit.message(*index));
            nested.filter(|inner| is_counted(inner.message)).nth(*position)
        };
        indexes.iter().try_fold(unit.message(0), step).filter(|of| !of.message.is_map_entry)
    };
    // A serializer that has only the text does not count the entries of `map<K, V>`, and generated code does.
    let (counted, uncounted) = (select(&|_| true), select(&|inner| !inner.is_shorthand));
    let first = counted.or(uncounted).or_else(|| select(&|inner| !inner.is_map_entry));
    let first = first.ok_or_else(|| Error(format!("the schema has no message with the indexes {indexes:?}")))?;

    let read =
        |of| message(&Context { units: unit.units().collect(), budget: &Budget::new() }, of, &[Raw::Bytes(payload)], 0);
    let decoded = read(first);
    let Some(second) = uncounted.filter(|second| !std::ptr::eq(second.message, first.message)) else { return decoded };
    match (decoded.as_ref().ok().filter(|json| fits(json)), read(second).ok().filter(fits)) {
        (None, Some(other)) => Ok(other),
        (Some(one), Some(other)) if unit.file.has_two_counts && *one != other => Err(Error(format!(
            "the message type is ambiguous: the record is {} if its writer counts map entries in the message indexes, \
             and otherwise {}",
            first.message.full_name, second.message.full_name
        ))),
        _ => decoded,
    }
}

/// Whether a decoded message has no unknown field.
fn fits(json: &Json) -> bool {
    let mut names = json.as_object().unwrap_or_default().iter().map(|(name, _)| name);
    !names.any(|name| name.starts_with(|first: char| first.is_ascii_digit()))
}

/// Decodes without a schema, if the payload is a message with at least one field.
pub(crate) fn by_numbers(mut payload: &[u8]) -> Option<Json> {
    indexes(&mut payload)?;
    let budget = Budget::new();
    numbered(payload, &budget, 0).filter(|_| budget.spend(0).is_ok())
}

/// Takes a count and that many positions, as zigzag varints. The count 0 stands for the first message.
fn indexes(payload: &mut &[u8]) -> Option<Vec<usize>> {
    let mut next = || usize::try_from(varint(payload).ok().filter(|bits| bits.is_multiple_of(2))? / 2).ok();
    match next()? {
        0 => Some(vec![0]),
        count @ 1..=NESTING_MAX => (0..count).map(|_| next()).collect(),
        _ => None,
    }
}

fn message<'a>(context: &Context<'a>, of: Type<'a>, parts: &[Raw<'_>], depth: usize) -> Result<Json, Error> {
    if depth >= DEPTH_MAX {
        return Err(Error("the record is nested too deeply".to_owned()));
    }
    let (known, unknown) = context.split(of, parts)?;
    if let [(_, url), (_, value)] = &known[..]
        && of.message.full_name == well_known::ANY
        && let Some(any) = any(context, url, value, depth)
    {
        return Ok(any);
    }
    let mut members = Vec::new();
    for (member, mut found) in known {
        if found.is_empty() && !member.field.is_repeated() {
            if !member.is_implicit() && !of.message.is_map_entry {
                continue;
            }
            found.push(member.field.kind.zero());
        }
        context.budget.spend(VALUE_COST / 2 + member.name.len())?;
        let name = if member.is_extension() { format!("[{}]", member.name) } else { member.name.to_owned() };
        members.push((name, field(context, member, &found, depth).map_err(|error| within(member.name, error))?));
    }
    members.extend(guessed_members(unknown, context.budget, depth));
    context.budget.spend(0)?;
    Ok(well_known::readable(&of.message.full_name, members))
}

/// The content of an `Any` beside its URL. `None` if the schema lacks that message, or the content does not fit it.
fn any(context: &Context<'_>, url: &[Raw<'_>], value: &[Raw<'_>], depth: usize) -> Option<Json> {
    let url = str::from_utf8(url.last()?.bytes()).ok()?;
    context.budget.spend(url.len()).ok()?;
    let of = context.message_at(url).ok()??;
    let mut members = vec![(well_known::TYPE_URL.to_owned(), url.into())];
    match message(context, of, &value[value.len().saturating_sub(1)..], depth + 1).ok()? {
        Json::Object(fields) if !well_known::has_readable_form(&of.message.full_name) => members.extend(fields),
        readable => members.push(("value".to_owned(), readable)),
    }
    Some(Json::Object(members))
}

fn field<'a>(context: &Context<'a>, member: Member<'a>, found: &[Raw<'_>], depth: usize) -> Result<Json, Error> {
    let mut values = Vec::new();
    for parts in member.values(found) {
        context.budget.spend(VALUE_COST / 2)?;
        values.push(match member.message() {
            Some(inner) => message(context, inner, parts, depth + 1)?,
            None => scalar(context, member, parts[parts.len() - 1])?,
        });
    }
    if member.map_entry().is_some() {
        let entries = values.into_iter().filter_map(|entry| {
            let Json::Object(parts) = entry else { return None };
            let mut parts = parts.into_iter().map(|(_, part)| part);
            let (key, value) = (parts.next()?, parts.next()?);
            Some((key.as_str().map_or_else(|| key.to_string(), str::to_owned), value))
        });
        // The last value of a key counts.
        return Ok(Json::Object(entries.collect::<BTreeMap<_, _>>().into_iter().collect()));
    }
    Ok(if member.field.is_repeated() { Json::Array(values) } else { values.pop().unwrap_or(Json::Null) })
}

fn scalar<'a>(context: &Context<'a>, member: Member<'a>, raw: Raw<'_>) -> Result<Json, Error> {
    let name = context.enum_name(member, raw)?;
    context.budget.spend(raw.bytes().len() + name.map_or(0, str::len))?;
    Ok(match (member.field.kind, name) {
        (_, Some(name)) => name.into(),
        (Kind::String, _) => {
            str::from_utf8(raw.bytes()).map_err(|_| Error("the string is not UTF-8".to_owned()))?.into()
        }
        (Kind::Bytes, _) => Json::String(STANDARD.encode(raw.bytes())),
        (Kind::Bool, _) => Json::Bool(raw.bits() != 0),
        (kind, _) => number(kind.show(raw)),
    })
}

fn number(text: String) -> Json {
    match &*text {
        "nan" => "NaN".into(),
        "inf" => "Infinity".into(),
        "-inf" => "-Infinity".into(),
        _ => Json::Number(text),
    }
}

fn numbered(mut bytes: &[u8], budget: &Budget, depth: usize) -> Option<Json> {
    let mut by_number: BTreeMap<i32, Vec<Raw<'_>>> = BTreeMap::new();
    while !bytes.is_empty() {
        budget.spend(VALUE_COST).ok()?;
        let (number, raw) = take_field(&mut bytes).ok()?;
        by_number.entry(number).or_default().push(raw);
    }
    (!by_number.is_empty() && depth < DEPTH_MAX).then(|| Json::Object(guessed_members(by_number, budget, depth)))
}

/// The result is incomplete if the budget is used up.
fn guessed_members(by_number: BTreeMap<i32, Vec<Raw<'_>>>, budget: &Budget, depth: usize) -> Vec<(String, Json)> {
    let member = |(number, found): (i32, Vec<Raw<'_>>)| {
        let mut values: Vec<Json> = found.into_iter().map_while(|raw| guessed(raw, budget, depth)).collect();
        (number.to_string(), if values.len() == 1 { values.remove(0) } else { Json::Array(values) })
    };
    by_number.into_iter().map(member).collect()
}

fn guessed(raw: Raw<'_>, budget: &Budget, depth: usize) -> Option<Json> {
    budget.spend(VALUE_COST / 2 + raw.bytes().len()).ok()?;
    let float_or = |value: f64, float: Kind, integer: Kind| {
        number(if (1e-9..1e15).contains(&value.abs()) { float } else { integer }.show(raw))
    };
    Some(match raw {
        Raw::Varint(_) => number(Kind::Int64.show(raw)),
        Raw::Fixed64(bits) => float_or(f64::from_bits(bits), Kind::Double, Kind::Sfixed64),
        Raw::Fixed32(bits) => float_or(f32::from_bits(bits).into(), Kind::Float, Kind::Sfixed32),
        Raw::Group(bytes) => numbered(bytes, budget, depth + 1).unwrap_or_else(|| Json::String(STANDARD.encode(bytes))),
        Raw::Bytes(bytes) => {
            let is_text = |text: &&str| !text.contains(|char: char| char.is_control() && !char.is_ascii_whitespace());
            let text = str::from_utf8(bytes).ok().filter(is_text);
            // Text that begins with a control character may be a nested message: the tag of field 1 is often a line feed.
            let is_plain = text.is_some_and(|text| !text.starts_with(char::is_control));
            let nested = if is_plain { None } else { numbered(bytes, budget, depth + 1) };
            nested.or_else(|| text.map(Json::from)).unwrap_or_else(|| Json::String(STANDARD.encode(bytes)))
        }
    })
}
