//! Whether a reader accepts all values of a writer: each rule of the reader must follow from the rules of the writer.
//!
//! These changes pass although the reader may refuse a value, because users of other registries expect that:
//! - A property becomes required, and has a `default`.
//! - Branches of a `oneOf` overlap. It counts as `anyOf`, also below `not`.
//! - The writer has no `type`. It counts as having the types of its keywords.
//! - Two different patterns of `patternProperties` match one name, or a pattern is beyond the crate `regex`.
//! - `format`, `propertyNames`, `contains` or `if` changes. The same holds for `unevaluatedProperties` beside `allOf`,
//!   `$ref` and the like, and for `unevaluatedItems` beside `contains`, `$ref` or a subschema that describes items.
//! - With the policy LENIENT: only the reader has a property and the writer is open, or only the writer has it and the
//!   reader is closed.

mod members;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{discriminant, swap};

use super::decimal::Decimal;
use super::rule::{ALL_TYPES, BOOLEAN, Bound, Id, NULL, Node, OBJECT, ROOT, Rule, Types, short, type_names};
use super::validate::{TooComplex, Validator};
use crate::{Incompatibility, Json};

/// Maximum number of incompatibilities that are reported.
const PROBLEMS_MAX: usize = 20;

/// The paths begin at the compared nodes.
type Problems = Result<Vec<Incompatibility>, TooComplex>;

pub(super) fn problems(reader: &[Node], writer: &[Node], is_lenient: bool) -> Vec<Incompatibility> {
    let mut comparison = Comparison {
        reader,
        writer,
        is_lenient,
        validator: Validator::default(),
        verdicts: BTreeMap::new(),
        passed: Vec::new(),
    };
    comparison.schemas(ROOT, &[ROOT]).unwrap_or_else(|TooComplex| {
        let message = "the reader and the writer are too complex to compare: simplify their unions, patterns and \
                       nesting, or set the subject's compatibility to NONE";
        problem("SCHEMA_TOO_COMPLEX", message.to_owned())
    })
}

/// The reader's schema and node, and the writer's rules and types. The schemas change sides below a `not`.
type Question = (*const Node, Id, Vec<*const Rule>, Types);

struct Comparison<'a> {
    reader: &'a [Node],
    writer: &'a [Node],
    is_lenient: bool,
    validator: Validator<'a>,
    /// The result of each question. A question in progress counts as passed, which ends the recursion of recursive schemas.
    verdicts: BTreeMap<Question, Vec<Incompatibility>>,
    /// The passed questions in order. If one of them turns out to fail, later ones may have relied on it.
    passed: Vec<Question>,
}

/// The known constraints on a writer's value.
#[derive(Clone)]
struct Facts<'a> {
    /// The value matches all of these nodes.
    ids: BTreeSet<Id>,
    rules: Vec<&'a Rule>,
    types: Types,
    /// The index of the value's branch in the writer's union. The reader's branch with that index is tried first.
    branch: usize,
}

impl<'a> Facts<'a> {
    /// Whether no branch of this union is chosen yet.
    fn is_open(&self, union: &[Id]) -> bool {
        !union.iter().any(|id| self.ids.contains(id))
    }

    fn open_unions(&self) -> Vec<&'a [Id]> {
        let unions =
            self.rules.iter().filter_map(|rule| if let Rule::Union(ids) = rule { Some(&ids[..]) } else { None });
        unions.filter(|ids| self.is_open(ids)).collect()
    }

    /// The rules that still limit the value. They are the same for every `$ref` to one definition.
    fn essence(&self) -> Vec<*const Rule> {
        let limits = |rule: &&Rule| match rule {
            Rule::Also(_) | Rule::Default | Rule::Unchecked => false,
            Rule::Union(ids) => self.is_open(ids),
            _ => true,
        };
        self.rules.iter().copied().filter(limits).map(std::ptr::from_ref).collect()
    }

    /// The types, or those of the keywords if no `type` is declared.
    fn likely_types(&self) -> Types {
        let concerned = self.rules.iter().map(|rule| rule.concerns()).filter(|types| *types != ALL_TYPES);
        let is_declared = self.rules.iter().any(|rule| matches!(rule, Rule::Type(_))) || !self.open_unions().is_empty();
        self.types & concerned.reduce(|all, types| all | types).filter(|_| !is_declared).unwrap_or(ALL_TYPES)
    }

    /// The cost, in steps, of one pass over all rules.
    fn steps(&self) -> usize {
        let steps = |rule: &&Rule| match rule {
            Rule::Union(ids) => 1 + ids.len() / 8,
            Rule::Pattern(text) | Rule::Unresolved(text) | Rule::Dependency(text, _) => 1 + text.len() / 32,
            _ => 1,
        };
        1 + self.ids.len() + self.rules.iter().map(steps).sum::<usize>()
    }
}

impl<'a> Comparison<'a> {
    /// Compares the reader's node with the values that match all of `writers`.
    fn schemas(&mut self, reader: Id, writers: &[Id]) -> Problems {
        let facts = self.facts(writers)?;
        self.node(reader, &facts)
    }

    fn facts(&mut self, writers: &[Id]) -> Result<Facts<'a>, TooComplex> {
        self.with(Facts { ids: BTreeSet::new(), rules: Vec::new(), types: ALL_TYPES, branch: 0 }, writers)
    }

    fn with(&mut self, mut facts: Facts<'a>, writers: &[Id]) -> Result<Facts<'a>, TooComplex> {
        let mut waiting = writers.to_vec();
        while let Some(id) = waiting.pop() {
            if !facts.ids.insert(id) {
                continue;
            }
            for rule in &self.writer[id] {
                match rule {
                    Rule::Also(id) => waiting.push(*id),
                    Rule::Type(types) => facts.types &= types,
                    _ => {}
                }
                facts.rules.push(rule);
            }
        }
        self.validator.spend(writers.len() + facts.steps())?;
        Ok(facts)
    }

    fn node(&mut self, reader: Id, facts: &Facts<'a>) -> Problems {
        self.validator.spend(facts.steps())?;
        if facts.types == 0 || self.reader[reader].is_empty() {
            return Ok(Vec::new());
        }
        let question = (self.reader.as_ptr(), reader, facts.essence(), facts.types);
        if let Some(problems) = self.verdicts.get(&question) {
            return self.counted(problems.clone());
        }
        self.validator.spend(8)?;
        let earlier = self.passed.len();
        self.verdicts.insert(question.clone(), Vec::new());
        self.passed.push(question.clone());

        let problems = self.rules(reader, facts)?;
        if !problems.is_empty() {
            for question in self.passed.drain(earlier..) {
                self.verdicts.remove(&question);
            }
            self.verdicts.insert(question, problems.clone());
        }
        self.counted(problems)
    }

    fn counted(&mut self, problems: Vec<Incompatibility>) -> Problems {
        let bytes = problems.iter().map(|problem| 64 + problem.path.len() + problem.message.len());
        self.validator.spend(bytes.sum::<usize>() / 32).map(|()| problems)
    }

    fn rules(&mut self, reader: Id, facts: &Facts<'a>) -> Problems {
        if let Some(Rule::Enum(values)) = facts.rules.iter().find(|rule| matches!(rule, Rule::Enum(_))) {
            return self.values(reader, values, facts);
        }
        let mut problems = Vec::new();
        for rule in &self.reader[reader] {
            add(&mut problems, self.rule_in_all_branches(reader, rule, facts)?);
            if matches!(rule, Rule::Type(_)) && !problems.is_empty() {
                break;
            }
        }
        Ok(problems)
    }

    /// The writer lists its values, so each one is tried.
    fn values(&mut self, reader: Id, values: &BTreeMap<String, Json>, facts: &Facts<'a>) -> Problems {
        'values: for (key, value) in values {
            if self.validator.type_of(value)? & facts.types == 0 {
                continue;
            }
            let Some(breach) = self.validator.breach(self.reader, reader, value)? else { continue };
            for id in &facts.ids {
                if self.validator.breach(self.writer, *id, value)?.is_some() {
                    continue 'values;
                }
            }
            let message =
                format!("the writer allows {}, but for the reader {breach}: let the reader allow it", short(key));
            return Ok(problem("ENUM_ARRAY_NARROWED", message));
        }
        Ok(Vec::new())
    }

    /// A rule holds if it follows from the facts, or from each branch of a writer's union.
    fn rule_in_all_branches(&mut self, reader: Id, rule: &'a Rule, facts: &Facts<'a>) -> Problems {
        self.validator.descend()?;
        let unions = if matches!(rule, Rule::Also(_)) { Vec::new() } else { facts.open_unions() };
        let problems = match unions.first() {
            None => self.rule(reader, rule, facts)?,
            Some(_) if self.holds_early(reader, rule, facts, &unions)? => Vec::new(),
            Some(union) => self.branches(reader, rule, facts, union, Self::rule_in_all_branches)?,
        };
        self.validator.ascend();
        Ok(problems)
    }

    /// Whether the rule holds without splitting any union, or after splitting only one.
    /// This avoids trying all combinations of branches.
    fn holds_early(
        &mut self,
        reader: Id,
        rule: &'a Rule,
        facts: &Facts<'a>,
        unions: &[&[Id]],
    ) -> Result<bool, TooComplex> {
        if !matches!(rule, Rule::Union(_)) && self.rule(reader, rule, facts)?.is_empty() {
            return Ok(true);
        }
        for union in unions.iter().skip(1) {
            if self.branches(reader, rule, facts, union, Self::rule)?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The problems of the first branch of a writer's union that fails.
    fn branches(
        &mut self,
        reader: Id,
        rule: &'a Rule,
        facts: &Facts<'a>,
        union: &[Id],
        check: fn(&mut Self, Id, &'a Rule, &Facts<'a>) -> Problems,
    ) -> Problems {
        for (branch, id) in union.iter().enumerate() {
            let facts = self.with(Facts { branch, ..facts.clone() }, &[*id])?;
            let has_values = facts.rules.iter().any(|rule| matches!(rule, Rule::Enum(_)));
            let problems = if has_values { self.rules(reader, &facts)? } else { check(self, reader, rule, &facts)? };
            if !problems.is_empty() {
                return Ok(problems);
            }
        }
        Ok(Vec::new())
    }

    fn rule(&mut self, reader: Id, rule: &'a Rule, facts: &Facts<'a>) -> Problems {
        self.validator.spend(facts.steps())?;
        if rule.concerns() & facts.types == 0 {
            return Ok(Vec::new());
        }
        match rule {
            Rule::Also(id) => self.node(*id, facts),
            Rule::Union(ids) => self.union(ids, facts),
            Rule::Not(id) => self.not(*id, facts),
            Rule::Items(items) => self.items(items, facts),
            Rule::Properties(properties) => self.properties(properties, facts),
            Rule::Required(names) => self.required(reader, names, facts),
            Rule::Dependency(name, id) => self.dependency(name, *id, &Facts { types: OBJECT, ..facts.clone() }),
            _ => self.counted(simple_rule(rule, facts).map_or_else(Vec::new, |(name, message)| problem(name, message))),
        }
    }

    /// Each type of the writer needs a branch of the reader.
    fn union(&mut self, ids: &[Id], facts: &Facts<'a>) -> Problems {
        let types = facts.likely_types();
        'types: for one_type in (0..7).map(|bit| types & (1 << bit)).filter(|one_type| *one_type != 0) {
            let facts = Facts { types: one_type, ..facts.clone() };
            let (before, after) = ids.split_at(facts.branch.min(ids.len()));
            let mut nearest: Option<Vec<Incompatibility>> = None;
            for id in after.iter().chain(before.iter().rev()) {
                if self.validator.declared_types(self.reader, *id)? & one_type == 0 {
                    continue;
                }
                let problems = self.node(*id, &facts)?;
                if problems.is_empty() {
                    continue 'types;
                }
                if nearest.as_ref().is_none_or(|nearest| problems.len() < nearest.len()) {
                    nearest = Some(problems);
                }
            }
            return Ok(nearest.unwrap_or_else(|| {
                let name = type_names(one_type);
                let message =
                    format!("the writer allows {name}, but no branch of the reader does: add a branch for it");
                problem("SUM_TYPE_NARROWED", message)
            }));
        }
        Ok(Vec::new())
    }

    /// The writer must exclude every value that the reader excludes.
    fn not(&mut self, excluded: Id, facts: &Facts<'a>) -> Problems {
        if self.validator.declared_types(self.reader, excluded)? & facts.types == 0 {
            return Ok(Vec::new());
        }
        for rule in &facts.rules {
            let Rule::Not(id) = rule else { continue };
            if self.swapped(|comparison| comparison.schemas(*id, &[excluded]))?.is_empty() {
                return Ok(Vec::new());
            }
        }
        let message =
            "the reader's \"not\" excludes values that the writer allows: remove these values from the \"not\"";
        Ok(problem("NOT_TYPE_EXTENDED", message.to_owned()))
    }

    /// Runs `work` with the reader as the writer, and the writer as the reader.
    fn swapped<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        swap(&mut self.reader, &mut self.writer);
        let result = work(self);
        swap(&mut self.reader, &mut self.writer);
        result
    }
}

/// The name and the message of the incompatibility, if a rule without subschemas does not follow from the facts.
fn simple_rule(rule: &Rule, facts: &Facts<'_>) -> Option<(&'static str, String)> {
    let similar: Vec<&Rule> =
        facts.rules.iter().copied().filter(|other| discriminant(*other) == discriminant(rule)).collect();
    let either = |added, changed| if similar.is_empty() { added } else { changed };
    match rule {
        Rule::Type(types) => {
            let written = facts.likely_types();
            let name = if written & types == 0 { "TYPE_CHANGED" } else { "TYPE_NARROWED" };
            (written & !types != 0).then(|| {
                let (written, read) = (type_names(written), type_names(*types));
                (
                    name,
                    format!(
                        "the writer allows {written}, but the reader allows {read}: give the reader the writer's type"
                    ),
                )
            })
        }
        Rule::Enum(values) => {
            let has = |bit: Types, key: &str| facts.types & bit == 0 || values.contains_key(key);
            let is_whole = has(NULL, "null") && has(BOOLEAN, "true") && has(BOOLEAN, "false");
            let message = "only the reader limits the values with \"enum\" or \"const\": remove that keyword";
            (!is_whole || facts.types & !(NULL | BOOLEAN) != 0).then(|| ("ENUM_ARRAY_ADDED", message.to_owned()))
        }
        Rule::Limit(bound, limit) => limit_rule(bound, limit, facts),
        _ if similar.contains(&rule) => None,
        Rule::MultipleOf(factor) => {
            let is_multiple =
                |other: &&Rule| matches!(other, Rule::MultipleOf(step) if step.is_multiple_of(factor) == Some(true));
            let message = format!(
                "the reader has \"multipleOf\": {factor}, but the writer allows other numbers: remove it, or use a \
                 divisor of the writer's \"multipleOf\""
            );
            (!similar.iter().any(is_multiple)).then_some((either("MULTIPLE_OF_ADDED", "MULTIPLE_OF_CHANGED"), message))
        }
        Rule::Pattern(pattern) => Some((
            either("PATTERN_ADDED", "PATTERN_CHANGED"),
            format!("only the reader has the pattern {}: remove it, or use the writer's pattern", short(pattern)),
        )),
        Rule::UniqueItems => Some(("UNIQUE_ITEMS_ADDED", "only the reader has \"uniqueItems\": remove it".to_owned())),
        Rule::Unresolved(target) => Some((
            "REFERENCE_UNRESOLVED",
            format!(
                "only the reader has the $ref \"{}\", and its target is unknown: use the same $ref in both schemas",
                short(target)
            ),
        )),
        _ => None,
    }
}

fn limit_rule(bound: &Bound, limit: &Decimal, facts: &Facts<'_>) -> Option<(&'static str, String)> {
    let mut looser = None;
    for rule in &facts.rules {
        if let Rule::Limit(other, value) = rule
            && (other.concerns, other.is_upper) == (bound.concerns, bound.is_upper)
        {
            if bound.allows(limit, value) || (value == limit && other.is_exclusive) {
                return None;
            }
            looser = Some(format!("\"{}\": {value}", other.keyword));
        }
    }
    let name = bound.rules[usize::from(looser.is_some())];
    let (keyword, written) = (bound.keyword, looser.as_deref().unwrap_or("no such limit"));
    let cure = if looser.is_some() { "widen or remove" } else { "remove" };
    Some((
        name,
        format!("the reader has \"{keyword}\": {limit}, but the writer has {written}: {cure} the reader's limit"),
    ))
}

fn problem(rule: &'static str, message: String) -> Vec<Incompatibility> {
    vec![Incompatibility { rule, path: String::new(), message }]
}

fn add(problems: &mut Vec<Incompatibility>, more: Vec<Incompatibility>) {
    for problem in more {
        if problems.len() < PROBLEMS_MAX && !problems.contains(&problem) {
            problems.push(problem);
        }
    }
}
