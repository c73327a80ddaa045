//! Batches and records of all three message formats in one form, for consumers and for `dump-log`.

use std::fmt::Display;

use milena_protocol::{
    BatchError, BatchHeader, BatchView, Codec, TimestampType,
    compression::decompress_into,
    control_record::ControlRecordType,
    legacy::MessageView,
    records::{Header, Headers, records},
};

use crate::client::Error;

/// Maximum size of one batch after decompression.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 30;
/// The same limit for a control batch, which has one small record.
const MARKER_BYTES_MAX: usize = 16 << 20;

/// A record batch, or a message of the old formats.
pub enum Batch<'a> {
    /// Format 2.
    Current(BatchView<'a>),
    /// Format 0 or 1.
    Old(MessageView<'a>),
}

/// A record with its own offset and timestamp.
#[derive(Debug)]
pub struct Record<'a> {
    /// The offset in the partition.
    pub offset: i64,
    /// Milliseconds since 1970.
    pub timestamp: i64,
    /// The timestamp type; `None` in format 0.
    pub timestamp_type: Option<TimestampType>,
    /// The key, if there is one.
    pub key: Option<&'a [u8]>,
    /// The value; `None` for a tombstone.
    pub value: Option<&'a [u8]>,
    /// `None` in the old formats.
    pub headers: Option<Headers<'a>>,
    /// In the old formats a record is a message with a checksum of its own.
    pub old_message: Option<MessageView<'a>>,
}

impl<'a> Record<'a> {
    /// The headers; none in the old formats.
    pub fn headers(&self) -> impl Iterator<Item = Header<'a>> {
        self.headers.iter().cloned().flatten()
    }
}

impl<'a> Batch<'a> {
    /// Parses the batch at the start of `bytes`; `None` if it is truncated.
    pub fn parse(bytes: &'a [u8]) -> Result<Option<Self>, Error> {
        let batch = match BatchView::parse(bytes) {
            Err(BatchError::OldMagic { .. }) => MessageView::parse(bytes).map(Self::Old),
            batch => batch.map(Self::Current),
        };
        match batch {
            Err(BatchError::TooShort { .. }) => Ok(None),
            batch => batch.map(Some).map_err(corrupt),
        }
    }

    /// The header, as format 2 would have it.
    pub fn header(&self) -> BatchHeader {
        match self {
            Self::Current(batch) => *batch.header(),
            Self::Old(message) => message.as_batch_header(),
        }
    }

    /// The version of the message format.
    pub fn magic(&self) -> i8 {
        match self {
            Self::Current(_) => 2,
            Self::Old(message) => message.magic(),
        }
    }

    /// The timestamp type; `None` in format 0.
    pub fn timestamp_type(&self) -> Option<TimestampType> {
        (self.magic() > 0).then(|| self.header().attributes.timestamp_type())
    }

    /// How the records are compressed.
    pub fn codec(&self) -> Result<Codec, Error> {
        self.header().attributes.codec().map_err(|id| corrupt(format!("Unknown compression type id: {id}")))
    }

    /// Whether the checksum matches the bytes.
    pub fn crc_is_valid(&self) -> bool {
        match self {
            Self::Current(batch) => batch.crc_is_valid(),
            Self::Old(message) => message.crc_is_valid(),
        }
    }

    /// The type of a control batch. `None` for data, and for a marker that compaction has emptied.
    pub fn marker(&self) -> Result<Option<ControlRecordType>, Error> {
        if !self.header().attributes.is_control() {
            return Ok(None);
        }
        let mut scratch = Vec::new();
        let first = self.records_up_to(MARKER_BYTES_MAX, &mut scratch)?.next().transpose()?;
        Ok(first.and_then(|record| ControlRecordType::parse(record.key?)))
    }

    /// The records. Compressed records are decompressed into `scratch`.
    pub fn records(&self, scratch: &'a mut Vec<u8>) -> Result<Records<'a>, Error> {
        self.records_up_to(DECOMPRESSED_BYTES_MAX, scratch)
    }

    /// Like [`Self::records`], but fails if the decompressed size exceeds `bytes_max`.
    pub fn records_up_to(&self, bytes_max: usize, scratch: &'a mut Vec<u8>) -> Result<Records<'a>, Error> {
        let (header, timestamp_type) = (self.header(), self.timestamp_type());
        let bytes = match (self, self.codec()?) {
            (Self::Current(batch), Codec::None) => batch.record_bytes(),
            (Self::Current(batch), codec) => {
                decompress_into(codec, batch.record_bytes(), bytes_max, scratch).map_err(corrupt)?;
                scratch
            }
            (Self::Old(message), _) => {
                let messages = message.records(bytes_max, scratch).map_err(corrupt)?;
                return Ok(Box::new(messages.map(move |inner| {
                    let inner = inner.map_err(corrupt)?;
                    let (key, value) = (inner.message.key().map_err(corrupt)?, inner.message.value().map_err(corrupt)?);
                    Ok(Record {
                        offset: inner.offset,
                        timestamp: inner.timestamp,
                        timestamp_type,
                        key,
                        value,
                        headers: None,
                        old_message: Some(inner.message),
                    })
                })));
            }
        };
        Ok(Box::new(records(bytes, header.records_count).map(move |record| {
            let record = record.map_err(corrupt)?;
            Ok(Record {
                offset: header.base_offset.wrapping_add(record.offset_delta.into()),
                timestamp: header.record_timestamp(record.timestamp_delta),
                timestamp_type,
                key: record.key,
                value: record.value,
                headers: Some(record.headers),
                old_message: None,
            })
        })))
    }
}

/// The records of a batch. The iterator ends after an error.
pub type Records<'a> = Box<dyn Iterator<Item = Result<Record<'a>, Error>> + 'a>;

/// The error for bytes that are not valid records.
pub fn corrupt(why: impl Display) -> Error {
    Error::local("CorruptRecordException", why.to_string())
}
