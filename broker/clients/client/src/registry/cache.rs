//! Caches schemas and failures, so that records cause few requests. The caller passes the current time.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use milena_schema::Schema;

use super::{Found, Lookup, RegistryError};

const ENTRIES_MAX: usize = 2_000;
/// Maximum total size of the cached schema texts. A single schema may exceed this limit.
const TEXT_BYTES_MAX: usize = 4 << 20;
/// How long no schema is requested after the registry has failed.
const OUTAGE_TIME: Duration = Duration::from_secs(5);
/// How long the failure of one lookup is remembered.
const FAILURE_TIME: Duration = Duration::from_mins(1);
/// Plain data that begins with 0 can seem to name any number of ids. Lookups pause after this many failures for a subject.
const FAILURES_PER_SUBJECT_MAX: usize = 50;

#[derive(Default)]
pub(super) struct Cache {
    schemas: BTreeMap<Lookup, Arc<Schema>>,
    text_bytes: usize,
    /// The failed lookups by subject, each with the time at which it may be repeated.
    failures: BTreeMap<String, Vec<(Lookup, Instant, RegistryError)>>,
    outage: Option<(Instant, RegistryError)>,
}

impl Cache {
    /// Returns `None` if the caller must query the registry.
    pub(super) fn get(&self, lookup: &Lookup, now: Instant) -> Option<Found> {
        if let Some(schema) = self.schemas.get(lookup) {
            return Some(Ok(Arc::clone(schema)));
        }

        let failures = self.failures.get(&lookup.subject).into_iter().flatten();
        let mut recent = failures.filter(|(_, until, _)| now < *until);
        let count = recent.clone().count();
        if let Some((_, _, error)) = recent.find(|(failed, _, _)| failed == lookup) {
            return Some(Err(error.clone()));
        }
        if count >= FAILURES_PER_SUBJECT_MAX {
            let message = "too many schema lookups have failed, so new schema ids are not looked up for a minute";
            return Some(Err(RegistryError::new(Some(404), message)));
        }
        self.outage.as_ref().filter(|(at, _)| now < *at + OUTAGE_TIME).map(|(_, error)| Err(error.clone()))
    }

    pub(super) fn add(&mut self, lookup: Lookup, schema: Arc<Schema>, text_bytes: usize) {
        if self.schemas.len() >= ENTRIES_MAX || self.text_bytes > TEXT_BYTES_MAX {
            self.schemas.clear();
            self.text_bytes = 0;
        }
        if self.schemas.insert(lookup, schema).is_none() {
            self.text_bytes += text_bytes;
        }
        self.outage = None;
    }

    pub(super) fn add_failure(&mut self, lookup: Lookup, error: RegistryError, now: Instant) {
        if error.is_outage() {
            self.outage = Some((now, error));
            return;
        }
        if self.failures.values().map(Vec::len).sum::<usize>() >= ENTRIES_MAX {
            self.failures.clear();
        }
        let failures = self.failures.entry(lookup.subject.clone()).or_default();
        failures.retain(|(failed, until, _)| *failed != lookup && now < *until);
        let time = if error.status == Some(500) { OUTAGE_TIME } else { FAILURE_TIME };
        failures.push((lookup, now + time, error));
        self.outage = None;
    }
}

#[cfg(test)]
mod tests {
    use milena_schema::{Format, Origin, wire::SchemaId};

    use super::*;

    fn lookup(id: i32, subject: &str) -> Lookup {
        Lookup { id: SchemaId::Id(id), subject: subject.to_owned(), is_doubtful: false }
    }

    fn schema() -> Arc<Schema> {
        Arc::new(Schema::parse(Format::Json, "{}", &[], Origin::Stored).unwrap())
    }

    #[test]
    fn an_outage_stops_lookups_for_a_while_and_keeps_known_schemas() {
        let (mut cache, now) = (Cache::default(), Instant::now());
        cache.add(lookup(1, "a"), schema(), 2);
        cache.add_failure(lookup(2, "a"), RegistryError::new(None, "down"), now);
        assert!(cache.get(&lookup(1, "a"), now).unwrap().is_ok());
        assert!(cache.get(&lookup(3, "b"), now).unwrap().is_err());
        assert!(cache.get(&lookup(2, "a"), now + OUTAGE_TIME).is_none());
    }

    #[test]
    fn an_internal_error_stops_only_its_own_lookup() {
        let (mut cache, now) = (Cache::default(), Instant::now());
        cache.add_failure(lookup(1, "a"), RegistryError::new(Some(500), "broken"), now);
        assert!(cache.get(&lookup(1, "a"), now).is_some() && cache.get(&lookup(2, "a"), now).is_none());
        assert!(cache.get(&lookup(1, "a"), now + OUTAGE_TIME).is_none());
    }

    #[test]
    fn unknown_ids_stop_lookups_only_for_their_subject() {
        let (mut cache, now) = (Cache::default(), Instant::now());
        let mut requests = 0;
        for id in (0..1000).flat_map(|id| [id, id]) {
            if cache.get(&lookup(id, "a"), now).is_none() {
                requests += 1;
                cache.add_failure(lookup(id, "a"), RegistryError::unknown_schema("no"), now);
            }
        }
        assert_eq!(requests, FAILURES_PER_SUBJECT_MAX);
        assert!(cache.get(&lookup(1, "b"), now).is_none() && cache.get(&lookup(1, "a"), now + FAILURE_TIME).is_none());
    }

    #[test]
    fn the_texts_have_a_limit_and_the_last_schema_stays() {
        let mut cache = Cache::default();
        for id in 0..10 {
            cache.add(lookup(id, "a"), schema(), TEXT_BYTES_MAX);
            assert!(cache.schemas.len() <= 2 && cache.schemas.contains_key(&lookup(id, "a")));
        }
    }
}
