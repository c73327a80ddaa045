//! Keeps one GUID from naming two schemas.
//!
//! The usual GUID is a hash of the text, the contract, and the subjects and numbers of the references. It does not
//! cover the schema's type, or the content of the referenced versions. A *meaning* is a digest that covers both.
//!
//! If another schema uses, or may have used, a new schema's hash, the new schema gets a different GUID. All contexts
//! count, with their deleted and lost schemas. If the GUID of one of those is unknown, no new schema with references gets
//! its hash. A stored or imported GUID never changes, because records contain it.

use std::collections::{BTreeMap, BTreeSet};

use milena_schema::{Format, Json};

use super::Image;
use super::parsed::DEPTH_MAX;
use crate::definition::{Definition, Digest, digest};
use crate::record::Version;
use crate::subject::SubjectVersion;

/// Computes meanings, and that of each referenced version only once.
struct Meanings<'a> {
    image: &'a Image,
    /// Whether all spellings of a referenced schema count as one. That needs parsing, and may differ between releases.
    ignores_spelling: bool,
    known: BTreeMap<&'a SubjectVersion, Digest>,
}

impl<'a> Meanings<'a> {
    fn of(&mut self, subject: &str, definition: &Definition) -> Digest {
        let (text, contract) = (hex(digest(&definition.text)), definition.contract.canonical());
        let contract =
            Json::Array([contract.metadata, contract.rule_set].map(|part| part.unwrap_or(Json::Null)).into());
        digest(&format!("{} {text} {} {contract}", definition.schema_type, self.of_references(subject, definition, 0)))
    }

    fn of_references(&mut self, subject: &str, definition: &Definition, depth: usize) -> String {
        let mut parts = String::new();
        for link in definition.references.iter().filter(|_| depth <= DEPTH_MAX) {
            let target = self.image.version(&link.target(subject));
            let meaning = target.map(|target| self.of_referenced(target, depth + 1));
            parts += &(hex(digest(&link.name)) + &hex(meaning.unwrap_or_default()));
        }
        parts
    }

    fn of_referenced(&mut self, version: &'a Version, depth: usize) -> Digest {
        if let Some(known) = self.known.get(&version.key) {
            return *known;
        }
        // This entry ends the recursion at a cycle of references.
        self.known.insert(&version.key, Digest::default());
        let print = self.ignores_spelling.then(|| self.image.digests(version)).flatten();
        let text = print.map_or_else(|| digest(&version.definition.text), |print| print.normalized);
        let meaning = digest(&(hex(text) + &self.of_references(version.subject(), &version.definition, depth)));
        self.known.insert(&version.key, meaning);
        meaning
    }
}

fn hex(digest: Digest) -> String {
    format!("{:032x}", u128::from_be_bytes(digest))
}

impl Image {
    /// The meaning as a reservation stores it. This parses no schema.
    pub(super) fn meaning(&self, subject: &str, definition: &Definition) -> Digest {
        Meanings { image: self, ignores_spelling: false, known: BTreeMap::new() }.of(subject, definition)
    }

    pub(crate) fn with_guid(&self, guid: Digest) -> impl Iterator<Item = &Version> {
        let from = self.guids.range((guid, (String::new(), i32::MIN))..);
        from.take_while(move |(known, _)| *known == guid)
            .filter_map(|(_, subject_version)| self.version(subject_version))
    }

    /// Two versions that have this GUID and different schemas.
    pub(crate) fn guid_conflict(&self, guid: Digest) -> Option<[&Version; 2]> {
        let mut versions = self.with_guid(guid);
        let first = versions.next()?;
        let mut meanings = Meanings { image: self, ignores_spelling: true, known: BTreeMap::new() };
        let mut seen = BTreeSet::from([(first.context(), first.id)]);
        let other = versions.find(|other| {
            let is_first_text = other.definition == first.definition;
            if is_first_text && (other.definition.references.is_empty() || !seen.insert((other.context(), other.id))) {
                return false;
            }
            meanings.of(first.subject(), &first.definition) != meanings.of(other.subject(), &other.definition)
        })?;
        Some([first, other])
    }

    /// The GUID for a new id: the usual one, unless that names or may have named another schema.
    pub(crate) fn new_guid(&self, subject: &str, definition: &Definition) -> Digest {
        self.free_guid(subject, definition, self.may_be_forgotten(subject, definition))
    }

    /// The GUID for an import that brings none. Records may have the usual one, so it stays unless it is known to be taken.
    pub(crate) fn imported_guid(&self, subject: &str, definition: &Definition) -> Digest {
        self.free_guid(subject, definition, false)
    }

    fn free_guid(&self, subject: &str, definition: &Definition, avoids_usual: bool) -> Digest {
        let meaning = self.meaning(subject, definition);
        let is_taken = |guid: Digest| {
            let mut deleted = self.reserved.values().filter_map(|reservation| reservation.guid);
            let mut seen = BTreeSet::new();
            let mut stored = self.with_guid(guid).filter(|other| seen.insert((other.context(), other.id)));
            deleted.any(|(known, other)| known == guid && other != meaning)
                || stored.any(|other| self.meaning(other.subject(), &other.definition) != meaning)
        };
        let derived = |guid: &Digest| digest(&(hex(*guid) + &hex(meaning)));

        let mut guid = definition.guid();
        if avoids_usual {
            guid = derived(&guid);
        }
        while is_taken(guid) {
            guid = derived(&guid);
        }
        guid
    }

    /// Whether the usual GUID may have named a schema that is gone, and whose reservation has no GUID.
    fn may_be_forgotten(&self, subject: &str, definition: &Definition) -> bool {
        let mut forgotten = self.reserved.values().filter(|reservation| reservation.guid.is_none()).peekable();
        if !definition.references.is_empty() {
            return forgotten.peek().is_some() || self.skip.is_some();
        }
        let types = [Format::Avro, Format::Json].into_iter().filter(|format| definition.format() != Some(*format));
        let twins = types
            .filter(|_| forgotten.peek().is_some())
            .map(|format| Definition { schema_type: format.name().to_owned(), ..definition.clone() });
        let twins: Vec<Digest> = twins.map(|twin| self.fingerprint(subject, &twin)).collect();
        forgotten.any(|reservation| twins.contains(&reservation.fingerprint))
    }
}
