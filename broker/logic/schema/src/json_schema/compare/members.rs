//! Compares the properties of objects and the items of arrays.

use std::collections::BTreeSet;

use super::{Comparison, Facts, Problems, add, problem};
use crate::Incompatibility;
use crate::json_schema::rule::{Id, Items, NOTHING, Properties, Rule, prepend, short};
use crate::json_schema::validate::TooComplex;

/// The name of an incompatibility, and its message.
type Wording = (&'static str, &'static str);

const PROPERTY_ADDED: Wording = (
    "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
    "only the reader declares this property. The writer allows undeclared properties, so the writer's records may \
     already have this property with any value. A property can be added only if the writer has \
     \"additionalProperties\": false. To add it anyway, set the subject's compatibilityPolicy to LENIENT with PUT \
     /config/SUBJECT",
);
const PROPERTY_REMOVED: Wording = (
    "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    "the writer has this property, but the reader is closed and does not allow it: declare it in the reader, remove \
     the reader's \"additionalProperties\": false, or set the subject's compatibilityPolicy to LENIENT with PUT /config/SUBJECT",
);
const PATTERN_ADDED: Wording = (
    "PATTERN_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
    "only the reader has this pattern in \"patternProperties\", but the writer's \"additionalProperties\" allows any \
     value: remove the pattern",
);
const PATTERN_REMOVED: Wording = (
    "PATTERN_PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    "the writer has this pattern in \"patternProperties\", but the reader is closed (it allows no undeclared \
     properties): add the same pattern to the reader",
);
const OBJECT_CLOSED: Wording = (
    "ADDITIONAL_PROPERTIES_REMOVED",
    "the writer allows undeclared properties, but the reader does not: give the reader the writer's \
     \"additionalProperties\"",
);
const OBJECT_NARROWED: Wording = (
    "ADDITIONAL_PROPERTIES_NARROWED",
    "the writer allows undeclared properties with any value, but the reader does not: remove the reader's \
     \"additionalProperties\"",
);
const ITEM_ADDED: Wording = (
    "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
    "the writer allows any value as this array item, but the reader does not: remove the reader's schema for the item",
);
const ITEM_REMOVED: Wording = (
    "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    "the writer allows this array item, but the reader's array ends before it: give the reader a schema for the item",
);
const ARRAY_CLOSED: Wording = (
    "ADDITIONAL_ITEMS_REMOVED",
    "the writer allows additional array items, but the reader does not: give the reader the writer's \"items\", \
     \"additionalItems\" and \"unevaluatedItems\"",
);

impl<'a> Comparison<'a> {
    pub(super) fn properties(&mut self, reader: &'a Properties, facts: &Facts<'a>) -> Problems {
        let writers = properties_of(facts);
        let mut problems = Vec::new();

        for name in self.keys(writers.iter().chain([&reader]).flat_map(|properties| properties.named.keys()))? {
            let is_declared = reader.named.contains_key(name);
            let is_written = writers.iter().any(|writer| writer.named.contains_key(name));
            let written = self.property_facts(&writers, name)?;
            let if_open = (is_declared && !is_written).then_some(PROPERTY_ADDED);
            let if_closed = (!is_declared).then_some(PROPERTY_REMOVED);
            for id in self.validator.schemas_of(reader, name)? {
                let is_forgiven =
                    (if_open.is_some() && allows_anything(&written)) || (if_closed.is_some() && id == NOTHING);
                if !(self.is_lenient && is_forgiven) {
                    add(&mut problems, self.member(name, id, &written, if_open, if_closed)?);
                }
            }
        }

        for pattern in self.keys(writers.iter().chain([&reader]).flat_map(|properties| properties.patterns.keys()))? {
            let id_in =
                |properties: &Properties| properties.patterns.get(pattern).copied().unwrap_or(properties.others);
            self.validator.spend(writers.len() * pattern.len() / 32)?;
            let written = self.facts(&writers.iter().map(|writer| id_in(writer)).collect::<Vec<_>>())?;
            let is_declared = reader.patterns.contains_key(pattern);
            let is_written = writers.iter().any(|writer| writer.patterns.contains_key(pattern));
            let (if_open, if_closed) =
                ((!is_written).then_some(PATTERN_ADDED), (!is_declared).then_some(PATTERN_REMOVED));
            let step = format!("/{}/", short(pattern));
            add(&mut problems, self.member(&step, id_in(reader), &written, if_open, if_closed)?);
        }

        let written = self.facts(&writers.iter().map(|writer| writer.others).collect::<Vec<_>>())?;
        add(&mut problems, self.member("*", reader.others, &written, Some(OBJECT_NARROWED), Some(OBJECT_CLOSED))?);
        Ok(problems)
    }

    pub(super) fn items(&mut self, reader: &Items, facts: &Facts<'a>) -> Problems {
        let writers: Vec<&Items> = facts
            .rules
            .iter()
            .filter_map(|rule| if let Rule::Items(items) = rule { Some(items) } else { None })
            .collect();
        let count = writers.iter().map(|items| items.first.len()).fold(reader.first.len(), usize::max);
        let mut problems = Vec::new();
        for index in 0..=count {
            let written = self.facts(&writers.iter().map(|items| items.at(index)).collect::<Vec<_>>())?;
            let (step, if_closed) =
                if index < count { (format!("[{index}]"), ITEM_REMOVED) } else { ("[]".to_owned(), ARRAY_CLOSED) };
            add(&mut problems, self.member(&step, reader.at(index), &written, Some(ITEM_ADDED), Some(if_closed))?);
            if written.types == 0 {
                break;
            }
        }
        Ok(problems)
    }

    pub(super) fn required(&mut self, reader: Id, names: &'a BTreeSet<String>, facts: &Facts<'a>) -> Problems {
        let mut problems = Vec::new();
        for name in names {
            self.validator.spend((1 + facts.rules.len()) * (1 + name.len() / 32))?;
            let is_required =
                facts.rules.iter().any(|rule| matches!(rule, Rule::Required(names) if names.contains(name)));
            if is_required || self.has_default(reader, name)? {
                continue;
            }
            let is_new = self.property_facts(&properties_of(facts), name)?.types == 0;
            let rule =
                if is_new { "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL" } else { "REQUIRED_ATTRIBUTE_ADDED" };
            let message = "the reader requires this property, but the writer's records may lack it: remove it from \
                           \"required\", or give it a \"default\"";
            add(&mut problems, self.below(name, problem(rule, message.to_owned()))?);
        }
        Ok(problems)
    }

    pub(super) fn dependency(&mut self, name: &str, reader: Id, facts: &Facts<'a>) -> Problems {
        if self.property_facts(&properties_of(facts), name)?.types == 0 {
            return Ok(Vec::new());
        }
        let same = |rule: &&Rule| match rule {
            Rule::Dependency(other, id) if other == name => Some(*id),
            _ => None,
        };
        let facts = self.with(facts.clone(), &facts.rules.iter().filter_map(same).collect::<Vec<_>>())?;
        let Some(first) = self.node(reader, &facts)?.into_iter().next() else { return Ok(Vec::new()) };
        let message = format!(
            "the reader is stricter than the writer for an object with this property ({} at \"{}\"): remove or relax \
             the dependency that the reader declares for the property",
            first.rule,
            short(&first.path)
        );
        self.below(name, problem("DEPENDENCY_ADDED", message))
    }

    /// Compares one property or item.
    /// A failure is reported as `if_closed` if the reader allows nothing there, or as `if_open` if the writer allows anything.
    fn member(
        &mut self,
        step: &str,
        reader: Id,
        written: &Facts<'a>,
        if_open: Option<Wording>,
        if_closed: Option<Wording>,
    ) -> Problems {
        let problems = self.node(reader, written)?;
        let wording = if_closed.filter(|_| reader == NOTHING).or(if_open.filter(|_| allows_anything(written)));
        match wording {
            Some((rule, message)) if !problems.is_empty() => self.below(step, problem(rule, message.to_owned())),
            _ => self.below(step, problems),
        }
    }

    fn below(&mut self, step: &str, mut problems: Vec<Incompatibility>) -> Problems {
        for problem in &mut problems {
            prepend(step, &mut problem.path);
        }
        self.counted(problems)
    }

    fn keys(&mut self, keys: impl Iterator<Item = &'a String>) -> Result<BTreeSet<&'a str>, TooComplex> {
        keys.map(|key| self.validator.spend_on(key).map(|()| key.as_str())).collect()
    }

    fn property_facts(&mut self, writers: &[&'a Properties], name: &str) -> Result<Facts<'a>, TooComplex> {
        let mut ids = Vec::new();
        for writer in writers {
            ids.extend(self.validator.schemas_of(writer, name)?);
        }
        self.facts(&ids)
    }

    /// Whether the reader's property has a `default`, also through a `$ref`.
    fn has_default(&mut self, reader: Id, name: &str) -> Result<bool, TooComplex> {
        let Some(Rule::Properties(properties)) = self.reader[reader].last() else { return Ok(false) };
        let Some(id) = properties.named.get(name) else { return Ok(false) };
        let facts = self.swapped(|comparison| comparison.facts(&[*id]))?;
        Ok(facts.rules.contains(&&Rule::Default))
    }
}

fn properties_of<'a>(facts: &Facts<'a>) -> Vec<&'a Properties> {
    let rules = facts.rules.iter();
    rules.filter_map(|rule| if let Rule::Properties(properties) = rule { Some(properties) } else { None }).collect()
}

fn allows_anything(facts: &Facts<'_>) -> bool {
    facts.rules.iter().all(|rule| matches!(rule, Rule::Also(_) | Rule::Default))
}
