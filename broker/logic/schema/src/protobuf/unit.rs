//! A linked file, and lookups in it and its imports.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::binary::{Kind, Raw, take_field};
use super::tree::{Enum, Field, File, Label, Message, Presence, Symbol, join, parent};
use crate::Error;

/// The cost of one value in a [`Budget`], without its bytes.
pub(super) const VALUE_COST: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Unit {
    pub file: File,
    /// By full name.
    pub symbols: BTreeMap<String, Symbol>,
    /// The full names of its extensions, by extended message and number.
    pub extensions: BTreeMap<String, BTreeMap<i32, String>>,
    /// Its imports, and what they export.
    pub visible: Vec<Arc<Unit>>,
    /// Its public imports, and what they export.
    pub exported: Vec<Arc<Unit>>,
    /// The length of its longest chain of imports.
    pub depth: usize,
    /// The part of the [`Budget`] that linking has spent.
    pub cost: usize,
}

impl Unit {
    /// This file first, and then the visible ones.
    pub(super) fn units(&self) -> impl Iterator<Item = &Self> {
        [self].into_iter().chain(self.visible.iter().map(|unit| &**unit))
    }

    pub(super) fn message(&self, index: usize) -> Type<'_> {
        Type { unit: self, message: &self.file.messages[index] }
    }

    pub(super) fn message_named(&self, full_name: &str) -> Option<Type<'_>> {
        if let Symbol::Message(index) = self.symbols.get(full_name)? { Some(self.message(*index)) } else { None }
    }

    pub(super) fn extension_named(&self, full_name: &str) -> Option<Member<'_>> {
        let (name, Symbol::Extension(scope, index)) = self.symbols.get_key_value(full_name)? else { return None };
        Some(Member { unit: self, field: &self.file.messages[*scope].extensions[*index], name })
    }
}

/// A message in its file.
#[derive(Clone, Copy)]
pub(super) struct Type<'a> {
    pub unit: &'a Unit,
    pub message: &'a Message,
}

impl<'a> Type<'a> {
    pub(super) fn members(self) -> impl Iterator<Item = Member<'a>> {
        self.message.fields.iter().map(move |field| Member { unit: self.unit, field, name: &field.name })
    }
}

/// A field or an extension in its file.
#[derive(Clone, Copy)]
pub(super) struct Member<'a> {
    pub unit: &'a Unit,
    pub field: &'a Field,
    /// The field's name, or the full name of an extension.
    pub name: &'a str,
}

impl<'a> Member<'a> {
    fn target(self) -> Option<(&'a Unit, Symbol)> {
        let (position, symbol) = self.field.type_name.target?;
        Some((position.checked_sub(1).map_or(self.unit, |index| &self.unit.visible[index]), symbol))
    }

    pub(super) fn message(self) -> Option<Type<'a>> {
        if let (unit, Symbol::Message(index)) = self.target()? { Some(unit.message(index)) } else { None }
    }

    pub(super) fn enumeration(self) -> Option<&'a Enum> {
        let (unit, Symbol::Enum(scope, index)) = self.target()? else { return None };
        Some(&unit.file.messages[scope].enums[index])
    }

    /// The message with the key and the value, if this is a map.
    pub(super) fn map_entry(self) -> Option<Type<'a>> {
        self.message().filter(|entry| self.field.is_repeated() && is_entry(entry.message))
    }

    pub(super) fn is_extension(self) -> bool {
        !self.field.extendee.full.is_empty()
    }

    /// Whether a zero and no value are the same.
    pub(super) fn is_implicit(self) -> bool {
        self.field.features.presence == Presence::Implicit
    }

    /// The value of this field for an encoded message.
    pub(super) fn framed(self, message: &[u8]) -> Raw<'_> {
        if self.field.features.is_delimited { Raw::Group(message) } else { Raw::Bytes(message) }
    }

    pub(super) fn is_packed(self) -> bool {
        let field = self.field;
        field.is_repeated() && field.kind.is_packable() && field.options.flag("packed").unwrap_or(field.features.packs)
    }

    /// Groups what [`Context::split`] has found into values.
    /// A field that is not repeated has one value: its last scalar counts, and the parts of a message merge.
    pub(super) fn values<'b, 'c>(self, found: &'b [Raw<'c>]) -> impl Iterator<Item = &'b [Raw<'c>]> + use<'b, 'c> {
        found.chunks(if self.field.is_repeated() { 1 } else { found.len().max(1) })
    }
}

/// Whether a message has the shape that `map<K, V>` declares.
pub(super) fn is_entry(message: &Message) -> bool {
    let is = |field: &Field, name: &str, number| {
        let is_single = matches!(field.label, Label::Absent | Label::Optional) && field.oneof.is_none();
        field.name == name && field.number == number && is_single
    };
    let [key, value] = &message.fields[..] else { return false };
    message.is_map_entry && is(key, "key", 1) && is(value, "value", 2) && key.kind.is_map_key()
}

/// Bounds work and memory. One unit is about a byte of output.
pub(super) struct Budget(Cell<Option<usize>>);

impl Budget {
    const SIZE: usize = 32 << 20;

    pub(super) fn new() -> Self {
        Self(Cell::new(Some(Self::SIZE)))
    }

    pub(super) fn spent(&self) -> usize {
        Self::SIZE - self.0.get().unwrap_or(0)
    }

    /// After one failure, every call fails.
    pub(super) fn spend(&self, cost: usize) -> Result<(), Error> {
        self.0.set(self.0.get().and_then(|left| left.checked_sub(cost)));
        self.0.get().map(drop).ok_or_else(|| Error("too large: it exceeds the limit on work and memory".to_owned()))
    }
}

/// The files in which one operation looks for names.
pub(super) struct Context<'a> {
    pub units: Vec<&'a Unit>,
    pub budget: &'a Budget,
}

/// The declaration that a name resolves to.
pub(super) struct Found {
    pub full_name: String,
    /// An index into [`Context::units`].
    pub position: usize,
    pub symbol: Symbol,
}

/// The fields of an encoded message: every declared one and the known extensions, and then the others by number.
pub(super) type Split<'a, 'b> = (Vec<(Member<'a>, Vec<Raw<'b>>)>, BTreeMap<i32, Vec<Raw<'b>>>);

impl<'a> Context<'a> {
    fn find(&self, full_name: String) -> Result<Option<Found>, Error> {
        for (position, unit) in self.units.iter().enumerate() {
            self.budget.spend(8 + full_name.len() / 4)?;
            if let Some(symbol) = unit.symbols.get(&full_name) {
                return Ok(Some(Found { full_name, position, symbol: *symbol }));
            }
        }
        Ok(None)
    }

    /// Finds a type or an extension as `protoc` does: the innermost scope that has the first part of the name decides.
    pub(super) fn resolve(&self, mut scope: &str, name: &str, is_extension: bool) -> Result<Option<Found>, Error> {
        let is_wanted = |found: &Found| matches!(found.symbol, Symbol::Extension(..)) == is_extension;
        if let Some(full_name) = name.strip_prefix('.') {
            return Ok(self.find(full_name.to_owned())?.filter(is_wanted));
        }
        loop {
            if let Some(found) = self.find(join(scope, name))?.filter(is_wanted) {
                return Ok(Some(found));
            }
            let is_hidden = match name.split_once('.') {
                Some((first, _)) => self.is_scope(join(scope, first))?,
                None => false,
            };
            if is_hidden || scope.is_empty() {
                return Ok(None);
            }
            scope = parent(scope);
        }
    }

    fn is_scope(&self, name: String) -> Result<bool, Error> {
        let is_inside = |rest: &str| rest.is_empty() || rest.starts_with('.');
        let is_package = self.units.iter().any(|unit| unit.file.package().strip_prefix(&name).is_some_and(is_inside));
        Ok(is_package || self.find(name)?.is_some_and(|found| !matches!(found.symbol, Symbol::Extension(..))))
    }

    /// The message that the URL of an `Any` names.
    pub(super) fn message_at(&self, url: &str) -> Result<Option<Type<'a>>, Error> {
        let found = self.find(url.rsplit('/').next().unwrap_or(url).to_owned())?;
        Ok(found.and_then(|found| self.units[found.position].message_named(&found.full_name)))
    }

    /// The extension of a message with this name.
    pub(super) fn extension(&self, of: Type<'_>, scope: &str, name: &str) -> Result<Option<Member<'a>>, Error> {
        let found = self.resolve(scope, name, true)?;
        let member = found.and_then(|found| self.units[found.position].extension_named(&found.full_name));
        Ok(member.filter(|member| member.field.extendee.full == of.message.full_name))
    }

    /// The name of a number, if the member's type is an enum that has it.
    pub(super) fn enum_name(&self, member: Member<'a>, raw: Raw<'_>) -> Result<Option<&'a str>, Error> {
        let Some(declared) = member.enumeration() else { return Ok(None) };
        self.budget.spend(declared.values.len() / 2)?;
        Ok(declared.values.iter().find(|value| value.number == raw.bits() as i32).map(|value| &*value.name))
    }

    /// The value of a decimal number, a bool or the name of an enum's value.
    pub(super) fn scalar(&self, member: Member<'_>, word: &str) -> Result<Option<Raw<'static>>, Error> {
        let values = member.enumeration().map_or(&[][..], |declared| &declared.values);
        self.budget.spend(values.len())?;
        let named = values.iter().find(|value| value.name == word).map(|value| Raw::Varint(value.number as u64));
        Ok(named.or_else(|| member.field.kind.parse(word)))
    }

    /// Finds the fields of one message, which may come in several parts. It unpacks lists, and checks the wire types.
    pub(super) fn split<'b>(&self, of: Type<'a>, parts: &[Raw<'b>]) -> Result<Split<'a, 'b>, Error> {
        let mut by_number: BTreeMap<i32, Vec<Raw<'b>>> = BTreeMap::new();
        let mut order = Vec::new();
        for mut bytes in parts.iter().map(|part| part.bytes()) {
            while !bytes.is_empty() {
                self.budget.spend(VALUE_COST / 4)?;
                let (number, raw) = take_field(&mut bytes)?;
                by_number.entry(number).or_default().push(raw);
                order.push(number);
            }
        }

        // The last field of a oneof replaces the others.
        self.budget.spend(of.message.fields.len() * VALUE_COST / 8)?;
        let oneofs: BTreeMap<i32, usize> =
            of.message.fields.iter().filter_map(|field| Some((field.number, field.oneof?))).collect();
        let last: BTreeMap<usize, i32> =
            order.into_iter().filter_map(|number| Some((*oneofs.get(&number)?, number))).collect();
        by_number.retain(|number, _| oneofs.get(number).is_none_or(|oneof| last.get(oneof) == Some(number)));

        let mut members = Vec::new();
        for member in of.members() {
            members.push((member, self.unpack(member, by_number.remove(&member.field.number).unwrap_or_default())?));
        }
        let mut unknown = BTreeMap::new();
        for (number, found) in by_number {
            self.budget.spend(self.units.len() * (8 + of.message.full_name.len() / 4))?;
            let extension =
                |unit: &&'a Unit| unit.extension_named(unit.extensions.get(&of.message.full_name)?.get(&number)?);
            match self.units.iter().find_map(extension) {
                Some(member) => members.push((member, self.unpack(member, found)?)),
                None => _ = unknown.insert(number, found),
            }
        }
        Ok((members, unknown))
    }

    fn unpack<'b>(&self, member: Member<'_>, found: Vec<Raw<'b>>) -> Result<Vec<Raw<'b>>, Error> {
        let kind = member.field.kind;
        let wire_type = if kind == Kind::Message { member.framed(&[]) } else { kind.zero() }.wire_type();
        let mut values = Vec::new();
        for raw in found {
            match raw {
                _ if raw.wire_type() == wire_type => values.push(raw),
                Raw::Bytes(mut packed) if member.field.is_repeated() && kind.is_packable() => {
                    while !packed.is_empty() {
                        self.budget.spend(VALUE_COST / 4)?;
                        values.push(Raw::take(&mut packed, wire_type).map_err(|error| within(member.name, error))?);
                    }
                }
                _ => return Err(within(member.name, Error("the data has another type".to_owned()))),
            }
        }
        Ok(values)
    }
}

/// Puts a field in front of the path that an error names.
pub(super) fn within(name: &str, Error(text): Error) -> Error {
    let name = &name[..name.floor_char_boundary(200)];
    Error(
        text.strip_prefix("field ")
            .map_or_else(|| format!("field {name}: {text}"), |rest| format!("field {name}.{rest}")),
    )
}
