//! Turns keywords into rules.
//!
//! An invalid keyword is an error in a new schema. In a stored schema or a reference it has no effect.

use std::collections::{BTreeMap, VecDeque};

use super::decimal::Decimal;
use super::documents::{Documents, Draft, Location, REF_KEYWORDS};
use super::rule::{
    ANYTHING, BOUNDS, Bound, Id, Items, NOTHING, NUMBER, Node, Properties, ROOT, Rule, TYPE_NAMES, key, short,
};
use crate::json::DEPTH_MAX;
use crate::{Error, Json, Origin, Reference};

/// Maximum length of a number in a keyword. The largest `f64` has 309 digits.
const NUMBER_BYTES_MAX: usize = 400;
/// The keywords that apply further schemas to the same value.
const APPLICATORS: [&str; 8] =
    ["$ref", "$dynamicRef", "$recursiveRef", "allOf", "anyOf", "oneOf", "if", "dependentSchemas"];

/// Returns the nodes, and the part of the budget that they have spent.
pub(super) fn nodes(root: &Json, references: &[Reference], origin: Origin) -> Result<(Vec<Node>, usize), Error> {
    let mut parser = Parser {
        documents: Documents::new(root, references)?,
        nodes: vec![Vec::new(), vec![Rule::Type(0)]],
        ids: BTreeMap::new(),
        waiting: VecDeque::new(),
        definitions: Vec::new(),
        origin,
        is_used: true,
    };
    match parser.schema(Location { document: 0, value: root }) {
        Some(ROOT) => parser.finish()?,
        Some(boolean) => parser.nodes.push(vec![Rule::Also(boolean)]),
        None => return Err(Error("a JSON Schema must be an object, true or false".to_owned())),
    }

    // Definitions that nothing uses are checked, and then dropped.
    let used = parser.nodes.len();
    parser.is_used = false;
    while origin != Origin::Stored
        && let Some(definition) = parser.definitions.pop()
    {
        parser.schema(definition);
        parser.finish()?;
    }
    let mut nodes = parser.nodes;
    nodes.truncate(used);
    nodes.shrink_to_fit();

    let target = |id: &Id| if let [Rule::Also(target)] = nodes[*id][..] { Some(target) } else { None };
    let is_endless = |id| std::iter::successors(Some(id), target).nth(DEPTH_MAX).is_some();
    if origin != Origin::Stored && (0..used).any(is_endless) {
        return Err(Error(format!("$refs form a cycle, or a chain of more than {DEPTH_MAX} references")));
    }
    Ok((nodes, parser.documents.bytes))
}

struct Parser<'a> {
    documents: Documents<'a>,
    nodes: Vec<Node>,
    ids: BTreeMap<*const Json, Id>,
    /// The nodes that have no rules yet. A queue keeps a long chain of `$ref` off the stack.
    waiting: VecDeque<(Id, Location<'a>)>,
    definitions: Vec<Location<'a>>,
    origin: Origin,
    /// Whether the nodes in `waiting` are reachable from the root.
    is_used: bool,
}

enum Fault {
    /// Describes the value that the keyword must have.
    Expected(&'static str),
    Other(Error),
}

impl From<&'static str> for Fault {
    fn from(expected: &'static str) -> Self {
        Self::Expected(expected)
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

const SCHEMA: &str = "a schema";
const SCHEMAS: &str = "an array of schemas that is not empty";
const NAMED_SCHEMAS: &str = "an object of schemas";

/// The rules of one object. Several keywords together make its `items` and its `properties`.
struct Rules {
    list: Vec<Rule>,
    items: Items,
    properties: Properties,
}

impl<'a> Parser<'a> {
    /// The node of a value, if it is a schema.
    fn schema(&mut self, location: Location<'a>) -> Option<Id> {
        match location.value {
            Json::Bool(is_open) => Some(if *is_open { ANYTHING } else { NOTHING }),
            Json::Object(_) => Some(*self.ids.entry(location.value).or_insert_with(|| {
                self.waiting.push_back((self.nodes.len(), location));
                self.nodes.push(Vec::new());
                self.nodes.len() - 1
            })),
            _ => None,
        }
    }

    fn schemas(&mut self, location: Location<'a>) -> Option<Vec<Id>> {
        location.value.as_array()?.iter().map(|value| self.schema(Location { value, ..location })).collect()
    }

    fn named_schemas(&mut self, location: Location<'a>) -> Result<BTreeMap<String, Id>, Fault> {
        let mut named = BTreeMap::new();
        for (name, value) in location.value.as_object().ok_or(NAMED_SCHEMAS)? {
            self.documents.spend(name.len() + 64)?;
            match self.schema(Location { value, ..location }) {
                Some(id) => _ = named.insert(name.clone(), id),
                None if self.is_strict(location) => return Err(NAMED_SCHEMAS.into()),
                None => _ = named.insert(name.clone(), ANYTHING),
            }
        }
        Ok(named)
    }

    fn is_strict(&self, location: Location<'a>) -> bool {
        self.origin != Origin::Stored && location.document == 0
    }

    fn finish(&mut self) -> Result<(), Error> {
        while let Some((id, location)) = self.waiting.pop_front() {
            self.nodes[id] = self.node(location)?;
        }
        Ok(())
    }

    fn node(&mut self, location: Location<'a>) -> Result<Node, Error> {
        let mut rules = Rules {
            list: Vec::new(),
            items: Items { first: Vec::new(), others: ANYTHING },
            properties: Properties { named: BTreeMap::new(), patterns: BTreeMap::new(), others: ANYTHING },
        };
        // Before 2019-09, the keywords beside a `$ref` have no effect.
        let is_link = self.documents.draft(location) != Draft::Later && location.value.get("$ref").is_some();
        for (keyword, value) in location.value.as_object().unwrap_or_default() {
            if is_link && !["$ref", "default", "definitions", "$defs"].contains(&keyword.as_str()) {
                continue;
            }
            match self.keyword(location, keyword, value, &mut rules) {
                Err(Fault::Other(error)) => return Err(error),
                Err(Fault::Expected(expected)) if self.is_strict(location) => {
                    return Err(Error(format!("\"{keyword}\" must be {expected}, not {}", short(&value.to_string()))));
                }
                Err(Fault::Expected(_)) => rules.list.push(Rule::Unchecked),
                Ok(()) => {}
            }
        }

        let Rules { mut list, items, properties } = rules;
        if !items.first.is_empty() || items.others != ANYTHING {
            list.push(Rule::Items(items));
        }
        if !properties.named.is_empty() || !properties.patterns.is_empty() || properties.others != ANYTHING {
            list.push(Rule::Properties(properties));
        }
        list.sort_by_key(|rule| !matches!(rule, Rule::Type(_)));
        list.shrink_to_fit();
        self.documents.spend(64 + size_of_val(&list[..]))?;
        Ok(list)
    }

    fn keyword(
        &mut self,
        object: Location<'a>,
        keyword: &str,
        value: &'a Json,
        rules: &mut Rules,
    ) -> Result<(), Fault> {
        let location = Location { value, ..object };
        let draft = self.documents.draft(object);
        let is_later = matches!(draft, Draft::Later | Draft::Unnamed);
        let has = |keyword| object.value.get(keyword).is_some();
        let is_tuple = || object.value.get("items").and_then(Json::as_array).is_some();
        let list = &mut rules.list;

        match keyword {
            "type" => {
                let bits = |name: &Json| Some(TYPE_NAMES.iter().find(|(known, _)| name.as_str() == Some(known))?.1);
                let names = value.as_array().filter(|names| !names.is_empty()).unwrap_or(std::slice::from_ref(value));
                let types = names.iter().try_fold(0, |types, name| Some(types | bits(name)?));
                let expected = "null, boolean, integer, number, string, array, object or an array of these names";
                list.push(Rule::Type(types.ok_or(expected)?));
            }
            "enum" => list.push(self.values(value.as_array().ok_or("an array")?)?),
            "const" if draft != Draft::Four => list.push(self.values(std::slice::from_ref(value))?),
            "default" => list.push(Rule::Default),
            "multipleOf" => {
                let factor = decimal(value).filter(|factor| factor.sign() > 0);
                list.push(Rule::MultipleOf(factor.ok_or("a number above 0")?));
            }
            "pattern" => list.push(Rule::Pattern(self.text(value.as_str().ok_or("a string")?)?)),
            "uniqueItems" => list.extend(value.as_bool().ok_or("true or false")?.then_some(Rule::UniqueItems)),
            "required" => list.push(self.required(value)?),

            "prefixItems" if is_later => rules.items.first = self.schemas(location).ok_or("an array of schemas")?,
            "items" if is_tuple() => rules.items.first = self.schemas(location).ok_or("an array of schemas")?,
            "items" => rules.items.others = self.schema(location).ok_or(SCHEMA)?,
            "additionalItems" if is_tuple() => rules.items.others = self.schema(location).ok_or(SCHEMA)?,
            "unevaluatedItems" if is_later && evaluates_only_own_tuple(object.value) => {
                rules.items.others = self.schema(location).ok_or(SCHEMA)?;
            }
            "properties" => rules.properties.named = self.named_schemas(location)?,
            "patternProperties" => rules.properties.patterns = self.named_schemas(location)?,
            "additionalProperties" => rules.properties.others = self.schema(location).ok_or(SCHEMA)?,
            "unevaluatedProperties"
                if is_later && !has("additionalProperties") && !APPLICATORS.into_iter().any(has) =>
            {
                rules.properties.others = self.schema(location).ok_or(SCHEMA)?;
            }
            "dependencies" | "dependentRequired" | "dependentSchemas" if is_later || keyword == "dependencies" => {
                for (name, value) in value.as_object().ok_or("an object")? {
                    let id = if let Some(id) = self.schema(Location { value, ..location }) {
                        id
                    } else {
                        let required = self.required(value)?;
                        self.nodes.push(vec![required]);
                        self.nodes.len() - 1
                    };
                    list.push(Rule::Dependency(self.text(name)?, id));
                }
            }

            "allOf" | "anyOf" | "oneOf" => {
                let ids = self.schemas(location).filter(|ids| !ids.is_empty()).ok_or(SCHEMAS)?;
                match keyword {
                    "allOf" => list.extend(ids.into_iter().map(Rule::Also)),
                    "anyOf" => list.push(Rule::Union(ids)),
                    _ => list.extend([Rule::Union(ids), Rule::Unchecked]),
                }
            }
            "not" => list.push(Rule::Not(self.schema(location).ok_or(SCHEMA)?)),
            _ if REF_KEYWORDS.contains(&keyword) => list.push(self.link(object, value.as_str().ok_or("a string")?)?),
            "definitions" | "$defs" if self.is_strict(location) => {
                let members = value.as_object().ok_or(NAMED_SCHEMAS)?;
                self.definitions.extend(members.iter().map(|(_, value)| Location { value, ..location }));
            }
            "if" | "then" | "else" | "contains" | "propertyNames" | "unevaluatedItems" | "unevaluatedProperties" => {
                self.schema(location).ok_or(SCHEMA)?;
                list.push(Rule::Unchecked);
            }
            "format" => list.push(Rule::Unchecked),
            _ => {
                if let Some(bound) = BOUNDS.iter().find(|bound| bound.keyword == keyword) {
                    list.extend(limit(object.value, bound, value, draft)?);
                }
            }
        }
        Ok(())
    }

    fn link(&mut self, object: Location<'a>, target: &str) -> Result<Rule, Error> {
        match self.documents.resolve(object, target)?.and_then(|location| self.schema(location)) {
            Some(id) => Ok(Rule::Also(id)),
            None if self.is_strict(object) && self.is_used => Err(Error(format!(
                "the $ref \"{}\" matches no schema in this document or its references. The registry does not download \
                 schemas: register the other document under a subject, and add it to \"references\" with that name",
                short(target)
            ))),
            None => Ok(Rule::Unresolved(target.to_owned())),
        }
    }

    fn values(&mut self, values: &[Json]) -> Result<Rule, Error> {
        let mut by_key = BTreeMap::new();
        for value in values {
            let key = key(value);
            // Arrays and objects cost more, because each of their items is a separate `Json`.
            let copies = if matches!(value, Json::Array(_) | Json::Object(_)) { 16 } else { 2 };
            self.documents.spend(copies * key.len() + 48)?;
            by_key.insert(key, value.clone());
        }
        Ok(Rule::Enum(by_key))
    }

    fn required(&mut self, value: &Json) -> Result<Rule, Fault> {
        let names: Option<Vec<&str>> = value.as_array().and_then(|names| names.iter().map(Json::as_str).collect());
        let names = names.ok_or("an array of property names")?.into_iter().map(|name| self.text(name));
        Ok(Rule::Required(names.collect::<Result<_, _>>()?))
    }

    fn text(&mut self, text: &str) -> Result<String, Error> {
        self.documents.spend(text.len() + 32).map(|()| text.to_owned())
    }
}

/// Whether `unevaluatedItems` applies to exactly the items that follow the object's own tuple.
fn evaluates_only_own_tuple(object: &Json) -> bool {
    let has = |keyword| object.get(keyword).is_some();
    let is_tuple = object.get("items").and_then(Json::as_array).is_some();
    let has_other_items = has(if is_tuple { "additionalItems" } else { "items" });
    !has_other_items && !has("contains") && !subschemas_may_evaluate_items(object)
}

/// Looks at the schemas that apply to the same value as this object. It does not follow a `$ref`.
fn subschemas_may_evaluate_items(object: &Json) -> bool {
    let may_evaluate = |schema: &Json| {
        ["prefixItems", "items", "contains", "unevaluatedItems"].iter().any(|keyword| schema.get(keyword).is_some())
            || subschemas_may_evaluate_items(schema)
    };
    object.as_object().unwrap_or_default().iter().any(|(keyword, value)| match keyword.as_str() {
        "allOf" | "anyOf" | "oneOf" => value.as_array().unwrap_or_default().iter().any(may_evaluate),
        "if" | "then" | "else" => may_evaluate(value),
        keyword => REF_KEYWORDS.contains(&keyword),
    })
}

/// `None` if the keyword alone limits nothing.
fn limit(object: &Json, bound: &'static Bound, value: &Json, draft: Draft) -> Result<Option<Rule>, &'static str> {
    if bound.concerns != NUMBER {
        let size = decimal(value).filter(|size| size.is_integer() && size.sign() >= 0);
        let size = size.ok_or("an integer of at least 0")?;
        return Ok((bound.is_upper || size.sign() > 0).then_some(Rule::Limit(bound, size)));
    }

    // In draft 4, `"exclusiveMaximum": true` changes the meaning of `maximum`.
    let has_flags = matches!(draft, Draft::Four | Draft::Unnamed);
    if has_flags && bound.is_exclusive && value.as_bool().is_some() {
        return Ok(None);
    }
    let is_flagged = |other: &&Bound| {
        other.is_exclusive && other.is_upper == bound.is_upper && object.get(other.keyword) == Some(&Json::Bool(true))
    };
    let bound = BOUNDS.iter().find(is_flagged).filter(|_| has_flags).unwrap_or(bound);
    Ok(Some(Rule::Limit(bound, decimal(value).ok_or("a number")?)))
}

fn decimal(value: &Json) -> Option<Decimal> {
    match value {
        Json::Number(text) if text.len() <= NUMBER_BYTES_MAX => Some(Decimal::new(text)),
        _ => None,
    }
}
