//! How the records of `__transaction_state` are written and read.
//!
//! Source: `TransactionLog`. As in Kafka, version 0 is written at `transaction.version` 0, and version 1 above it. Both are read.

use bytes::{BufMut, BytesMut};
use milena_protocol::types::{NO_PRODUCER_EPOCH, NO_PRODUCER_ID};
use milena_protocol::wire::{Encoding, Reader, StringTooLong, WireError, Writer};

use super::{Partitions, TransactionLogValue, TransactionRecord};
use crate::record::{CoordinatorRecord, RecordError, ValueVersions, split_number};

const TRANSACTION_LOG: i16 = 0;

impl CoordinatorRecord for TransactionRecord {
    fn write_key(&self, key: &mut BytesMut) -> Result<(), StringTooLong> {
        key.put_i16(TRANSACTION_LOG);
        let mut writer = Writer::new(key, Encoding::Plain);
        writer.string(&self.transactional_id);
        writer.finish()
    }

    fn write_value(&self, versions: ValueVersions, value: &mut BytesMut) -> Result<bool, StringTooLong> {
        self.value.as_ref().map_or(Ok(false), |state| state.write(versions.transaction_log, value).map(|()| true))
    }

    fn read(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, RecordError> {
        let (record_type, key) = split_number(key)?;
        if record_type != TRANSACTION_LOG {
            return Ok(None);
        }
        let transactional_id = Reader::new(key, Encoding::Plain).string()?;
        let value = value.map(TransactionLogValue::read).transpose()?;
        Ok(Some(Self { transactional_id, value }))
    }
}

impl TransactionLogValue {
    /// Version 0 has no tagged fields. Without them, a reload forgets the last epoch and the previous producer id.
    fn write(&self, version: i16, bytes: &mut BytesMut) -> Result<(), StringTooLong> {
        bytes.put_i16(version);
        let mut writer = Writer::new(bytes, if version == 0 { Encoding::Plain } else { Encoding::Flexible });
        writer.int64(self.producer_id);
        writer.int16(self.producer_epoch);
        writer.int32(self.transaction_timeout_ms);
        writer.int8(self.transaction_status);
        match &self.transaction_partitions {
            Some(topics) => writer.array(topics, |writer, (topic, partitions)| {
                writer.string(topic);
                writer.array(partitions, |writer, partition| writer.int32(*partition));
                writer.no_tagged_fields();
            }),
            None => writer.null_array(),
        }
        writer.int64(self.transaction_last_update_timestamp_ms);
        writer.int64(self.transaction_start_timestamp_ms);
        let mut tagged = writer.tagged_fields();
        let (previous, next) = (self.previous_producer_id, self.next_producer_id);
        tagged.field_if(previous != NO_PRODUCER_ID, 0, |field| field.int64(previous));
        tagged.field_if(next != NO_PRODUCER_ID, 1, |field| field.int64(next));
        tagged.field_if(self.client_transaction_version != 0, 2, |field| field.int16(self.client_transaction_version));
        tagged.field_if(self.next_producer_epoch != NO_PRODUCER_EPOCH, 3, |field| {
            field.int16(self.next_producer_epoch);
        });
        tagged.field_if(self.last_producer_epoch != NO_PRODUCER_EPOCH, 4, |field| {
            field.int16(self.last_producer_epoch);
        });
        writer.finish()
    }

    fn read(value: &[u8]) -> Result<Self, RecordError> {
        let (version, value) = split_number(value)?;
        let encoding = match version {
            0 => Encoding::Plain,
            1 => Encoding::Flexible,
            _ => return Err(RecordError::UnknownVersion(version)),
        };
        let mut reader = Reader::new(value, encoding);
        let mut state = Self {
            producer_id: reader.int64()?,
            previous_producer_id: NO_PRODUCER_ID,
            next_producer_id: NO_PRODUCER_ID,
            producer_epoch: reader.int16()?,
            last_producer_epoch: NO_PRODUCER_EPOCH,
            next_producer_epoch: NO_PRODUCER_EPOCH,
            transaction_timeout_ms: reader.int32()?,
            transaction_status: reader.int8()?,
            transaction_partitions: read_partitions(&mut reader)?,
            transaction_last_update_timestamp_ms: reader.int64()?,
            transaction_start_timestamp_ms: reader.int64()?,
            client_transaction_version: 0,
        };
        reader.tagged_fields(|tag, field| {
            match tag {
                0 => state.previous_producer_id = field.int64()?,
                1 => state.next_producer_id = field.int64()?,
                2 => state.client_transaction_version = field.int16()?,
                3 => state.next_producer_epoch = field.int16()?,
                4 => state.last_producer_epoch = field.int16()?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(state)
    }
}

fn read_partitions(reader: &mut Reader<'_>) -> Result<Option<Partitions>, WireError> {
    let topics = reader.nullable_array(3, |reader| {
        let topic = (reader.string()?, reader.int32s()?);
        reader.skip_tagged_fields()?;
        Ok(topic)
    })?;
    Ok(topics.map(|topics| {
        let mut partitions = Partitions::new();
        for (topic, indexes) in topics.into_iter().filter(|(_, indexes)| !indexes.is_empty()) {
            partitions.entry(topic).or_default().extend(indexes);
        }
        partitions
    }))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::record::golden::{golden, written, written_at};

    const TIME: i64 = 1_700_000_000_000;

    fn ongoing() -> TransactionLogValue {
        TransactionLogValue {
            producer_id: 1_000,
            previous_producer_id: NO_PRODUCER_ID,
            next_producer_id: NO_PRODUCER_ID,
            producer_epoch: 3,
            last_producer_epoch: NO_PRODUCER_EPOCH,
            next_producer_epoch: NO_PRODUCER_EPOCH,
            transaction_timeout_ms: 60_000,
            transaction_status: 1,
            transaction_partitions: Some([("t".into(), [0, 2].into()), ("u".into(), [1].into())].into()),
            transaction_last_update_timestamp_ms: TIME,
            transaction_start_timestamp_ms: TIME - 1,
            client_transaction_version: 0,
        }
    }

    fn read(name: &str) -> TransactionRecord {
        let (key, value) = golden(name);
        TransactionRecord::read(&key, value.as_deref()).unwrap().unwrap()
    }

    #[test]
    fn transactions_have_the_bytes_that_kafka_writes() {
        let examples = [
            (
                "transaction",
                Some(TransactionLogValue {
                    previous_producer_id: 999,
                    next_producer_id: 1_001,
                    next_producer_epoch: 4,
                    client_transaction_version: 2,
                    ..ongoing()
                }),
            ),
            (
                "transaction_empty",
                Some(TransactionLogValue {
                    producer_epoch: 0,
                    transaction_status: 0,
                    transaction_partitions: None,
                    transaction_start_timestamp_ms: -1,
                    ..ongoing()
                }),
            ),
            ("transaction_tombstone", None),
        ];
        for (name, value) in examples {
            let record = TransactionRecord { transactional_id: "tx".into(), value };
            assert_eq!(written(&record), golden(name), "{name}");
            assert_eq!(read(name), record, "{name}");
        }
    }

    #[test]
    fn the_last_epoch_is_the_tagged_field_4() {
        let value = Some(TransactionLogValue { last_producer_epoch: 2, ..ongoing() });
        let record = TransactionRecord { transactional_id: "tx".into(), value };
        let (key, value) = written(&record);
        assert!(value.as_ref().unwrap().ends_with(&[1, 4, 2, 0, 2]), "{value:?}");
        assert_eq!(TransactionRecord::read(&key, value.as_deref()), Ok(Some(record)));
    }

    #[test]
    fn a_transaction_of_version_0_is_read() {
        assert_eq!(read("transaction_v0").value, Some(ongoing()));
    }

    /// Kafka 3.3 could not load transactions of version 1 after a release.
    #[test]
    fn version_0_is_written_at_transaction_version_0() {
        let value = Some(TransactionLogValue { previous_producer_id: 999, last_producer_epoch: 2, ..ongoing() });
        let record = TransactionRecord { transactional_id: "tx".into(), value };
        assert_eq!(written_at(30, 0, &record), golden("transaction_v0"));
        assert_eq!(written_at(7, 1, &record).1.unwrap()[..2], [0, 1]);

        let empty = TransactionRecord { value: read("transaction_empty").value, ..record };
        let (key, value) = written_at(7, 0, &empty);
        assert_eq!(TransactionRecord::read(&key, value.as_deref()), Ok(Some(empty)));
    }

    #[test]
    fn other_types_are_skipped_and_later_versions_refused() {
        assert_eq!(TransactionRecord::read(&[0, 1, 0, 0], None), Ok(None));
        let (key, _) = golden("transaction");
        assert_eq!(TransactionRecord::read(&key, Some(&[0, 2])), Err(RecordError::UnknownVersion(2)));
    }

    proptest! {
        #[test]
        fn hostile_bytes_do_not_panic(version in 0_u8..3, bytes in prop::collection::vec(any::<u8>(), 0..80)) {
            let (key, _) = golden("transaction");
            let value = [&[0, version], &bytes[..]].concat();
            let _ = TransactionRecord::read(&key, Some(&value));
            let _ = TransactionRecord::read(&bytes, None);
        }
    }
}
