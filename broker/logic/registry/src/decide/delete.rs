//! Deletes versions, subjects and contexts.
//! A soft deletion hides a version, but its id still works. A permanent deletion requires a soft deletion first.

use std::collections::BTreeSet;

use milena_schema::Json;

use super::{Call, Decision};
use crate::members::{number, object};
use crate::record::{Key, Kind, Record, Version};
use crate::request::VersionSelector;
use crate::response::Response;
use crate::subject;

impl Call<'_> {
    pub(super) fn delete_version(&self, subject: &str, which: VersionSelector) -> Decision {
        let is_permanent = self.request.has("permanent");
        let version = match which {
            VersionSelector::Latest if is_permanent => {
                self.newest(subject, true).next().ok_or_else(|| Response::no_subject(subject))?
            }
            _ => self.version(subject, which, which != VersionSelector::Latest)?,
        };
        self.check_writable(subject)?;
        let name = format!("Subject '{subject}' Version {}", version.number());
        if version.is_deleted && !is_permanent {
            return Err(Response::error(
                404,
                40406,
                format!("{name} was soft deleted. Set permanent=true to delete permanently"),
            ));
        }
        if !version.is_deleted && is_permanent {
            return Err(Response::error(
                404,
                40407,
                format!("{name} was not deleted first before being permanently deleted"),
            ));
        }
        self.check_deletable(&[version])?;
        Ok((
            number(version.number()),
            if is_permanent { self.hard_delete_records(version) } else { self.soft_delete_records(version) },
        ))
    }

    pub(super) fn delete_subject(&self, subject: &str) -> Decision {
        let is_permanent = self.request.has("permanent");
        let last = self.newest(subject, true).next().ok_or_else(|| Response::no_subject(subject))?;
        self.check_writable(subject)?;
        let is_deleted = self.newest(subject, false).next().is_none();
        if is_deleted && !is_permanent {
            let message = format!("Subject '{subject}' was soft deleted.Set permanent=true to delete permanently");
            return Err(Response::error(404, 40404, message));
        }
        if !is_deleted && is_permanent {
            let message = format!("Subject '{subject}' was not deleted first before being permanently deleted");
            return Err(Response::error(404, 40405, message));
        }
        let versions: Vec<&Version> = self.newest(subject, is_permanent).collect();
        self.check_deletable(&versions)?;

        let records = if is_permanent {
            let kinds =
                [Kind::Config, Kind::Mode].into_iter().filter(|kind| self.image.setting(*kind, subject).is_some());
            let settings = kinds.flat_map(|kind| self.image.records(&Key::Setting(kind, subject.to_owned()), None));
            versions.iter().flat_map(|version| self.hard_delete_records(version)).chain(settings).collect()
        } else if self.image.stored_numbers(subject).count() > self.image.versions(subject).count() {
            // An earlier DELETE_SUBJECT record must not be replaced: without it, cleared versions could return.
            versions.iter().flat_map(|version| self.soft_delete_records(version)).collect()
        } else {
            let value = object([("subject", subject.into()), ("version", number(last.number()))]);
            self.image.records(&Key::DeleteSubject(subject.to_owned()), Some(&value))
        };
        Ok((Json::Array(versions.iter().rev().map(|version| number(version.number())).collect()), records))
    }

    pub(super) fn delete_context(&self, context: &str) -> Decision {
        if context.is_empty() || self.image.within(context).next().is_some() {
            let name = subject::name_of_context(context);
            return Err(Response::error(422, 42211, format!("The specified context '{name}' is not empty.")));
        }
        let has_record = self.image.has_context_record(context);
        Ok((
            Json::Null,
            if has_record { self.image.records(&Key::Context(context.to_owned()), None) } else { Vec::new() },
        ))
    }

    /// Refuses to rewrite or remove the first record of an id that two schemas have. That record decides which schema
    /// the id names.
    pub(super) fn check_movable(&self, version: &Version) -> Result<(), Response> {
        let (context, id) = (version.context(), version.id);
        let is_first = self.image.named(context, id).is_some_and(|first| first.key == version.key);
        let Some(conflicting) = self.image.id_conflict(context, id).filter(|_| is_first) else { return Ok(()) };
        let (subject, number) = &conflicting.key;
        let name = if self.may_see(subject) {
            format!("version {number} of subject {subject}")
        } else {
            "another subject".to_owned()
        };
        Err(Response::not_permitted(format!(
            "Another registry has assigned id {id} to a different schema, which is stored in {name}. Delete that \
             schema's version permanently first."
        )))
    }

    fn check_deletable(&self, versions: &[&Version]) -> Result<(), Response> {
        let subject_versions: BTreeSet<_> = versions.iter().map(|version| &version.key).collect();
        for version in versions {
            // A soft-deleted schema is still served by id, so its references must not be deleted permanently.
            let mut referrers =
                self.image.referrers(&version.key).filter(|referrer| !subject_versions.contains(&referrer.key));
            if referrers.any(|referrer| version.is_deleted || !referrer.is_deleted) {
                let (subject, number) = &version.key;
                let key = format!("{{magic=1,keytype=SCHEMA,subject={subject},version={number}}}");
                return Err(Response::error(422, 42206, format!("One or more references exist to the schema {key}.")));
            }
            self.check_movable(version)?;
        }
        Ok(())
    }

    fn soft_delete_records(&self, version: &Version) -> Vec<Record> {
        self.image.records(&Key::Schema(version.key.clone()), Some(&version.to_value(true)))
    }

    /// The records that delete a version permanently: first the reservation of its id, then the tombstone.
    fn hard_delete_records(&self, version: &Version) -> Vec<Record> {
        let named = self.image.named(version.context(), version.id).unwrap_or(version);
        let id = (version.context().to_owned(), version.id);
        let mut records = self.image.reservation_records(id, self.image.reservation_of(named), self.now_ms);
        records.extend(self.image.records(&Key::Schema(version.key.clone()), None));
        records
    }
}
