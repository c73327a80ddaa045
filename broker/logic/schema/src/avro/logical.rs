//! Logical types as people read them: dates and times in ISO 8601, decimals as numbers, UUIDs as text.
//!
//! An unknown or invalid logical type is ignored, as Avro's specification demands.

use jiff::civil::{Date, DateTime, Time};
use jiff::{SignedDuration, Timestamp};

use super::Kind;
use crate::Json;
use crate::wire::SchemaId;

/// Maximum size of a decimal, because converting one takes quadratic time.
const DECIMAL_BYTES_MAX: usize = 128;
/// A decimal with this many digits always fits into `DECIMAL_BYTES_MAX`.
const DECIMAL_DIGITS_MAX: usize = 300;
const DURATION_KEYS: [&str; 3] = ["months", "days", "milliseconds"];
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const DAY_SECONDS: i64 = 86_400;

/// A logical type. Times and timestamps hold the number of digits in their fraction of a second.
#[derive(Debug, Clone, Copy)]
pub(super) enum Logical {
    Date,
    Time(usize),
    Timestamp(usize),
    LocalTimestamp(usize),
    Decimal { precision: usize, scale: usize },
    Uuid,
    Duration,
}

impl Logical {
    pub(super) fn of(kind: &Kind, json: &Json) -> Option<Self> {
        Some(match (json.get("logicalType")?.as_str()?, kind) {
            ("date", Kind::Int) => Self::Date,
            ("time-millis", Kind::Int) => Self::Time(3),
            ("time-micros", Kind::Long) => Self::Time(6),
            ("timestamp-millis", Kind::Long) => Self::Timestamp(3),
            ("timestamp-micros", Kind::Long) => Self::Timestamp(6),
            ("timestamp-nanos", Kind::Long) => Self::Timestamp(9),
            ("local-timestamp-millis", Kind::Long) => Self::LocalTimestamp(3),
            ("local-timestamp-micros", Kind::Long) => Self::LocalTimestamp(6),
            ("local-timestamp-nanos", Kind::Long) => Self::LocalTimestamp(9),
            ("uuid", Kind::Fixed(16)) => Self::Uuid,
            ("duration", Kind::Fixed(12)) => Self::Duration,
            ("decimal", Kind::Bytes | Kind::Fixed(..=DECIMAL_BYTES_MAX)) => {
                let precision = json.get("precision")?.as_number().filter(|precision| *precision > 0)?;
                let scale = json.get("scale").map_or(Some(0), Json::as_number)?;
                let bits = if let Kind::Fixed(size) = kind { 8.0 * *size as f64 - 1.0 } else { f64::INFINITY };
                let is_valid =
                    scale <= DECIMAL_DIGITS_MAX.min(precision) && precision as f64 <= bits * std::f64::consts::LOG10_2;
                is_valid.then_some(Self::Decimal { precision, scale })?
            }
            _ => return None,
        })
    }

    /// Describes the input that [`Self::parse_number`] or [`Self::parse_bytes`] accepts, for an error message.
    pub(super) fn expected(self) -> String {
        match self {
            Self::Date => "a date such as \"2024-01-31\"".to_owned(),
            Self::Time(digits) => format!("a time such as \"12:30:00.{:0digits$}\"", 0),
            Self::Timestamp(digits) => format!("a time such as \"2024-01-31T12:30:00.{:0digits$}Z\"", 0),
            Self::LocalTimestamp(digits) => format!("a time such as \"2024-01-31T12:30:00.{:0digits$}\"", 0),
            Self::Decimal { precision, scale } => {
                format!("a number with at most {} digits before the point and {scale} after it", precision - scale)
            }
            Self::Uuid => "a UUID".to_owned(),
            Self::Duration => "an object with months, days and milliseconds".to_owned(),
        }
    }

    /// `None` beyond the years -9999 to 9999, or beyond a day.
    pub(super) fn show_number(self, number: i64) -> Option<String> {
        let elapsed = |digits: usize| SignedDuration::from_nanos_i128(number as i128 * nanoseconds(digits));
        Some(match self {
            Self::Date => {
                EPOCH.checked_add(SignedDuration::from_secs(number.checked_mul(DAY_SECONDS)?)).ok()?.date().to_string()
            }
            Self::Time(digits) => format!("{:.digits$}", Time::midnight().checked_add(elapsed(digits)).ok()?),
            Self::Timestamp(digits) => format!("{:.digits$}", Timestamp::from_duration(elapsed(digits)).ok()?),
            Self::LocalTimestamp(digits) => format!("{:.digits$}", EPOCH.checked_add(elapsed(digits)).ok()?),
            Self::Decimal { .. } | Self::Uuid | Self::Duration => return None,
        })
    }

    /// `None` also for a time that would be rounded.
    pub(super) fn parse_number(self, text: &str) -> Option<i64> {
        let (elapsed, unit) = match self {
            Self::Date => {
                let date = text.parse::<Date>().ok().filter(|_| !text.contains(':'))?;
                (date.duration_since(EPOCH.date()), DAY_SECONDS as i128 * nanoseconds(0))
            }
            Self::Time(digits) => (text.parse::<Time>().ok()?.duration_since(Time::midnight()), nanoseconds(digits)),
            Self::Timestamp(digits) => (text.parse::<Timestamp>().ok()?.as_duration(), nanoseconds(digits)),
            Self::LocalTimestamp(digits) => (text.parse::<DateTime>().ok()?.duration_since(EPOCH), nanoseconds(digits)),
            Self::Decimal { .. } | Self::Uuid | Self::Duration => return None,
        };
        (elapsed.as_nanos() / unit).try_into().ok().filter(|_| elapsed.as_nanos() % unit == 0)
    }

    /// `None` for a decimal that is too long.
    pub(super) fn show_bytes(self, bytes: &[u8]) -> Option<Json> {
        match self {
            Self::Decimal { scale, .. } if bytes.len() <= DECIMAL_BYTES_MAX => {
                Some(Json::Number(decimal_text(bytes, scale)))
            }
            Self::Uuid => Some(Json::String(SchemaId::Guid(bytes.try_into().ok()?).to_string())),
            Self::Duration => {
                let parts = bytes.as_chunks().0.iter().map(|part| i64::from(u32::from_le_bytes(*part)).into());
                Some(Json::Object(DURATION_KEYS.map(str::to_owned).into_iter().zip(parts).collect()))
            }
            _ => None,
        }
    }

    /// `size` is that of a fixed type.
    pub(super) fn parse_bytes(self, value: &Json, size: Option<usize>) -> Option<Vec<u8>> {
        match (self, value) {
            (Self::Decimal { precision, scale }, Json::Number(text) | Json::String(text)) => {
                let bytes = decimal_bytes(text, precision, scale)?;
                let padding = size.unwrap_or_default().saturating_sub(bytes.len());
                Some([vec![if is_negative(&bytes) { 0xff } else { 0 }; padding], bytes].concat())
            }
            (Self::Uuid, Json::String(text)) => {
                let digits = text.replace('-', "");
                let uuid =
                    u128::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 32 && !digits.starts_with('+'));
                Some(uuid?.to_be_bytes().to_vec())
            }
            (Self::Duration, Json::Object(members)) if members.len() == DURATION_KEYS.len() => {
                let parts = DURATION_KEYS.iter().map(|key| value.get(key)?.as_number().map(u32::to_le_bytes));
                Some(parts.collect::<Option<Vec<_>>>()?.concat())
            }
            _ => None,
        }
    }
}

/// The nanoseconds in one unit of a time with `digits` fractional digits.
fn nanoseconds(digits: usize) -> i128 {
    10_i128.pow(9 - digits as u32)
}

/// The bytes of a decimal are a big-endian number in two's complement.
fn is_negative(bytes: &[u8]) -> bool {
    bytes.first().is_some_and(|first| *first >= 0x80)
}

fn negate(bytes: &mut [u8]) {
    let mut carry = true;
    for byte in bytes.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(carry.into());
    }
}

fn decimal_text(bytes: &[u8], scale: usize) -> String {
    let mut rest = bytes.to_vec();
    if is_negative(bytes) {
        negate(&mut rest);
    }
    let mut reversed = Vec::new();
    while reversed.len() <= scale || rest.iter().any(|byte| *byte != 0) {
        let mut remainder = 0;
        for byte in &mut rest {
            let part = remainder * 256 + u32::from(*byte);
            (*byte, remainder) = ((part / 10) as u8, part % 10);
        }
        reversed.push(char::from(b'0' + remainder as u8));
    }
    if scale > 0 {
        reversed.insert(scale, '.');
    }
    reversed.extend(is_negative(bytes).then_some('-'));
    reversed.into_iter().rev().collect()
}

/// Encodes a decimal in as few bytes as possible. `None` if the number has too many digits.
fn decimal_bytes(text: &str, precision: usize, scale: usize) -> Option<Vec<u8>> {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = [whole, fraction].concat();
    if all.is_empty() || !all.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }

    // The unscaled number is `digits` and then `zeros`.
    let digits = all.trim_matches('0');
    let trailing = all.len() - all.trim_end_matches('0').len();
    let zeros = i64::from(exponent.parse::<i32>().ok()?) + (scale + trailing) as i64 - fraction.len() as i64;
    let zeros = if digits.is_empty() { 0 } else { usize::try_from(zeros).ok()? };
    if digits.len() + zeros > precision.min(DECIMAL_DIGITS_MAX) {
        return None;
    }

    let mut bytes = vec![0; digits.len() + zeros + 1];
    for digit in digits.bytes().chain(std::iter::repeat_n(b'0', zeros)) {
        let mut carry = u32::from(digit - b'0');
        for byte in bytes.iter_mut().rev() {
            carry += u32::from(*byte) * 10;
            (*byte, carry) = (carry as u8, carry >> 8);
        }
    }
    if text.starts_with('-') {
        negate(&mut bytes);
    }
    let spare = bytes.windows(2).take_while(|pair| matches!(pair, [0, 0..=0x7f] | [0xff, 0x80..=0xff])).count();
    Some(bytes.split_off(spare))
}
