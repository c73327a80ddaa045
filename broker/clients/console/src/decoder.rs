//! Decodes the keys and values of one page or export, within a budget of lookups and time.
//!
//! Decoding never waits. It records which schemas are missing; the caller then calls [`Decoder::fetch`] and reads
//! again. Plain data can begin like a schema's id, so a schema counts only if it decodes all bytes.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    mem,
    time::{Duration, Instant},
};

use milena_client::{
    records::Record,
    registry::{Lookup, Registry},
};
use milena_schema::{
    Format,
    wire::{self, KEY_HEADER, SchemaId, VALUE_HEADER},
};

const WANTED_MAX: usize = 1000;
/// After decoding for this long, a reader lets other requests run.
const TURN: Duration = Duration::from_millis(250);

/// The remaining lookups and time of a page or an export.
#[derive(Clone, Copy)]
pub(crate) struct Budget {
    /// Lookups for bytes that probably begin with an id.
    likely_lookups: usize,
    other_lookups: usize,
    waiting: Duration,
    decoding: Duration,
}

impl Budget {
    pub(crate) const PAGE: Self = Self {
        likely_lookups: 50,
        other_lookups: 5,
        waiting: Duration::from_secs(2),
        decoding: Duration::from_secs(10),
    };
    pub(crate) const EXPORT: Self =
        Self { likely_lookups: 200, other_lookups: 20, waiting: Duration::from_secs(30), decoding: Duration::MAX };

    /// The remaining lookups of this kind. `None` if no lookups or no time are left.
    fn lookups(&mut self, is_likely: bool) -> Option<&mut usize> {
        let left = if is_likely { &mut self.likely_lookups } else { &mut self.other_lookups };
        (*left > 0 && !self.waiting.is_zero()).then_some(left)
    }
}

/// A key or a value that names a schema, or seems to.
pub(crate) struct Reading {
    pub(crate) id: SchemaId,
    /// The content as JSON. It is a guess unless the basis is [`Basis::Schema`].
    pub(crate) content: Option<(Format, String)>,
    pub(crate) basis: Basis,
}

#[derive(PartialEq, Eq)]
pub(crate) enum Basis {
    /// The schema has decoded all bytes.
    Schema,
    NoRegistry,
    /// The schema cannot be read now, for this reason.
    Unavailable(String),
    /// The id names no schema, or the schema does not fit the bytes.
    Mismatch(String),
}

/// The key and the value of a record. A part is `None` if it is null or plain.
#[derive(Default)]
pub(crate) struct Decoded {
    pub(crate) key: Option<Reading>,
    pub(crate) value: Option<Reading>,
}

impl Decoded {
    fn parts(&self) -> impl Iterator<Item = &Reading> {
        self.key.iter().chain(&self.value)
    }

    /// The JSON of the parts that have one.
    pub(crate) fn texts(&self) -> impl Iterator<Item = &str> {
        self.parts().filter_map(|part| Some(part.content.as_ref()?.1.as_str()))
    }

    /// Whether a search may miss this record for lack of its schema.
    pub(crate) fn lacks_schema(&self) -> bool {
        self.parts()
            .any(|part| matches!(part.basis, Basis::Unavailable(_)) && !matches!(part.content, Some((Format::Json, _))))
    }
}

pub(crate) struct Decoder {
    registry: Option<Registry>,
    topic: String,
    budget: Budget,
    /// The pending lookups. Each has a flag for a likely id, and the number of records that need the schema.
    wanted: BTreeMap<Lookup, (bool, usize)>,
    /// The time of decoding since the last pause.
    busy: Duration,
    /// The first reason why a record could not be decoded with its schema.
    pub(crate) problem: Option<String>,
}

impl Decoder {
    pub(crate) fn new(registry: Option<Registry>, topic: &str, budget: Budget) -> Self {
        let topic = topic.to_owned();
        Self { registry, topic, budget, wanted: BTreeMap::new(), busy: Duration::ZERO, problem: None }
    }

    pub(crate) fn record(&mut self, record: &Record<'_>) -> Decoded {
        self.decode(record.key, record.value, record.headers().map(|header| (header.key, header.value)))
    }

    pub(crate) fn decode<'a>(
        &mut self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Decoded {
        let (mut of_key, mut of_value) = (None, None);
        for (name, bytes) in headers {
            if name == KEY_HEADER.as_bytes() {
                of_key = bytes;
            } else if name == VALUE_HEADER.as_bytes() {
                of_value = bytes;
            }
        }
        Decoded {
            key: key.and_then(|key| self.part(key, of_key, true)),
            value: value.and_then(|value| self.part(value, of_value, false)),
        }
    }

    /// Looks up the schemas that were missing, the most needed first. Returns whether the records must be decoded again.
    pub(crate) async fn fetch(&mut self) -> bool {
        let Some(registry) = self.registry.as_ref().filter(|_| !self.wanted.is_empty()) else { return false };
        let mut wanted: Vec<_> = mem::take(&mut self.wanted).into_iter().collect();
        wanted.sort_by_key(|(_, need)| Reverse(*need));

        for (index, (lookup, (is_likely, _))) in wanted.into_iter().enumerate() {
            // The first lookup always uses up budget, so that the caller's loop of decoding and fetching ends.
            if index > 0 && registry.cached(&lookup).is_some() {
                continue;
            }
            let Some(left) = self.budget.lookups(is_likely) else { continue };
            *left -= 1;
            let began = Instant::now();
            _ = registry.schema_within(&lookup, self.budget.waiting).await;
            self.budget.waiting = self.budget.waiting.saturating_sub(began.elapsed());
        }
        true
    }

    /// Whether the caller should let other requests run. A few bytes can decode to a large amount of JSON.
    pub(crate) fn needs_pause(&mut self) -> bool {
        self.busy > TURN && !mem::take(&mut self.busy).is_zero()
    }

    fn part(&mut self, bytes: &[u8], header: Option<&[u8]>, is_key: bool) -> Option<Reading> {
        let (id, payload) = wire::split(bytes, header)?;
        let (is_doubtful, is_likely) = (wire::may_be_integer(bytes, header), wire::has_likely_id(bytes, header));

        let began = Instant::now();
        let (mut content, basis) =
            self.with_schema(Lookup { is_doubtful, ..Lookup::new(id, &self.topic, is_key) }, is_likely, &payload);
        if content.is_none() && !self.budget.decoding.is_zero() {
            let may_be_protobuf = is_likely && !matches!(basis, Basis::Mismatch(_));
            let guess = wire::guess(&payload).filter(|(format, _)| *format == Format::Json || may_be_protobuf);
            content = guess.map(|(format, json)| (format, json.to_string()));
        }
        let spent = began.elapsed();
        self.busy += spent;
        self.budget.decoding = self.budget.decoding.saturating_sub(spent);

        (is_likely || content.is_some()).then_some(Reading { id, content, basis })
    }

    fn with_schema(&mut self, lookup: Lookup, is_likely: bool, payload: &[u8]) -> (Option<(Format, String)>, Basis) {
        let reason = match self.registry.as_ref().map(|registry| registry.cached(&lookup)) {
            _ if self.budget.decoding.is_zero() => "decoding takes too long".to_owned(),
            None => return (None, Basis::NoRegistry),
            Some(Some(Ok(schema))) => {
                return match schema.decode(payload) {
                    Ok(json) => (Some((schema.format(), json.to_string())), Basis::Schema),
                    Err(error) => (None, Basis::Mismatch(error.0)),
                };
            }
            Some(Some(Err(error))) if error.is_unknown_schema() => return (None, Basis::Mismatch(error.to_string())),
            Some(Some(Err(error))) => error.to_string(),
            Some(None) if self.budget.lookups(is_likely).is_none() => {
                "the records use more schemas than the console can look up in one request".to_owned()
            }
            Some(None) => {
                if self.wanted.len() < WANTED_MAX || self.wanted.contains_key(&lookup) {
                    self.wanted.entry(lookup).or_insert((is_likely, 0)).1 += 1;
                }
                return (None, Basis::Unavailable(String::new()));
            }
        };
        if is_likely && self.problem.is_none() {
            self.problem = Some(reason.clone());
        }
        (None, Basis::Unavailable(reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The id and the content of a value, without a registry.
    fn read(value: &[u8], header: Option<&[u8]>) -> Option<String> {
        let headers = [(VALUE_HEADER.as_bytes(), header)];
        let decoded = Decoder::new(None, "t", Budget::PAGE).decode(None, Some(value), headers.into_iter());
        decoded.value.map(|it| format!("{} {}", it.id, it.content.map(|(_, json)| json).unwrap_or_default()))
    }

    #[test]
    fn without_a_registry_only_a_likely_id_is_shown() {
        assert_eq!(read(b"\0\0\0\0\x07{ }", None).as_deref(), Some("7 {}"));
        assert_eq!(read(b"\0\0\0\0\x07\xff", None).as_deref(), Some("7 "));
        assert_eq!(read(b"\xff", Some(b"\0\0\0\0\x07")).as_deref(), Some("7 "));
        assert!(read(b"\0\0\0\0\x07\0\x08\x96\x01", None).unwrap().contains("150"));

        let plain: [&[u8]; 4] = [b"\0\0\0\0\x07\0\x08\x01", b"\0plain text", &[0; 20], &[1; 20]];
        for value in plain {
            assert_eq!(read(value, None), None, "{value:?}");
        }
    }
}
