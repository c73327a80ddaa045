//! A broker gets a replica and loses it: a reassignment has ended or was given up.

use milena_metadata::PartitionRegistration;
use milena_partition_core::PartitionCore;
use milena_protocol::Offset;
use milena_storage::log_dir::LoadLog;
use milena_storage::{Log, Reason};
use uuid::Uuid;

use super::aging::log_config;
use super::{Process, topic_partition};
use crate::contents::Contents;
use crate::planted::Planted;
use crate::world::World;

/// How the partition's log is opened or created.
pub(super) fn load_log(world: &World) -> LoadLog {
    LoadLog {
        topic_partition: topic_partition(),
        topic_id: Some(Uuid::from_u128(7)),
        config: log_config(world),
        now: world.now,
        producer_id_expiration_ms: i64::MAX / 2,
    }
}

/// The core of a log that has just been opened.
pub(super) fn begin(id: i32, mut log: Log, high_watermark: Offset, world: &World) -> (Log, PartitionCore) {
    let core = PartitionCore::new(id, world.profile.settings(), log.position(), high_watermark);
    log.on_high_watermark(core.published().high_watermark);
    (log, core)
}

impl Process {
    /// Takes or gives up the replica, as the metadata says. Answers whether there is one.
    pub(super) fn host(
        &mut self,
        partition: &PartitionRegistration,
        contents: &mut Contents,
        world: &mut World,
    ) -> bool {
        let is_replica = partition.replicas.contains(&self.id);
        if is_replica != self.is_replica {
            self.is_replica = is_replica;
            if is_replica { self.take_replica(world) } else { self.give_up_replica(contents, world) }
        }
        is_replica
    }

    /// The replica's high watermark; 0 if there is none.
    pub(crate) fn high_watermark(&self) -> Offset {
        if self.is_replica { self.core.published().high_watermark } else { 0 }
    }

    fn give_up_replica(&mut self, contents: &mut Contents, world: &mut World) {
        world.note(format_args!("broker {} has no replica any longer", self.id));
        self.core.on_stopped();
        self.answer_what_is_settled(world);
        let deletion = self.log.delete(Uuid::from_u128(self.incarnation), Reason::Moved).expect("the disk is sound");
        for path in deletion.paths {
            self.dir.disk().remove_dir_all(&path).expect("the disk is sound");
        }
        contents.start_at(0);
        (self.change, self.fetch, self.sync) = (None, None, None);
        (self.overstated_flushed, self.forgets_epoch) = (0, false);
        // A new log must not begin where the checkpoints say that this one did.
        if !world.has(Planted::KeepCheckpointsOfRemoved) {
            self.write_checkpoints();
        }
    }

    fn take_replica(&mut self, world: &mut World) {
        world.note(format_args!("broker {} gets a replica", self.id));
        let (log, _) = self.dir.create_one(load_log(world)).expect("the disk is sound");
        (self.log, self.core) = begin(self.id, log, 0, world);
        self.fetch_connection = world.next_connection();
    }
}
