//! Reads a schema as Java's `Schema.Parser` does: with comments, names before their definitions, and equal definitions twice.
//!
//! It also takes `{"type": "Name"}`, as Avro 1.11 does. The origin says whether names and defaults are checked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::print::{self, Style};
use super::{Budget, Definition, Field, Kind, Logical, Node, Notes, Schema, Types, clipped, split_name};
use crate::json::DEPTH_MAX;
use crate::{Json, Origin, Parsed, Reference};

/// Work limit for building full names, adding the types of references, and checking defaults.
const BUDGET: usize = 16 << 20;
const NAME_BYTES_MAX: usize = 1_000;

/// The keys of a type that are not custom properties.
const TYPE_KEYS: [&str; 10] =
    ["type", "name", "namespace", "doc", "aliases", "fields", "symbols", "items", "values", "size"];
const FIELD_KEYS: [&str; 6] = ["type", "name", "doc", "aliases", "default", "order"];

pub(super) fn schema(text: &str, references: &[Reference], origin: Origin) -> Result<Schema, String> {
    let json = Json::parse(text).or_else(|_| Json::parse(&without_comments(text))).map_err(|error| error.0)?;
    let mut parser = Parser {
        origin,
        types: Types::default(),
        own: Vec::new(),
        awaited: BTreeSet::new(),
        invalid_names: BTreeSet::new(),
        redefined: None,
        budget: Budget(BUDGET),
    };
    for reference in references {
        parser.import(reference).map_err(|why| format!("reference {}: {why}", clipped(&reference.name)))?;
    }
    let root = Box::new(parser.node(&json, "")?);
    drop(json);

    let Parser { types, own, awaited, invalid_names, redefined, mut budget, .. } = parser;
    if let Some(name) = awaited.iter().find(|name| !types.0.contains_key(name.as_str())) {
        return Err(format!("the type {name} is not defined: define it, or add a reference to its schema"));
    }
    if origin == Origin::New {
        own.iter().try_for_each(|node| check_defaults(node, &types, &mut budget))?;
    }

    let text = print::text(&root, &types, Style::Plain)?;
    // The printed text defines each type at its first use, so parse it again. At that place a definition can be
    // nested too deep, a type without a namespace can be unreachable, or an invalid name can be misread.
    let may_differ = origin == Origin::NewWithAnyNames || !awaited.is_empty() || !references.is_empty();
    if origin != Origin::Stored && may_differ {
        schema(&text, references, Origin::Stored).map_err(|why| {
            format!(
                "the schema becomes invalid when the registry formats it with each type defined at \
                its first use: {why}"
            )
        })?;
    }
    Ok(Schema { root, types, text, invalid_names, redefined, cost: BUDGET - budget.0 })
}

struct Parser {
    origin: Origin,
    types: Types,
    /// The definitions in this text.
    own: Vec<Arc<Node>>,
    /// Names that were used before the end of their definitions.
    awaited: BTreeSet<String>,
    invalid_names: BTreeSet<String>,
    redefined: Option<String>,
    budget: Budget,
}

impl Parser {
    fn import(&mut self, reference: &Reference) -> Result<(), String> {
        let Parsed::Avro(schema) = &reference.schema.0 else { return Err("it is not an Avro schema".to_owned()) };
        for (name, definition) in &schema.types.0 {
            self.budget.spend(2 * Budget::ITEM)?;
            let is_referenced = definition.is_referenced || **name == *schema.root.name;
            match self.types.0.get(name) {
                // Of two versions of one referenced type, Confluent's clients take the first.
                Some(known) if known.is_referenced && is_referenced => {}
                _ => self
                    .define(Arc::clone(name), &Definition { is_imported: true, is_referenced, ..definition.clone() })?,
            }
        }
        Ok(())
    }

    fn define(&mut self, name: Arc<str>, definition: &Definition) -> Result<(), String> {
        let (known, node) = (self.types.0.entry(name).or_insert_with(|| definition.clone()), &definition.node);
        known.is_referenced |= definition.is_referenced;
        if Arc::ptr_eq(&known.node, node) {
            return Ok(());
        }

        let shape = |node| print::text(node, &Types::default(), Style::Shape);
        let (first, second) = (shape(&known.node)?, shape(node)?);
        self.budget.spend(first.len())?;
        if first == second { Ok(()) } else { Err(format!("the type {} has two different definitions", node.name)) }
    }

    fn node(&mut self, json: &Json, namespace: &str) -> Result<Node, String> {
        let keyword = match json {
            Json::String(name) => return self.named(name, namespace),
            Json::Array(branches) => return self.union(branches, namespace),
            Json::Object(_) => text(json, "type")?,
            _ => {
                return Err(format!(
                    "{} is not an Avro type: write the name of a type in quotes, such as \"null\" or \"string\"",
                    clipped(&json.to_string())
                ));
            }
        };
        let mut node = match keyword {
            "record" | "error" | "enum" | "fixed" => return self.definition(json, keyword, namespace),
            "array" => Node::new(Kind::Array(Box::new(self.node(member(json, "items")?, namespace)?)), "array"),
            "map" => Node::new(Kind::Map(Box::new(self.node(member(json, "values")?, namespace)?)), "map"),
            _ => match primitive(keyword) {
                Some(node) => node,
                None => return self.named(keyword, namespace),
            },
        };
        node.notes.properties = properties(json, &TYPE_KEYS);
        node.logical = Logical::of(&node.kind, json);
        Ok(node)
    }

    fn named(&mut self, name: &str, namespace: &str) -> Result<Node, String> {
        if let Some(node) = primitive(name) {
            return Ok(node);
        }
        let mut full_name = self.full_name(name, namespace)?;
        if !self.types.0.contains_key(full_name.as_str()) {
            if self.types.0.contains_key(name) {
                name.clone_into(&mut full_name);
            } else {
                self.awaited.insert(full_name.clone());
            }
        }
        Ok(Node::new(Kind::Name, full_name))
    }

    fn union(&mut self, branches: &[Json], namespace: &str) -> Result<Node, String> {
        let branches = branches.iter().map(|branch| self.node(branch, namespace)).collect::<Result<Vec<_>, _>>()?;
        if branches.iter().any(|branch| matches!(branch.kind, Kind::Union(_))) {
            return Err("a union cannot contain a union".to_owned());
        }
        check_unique("the union", branches.iter().map(|branch| &*branch.name))?;
        Ok(Node::new(Kind::Union(branches), "union"))
    }

    fn definition(&mut self, json: &Json, keyword: &str, namespace: &str) -> Result<Node, String> {
        let name = self.declared_name(text(json, "name")?, text(json, "namespace").unwrap_or(namespace))?;
        name.split('.').try_for_each(|part| self.check_name(part))?;
        if primitive(&name).is_some() {
            return Err(format!("the {keyword} cannot have the name {name}, which is a primitive Avro type"));
        }
        let namespace = split_name(&name).0;

        let kind = match keyword {
            "enum" => self.enumeration(json),
            "fixed" => fixed(json),
            _ => self.fields(json, namespace).map(|fields| Kind::Record { fields, is_error: keyword == "error" }),
        };
        let kind = kind.map_err(|why| format!("{keyword} {}: {why}", clipped(&name)))?;

        let mut notes = notes(json, &TYPE_KEYS)?;
        notes.properties.retain(|(key, _)| keyword != "enum" || key != "default");
        for alias in &mut notes.aliases {
            *alias = self.declared_name(alias, namespace)?;
            self.check_name(split_name(alias).1)?;
        }

        let node = Arc::new(Node { logical: Logical::of(&kind, json), kind, name: name.clone().into(), notes });
        if self.types.0.contains_key(name.as_str()) {
            self.redefined.get_or_insert_with(|| name.clone());
        }
        self.define(
            name.as_str().into(),
            &Definition { node: Arc::clone(&node), is_imported: false, is_referenced: false },
        )?;
        self.own.push(node);
        Ok(Node::new(Kind::Name, name))
    }

    fn enumeration(&mut self, json: &Json) -> Result<Kind, String> {
        let symbols = strings(member(json, "symbols")?).ok_or("\"symbols\" must be an array of strings")?;
        symbols.iter().try_for_each(|symbol| self.check_name(symbol))?;
        check_unique("it", symbols.iter().map(String::as_str))?;
        match text(json, "default").ok().map(str::to_owned) {
            Some(default) if !symbols.contains(&default) => {
                Err(format!("the default {} is not one of its symbols", clipped(&default)))
            }
            default => Ok(Kind::Enum { symbols, default }),
        }
    }

    fn fields(&mut self, record: &Json, namespace: &str) -> Result<Vec<Field>, String> {
        let mut fields = Vec::new();
        for json in member(record, "fields")?.as_array().ok_or("\"fields\" must be an array")? {
            let name = text(json, "name").map_err(|why| format!("field {}: {why}", fields.len() + 1))?;
            fields.push(self.field(json, name, namespace).map_err(|why| format!("field {}: {why}", clipped(name)))?);
        }
        check_unique("it", fields.iter().map(|field| field.name.as_str()))?;
        Ok(fields)
    }

    fn field(&mut self, json: &Json, name: &str, namespace: &str) -> Result<Field, String> {
        self.check_name(name)?;
        let node = self.node(member(json, "type")?, namespace)?;
        let order = match json.get("order").map(|order| order.as_str().unwrap_or_default().to_lowercase()).as_deref() {
            None | Some("ascending") => None,
            Some("descending") => Some("descending"),
            Some("ignore") => Some("ignore"),
            Some(_) => return Err("the Avro attribute \"order\" must be ascending, descending or ignore".to_owned()),
        };
        let default = match (json.get("default"), &node.kind) {
            (Some(Json::String(text)), Kind::Float | Kind::Double) => {
                let number = double(text).ok_or_else(|| format!("the default {} is not a number", clipped(text)))?;
                Some(Json::Number(print::double(number)))
            }
            (default, _) => default.cloned(),
        };
        Ok(Field { name: name.to_owned(), node, default, order, notes: notes(json, &FIELD_KEYS)? })
    }

    /// In a definition or an alias, `.Name` has no namespace.
    fn declared_name(&mut self, name: &str, namespace: &str) -> Result<String, String> {
        match name.rsplit_once('.') {
            Some(("", name)) => self.full_name(name, ""),
            _ => self.full_name(name, namespace),
        }
    }

    fn full_name(&mut self, name: &str, namespace: &str) -> Result<String, String> {
        let name = if namespace.is_empty() || name.contains('.') { name.into() } else { format!("{namespace}.{name}") };
        check_length(&name)?;
        self.budget.spend(name.len())?;
        Ok(name)
    }

    fn check_name(&mut self, name: &str) -> Result<(), String> {
        check_length(name)?;
        let is_valid = name.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && name.chars().all(|char| char.len_utf16() == 1 && char.is_alphanumeric() || char == '_');
        if is_valid {
            return Ok(());
        }
        if matches!(self.origin, Origin::NewWithAnyNames | Origin::Stored) {
            self.invalid_names.insert(name.to_owned());
            return Ok(());
        }
        Err(format!(
            "the name {:?} is invalid: use letters, digits and _, and do not start with a digit",
            clipped(name)
        ))
    }
}

fn primitive(name: &str) -> Option<Node> {
    Some(match name {
        "null" => Node::new(Kind::Null, "null"),
        "boolean" => Node::new(Kind::Boolean, "boolean"),
        "int" => Node::new(Kind::Int, "int"),
        "long" => Node::new(Kind::Long, "long"),
        "float" => Node::new(Kind::Float, "float"),
        "double" => Node::new(Kind::Double, "double"),
        "bytes" => Node::new(Kind::Bytes, "bytes"),
        "string" => Node::new(Kind::String, "string"),
        _ => return None,
    })
}

fn fixed(json: &Json) -> Result<Kind, String> {
    let size = member(json, "size")?.as_number::<i32>().and_then(|size| usize::try_from(size).ok());
    size.map(Kind::Fixed).ok_or_else(|| "\"size\" must be a number of bytes".to_owned())
}

fn member<'a>(json: &'a Json, key: &str) -> Result<&'a Json, String> {
    json.get(key).ok_or_else(|| format!("\"{key}\" is missing"))
}

fn text<'a>(json: &'a Json, key: &str) -> Result<&'a str, String> {
    member(json, key)?.as_str().ok_or_else(|| format!("\"{key}\" must be a string"))
}

fn strings(json: &Json) -> Option<Vec<String>> {
    json.as_array()?.iter().map(|item| item.as_str().map(str::to_owned)).collect()
}

fn properties(json: &Json, keys: &[&str]) -> Vec<(String, Json)> {
    json.as_object().unwrap_or_default().iter().filter(|(key, _)| !keys.contains(&key.as_str())).cloned().collect()
}

fn notes(json: &Json, keys: &[&str]) -> Result<Notes, String> {
    let aliases = json.get("aliases").map_or(Some(Vec::new()), strings);
    let mut aliases = aliases.ok_or("\"aliases\" must be an array of strings")?;
    let mut seen = BTreeSet::new();
    aliases.retain(|alias| seen.insert(alias.clone()));
    Ok(Notes {
        doc: json.get("doc").and_then(Json::as_str).map(str::to_owned),
        aliases,
        properties: properties(json, keys),
    })
}

/// Java's `Double.parseDouble`, without hexadecimal numbers.
fn double(text: &str) -> Option<f64> {
    let text = text.trim_ascii();
    let unsigned = text.trim_start_matches(['+', '-']);
    if unsigned.starts_with(char::is_alphabetic) && !matches!(unsigned, "NaN" | "Infinity") {
        return None;
    }
    text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text).parse().ok()
}

fn check_length(name: &str) -> Result<(), String> {
    if name.len() > NAME_BYTES_MAX {
        return Err(format!("the name {} has more than {NAME_BYTES_MAX} bytes", clipped(name)));
    }
    Ok(())
}

fn check_unique<'a>(owner: &str, mut names: impl Iterator<Item = &'a str>) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    names.find(|name| !seen.insert(*name)).map_or(Ok(()), |name| Err(format!("{owner} has {name} twice")))
}

fn check_defaults(record: &Node, types: &Types, budget: &mut Budget) -> Result<(), String> {
    let Kind::Record { fields, .. } = &record.kind else { return Ok(()) };
    for field in fields {
        let Some(default) = field.default.as_ref().filter(|default| !fits(default, &field.node, types, budget, 0))
        else {
            continue;
        };
        let cure = if *default == Json::Null { "; to allow null, use a union with \"null\"" } else { "" };
        let why = budget.spend(0).err().unwrap_or_else(|| format!("it is not of the type {}{cure}", field.node.name));
        let default = clipped(&default.to_string());
        return Err(format!("record {}: field {}: the default {default} is invalid: {why}", record.name, field.name));
    }
    Ok(())
}

/// As in Java, any branch of a union may fit, any string fits an enum or a fixed type, and a record may have other keys.
fn fits(default: &Json, node: &Node, types: &Types, budget: &mut Budget, depth: usize) -> bool {
    let length = if let Json::Number(text) = default { text.len() } else { 0 };
    if depth > DEPTH_MAX || budget.spend(Budget::ITEM + length).is_err() {
        return false;
    }
    match (&types.resolve(node).kind, default) {
        (Kind::Null, Json::Null)
        | (Kind::Boolean, Json::Bool(_))
        | (Kind::Float | Kind::Double, Json::Number(_))
        | (Kind::Bytes | Kind::String | Kind::Enum { .. } | Kind::Fixed(_), Json::String(_)) => true,
        (Kind::Int, _) => default.as_number::<i32>().is_some(),
        (Kind::Long, _) => default.as_number::<i64>().is_some(),
        (Kind::Array(node), Json::Array(items)) => items.iter().all(|item| fits(item, node, types, budget, depth + 1)),
        (Kind::Map(node), Json::Object(members)) => {
            members.iter().all(|(_, value)| fits(value, node, types, budget, depth + 1))
        }
        (Kind::Union(branches), _) => branches.iter().any(|branch| fits(default, branch, types, budget, depth + 1)),
        (Kind::Record { fields, .. }, Json::Object(members)) => {
            let members: BTreeMap<_, _> = members.iter().map(|(key, value)| (key, value)).collect();
            budget.spend(Budget::ITEM * members.len()).is_ok()
                && fields.iter().all(|field| {
                    let value = members.get(&field.name).copied().or(field.default.as_ref());
                    value.is_some_and(|value| fits(value, &field.node, types, budget, depth + 1))
                })
        }
        _ => false,
    }
}

/// Replaces comments with spaces, so that an error keeps its position.
pub(super) fn without_comments(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let (mut rest, mut is_in_string) = (text, false);
    while let Some(first) = rest.chars().next() {
        let comment_bytes = match rest.as_bytes() {
            [b'/', b'/', ..] if !is_in_string => rest.find(['\n', '\r']).unwrap_or(rest.len()),
            [b'/', b'*', ..] if !is_in_string => match rest[2..].find("*/") {
                Some(end) => end + 4,
                None => break,
            },
            _ => 0,
        };
        if comment_bytes > 0 {
            plain.extend(std::iter::repeat_n(' ', comment_bytes));
            rest = &rest[comment_bytes..];
            continue;
        }
        let length = if matches!(rest.as_bytes(), [b'\\', b'\\' | b'"', ..]) { 2 } else { first.len_utf8() };
        is_in_string ^= first == '"';
        plain.push_str(&rest[..length]);
        rest = &rest[length..];
    }
    plain + rest
}
