//! Finds the stored version that has the same schema as a client's request, even if the texts differ.
//!
//! Another registry may have printed the stored text, so both are parsed and printed here before they are compared.

use std::collections::BTreeSet;

use milena_schema::{Format, Json, Origin, Schema};

use super::Call;
use crate::contract::Contract;
use crate::definition::Definition;
use crate::record::{Prints, Version};
use crate::request::{Offer, Which};
use crate::response::Response;
use crate::subject;
use crate::words::Words;

/// Maximum number of other subjects' schemas that one registration parses.
const CANDIDATES_MAX: usize = 64;

/// A client's schema for one subject.
pub(super) struct Sought<'a> {
    pub(super) subject: &'a str,
    /// The definition with the client's text, metadata and rules.
    pub(super) definition: Definition,
    /// The result of parsing. A text that cannot be parsed still matches an identical stored text.
    pub(super) parsed: Result<(Schema, Prints), Response>,
    pub(super) normalize: bool,
}

/// How closely two texts agree. Each degree includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Likeness {
    Text,
    Printed,
    /// The texts differ only in that the stored one has sorted keys, as Karapace writes them.
    Sorted,
    Normalized,
}

impl Sought<'_> {
    pub(super) fn schema(&self) -> Result<&Schema, Response> {
        self.parsed.as_ref().map(|(schema, _)| schema).map_err(Response::clone)
    }

    /// The loosest match at which a registration reuses a stored version.
    pub(super) fn likeness(&self) -> Likeness {
        if self.normalize { Likeness::Normalized } else { Likeness::Sorted }
    }
}

impl<'a> Call<'a> {
    pub(super) fn sought<'s>(&self, subject: &'s str, offer: &Offer) -> Result<Sought<'s>, Response> {
        let mut definition = offer.definition.clone();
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
        let parsed = parsed.map(|schema| (Prints::of(&schema), schema)).map(|(prints, schema)| (schema, prints));
        let normalize = self.request.has("normalize") || self.normalizes(subject);
        Ok(Sought { subject, definition, parsed, normalize })
    }

    /// Parses a schema as a new version. Confluent's registry checks Avro's defaults only when it normalises, and producers rely on that.
    pub(super) fn checked(&self, sought: &Sought<'_>) -> Result<Schema, Response> {
        let origin = match self.config(sought.subject, "validateNewSchemas") {
            Some(Json::Bool(false)) => Origin::NewWithAnyNames,
            _ if sought.normalize => Origin::New,
            _ => Origin::NewWithAnyDefaults,
        };
        self.image.parse(sought.subject, &sought.definition, origin).map_err(Response::invalid_schema)
    }

    /// Looks a schema up in a subject.
    /// A failed lookup stops a producer, so any spelling matches, and the client need not repeat metadata and rules.
    pub(super) fn look_up(&self, subject: &str, offer: &Offer) -> Result<&'a Version, Response> {
        let with_deleted = self.request.has("deleted");
        self.version(subject, Which::Latest, with_deleted)?;
        let sought = self.sought(subject, offer)?;
        let mut versions: Vec<&Version> = self.newest(subject, with_deleted).collect();
        versions.sort_by_key(|version| version.is_deleted);

        let (given, completed) = (&sought.definition.contract, self.completed(&sought));
        let find = |fits: &dyn Fn(&Contract) -> bool| self.find(&sought, &versions, Likeness::Normalized, fits);
        let found = find(&|stored| given.finds(stored))
            .or_else(|| find(&|stored| completed.finds(stored) || given.or(stored).finds(stored)));
        found.ok_or_else(|| sought.schema().err().unwrap_or_else(Response::no_schema))
    }

    /// The first of the best-matching versions.
    /// Skips versions whose id names another schema, so that no producer gets such an id.
    pub(super) fn find(
        &self,
        sought: &Sought<'_>,
        versions: &[&'a Version],
        least: Likeness,
        fits: &dyn Fn(&Contract) -> bool,
    ) -> Option<&'a Version> {
        let fitting: Vec<&Version> = versions
            .iter()
            .filter(|version| version.definition.has_frame_of(&sought.definition, sought.subject))
            .filter(|version| fits(&version.definition.contract) && self.image.owns_id(version))
            .copied()
            .collect();
        let degrees = [Likeness::Text, Likeness::Printed, Likeness::Sorted, Likeness::Normalized];
        let mut degrees = degrees.into_iter().filter(|degree| *degree <= least);
        degrees.find_map(|degree| fitting.iter().find(|version| self.is_alike(sought, version, degree)).copied())
    }

    /// Finds a version in the same context whose id the new version can share. `new` is the definition to store otherwise.
    pub(super) fn find_in_context(&self, sought: &Sought<'_>, new: &Definition) -> Option<&'a Version> {
        let required = Words::required(new.words(), sought.definition.words());
        let (context, contract) = (subject::context(sought.subject), new.contract.canonical());
        let mut candidates: Vec<_> = self
            .image
            .all()
            .filter_map(|version| Some((version.words.beyond(&required)?, version)))
            .filter(|(_, version)| version.context() == context && version.definition.schema_type == new.schema_type)
            .map(|(further, version)| (version.definition.text != new.text, further, version))
            .collect();
        candidates.sort_by_key(|(is_other_text, further, version)| (*is_other_text, *further, version.id));

        let mut seen = BTreeSet::new();
        let candidates: Vec<&Version> = candidates
            .into_iter()
            .map(|(_, _, version)| version)
            .filter(|version| version.definition.has_frame_of(new, sought.subject))
            .filter(|version| version.definition.contract.canonical() == contract)
            .filter(|version| self.image.owns_id(version) && seen.insert(version.id))
            .take(CANDIDATES_MAX)
            .collect();
        self.find(sought, &candidates, sought.likeness(), &|_| true)
    }

    fn is_alike(&self, sought: &Sought<'_>, version: &Version, degree: Likeness) -> bool {
        let prints = || Some((sought.parsed.as_ref().ok()?.1, self.image.prints(version)?));
        match degree {
            Likeness::Text => version.definition.text == sought.definition.text,
            Likeness::Printed => prints().is_some_and(|(new, stored)| new.plain == stored.plain),
            Likeness::Sorted => {
                sought.definition.format() != Some(Format::Protobuf)
                    && prints().is_some_and(|(new, stored)| new.normalized == stored.plain)
            }
            Likeness::Normalized => prints().is_some_and(|(new, stored)| new.normalized == stored.normalized),
        }
    }
}
