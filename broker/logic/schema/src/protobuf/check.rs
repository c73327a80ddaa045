//! The rules for a new schema. The libraries of consumers refuse a descriptor that breaks one.

use std::collections::{BTreeMap, BTreeSet};

use super::features;
use super::tree::{Enum, Field, File, Label, Message, NUMBER_MAX, Options, Presence, Range, Reserved, join};
use crate::Error;

pub(super) fn check(file: &File) -> Result<(), Error> {
    for message in &file.messages {
        let about = |(name, what): Fault<'_>| Error(format!("{} {what}", join(&message.full_name, name)));
        check_features(file, "option", &message.options).map_err(about)?;
        check_message(file, message).map_err(about)?;
        for declared in &message.enums {
            check_enum(file, declared).map_err(about)?;
        }
    }
    Ok(())
}

/// A name within the message, and what is wrong with it.
type Fault<'a> = (&'a str, String);

fn require<'a>(is_met: bool, name: &'a str, what: &str) -> Result<(), Fault<'a>> {
    if is_met { Ok(()) } else { Err((name, what.to_owned())) }
}

fn check_message<'a>(file: &'a File, message: &'a Message) -> Result<(), Fault<'a>> {
    // The values of an enum are in the scope around it.
    let fields = message.fields.iter().chain(&message.extensions);
    let values = message.enums.iter().flat_map(|declared| &declared.values);
    let names = (fields.clone().map(|field| &field.name))
        .chain(message.oneofs.iter().map(|oneof| &oneof.name))
        .chain(message.nested.iter().map(|index| &file.messages[*index].name))
        .chain(message.enums.iter().map(|declared| &declared.name))
        .chain(values.map(|value| &value.name));
    let mut seen = BTreeSet::new();
    for name in names {
        require(seen.insert(name), name, "is declared twice")?;
    }

    for field in fields {
        check_field(file, field)?;
    }
    let used: BTreeSet<usize> = message.fields.iter().filter_map(|field| field.oneof).collect();
    for (index, oneof) in message.oneofs.iter().enumerate() {
        require(used.contains(&index), &oneof.name, "needs at least one field")?;
    }

    let ranges = [&message.reserved.ranges[..], &message.extension_ranges].concat();
    let are_valid = ranges.iter().all(|(first, last)| 1 <= *first && first <= last);
    require(
        are_valid,
        "reserved",
        &format!("and extension ranges must be within 1 to {NUMBER_MAX}, and must not end before they start"),
    )?;
    let numbered: Vec<_> = message.fields.iter().map(|field| (&*field.name, field.number)).collect();
    check_reserved(&numbered, ranges, &message.reserved)?;
    check_unique(&numbered, "")
}

fn check_field<'a>(file: &File, field: &'a Field) -> Result<(), Fault<'a>> {
    let name = &field.name;
    require(
        !(19_000..20_000).contains(&field.number),
        name,
        "has a number from 19000 to 19999, which Protobuf reserves",
    )?;
    require(!file.is_proto3() || field.label != Label::Required, name, "cannot be required in proto3")?;
    let may_have_default = !file.is_proto3() && !field.is_repeated() && field.features.presence != Presence::Implicit;
    require(
        field.default.is_none() || may_have_default,
        name,
        "cannot have a default: it is repeated, has implicit presence, or is in proto3",
    )?;
    if file.has_edition() {
        require(
            field.options.flag("packed").is_none(),
            name,
            "needs features.repeated_field_encoding in place of packed",
        )?;
        let is_single = !field.is_repeated() && field.oneof.is_none();
        require(
            is_single || !features::sets_presence(&field.options),
            name,
            "cannot choose its presence with features.field_presence: it is repeated or in a oneof",
        )?;
    }
    check_features(file, name, &field.options)
}

/// Refuses a misspelled feature, because it would leave the encoding at its default.
fn check_features<'a>(file: &File, name: &'a str, options: &Options) -> Result<(), Fault<'a>> {
    let unknown = options.list.iter().find(|(path, value)| file.has_edition() && features::is_unknown(path, value));
    unknown.map_or(Ok(()), |(path, value)| {
        Err((name, format!("has {} = {value}, which is not a valid feature", path.join("."))))
    })
}

fn check_enum<'a>(file: &File, declared: &'a Enum) -> Result<(), Fault<'a>> {
    let first = declared.values.first();
    require(first.is_some(), &declared.name, "needs at least one value")?;
    let is_zero = first.is_some_and(|value| value.number == 0);
    require(
        is_zero || !features::is_open(file, declared),
        &declared.name,
        "must begin with the value 0, because it is an open enum",
    )?;
    check_features(file, &declared.name, &declared.options)?;

    let numbered: Vec<_> = declared.values.iter().map(|value| (&*value.name, value.number)).collect();
    check_reserved(&numbered, declared.reserved.ranges.clone(), &declared.reserved)?;
    if declared.options.flag("allow_alias") == Some(true) {
        return Ok(());
    }
    check_unique(&numbered, ", which needs the option allow_alias")
}

fn check_unique<'a>(numbered: &[(&'a str, i32)], hint: &str) -> Result<(), Fault<'a>> {
    let mut seen = BTreeMap::new();
    for (name, number) in numbered {
        if let Some(other) = seen.insert(number, name) {
            return Err((name, format!("has the same number as {other}{hint}")));
        }
    }
    Ok(())
}

fn check_reserved<'a>(numbered: &[(&'a str, i32)], ranges: Vec<Range>, reserved: &Reserved) -> Result<(), Fault<'a>> {
    let by_number: BTreeMap<i32, &str> = numbered.iter().map(|(name, number)| (*number, *name)).collect();
    for (first, last) in ranges {
        if let Some((number, name)) = by_number.range(first..).next().filter(|(number, _)| **number <= last) {
            return Err((name, format!("has the number {number}, which is reserved or kept for extensions")));
        }
    }
    let names: BTreeSet<&str> = reserved.names.iter().map(String::as_str).collect();
    numbered.iter().try_for_each(|(name, _)| require(!names.contains(name), name, "has a reserved name"))
}
