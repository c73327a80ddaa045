//! The registry's memory budget.
//!
//! The records of the topic may take half of the budget; beyond that, the registry refuses to add more. Parsed schemas
//! use the rest, and a schema is counted before it is parsed.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use milena_schema::{Json, json};

use super::Image;
use crate::members::member;
use crate::record::{Key, Record};

/// Maximum memory of parsed schemas, however large the budget is.
const PARSED_BYTES_MAX: usize = 256 << 20;
/// Bytes that the image needs for a record, in addition to its key and its value.
const RECORD_BYTES: usize = 600;
/// How many maps of the image have a copy of a subject's name.
const KEY_COPIES: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Memory {
    pub(super) budget: usize,
    /// The memory of the records, with each text once.
    pub(super) stored: usize,
    parsed: Arc<AtomicUsize>,
}

/// The bytes that one parsed schema takes from the memory budget. Dropping the charge gives them back.
#[derive(Debug)]
pub(super) struct Charge {
    bytes: usize,
    parsed: Arc<AtomicUsize>,
}

impl Memory {
    pub(super) fn new(budget: usize) -> Self {
        Self { budget, ..Self::default() }
    }

    pub(super) fn parsed(&self) -> usize {
        self.parsed.load(Relaxed)
    }

    /// Reserves memory for a parsed schema. `None` if that would exceed the budget or `PARSED_BYTES_MAX`.
    pub(super) fn charge(&self, bytes: usize) -> Option<Charge> {
        let limit = PARSED_BYTES_MAX.min(self.budget - self.stored.min(self.stored_max()));
        (self.parsed() + bytes <= limit).then(|| {
            self.parsed.fetch_add(bytes, Relaxed);
            Charge { bytes, parsed: Arc::clone(&self.parsed) }
        })
    }

    pub(super) fn stored_max(&self) -> usize {
        self.budget / 2
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.parsed.fetch_sub(self.bytes, Relaxed);
    }
}

/// The memory of a record, without the text of its schema.
pub(super) fn cost(key: &[u8], bytes: &[u8], value: &Json) -> usize {
    let references = member(value, "references").and_then(Json::as_array).map_or(0, <[Json]>::len);
    let members = json::weight(bytes).saturating_sub(text_of(value).len());
    RECORD_BYTES + (KEY_COPIES + 2 * references) * key.len() + members
}

fn text_of(value: &Json) -> &str {
    value.get("schema").and_then(Json::as_str).unwrap_or_default()
}

impl Image {
    /// Whether the records fit into the budget. Those that replace larger ones always do.
    pub(crate) fn has_memory_for(&self, records: &[Record]) -> bool {
        let (mut added, mut freed) = (0, 0);
        for (key, bytes) in records.iter().filter_map(|(key, value)| Some((key, value.as_ref()?))) {
            let value = Json::from_bytes(bytes).unwrap_or(Json::Null);
            let text = Some(text_of(&value)).filter(|text| !self.texts.contains(*text));
            added += cost(key, bytes, &value) + text.map_or(0, str::len);
            freed += Key::read(key).and_then(|key| self.spellings.get(&key)).map_or(0, |known| known.cost);
        }
        added <= freed || self.memory.stored + added <= self.memory.stored_max() + freed
    }

    /// The memory of the records, and their part of the budget.
    pub(crate) fn stored_bytes(&self) -> (usize, usize) {
        (self.memory.stored, self.memory.stored_max())
    }
}
