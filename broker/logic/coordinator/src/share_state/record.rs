//! The records of `__share_group_state`: type 0 is a snapshot of a share-partition, type 1 an update of it.

use bytes::{BufMut, BytesMut};
use milena_protocol::flexible_structs;
use milena_protocol::messages::flexible::{Field, Sink};
use milena_protocol::messages::share_state::StateBatch;
use milena_protocol::wire::{Encoding, Reader, StringTooLong, Writer};

use super::SharePartitionKey;
use crate::record::{CoordinatorRecord, RecordError, ValueVersions, split_number};

const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;

flexible_structs! {
    /// The whole state of a share-partition.
    ///
    /// Its offsets refer to the partition's log up to the end of the leader epoch `log_epoch`. That is -1 if it is unknown.
    pub struct ShareSnapshotValue {
        snapshot_epoch: i32,
        state_epoch: i32,
        leader_epoch: i32,
        start_offset: i64,
        create_timestamp: i64,
        write_timestamp: i64,
        state_batches: Vec<StateBatch>,
    } + tagged {
        0 => delivery_complete_count: i32 = -1,
        10_000 => log_epoch: i32 = -1,
    }

    /// A change since the last snapshot. A start offset of -1 keeps the present one.
    pub struct ShareUpdateValue {
        snapshot_epoch: i32,
        leader_epoch: i32,
        start_offset: i64,
        state_batches: Vec<StateBatch>,
    } + tagged {
        0 => delivery_complete_count: i32 = -1,
        10_000 => log_epoch: i32 = -1,
    }
}

/// One record of `__share_group_state`.
#[derive(Clone, Debug, PartialEq)]
pub enum ShareStateRecord {
    /// Replaces the state.
    Snapshot(SharePartitionKey, ShareSnapshotValue),
    /// Changes the state.
    Update(SharePartitionKey, ShareUpdateValue),
    /// Deletes the state.
    Tombstone(SharePartitionKey),
}

impl CoordinatorRecord for ShareStateRecord {
    fn write_key(&self, bytes: &mut BytesMut) -> Result<(), StringTooLong> {
        let (record_type, key) = match self {
            Self::Snapshot(key, _) | Self::Tombstone(key) => (SNAPSHOT, key),
            Self::Update(key, _) => (UPDATE, key),
        };
        bytes.put_i16(record_type);
        let mut writer = Writer::new(bytes, Encoding::Plain);
        writer.string(&key.group);
        writer.uuid(key.topic_id);
        writer.int32(key.partition);
        writer.finish()
    }

    fn write_value(&self, _: ValueVersions, bytes: &mut BytesMut) -> Result<bool, StringTooLong> {
        match self {
            Self::Snapshot(_, value) => write_value(value, bytes),
            Self::Update(_, value) => write_value(value, bytes),
            Self::Tombstone(_) => return Ok(false),
        }
        Ok(true)
    }

    fn read(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, RecordError> {
        let (record_type, key) = split_number(key)?;
        if ![SNAPSHOT, UPDATE].contains(&record_type) {
            return Ok(None);
        }

        let mut reader = Reader::new(key, Encoding::Plain);
        let key = SharePartitionKey { group: reader.string()?, topic_id: reader.uuid()?, partition: reader.int32()? };
        Ok(match (record_type, value) {
            (SNAPSHOT, Some(value)) => Some(Self::Snapshot(key, read_value(value)?)),
            (SNAPSHOT, None) => Some(Self::Tombstone(key)),
            (_, Some(value)) => Some(Self::Update(key, read_value(value)?)),
            (_, None) => None,
        })
    }
}

fn write_value(value: &impl Field, bytes: &mut BytesMut) {
    bytes.put_i16(0);
    value.write(&mut Sink::new(bytes, 0));
}

fn read_value<T: Field>(bytes: &[u8]) -> Result<T, RecordError> {
    match split_number(bytes)? {
        (0, value) => Ok(T::read(&mut Reader::new(value, Encoding::Flexible), 0)?),
        (version, _) => Err(RecordError::UnknownVersion(version)),
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::super::batches::tests::batch;
    use super::*;
    use crate::record::golden::{golden, written};

    #[test]
    fn records_have_kafkas_bytes() {
        let topic_id = Uuid::from_u128(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10);
        let key = || SharePartitionKey { group: "g".into(), topic_id, partition: 3 };
        let state_batches = vec![batch(10, 19, 2, 1), batch(25, 25, 0, 3)];
        let snapshot = ShareSnapshotValue {
            snapshot_epoch: 1,
            state_epoch: 2,
            leader_epoch: 4,
            start_offset: 9,
            create_timestamp: 1_700_000_000_000,
            write_timestamp: 1_700_000_000_001,
            state_batches: state_batches.clone(),
            delivery_complete_count: 10,
            log_epoch: -1,
        };
        let update = ShareUpdateValue {
            snapshot_epoch: 1,
            leader_epoch: 4,
            start_offset: -1,
            state_batches,
            delivery_complete_count: -1,
            log_epoch: -1,
        };

        for (name, record) in [
            ("share_snapshot", ShareStateRecord::Snapshot(key(), snapshot)),
            ("share_update", ShareStateRecord::Update(key(), update)),
            ("share_state_tombstone", ShareStateRecord::Tombstone(key())),
        ] {
            let (key, value) = golden(name);
            assert_eq!(written(&record), golden(name), "{name}");
            assert_eq!(ShareStateRecord::read(&key, value.as_deref()), Ok(Some(record)));
            for cut in value.iter().flat_map(|value| (0..value.len()).map(|length| &value[..length])) {
                assert!(ShareStateRecord::read(&key, Some(cut)).is_err());
            }
        }
    }
}
