//! Adds a version to a subject, with an id that the registry chooses or that an import brings.

use milena_schema::TEXT_BYTES_MAX;

use super::search::{MatchLevel, SearchedSchema};
use super::settings::{IMPORT, READWRITE};
use super::{Call, Decision, Need};
use crate::contract::Contract;
use crate::definition::{Definition, digest};
use crate::image::{Reservation, SKIPPED_IDS};
use crate::members::object;
use crate::record::{Key, Record, Version, context_members};
use crate::request::SubmittedSchema;
use crate::response::Response;
use crate::subject;

impl<'a> Call<'a> {
    pub(super) fn register(&self, name: &str, submitted: &SubmittedSchema) -> Decision {
        let subject = &*self.resolve_alias(name)?;
        let searched = self.searched_schema(subject, submitted)?;
        let mode = self.mode(subject);
        if let Some(known) = self.known(&searched, submitted) {
            return Ok((self.describe(known)?, Vec::new()));
        }

        if subject != name {
            // The caller's right to write was checked for the alias only.
            return Err(Response::not_permitted(format!(
                "Subject {name} is an alias. Register new versions under {subject}."
            )));
        }
        if !subject::is_valid(subject) || subject::is_context(subject) || subject::context(subject) == subject::GLOBAL {
            return Err(Response::error(422, 42208, format!("The specified subject '{subject}' is not valid.")));
        }
        self.check_writable(subject)?;
        match self.requested_id(subject, submitted) {
            Some(id) if mode == IMPORT => self.import(&searched, id, submitted),
            Some(_) => Err(Response::not_permitted(format!("Subject {subject} is not in import mode"))),
            None if mode == READWRITE => self.add(&searched, submitted.version),
            None => Err(Response::not_permitted(format!(
                "Subject {subject} is not in read-write mode. An import needs an id in the request."
            ))),
        }
    }

    /// Some clients send 0 for no id.
    fn requested_id(&self, subject: &str, submitted: &SubmittedSchema) -> Option<i32> {
        submitted.id.filter(|id| *id > 0 || self.mode(subject) == IMPORT)
    }

    /// The existing version that matches the schema that the client registers.
    pub(super) fn known(&self, searched: &SearchedSchema<'_>, submitted: &SubmittedSchema) -> Option<&'a Version> {
        let (id, number) = (self.requested_id(searched.subject, submitted), submitted.version);
        let versions: Vec<&Version> = self
            .newest(searched.subject, false)
            .filter(|version| id.is_none_or(|id| id == version.id))
            .filter(|version| number.is_none_or(|number| number == version.number()))
            .collect();
        let find =
            |wanted: &Contract| self.find(searched, &versions, searched.match_level(), &|stored| wanted.finds(stored));
        let is_taken_as_given =
            id.is_some() || self.configured_contracts(searched.subject).iter().all(Contract::is_absent);
        is_taken_as_given
            .then(|| find(&searched.definition.contract))
            .flatten()
            .or_else(|| find(&self.effective_contract(searched)))
    }

    /// Merges metadata and rules: first the configured defaults, then the client's (or the latest version's), then the overrides.
    pub(super) fn effective_contract(&self, searched: &SearchedSchema<'_>) -> Contract {
        let given = &searched.definition.contract;
        let latest = self.newest(searched.subject, false).next();
        let own = latest.map_or_else(|| given.clone(), |latest| given.or(&latest.definition.contract));
        let [defaults, overrides] = self.configured_contracts(searched.subject);
        defaults.under(own).under(overrides).without_empty_parts()
    }

    fn add(&self, searched: &SearchedSchema<'_>, requested_number: Option<i32>) -> Decision {
        let subject = searched.subject;
        let schema = self.parse_as_new(searched)?;
        for link in &searched.definition.references {
            if self.image.version(&link.target(subject)).is_some_and(|target| target.is_deleted) {
                return Err(Response::invalid_schema(format!(
                    "the reference '{}' points to a deleted version",
                    link.name
                )));
            }
        }
        let (number, contract) = (self.next_number(subject)?, self.effective_contract(searched));
        let mut requested =
            requested_number.map(|requested| requested.to_string()).into_iter().chain(contract.version());
        if let Some(requested) = requested.find(|requested| *requested != number.to_string()) {
            return Err(Response::invalid_schema(format!(
                "the request specifies version {requested}, but the next version is {number}"
            )));
        }
        self.check_compatibility(subject, &schema, &contract)?;
        drop(schema);

        let new = Definition { contract: contract.numbered(number), ..printed(searched)? };
        let subject_version = (subject.to_owned(), number);
        if let Some(twin) = self.find_in_context(searched, &new) {
            return self.store(&twin.copied_to(subject_version));
        }
        let (id, skipped) = self.new_id(subject::context(subject))?;
        let guid = self.image.new_guid(subject, &new);
        let (body, records) = self.store(&Version::new(subject_version, id, new).with_guid(guid))?;
        Ok((body, [skipped, records].concat()))
    }

    /// Imports a schema with a given id. The text normally stays unchanged, so that the GUID stays the same.
    fn import(&self, searched: &SearchedSchema<'_>, id: i32, submitted: &SubmittedSchema) -> Decision {
        self.require(&Need::AlterCluster)?;
        let (subject, context) = (searched.subject, subject::context(searched.subject));
        let subject_version = (subject.to_owned(), submitted.version.map_or_else(|| self.next_number(subject), Ok)?);
        let printed = printed(searched)?;
        let is_printed = searched.definition.is_serialized() || self.request.has("normalize");
        let mut definition = if is_printed { &printed } else { &searched.definition };

        let taken = |reason: &str| {
            Response::not_permitted(format!("Overwrite new schema with id {id} is not permitted. {reason}"))
        };
        let (named, reserved) = (self.image.named(context, id), self.image.reserved(context, id));
        if let Some(named) = named {
            let contract = definition.contract.canonical();
            let same = self.find(searched, &[named], MatchLevel::Normalized, &|stored| stored.canonical() == contract);
            same.ok_or_else(|| taken("The id belongs to another schema."))?;
        } else if let Some(Reservation { fingerprint, .. }) = reserved {
            let mut spellings = [&searched.definition, &printed].into_iter();
            let same = spellings.find(|spelling| self.image.fingerprint(subject, spelling) == fingerprint);
            definition =
                same.ok_or_else(|| taken("The id belonged to another schema, which records in topics may still use."))?;
        }

        match (self.image.version(&subject_version), named) {
            (Some(old), Some(named)) if old.id == id && self.image.is_same(old, named) => {
                self.check_movable(old)?;
                let records = self.image.records(&Key::Schema(subject_version), Some(&old.to_value(false)));
                Ok((self.describe(&old.copied_to(old.key.clone()))?, records))
            }
            _ if self.image.stored_numbers(subject).any(|number| number == subject_version.1) => {
                Err(Response::not_permitted(format!(
                    "Version {} of subject {subject} already exists with another schema or id",
                    subject_version.1
                )))
            }
            (_, Some(named)) => self.store(&named.copied_to(subject_version)),
            (_, None) => {
                // Records may have the GUID that the id had before, here or in the source.
                let guid = reserved.and_then(|reserved| reserved.guid).map(|(guid, _)| guid).or(submitted.guid);
                let guid = guid.unwrap_or_else(|| self.image.imported_guid(subject, definition));
                self.store(&Version::new(subject_version, id, definition.clone()).with_guid(guid))
            }
        }
    }

    fn store(&self, version: &Version) -> Decision {
        let mut records = Vec::new();
        let context = version.context();
        if !context.is_empty() && !self.image.has_context_record(context) {
            records = self.image.records(&Key::Context(context.to_owned()), Some(&object(context_members(context))));
        }
        records.extend(self.image.records(&Key::Schema(version.key.clone()), Some(&version.to_value(false))));
        Ok((self.describe(version)?, records))
    }

    fn next_number(&self, subject: &str) -> Result<i32, Response> {
        // Skip the numbers of lost versions that are still referenced, so that such a reference never names another
        // schema.
        let last = self
            .image
            .stored_numbers(subject)
            .next_back()
            .max(self.image.highest_referenced(subject))
            .unwrap_or(0)
            .max(0);
        last.checked_add(1).ok_or_else(|| {
            Response::not_permitted(format!(
                "Subject {subject} has the highest possible version number, so no version can be added"
            ))
        })
    }

    /// The next id, and the record of a gap before it. After an import of the highest possible id, new ids count downwards.
    fn new_id(&self, context: &str) -> Result<(i32, Vec<Record>), Response> {
        if let Some(reason) = self.image.lost_ids() {
            return Err(Response::not_permitted(format!("The registry cannot assign new ids: {reason}.")));
        }
        let (mut highest, mut records) = (self.image.highest_id(context), Vec::new());
        let stop = self.settings.forced_stop_ms.map(|ms| digest(&format!("forced stop at {ms}")));
        if let Some(stop) = stop.filter(|stop| !self.image.has_reservation(context, *stop))
            && let Some(last) = highest.checked_add(SKIPPED_IDS)
        {
            let gap = Reservation { fingerprint: stop, guid: None };
            (highest, records) = (last, self.image.reservation_records((context.to_owned(), last), gap, self.now_ms));
        }

        let is_free =
            |id: &i32| self.image.named(context, *id).is_none() && self.image.reserved(context, *id).is_none();
        let id = highest.checked_add(1).or_else(|| match self.image.highest_skipped() {
            // The lost ids may be among those that were counted downwards.
            Some(skipped) => (skipped..i32::MAX).skip(1).find(is_free),
            None => (1..i32::MAX).rev().find(is_free),
        });
        Ok((id.ok_or_else(|| Response::not_permitted("All ids are taken"))?, records))
    }
}

/// The schema with the text that this registry prints.
fn printed(searched: &SearchedSchema<'_>) -> Result<Definition, Response> {
    let text = searched.schema().map(|_| searched.printed.clone().unwrap_or_default())?;
    if text.len() > TEXT_BYTES_MAX {
        return Err(Response::invalid_schema(format!(
            "after formatting by the registry, the schema is larger than {TEXT_BYTES_MAX} bytes"
        )));
    }
    Ok(Definition { text, ..searched.definition.clone() })
}
