//! Decides whether a record may name a schema: the schema must be registered under the subject of the record's topic.

use milena_schema::wire::SchemaId;

use crate::image::{Image, ParseError};
use crate::record::Version;
use crate::subject;

/// Why a record may not name a schema, for a developer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unregistered {
    /// The schema is unknown, or the subject lacks it.
    Invalid(String),
    /// The registry cannot decide now.
    Undecided(String),
}

impl Image {
    /// Checks that a version of `subject` has the schema, and is not deleted.
    pub fn check_subject(&self, id: SchemaId, subject: &str) -> Result<(), Unregistered> {
        let resolved = self.aliased(subject).unwrap_or_else(|| subject.to_owned());
        let all = self.with_id(id, subject::context(&resolved))?;
        let mut own =
            all.into_iter().filter(|version| version.subject() == resolved && self.owns_id(version)).peekable();
        let state = if own.peek().is_none() { "is not registered under" } else { "was deleted from" };
        if own.any(|version| !version.is_deleted) {
            return Ok(());
        }
        Err(Unregistered::Invalid(format!("the schema {id} {state} the subject {subject:.600}")))
    }

    /// As [`Image::check_subject`], for the subject that has `prefix` and then a name of the schema's records.
    pub fn check_record_subject(&self, id: SchemaId, prefix: &str) -> Result<(), Unregistered> {
        let version = self.with_id(id, subject::context(prefix))?[0];
        self.trim_cache();
        let schema = self.parsed(version).map_err(|error| {
            let reason = format!("the schema {id} cannot be read: {:.300}", error.to_string());
            if matches!(error, ParseError::NoMemory) {
                Unregistered::Undecided(reason)
            } else {
                Unregistered::Invalid(reason)
            }
        })?;

        let mut first_error = None;
        for name in schema.record_names() {
            match self.check_subject(id, &format!("{prefix}{name}")) {
                Ok(()) => return Ok(()),
                Err(error) => _ = first_error.get_or_insert(error),
            }
        }
        Err(first_error.unwrap_or_else(|| {
            Unregistered::Invalid(format!(
                "the schema {id} has no name or title, which the subject name strategy needs"
            ))
        }))
    }

    /// The versions in a context that have this id. There is at least one.
    fn with_id(&self, id: SchemaId, context: &str) -> Result<Vec<&Version>, Unregistered> {
        let versions: Vec<&Version> = match id {
            SchemaId::Id(id) => self.uses(context, id).collect(),
            SchemaId::Guid(guid) => self.with_guid(guid).filter(|version| version.context() == context).collect(),
        };
        if versions.is_empty() {
            let place = if context.is_empty() { String::new() } else { format!(" in the context {context}") };
            return Err(Unregistered::Invalid(format!("the schema registry has no schema {id}{place}")));
        }
        Ok(versions)
    }
}
