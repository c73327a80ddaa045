//! Finds the few stored texts that may be another spelling of a schema, without parsing them.
//!
//! All spellings have the same names in them, whatever their order, white space and comments.

use std::array;

/// Keywords that one spelling has and another leaves out.
const OPTIONAL: &str = "type namespace order ascending aliases doc null true false syntax proto2 optional repeated \
                        message option map map_entry key value json_name packed to max";

/// The words of a text, each as one bit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Words([u64; 8]);

impl Words {
    /// All bits set, for a text whose words cannot be read.
    pub(crate) const ALL: Self = Self([u64::MAX; 8]);

    pub(crate) fn of(text: &str) -> Self {
        let mut bits = [0; 8];
        let mut rest = text.as_bytes();
        while let Some(first) = rest.first() {
            let length = rest.iter().take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_').count();
            if length > 0 && !first.is_ascii_digit() {
                let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x9E37_79B1).rotate_left(9);
                let hash = rest[..length].iter().fold(0, step) as usize;
                bits[hash / 64 % 8] |= 1 << (hash % 64);
            }
            let skipped = match rest {
                [b'\\', b'u', ..] => 6,
                [b'\\', ..] => 2,
                _ => length.max(1),
            };
            rest = rest.get(skipped..).unwrap_or_default();
        }
        Self(bits)
    }

    /// The words that every spelling of a schema must have, estimated from two spellings.
    pub(crate) fn required(one: Self, other: Self) -> Self {
        let optional = Self::of(OPTIONAL);
        Self(array::from_fn(|index| one.0[index] & other.0[index] & !optional.0[index]))
    }

    /// The number of words in addition to `required`. `None` if a required word is missing.
    pub(crate) fn beyond(&self, required: &Self) -> Option<u32> {
        let pairs = self.0.iter().zip(required.0);
        pairs.map(|(own, required)| (own & required == required).then(|| (own ^ required).count_ones())).sum()
    }
}
