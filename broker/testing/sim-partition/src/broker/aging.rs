//! Compaction and retention. Each broker runs them at its own time, and a round is one step.

use std::sync::Arc;

use milena_storage::compaction::{Cleaner, KeyMapLimits};
use milena_storage::{LogConfig, Replacement};

use super::{Process, SEGMENT_BYTES};
use crate::contents::Contents;
use crate::planted::Planted;
use crate::world::World;

/// Room for fewer keys than a segment has.
const KEY_MAP: KeyMapLimits = KeyMapLimits { bytes: 3_000, load_factor: 0.9 };

pub(super) fn log_config(world: &World) -> Arc<LogConfig> {
    Arc::new(LogConfig {
        segment_bytes: SEGMENT_BYTES,
        index_interval_bytes: 200,
        cleanup_policy: world.cleanup_policy,
        retention_ms: 1_500,
        delete_retention_ms: 20,
        remote_storage_enable: world.profile.is_tiered,
        local_retention_ms: 100,
        ..LogConfig::default()
    })
}

impl Process {
    pub(super) fn age(&mut self, contents: &mut Contents, world: &mut World) {
        self.log.set_config(log_config(world));
        if world.cleanup_policy.compact {
            self.compact(contents, world);
        }

        let deletion = self.log.run_retention(world.now, self.high_watermark()).expect("the disk is sound");
        if let Some(deletion) = deletion {
            deletion.execute(&**self.dir.disk()).expect("the disk is sound");
            world.note(format_args!("broker {} has deleted up to {}", self.id, self.log.log_start_offset()));
            world.history.delete(self.log.log_start_offset());
        }
        self.on_log_changed(world);
    }

    fn compact(&mut self, contents: &mut Contents, world: &mut World) {
        let mut log = self.log.cleanable();
        if !world.has(Planted::ForgetAbsentReplicas) {
            log = log.cleaned_everywhere_below(self.core.published().cleaned_everywhere);
        }
        let dirtiness = log.dirtiness(self.high_watermark(), world.now).expect("the disk is sound");
        if dirtiness.cleanable_bytes == 0 {
            return;
        }
        // A start must know that the log may have gaps.
        self.log.cleaned_up_to(&log, dirtiness.first_dirty_offset);
        self.write_cleaner_checkpoint();

        let (mut cleaner, mut pace) = (Cleaner::new(KEY_MAP, 0, [1, 2]), |_| true);
        let mut round = cleaner.begin(log.clone(), &dirtiness, world.now, &mut pace).expect("the log is sound");
        while let Some(cleaned) = round.next(&self.log.last_records(), &mut pace).expect("the log is sound") {
            match self.log.replace_segments(&cleaned).expect("the disk is sound") {
                Replacement::Done(deletion) => deletion.execute(&**self.dir.disk()).expect("the disk is sound"),
                Replacement::Outdated => unreachable!("nothing happens during a round"),
            }
        }
        self.log.cleaned_up_to(&log, round.end_offset());
        self.write_cleaner_checkpoint();

        world.note(format_args!("broker {} has compacted up to {}", self.id, round.end_offset()));
        world.history.is_compacted = true;
        let has_read_producers = contents.has_read_producers;
        *contents = contents.read_again(&self.log.reader()).expect("the log is sound");
        contents.has_read_producers = has_read_producers;
    }
}
