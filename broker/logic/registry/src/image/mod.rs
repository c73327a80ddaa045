//! The registry's state, built from the records of its topic. Compaction does not change this state.
//!
//! Applying a record parses no schema. An id names the schema of its first version in the log. An id without a version stays
//! reserved for its schema by a record of its own.

mod guids;
mod memory;
mod notes;
mod parsed;
mod reservations;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_schema::Json;
use parking_lot::Mutex;

use crate::definition::{Digest, integer};
use crate::level::Level;
use crate::members::member;
use crate::record::{Key, Kind, Record, Version};
use crate::subject::{self, SubjectVersion};
use memory::Memory;
pub use notes::Notes;
pub(crate) use parsed::{ParseError, Parsed};
pub use reservations::Losses;
use reservations::{IdsBeforeReload, Skip};
pub(crate) use reservations::{Reservation, SKIPPED_IDS};

/// A context and an id.
type Id = (String, i32);

/// All subjects, schemas and settings.
#[derive(Debug, Default)]
pub struct Image {
    versions: BTreeMap<SubjectVersion, Version>,
    /// The versions of each id, by their position.
    uses: BTreeMap<(Id, u64), SubjectVersion>,
    guids: BTreeSet<(Digest, SubjectVersion)>,
    /// A version, and one that refers to it.
    referrers: BTreeSet<(SubjectVersion, SubjectVersion)>,
    texts: BTreeSet<Arc<str>>,
    reserved: BTreeMap<Id, Reservation>,
    /// Reserved ids that have no reservation record yet. Compaction could erase all traces of them.
    unsaved: BTreeSet<Id>,
    /// Whether `unsaved` has ids that the log has lost.
    owes_reservations: bool,
    earlier: IdsBeforeReload,
    log_start: i64,
    skip: Option<Skip>,
    /// Ids whose versions have had different texts.
    doubtful: BTreeSet<Id>,
    settings: BTreeMap<(Kind, String), Json>,
    contexts: BTreeSet<String>,
    spellings: BTreeMap<Key, Spellings>,
    position: u64,
    unknown_keys: usize,
    bad_records: usize,
    checks: notes::Checks,
    memory: Memory,
    cache: Mutex<parsed::Cache>,
}

/// The different encodings of one key that the log has without a later tombstone.
#[derive(Debug, Default)]
struct Spellings {
    /// The bytes of their keys. Old Karapace spells keys differently.
    keys: Vec<Vec<u8>>,
    /// How many bytes of the memory budget the newest record with this key takes.
    cost: usize,
}

impl Image {
    /// An empty image whose records and parsed schemas may take this much memory.
    pub fn new(memory_bytes: usize) -> Self {
        Self { memory: Memory::new(memory_bytes), ..Self::default() }
    }

    /// Applies the next record of the log. One that cannot be read is counted and skipped.
    pub fn apply(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.position += 1;
        let value = value.filter(|value| !value.is_empty());
        match Key::read(key) {
            None => self.bad_records += 1,
            Some(Key::Unknown) => self.unknown_keys += 1,
            Some(Key::Noop) => {}
            Some(read) => {
                let parsed = value.map(|bytes| (bytes, Json::from_bytes(bytes).unwrap_or(Json::Null)));
                self.note_spelling(&read, key, parsed.as_ref().map(|(bytes, value)| memory::cost(key, bytes, value)));
                match parsed {
                    None => self.apply_tombstone(read),
                    Some((_, value)) => self.bad_records += usize::from(self.apply_value(read, value).is_none()),
                }
            }
        }
    }

    /// `cost` is `None` for a tombstone.
    fn note_spelling(&mut self, key: &Key, bytes: &[u8], cost: Option<usize>) {
        let Spellings { mut keys, cost: before } = self.spellings.remove(key).unwrap_or_default();
        keys.retain(|known| known != bytes);
        keys.extend(cost.map(|_| bytes.to_vec()));
        self.memory.stored -= before;
        if !keys.is_empty() {
            keys.shrink_to_fit();
            let cost = cost.unwrap_or(0);
            self.memory.stored += cost;
            self.spellings.insert(key.clone(), Spellings { keys, cost });
        }
    }

    fn apply_tombstone(&mut self, key: Key) {
        match key {
            Key::Schema(subject_version) => self.remove(&subject_version),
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
            Key::Schema(subject_version) => {
                let Some(version) = Version::read(subject_version.clone(), &value) else {
                    // Reserve two ids: that of the version that this unreadable record replaces in compaction, and
                    // the record's own.
                    self.reserve_id_of(&subject_version);
                    self.reserve(
                        (subject::context(&subject_version.0).to_owned(), integer(value.get("id")?)?),
                        Reservation::default(),
                    );
                    return None;
                };
                self.remove(&subject_version);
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
                for subject_version in cleared.map(|version| version.key.clone()).collect::<Vec<_>>() {
                    self.remove(&subject_version);
                }
            }
            Key::Context(context) => drop(self.contexts.insert(context)),
            Key::Reserved(context, id) => {
                self.unsaved.remove(&(context.clone(), id));
                self.reserved.insert((context, id), Reservation::read(&value));
                self.owes_reservations &= !self.unsaved.is_empty();
            }
            Key::LostIds => self.skip = Some(Skip::read(&value)?),
            Key::Noop | Key::Unknown => {}
        }
        Some(())
    }

    fn insert(&mut self, mut version: Version) {
        version.position = self.position;
        if let Some(text) = self.texts.get(&version.definition.text) {
            version.definition.text = Arc::clone(text);
        } else {
            self.memory.stored += version.definition.text.len();
            self.texts.insert(Arc::clone(&version.definition.text));
        }
        self.checks.waiting.insert(version.key.clone());

        let id = (version.context().to_owned(), version.id);
        match self.named(&id.0, id.1) {
            Some(first) if first.definition != version.definition => drop(self.doubtful.insert(id.clone())),
            Some(_) => {}
            None => {
                self.reserved.remove(&id);
                self.unsaved.remove(&id);
            }
        }
        self.uses.insert((id, version.position), version.key.clone());
        self.guids.insert((version.guid, version.key.clone()));
        for link in &version.definition.references {
            self.referrers.insert((link.target(version.subject()), version.key.clone()));
        }
        self.versions.insert(version.key.clone(), version);
    }

    fn remove(&mut self, subject_version: &SubjectVersion) {
        if self
            .version(subject_version)
            .is_some_and(|version| self.uses(version.context(), version.id).nth(1).is_none())
        {
            self.reserve_id_of(subject_version);
        }
        let Some(version) = self.versions.remove(subject_version) else { return };
        self.uses.remove(&((version.context().to_owned(), version.id), version.position));
        self.guids.remove(&(version.guid, subject_version.clone()));
        for link in &version.definition.references {
            self.referrers.remove(&(link.target(version.subject()), subject_version.clone()));
        }
        self.cache.get_mut().clear();
        self.checks.waiting.remove(subject_version);
        self.checks.flaws.remove(subject_version);

        // Only this version and `texts` have the text.
        if Arc::strong_count(&version.definition.text) == 2 {
            self.memory.stored -= version.definition.text.len();
            self.texts.remove(&version.definition.text);
        }
    }
}

/// Queries for deciding requests. Versions include the soft-deleted ones, and are ordered by subject and number.
impl Image {
    pub(crate) fn all(&self) -> impl Iterator<Item = &Version> {
        self.versions.values()
    }

    pub(crate) fn version(&self, subject_version: &SubjectVersion) -> Option<&Version> {
        self.versions.get(subject_version)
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
        self.uses
            .range((id.clone(), 0)..=(id, u64::MAX))
            .filter_map(|(_, subject_version)| self.version(subject_version))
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
    pub(crate) fn id_conflict(&self, context: &str, id: i32) -> Option<&Version> {
        let mut uses = self.doubtful.contains(&(context.to_owned(), id)).then(|| self.uses(context, id))?;
        let first = uses.next()?;
        uses.find(|other| !self.is_same(first, other))
    }

    pub(crate) fn referrers<'a>(&'a self, target: &'a SubjectVersion) -> impl Iterator<Item = &'a Version> {
        let from = self.referrers.range((target.clone(), (String::new(), i32::MIN))..);
        from.take_while(move |(known, _)| known == target)
            .filter_map(|(_, subject_version)| self.version(subject_version))
    }

    /// The highest version of a subject that a schema refers to, even if that version is lost.
    pub(crate) fn highest_referenced(&self, subject: &str) -> Option<i32> {
        let (first, any) = ((subject.to_owned(), i32::MIN), (String::new(), i32::MIN));
        let mut targets = self.referrers.range((first, any.clone())..((format!("{subject}\0"), i32::MIN), any));
        targets.next_back().map(|(target, _)| target.1)
    }

    pub(crate) fn setting(&self, kind: Kind, scope: &str) -> Option<&Json> {
        self.settings.get(&(kind, scope.to_owned()))
    }

    /// The subject that `name` is an alias of.
    pub(crate) fn aliased(&self, name: &str) -> Option<String> {
        let alias = self.setting(Kind::Config, name)?.get("alias")?.as_str().filter(|alias| !alias.is_empty())?;
        Some(subject::qualified(alias, subject::context(name)))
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

    /// One record for each spelling of the key. The old value of an omitted spelling would return after compaction.
    pub(crate) fn records(&self, key: &Key, value: Option<&Json>) -> Vec<Record> {
        let spellings = self.spellings.get(key).map_or_else(|| vec![key.to_bytes()], |known| known.keys.clone());
        spellings.into_iter().map(|key| (key, value.map(|value| value.to_string().into_bytes()))).collect()
    }
}
