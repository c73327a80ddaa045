//! Parses schemas with their references when a request needs them, within the memory budget.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use milena_schema::{Origin, REFERENCES_MAX, Reference, Schema};

use super::Image;
use super::memory::Charge;
use crate::definition::{Definition, digest};
use crate::record::{Digests, Version};
use crate::subject::SubjectVersion;

/// Maximum length of a chain of references.
pub(super) const DEPTH_MAX: usize = 64;
/// Maximum size of the texts that one schema refers to, also through others.
const REFERRED_BYTES_MAX: usize = 8 << 20;
/// Maximum memory of the parsed schemas that stay between requests.
const CACHED_BYTES_MAX: usize = 32 << 20;
/// The memory of a parsed schema that does not depend on its text.
const OVERHEAD_BYTES: usize = 2048;

/// Parsed versions. The cache is emptied when it is full.
pub(super) type Cache = BTreeMap<SubjectVersion, Arc<Parsed>>;

/// A parsed schema that counts against the memory budget.
#[derive(Debug)]
pub(crate) struct Parsed {
    schema: Arc<Schema>,
    /// The schema shares parts of its references, so they must count as long as it lives.
    _references: Vec<Arc<Parsed>>,
    _charge: Charge,
}

impl Deref for Parsed {
    type Target = Schema;

    fn deref(&self) -> &Schema {
        &self.schema
    }
}

/// Why a schema was not parsed.
#[derive(Debug)]
pub(crate) enum ParseError {
    /// The reason, for a developer.
    Invalid(String),
    NoMemory,
}

impl fmt::Display for ParseError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Invalid(reason) => reason,
            Self::NoMemory => {
                "with its references, the schema needs more memory than the registry has. Make the schema smaller, or \
                 give the broker more memory"
            }
        })
    }
}

/// Everything that one schema refers to.
#[derive(Default)]
struct Referred<'a> {
    /// The referenced versions. Each comes after the versions that it refers to.
    order: Vec<&'a Version>,
    /// The longest chain of references below each.
    depths: BTreeMap<&'a SubjectVersion, usize>,
    bytes: usize,
}

impl Image {
    /// Parses a schema of `subject`.
    pub(crate) fn parse(&self, subject: &str, definition: &Definition, origin: Origin) -> Result<Parsed, ParseError> {
        let mut referred = Referred::default();
        self.gather(subject, definition, 0, &mut referred).map_err(ParseError::Invalid)?;
        let mut schemas = Cache::new();
        for version in referred.order {
            let parse = || self.parse_with(version.subject(), &version.definition, Origin::Stored, &schemas);
            let (subject, number) = &version.key;
            let schema = self.cached(version, parse).map_err(|error| match error {
                ParseError::Invalid(reason) => {
                    ParseError::Invalid(format!("in version {number} of the subject '{subject}': {reason}"))
                }
                ParseError::NoMemory => error,
            })?;
            schemas.insert(version.key.clone(), schema);
        }
        self.parse_with(subject, definition, origin, &schemas)
    }

    pub(crate) fn parsed(&self, version: &Version) -> Result<Arc<Parsed>, ParseError> {
        self.cached(version, || self.parse(version.subject(), &version.definition, Origin::Stored))
    }

    pub(crate) fn digests(&self, version: &Version) -> Option<Digests> {
        if let Some(digests) = version.digests.get() {
            return Some(*digests);
        }
        let schema = self.parsed(version).ok()?;
        Some(*version.digests.get_or_init(|| Digests::of(&schema)))
    }

    /// Whether two versions of one context have the same schema, in any spelling.
    pub(crate) fn is_same(&self, one: &Version, other: &Version) -> bool {
        let normalized = |version| self.digests(version).map(|digests| digests.normalized);
        one.definition.has_same_type_and_references(&other.definition, one.subject())
            && one.definition.contract.canonical() == other.definition.contract.canonical()
            && (one.definition.text == other.definition.text
                || normalized(one).is_some_and(|print| normalized(other) == Some(print)))
    }

    /// Empties the cache if parsed schemas take more than `CACHED_BYTES_MAX`.
    pub(crate) fn trim_cache(&self) {
        if self.memory.parsed() > CACHED_BYTES_MAX {
            self.cache.lock().clear();
        }
    }

    /// Returns the longest chain of references below the definition.
    fn gather<'a>(
        &'a self,
        subject: &str,
        definition: &Definition,
        depth: usize,
        referred: &mut Referred<'a>,
    ) -> Result<usize, String> {
        let too_deep = || format!("its references form a cycle, or a chain of more than {DEPTH_MAX} schemas");
        if depth > DEPTH_MAX {
            return Err(too_deep());
        }
        let mut longest = 0;
        for link in &definition.references {
            let target = link.target(subject);
            let version = self.version(&target).ok_or_else(|| {
                format!(
                    "the reference '{}' points to version {} of the subject '{}', which does not exist",
                    link.name, target.1, target.0
                )
            })?;
            if !referred.depths.contains_key(&version.key) {
                let below = self.gather(version.subject(), &version.definition, depth + 1, referred)?;
                referred.depths.insert(&version.key, below);
                referred.order.push(version);
                referred.bytes += version.definition.text.len();
                if referred.order.len() > REFERENCES_MAX || referred.bytes > REFERRED_BYTES_MAX {
                    return Err(format!(
                        "it refers to more than {REFERENCES_MAX} schemas or {REFERRED_BYTES_MAX} bytes"
                    ));
                }
            }
            longest = longest.max(referred.depths[&version.key] + 1);
        }
        if longest > DEPTH_MAX { Err(too_deep()) } else { Ok(longest) }
    }

    fn cached(
        &self,
        version: &Version,
        parse: impl FnOnce() -> Result<Parsed, ParseError>,
    ) -> Result<Arc<Parsed>, ParseError> {
        // An uncommitted version is not cached, because another schema may still get its subject and number.
        if !self.version(&version.key).is_some_and(|stored| std::ptr::eq(stored, version)) {
            return parse().map(Arc::new);
        }
        if let Some(schema) = self.cache.lock().get(&version.key) {
            return Ok(Arc::clone(schema));
        }
        let schema = Arc::new(parse()?);
        self.cache.lock().insert(version.key.clone(), Arc::clone(&schema));
        Ok(schema)
    }

    /// Parses one definition. `schemas` must contain all its references.
    fn parse_with(
        &self,
        subject: &str,
        definition: &Definition,
        origin: Origin,
        schemas: &Cache,
    ) -> Result<Parsed, ParseError> {
        let unknown = || ParseError::Invalid("schemaType must be AVRO, PROTOBUF or JSON".to_owned());
        let format = definition.format().ok_or_else(unknown)?;
        let links = definition.references.iter().filter_map(|link| Some((link, schemas.get(&link.target(subject))?)));
        let (references, held): (Vec<_>, _) = links
            .map(|(link, parsed)| {
                (Reference { name: link.name.clone(), schema: Arc::clone(&parsed.schema) }, Arc::clone(parsed))
            })
            .unzip();
        let names: usize = references.iter().map(|reference| size_of::<Reference>() + reference.name.len()).sum();
        let weight = OVERHEAD_BYTES + names + format.weight(&definition.text);

        // Parsing and printing each need a temporary copy.
        let temporary = self.charge(2 * weight)?;
        let schema = Schema::parse(format, &definition.text, &references, origin)
            .map_err(|error| ParseError::Invalid(error.0))?;
        drop(temporary);
        Ok(Parsed { _charge: self.charge(weight + schema.cost())?, schema: Arc::new(schema), _references: held })
    }

    fn charge(&self, bytes: usize) -> Result<Charge, ParseError> {
        let again = || {
            self.cache.lock().clear();
            self.memory.charge(bytes)
        };
        self.memory.charge(bytes).or_else(again).ok_or(ParseError::NoMemory)
    }
}

impl Digests {
    pub(crate) fn of(schema: &Schema) -> Self {
        Self {
            plain: digest(&schema.compared(false)),
            normalized: digest(&schema.compared(true)),
            indexes: schema.message_indexes().map(|indexes| digest(&format!("{indexes:?}"))),
            serialized: schema.serialized().map(|descriptor| digest(&descriptor)),
            has_flaw: schema.flaw().is_some(),
        }
    }
}
