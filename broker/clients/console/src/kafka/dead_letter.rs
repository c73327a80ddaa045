//! The headers of a dead letter (KIP-1191). Any producer of the topic can write them, so each may be missing or malformed.

use std::str::FromStr;

use milena_client::records::Record;

use crate::view::payload::snippet;

const HEADER_PREFIX: &[u8] = b"__dlq.errors.";
/// Maximum length of a topic's name.
const NAME_BYTES_MAX: usize = 249;

/// The location of the source record, and the reason why it became a dead letter.
#[derive(Debug, Default)]
pub(crate) struct DeadLetter {
    pub(crate) topic: Option<String>,
    pub(crate) partition: Option<u32>,
    pub(crate) offset: Option<u64>,
    pub(crate) delivery_count: Option<u16>,
    pub(crate) cause: Option<String>,
}

impl DeadLetter {
    pub(crate) fn of(record: &Record<'_>) -> Self {
        Self {
            topic: parse(record, "topic"),
            partition: parse(record, "partition"),
            offset: parse(record, "offset"),
            delivery_count: parse(record, "delivery.count"),
            cause: header(record, "message").map(snippet),
        }
    }
}

/// Whether a record is a dead letter of this group.
pub(crate) fn is_of_group(record: &Record<'_>, group: &str) -> bool {
    header(record, "group") == Some(group.as_bytes())
}

fn header<'a>(record: &Record<'a>, name: &str) -> Option<&'a [u8]> {
    record.headers().find(|header| header.key.strip_prefix(HEADER_PREFIX) == Some(name.as_bytes()))?.value
}

fn parse<T: FromStr>(record: &Record<'_>, name: &str) -> Option<T> {
    let value = header(record, name).filter(|value| value.len() <= NAME_BYTES_MAX)?;
    str::from_utf8(value).ok()?.parse().ok()
}
