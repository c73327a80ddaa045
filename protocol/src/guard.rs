//! Checks frames before they are decoded, so that no frame makes the decoder allocate much more than the frame's size.
//!
//! kafka-protocol's decoder checks a count only against the bytes that follow, and then allocates a struct of about 100 bytes
//! for each. A frame of 100 MB could allocate 10 GB. So the schema's table is walked over every body first, without
//! allocating: each length and count must fit into the bytes that follow, and the memory that the crate's structs will
//! take is added up and bounded by [`decoded_limit`]: at most 32 MiB.
//!
//! The crate's structs are large: a topic in a Metadata request takes 72 bytes, and may have two on the wire. The limit
//! admits the smallest array element of every message. Most frames stay below [`usual_decoded_bytes`]; the broker
//! serves the others within a budget. Strings, bytes and records are not counted, because the decoder slices them out
//! of the frame, provided that it reads from [`bytes::Bytes`] or `BytesMut`: never hand it a `&[u8]`.
//!
//! The guard rejects the same input as Kafka's generated readers (`MessageDataGenerator`): missing bytes, null where it
//! is not allowed, varints of more than five bytes, strings above 32767 bytes, arrays above a million elements, more
//! than 10,000 tagged fields in a struct, and a known tag in a version that does not have it. It also rejects lengths
//! below -1 and invalid presence bytes, because the crate rejects them where Kafka reads null. [`admit`] replaces
//! invalid UTF-8 as Kafka does, and all other checks reject it. Like Kafka, the guard accepts duplicate and unordered
//! tags, any unknown tag, wrong sizes of known tags, and bytes after a complete body.
//!
//! Each version of each message is compiled to a short flat program when first seen (`program`).
//!
//! Absent on purpose: decoding, and checks of values. The code that reads records checks them.

mod program;
mod walk;

use std::sync::OnceLock;

use bytes::BytesMut;

use crate::definitions::{self, Message};
use program::Program;

/// A frame may decode to this many times its size.
const DECODED_PER_BYTE: usize = 128;
/// Only a frame of very short array elements decodes to more than this many times its size.
const USUAL_PER_BYTE: usize = 8;
/// A small frame may decode to this many bytes, however small it is.
const DECODED_AT_LEAST: usize = 256 * 1024;
/// No frame may decode to more than this.
const DECODED_AT_MOST: usize = 32 * 1024 * 1024;

/// Why bytes are not handed to the decoder. Kafka closes the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GuardError {
    /// No such message, or none in this version.
    #[error("no schema for API key {key} in version {version}")]
    UnknownVersion {
        /// The API key, or -1 for messages without one.
        key: i16,
        version: i16,
    },
    /// A value or a declared length reaches beyond the end.
    #[error("the message is truncated: {needed} bytes needed at byte {at}, {left} left")]
    Truncated {
        /// Offset in the body.
        at: usize,
        /// Bytes that the value takes.
        needed: usize,
        /// Bytes that are there.
        left: usize,
    },
    /// More elements declared than the rest of the body can hold.
    #[error(
        "the message is too short for one of its arrays: {count} elements declared at byte {at}, {left} bytes left"
    )]
    TooManyElements {
        /// Offset in the body.
        at: usize,
        /// The declared count.
        count: usize,
        /// Bytes that are there.
        left: usize,
    },
    /// More elements in an array, or more tagged fields in a struct, than Kafka reads.
    #[error(
        "the message has too many array elements or tagged fields: {count} elements declared at byte {at}, {max} \
         allowed"
    )]
    CountAboveLimit {
        /// Offset in the body.
        at: usize,
        /// The declared count.
        count: usize,
        /// The limit.
        max: usize,
    },
    /// A length or count below -1.
    #[error("negative length {length} at byte {at}")]
    NegativeLength {
        /// Offset in the body.
        at: usize,
        /// The declared length.
        length: i32,
    },
    /// Null where the version does not allow it.
    #[error("null at byte {at} in a field that is not nullable")]
    NullNotAllowed {
        /// Offset in the body.
        at: usize,
    },
    /// The byte before a nullable struct is neither 1 nor -1.
    #[error("the null marker of a nullable struct at byte {at} is {byte}, but must be 1 or -1")]
    InvalidPresence {
        /// Offset in the body.
        at: usize,
        byte: i8,
    },
    /// A string of more than 32767 bytes.
    #[error("the string of {length} bytes at byte {at} is too long")]
    StringTooLong {
        /// Offset in the body.
        at: usize,
        /// The declared length.
        length: usize,
    },
    /// A string that is not UTF-8.
    #[error("invalid UTF-8 in the string at byte {at}")]
    InvalidUtf8 {
        /// Offset in the body.
        at: usize,
    },
    /// A varint of more than five bytes.
    #[error("the message has a varint of more than five bytes at byte {at}")]
    VarintTooLong {
        /// Offset in the body.
        at: usize,
    },
    /// A tag that other versions of the message have.
    #[error("tag {tag} at byte {at} is not valid for this version of the message")]
    TagNotValid {
        /// Offset in the body.
        at: usize,
        tag: u32,
    },
    /// Decoding would take too much memory.
    #[error("the message needs too much memory: decoding would take {decoded} bytes, {limit} allowed")]
    DecodedTooLarge {
        /// The sum at the moment when it exceeded the limit.
        decoded: usize,
        /// See [`decoded_limit`].
        limit: usize,
    },
}

/// The sizes of a valid body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Measured {
    /// Bytes that belong to the message; what follows is ignored, as in Kafka.
    pub body_bytes: usize,
    /// Upper estimate of the heap that decoding takes, besides the frame itself.
    pub decoded_bytes: usize,
}

/// The memory that a body of `body_bytes` may take when decoded, besides strings and bytes, which stay in the frame.
pub const fn decoded_limit(body_bytes: usize) -> usize {
    within_bounds(body_bytes.saturating_mul(DECODED_PER_BYTE))
}

/// The part of [`decoded_limit`] that the memory reserved for the frame already covers.
pub const fn usual_decoded_bytes(body_bytes: usize) -> usize {
    within_bounds(body_bytes.saturating_mul(USUAL_PER_BYTE))
}

const fn within_bounds(scaled: usize) -> usize {
    if scaled < DECODED_AT_LEAST {
        DECODED_AT_LEAST
    } else if scaled > DECODED_AT_MOST {
        DECODED_AT_MOST
    } else {
        scaled
    }
}

/// Checks a request's body before it is decoded.
pub fn check(api_key: i16, api_version: i16, body: &[u8]) -> Result<(), GuardError> {
    measure(api_key, api_version, body).map(|_| ())
}

/// Like [`check`], and returns the body's sizes.
pub fn measure(api_key: i16, api_version: i16, body: &[u8]) -> Result<Measured, GuardError> {
    measure_message(definitions::request(api_key), api_key, api_version, body)
}

/// Like [`measure`], but replaces invalid UTF-8 in the body's strings as Java does. The new body counts as decoded bytes.
pub fn admit(api_key: i16, api_version: i16, body: &mut BytesMut) -> Result<Measured, GuardError> {
    match measure(api_key, api_version, body) {
        Err(GuardError::InvalidUtf8 { .. }) => replace_invalid_utf8(api_key, api_version, body),
        measured => measured,
    }
}

#[cold]
fn replace_invalid_utf8(key: i16, version: i16, body: &mut BytesMut) -> Result<Measured, GuardError> {
    let program = definitions::request(key).and_then(|message| compiled(message, version));
    let program = program.ok_or(GuardError::UnknownVersion { key, version })?;
    let (repaired, decoded_bytes) = walk::repair(program, body, decoded_limit(body.len()))?;
    *body = repaired;
    Ok(Measured { body_bytes: body.len(), decoded_bytes })
}

/// Checks the body of a response from another broker.
pub fn check_response(api_key: i16, api_version: i16, body: &[u8]) -> Result<(), GuardError> {
    measure_message(definitions::response(api_key), api_key, api_version, body).map(|_| ())
}

/// Checks the header at the start of a request and returns its length, where the body begins.
///
/// See [`definitions::request_header_version`].
pub fn check_header(header_version: i16, request: &[u8]) -> Result<usize, GuardError> {
    static HEADER: OnceLock<Option<&'static Message>> = OnceLock::new();
    let header = *HEADER.get_or_init(|| definitions::named("RequestHeader"));
    measure_message(header, NO_KEY, header_version, request).map(|measured| measured.body_bytes)
}

/// Checks the header at the start of a response and returns its length.
///
/// See [`definitions::response_header_version`].
pub fn check_response_header(header_version: i16, response: &[u8]) -> Result<usize, GuardError> {
    static HEADER: OnceLock<Option<&'static Message>> = OnceLock::new();
    let header = *HEADER.get_or_init(|| definitions::named("ResponseHeader"));
    measure_message(header, NO_KEY, header_version, response).map(|measured| measured.body_bytes)
}

/// Checks any other message by its name: `ConsumerProtocolSubscription` and its like, which clients send as bytes.
pub fn check_named(name: &str, version: i16, bytes: &[u8]) -> Result<(), GuardError> {
    measure_message(definitions::named(name), NO_KEY, version, bytes).map(|_| ())
}

const NO_KEY: i16 = -1;

fn measure_message(
    message: Option<&'static Message>,
    key: i16,
    version: i16,
    bytes: &[u8],
) -> Result<Measured, GuardError> {
    match message.and_then(|message| compiled(message, version)) {
        Some(program) => walk::measure(program, bytes, decoded_limit(bytes.len())),
        None => Err(GuardError::UnknownVersion { key, version }),
    }
}

/// The program of a message's version, compiled at its first use.
fn compiled(message: &'static Message, version: i16) -> Option<&'static Program> {
    /// A message's programs, the first for its first version.
    type Versions = Box<[OnceLock<Program>]>;
    static PROGRAMS: OnceLock<Box<[Versions]>> = OnceLock::new();
    if !message.versions.contains(version) {
        return None;
    }
    let programs = PROGRAMS.get_or_init(|| {
        let slots = |message: &Message| message.versions.iter().map(|_| OnceLock::new()).collect();
        definitions::messages().iter().map(slots).collect()
    });
    let version_index = usize::try_from(version - message.versions.first).ok()?;
    let program = programs.get(message.index)?.get(version_index)?;
    Some(program.get_or_init(|| Program::compile(message, version)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_grows_with_the_frame_between_its_floor_and_its_ceiling() {
        assert_eq!(decoded_limit(0), 256 * 1024);
        assert_eq!((usual_decoded_bytes(100_000), decoded_limit(100_000)), (800_000, 12_800_000));
        assert_eq!(decoded_limit(100 * 1024 * 1024), 32 * 1024 * 1024);
        assert_eq!(decoded_limit(usize::MAX), 32 * 1024 * 1024);
    }

    #[test]
    fn four_bytes_cannot_ask_for_all_memory() {
        let error = check(3, 0, &i32::MAX.to_be_bytes()).unwrap_err();
        assert_eq!(error, GuardError::TooManyElements { at: 0, count: i32::MAX as usize, left: 0 });
    }

    #[test]
    fn arrays_and_tagged_fields_have_kafkas_limits() {
        // DescribeLogDirs v1: one topic without a name, and its partitions.
        let partitions = |count: u32| {
            let mut body = vec![0, 0, 0, 1, 0, 0];
            body.extend(count.to_be_bytes());
            body.resize(body.len() + 4 * count as usize, 0);
            check(35, 1, &body)
        };
        assert_eq!(partitions(1_000_000), Ok(()));
        assert_eq!(partitions(1_000_001), Err(GuardError::CountAboveLimit { at: 6, count: 1_000_001, max: 1_000_000 }));

        // ListGroups v3 has only tagged fields. The varints are 10,000 and 10,001.
        let tags = |count: [u8; 2]| check(16, 3, &[count.to_vec(), vec![0; 2 * 10_001]].concat());
        assert_eq!(tags([0x90, 0x4e]), Ok(()));
        assert_eq!(tags([0x91, 0x4e]), Err(GuardError::CountAboveLimit { at: 0, count: 10_001, max: 10_000 }));
    }

    #[test]
    fn invalid_utf8_is_replaced_with_new_lengths() {
        let admitted = |version, body: &[u8]| {
            let mut body = BytesMut::from(body);
            admit(42, version, &mut body).map(|_| body.to_vec())
        };
        // DeleteGroups has an array of strings.
        let expected = "\0\0\0\x03\0\x04a\u{fffd}\0\x01b\0\x03\u{fffd}";
        assert_eq!(admitted(0, b"\0\0\0\x03\0\x02a\xfc\0\x01b\0\x01\xff"), Ok(expected.into()));
        let expected = [&[2, 0x97, 1], "\u{fffd}".repeat(50).as_bytes(), &[0]].concat();
        assert_eq!(admitted(2, &[&[2, 51][..], &[0xff; 50], &[0]].concat()), Ok(expected));

        // No record and no response could hold this string.
        let long = [&[0, 0, 0, 1, 0x30, 0][..], &[0xff; 0x3000]].concat();
        assert_eq!(admitted(0, &long), Err(GuardError::StringTooLong { at: 4, length: 0x9000 }));
        let many = [vec![0, 0, 8, 0], [&[0x20, 0][..], &[0xff; 0x2000]].concat().repeat(0x800)].concat();
        assert!(matches!(admitted(0, &many), Err(GuardError::DecodedTooLarge { .. })));
    }

    #[test]
    fn unknown_versions_have_no_schema() {
        assert_eq!(check(3, 99, &[]), Err(GuardError::UnknownVersion { key: 3, version: 99 }));
        assert_eq!(check(-7, 0, &[]), Err(GuardError::UnknownVersion { key: -7, version: 0 }));
    }

    #[test]
    fn the_header_ends_where_its_tagged_fields_end() {
        let header = [0, 18, 0, 4, 0, 0, 0, 1, 0, 1, b'x', 1, 9, 2, 0xaa, 0xbb];
        let with_body = [&header[..], &[1, 2, 3]].concat();
        assert_eq!(check_header(2, &with_body), Ok(header.len()));
        assert_eq!(check_header(1, &with_body), Ok(11));
        assert!(check_header(2, &header[..15]).is_err());
        assert_eq!(check_response_header(1, &[0, 0, 0, 1, 0, 7]), Ok(5));
        assert_eq!(check_response_header(0, &[0, 0, 0, 1, 0, 7]), Ok(4));
    }

    #[test]
    fn duplicate_and_unknown_tags_pass_and_misplaced_ones_do_not() {
        // ConsumerGroupDescribe v0: no groups, no authorized operations, then tagged fields.
        check(69, 0, &[1, 0, 3, 9, 1, 0, 9, 0, 5, 1, 0]).unwrap();
        // Fetch v12 knows tag 0; tag 1 (the replica's state) belongs to v15 and later.
        let mut fetch = vec![0; 4 + 4 + 4 + 4 + 1 + 4 + 4];
        fetch.extend([1, 1, 1]);
        let tagged = |tags: &[u8]| [&fetch, tags].concat();
        check(1, 12, &tagged(&[1, 0, 2, 2, b'c'])).unwrap();
        let error = check(1, 12, &tagged(&[1, 1, 1, 0])).unwrap_err();
        assert_eq!(error, GuardError::TagNotValid { at: fetch.len() + 1, tag: 1 });
    }

    #[test]
    fn a_subscription_inside_a_join_group_is_checked_by_name() {
        assert!(check_named("ConsumerProtocolSubscription", 0, &[0x7f, 0xff, 0xff, 0xff]).is_err());
        check_named("ConsumerProtocolSubscription", 0, &[0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff]).unwrap();
    }
}
