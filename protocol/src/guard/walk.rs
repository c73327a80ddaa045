//! The walk of a program over bytes. It recurses no deeper than the message's structs are nested, and only a repair allocates.

use bytes::BytesMut;

use super::program::{Array, KnownTag, Null, Program, Step};
use super::{GuardError, Measured};
use crate::utf8::decode_as_java;
use crate::wire::{Encoding, STRING_BYTES_MAX, WireError, Writer, get_uvarint};

/// The decoder's fixed allocation besides structs: the reference count of the frame's buffer.
const DECODER_BYTES: usize = 64;
/// A `BTreeMap<i32, Bytes>` allocates a node for eleven with its first entry, and every node is at least about half full.
const FIRST_TAG_BYTES: usize = 416;
const NEXT_TAG_BYTES: usize = 100;
/// Kafka's readers refuse more elements in an array, and more tagged fields in a struct (`MessageUtil`).
const ELEMENTS_MAX: usize = 1_000_000;
const TAGGED_FIELDS_MAX: usize = 10_000;
/// A tagged field has a tag and a size.
const TAGGED_FIELD_BYTES_MIN: usize = 2;

/// Walks a program over `bytes`, letting the decoder allocate up to `limit`.
pub(super) fn measure(program: &Program, bytes: &[u8], limit: usize) -> Result<Measured, GuardError> {
    let mut walk = Walk { program, bytes, at: 0, decoded: DECODER_BYTES, limit, repair: None };
    walk.steps(0, program.steps.len())?;
    Ok(Measured { body_bytes: walk.at, decoded_bytes: walk.decoded })
}

/// As [`measure`]. Returns a copy of the message whose strings are valid UTF-8, and the decoded bytes including that copy.
pub(super) fn repair(program: &Program, bytes: &[u8], limit: usize) -> Result<(BytesMut, usize), GuardError> {
    let mut repair = Repair::default();
    let mut walk = Walk { program, bytes, at: 0, decoded: DECODER_BYTES, limit, repair: Some(&mut repair) };
    walk.charge(bytes.len())?;
    walk.steps(0, program.steps.len())?;

    let Walk { at, decoded, .. } = walk;
    repair.copy.extend_from_slice(&bytes[repair.copied..at]);
    Ok((repair.copy, decoded))
}

#[derive(Default)]
struct Repair {
    copy: BytesMut,
    /// The original bytes below this position have been copied.
    copied: usize,
}

struct Walk<'a> {
    program: &'a Program,
    bytes: &'a [u8],
    /// Never beyond the end of `bytes`.
    at: usize,
    decoded: usize,
    limit: usize,
    /// Without it, invalid UTF-8 is an error.
    repair: Option<&'a mut Repair>,
}

impl<'a> Walk<'a> {
    fn steps(&mut self, from: usize, to: usize) -> Result<(), GuardError> {
        let program = self.program;
        let mut next = from;
        while next < to {
            let step = program.steps[next];
            next += 1;
            match step {
                Step::Skip(bytes) => self.skip(bytes as usize)?,
                Step::String(null) => {
                    let at = self.at;
                    let length = i16::from_be_bytes(self.fixed()?);
                    if let Some(length) = signed(at, i32::from(length), null)? {
                        self.string(at, length, Encoding::Plain)?;
                    }
                }
                Step::CompactString(null) => {
                    let at = self.at;
                    if let Some(length) = self.compact(null)? {
                        self.string(at, length, Encoding::Flexible)?;
                    }
                }
                Step::Bytes(null) => {
                    let at = self.at;
                    let length = i32::from_be_bytes(self.fixed()?);
                    if let Some(length) = signed(at, length, null)? {
                        self.skip(length)?;
                    }
                }
                Step::CompactBytes(null) => {
                    if let Some(length) = self.compact(null)? {
                        self.skip(length)?;
                    }
                }
                Step::Array(array) => {
                    self.array(array, next)?;
                    next = array.end as usize;
                }
                Step::NullableStruct { end } => {
                    let at = self.at;
                    match i8::from_be_bytes(self.fixed()?) {
                        1 => {}
                        -1 => next = end as usize,
                        byte => return Err(GuardError::InvalidPresence { at, byte }),
                    }
                }
                Step::Tags { known_from, known_to, end } => {
                    self.tags(&program.known_tags[known_from as usize..known_to as usize])?;
                    next = end as usize;
                }
            }
        }
        Ok(())
    }

    fn array(&mut self, array: Array, element: usize) -> Result<(), GuardError> {
        let at = self.at;
        let count = if array.compact {
            self.compact(array.null)?
        } else {
            let count = i32::from_be_bytes(self.fixed()?);
            signed(at, count, array.null)?
        };
        let Some(count) = count else { return Ok(()) };
        // Counts are below 2^32 and elements small: no product here overflows 64 bits.
        let wire = count as u64 * u64::from(array.element_wire);
        if wire > self.left() as u64 {
            return Err(GuardError::TooManyElements { at, count, left: self.left() });
        }
        if count > ELEMENTS_MAX {
            return Err(GuardError::CountAboveLimit { at, count, max: ELEMENTS_MAX });
        }
        self.charge(count.saturating_mul(array.element_memory as usize))?;
        if array.fixed {
            return self.skip(wire as usize);
        }
        for _ in 0..count {
            self.steps(element, array.end as usize)?;
        }
        Ok(())
    }

    fn tags(&mut self, known: &'a [KnownTag]) -> Result<(), GuardError> {
        let at = self.at;
        let count = self.varint()? as usize;
        if count == 0 {
            return Ok(());
        }
        if count > self.left() / TAGGED_FIELD_BYTES_MIN {
            return Err(GuardError::TooManyElements { at, count, left: self.left() });
        }
        if count > TAGGED_FIELDS_MAX {
            return Err(GuardError::CountAboveLimit { at, count, max: TAGGED_FIELDS_MAX });
        }
        let mut unknown_before = false;
        for _ in 0..count {
            let at = self.at;
            let tag = self.varint()?;
            let size = self.varint()? as usize;
            match known.iter().find(|known| known.tag == tag) {
                // The declared size is ignored: Kafka and the crate read the value by its type.
                Some(KnownTag { steps: Some(steps), .. }) => {
                    // A longer string would falsify the size. Only brokers send strings in tagged fields.
                    let repair = self.repair.take();
                    self.steps(steps.start, steps.end)?;
                    self.repair = repair;
                }
                Some(KnownTag { steps: None, .. }) => return Err(GuardError::TagNotValid { at, tag }),
                None => {
                    self.charge(if unknown_before { NEXT_TAG_BYTES } else { FIRST_TAG_BYTES })?;
                    unknown_before = true;
                    self.skip(size)?;
                }
            }
        }
        Ok(())
    }

    fn string(&mut self, at: usize, length: usize, encoding: Encoding) -> Result<(), GuardError> {
        if length > STRING_BYTES_MAX {
            return Err(GuardError::StringTooLong { at, length });
        }
        let text = self.take(length)?;
        if std::str::from_utf8(text).is_ok() { Ok(()) } else { self.repair_string(at, text, encoding) }
    }

    /// Copies all bytes up to the string's length at `at`, and then the repaired string.
    #[cold]
    fn repair_string(&mut self, at: usize, invalid: &[u8], encoding: Encoding) -> Result<(), GuardError> {
        let repair = self.repair.as_mut().ok_or(GuardError::InvalidUtf8 { at })?;
        let text = decode_as_java(invalid);
        if text.len() > STRING_BYTES_MAX {
            return Err(GuardError::StringTooLong { at, length: text.len() });
        }

        repair.copy.extend_from_slice(&self.bytes[repair.copied..at]);
        Writer::new(&mut repair.copy, encoding).string(&text);
        repair.copied = self.at;
        self.charge(text.len())
    }

    fn charge(&mut self, memory: usize) -> Result<(), GuardError> {
        self.decoded = self.decoded.saturating_add(memory);
        if self.decoded > self.limit {
            return Err(GuardError::DecodedTooLarge { decoded: self.decoded, limit: self.limit });
        }
        Ok(())
    }

    /// A varint that holds a length plus one, zero being null.
    #[inline]
    fn compact(&mut self, null: Null) -> Result<Option<usize>, GuardError> {
        let at = self.at;
        match (self.varint()?, null) {
            (0, Null::Allowed) => Ok(None),
            (0, Null::Refused) => Err(GuardError::NullNotAllowed { at }),
            (plus_one, _) => Ok(Some(plus_one as usize - 1)),
        }
    }

    #[inline]
    fn varint(&mut self) -> Result<u32, GuardError> {
        match self.bytes.get(self.at) {
            Some(&byte) if byte < 0x80 => {
                self.at += 1;
                Ok(u32::from(byte))
            }
            _ => self.long_varint(),
        }
    }

    /// Bits beyond the 32nd are dropped, as Kafka and the crate do.
    fn long_varint(&mut self) -> Result<u32, GuardError> {
        let (at, mut rest) = (self.at, self.bytes.get(self.at..).unwrap_or_default());
        let value = get_uvarint(&mut rest);
        self.at = self.bytes.len() - rest.len();
        value.map_err(|error| match error {
            WireError::VarintTooLong => GuardError::VarintTooLong { at },
            _ => self.truncated(1),
        })
    }

    #[inline]
    fn fixed<const N: usize>(&mut self) -> Result<[u8; N], GuardError> {
        match self.bytes.get(self.at..).and_then(<[u8]>::first_chunk) {
            Some(bytes) => {
                self.at += N;
                Ok(*bytes)
            }
            None => Err(self.truncated(N)),
        }
    }

    #[inline]
    fn take(&mut self, length: usize) -> Result<&'a [u8], GuardError> {
        match self.bytes.get(self.at..).and_then(|left| left.get(..length)) {
            Some(bytes) => {
                self.at += length;
                Ok(bytes)
            }
            None => Err(self.truncated(length)),
        }
    }

    #[inline]
    fn skip(&mut self, length: usize) -> Result<(), GuardError> {
        self.take(length).map(|_| ())
    }

    fn left(&self) -> usize {
        self.bytes.len() - self.at
    }

    #[cold]
    fn truncated(&self, needed: usize) -> GuardError {
        GuardError::Truncated { at: self.at, needed, left: self.left() }
    }
}

/// A signed length, -1 being null.
#[inline]
fn signed(at: usize, length: i32, null: Null) -> Result<Option<usize>, GuardError> {
    match usize::try_from(length) {
        Ok(length) => Ok(Some(length)),
        Err(_) if length != -1 => Err(GuardError::NegativeLength { at, length }),
        Err(_) if null == Null::Refused => Err(GuardError::NullNotAllowed { at }),
        Err(_) => Ok(None),
    }
}
