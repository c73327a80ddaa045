//! The registry's copy of its topic, and how reads and appends change it. This module does no IO.

use milena_metrics::activity::SchemaRegistry;
use milena_registry::{Image, Losses};
use milena_server::registry::{Position, Read};

use super::LOGGER;
use super::load::Load;

/// The committed records up to a position.
pub(super) struct State {
    pub(super) image: Image,
    /// `None` before the first read, and without a topic.
    pub(super) position: Option<Position>,
    /// Whether the image has reached the end of the topic once.
    pub(super) is_loaded: bool,
    /// The number of batches that were skipped.
    pub(super) unreadable: usize,
    load: Load,
}

impl State {
    pub(super) fn new(memory_bytes: usize) -> Self {
        Self { image: Image::new(memory_bytes), position: None, is_loaded: false, unreadable: 0, load: Load::default() }
    }

    /// Adds the result of a read that began at `from`. Returns whether the state is at the end of the topic.
    pub(super) fn add(&mut self, from: Option<Position>, read: Read, is_late: bool) -> bool {
        if from != self.position {
            // An append of this node was committed meanwhile.
            return false;
        }
        let batches = match read {
            Read::Batches(batches) => batches,
            Read::NoTopic | Read::Diverged => {
                if from.is_some() {
                    tracing::warn!(target: LOGGER, "The topic of the schema registry was replaced or has lost \
                        records. The registry reads the topic again");
                    self.restart(Load::default(), true);
                }
                self.is_loaded = matches!(read, Read::NoTopic);
                return self.is_loaded;
            }
        };

        let was_loaded = self.is_loaded && from.is_some();
        let replayed = batches.replay(&mut |key, value| self.image.apply(key, value));
        if was_loaded && replayed.missing > 0 {
            // Compaction may have removed the tombstone of a record that the image has.
            self.restart(Load::default(), false);
            return false;
        }
        if !was_loaded {
            self.load.add(replayed.missing, is_late);
            if let Some(load) = self.load.repetition().filter(|_| batches.is_at_end()) {
                self.restart(load, false);
                return false;
            }
            if batches.is_at_end() {
                warn_of(self.image.finish_load());
            }
        }
        self.image.set_log_start(batches.log_start());
        self.position = Some(batches.end());
        self.unreadable += replayed.unreadable;
        self.is_loaded = was_loaded || batches.is_at_end();
        batches.is_at_end()
    }

    /// Adds the committed records of this node, unless a read has brought them already.
    pub(super) fn add_own(&mut self, at: Position, records: &[(Vec<u8>, Option<Vec<u8>>)], end: Position) {
        if self.position == Some(at) {
            for (key, value) in records {
                self.image.apply(key, value.as_deref());
            }
            self.position = Some(end);
        }
    }

    pub(super) fn count(&self, report: &mut SchemaRegistry) {
        let notes = self.image.notes();
        report.subjects = notes.subjects;
        report.schemas = notes.schemas;
        report.unknown_keys = notes.unknown_keys;
        report.bad_records = notes.bad_records;
        report.conflicts = notes.conflicts;
        report.shared_guids = notes.shared_guids;
        report.unloadable = notes.unloadable;
        report.stored_bytes = notes.stored_bytes;
        report.stored_bytes_max = notes.stored_bytes_max;
    }

    fn restart(&mut self, load: Load, has_diverged: bool) {
        self.image.restart(has_diverged);
        (self.position, self.is_loaded, self.unreadable, self.load) = (None, false, 0, load);
    }
}

fn warn_of(Losses { missing, changed }: Losses) {
    if missing > 0 {
        tracing::error!(target: LOGGER, "The topic of the schema registry has lost {missing} schema ids and their \
            schemas. These ids are not reused for other schemas. Import the lost schemas again");
    }
    if changed > 0 {
        tracing::error!(
            target: LOGGER,
            "The topic of the schema registry now has different schemas for {changed} ids. Older records with these \
             ids are decoded incorrectly. Decode them with their producers' schemas"
        );
    }
}
