//! Finds the groups that an earlier Milena has stored in a form that Kafka cannot load.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use milena_coordinator::CoordinatorRecord as _;
use milena_coordinator::group::kafka_replay::KafkaReplay;
use milena_coordinator::group::record::GroupRecord;
use milena_metadata::decide::OFFSETS_TOPIC;
use milena_metadata::kraft::BATCH_BYTES_MAX;
use milena_protocol::records::records;
use milena_protocol::{BatchView, Codec, compression};
use milena_storage::LogDir;
use milena_storage::disk::Disk;
use milena_storage::error::DiskError;
use milena_storage::log_dir::PartitionDirKind;

use crate::Findings;
use crate::batches::{BatchFile, segment_base_offset};
use crate::names::Names;
use crate::survey::findings_of;

/// Reads this node's replicas of `__consumer_offsets`. It needs no metadata, and changes nothing.
pub fn check_groups(dirs: &[LogDir]) -> Findings {
    findings_of(|findings| {
        let mut groups = BTreeSet::new();
        for dir in dirs {
            for found in dir.partitions()? {
                if found.kind == PartitionDirKind::Current && &*found.topic_partition.topic == OFFSETS_TOPIC {
                    check_log(&**dir.disk(), &found.path, &mut groups).map_err(DiskError::new("read", &found.path))?;
                }
            }
        }

        groups.iter().map(|group| format!("{group:?}")).collect::<Names>().refuse(
            findings,
            "These groups have records that can keep Kafka from loading a whole partition of __consumer_offsets",
            "Only compaction removes the records. Start Milena, set max.compaction.lag.ms=60000 on __consumer_offsets, \
             and stop the members of these groups. When a group has been empty for a minute, commit its offsets again \
             with \"kafka-consumer-groups.sh --bootstrap-server HOST:PORT --group GROUP \
             --reset-offsets --all-topics --to-current --execute\". Wait until \
             \"milena storage release --dry-run\" passes on all nodes, and remove the config. See docs/moving.md",
        );
        Ok(())
    })
}

fn check_log(disk: &dyn Disk, path: &Path, groups: &mut BTreeSet<Arc<str>>) -> io::Result<()> {
    let entries = disk.read_dir(path)?;
    let segments: BTreeSet<_> =
        entries.iter().map(|it| &it.name).filter(|it| segment_base_offset(it).is_some()).collect();

    let mut replay = KafkaReplay::default();
    for name in segments {
        let mut file = match BatchFile::open(disk, &path.join(name)) {
            // A dry run may be concurrent with the cleaner, which merges segments.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        while let Some(batch) = file.next_batch()? {
            for record in group_records(&batch).unwrap_or_default() {
                groups.extend(replay.apply(&record).err().cloned());
            }
        }
        // The unread rest, such as messages of an old format, may have changed any group.
        if file.stopped_at().is_some() {
            replay = KafkaReplay::default();
        }
    }
    Ok(())
}

/// The readable records of a batch. `None` for a transaction marker, and for a batch that cannot be decompressed.
fn group_records(batch: &BatchView<'_>) -> Option<Vec<GroupRecord>> {
    let header = batch.header();
    if header.attributes.is_control() {
        return None;
    }

    let mut decompressed = Vec::new();
    let bytes = match header.attributes.codec().ok()? {
        Codec::None => batch.record_bytes(),
        codec => {
            compression::decompress_into(codec, batch.record_bytes(), BATCH_BYTES_MAX, &mut decompressed).ok()?;
            &decompressed
        }
    };
    let all = records(bytes, header.records_count).map_while(Result::ok);
    Some(all.filter_map(|record| GroupRecord::read(record.key?, record.value).ok()?).collect())
}
