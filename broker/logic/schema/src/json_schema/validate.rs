//! Finds where a value certainly breaks a schema, within a limit of work. In doubt, the value passes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use regex::bytes::{Regex, RegexBuilder};

use super::decimal::Decimal;
use super::rule::{ALL_TYPES, Id, NOTHING, Node, Properties, Rule, Types, key, prepend, short, type_names, type_of};
use crate::Json;

/// Maximum work for one value or one comparison. A step takes well under a microsecond, and keeps about 32 bytes at most.
const STEPS_MAX: usize = 2_000_000;
/// Maximum depth of recursion. Without optimisation, a level takes up to 5 KiB of stack.
const LEVELS_MAX: usize = 256;
/// Classes of compiled patterns, in bytes. A larger pattern is not evaluated.
const PATTERN_SIZES: [usize; 3] = [2 << 10, 12 << 10, 64 << 10];
/// Maximum length of a pattern that is evaluated.
const PATTERN_TEXT_BYTES_MAX: usize = 1_000;
const STEPS_PER_PATTERN: usize = 10_000;

/// The work has reached its limit.
pub(super) struct TooComplex;

/// A rule that a value breaks.
pub(super) struct Breach {
    path: String,
    reason: String,
}

impl fmt::Display for Breach {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", if self.path.is_empty() { "the value" } else { &self.path }, self.reason)
    }
}

type Verdict = Result<Option<Breach>, TooComplex>;

#[derive(Default)]
pub(super) struct Validator<'a> {
    steps: usize,
    /// The depth of the comparison that uses this validator.
    levels: usize,
    /// Compiled patterns, by their text and by whether they are for ASCII. `None` is a pattern that `regex` does not support.
    patterns: BTreeMap<(&'a str, bool), Option<(Regex, usize)>>,
    /// The evaluations in progress.
    active: BTreeSet<(Id, *const Json)>,
    /// How often a rule has passed without certainty.
    doubts: usize,
}

impl<'a> Validator<'a> {
    pub(super) fn spend(&mut self, steps: usize) -> Result<(), TooComplex> {
        self.steps += steps;
        if self.steps > STEPS_MAX { Err(TooComplex) } else { Ok(()) }
    }

    pub(super) fn descend(&mut self) -> Result<(), TooComplex> {
        self.levels += 1;
        if self.levels > LEVELS_MAX { Err(TooComplex) } else { Ok(()) }
    }

    pub(super) fn ascend(&mut self) {
        self.levels -= 1;
    }

    pub(super) fn spend_on(&mut self, text: &str) -> Result<(), TooComplex> {
        self.spend(1 + text.len() / 32)
    }

    pub(super) fn breach(&mut self, nodes: &'a [Node], id: Id, value: &Json) -> Verdict {
        self.spend(1 + nodes[id].len())?;
        if self.levels + self.active.len() >= LEVELS_MAX {
            return Err(TooComplex);
        }
        if !self.active.insert((id, value)) {
            self.doubts += 1;
            return Ok(None);
        }
        let value_type = self.type_of(value)?;
        let mut breach = None;
        for rule in nodes[id].iter().filter(|rule| rule.concerns() & value_type != 0) {
            breach = self.rule(nodes, rule, value, value_type)?;
            if breach.is_some() {
                break;
            }
        }
        self.active.remove(&(id, value));
        Ok(breach)
    }

    pub(super) fn type_of(&mut self, value: &Json) -> Result<Types, TooComplex> {
        self.spend_on(if let Json::Number(text) = value { text } else { "" })?;
        Ok(type_of(value))
    }

    /// The schemas that apply to the property `name`.
    pub(super) fn schemas_of(&mut self, properties: &'a Properties, name: &str) -> Result<Vec<Id>, TooComplex> {
        self.spend_on(name)?;
        let mut ids = Vec::from_iter(properties.named.get(name).copied());
        let doubts = self.doubts;
        for (pattern, id) in &properties.patterns {
            if self.matches(pattern, name)? == Some(true) {
                ids.push(*id);
            }
        }
        if ids.is_empty() && self.doubts == doubts {
            ids.push(properties.others);
        }
        Ok(ids)
    }

    /// The rules that lead to other nodes.
    fn rule(&mut self, nodes: &'a [Node], rule: &'a Rule, value: &Json, value_type: Types) -> Verdict {
        let here = |reason: String| Some(Breach { path: String::new(), reason });
        match (rule, value) {
            (Rule::Also(id), _) => self.breach(nodes, *id, value),
            (Rule::Union(ids), _) => self.union(nodes, ids, value, value_type),
            (Rule::Not(id), _) => {
                let doubts = self.doubts;
                let is_match = self.breach(nodes, *id, value)?.is_none() && self.doubts == doubts;
                Ok(is_match.then(|| "matches the schema of \"not\"".to_owned()).and_then(here))
            }
            (Rule::Dependency(name, id), _) => {
                if self.names(value)?.contains(name.as_str()) {
                    self.breach(nodes, *id, value)
                } else {
                    Ok(None)
                }
            }
            (Rule::Items(items), Json::Array(values)) => {
                for (index, item) in values.iter().enumerate() {
                    if let Some(breach) = self.breach(nodes, items.at(index), item)? {
                        return self.below(&format!("[{index}]"), breach);
                    }
                }
                Ok(None)
            }
            (Rule::Properties(properties), Json::Object(members)) => {
                for (name, member) in members {
                    for id in self.schemas_of(properties, name)? {
                        if let Some(mut breach) = self.breach(nodes, id, member)? {
                            if id == NOTHING {
                                "is not a property that the schema allows".clone_into(&mut breach.reason);
                            }
                            return self.below(name, breach);
                        }
                    }
                }
                Ok(None)
            }
            _ => Ok(self.reason(rule, value, value_type)?.and_then(here)),
        }
    }

    fn below(&mut self, step: &str, mut breach: Breach) -> Verdict {
        prepend(step, &mut breach.path);
        self.spend_on(&breach.path)?;
        Ok(Some(breach))
    }

    /// Checks a union. If no branch matches and only one allows the value's type, reports the breach of that branch.
    fn union(&mut self, nodes: &'a [Node], ids: &[Id], value: &Json, value_type: Types) -> Verdict {
        let mut nearest = Vec::new();
        for id in ids {
            let Some(breach) = self.breach(nodes, *id, value)? else { return Ok(None) };
            if nearest.len() < 2 && self.declared_types(nodes, *id)? & value_type != 0 {
                nearest.push(breach);
            }
        }
        let none = || Breach { path: String::new(), reason: "matches no branch of anyOf or oneOf".to_owned() };
        Ok(Some(nearest.pop().filter(|_| nearest.is_empty()).unwrap_or_else(none)))
    }

    /// The `type` of a node, also through a `$ref`.
    pub(super) fn declared_types(&mut self, nodes: &[Node], mut id: Id) -> Result<Types, TooComplex> {
        for _ in 0..LEVELS_MAX {
            self.spend(1)?;
            match nodes[id][..] {
                [Rule::Type(types), ..] => return Ok(types),
                [Rule::Also(target), ..] | [.., Rule::Also(target)] => id = target,
                _ => break,
            }
        }
        Ok(ALL_TYPES)
    }

    /// Checks the rules that have no subschemas.
    fn reason(&mut self, rule: &'a Rule, value: &Json, value_type: Types) -> Result<Option<String>, TooComplex> {
        let reason = match (rule, value) {
            (Rule::Type(0), _) => Some("is not allowed".to_owned()),
            (Rule::Type(types), _) if types & value_type == 0 => {
                Some(format!("must be {}, not {}", type_names(*types), type_names(value_type)))
            }
            (Rule::Enum(values), _) if !values.contains_key(&self.key(value)?) => {
                let known: Vec<String> = values.keys().take(10).map(|key| short(key)).collect();
                Some(format!("must be one of [{}{}]", known.join(", "), if values.len() > 10 { ", ..." } else { "" }))
            }
            (Rule::Limit(bound, limit), _) => {
                (!bound.allows(limit, &self.measure(value)?)).then(|| format!("breaks \"{}\": {limit}", bound.keyword))
            }
            (Rule::MultipleOf(factor), Json::Number(text)) => {
                let is_multiple = Decimal::new(text).is_multiple_of(factor);
                self.doubts += usize::from(is_multiple.is_none());
                (is_multiple == Some(false)).then(|| format!("must be a multiple of {factor}"))
            }
            (Rule::Pattern(pattern), Json::String(text)) => {
                (self.matches(pattern, text)? == Some(false)).then(|| format!("must match {}", short(pattern)))
            }
            (Rule::UniqueItems, Json::Array(items)) => {
                let keys: BTreeSet<String> = items.iter().map(|item| self.key(item)).collect::<Result<_, _>>()?;
                (keys.len() < items.len()).then(|| "must not have duplicate items".to_owned())
            }
            (Rule::Required(required), _) => {
                let names = self.names(value)?;
                let missing = required.iter().find(|name| !names.contains(name.as_str()));
                missing.map(|name| format!("is missing the required property \"{}\"", short(name)))
            }
            (Rule::Unresolved(_) | Rule::Unchecked, _) => {
                self.doubts += 1;
                None
            }
            _ => None,
        };
        self.spend(reason.as_ref().map_or(0, |reason| 1 + reason.len() / 32))?;
        Ok(reason)
    }

    /// The number or the size that a limit applies to.
    fn measure(&mut self, value: &Json) -> Result<Decimal, TooComplex> {
        let size = match value {
            Json::Number(text) => return Ok(Decimal::new(text)),
            Json::String(text) => self.spend_on(text).map(|()| text.chars().count())?,
            Json::Array(items) => items.len(),
            _ => value.as_object().unwrap_or_default().len(),
        };
        Ok(Decimal::new(&size.to_string()))
    }

    fn key(&mut self, value: &Json) -> Result<String, TooComplex> {
        let key = key(value);
        // The spelling of a number may be much longer than its key.
        self.spend(1 + key.len().max(value.to_string().len()) / 8).map(|()| key)
    }

    fn names<'v>(&mut self, object: &'v Json) -> Result<BTreeSet<&'v str>, TooComplex> {
        let members = object.as_object().unwrap_or_default();
        members.iter().map(|(name, _)| self.spend_on(name).map(|()| name.as_str())).collect()
    }

    /// `None` for a pattern that is too large, or that looks ahead or back.
    fn matches(&mut self, pattern: &'a str, text: &str) -> Result<Option<bool>, TooComplex> {
        self.spend(1 + pattern.len() / 32 + text.len() / 32)?;
        // Without Unicode, `\w` and `\d` mean what they mean in ECMAScript, and are much smaller.
        let is_ascii = text.is_ascii() && pattern.is_ascii() && !pattern.contains("\\p");
        if !self.patterns.contains_key(&(pattern, is_ascii)) {
            self.spend(STEPS_PER_PATTERN + 64 * pattern.len().min(PATTERN_TEXT_BYTES_MAX))?;
            self.patterns.insert((pattern, is_ascii), compile(pattern, is_ascii));
        }
        let Some((_, size)) = self.patterns[&(pattern, is_ascii)] else {
            self.doubts += 1;
            return Ok(None);
        };
        // At worst, each byte of the text visits the whole compiled pattern.
        self.spend((1 + text.len()) * (size / 256))?;
        Ok(self.patterns[&(pattern, is_ascii)].as_ref().map(|(regex, _)| regex.is_match(text.as_bytes())))
    }
}

/// The pattern, and the smallest of [`PATTERN_SIZES`] that it fits into.
fn compile(pattern: &str, is_ascii: bool) -> Option<(Regex, usize)> {
    if pattern.len() > PATTERN_TEXT_BYTES_MAX {
        return None;
    }
    PATTERN_SIZES.into_iter().find_map(|size| {
        let regex = RegexBuilder::new(pattern).unicode(!is_ascii).size_limit(size).dfa_size_limit(64 << 10).build();
        Some((regex.ok()?, size))
    })
}
