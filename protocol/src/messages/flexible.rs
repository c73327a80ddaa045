//! Structs of Kafka's protocol, declared by their fields.
//!
//! [`flexible_structs!`](crate::flexible_structs) declares them. It serves our own messages, and the records of share and
//! streams groups. All their versions have the flexible encoding (KIP-482).

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::file_range::Chunk;
use crate::wire::{Encoding, Reader, WireError, Writer};

/// A value that a flexible struct can contain.
pub trait Field: Sized {
    /// Fewest bytes of a value in a flexible version. This bounds what a wrong count can allocate.
    const BYTES_MIN: usize = 1;

    /// Reads a value in this version of its message.
    ///
    /// # Errors
    /// The bytes are cut off or malformed.
    fn read(reader: &mut Reader<'_>, version: i16) -> Result<Self, WireError>;

    /// Appends the value.
    fn write(&self, sink: &mut Sink<'_>);

    /// Reads a value or null. A struct has a byte in front; strings and arrays say it in their length.
    ///
    /// # Errors
    /// As [`Field::read`].
    fn read_nullable(reader: &mut Reader<'_>, version: i16) -> Result<Option<Self>, WireError> {
        if reader.int8()? < 0 { Ok(None) } else { Self::read(reader, version).map(Some) }
    }

    /// Appends a value or null.
    fn write_nullable(value: Option<&Self>, sink: &mut Sink<'_>) {
        sink.writer().int8(if value.is_some() { 1 } else { -1 });
        if let Some(value) = value {
            value.write(sink);
        }
    }
}

/// Collects the bytes of a message. Records are not copied: the sink notes their positions.
#[derive(Debug)]
pub struct Sink<'a> {
    bytes: &'a mut BytesMut,
    version: i16,
    records: Vec<(usize, Vec<Chunk>)>,
}

impl<'a> Sink<'a> {
    /// A sink that appends to `bytes` in this flexible version.
    pub fn new(bytes: &'a mut BytesMut, version: i16) -> Self {
        Self { bytes, version, records: Vec::new() }
    }

    /// The version that is written.
    pub fn version(&self) -> i16 {
        self.version
    }

    /// Writes primitive values.
    pub fn writer(&mut self) -> Writer<'_> {
        Writer::new(self.bytes, Encoding::Flexible)
    }

    /// Appends a tagged field: its tag, its length and its value.
    pub fn tagged(&mut self, tag: u32, value: &impl Field) {
        let mut bytes = BytesMut::new();
        value.write(&mut Sink::new(&mut bytes, self.version));
        let mut writer = self.writer();
        writer.unsigned_varint(tag);
        writer.unsigned_varint(bytes.len() as u32);
        writer.raw(&bytes);
    }

    /// Number of bytes so far, records included.
    pub fn size(&self) -> usize {
        self.bytes.len() + self.records.iter().flat_map(|(_, chunks)| chunks).map(Chunk::len).sum::<usize>()
    }

    /// Takes all bytes out of the buffer, with the records inserted. The first four bytes become the frame's length.
    pub fn into_frame(self) -> Vec<Chunk> {
        let length = self.size().saturating_sub(4) as u32;
        if let Some(prefix) = self.bytes.first_chunk_mut() {
            *prefix = length.to_be_bytes();
        }
        self.into_chunks()
    }

    fn into_chunks(self) -> Vec<Chunk> {
        let (mut chunks, mut cut) = (Vec::with_capacity(2 * self.records.len() + 1), 0);
        for (position, records) in self.records {
            chunks.push(Chunk::Bytes(self.bytes.split_to(position - cut).freeze()));
            chunks.extend(records);
            cut = position;
        }
        chunks.push(Chunk::Bytes(self.bytes.split().freeze()));
        chunks
    }
}

/// Record batches. Those that were read from a message are one piece of memory.
#[derive(Clone, Debug, Default)]
pub struct Records(pub Vec<Chunk>);

impl Records {
    /// The batches of a message that was read; `None` for ranges of files.
    pub fn in_memory(&self) -> Option<Bytes> {
        match &self.0[..] {
            [] => Some(Bytes::new()),
            [Chunk::Bytes(bytes)] => Some(bytes.clone()),
            _ => None,
        }
    }
}

impl PartialEq for Records {
    fn eq(&self, other: &Self) -> bool {
        self.in_memory().is_some_and(|bytes| Some(bytes) == other.in_memory())
    }
}

impl Field for Records {
    fn read(reader: &mut Reader<'_>, _: i16) -> Result<Self, WireError> {
        let bytes = reader.bytes()?;
        Ok(Self(if bytes.is_empty() { Vec::new() } else { vec![bytes.into()] }))
    }

    fn write(&self, sink: &mut Sink<'_>) {
        let bytes: usize = self.0.iter().map(Chunk::len).sum();
        sink.writer().length(bytes);
        if bytes > 0 {
            sink.records.push((sink.bytes.len(), self.0.clone()));
        }
    }
}

macro_rules! primitives {
    ($($type:ty => $method:ident),*) => {$(
        impl Field for $type {
            const BYTES_MIN: usize = size_of::<Self>();

            fn read(reader: &mut Reader<'_>, _: i16) -> Result<Self, WireError> {
                reader.$method()
            }

            fn write(&self, sink: &mut Sink<'_>) {
                sink.writer().$method(*self);
            }
        }
    )*};
}

primitives!(bool => boolean, i8 => int8, i16 => int16, u16 => uint16, i32 => int32, i64 => int64, Uuid => uuid);

impl Field for Arc<str> {
    fn read(reader: &mut Reader<'_>, _: i16) -> Result<Self, WireError> {
        reader.string()
    }

    fn write(&self, sink: &mut Sink<'_>) {
        sink.writer().string(self);
    }

    fn read_nullable(reader: &mut Reader<'_>, _: i16) -> Result<Option<Self>, WireError> {
        reader.nullable_string()
    }

    fn write_nullable(value: Option<&Self>, sink: &mut Sink<'_>) {
        sink.writer().nullable_string(value.map(|text| &**text));
    }
}

/// Unlike an `Arc<str>`, it is not copied out of the frame.
impl Field for StrBytes {
    fn read(reader: &mut Reader<'_>, _: i16) -> Result<Self, WireError> {
        reader.nullable_str_bytes()?.ok_or(WireError::UnexpectedNull)
    }

    fn write(&self, sink: &mut Sink<'_>) {
        sink.writer().string(self);
    }

    fn read_nullable(reader: &mut Reader<'_>, _: i16) -> Result<Option<Self>, WireError> {
        reader.nullable_str_bytes()
    }

    fn write_nullable(value: Option<&Self>, sink: &mut Sink<'_>) {
        sink.writer().nullable_string(value.map(Self::as_str));
    }
}

impl<T: Field> Field for Vec<T> {
    fn read(reader: &mut Reader<'_>, version: i16) -> Result<Self, WireError> {
        Self::read_nullable(reader, version)?.ok_or(WireError::UnexpectedNull)
    }

    fn write(&self, sink: &mut Sink<'_>) {
        sink.writer().length(self.len());
        for value in self {
            value.write(sink);
        }
    }

    fn read_nullable(reader: &mut Reader<'_>, version: i16) -> Result<Option<Self>, WireError> {
        reader.nullable_array(T::BYTES_MIN, |reader| T::read(reader, version))
    }

    fn write_nullable(value: Option<&Self>, sink: &mut Sink<'_>) {
        match value {
            Some(values) => values.write(sink),
            None => sink.writer().null_array(),
        }
    }
}

impl<T: Field> Field for Option<T> {
    fn read(reader: &mut Reader<'_>, version: i16) -> Result<Self, WireError> {
        T::read_nullable(reader, version)
    }

    fn write(&self, sink: &mut Sink<'_>) {
        T::write_nullable(self.as_ref(), sink);
    }
}

/// Declares structs that implement [`Field`](crate::messages::flexible::Field). Their fields are listed in the order of Kafka's schema:
///
/// ```text
/// flexible_structs! {
///     pub struct Example {
///         partitions: Vec<i32>,
///         [until 0] short_lag: i32,
///         [since 1] lag: i64 = -1,
///     } + tagged {
///         0 => epoch: i32 = -1,
///     }
/// }
/// ```
///
/// Both bounds are inclusive. A field that its version lacks has its default. A tagged field that has its default is not written.
#[macro_export]
macro_rules! flexible_structs {
    ($(
        impl $name:ident {
            $($([since $since:literal])? $([until $until:literal])? $field:ident: $type:ty,)*
        } $(+ tagged {
            $($tag:literal => $tagged:ident: $tagged_type:ty $(= $tagged_default:expr)?,)*
        })?
    )*) => {$(
        impl $crate::messages::flexible::Field for $name {
            const BYTES_MIN: usize = 1 $(
                + <$type as $crate::messages::flexible::Field>::BYTES_MIN
                    $(* ($since == 0) as usize)? $(* ($until == i16::MAX) as usize)?
            )*;

            fn read(reader: &mut $crate::wire::Reader<'_>, version: i16) -> Result<Self, $crate::wire::WireError> {
                let mut value = Self::default();
                $(if true $(&& version >= $since)? $(&& version <= $until)? {
                    value.$field = $crate::messages::flexible::Field::read(reader, version)?;
                })*
                reader.tagged_fields(|_tag, _reader| {
                    $($(if _tag == $tag {
                        value.$tagged = $crate::messages::flexible::Field::read(_reader, version)?;
                    })*)?
                    Ok(())
                })?;
                Ok(value)
            }

            fn write(&self, sink: &mut $crate::messages::flexible::Sink<'_>) {
                $(if true $(&& sink.version() >= $since)? $(&& sink.version() <= $until)? {
                    $crate::messages::flexible::Field::write(&self.$field, sink);
                })*
                $($(let $tagged = self.$tagged != $crate::flexible_structs!(@default $tagged_type $(, $tagged_default)?);)*)?
                sink.writer().unsigned_varint(0 $($(+ u32::from($tagged))*)?);
                $($(if $tagged {
                    sink.tagged($tag, &self.$tagged);
                })*)?
            }
        }
    )*};
    ($(
        $(#[$note:meta])* $visibility:vis struct $name:ident {
            $($([since $since:literal])? $([until $until:literal])? $field:ident: $type:ty $(= $default:expr)?,)*
        } $(+ tagged {
            $($tag:literal => $tagged:ident: $tagged_type:ty $(= $tagged_default:expr)?,)*
        })?
    )*) => {$(
        $(#[$note])*
        #[derive(Clone, Debug, PartialEq)]
        #[allow(clippy::struct_field_names, reason = "named as in Kafka's schema")]
        $visibility struct $name {
            $(pub $field: $type,)*
            $($(pub $tagged: $tagged_type,)*)?
        }

        impl Default for $name {
            fn default() -> Self {
                Self {
                    $($field: $crate::flexible_structs!(@default $type $(, $default)?),)*
                    $($($tagged: $crate::flexible_structs!(@default $tagged_type $(, $tagged_default)?),)*)?
                }
            }
        }

        $crate::flexible_structs! {
            impl $name {
                $($([since $since])? $([until $until])? $field: $type,)*
            } $(+ tagged {
                $($tag => $tagged: $tagged_type $(= $tagged_default)?,)*
            })?
        }
    )*};
    (@default $type:ty) => { <$type>::default() };
    (@default $type:ty, $default:expr) => { $default };
}

/// Gives a request and its response the traits of the `kafka-protocol` crate.
macro_rules! flexible_api {
    ($key:literal, $min:literal..=$max:literal, $request:ident, $response:ident) => {
        flexible_api!(@message $request, $key, $min, $max, request_header_version);
        flexible_api!(@message $response, $key, $min, $max, response_header_version);

        impl kafka_protocol::protocol::Request for $request {
            const KEY: i16 = $key;
            type Response = $response;
        }
    };
    (@message $name:ident, $key:literal, $min:literal, $max:literal, $header_version:ident) => {
        const _: () = {
            use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
            use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, VersionRange};

            use super::flexible::{decode, encode, size};

            impl Message for $name {
                const VERSIONS: VersionRange = VersionRange { min: $min, max: $max };
                const DEPRECATED_VERSIONS: Option<VersionRange> = None;
            }

            impl HeaderVersion for $name {
                fn header_version(version: i16) -> i16 {
                    $crate::api::$header_version($key, version)
                }
            }

            impl Encodable for $name {
                fn encode<B: ByteBufMut>(&self, buffer: &mut B, version: i16) -> anyhow::Result<()> {
                    encode(self, version)?.iter().for_each(|bytes| buffer.put_slice(bytes));
                    Ok(())
                }

                fn compute_size(&self, version: i16) -> anyhow::Result<usize> {
                    Ok(size(self, version))
                }
            }

            impl Decodable for $name {
                fn decode<B: ByteBuf>(buffer: &mut B, version: i16) -> anyhow::Result<Self> {
                    let body = buffer.peek_bytes(0..buffer.remaining());
                    let (message, length) = decode(&body, version)?;
                    buffer.advance(length);
                    Ok(message)
                }
            }
        };
    };
}

pub(super) use flexible_api;

/// A message, and how many bytes it took.
pub(super) fn decode<T: Field>(bytes: &Bytes, version: i16) -> Result<(T, usize), WireError> {
    let mut reader = Reader::of_frame(bytes, Encoding::Flexible);
    Ok((T::read(&mut reader, version)?, bytes.len() - reader.remaining()))
}

/// The pieces of a message whose records are in memory.
pub(super) fn encode(message: &impl Field, version: i16) -> anyhow::Result<Vec<Bytes>> {
    let mut bytes = BytesMut::new();
    let mut sink = Sink::new(&mut bytes, version);
    message.write(&mut sink);
    let in_memory = |chunk| match chunk {
        Chunk::Bytes(bytes) => Ok(bytes),
        Chunk::File(_) => Err(anyhow::anyhow!("records in a file cannot be encoded into memory")),
    };
    sink.into_chunks().into_iter().map(in_memory).collect()
}

pub(super) fn size(message: &impl Field, version: i16) -> usize {
    let mut bytes = BytesMut::new();
    let mut sink = Sink::new(&mut bytes, version);
    message.write(&mut sink);
    sink.size()
}

#[cfg(test)]
mod tests {
    use kafka_protocol::protocol::{Decodable, Encodable, Request};
    use proptest::prelude::*;

    use super::super::{share_fetch, streams_group, write_txn_markers};
    use super::*;
    use crate::definitions::sample::{self, Sample, SiteKind};
    use crate::definitions::{self, Message};

    #[test]
    fn a_declared_struct_has_its_defaults() {
        flexible_structs! {
            struct Example {
                partitions: Vec<i32>,
                [since 1] lag: i64 = -1,
            } + tagged {
                0 => epoch: i32 = -1,
            }
        }
        assert_eq!(Example::default(), Example { partitions: Vec::new(), lag: -1, epoch: -1 });
    }

    /// These messages have no tagged fields, and forget the unknown ones of a sample.
    fn without_tags(sample: &Sample) -> Vec<u8> {
        let mut bytes = sample.bytes.clone();
        for site in sample.sites.iter().rev().filter(|site| site.kind == SiteKind::TagCount) {
            let mut reader = Reader::new(&bytes[site.range.start..], Encoding::Flexible);
            reader.skip_tagged_fields().unwrap();
            let end = bytes.len() - reader.remaining();
            bytes.splice(site.range.start..end, [0]);
        }
        bytes
    }

    fn check_message<T: Decodable + Encodable>(schema: &Message, version: i16) {
        for seed in 0..20 {
            let sample = sample::message(schema, version, seed);
            let mut body = Bytes::from(sample.bytes.clone());
            let (message, mut written) = (T::decode(&mut body, version).unwrap(), BytesMut::new());
            message.encode(&mut written, version).unwrap();
            assert!(body.is_empty());
            assert_eq!(
                (&written[..], message.compute_size(version).unwrap()),
                (&without_tags(&sample)[..], written.len())
            );

            let cut = Bytes::copy_from_slice(&sample.bytes[..sample.bytes.len() - 1]);
            assert!(T::decode(&mut cut.clone(), version).is_err());
        }
    }

    fn check<R: Request>() {
        assert_eq!(crate::api::valid_versions(R::KEY), Some(R::VERSIONS.min..=R::VERSIONS.max));
        for version in R::VERSIONS.min..=R::VERSIONS.max {
            check_message::<R>(definitions::request(R::KEY).unwrap(), version);
            check_message::<R::Response>(definitions::response(R::KEY).unwrap(), version);
        }
    }

    #[test]
    fn every_message_writes_back_the_samples_of_kafkas_schema() {
        check::<write_txn_markers::WriteTxnMarkersRequest>();
        check::<share_fetch::ShareFetchRequest>();
        check::<share_fetch::ShareAcknowledgeRequest>();
        check::<streams_group::StreamsGroupHeartbeatRequest>();
        check::<streams_group::StreamsGroupDescribeRequest>();
        check::<streams_group::StreamsGroupTopologyDescriptionUpdateRequest>();
    }

    proptest! {
        #[test]
        fn any_bytes_are_parsed_or_refused(bytes: Vec<u8>, version in 1_i16..=2) {
            let mut body = Bytes::from(bytes);
            let _ = write_txn_markers::WriteTxnMarkersRequest::decode(&mut body.clone(), version);
            let _ = share_fetch::ShareFetchRequest::decode(&mut body, version);
        }
    }

    #[test]
    fn a_version_has_only_its_own_fields() {
        flexible_structs! {
            struct Replaced {
                [until 1] old: i8,
                [since 2] new: i16,
            }
        }
        for (version, expected, read) in
            [(1, &[1, 0][..], Replaced { old: 1, new: 0 }), (2, &[0, 2, 0], Replaced { old: 0, new: 2 })]
        {
            assert_eq!(encode(&Replaced { old: 1, new: 2 }, version).unwrap().concat(), expected);
            assert_eq!(decode(&Bytes::copy_from_slice(expected), version), Ok((read, expected.len())));
        }
    }

    flexible_structs! {
        struct Tagged {
            id: i8,
        } + tagged {
            0 => epoch: i16 = -1,
            2 => names: Vec<Arc<str>>,
        }
    }

    #[test]
    fn a_tagged_field_is_written_only_if_it_differs_from_its_default() {
        for (value, expected) in [
            (Tagged::default(), &[0, 0][..]),
            (Tagged { id: 7, epoch: 0, names: Vec::new() }, &[7, 1, 0, 2, 0, 0]),
            (Tagged { id: 7, epoch: -1, names: vec!["a".into()] }, &[7, 1, 2, 3, 2, 2, b'a']),
        ] {
            assert_eq!(encode(&value, 0).unwrap().concat(), expected);
            assert_eq!(decode(&Bytes::copy_from_slice(expected), 0), Ok((value, expected.len())));
        }
    }
}
