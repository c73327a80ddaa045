//! Ids that have no version any more, and must not name another schema: deleted ones, and lost ones.
//!
//! A permanent deletion first writes the record that reserves the id. A new id is higher than all used and reserved ids,
//! and an import may use a reserved id only for the same schema. The topic of another registry lacks these records, so
//! each write adds some of them.

use std::collections::BTreeMap;

use milena_schema::Json;

use super::{Id, Image};
use crate::definition::{Definition, Digest, digest, digest_text, integer, parse_digest};
use crate::members::{number, object};
use crate::record::{Key, Record, Version};
use crate::subject::SubjectVersion;

/// How many ids are left unused, if ids may have been given out that the log lacks.
pub(crate) const SKIPPED_IDS: i32 = 100_000;
/// Maximum `highestId` that an operator may give, so that new ids remain available.
const SKIPPED_ID_MAX: i32 = 2_000_000_000;
/// Maximum number of reservations that one write adds to its own records.
const RESERVATIONS_MAX: usize = 500;

/// Identifies the schema that a reserved id has named. The default stands for an unknown schema.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Reservation {
    pub(crate) fingerprint: Digest,
    /// The schema's GUID and its meaning.
    pub(crate) guid: Option<(Digest, Digest)>,
}

/// Records that an operator has accepted the loss of the first records.
#[derive(Debug, Clone, Copy)]
pub(super) struct Skip {
    /// The offset at which the log began then.
    log_start: i64,
    /// New ids of all contexts are above this one.
    highest_id: i32,
}

/// The ids that an image knew before the log was reloaded.
#[derive(Debug, Default)]
pub(super) struct IdsBeforeReload {
    ids: BTreeMap<Id, Reservation>,
    /// Whether the log has lost records at its end.
    has_diverged: bool,
}

/// The losses that a reload of the log has revealed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Losses {
    /// Ids that the log no longer has. They stay reserved.
    pub missing: usize,
    /// Ids that the log has given to another schema.
    pub changed: usize,
}

impl Reservation {
    pub(super) fn read(value: &Json) -> Self {
        let digest = |name| value.get(name).and_then(Json::as_str).and_then(parse_digest);
        Self { fingerprint: digest("fingerprint").unwrap_or_default(), guid: digest("guid").zip(digest("meaning")) }
    }
}

impl Skip {
    pub(super) fn read(value: &Json) -> Option<Self> {
        Some(Self {
            log_start: value.get("logStartOffset")?.as_number()?,
            highest_id: integer(value.get("highestId")?)?,
        })
    }
}

impl Image {
    /// Forgets all records, because the log must be read from its start. The ids are kept for [`Image::finish_load`].
    pub fn restart(&mut self, has_diverged: bool) {
        let mut earlier = std::mem::take(&mut self.earlier);
        earlier.has_diverged |= has_diverged;
        earlier.ids.extend(self.reserved.iter().map(|(id, reservation)| (id.clone(), *reservation)));
        for version in self.all() {
            earlier
                .ids
                .entry((version.context().to_owned(), version.id))
                .or_insert_with(|| self.reservation_of(version));
        }
        *self = Self { earlier, ..Self::new(self.memory.budget) };
    }

    /// Reserves the ids that the image had before [`Image::restart`] and now lacks. Call it at the end of the log.
    pub fn finish_load(&mut self) -> Losses {
        let IdsBeforeReload { ids, has_diverged } = std::mem::take(&mut self.earlier);
        let (mut losses, mut highest) = (Losses::default(), BTreeMap::new());
        for ((context, id), reservation) in ids {
            if self.named(&context, id).is_some() {
                let is_kept = |version: &Version| {
                    self.fingerprint(version.subject(), &version.definition) == reservation.fingerprint
                };
                losses.changed +=
                    usize::from(has_diverged && reservation.guid.is_some() && !self.uses(&context, id).any(is_kept));
            } else if self.reserved(&context, id).is_none() {
                losses.missing += 1;
                highest.insert(context.clone(), id);
                self.reserve((context, id), reservation);
            }
        }
        // Another node may have given out more ids than this one has seen.
        for (context, id) in highest.into_iter().filter(|_| has_diverged) {
            if let Some(last) = id.max(self.highest_id(&context)).checked_add(SKIPPED_IDS) {
                self.reserve((context, last), Reservation::default());
            }
        }
        self.owes_reservations |= losses.missing > 0;
        losses
    }

    /// The records that tell the other nodes of the ids that [`Image::finish_load`] has reserved. Append them without a request.
    pub fn owed_records(&self, now_ms: i64) -> Vec<Record> {
        if self.owes_reservations { self.missing_reservations(now_ms) } else { Vec::new() }
    }

    /// Notes the first offset that the log still has.
    pub fn set_log_start(&mut self, offset: i64) {
        self.log_start = self.log_start.max(offset);
    }

    /// Why no new id may be assigned, and how to fix that. `None` if ids may be assigned.
    pub fn lost_ids(&self) -> Option<String> {
        (self.log_start > self.skip.map_or(0, |skip| skip.log_start)).then(|| {
            format!(
                "the first {} records of the registry's topic were deleted, so schemas are lost. Records in other \
                 topics may still use the ids of these schemas. Import the schemas that you still have, with their \
                 original ids. Then send POST /ids/skip, so that new schemas get higher ids than the lost ones",
                self.log_start
            )
        })
    }

    /// The highest id that may be lost, and the records that make new ids begin above it. `given` is the operator's own figure.
    pub(crate) fn skip_lost_ids(&self, given: Option<i32>, now_ms: i64) -> Result<(i32, Vec<Record>), String> {
        let known = self.contexts().into_iter().map(|context| self.highest_id(context)).max().unwrap_or(0);
        if self.lost_ids().is_none() && given.is_none() {
            return Ok((known, Vec::new()));
        }
        // Each lost record had at most one id.
        let lost = i32::try_from(self.log_start).unwrap_or(i32::MAX).saturating_add(SKIPPED_IDS);
        let highest = given.unwrap_or(known.saturating_add(lost));
        if !(0..=SKIPPED_ID_MAX).contains(&highest) {
            return Err(format!("highestId must be from 0 to {SKIPPED_ID_MAX}, to leave ids free for new schemas."));
        }
        let value =
            object([("logStartOffset", self.log_start.into()), ("highestId", number(highest)), ("ts", now_ms.into())]);
        Ok((highest, self.records(&Key::LostIds, Some(&value))))
    }

    pub(crate) fn highest_skipped(&self) -> Option<i32> {
        self.skip.map(|skip| skip.highest_id)
    }

    /// The highest id that the context has ever had, or 0.
    pub(crate) fn highest_id(&self, context: &str) -> i32 {
        let id = |id| (context.to_owned(), id);
        let used = self.uses.range((id(0), 0)..=(id(i32::MAX), u64::MAX)).next_back().map(|((id, _), _)| id.1);
        let reserved = self.reserved.range(id(0)..=id(i32::MAX)).next_back().map(|(id, _)| id.1);
        used.max(reserved).max(self.highest_skipped()).unwrap_or(0)
    }

    pub(crate) fn reserved(&self, context: &str, id: i32) -> Option<Reservation> {
        self.reserved.get(&(context.to_owned(), id)).copied()
    }

    pub(crate) fn has_reservations(&self) -> bool {
        !self.reserved.is_empty()
    }

    pub(crate) fn has_reservation(&self, context: &str, fingerprint: Digest) -> bool {
        let id = |id| (context.to_owned(), id);
        self.reserved.range(id(0)..=id(i32::MAX)).any(|(_, known)| known.fingerprint == fingerprint)
    }

    /// A digest that identifies a schema after its deletion.
    /// It includes the ids of the references, because their version numbers can be reused.
    pub(crate) fn fingerprint(&self, subject: &str, definition: &Definition) -> Digest {
        let targets = definition.references.iter().map(|link| self.version(&link.target(subject)));
        let ids = targets.map(|target| target.map_or(Json::Null, |target| i64::from(target.id).into()));
        let definition = Definition { contract: definition.contract.canonical(), ..definition.clone() };
        digest(&object(definition.members().into_iter().chain([("ids", Json::Array(ids.collect()))])).to_string())
    }

    pub(crate) fn reservation_of(&self, version: &Version) -> Reservation {
        let (subject, definition) = (version.subject(), &version.definition);
        Reservation {
            fingerprint: self.fingerprint(subject, definition),
            guid: Some((version.guid, self.meaning(subject, definition))),
        }
    }

    pub(crate) fn reservation_records(&self, (context, id): Id, reservation: Reservation, now_ms: i64) -> Vec<Record> {
        let guid = reservation
            .guid
            .into_iter()
            .flat_map(|(guid, meaning)| [("guid", digest_text(guid)), ("meaning", digest_text(meaning))]);
        let value = object(
            [("fingerprint", digest_text(reservation.fingerprint)), ("ts", now_ms.into())].into_iter().chain(guid),
        );
        self.records(&Key::Reserved(context, id), Some(&value))
    }

    /// The records of the reservations that the log lacks, the highest id first.
    pub(crate) fn missing_reservations(&self, now_ms: i64) -> Vec<Record> {
        let ids = self.unsaved.iter().rev().take(RESERVATIONS_MAX);
        ids.flat_map(|id| self.reservation_records(id.clone(), self.reserved(&id.0, id.1).unwrap_or_default(), now_ms))
            .collect()
    }

    pub(super) fn reserve_id_of(&mut self, subject_version: &SubjectVersion) {
        if let Some(version) = self.version(subject_version) {
            self.reserve((version.context().to_owned(), version.id), self.reservation_of(version));
        }
    }

    pub(super) fn reserve(&mut self, id: Id, reservation: Reservation) {
        if !self.reserved.contains_key(&id) {
            self.reserved.insert(id.clone(), reservation);
            self.unsaved.insert(id);
        }
    }
}
