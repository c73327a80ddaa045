//! The rules that a schema's keywords stand for, in one form for all drafts.

use std::collections::{BTreeMap, BTreeSet};

use super::decimal::Decimal;
use crate::Json;

/// The index of a node.
pub(super) type Id = usize;
/// The rules that a value must all satisfy. `Type` comes first, and `Properties` last.
pub(super) type Node = Vec<Rule>;

/// The node of the schema `true`.
pub(super) const ANYTHING: Id = 0;
/// The node of the schema `false`.
pub(super) const NOTHING: Id = 1;
pub(super) const ROOT: Id = 2;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Rule {
    Type(Types),
    /// `enum` or `const`: the values by their [`key`].
    Enum(BTreeMap<String, Json>),
    Limit(&'static Bound, Decimal),
    MultipleOf(Decimal),
    Pattern(String),
    UniqueItems,
    Items(Items),
    Properties(Properties),
    Required(BTreeSet<String>),
    /// An object with this property must also match the node.
    Dependency(String, Id),
    /// `$ref`, or a part of `allOf`.
    Also(Id),
    /// `anyOf` or `oneOf`.
    Union(Vec<Id>),
    Not(Id),
    /// A `$ref` of a stored schema that leads nowhere.
    Unresolved(String),
    /// The schema has a `default`.
    Default,
    /// A keyword that may refuse values, and that is not evaluated.
    Unchecked,
}

impl Rule {
    /// The types that this rule applies to. Values of other types always satisfy it.
    pub(super) fn concerns(&self) -> Types {
        match self {
            Self::Limit(bound, _) => bound.concerns,
            Self::MultipleOf(_) => NUMBER,
            Self::Pattern(_) => STRING,
            Self::UniqueItems | Self::Items(_) => ARRAY,
            Self::Properties(_) | Self::Required(_) | Self::Dependency(..) => OBJECT,
            _ => ALL_TYPES,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Items {
    pub(super) first: Vec<Id>,
    pub(super) others: Id,
}

impl Items {
    pub(super) fn at(&self, index: usize) -> Id {
        self.first.get(index).copied().unwrap_or(self.others)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Properties {
    pub(super) named: BTreeMap<String, Id>,
    pub(super) patterns: BTreeMap<String, Id>,
    pub(super) others: Id,
}

/// A keyword that limits a number, or the size of another value.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Bound {
    pub(super) keyword: &'static str,
    pub(super) concerns: Types,
    pub(super) is_upper: bool,
    pub(super) is_exclusive: bool,
    /// The names of the incompatibilities: only the reader has the keyword, or the reader's value is tighter.
    pub(super) rules: [&'static str; 2],
}

pub(super) static BOUNDS: [Bound; 10] = [
    bound("maximum", NUMBER, true, ["MAXIMUM_ADDED", "MAXIMUM_DECREASED"]),
    bound("minimum", NUMBER, false, ["MINIMUM_ADDED", "MINIMUM_INCREASED"]),
    bound("exclusiveMaximum", NUMBER, true, ["EXCLUSIVE_MAXIMUM_ADDED", "EXCLUSIVE_MAXIMUM_DECREASED"]).exclusive(),
    bound("exclusiveMinimum", NUMBER, false, ["EXCLUSIVE_MINIMUM_ADDED", "EXCLUSIVE_MINIMUM_INCREASED"]).exclusive(),
    bound("maxLength", STRING, true, ["MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"]),
    bound("minLength", STRING, false, ["MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"]),
    bound("maxItems", ARRAY, true, ["MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"]),
    bound("minItems", ARRAY, false, ["MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"]),
    bound("maxProperties", OBJECT, true, ["MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"]),
    bound("minProperties", OBJECT, false, ["MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED"]),
];

const fn bound(keyword: &'static str, concerns: Types, is_upper: bool, rules: [&'static str; 2]) -> Bound {
    Bound { keyword, concerns, is_upper, is_exclusive: false, rules }
}

impl Bound {
    const fn exclusive(self) -> Self {
        Self { is_exclusive: true, ..self }
    }

    pub(super) fn allows(&self, limit: &Decimal, value: &Decimal) -> bool {
        if value == limit { !self.is_exclusive } else { (value < limit) == self.is_upper }
    }
}

/// A set of types, with one bit for each.
pub(super) type Types = u8;

pub(super) const NULL: Types = 1;
pub(super) const BOOLEAN: Types = 2;
const INTEGER: Types = 4;
/// The numbers that are not integers.
const FRACTION: Types = 8;
pub(super) const NUMBER: Types = INTEGER | FRACTION;
const STRING: Types = 16;
const ARRAY: Types = 32;
pub(super) const OBJECT: Types = 64;
pub(super) const ALL_TYPES: Types = 127;

pub(super) const TYPE_NAMES: [(&str, Types); 7] = [
    ("null", NULL),
    ("boolean", BOOLEAN),
    ("number", NUMBER),
    ("integer", INTEGER),
    ("string", STRING),
    ("array", ARRAY),
    ("object", OBJECT),
];

pub(super) fn type_of(value: &Json) -> Types {
    match value {
        Json::Null => NULL,
        Json::Bool(_) => BOOLEAN,
        Json::Number(text) if Decimal::new(text).is_integer() => INTEGER,
        Json::Number(_) => FRACTION,
        Json::String(_) => STRING,
        Json::Array(_) => ARRAY,
        Json::Object(_) => OBJECT,
    }
}

/// Such as `null or string`.
pub(super) fn type_names(types: Types) -> String {
    let types = if types & FRACTION == 0 { types } else { types | INTEGER };
    let is_named = |bits: Types| types & bits == bits && (bits != INTEGER || types & FRACTION == 0);
    let names: Vec<&str> = TYPE_NAMES.iter().filter(|(_, bits)| is_named(*bits)).map(|(name, _)| *name).collect();
    if names.is_empty() { "no value".to_owned() } else { names.join(" or ") }
}

/// A text that equal values share, whatever the order of their keys and the spelling of their numbers.
pub(super) fn key(value: &Json) -> String {
    let mut value = value.clone();
    value.sort();
    value.for_each_number(&mut |text| *text = Decimal::new(text).to_string());
    value.to_string()
}

/// Shortens an untrusted text for a message.
pub(super) fn short(text: &str) -> String {
    text.char_indices().nth(100).map_or_else(|| text.to_owned(), |(end, _)| format!("{}...", &text[..end]))
}

/// Puts a property's name or an index in front of a path such as `lines[0].price`.
pub(super) fn prepend(step: &str, path: &mut String) {
    let dot = if path.is_empty() || path.starts_with('[') { "" } else { "." };
    *path = format!("{}{dot}{path}", short(step));
}
