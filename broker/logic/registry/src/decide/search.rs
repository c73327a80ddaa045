//! Finds the stored version that has the same schema as a client's request, even if the texts differ.
//!
//! Another registry may have printed the stored text, so both are parsed and printed here before they are compared.
//!
//! * JSON with reordered keys registers as a new schema, unless `normalize` is set or the stored text has sorted keys,
//!   as Karapace writes them. A lookup finds any key order, also without the schema's metadata and rules.
//! * A Protobuf map equals a repeated key-value message, unless that shifts the position of a nested message.
//! * Numbers in a JSON Schema are compared by value. Moving a type into a referenced schema makes a different schema.
//! * The search is bounded. If it misses the duplicate, the schema gets a second id.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_schema::{Format, Json, Origin, Schema};

use super::Call;
use crate::contract::Contract;
use crate::definition::Definition;
use crate::image::Parsed;
use crate::record::{Digests, Version};
use crate::request::{SubmittedSchema, VersionSelector};
use crate::response::Response;
use crate::subject;
use crate::words::Words;

/// Maximum number of stored schemas that one step of a registration parses.
const CANDIDATES_MAX: usize = 64;

/// A client's schema for one subject.
pub(super) struct SearchedSchema<'a> {
    pub(super) subject: &'a str,
    /// The definition with the client's text, metadata and rules.
    pub(super) definition: Definition,
    /// The result of parsing. A text that cannot be parsed still matches an identical stored text.
    pub(super) parsed: Result<(Parsed, Digests), Response>,
    /// The text that a registration would store.
    pub(super) printed: Option<Arc<str>>,
    pub(super) normalize: bool,
}

/// How closely two texts agree, from the strictest level to the loosest. Each level includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MatchLevel {
    Text,
    /// The version has the text that a registration would store.
    Stored,
    Printed,
    /// The texts differ only in that the stored one has sorted keys, as Karapace writes them.
    Sorted,
    Normalized,
    /// A client's print of a Protobuf schema: its message indexes may differ, or it lacks the options that no descriptor has.
    Reprinted,
}

/// How closely the message indexes of two Protobuf texts must agree.
#[derive(Clone, Copy)]
enum Indexes {
    /// They agree with and without the entries of maps.
    Equal,
    /// Each message index of the client names the same message in the stored schema.
    Fitting,
    Any,
}

impl SearchedSchema<'_> {
    pub(super) fn schema(&self) -> Result<&Schema, Response> {
        self.parsed.as_ref().map(|(schema, _)| &**schema).map_err(Response::clone)
    }

    /// The loosest match at which a registration reuses a stored version.
    pub(super) fn match_level(&self) -> MatchLevel {
        if self.normalize { MatchLevel::Normalized } else { MatchLevel::Sorted }
    }
}

impl<'a> Call<'a> {
    pub(super) fn searched_schema<'s>(
        &self,
        subject: &'s str,
        submitted: &SubmittedSchema,
    ) -> Result<SearchedSchema<'s>, Response> {
        let mut definition = submitted.definition.clone();
        if definition.text.trim().is_empty() {
            // A request with only metadata or rules applies them to the latest schema.
            let latest = self.newest(subject, false).next().filter(|_| !definition.contract.is_absent());
            let latest = latest.ok_or_else(|| Response::error(422, 42201, "Empty schema"))?;
            definition = Definition { contract: definition.contract, ..latest.definition.clone() };
        }
        for link in definition.references.iter_mut().filter(|link| link.version == -1) {
            link.version = self.newest(&link.target(subject).0, false).next().map_or(-1, Version::number);
        }
        let parsed = self.image.parse(subject, &definition, Origin::Stored).map_err(Response::invalid_schema);
        let parsed = parsed.map(|schema| (Digests::of(&schema), schema)).map(|(digests, schema)| (schema, digests));
        let normalize = self.request.has("normalize") || self.normalizes(subject);
        let printed = parsed.as_ref().ok().map(|(schema, _)| schema.text(normalize).into());
        Ok(SearchedSchema { subject, definition, parsed, printed, normalize })
    }

    /// Parses a schema as a new version. Confluent's registry checks Avro's defaults only when it normalises, and producers rely on that.
    pub(super) fn parse_as_new(&self, searched: &SearchedSchema<'_>) -> Result<Parsed, Response> {
        let origin = match self.config(searched.subject, "validateNewSchemas") {
            Some(Json::Bool(false)) => Origin::NewWithAnyNames,
            _ if searched.normalize => Origin::New,
            _ => Origin::NewWithAnyDefaults,
        };
        let parse = |origin| self.image.parse(searched.subject, &searched.definition, origin);
        let invalid = searched.schema().map(Schema::invalid_names).unwrap_or_default();
        if invalid.is_empty() || origin == Origin::NewWithAnyNames {
            return parse(origin).map_err(Response::invalid_schema);
        }

        // An older registry may have accepted invalid Avro names. A new version may keep those that its subject has.
        let mut new: BTreeSet<&str> = invalid.into_iter().collect();
        for version in self.newest(searched.subject, true).take(CANDIDATES_MAX) {
            let Ok(old) = self.image.parsed(version) else { continue };
            for name in old.invalid_names() {
                new.remove(name);
            }
            if new.is_empty() {
                return parse(Origin::NewWithAnyNames).map_err(Response::invalid_schema);
            }
        }
        Err(Response::invalid_schema(format!(
            "the name {:?} is invalid: use letters, digits and _, and do not start with a digit. To allow it, set \
             validateNewSchemas to false in the config of the subject or the registry",
            format!("{:.100}", new.first().unwrap_or(&""))
        )))
    }

    /// Looks a schema up in a subject.
    /// A failed lookup stops a producer, so any spelling matches, and the client need not repeat metadata and rules.
    pub(super) fn look_up(&self, subject: &str, submitted: &SubmittedSchema) -> Result<&'a Version, Response> {
        let with_deleted = self.request.has("deleted");
        self.version(subject, VersionSelector::Latest, with_deleted)?;
        let searched = self.searched_schema(subject, submitted)?;
        let mut versions: Vec<&Version> = self.newest(subject, with_deleted).collect();
        versions.sort_by_key(|version| version.is_deleted);

        let (given, completed) = (&searched.definition.contract, self.effective_contract(&searched));
        let find = |fits: &dyn Fn(&Contract) -> bool| self.find(&searched, &versions, MatchLevel::Reprinted, fits);
        let found = find(&|stored| given.finds(stored))
            .or_else(|| find(&|stored| completed.finds(stored) || given.or(stored).finds(stored)));
        found.ok_or_else(|| searched.schema().err().unwrap_or_else(Response::no_schema))
    }

    /// The first of the best-matching versions.
    /// Skips versions whose id names another schema, so that no producer gets such an id.
    pub(super) fn find(
        &self,
        searched: &SearchedSchema<'_>,
        versions: &[&'a Version],
        least: MatchLevel,
        fits: &dyn Fn(&Contract) -> bool,
    ) -> Option<&'a Version> {
        let fitting: Vec<&Version> = versions
            .iter()
            .filter(|version| version.definition.has_same_type_and_references(&searched.definition, searched.subject))
            .filter(|version| fits(&version.definition.contract) && self.image.owns_id(version))
            .copied()
            .collect();
        let spellings = [MatchLevel::Printed, MatchLevel::Sorted, MatchLevel::Normalized];
        let steps = [(MatchLevel::Text, Indexes::Any), (MatchLevel::Stored, Indexes::Any)]
            .into_iter()
            .chain(
                [Indexes::Equal, Indexes::Fitting]
                    .into_iter()
                    .flat_map(|indexes| spellings.map(|degree| (degree, indexes))),
            )
            .chain([(MatchLevel::Reprinted, Indexes::Any)]);
        let mut steps = steps.filter(|(degree, _)| *degree <= least);
        steps.find_map(|(degree, indexes)| {
            fitting.iter().find(|version| self.matches_at(searched, version, degree, indexes)).copied()
        })
    }

    /// Finds a version in the same context whose id the new version can share. `new` is the definition to store otherwise.
    pub(super) fn find_in_context(&self, searched: &SearchedSchema<'_>, new: &Definition) -> Option<&'a Version> {
        let compared = Words::of(&searched.schema().ok()?.compared(false));
        let required = Words::required(compared, searched.definition.words());
        let (context, contract) = (subject::context(searched.subject), new.contract.canonical());
        let mut candidates: Vec<_> = self
            .image
            .all()
            .filter_map(|version| Some((version.words.beyond(&required)?, version)))
            .filter(|(_, version)| version.context() == context && version.definition.schema_type == new.schema_type)
            .map(|(further, version)| (version.definition.text != new.text, further, version))
            .collect();
        candidates.sort_by_key(|(is_other_text, further, version)| (*is_other_text, *further, version.id));

        let mut seen = BTreeSet::new();
        let mut candidates: Vec<&Version> = candidates
            .into_iter()
            .map(|(_, _, version)| version)
            .filter(|version| version.definition.has_same_type_and_references(new, searched.subject))
            .filter(|version| version.definition.contract.canonical() == contract)
            .filter(|version| self.image.owns_id(version) && seen.insert(version.id))
            .take(CANDIDATES_MAX)
            .collect();

        // A new version must not inherit a text that clients cannot load, or a GUID that names two schemas.
        let is_sound = |version: &Version| {
            self.image.digests(version).is_some_and(|digests| !digests.has_flaw)
                && self.image.guid_conflict(version.guid).is_none()
        };
        loop {
            let twin = self.find(searched, &candidates, searched.match_level(), &|_| true)?;
            if is_sound(twin) {
                return Some(twin);
            }
            candidates.retain(|version| version.id != twin.id);
        }
    }

    fn matches_at(
        &self,
        searched: &SearchedSchema<'_>,
        version: &Version,
        degree: MatchLevel,
        indexes: Indexes,
    ) -> bool {
        let digests = || {
            let (new, stored) = (searched.parsed.as_ref().ok()?.1, self.image.digests(version)?);
            let agree = match indexes {
                Indexes::Equal => new.indexes == stored.indexes,
                Indexes::Fitting => new.indexes[0] == stored.indexes[1],
                Indexes::Any => true,
            };
            agree.then_some((new, stored))
        };
        match degree {
            MatchLevel::Text => version.definition.text == searched.definition.text,
            MatchLevel::Stored => searched.printed.as_deref() == Some(&*version.definition.text),
            MatchLevel::Printed => digests().is_some_and(|(new, stored)| new.plain == stored.plain),
            MatchLevel::Sorted => {
                searched.definition.format() != Some(Format::Protobuf)
                    && digests().is_some_and(|(new, stored)| new.normalized == stored.plain)
            }
            MatchLevel::Normalized => digests().is_some_and(|(new, stored)| new.normalized == stored.normalized),
            MatchLevel::Reprinted => digests().is_some_and(|(new, stored)| {
                new.normalized == stored.normalized
                    || searched.definition.is_serialized() && new.serialized == stored.serialized
            }),
        }
    }
}
