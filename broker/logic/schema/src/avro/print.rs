//! Prints a schema as Java's `Schema.toString` does. A registry knows a schema by this text.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::{Field, Kind, Node, Notes, Types, split_name};
use crate::json::DEPTH_MAX;
use crate::{Json, TEXT_BYTES_MAX};

/// A type with one of these names always has its namespace in front.
const KEYWORDS: [&str; 14] = [
    "null", "boolean", "int", "long", "float", "double", "bytes", "string", "array", "map", "union", "record", "enum",
    "fixed",
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    Plain,
    /// Properties, keys and aliases are sorted, a type has no empty doc, and the default of a float has a fraction.
    Normal,
    /// The parts that must be equal in two definitions of one name: `Normal` without docs, aliases and the default of
    /// an enum.
    Shape,
}

pub(super) fn text(root: &Node, types: &Types, style: Style) -> Result<String, String> {
    let mut printer = Printer { types, style, printed: BTreeSet::new(), out: String::new() };
    printer.node(root, "", 0)?;
    Ok(printer.out)
}

/// Java's `Double.toString`.
pub(super) fn double(number: f64) -> String {
    if number.is_infinite() {
        return if number > 0.0 { "Infinity" } else { "-Infinity" }.to_owned();
    }
    if number.is_nan() || number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        return format!("{number:?}");
    }
    let text = format!("{number:E}");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}

struct Printer<'a> {
    types: &'a Types,
    style: Style,
    printed: BTreeSet<&'a str>,
    out: String,
}

impl<'a> Printer<'a> {
    fn node(&mut self, node: &'a Node, namespace: &str, depth: usize) -> Result<(), String> {
        if depth > DEPTH_MAX {
            return Err("the types are nested too deeply".to_owned());
        }
        match &node.kind {
            Kind::Name => match self.types.0.get(&*node.name) {
                Some(known) if !known.is_imported && self.printed.insert(&node.name) => {
                    self.node(&known.node, namespace, depth + 1)?;
                }
                _ => self.json("", &relative(&node.name, namespace).into()),
            },
            Kind::Union(branches) => {
                self.out.push('[');
                for (index, branch) in branches.iter().enumerate() {
                    self.out.push_str(if index == 0 { "" } else { "," });
                    self.node(branch, namespace, depth + 1)?;
                }
                self.out.push(']');
            }
            Kind::Array(inner) | Kind::Map(inner) => {
                self.json("{\"type\":", &(*node.name).into());
                self.out.push_str(if matches!(node.kind, Kind::Array(_)) { ",\"items\":" } else { ",\"values\":" });
                self.node(inner, namespace, depth + 1)?;
                self.properties(&node.notes);
                self.out.push('}');
            }
            Kind::Record { fields, is_error } => {
                self.begin(if *is_error { "error" } else { "record" }, node, namespace);
                self.out.push_str(",\"fields\":[");
                for (index, field) in fields.iter().enumerate() {
                    self.out.push_str(if index == 0 { "" } else { "," });
                    self.field(field, split_name(&node.name).0, depth + 1)?;
                }
                self.out.push(']');
                self.end(node);
            }
            Kind::Enum { symbols, default } => {
                self.begin("enum", node, namespace);
                self.json(",\"symbols\":", &Json::Array(symbols.iter().map(|symbol| symbol.as_str().into()).collect()));
                if let Some(default) = default.as_deref().filter(|_| self.style != Style::Shape) {
                    self.json(",\"default\":", &default.into());
                }
                self.end(node);
            }
            Kind::Fixed(size) => {
                self.begin("fixed", node, namespace);
                self.json(",\"size\":", &(*size as i64).into());
                self.end(node);
            }
            _ if node.notes.properties.is_empty() => self.json("", &(*node.name).into()),
            _ => {
                self.json("{\"type\":", &(*node.name).into());
                self.properties(&node.notes);
                self.out.push('}');
            }
        }
        if self.out.len() > TEXT_BYTES_MAX {
            return Err(format!("the printed schema has more than {TEXT_BYTES_MAX} bytes"));
        }
        Ok(())
    }

    fn begin(&mut self, keyword: &str, node: &Node, outer_namespace: &str) {
        let (namespace, name) = split_name(&node.name);
        self.json("{\"type\":", &keyword.into());
        self.json(",\"name\":", &name.into());
        if namespace != outer_namespace {
            self.json(",\"namespace\":", &namespace.into());
        }
        self.doc(node.notes.doc.as_deref().filter(|doc| self.style == Style::Plain || !doc.is_empty()));
    }

    fn end(&mut self, node: &Node) {
        self.properties(&node.notes);
        self.aliases(&node.notes, split_name(&node.name).0);
        self.out.push('}');
    }

    fn field(&mut self, field: &'a Field, namespace: &str, depth: usize) -> Result<(), String> {
        self.json("{\"name\":", &field.name.as_str().into());
        self.out.push_str(",\"type\":");
        self.node(&field.node, namespace, depth)?;
        self.doc(field.notes.doc.as_deref());
        if let Some(default) = &field.default {
            let is_float = self.style == Style::Normal && matches!(field.node.kind, Kind::Float | Kind::Double);
            let float = default.as_number().filter(|_| is_float).map(|number| Json::Number(double(number)));
            self.value(",\"default\":", float.as_ref().unwrap_or(default));
        }
        if let Some(order) = field.order {
            self.json(",\"order\":", &order.into());
        }
        self.aliases(&field.notes, "");
        self.properties(&field.notes);
        self.out.push('}');
        Ok(())
    }

    fn doc(&mut self, doc: Option<&str>) {
        if let Some(doc) = doc.filter(|_| self.style != Style::Shape) {
            self.json(",\"doc\":", &doc.into());
        }
    }

    fn aliases(&mut self, notes: &Notes, namespace: &str) {
        if notes.aliases.is_empty() || self.style == Style::Shape {
            return;
        }
        let mut seen = BTreeSet::new();
        let aliases = notes.aliases.iter().map(|alias| relative(alias, namespace));
        let mut aliases: Vec<&str> = aliases.filter(|alias| seen.insert(*alias)).collect();
        if self.style == Style::Normal {
            aliases.sort_unstable();
        }
        self.json(",\"aliases\":", &Json::Array(aliases.into_iter().map(Json::from).collect()));
    }

    fn properties(&mut self, notes: &Notes) {
        let mut properties: Vec<_> = notes.properties.iter().collect();
        if self.style != Style::Plain {
            properties.sort_by_key(|(key, _)| key);
        }
        for (key, value) in properties {
            self.json(",", &key.as_str().into());
            self.value(":", value);
        }
    }

    /// A default or a property.
    fn value(&mut self, before: &str, value: &Json) {
        let mut value = value.clone();
        respell_numbers(&mut value);
        if self.style != Style::Plain {
            value.sort();
        }
        self.json(before, &value);
    }

    fn json(&mut self, before: &str, json: &Json) {
        _ = write!(self.out, "{before}{json}");
    }
}

fn relative<'a>(full_name: &'a str, namespace: &str) -> &'a str {
    let (own, name) = split_name(full_name);
    if !own.is_empty() && own == namespace && !KEYWORDS.contains(&name) { name } else { full_name }
}

/// Java keeps integers, and reads other numbers as doubles.
fn respell_numbers(value: &mut Json) {
    match value {
        Json::Number(text) if text == "-0" => *value = 0.into(),
        Json::Number(text) if text.bytes().any(|byte| !byte.is_ascii_digit() && byte != b'-') => {
            let number = text.parse().unwrap_or(f64::NAN);
            *value = if number.is_finite() { Json::Number(double(number)) } else { Json::String(double(number)) };
        }
        Json::Array(items) => items.iter_mut().for_each(respell_numbers),
        Json::Object(members) => members.iter_mut().map(|(_, value)| value).for_each(respell_numbers),
        _ => {}
    }
}
