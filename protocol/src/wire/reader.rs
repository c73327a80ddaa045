use std::sync::Arc;

use bytes::{Buf, Bytes};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::{Encoding, WireError, get_uvarint};

/// Takes values off the front of a slice. Nothing is allocated before its length is known to be there.
///
/// Source: `org.apache.kafka.common.protocol.ByteBufferAccessor` and what Kafka's generator writes around it.
#[derive(Debug)]
pub struct Reader<'a> {
    bytes: &'a [u8],
    encoding: Encoding,
    /// The buffer that contains `bytes`, if strings may share it.
    frame: Option<&'a Bytes>,
}

#[expect(clippy::missing_errors_doc, reason = "each reads a value or says with a WireError why there is none")]
impl<'a> Reader<'a> {
    pub fn new(bytes: &'a [u8], encoding: Encoding) -> Self {
        Reader { bytes, encoding, frame: None }
    }

    /// A reader whose [`StrBytes`] are slices of `frame`.
    pub(crate) fn of_frame(frame: &'a Bytes, encoding: Encoding) -> Self {
        Reader { bytes: frame, encoding, frame: Some(frame) }
    }

    /// How many bytes are left.
    pub fn remaining(&self) -> usize {
        self.bytes.len()
    }

    /// The next `length` bytes as they are.
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], WireError> {
        let (taken, rest) = self.bytes.split_at_checked(length).ok_or(WireError::UnexpectedEnd)?;
        self.bytes = rest;
        Ok(taken)
    }

    fn fixed<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        let (taken, rest) = self.bytes.split_first_chunk::<N>().ok_or(WireError::UnexpectedEnd)?;
        self.bytes = rest;
        Ok(*taken)
    }

    pub fn unsigned_varint(&mut self) -> Result<u32, WireError> {
        get_uvarint(&mut self.bytes)
    }

    pub fn boolean(&mut self) -> Result<bool, WireError> {
        Ok(self.fixed::<1>()? != [0])
    }

    pub fn int8(&mut self) -> Result<i8, WireError> {
        self.fixed().map(i8::from_be_bytes)
    }

    pub fn int16(&mut self) -> Result<i16, WireError> {
        self.fixed().map(i16::from_be_bytes)
    }

    pub fn uint16(&mut self) -> Result<u16, WireError> {
        self.fixed().map(u16::from_be_bytes)
    }

    pub fn int32(&mut self) -> Result<i32, WireError> {
        self.fixed().map(i32::from_be_bytes)
    }

    pub fn int64(&mut self) -> Result<i64, WireError> {
        self.fixed().map(i64::from_be_bytes)
    }

    pub fn uuid(&mut self) -> Result<Uuid, WireError> {
        self.fixed().map(Uuid::from_bytes)
    }

    /// Reads a length; `None` for null.
    fn length(&mut self, plain: impl FnOnce(&mut Self) -> Result<i32, WireError>) -> Result<Option<usize>, WireError> {
        Ok(match self.encoding {
            Encoding::Plain => usize::try_from(plain(self)?).ok(),
            Encoding::Flexible => self.unsigned_varint()?.checked_sub(1).map(|length| length as usize),
        })
    }

    /// Reads a string without copying it.
    pub fn nullable_str(&mut self) -> Result<Option<&'a str>, WireError> {
        let Some(length) = self.length(|reader| reader.int16().map(i32::from))? else { return Ok(None) };
        std::str::from_utf8(self.take(length)?).map(Some).map_err(|_| WireError::NotUtf8)
    }

    pub(crate) fn nullable_str_bytes(&mut self) -> Result<Option<StrBytes>, WireError> {
        let Some(length) = self.length(|reader| reader.int16().map(i32::from))? else { return Ok(None) };
        let text = self.take(length)?;
        let text = self.frame.map_or_else(|| Bytes::copy_from_slice(text), |frame| frame.slice_ref(text));
        StrBytes::from_utf8(text).map(Some).map_err(|_| WireError::NotUtf8)
    }

    /// Empty text costs no allocation.
    pub fn nullable_string(&mut self) -> Result<Option<Arc<str>>, WireError> {
        let text = self.nullable_str()?;
        Ok(text.map(|text| if text.is_empty() { Arc::default() } else { Arc::from(text) }))
    }

    pub fn string(&mut self) -> Result<Arc<str>, WireError> {
        self.nullable_string()?.ok_or(WireError::UnexpectedNull)
    }

    /// A copy of the bytes: they outlive what they were read from.
    pub fn bytes(&mut self) -> Result<Bytes, WireError> {
        let length = self.length(Reader::int32)?.ok_or(WireError::UnexpectedNull)?;
        self.take(length).map(Bytes::copy_from_slice)
    }

    /// Elements take at least `element_bytes` each, which bounds what a wrong count can allocate.
    pub fn nullable_array<T>(
        &mut self,
        element_bytes: usize,
        mut read: impl FnMut(&mut Self) -> Result<T, WireError>,
    ) -> Result<Option<Vec<T>>, WireError> {
        let Some(count) = self.length(Reader::int32)? else { return Ok(None) };
        let remaining = self.bytes.remaining();
        if count > remaining / element_bytes.max(1) {
            return Err(WireError::CountTooLarge { count, remaining });
        }
        let mut values = Vec::with_capacity(count);
        for _ in 0..count {
            values.push(read(self)?);
        }
        Ok(Some(values))
    }

    /// As [`Reader::nullable_array`].
    pub fn array<T>(
        &mut self,
        element_bytes: usize,
        read: impl FnMut(&mut Self) -> Result<T, WireError>,
    ) -> Result<Vec<T>, WireError> {
        self.nullable_array(element_bytes, read)?.ok_or(WireError::UnexpectedNull)
    }

    pub fn int32s(&mut self) -> Result<Vec<i32>, WireError> {
        self.array(4, Reader::int32)
    }

    pub fn nullable_int32s(&mut self) -> Result<Option<Vec<i32>>, WireError> {
        self.nullable_array(4, Reader::int32)
    }

    pub fn uuids(&mut self) -> Result<Vec<Uuid>, WireError> {
        self.array(16, Reader::uuid)
    }

    pub fn nullable_uuids(&mut self) -> Result<Option<Vec<Uuid>>, WireError> {
        self.nullable_array(16, Reader::uuid)
    }

    /// Calls `read` for every tagged field. Bytes that it leaves unread are skipped, so it can return `Ok(())` for an
    /// unknown tag.
    pub fn tagged_fields(
        &mut self,
        mut read: impl FnMut(u32, &mut Reader<'a>) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        if self.encoding == Encoding::Plain {
            return Ok(());
        }
        for _ in 0..self.unsigned_varint()? {
            let tag = self.unsigned_varint()?;
            let length = self.unsigned_varint()?;
            let bytes = self.take(length as usize)?;
            read(tag, &mut Reader { bytes, encoding: self.encoding, frame: self.frame })?;
        }
        Ok(())
    }

    pub fn skip_tagged_fields(&mut self) -> Result<(), WireError> {
        self.tagged_fields(|_, _| Ok(()))
    }
}
