//! Avro, with the texts and verdicts of Java's Avro 1.12. `golden` compares the two.
//!
//! A record, an enum or a fixed type is stored once, in a table by its full name. Everything else only names it.

mod compatibility;
mod decode;
mod encode;
#[cfg(test)]
mod golden;
mod logical;
mod parse;
mod print;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::{Error, Incompatibility, Json, Origin, Reference, json};
use logical::Logical;
use print::Style;

#[derive(Debug)]
pub(crate) struct Schema {
    root: Box<Node>,
    types: Types,
    text: String,
    /// The names and parts of namespaces in this text that Avro does not allow.
    pub invalid_names: BTreeSet<String>,
    /// A type that the text defines although it is defined already.
    pub redefined: Option<String>,
    /// The part of the budget that parsing has spent.
    pub cost: usize,
}

/// Estimates the memory of a parsed text.
pub(crate) fn weight(text: &str) -> usize {
    3 * json::weight(parse::without_comments(text).as_bytes())
}

impl Schema {
    pub(crate) fn parse(text: &str, references: &[Reference], origin: Origin) -> Result<Self, Error> {
        parse::schema(text, references, origin).map_err(Error)
    }

    pub(crate) fn text(&self, normalize: bool) -> String {
        // Printing fails only for a text that normalizing makes too long.
        let normal = if normalize { print::text(&self.root, &self.types, Style::Normal).ok() } else { None };
        normal.unwrap_or_else(|| self.text.clone())
    }

    pub(crate) fn problems_reading(&self, writer: &Self) -> Vec<Incompatibility> {
        compatibility::problems(self, writer)
    }

    pub(crate) fn decode(&self, payload: &[u8]) -> Result<Json, Error> {
        decode::value(self, payload).map_err(|fault| fault.at(self))
    }

    pub(crate) fn encode(&self, value: &Json) -> Result<Vec<u8>, Error> {
        encode::payload(self, value).map_err(|fault| fault.at(self))
    }

    pub(crate) fn full_name(&self) -> &str {
        &self.root.name
    }

    /// The start of the path of a field.
    fn short_name(&self) -> &str {
        split_name(&self.root.name).1
    }
}

/// The named types of a schema and of its references.
#[derive(Debug, Default)]
struct Types(BTreeMap<Arc<str>, Definition>);

#[derive(Debug, Clone)]
struct Definition {
    node: Arc<Node>,
    /// Whether a reference defines the type. The text then has only the type's name.
    is_imported: bool,
    /// Whether this is the outermost type of a referenced schema.
    is_referenced: bool,
}

impl Types {
    /// The definition of a name; any other type as it is. A parsed schema defines all its names.
    fn resolve<'a>(&'a self, node: &'a Node) -> &'a Node {
        match node.kind {
            Kind::Name => self.0.get(&*node.name).map_or(node, |definition| &definition.node),
            _ => node,
        }
    }
}

/// A type.
#[derive(Debug)]
struct Node {
    kind: Kind,
    /// The full name of a named type, or a keyword such as `int` and `array`.
    name: Cow<'static, str>,
    notes: Notes,
    logical: Option<Logical>,
}

impl Node {
    fn new(kind: Kind, name: impl Into<Cow<'static, str>>) -> Self {
        Self { kind, name: name.into(), notes: Notes::default(), logical: None }
    }
}

#[derive(Debug)]
enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(Box<Node>),
    Map(Box<Node>),
    Union(Vec<Node>),
    Record {
        fields: Vec<Field>,
        is_error: bool,
    },
    Enum {
        symbols: Vec<String>,
        default: Option<String>,
    },
    Fixed(usize),
    /// Stands for a definition in [`Types`].
    Name,
}

#[derive(Debug)]
struct Field {
    name: String,
    node: Node,
    default: Option<Json>,
    /// `None` is ascending.
    order: Option<&'static str>,
    notes: Notes,
}

/// The attributes that both a type and a field can have.
#[derive(Debug, Default)]
struct Notes {
    doc: Option<String>,
    /// The aliases of a type are full names.
    aliases: Vec<String>,
    properties: Vec<(String, Json)>,
}

/// The namespace, which may be empty, and the rest.
fn split_name(full_name: &str) -> (&str, &str) {
    full_name.rsplit_once('.').unwrap_or(("", full_name))
}

/// The start of a text, for a message.
fn clipped(text: &str) -> String {
    text.char_indices().nth(100).map_or_else(|| text.to_owned(), |(end, _)| format!("{}...", &text[..end]))
}

/// The remaining work limit. One unit is about one byte of memory.
struct Budget(usize);

impl Budget {
    /// The cost of one value or one entry of a map.
    const ITEM: usize = 32;

    fn spend(&mut self, cost: usize) -> Result<(), String> {
        self.0 = self.0.saturating_sub(cost);
        if self.is_spent() { Err("it is too large or too complex".to_owned()) } else { Ok(()) }
    }

    fn is_spent(&self) -> bool {
        self.0 == 0
    }
}

/// Why a value does not fit its type.
#[derive(Debug)]
struct Fault {
    /// The path to the value, innermost step first.
    path: Vec<String>,
    message: String,
}

impl Fault {
    fn in_field(mut self, name: &str) -> Self {
        self.path.push(format!(".{}", clipped(name)));
        self
    }

    fn in_item(mut self, index: usize) -> Self {
        self.path.push(format!("[{index}]"));
        self
    }

    fn at(self, schema: &Schema) -> Error {
        let path: String = self.path.into_iter().rev().collect();
        Error(format!("{}{path}: {}", schema.short_name(), self.message))
    }
}

impl<T: Into<String>> From<T> for Fault {
    fn from(message: T) -> Self {
        Self { path: Vec::new(), message: message.into() }
    }
}
