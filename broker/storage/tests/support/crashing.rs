//! One log in a log dir, for the tests that stop the machine at every disk operation.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use milena_protocol::types::{Offset, Timestamp, TopicPartition};
use milena_storage::log_dir::{LoadLog, OffsetCheckpoint};
use milena_storage::{Descriptors, Log, LogConfig, LogDir, SimDisk};

pub(crate) type Failed = String;

pub(crate) fn failed(error: impl ToString) -> Failed {
    error.to_string()
}

/// `MILENA_CRASH_SEEDS=100..200` tries others.
pub(crate) fn seeds(usual: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var("MILENA_CRASH_SEEDS") else { return usual };
    let (first, end) = text.split_once("..").unwrap();
    first.parse().unwrap()..end.parse().unwrap()
}

pub(crate) fn partition() -> TopicPartition {
    TopicPartition::new("topic", 0)
}

pub(crate) fn load_log(config: LogConfig, now: Timestamp) -> LoadLog {
    LoadLog {
        topic_partition: partition(),
        topic_id: Some(uuid::Uuid::from_u128(7)),
        config: Arc::new(config),
        now,
        producer_id_expiration_ms: 86_400_000,
    }
}

pub(crate) fn open_in_log_dir(disk: &SimDisk, config: LogConfig, now: Timestamp) -> Result<(LogDir, Log), Failed> {
    let dir = LogDir::open(Arc::new(disk.clone()), Descriptors::new(2, 500), Path::new("/data")).map_err(failed)?;
    dir.begin().map_err(failed)?;
    let (log, _) = dir.load_one(load_log(config, now)).map_err(failed)?;
    Ok((dir, log))
}

pub(crate) fn checkpoint(dir: &LogDir, which: OffsetCheckpoint, offset: Offset) -> Result<(), Failed> {
    dir.write_checkpoint(which, &BTreeMap::from([(partition(), offset)])).map_err(failed)
}
