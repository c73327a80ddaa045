//! Encodes JSON as a record. It takes what `decode` gives, and also JSON names and numbers in strings.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::binary::{Kind, Raw, from_base64};
use super::decode::DEPTH_MAX;
use super::tree::{join, json_name};
use super::unit::{Budget, Context, Member, Type, Unit, VALUE_COST, within};
use super::well_known;
use crate::{Error, Json};

pub(super) fn encode(unit: &Unit, value: &Json, name: Option<&str>) -> Result<Vec<u8>, Error> {
    let messages = &unit.file.messages;
    let index = match name.map(|name| name.trim_start_matches('.')) {
        None => messages[0].nested.first().copied().ok_or_else(|| Error("the schema has no message".to_owned()))?,
        Some(name) => [name.to_owned(), join(unit.file.package(), name)]
            .iter()
            .find_map(|name| (1..messages.len()).find(|index| messages[*index].full_name == *name))
            .filter(|index| !messages[*index].is_map_entry)
            .ok_or_else(|| Error(format!("the schema has no message {name}")))?,
    };

    // Messages are numbered depth first, so the path leads through the last nested message whose index is not above the target's.
    let (mut positions, mut scope) = (Vec::new(), 0);
    while scope != index {
        let nested = &messages[scope].nested;
        let position = nested.partition_point(|nested| *nested <= index) - 1;
        // Java's consumers do not count `map<K, V>`.
        let is_counted = |earlier: &&usize| !(unit.file.has_two_counts && messages[**earlier].is_shorthand);
        positions.push(nested[..position].iter().filter(is_counted).count());
        scope = nested[position];
    }
    if positions == [0] {
        positions.clear();
    }
    let mut out = Vec::new();
    for number in [positions.len()].into_iter().chain(positions) {
        Raw::Varint(2 * number as u64).put(&mut out);
    }

    let context = Context { units: unit.units().collect(), budget: &Budget::new() };
    out.extend(message(&context, unit.message(index), value, 0)?);
    Ok(out)
}

fn message<'a>(context: &Context<'a>, of: Type<'a>, value: &Json, depth: usize) -> Result<Vec<u8>, Error> {
    if depth >= DEPTH_MAX {
        return Err(Error("the value is nested too deeply".to_owned()));
    }
    let plain = match value.get(well_known::TYPE_URL).and_then(Json::as_str) {
        Some(url) if of.message.full_name == well_known::ANY => Some(any(context, url, value, depth)?),
        _ => well_known::plain(&of.message.full_name, value),
    };
    let object = plain.as_deref().or(value.as_object()).ok_or_else(|| expected(&of.message.full_name))?;
    let mut given: BTreeMap<&str, &Json> = object.iter().map(|(key, value)| (&**key, value)).collect();

    // A declared name wins over another field's JSON name.
    let mut members: Vec<_> = of.members().map(|member| (member, given.remove(member.name))).collect();
    for (member, value) in &mut members {
        context.budget.spend(VALUE_COST / 8 + member.name.len() / 4)?;
        if value.is_none() && !given.is_empty() {
            *value = given.remove(member.field.json_name.as_deref().unwrap_or(&json_name(member.name)));
        }
    }
    for (key, value) in given {
        let name = key.strip_prefix('[').and_then(|key| key.strip_suffix(']'));
        let extension = name.map(|name| context.extension(of, "", name)).transpose()?.flatten();
        let unknown = || within(key, Error(format!("{} has no such field", of.message.full_name)));
        members.push((extension.ok_or_else(unknown)?, Some(value)));
    }
    members.sort_by_key(|(member, _)| member.field.number);

    let (mut out, mut oneofs) = (Vec::new(), BTreeSet::new());
    for (member, value) in members {
        let takes_null = member.field.type_name.full == well_known::VALUE && !member.field.is_repeated();
        let result = match value.filter(|value| **value != Json::Null || takes_null) {
            None if member.field.is_required() => Err(Error("it is required".to_owned())),
            None => Ok(()),
            Some(_) if member.field.oneof.is_some_and(|oneof| !oneofs.insert(oneof)) => {
                Err(Error("another field of its oneof is set".to_owned()))
            }
            Some(value) => field(context, member, value, depth, &mut out),
        };
        result.map_err(|error| within(member.name, error))?;
    }
    Ok(out)
}

/// Converts JSON with `@type` into the two fields of an `Any`: its URL and its encoded message.
fn any(context: &Context<'_>, url: &str, value: &Json, depth: usize) -> Result<Vec<(String, Json)>, Error> {
    let unknown = || within(well_known::TYPE_URL, Error("the schema and its imports have no such message".to_owned()));
    let of = context.message_at(url)?.ok_or_else(unknown)?;
    let content = if well_known::has_readable_form(&of.message.full_name) {
        value.get("value").cloned().unwrap_or(Json::Null)
    } else {
        let members = value.as_object().unwrap_or_default().iter();
        Json::Object(members.filter(|(name, _)| name != well_known::TYPE_URL).cloned().collect())
    };
    let bytes = STANDARD.encode(message(context, of, &content, depth + 1)?);
    Ok(vec![("type_url".to_owned(), url.into()), ("value".to_owned(), Json::String(bytes))])
}

fn field<'a>(
    context: &Context<'a>,
    member: Member<'a>,
    value: &Json,
    depth: usize,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let number = member.field.number;
    if let Some(entry) = member.map_entry() {
        for (key, value) in value.as_object().ok_or_else(|| expected("an object"))? {
            let mut bytes = Vec::new();
            for (part, value) in entry.members().zip([&Json::from(&**key), value]) {
                let mut put = |raw: Raw<'_>| raw.put_field(part.field.number, &mut bytes);
                single(context, part, value, depth + 1, &mut put).map_err(|error| within(key, error))?;
            }
            Raw::Bytes(&bytes).put_field(number, out);
        }
    } else if member.field.is_repeated() {
        context.budget.spend(member.field.options.list.len())?;
        let (is_packed, mut packed) = (member.is_packed(), Vec::new());
        for item in value.as_array().ok_or_else(|| expected("an array"))? {
            let mut put = |raw: Raw<'_>| if is_packed { raw.put(&mut packed) } else { raw.put_field(number, out) };
            single(context, member, item, depth, &mut put)?;
        }
        if !packed.is_empty() {
            Raw::Bytes(&packed).put_field(number, out);
        }
    } else {
        single(context, member, value, depth, &mut |raw| {
            if !member.is_implicit() || raw != member.field.kind.zero() {
                raw.put_field(number, out);
            }
        })?;
    }
    Ok(())
}

fn single<'a>(
    context: &Context<'a>,
    member: Member<'a>,
    value: &Json,
    depth: usize,
    put: &mut dyn FnMut(Raw<'_>),
) -> Result<(), Error> {
    context.budget.spend(VALUE_COST / 4)?;
    if let Some(inner) = member.message() {
        put(member.framed(&message(context, inner, value, depth + 1)?));
        return Ok(());
    }
    let kind = member.field.kind;
    let bytes = value.as_str().filter(|_| kind == Kind::Bytes).and_then(from_base64);
    let raw = match (kind, value) {
        (Kind::Bytes, _) => Some(Raw::Bytes(bytes.as_ref().ok_or_else(|| expected("bytes in base64"))?)),
        (Kind::String, Json::String(text)) => Some(Raw::Bytes(text.as_bytes())),
        (Kind::Bool, Json::Bool(value)) => Some(Raw::Varint((*value).into())),
        (_, Json::String(text) | Json::Number(text)) => context.scalar(member, text)?,
        _ => None,
    };
    put(raw.ok_or_else(|| expected(kind.name().unwrap_or(&member.field.type_name.full)))?);
    Ok(())
}

fn expected(what: &str) -> Error {
    Error(format!("expected {what}"))
}
