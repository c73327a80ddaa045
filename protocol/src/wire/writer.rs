use bytes::{BufMut, BytesMut};
use uuid::Uuid;

use super::{Encoding, put_uvarint, uvarint_bytes};

/// Maximum length of a string that Kafka writes or reads, in both encodings.
pub const STRING_BYTES_MAX: usize = i16::MAX as usize;

/// A string is longer than [`STRING_BYTES_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a string of {0} bytes is too long to be serialized")]
pub struct StringTooLong(pub usize);

/// Appends values to a buffer, as Kafka's generated messages do. Unless the caller has checked the lengths of its strings, it
/// must call [`Writer::finish`].
#[derive(Debug)]
pub struct Writer<'a> {
    bytes: &'a mut BytesMut,
    encoding: Encoding,
    error: Option<StringTooLong>,
}

impl<'a> Writer<'a> {
    pub fn new(bytes: &'a mut BytesMut, encoding: Encoding) -> Self {
        Writer { bytes, encoding, error: None }
    }

    /// Ends the writing.
    ///
    /// # Errors
    /// If a string was too long. The caller must then discard the bytes.
    pub fn finish(self) -> Result<(), StringTooLong> {
        self.error.map_or(Ok(()), Err)
    }

    pub fn unsigned_varint(&mut self, value: u32) {
        put_uvarint(self.bytes, value);
    }

    /// Bytes as they are.
    pub fn raw(&mut self, bytes: &[u8]) {
        self.bytes.put_slice(bytes);
    }

    pub fn boolean(&mut self, value: bool) {
        self.bytes.put_u8(u8::from(value));
    }

    pub fn int8(&mut self, value: i8) {
        self.bytes.put_i8(value);
    }

    pub fn int16(&mut self, value: i16) {
        self.bytes.put_i16(value);
    }

    pub fn uint16(&mut self, value: u16) {
        self.bytes.put_u16(value);
    }

    pub fn int32(&mut self, value: i32) {
        self.bytes.put_i32(value);
    }

    pub fn int64(&mut self, value: i64) {
        self.bytes.put_i64(value);
    }

    pub fn uuid(&mut self, value: Uuid) {
        self.raw(value.as_bytes());
    }

    /// A string of more than [`STRING_BYTES_MAX`] makes [`Writer::finish`] fail.
    pub fn string(&mut self, value: &str) {
        if value.len() > STRING_BYTES_MAX {
            self.error = Some(StringTooLong(value.len()));
        }
        match self.encoding {
            Encoding::Plain => self.int16(i16::try_from(value.len()).unwrap_or(-1)),
            Encoding::Flexible => self.unsigned_varint(value.len() as u32 + 1),
        }
        self.raw(value.as_bytes());
    }

    pub fn nullable_string(&mut self, value: Option<&str>) {
        match (value, self.encoding) {
            (Some(value), _) => self.string(value),
            (None, Encoding::Plain) => self.int16(-1),
            (None, Encoding::Flexible) => self.unsigned_varint(0),
        }
    }

    pub(crate) fn length(&mut self, length: usize) {
        match self.encoding {
            Encoding::Plain => self.int32(length as i32),
            Encoding::Flexible => self.unsigned_varint(length as u32 + 1),
        }
    }

    pub fn bytes(&mut self, value: &[u8]) {
        self.length(value.len());
        self.raw(value);
    }

    pub fn array<T>(
        &mut self,
        values: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
        mut write: impl FnMut(&mut Self, T),
    ) {
        let values = values.into_iter();
        self.length(values.len());
        for value in values {
            write(self, value);
        }
    }

    pub fn null_array(&mut self) {
        match self.encoding {
            Encoding::Plain => self.int32(-1),
            Encoding::Flexible => self.unsigned_varint(0),
        }
    }

    pub fn int32s(&mut self, values: &[i32]) {
        self.length(values.len());
        let start = self.bytes.len();
        self.bytes.put_bytes(0, size_of_val(values));
        for (slot, value) in self.bytes[start..].as_chunks_mut::<4>().0.iter_mut().zip(values) {
            *slot = value.to_be_bytes();
        }
    }

    pub fn uuids(&mut self, values: &[Uuid]) {
        self.array(values, |writer, value| writer.uuid(*value));
    }

    /// Ends a struct. Add its tagged fields to the result, in ascending order of their tags. The plain encoding has
    /// none.
    pub fn tagged_fields(&mut self) -> TaggedFields<'_, 'a> {
        let count_at = self.bytes.len();
        if self.encoding == Encoding::Flexible {
            self.bytes.put_u8(0);
        }
        TaggedFields { writer: self, count_at, above: 0 }
    }

    /// Ends a struct that has no tagged fields to write.
    pub fn no_tagged_fields(&mut self) {
        self.tagged_fields();
    }
}

/// The tagged fields at the end of a struct.
#[derive(Debug)]
pub struct TaggedFields<'w, 'a> {
    writer: &'w mut Writer<'a>,
    /// The position of the field count, which takes one byte.
    count_at: usize,
    /// No lower tag may follow.
    above: u32,
}

impl TaggedFields<'_, '_> {
    /// Adds the field when `set`.
    pub fn field_if(&mut self, set: bool, tag: u32, write: impl FnOnce(&mut Writer<'_>)) {
        if !set || self.writer.encoding == Encoding::Plain {
            return;
        }
        debug_assert!(tag >= self.above && tag < 0x80, "tags ascend, and their number fits one byte");
        self.above = tag + 1;
        self.writer.bytes[self.count_at] += 1;
        self.writer.unsigned_varint(tag);
        let length_at = self.writer.bytes.len();
        self.writer.bytes.put_u8(0);
        write(self.writer);
        self.writer.close_length(length_at);
    }
}

impl Writer<'_> {
    /// Writes the number of bytes after `length_at` as a varint at that position, where one byte is reserved for it.
    fn close_length(&mut self, length_at: usize) {
        let end = self.bytes.len();
        let length = (end - length_at - 1) as u32;
        let more = uvarint_bytes(length) - 1;
        if more > 0 {
            self.bytes.put_bytes(0, more);
            self.bytes.copy_within(length_at + 1..end, length_at + 1 + more);
        }
        put_uvarint(&mut &mut self.bytes[length_at..=length_at + more], length);
    }
}

#[cfg(test)]
mod tests {
    use super::super::Reader;
    use super::*;

    #[test]
    fn a_tagged_field_may_be_of_any_length() {
        for length in [0, 1, 126, 127, 128, 129, 16_383, 16_384, 70_000] {
            let mut bytes = BytesMut::new();
            let mut writer = Writer::new(&mut bytes, Encoding::Flexible);
            let mut tagged = writer.tagged_fields();
            tagged.field_if(true, 0, |field| field.raw(&vec![7; length]));
            tagged.field_if(false, 1, |field| field.int8(1));
            tagged.field_if(true, 5, |field| field.int8(9));
            let mut seen = Vec::new();
            let mut reader = Reader::new(&bytes, Encoding::Flexible);
            let see = |tag, field: &mut Reader<'_>| {
                seen.push((tag, field.remaining()));
                Ok(())
            };
            reader.tagged_fields(see).unwrap();
            assert_eq!((seen, reader.remaining()), (vec![(0, length), (5, 1)], 0));
        }
    }

    #[test]
    fn a_string_that_kafka_cannot_read_is_an_error() {
        for encoding in [Encoding::Plain, Encoding::Flexible] {
            for (length, expected) in [(32_767, Ok(())), (32_768, Err(StringTooLong(32_768)))] {
                let mut bytes = BytesMut::new();
                let mut writer = Writer::new(&mut bytes, encoding);
                writer.string(&"x".repeat(length));
                writer.string("short");
                assert_eq!(writer.finish(), expected, "{encoding:?}");
            }
        }
    }

    #[test]
    fn both_encodings_say_null() {
        for encoding in [Encoding::Plain, Encoding::Flexible] {
            let mut bytes = BytesMut::new();
            let mut writer = Writer::new(&mut bytes, encoding);
            writer.nullable_string(None);
            writer.null_array();
            let mut reader = Reader::new(&bytes, encoding);
            assert_eq!((reader.nullable_string(), reader.nullable_int32s()), (Ok(None), Ok(None)), "{encoding:?}");
        }
    }
}
