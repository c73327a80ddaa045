//! The metadata and the rules of a schema. Clients run the rules; the registry only keeps, compares and merges them.

use std::collections::{BTreeMap, BTreeSet};

use milena_schema::Json;

use crate::members::{member, set};
use crate::response::Response;

/// The metadata property that holds the schema's version number. `0` asks the registry to fill it in.
const VERSION: &str = "confluent:version";
const RULE_LISTS: [&str; 3] = ["migrationRules", "domainRules", "encodingRules"];
/// The first kind and the first mode are the defaults.
const KINDS: [&str; 2] = ["TRANSFORM", "CONDITION"];
const MODES: [&str; 6] = ["WRITEREAD", "WRITE", "READ", "UPDOWN", "UPGRADE", "DOWNGRADE"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Contract {
    pub(crate) metadata: Option<Json>,
    pub(crate) rule_set: Option<Json>,
}

impl Contract {
    /// Reads the members with these two names.
    pub(crate) fn read(object: &Json, [metadata, rule_set]: [&str; 2]) -> Self {
        Self { metadata: member(object, metadata).cloned(), rule_set: member(object, rule_set).cloned() }
    }

    /// Refuses metadata and rules that clients and other registries could not read back.
    pub(crate) fn check(&self) -> Result<(), Response> {
        let is_metadata = |metadata: &Json| {
            metadata.as_object().is_some()
                && member(metadata, "tags").is_none_or(|tags| is_map_of(tags, is_strings))
                && member(metadata, "properties").is_none_or(|properties| is_map_of(properties, is_scalar))
                && member(metadata, "sensitive").is_none_or(is_strings)
        };
        if !self.metadata.as_ref().is_none_or(is_metadata) {
            return Err(Response::unprocessable(
                "Invalid metadata: \"tags\" must map paths to lists of strings, \"properties\" must map names to \
                 strings, and \"sensitive\" must be a list of strings",
            ));
        }

        let is_rules = |rules: &Json| rules.as_array().is_some_and(|rules| rules.iter().all(is_rule));
        let is_rule_set = |rule_set: &Json| {
            rule_set.as_object().is_some() && RULE_LISTS.iter().all(|list| member(rule_set, list).is_none_or(is_rules))
        };
        if !self.rule_set.as_ref().is_none_or(is_rule_set) {
            let (kinds, modes) = (KINDS.join(", "), MODES.join(", "));
            let message = format!(
                "Invalid ruleSet: it must consist of lists of rules, each with a name, a kind ({kinds}) and a mode \
                 ({modes})"
            );
            return Err(Response::error(422, 42210, message));
        }
        Ok(())
    }

    pub(crate) fn is_absent(&self) -> bool {
        self.metadata.is_none() && self.rule_set.is_none()
    }

    pub(crate) fn property(&self, name: &str) -> Option<String> {
        member(self.metadata.as_ref()?.get("properties")?, name).map(text)
    }

    /// The version that the metadata asks for.
    pub(crate) fn version(&self) -> Option<String> {
        self.property(VERSION).filter(|version| version != "0")
    }

    /// Sets the number of the version, if the metadata has one.
    pub(crate) fn numbered(self, version: i32) -> Self {
        if self.property(VERSION).is_some() { self.with_version(Some(Json::String(version.to_string()))) } else { self }
    }

    fn with_version(mut self, version: Option<Json>) -> Self {
        if let Some(metadata) = &mut self.metadata
            && let Some(mut properties) = metadata.get("properties").cloned()
        {
            set(&mut properties, VERSION, version);
            set(metadata, "properties", Some(properties));
        }
        self
    }

    /// Takes from `other` the part that is missing here.
    pub(crate) fn or(&self, other: &Self) -> Self {
        let other = other.clone().numbered(0);
        Self { metadata: self.metadata.clone().or(other.metadata), rule_set: self.rule_set.clone().or(other.rule_set) }
    }

    /// Adds the properties, tags and rules of `upper`, which replace those of the same name.
    pub(crate) fn under(self, upper: Self) -> Self {
        Self { metadata: merged(self.metadata, upper.metadata), rule_set: merged(self.rule_set, upper.rule_set) }
    }

    /// Drops empty metadata or an empty rule set. A client sends an empty part to avoid inheriting that part.
    pub(crate) fn without_empty_parts(self) -> Self {
        let has_content = |part: &Json| pruned(part).is_some();
        Self { metadata: self.metadata.filter(has_content), rule_set: self.rule_set.filter(has_content) }
    }

    /// Whether `stored` matches this requested contract. The version number is compared only if the request has one.
    pub(crate) fn finds(&self, stored: &Self) -> bool {
        let unnumbered = |contract: &Self| contract.clone().with_version(None).canonical();
        self.version().is_none_or(|version| stored.version() == Some(version)) && unnumbered(self) == unnumbered(stored)
    }

    /// A form that is equal for all spellings of this contract.
    pub(crate) fn canonical(&self) -> Self {
        let mut rule_set = self.rule_set.clone();
        if let Some(Json::Object(lists)) = &mut rule_set {
            for (_, list) in lists {
                let Json::Array(rules) = list else { continue };
                for rule in rules {
                    for (name, default) in
                        [("kind", KINDS[0].into()), ("mode", MODES[0].into()), ("disabled", Json::Bool(false))]
                    {
                        set(rule, name, Some(member(rule, name).cloned().unwrap_or(default)));
                    }
                }
            }
        }
        Self { metadata: self.metadata.as_ref().and_then(pruned), rule_set: rule_set.as_ref().and_then(pruned) }
    }

    /// The contract's part of a GUID: the bytes that Confluent's Java client hashes.
    pub(crate) fn hashed(&self) -> String {
        let mut out = String::new();
        let canonical = self.canonical();
        if self.metadata.is_some() {
            out.push('\u{1}');
            let parts = ["tags", "properties", "sensitive"].iter();
            out.extend(parts.filter_map(|part| canonical.metadata.as_ref()?.get(part)).map(flattened));
        }
        if self.rule_set.is_some() {
            out.push('\u{1}');
            for rule in
                RULE_LISTS.iter().filter_map(|list| canonical.rule_set.as_ref()?.get(list)?.as_array()).flatten()
            {
                let parts = ["name", "doc", "kind", "mode", "type", "tags", "params", "expr", "onSuccess", "onFailure"];
                out.extend(parts.iter().filter_map(|part| rule.get(part)).map(flattened));
                out.extend((rule.get("disabled") == Some(&"true".into())).then_some('\u{1}'));
            }
            out.extend(canonical.rule_set.as_ref().and_then(|rule_set| rule_set.get("enableAt")).map(flattened));
        }
        out
    }
}

fn is_rule(rule: &Json) -> bool {
    let is_one_of = |name, known: &[&str]| member(rule, name).is_none_or(|value| known.contains(&&*text(value)));
    rule.get("name").and_then(Json::as_str).is_some()
        && is_one_of("kind", &KINDS)
        && is_one_of("mode", &MODES)
        && is_one_of("disabled", &["true", "false"])
        && ["doc", "type", "expr", "onSuccess", "onFailure"].iter().all(|name| member(rule, name).is_none_or(is_scalar))
        && member(rule, "tags").is_none_or(is_strings)
        && member(rule, "params").is_none_or(|params| is_map_of(params, is_scalar))
}

fn is_scalar(value: &Json) -> bool {
    matches!(value, Json::String(_) | Json::Number(_) | Json::Bool(_))
}

fn is_strings(value: &Json) -> bool {
    value.as_array().is_some_and(|items| items.iter().all(is_scalar))
}

fn is_map_of(value: &Json, is_valid: fn(&Json) -> bool) -> bool {
    value.as_object().is_some_and(|members| members.iter().all(|(_, value)| is_valid(value)))
}

fn text(value: &Json) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// The value without null and empty parts, with scalars as strings, and with keys and sets of strings sorted.
fn pruned(value: &Json) -> Option<Json> {
    match value {
        Json::Null => None,
        Json::Array(items) => {
            let items: Vec<Json> = if is_strings(value) {
                items.iter().map(text).collect::<BTreeSet<_>>().into_iter().map(Json::String).collect()
            } else {
                items.iter().filter_map(pruned).collect()
            };
            (!items.is_empty()).then_some(Json::Array(items))
        }
        Json::Object(members) => {
            let members: BTreeMap<_, _> =
                members.iter().filter_map(|(name, value)| Some((name.clone(), pruned(value)?))).collect();
            (!members.is_empty()).then(|| Json::Object(members.into_iter().collect()))
        }
        _ => Some(Json::String(text(value))),
    }
}

/// All keys and strings, one after the other.
fn flattened(value: &Json) -> String {
    match value {
        Json::Array(items) => items.iter().map(flattened).collect(),
        Json::Object(members) => members.iter().flat_map(|(name, value)| [name.clone(), flattened(value)]).collect(),
        _ => text(value),
    }
}

fn merged(lower: Option<Json>, upper: Option<Json>) -> Option<Json> {
    let (lower, upper) = match (lower, upper) {
        (Some(Json::Object(lower)), Some(Json::Object(upper))) => (lower, upper),
        (lower, upper) => return upper.or(lower),
    };
    let mut parts: BTreeMap<String, Json> = lower.into_iter().collect();
    for (name, upper) in upper {
        let part = match (parts.remove(&name), upper) {
            (Some(Json::Object(lower)), Json::Object(upper)) => {
                Json::Object(lower.into_iter().chain(upper).collect::<BTreeMap<_, _>>().into_iter().collect())
            }
            (Some(Json::Array(mut lower)), Json::Array(upper)) => {
                let name = |item: &Json| text(item.get("name").unwrap_or(item));
                let replaced: BTreeSet<String> = upper.iter().map(name).collect();
                lower.retain(|item| !replaced.contains(&name(item)));
                lower.extend(upper);
                Json::Array(lower)
            }
            (Some(lower), Json::Null) => lower,
            (_, upper) => upper,
        };
        parts.insert(name, part);
    }
    Some(Json::Object(parts.into_iter().collect()))
}
