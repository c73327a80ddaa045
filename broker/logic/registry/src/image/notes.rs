//! Counts and defects for the metrics and the doctor. A load parses no schema, so the stored texts are checked later, a
//! few at a time.

use std::collections::{BTreeMap, BTreeSet};

use milena_schema::Origin;

use super::parsed::ParseError;
use super::{Id, Image};
use crate::definition::{Digest, digest_text};
use crate::record::Version;
use crate::subject::SubjectVersion;

/// Maximum number of lines in a list of [`Notes`].
const LINES_MAX: usize = 100;
/// The work that one call of [`Image::check_texts`] does, in bytes of text.
const CHECKED_BYTES: usize = 512 << 10;
/// The work for a version and for each of its references, beside its text.
const VERSION_BYTES: usize = 256;

/// The state and the results of checking the stored texts.
#[derive(Debug, Default)]
pub(super) struct Checks {
    pub(super) waiting: BTreeSet<SubjectVersion>,
    /// Why clients cannot load a version.
    pub(super) flaws: BTreeMap<SubjectVersion, String>,
    /// The GUIDs that have named two schemas.
    shared_guids: BTreeSet<Digest>,
}

/// Counts and lists for metrics and the doctor.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Notes {
    /// Subjects with a version that is not deleted.
    pub subjects: usize,
    /// Ids that are served.
    pub schemas: usize,
    /// Records that were skipped because of their key type.
    pub unknown_keys: usize,
    /// Records that were skipped because they cannot be read.
    pub bad_records: usize,
    /// Ids that another registry has given to different schemas.
    pub conflicts: usize,
    /// A line for each GUID that names two schemas, while a version that is not deleted has it.
    pub shared_guids: Vec<String>,
    /// A line for each version that is not deleted, and that clients cannot load.
    pub unloadable: Vec<String>,
    /// The memory of the records.
    pub stored_bytes: usize,
    /// The memory of the records at which the registry refuses to add more.
    pub stored_bytes_max: usize,
}

impl Image {
    /// Checks some versions that are not checked yet. Returns whether there were any. Call it at the end of the log.
    pub fn check_texts(&mut self) -> bool {
        let mut bytes = 0;
        while bytes < CHECKED_BYTES
            && let Some(subject_version) = self.checks.waiting.pop_first()
        {
            let Some(version) = self.version(&subject_version) else { continue };
            bytes += version.definition.text.len() + VERSION_BYTES * (1 + version.definition.references.len());
            let flaw = match self.parse(version.subject(), &version.definition, Origin::Stored) {
                Ok(schema) => schema.flaw(),
                Err(ParseError::Invalid(reason)) => version.definition.format().map(|_| format!("{reason:.300}")),
                Err(ParseError::NoMemory) => None,
            };
            // Many subjects may share one id, and one comparison serves them all.
            let first = self.named(version.context(), version.id).unwrap_or(version);
            let is_copy =
                first.key != subject_version && first.guid == version.guid && first.definition == version.definition;
            let shared = (!is_copy && self.guid_conflict(version.guid).is_some()).then_some(version.guid);
            self.checks.shared_guids.extend(shared);
            self.checks.flaws.extend(flaw.map(|flaw| (subject_version, flaw)));
            self.trim_cache();
        }
        bytes > 0
    }

    /// Counts subjects and ids, and lists the faults that the checks have found. Takes time in proportion to the number of versions.
    pub fn notes(&self) -> Notes {
        let mut subjects: Vec<&str> = self.all().filter(|version| !version.is_deleted).map(Version::subject).collect();
        subjects.dedup();
        let mut ids: Vec<&Id> = self.uses.keys().map(|(id, _)| id).collect();
        ids.dedup();

        let guids =
            self.checks.shared_guids.iter().filter(|guid| self.with_guid(**guid).any(|version| !version.is_deleted));
        let shared_guids = guids.filter_map(|guid| {
            let [one, other] = self.guid_conflict(*guid)?.map(named);
            Some(format!("{} is the GUID of both {one} and {other}", digest_text(*guid).as_str()?))
        });
        let unloadable = self.checks.flaws.iter().filter_map(|(subject_version, flaw)| {
            self.version(subject_version)
                .filter(|version| !version.is_deleted)
                .map(|version| format!("{}: {flaw}", named(version)))
        });
        let (stored_bytes, stored_bytes_max) = self.stored_bytes();
        Notes {
            subjects: subjects.len(),
            schemas: ids.len(),
            unknown_keys: self.unknown_keys,
            bad_records: self.bad_records,
            conflicts: self.doubtful.iter().filter(|(context, id)| self.id_conflict(context, *id).is_some()).count(),
            shared_guids: shared_guids.take(LINES_MAX).collect(),
            unloadable: unloadable.take(LINES_MAX).collect(),
            stored_bytes,
            stored_bytes_max,
        }
    }
}

fn named(version: &Version) -> String {
    format!(
        "version {} of {:.300} with the id {}",
        version.number(),
        version.subject().escape_debug().to_string(),
        version.id
    )
}
