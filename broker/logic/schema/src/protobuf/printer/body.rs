//! Orders the statements of a message or a file.
//!
//! A map and a group declare a nested message. To keep the positions of the other nested messages, those that come before
//! such a message are printed before its field.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ptr;

use super::{Printer, Purpose};
use crate::protobuf::tree::{Field, Message, Oneof, Options, entry_name};
use crate::protobuf::unit::is_entry;

/// The statements of a body that are not printed yet.
struct Rest<'a> {
    /// The field that declares each map's entry and each group.
    declarers: BTreeMap<usize, &'a Field>,
    nested: VecDeque<usize>,
    /// The groups that a oneof or an `extend` has printed.
    printed: BTreeSet<usize>,
    oneofs: VecDeque<(&'a Oneof, Vec<&'a Field>)>,
    extends: VecDeque<&'a [Field]>,
}

impl<'a> Printer<'a> {
    pub(super) fn body(&mut self, message: &'a Message) {
        let mut rest = self.rest(message);
        let is_storing = self.purpose == Purpose::Storing;
        for field in self.ordered(message.fields.iter().filter(|field| field.oneof.is_none())) {
            let declared =
                field.own_message().filter(|index| rest.declarers.get(index).is_some_and(|it| ptr::eq(*it, field)));
            while is_storing && declared.is_some() && self.next_nested(&mut rest) {}
            match declared.filter(|_| !field.is_group) {
                Some(entry) => {
                    let types: Vec<_> =
                        self.file.messages[entry].fields.iter().map(|part| self.type_of(part)).collect();
                    self.typed_field(&format!("map<{}>", types.join(", ")), field);
                }
                None => self.labelled_field(field),
            }
        }

        self.has_gap = true;
        let groups = rest.declarers.values().filter(|field| is_in_block(field)).count();
        while is_storing && rest.printed.len() < groups && self.next_nested(&mut rest) {}
        while self.next_oneof(&mut rest) {}

        self.has_gap = true;
        for index in rest.nested.iter().filter(|index| !rest.declarers.contains_key(index)) {
            self.message(*index);
        }
        for declared in &message.enums {
            self.enumeration(declared);
        }

        self.has_gap = true;
        while self.next_extend(&mut rest) {}
    }

    fn rest(&self, message: &'a Message) -> Rest<'a> {
        let mut declarers = BTreeMap::new();
        for field in message.fields.iter().chain(&message.extensions) {
            if let Some(index) =
                field.own_message().filter(|index| field.is_group || self.is_map(message, field, *index))
            {
                declarers.entry(index).or_insert(field);
            }
        }

        let mut oneofs: Vec<_> = message.oneofs.iter().map(|oneof| (oneof, Vec::new())).collect();
        for field in self.ordered(message.fields.iter()) {
            if let Some(oneof) = field.oneof {
                oneofs[oneof].1.push(field);
            }
        }
        let has_groups = declarers.values().any(|field| field.oneof.is_some());
        if self.is_qualified && (self.purpose == Purpose::Comparing || !has_groups) {
            oneofs.sort_by_key(|(_, fields)| fields.iter().map(|field| field.number).min());
        }

        let is_one_block =
            |one: &Field, other: &Field| one.extendee.full == other.extendee.full && !one.is_group && !other.is_group;
        let (nested, extends) = (message.nested.clone().into(), message.extensions.chunk_by(is_one_block).collect());
        Rest { declarers, nested, printed: BTreeSet::new(), oneofs: oneofs.into(), extends }
    }

    /// Wire prints the groups after the other fields.
    fn ordered(&self, fields: impl Iterator<Item = &'a Field>) -> Vec<&'a Field> {
        let mut fields: Vec<_> = fields.collect();
        fields.sort_by_key(|field| field.is_group && self.purpose == Purpose::Comparing);
        fields
    }

    /// Whether the field is printed as `map<K, V>`. `index` is its message.
    fn is_map(&self, message: &Message, field: &Field, index: usize) -> bool {
        let entry = &self.file.messages[index];
        let is_bare = entry.nested.is_empty() && entry.enums.is_empty() && entry.extensions.is_empty();
        let is_own = message.nested.binary_search(&index).is_ok() && entry.name == entry_name(&field.name);
        let is_wanted = entry.is_shorthand || self.purpose == Purpose::Comparing;
        field.is_repeated() && !is_in_block(field) && is_entry(entry) && is_bare && is_own && is_wanted
    }

    /// Prints the statement that declares the next nested message. Returns `false` if there is none, or if a field
    /// outside a block declares it.
    fn next_nested(&mut self, rest: &mut Rest<'a>) -> bool {
        let Some(index) = rest.nested.pop_front() else { return false };
        match rest.declarers.get(&index).copied() {
            None => self.message(index),
            Some(field) if !is_in_block(field) => return false,
            Some(field) if field.oneof.is_some() => while !rest.printed.contains(&index) && self.next_oneof(rest) {},
            Some(_) => while !rest.printed.contains(&index) && self.next_extend(rest) {},
        }
        true
    }

    fn next_oneof(&mut self, rest: &mut Rest<'a>) -> bool {
        let Some((oneof, fields)) = rest.oneofs.pop_front() else { return false };
        self.open(&format!("oneof {}", oneof.name), &oneof.options);
        self.end_block(fields, rest);
        true
    }

    fn next_extend(&mut self, rest: &mut Rest<'a>) -> bool {
        let Some(fields) = rest.extends.pop_front() else { return false };
        self.open(&format!("extend {}", self.type_name(&fields[0].extendee)), &Options::default());
        self.end_block(fields.iter().collect(), rest);
        true
    }

    fn end_block(&mut self, fields: Vec<&Field>, rest: &mut Rest<'a>) {
        for field in fields {
            self.labelled_field(field);
            rest.printed.extend(field.own_message().filter(|_| field.is_group));
        }
        self.close();
    }
}

/// Whether a `oneof` or an `extend` block declares the field.
fn is_in_block(field: &Field) -> bool {
    field.oneof.is_some() || !field.extendee.full.is_empty()
}
