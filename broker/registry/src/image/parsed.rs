//! Parses schemas with their references, when a request needs them.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_schema::{Origin, REFERENCES_MAX, Reference, Schema};

use super::Image;
use crate::definition::{Definition, digest};
use crate::record::{Prints, Version};
use crate::subject::Place;

/// Maximum length of a chain of references.
const DEPTH_MAX: usize = 64;
/// Maximum size of the texts that one schema refers to, also through others.
const REFERRED_BYTES_MAX: usize = 8 << 20;
const CACHED_BYTES_MAX: usize = 8 << 20;
/// The size that the cache counts for each parsed schema, in addition to its texts.
const OVERHEAD_BYTES: usize = 4096;

/// Parsed schemas. The cache is emptied when it is full.
#[derive(Debug, Default)]
pub(super) struct Cache {
    schemas: BTreeMap<Place, Arc<Schema>>,
    bytes: usize,
}

/// Everything that one schema refers to.
#[derive(Default)]
struct Referred<'a> {
    /// The referenced versions. Each comes after the versions that it refers to.
    order: Vec<&'a Version>,
    sizes: BTreeMap<&'a Place, Size>,
    bytes: usize,
}

/// The depth and the size of a schema with its references.
#[derive(Clone, Copy)]
struct Size {
    depth: usize,
    bytes: usize,
}

impl Image {
    /// Parses a schema of `subject`. The error is a reason for a developer.
    pub(crate) fn parse(&self, subject: &str, definition: &Definition, origin: Origin) -> Result<Schema, String> {
        self.parse_sized(subject, definition, origin).map(|(schema, _)| schema)
    }

    pub(crate) fn parsed(&self, version: &Version) -> Result<Arc<Schema>, String> {
        self.cached(version, || self.parse_sized(version.subject(), &version.definition, Origin::Stored))
    }

    pub(crate) fn prints(&self, version: &Version) -> Option<Prints> {
        if let Some(prints) = version.prints.get() {
            return Some(*prints);
        }
        let schema = self.parsed(version).ok()?;
        Some(*version.prints.get_or_init(|| Prints::of(&schema)))
    }

    /// Whether two versions of one context have the same schema, in any spelling.
    pub(crate) fn is_same(&self, one: &Version, other: &Version) -> bool {
        let normalized = |version| self.prints(version).map(|prints| prints.normalized);
        one.definition.has_frame_of(&other.definition, one.subject())
            && one.definition.contract.canonical() == other.definition.contract.canonical()
            && (one.definition.text == other.definition.text
                || normalized(one).is_some_and(|print| normalized(other) == Some(print)))
    }

    fn parse_sized(&self, subject: &str, definition: &Definition, origin: Origin) -> Result<(Schema, Size), String> {
        let mut referred = Referred::default();
        let size = self.gather(subject, definition, 0, &mut referred)?;
        let mut schemas = BTreeMap::new();
        for version in referred.order {
            let parse = || parse_with(version.subject(), &version.definition, Origin::Stored, &schemas);
            let schema = self.cached(version, || Ok((parse()?, referred.sizes[&version.place])));
            let (subject, number) = &version.place;
            let schema = schema.map_err(|error| format!("in version {number} of the subject '{subject}': {error}"))?;
            schemas.insert(version.place.clone(), schema);
        }
        Ok((parse_with(subject, definition, origin, &schemas)?, size))
    }

    fn gather<'a>(
        &'a self,
        subject: &str,
        definition: &Definition,
        depth: usize,
        referred: &mut Referred<'a>,
    ) -> Result<Size, String> {
        let too_deep = || format!("its references form a circle, or a chain of more than {DEPTH_MAX}");
        if depth > DEPTH_MAX {
            return Err(too_deep());
        }
        let mut size = Size { depth: 0, bytes: 0 };
        for link in &definition.references {
            let target = link.target(subject);
            let version = self.version(&target).ok_or_else(|| {
                format!(
                    "the reference '{}' names version {} of the subject '{}', which does not exist",
                    link.name, target.1, target.0
                )
            })?;
            if !referred.sizes.contains_key(&version.place) {
                let size = self.gather(version.subject(), &version.definition, depth + 1, referred)?;
                referred.sizes.insert(&version.place, size);
                referred.order.push(version);
                referred.bytes += version.definition.text.len();
                if referred.order.len() > REFERENCES_MAX || referred.bytes > REFERRED_BYTES_MAX {
                    return Err(format!(
                        "it refers to more than {REFERENCES_MAX} schemas or {REFERRED_BYTES_MAX} bytes"
                    ));
                }
            }
            let below = referred.sizes[&version.place];
            size = Size { depth: size.depth.max(below.depth + 1), bytes: referred.bytes.min(size.bytes + below.bytes) };
        }
        size.bytes += definition.text.len();
        if size.depth > DEPTH_MAX { Err(too_deep()) } else { Ok(size) }
    }

    fn cached(
        &self,
        version: &Version,
        parse: impl FnOnce() -> Result<(Schema, Size), String>,
    ) -> Result<Arc<Schema>, String> {
        // An uncommitted version is not cached, because another schema may still get its subject and number.
        if !self.version(&version.place).is_some_and(|stored| std::ptr::eq(stored, version)) {
            return parse().map(|(schema, _)| Arc::new(schema));
        }
        if let Some(schema) = self.cache.lock().schemas.get(&version.place) {
            return Ok(Arc::clone(schema));
        }
        let (schema, size) = parse()?;
        let schema = Arc::new(schema);
        let mut cache = self.cache.lock();
        if cache.bytes > CACHED_BYTES_MAX {
            *cache = Cache::default();
        }
        cache.bytes += size.bytes + OVERHEAD_BYTES;
        cache.schemas.insert(version.place.clone(), Arc::clone(&schema));
        Ok(schema)
    }
}

impl Prints {
    pub(crate) fn of(schema: &Schema) -> Self {
        Self { plain: digest(&schema.text(false)), normalized: digest(&schema.text(true)) }
    }
}

/// Parses one definition. `schemas` must contain all its references.
fn parse_with(
    subject: &str,
    definition: &Definition,
    origin: Origin,
    schemas: &BTreeMap<Place, Arc<Schema>>,
) -> Result<Schema, String> {
    let format = definition.format().ok_or("schemaType must be AVRO, PROTOBUF or JSON")?;
    let references = definition.references.iter().filter_map(|link| {
        Some(Reference { name: link.name.clone(), schema: Arc::clone(schemas.get(&link.target(subject))?) })
    });
    Schema::parse(format, &definition.text, &references.collect::<Vec<_>>(), origin).map_err(|error| error.0)
}
