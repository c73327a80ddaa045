//! Keys and values of records as text.

use milena_client::records::Record;
use milena_protocol::control_record::{ControlRecordType, EndTransactionMarker};

use crate::{
    internal_records::{CoordinatorRecord, Embedded, InternalTopic, Unreadable, control_record, metadata_record},
    options::Options,
    shell::End,
};

/// Turns a key or a value into text; `None` if it has the wrong size.
type Plain = fn(&[u8]) -> Option<String>;

pub(super) enum Decoder {
    Plain { key: Plain, value: Plain },
    Coordinator(InternalTopic),
    Metadata,
}

impl Decoder {
    /// `None` if keys and values are not to be printed.
    pub(super) fn of(options: &Options) -> Result<Option<Self>, End> {
        let plain = ["print-data-log", "key-decoder-class", "value-decoder-class"];
        let (key, value) = (of_class(options.value(plain[1])?)?, of_class(options.value(plain[2])?)?);
        let special = [
            ("offsets-decoder", Self::Coordinator(InternalTopic::Offsets)),
            ("transaction-log-decoder", Self::Coordinator(InternalTopic::Transactions)),
            ("cluster-metadata-decoder", Self::Metadata),
            ("share-group-state-decoder", Self::Coordinator(InternalTopic::ShareState)),
        ];
        let mut all = special.into_iter().chain(plain.map(|option| (option, Self::Plain { key, value })));
        Ok(all.find(|(option, _)| options.has(option)).map(|(_, decoder)| decoder))
    }

    /// Formats ` key: … payload: …`, without the parts that the record lacks.
    pub(super) fn contents(&self, record: &Record<'_>) -> Result<String, End> {
        let offset = record.offset;
        let refuse = |why| {
            End::failed(format!("Failed to decode message at offset {offset} using the specified decoder ({why})"))
        };
        Ok(match self {
            Self::Plain { key, value } => {
                let part = |label, bytes: Option<&[u8]>, decode: &Plain| {
                    let Some(bytes) = bytes else { return Ok(String::new()) };
                    decode(bytes).map(|text| format!(" {label}: {text}")).ok_or_else(|| refuse("too few bytes"))
                };
                part("key", record.key, key)? + &part("payload", record.value, value)?
            }
            Self::Metadata => match metadata_record(record.value.unwrap_or_default()) {
                Ok(json) => format!(" payload: {json}"),
                Err(error) => format!(" payload: Error at {offset}, skipping. {error}"),
            },
            Self::Coordinator(topic) => {
                let key = record.key.ok_or_else(|| refuse("message had a missing key"))?;
                match topic.read(key, record.value, Embedded::AsJson) {
                    Ok(CoordinatorRecord { record_type, key, value }) => {
                        let value = value.map(|(version, data)| format!(r#"{{"version":"{version}","data":{data}}}"#));
                        let value = value.as_deref().unwrap_or("<DELETE>");
                        format!(r#" key: {{"type":"{record_type}","data":{key}}} payload: {value}"#)
                    }
                    Err(error @ Unreadable::Type(_)) => format!(" key: {error} at offset {offset}, skipping."),
                    Err(error) => format!(" key: Error at offset {offset}, skipping. {error}"),
                }
            }
        })
    }
}

fn of_class(class: Option<&str>) -> Result<Plain, End> {
    Ok(match class.and_then(|class| class.rsplit('.').next()) {
        None | Some("StringDecoder") => |bytes| Some(String::from_utf8_lossy(bytes).into_owned()),
        Some("IntegerDecoder") => |bytes| Some(i32::from_be_bytes(*bytes.first_chunk()?).to_string()),
        Some("LongDecoder") => |bytes| Some(i64::from_be_bytes(*bytes.first_chunk()?).to_string()),
        Some(other) => return Err(End::failed(format!("Failed to load decoder class {other}"))),
    })
}

/// Formats a control record; `None` if it is corrupt.
pub(super) fn control(record: &Record<'_>) -> Option<String> {
    let (key, value) = (record.key?, record.value.unwrap_or_default());
    let (label, message) = match ControlRecordType::parse(key)?.id() {
        id @ (0 | 1) => {
            let epoch = EndTransactionMarker::parse(key, value)?.coordinator_epoch;
            return Some(format!(
                " endTxnMarker: {} coordinatorEpoch: {epoch}",
                if id == 0 { "ABORT" } else { "COMMIT" }
            ));
        }
        2 => ("LeaderChange:", "LeaderChangeMessage"),
        3 => ("SnapshotHeader", "SnapshotHeaderRecord"),
        4 => ("SnapshotFooter", "SnapshotFooterRecord"),
        5 => ("KRaftVersion", "KRaftVersionRecord"),
        6 => ("KRaftVoters", "VotersRecord"),
        id => return Some(format!(" controlType: UNKNOWN({id})")),
    };
    Some(format!(" {label} {}", control_record(message, value)?))
}
