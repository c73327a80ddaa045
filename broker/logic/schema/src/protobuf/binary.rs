//! The binary encoding: tags, varints and the scalar types.

use base64::Engine as _;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

use crate::Error;

/// An encoded value, as it follows a tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Raw<'a> {
    Varint(u64),
    Fixed64(u64),
    Bytes(&'a [u8]),
    /// The fields between a start tag and an end tag.
    Group(&'a [u8]),
    Fixed32(u32),
}

const GROUP_START: u8 = 3;
const GROUP_END: u8 = 4;

impl<'a> Raw<'a> {
    pub(super) fn wire_type(self) -> u8 {
        match self {
            Self::Varint(_) => 0,
            Self::Fixed64(_) => 1,
            Self::Bytes(_) => 2,
            Self::Group(_) => GROUP_START,
            Self::Fixed32(_) => 5,
        }
    }

    /// Empty for a number.
    pub(super) fn bytes(self) -> &'a [u8] {
        if let Self::Bytes(bytes) | Self::Group(bytes) = self { bytes } else { &[] }
    }

    /// Zero for bytes.
    pub(super) fn bits(self) -> u64 {
        match self {
            Self::Varint(bits) | Self::Fixed64(bits) => bits,
            Self::Fixed32(bits) => bits.into(),
            Self::Bytes(_) | Self::Group(_) => 0,
        }
    }

    pub(super) fn take(bytes: &mut &'a [u8], wire_type: u8) -> Result<Self, Error> {
        let mut take = |length: u64| {
            let length = usize::try_from(length).ok();
            length.and_then(|length| bytes.split_off(..length)).ok_or_else(cut_short)
        };
        let number = |bytes: &[u8]| bytes.iter().rev().fold(0, |bits, byte| bits << 8 | u64::from(*byte));
        match wire_type {
            1 => Ok(Self::Fixed64(number(take(8)?))),
            5 => Ok(Self::Fixed32(number(take(4)?) as u32)),
            0 => varint(bytes).map(Self::Varint),
            2 => {
                let length = usize::try_from(varint(bytes)?).ok();
                length.and_then(|length| bytes.split_off(..length)).map(Self::Bytes).ok_or_else(cut_short)
            }
            _ => Err(Error(format!("the wire type {wire_type} is not supported"))),
        }
    }

    /// Appends the value without a tag.
    pub(super) fn put(self, out: &mut Vec<u8>) {
        match self {
            Self::Varint(bits) => crate::varint::put(out, bits),
            Self::Fixed64(bits) => out.extend(bits.to_le_bytes()),
            Self::Fixed32(bits) => out.extend(bits.to_le_bytes()),
            Self::Group(bytes) => out.extend_from_slice(bytes),
            Self::Bytes(bytes) => {
                Self::Varint(bytes.len() as u64).put(out);
                out.extend_from_slice(bytes);
            }
        }
    }

    pub(super) fn put_field(self, number: i32, out: &mut Vec<u8>) {
        let tag = |wire_type: u8| Self::Varint((number as u64) << 3 | u64::from(wire_type));
        tag(self.wire_type()).put(out);
        self.put(out);
        if let Self::Group(_) = self {
            tag(GROUP_END).put(out);
        }
    }
}

/// Takes the next field's number and value.
pub(super) fn take_field<'a>(bytes: &mut &'a [u8]) -> Result<(i32, Raw<'a>), Error> {
    let (number, wire_type) = take_tag(bytes)?;
    if wire_type != GROUP_START {
        return Ok((number, Raw::take(bytes, wire_type)?));
    }
    let (start, mut depth) = (*bytes, 0_usize);
    loop {
        let length = start.len() - bytes.len();
        match take_tag(bytes)? {
            (_, GROUP_START) => depth += 1,
            (_, GROUP_END) if depth > 0 => depth -= 1,
            (end, GROUP_END) if end == number => return Ok((number, Raw::Group(&start[..length]))),
            (_, GROUP_END) => {
                return Err(Error(
                    "the start tag and the end tag of a Protobuf group have different field numbers".to_owned(),
                ));
            }
            (_, wire_type) => _ = Raw::take(bytes, wire_type)?,
        }
    }
}

/// Takes a field's number and wire type.
fn take_tag(bytes: &mut &[u8]) -> Result<(i32, u8), Error> {
    let tag = u32::try_from(varint(bytes)?).ok().filter(|tag| *tag >= 8);
    let tag = tag.ok_or_else(|| Error("the data has an invalid field number".to_owned()))?;
    Ok(((tag >> 3) as i32, tag as u8 & 7))
}

pub(super) fn varint(bytes: &mut &[u8]) -> Result<u64, Error> {
    let mut bits = 0;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first().ok_or_else(cut_short)?;
        bits |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(bits);
        }
    }
    Err(Error("a number has more than 10 bytes".to_owned()))
}

fn cut_short() -> Error {
    Error("the data ends inside a value".to_owned())
}

/// Takes both alphabets, with or without padding.
pub(super) fn from_base64(text: &str) -> Option<Vec<u8>> {
    const CONFIG: GeneralPurposeConfig =
        GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
    static ENGINES: [GeneralPurpose; 2] =
        [GeneralPurpose::new(&STANDARD, CONFIG), GeneralPurpose::new(&URL_SAFE, CONFIG)];
    ENGINES.iter().find_map(|engine| engine.decode(text).ok())
}

/// The type of a field, with its number in a descriptor.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Kind {
    Double = 1,
    Float = 2,
    Int64 = 3,
    Uint64 = 4,
    Int32 = 5,
    Fixed64 = 6,
    Fixed32 = 7,
    Bool = 8,
    String = 9,
    #[default]
    Message = 11,
    Bytes = 12,
    Uint32 = 13,
    Enum = 14,
    Sfixed32 = 15,
    Sfixed64 = 16,
    Sint32 = 17,
    Sint64 = 18,
}

pub(super) const SCALARS: [(Kind, &str); 15] = [
    (Kind::Double, "double"),
    (Kind::Float, "float"),
    (Kind::Int64, "int64"),
    (Kind::Uint64, "uint64"),
    (Kind::Int32, "int32"),
    (Kind::Fixed64, "fixed64"),
    (Kind::Fixed32, "fixed32"),
    (Kind::Bool, "bool"),
    (Kind::String, "string"),
    (Kind::Bytes, "bytes"),
    (Kind::Uint32, "uint32"),
    (Kind::Sfixed32, "sfixed32"),
    (Kind::Sfixed64, "sfixed64"),
    (Kind::Sint32, "sint32"),
    (Kind::Sint64, "sint64"),
];

impl Kind {
    pub(super) fn named(word: &str) -> Option<Self> {
        SCALARS.iter().find(|(_, name)| *name == word).map(|(kind, _)| *kind)
    }

    /// The name of a scalar type. `None` for other types.
    pub(super) fn name(self) -> Option<&'static str> {
        SCALARS.iter().find(|(kind, _)| *kind == self).map(|(_, name)| *name)
    }

    pub(super) fn zero(self) -> Raw<'static> {
        match self {
            Self::Double | Self::Fixed64 | Self::Sfixed64 => Raw::Fixed64(0),
            Self::Float | Self::Fixed32 | Self::Sfixed32 => Raw::Fixed32(0),
            Self::String | Self::Bytes | Self::Message => Raw::Bytes(&[]),
            _ => Raw::Varint(0),
        }
    }

    pub(super) fn is_packable(self) -> bool {
        !matches!(self.zero(), Raw::Bytes(_))
    }

    pub(super) fn is_map_key(self) -> bool {
        !matches!(self, Self::Double | Self::Float | Self::Bytes | Self::Message | Self::Enum)
    }

    /// A number or a bool as a `.proto` file spells it.
    pub(super) fn show(self, raw: Raw<'_>) -> String {
        let bits = raw.bits();
        let unzigzag = |bits: u64| ((bits >> 1) as i64 ^ -((bits & 1) as i64)).to_string();
        match self {
            Self::Double => format!("{:?}", f64::from_bits(bits)).to_ascii_lowercase(),
            Self::Float => format!("{:?}", f32::from_bits(bits as u32)).to_ascii_lowercase(),
            Self::Bool => (bits != 0).to_string(),
            Self::Int32 | Self::Sfixed32 | Self::Enum => (bits as i32).to_string(),
            Self::Int64 | Self::Sfixed64 => (bits as i64).to_string(),
            Self::Uint32 => (bits as u32).to_string(),
            Self::Sint32 => unzigzag(bits & 0xffff_ffff),
            Self::Sint64 => unzigzag(bits),
            _ => bits.to_string(),
        }
    }

    /// The reverse of [`Kind::show`].
    pub(super) fn parse(self, text: &str) -> Option<Raw<'static>> {
        let zigzag = |number: i64| Raw::Varint((number << 1 ^ number >> 63) as u64);
        Some(match self {
            Self::Double => Raw::Fixed64(text.parse::<f64>().ok()?.to_bits()),
            Self::Float => Raw::Fixed32(text.parse::<f32>().ok()?.to_bits()),
            Self::Bool => Raw::Varint(text.parse::<bool>().ok()?.into()),
            Self::Int32 | Self::Enum => Raw::Varint(text.parse::<i32>().ok()? as u64),
            Self::Int64 => Raw::Varint(text.parse::<i64>().ok()? as u64),
            Self::Uint32 => Raw::Varint(text.parse::<u32>().ok()?.into()),
            Self::Uint64 => Raw::Varint(text.parse().ok()?),
            Self::Sint32 => zigzag(text.parse::<i32>().ok()?.into()),
            Self::Sint64 => zigzag(text.parse().ok()?),
            Self::Fixed32 => Raw::Fixed32(text.parse().ok()?),
            Self::Fixed64 => Raw::Fixed64(text.parse().ok()?),
            Self::Sfixed32 => Raw::Fixed32(text.parse::<i32>().ok()? as u32),
            Self::Sfixed64 => Raw::Fixed64(text.parse::<i64>().ok()? as u64),
            Self::String | Self::Bytes | Self::Message => return None,
        })
    }
}
