//! The registry's state, built from the records of its topic. Compaction does not change this state.
//!
//! Applying a record parses no schema. An id names the schema of its first version in the log. An id without a version stays
//! reserved for its schema by a record of its own.

mod parsed;

use std::collections::{BTreeMap, BTreeSet};

use milena_schema::Json;
use parking_lot::Mutex;

use crate::definition::{Definition, Digest, digest, digest_text, integer, parse_digest};
use crate::level::Level;
use crate::members::{member, object};
use crate::record::{Key, Kind, Record, Version};
use crate::subject::{self, Place};

/// Maximum number of records that a write adds for ids that another registry has deleted.
const RESERVATIONS_MAX: usize = 500;

/// A context and an id.
type Id = (String, i32);

/// All subjects, schemas and settings.
#[derive(Debug, Default)]
pub struct Image {
    versions: BTreeMap<Place, Version>,
    /// The versions of each id, by their position.
    uses: BTreeMap<(Id, u64), Place>,
    guids: BTreeSet<(Digest, Place)>,
    /// A version, and one that refers to it.
    referrers: BTreeSet<(Place, Place)>,
    /// The fingerprints of the schemas of deleted ids.
    reserved: BTreeMap<Id, Digest>,
    /// Reserved ids that have no reservation record yet. Compaction could erase all traces of them.
    unsaved: BTreeSet<Id>,
    /// Ids whose versions have had different texts.
    doubtful: BTreeSet<Id>,
    settings: BTreeMap<(Kind, String), Json>,
    contexts: BTreeSet<String>,
    /// The bytes of the keys that have a value in the log. Old Karapace spells keys differently.
    spellings: BTreeMap<Key, Vec<Vec<u8>>>,
    position: u64,
    unknown_keys: usize,
    bad_records: usize,
    cache: Mutex<parsed::Cache>,
}

/// Counts for metrics and the doctor.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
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
}

impl Image {
    /// Applies the next record of the log. One that cannot be read is counted and skipped.
    pub fn apply(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.position += 1;
        let value = value.filter(|value| !value.is_empty());
        match Key::read(key) {
            None => self.bad_records += 1,
            Some(Key::Unknown) => self.unknown_keys += 1,
            Some(Key::Noop) => {}
            Some(read) => {
                self.note_spelling(&read, key, value.is_some());
                match value.map(Json::from_bytes) {
                    None => self.apply_tombstone(read),
                    Some(value) => {
                        let is_applied = self.apply_value(read, value.unwrap_or(Json::Null)).is_some();
                        self.bad_records += usize::from(!is_applied);
                    }
                }
            }
        }
    }

    /// Returns the counts. Takes time in proportion to the number of versions.
    pub fn notes(&self) -> Notes {
        let mut subjects: Vec<&str> = self.all().filter(|version| !version.is_deleted).map(Version::subject).collect();
        subjects.dedup();
        let mut ids: Vec<&Id> = self.uses.keys().map(|(id, _)| id).collect();
        ids.dedup();
        Notes {
            subjects: subjects.len(),
            schemas: ids.len(),
            unknown_keys: self.unknown_keys,
            bad_records: self.bad_records,
            conflicts: self.doubtful.iter().filter(|(context, id)| self.rival(context, *id).is_some()).count(),
        }
    }

    fn note_spelling(&mut self, key: &Key, bytes: &[u8], has_value: bool) {
        let mut spellings = self.spellings.remove(key).unwrap_or_default();
        spellings.retain(|known| known != bytes);
        spellings.extend(has_value.then(|| bytes.to_vec()));
        if !spellings.is_empty() {
            self.spellings.insert(key.clone(), spellings);
        }
    }

    fn apply_tombstone(&mut self, key: Key) {
        match key {
            Key::Schema(place) => self.remove(&place),
            Key::Setting(kind, scope) => drop(self.settings.remove(&(kind, scope))),
            Key::Context(context) => drop(self.contexts.remove(&context)),
            Key::Reserved(context, id) if self.reserved(&context, id).is_some() => {
                self.unsaved.insert((context, id));
            }
            _ => {}
        }
    }

    fn apply_value(&mut self, key: Key, value: Json) -> Option<()> {
        match key {
            Key::Schema(place) => {
                let Some(version) = Version::read(place.clone(), &value) else {
                    // Reserve two ids: that of the version that this unreadable record replaces in compaction, and
                    // the record's own.
                    self.reserve_id_of(&place);
                    self.reserve(
                        (subject::context(&place.0).to_owned(), integer(value.get("id")?)?),
                        Digest::default(),
                    );
                    return None;
                };
                self.remove(&place);
                self.insert(version);
            }
            Key::Setting(kind, scope) => {
                value.as_object()?;
                match (kind, member(&value, "compatibilityLevel")) {
                    (Kind::Mode, _) => _ = value.get("mode")?.as_str()?,
                    (Kind::Config, Some(level)) => _ = level.as_str()?.parse::<Level>().ok()?,
                    (Kind::Config, None) => {}
                }
                self.settings.insert((kind, scope), value);
            }
            Key::DeleteSubject(subject) => {
                let last = integer(value.get("version")?)?;
                for (_, version) in self.versions.range_mut((subject.clone(), i32::MIN)..=(subject, last)) {
                    version.is_deleted = true;
                }
            }
            Key::ClearSubject(scope) => {
                let cleared = self.within(&scope).filter(|version| version.is_deleted);
                for place in cleared.map(|version| version.place.clone()).collect::<Vec<_>>() {
                    self.remove(&place);
                }
            }
            Key::Context(context) => drop(self.contexts.insert(context)),
            Key::Reserved(context, id) => {
                let fingerprint = value.get("fingerprint").and_then(Json::as_str).and_then(parse_digest);
                self.unsaved.remove(&(context.clone(), id));
                self.reserved.insert((context, id), fingerprint.unwrap_or_default());
            }
            Key::Noop | Key::Unknown => {}
        }
        Some(())
    }

    fn insert(&mut self, mut version: Version) {
        version.position = self.position;
        let id = (version.context().to_owned(), version.id);
        match self.named(&id.0, id.1) {
            Some(first) if first.definition != version.definition => drop(self.doubtful.insert(id.clone())),
            Some(_) => {}
            None => {
                self.reserved.remove(&id);
                self.unsaved.remove(&id);
            }
        }
        self.uses.insert((id, version.position), version.place.clone());
        self.guids.insert((version.guid, version.place.clone()));
        for link in &version.definition.references {
            self.referrers.insert((link.target(version.subject()), version.place.clone()));
        }
        self.versions.insert(version.place.clone(), version);
    }

    fn remove(&mut self, place: &Place) {
        if self.version(place).is_some_and(|version| self.uses(version.context(), version.id).nth(1).is_none()) {
            self.reserve_id_of(place);
        }
        let Some(version) = self.versions.remove(place) else { return };
        self.uses.remove(&((version.context().to_owned(), version.id), version.position));
        self.guids.remove(&(version.guid, place.clone()));
        for link in &version.definition.references {
            self.referrers.remove(&(link.target(version.subject()), place.clone()));
        }
        *self.cache.get_mut() = parsed::Cache::default();
    }

    fn reserve_id_of(&mut self, place: &Place) {
        if let Some(version) = self.version(place) {
            let fingerprint = self.fingerprint(version.subject(), &version.definition);
            self.reserve((version.context().to_owned(), version.id), fingerprint);
        }
    }

    fn reserve(&mut self, id: Id, fingerprint: Digest) {
        if !self.reserved.contains_key(&id) {
            self.reserved.insert(id.clone(), fingerprint);
            self.unsaved.insert(id);
        }
    }
}

/// Queries for deciding requests. Versions include the soft-deleted ones, and are ordered by subject and number.
impl Image {
    pub(crate) fn all(&self) -> impl Iterator<Item = &Version> {
        self.versions.values()
    }

    pub(crate) fn version(&self, place: &Place) -> Option<&Version> {
        self.versions.get(place)
    }

    pub(crate) fn versions<'a>(&'a self, subject: &str) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        self.versions.range((subject.to_owned(), i32::MIN)..=(subject.to_owned(), i32::MAX)).map(|(_, version)| version)
    }

    /// The versions of a subject or a context.
    pub(crate) fn within<'a>(&'a self, scope: &'a str) -> Box<dyn Iterator<Item = &'a Version> + 'a> {
        if subject::is_context(scope) {
            Box::new(self.all().filter(move |version| subject::is_in(version.subject(), scope)))
        } else {
            Box::new(self.versions(scope))
        }
    }

    /// The versions with this id, in the order of the log.
    pub(crate) fn uses<'a>(&'a self, context: &str, id: i32) -> impl Iterator<Item = &'a Version> + use<'a> {
        let id = (context.to_owned(), id);
        self.uses.range((id.clone(), 0)..=(id, u64::MAX)).filter_map(|(_, place)| self.version(place))
    }

    /// The version whose schema this id names.
    pub(crate) fn named(&self, context: &str, id: i32) -> Option<&Version> {
        self.uses(context, id).next()
    }

    /// Whether the version's id names this version's schema, and not a conflicting one.
    pub(crate) fn owns_id(&self, version: &Version) -> bool {
        !self.doubtful.contains(&(version.context().to_owned(), version.id))
            || self.named(version.context(), version.id).is_some_and(|first| self.is_same(first, version))
    }

    /// A version that has this id, but not the schema that the id names.
    pub(crate) fn rival(&self, context: &str, id: i32) -> Option<&Version> {
        let mut uses = self.doubtful.contains(&(context.to_owned(), id)).then(|| self.uses(context, id))?;
        let first = uses.next()?;
        uses.find(|other| !self.is_same(first, other))
    }

    pub(crate) fn with_guid(&self, guid: Digest) -> impl Iterator<Item = &Version> {
        let from = self.guids.range((guid, (String::new(), i32::MIN))..);
        from.take_while(move |(known, _)| *known == guid).filter_map(|(_, place)| self.version(place))
    }

    pub(crate) fn referrers<'a>(&'a self, target: &'a Place) -> impl Iterator<Item = &'a Version> {
        let from = self.referrers.range((target.clone(), (String::new(), i32::MIN))..);
        from.take_while(move |(known, _)| known == target).filter_map(|(_, place)| self.version(place))
    }

    pub(crate) fn setting(&self, kind: Kind, scope: &str) -> Option<&Json> {
        self.settings.get(&(kind, scope.to_owned()))
    }

    pub(crate) fn has_context_record(&self, context: &str) -> bool {
        self.contexts.contains(context)
    }

    pub(crate) fn contexts(&self) -> BTreeSet<&str> {
        let mut contexts: BTreeSet<&str> = self.contexts.iter().map(String::as_str).chain([""]).collect();
        let mut last = "";
        while let Some((((next, _), _), _)) = self.uses.range(((format!("{last}\0"), i32::MIN), 0)..).next() {
            contexts.insert(next);
            last = next;
        }
        contexts
    }

    /// The version numbers of a subject's SCHEMA records, including records that are unreadable or cleared.
    pub(crate) fn stored_numbers<'a>(&'a self, subject: &str) -> impl DoubleEndedIterator<Item = i32> + use<'a> {
        let key = |number| Key::Schema((subject.to_owned(), number));
        let keys = self.spellings.range(key(i32::MIN)..=key(i32::MAX));
        keys.filter_map(|(key, _)| if let Key::Schema((_, number)) = key { Some(*number) } else { None })
    }

    /// The highest id that the context has ever had, or 0.
    pub(crate) fn highest_id(&self, context: &str) -> i32 {
        let id = |id| (context.to_owned(), id);
        let used = self.uses.range((id(0), 0)..=(id(i32::MAX), u64::MAX)).next_back().map(|((id, _), _)| id.1);
        let reserved = self.reserved.range(id(0)..=id(i32::MAX)).next_back().map(|(id, _)| id.1);
        used.max(reserved).unwrap_or(0)
    }

    pub(crate) fn reserved(&self, context: &str, id: i32) -> Option<Digest> {
        self.reserved.get(&(context.to_owned(), id)).copied()
    }

    pub(crate) fn has_reservation(&self, context: &str, fingerprint: Digest) -> bool {
        let id = |id| (context.to_owned(), id);
        self.reserved.range(id(0)..=id(i32::MAX)).any(|(_, known)| *known == fingerprint)
    }

    /// A digest that identifies a schema after its deletion.
    /// It includes the ids of the references, because their version numbers can be reused.
    pub(crate) fn fingerprint(&self, subject: &str, definition: &Definition) -> Digest {
        let targets = definition.references.iter().map(|link| self.version(&link.target(subject)));
        let ids = targets.map(|target| target.map_or(Json::Null, |target| i64::from(target.id).into()));
        let definition = Definition { contract: definition.contract.canonical(), ..definition.clone() };
        digest(&object(definition.members().into_iter().chain([("ids", Json::Array(ids.collect()))])).to_string())
    }

    /// One record for each spelling of the key. The old value of an omitted spelling would return after compaction.
    pub(crate) fn records(&self, key: &Key, value: Option<&Json>) -> Vec<Record> {
        let spellings = self.spellings.get(key).cloned().unwrap_or_else(|| vec![key.to_bytes()]);
        spellings.into_iter().map(|key| (key, value.map(|value| value.to_string().into_bytes()))).collect()
    }

    pub(crate) fn reservation(&self, (context, id): Id, fingerprint: Digest, now_ms: i64) -> Vec<Record> {
        let value = object([("fingerprint", digest_text(fingerprint)), ("ts", now_ms.into())]);
        self.records(&Key::Reserved(context, id), Some(&value))
    }

    /// The reservation records for ids that another registry has deleted, the highest id first.
    pub(crate) fn missing_reservations(&self, now_ms: i64) -> Vec<Record> {
        let ids = self.unsaved.iter().rev().take(RESERVATIONS_MAX);
        ids.flat_map(|id| self.reservation(id.clone(), self.reserved(&id.0, id.1).unwrap_or_default(), now_ms))
            .collect()
    }
}
