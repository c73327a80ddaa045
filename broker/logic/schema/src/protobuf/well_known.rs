//! Built-in messages as people read them: times in ISO 8601, decimals as numbers, wrappers and `Struct` as plain JSON.
//!
//! A value beyond the range of its readable form stays an object with the message's fields.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;

use super::binary::from_base64;
use crate::Json;

pub(super) const VALUE: &str = "google.protobuf.Value";
pub(super) const ANY: &str = "google.protobuf.Any";
/// The JSON member that has the type URL of a decoded `Any`.
pub(super) const TYPE_URL: &str = "@type";
const TIMESTAMP: &str = "google.protobuf.Timestamp";
const DURATION: &str = "google.protobuf.Duration";
const DECIMAL: &str = "confluent.type.Decimal";
const SCALE_MAX: usize = 100;

type Members = Vec<(String, Json)>;

/// Whether a message can appear as something other than an object of its fields.
pub(super) fn has_readable_form(name: &str) -> bool {
    [ANY, VALUE, TIMESTAMP, DURATION, DECIMAL].contains(&name) || only_field(name).is_some()
}

/// The readable form of a decoded message.
pub(super) fn readable(name: &str, mut members: Members) -> Json {
    let special = match (name, &mut members[..]) {
        (TIMESTAMP, [(_, seconds), (_, nanos)]) => timestamp(seconds, nanos),
        (DURATION, [(_, seconds), (_, nanos)]) => duration(seconds, nanos),
        (DECIMAL, [(_, value), _, (_, scale)]) => decimal(value, scale),
        (VALUE, [(kind, _)]) if kind == "null_value" => Some(Json::Null),
        (_, [(field, value)]) if name == VALUE || only_field(name) == Some(field) => {
            Some(std::mem::replace(value, Json::Null))
        }
        _ => None,
    };
    special.unwrap_or(Json::Object(members))
}

/// The fields of the message, if `value` is its readable form.
pub(super) fn plain(name: &str, value: &Json) -> Option<Members> {
    let time =
        |seconds: i64, nanos: i32| vec![member("seconds", seconds.into()), member("nanos", (nanos as i64).into())];
    match (name, value) {
        (TIMESTAMP, Json::String(text)) => {
            let nanos = text.parse::<Timestamp>().ok()?.as_nanosecond();
            Some(time(nanos.div_euclid(1_000_000_000) as i64, nanos.rem_euclid(1_000_000_000) as i32))
        }
        (DURATION, Json::String(text)) => {
            let (digits, scale) = unscaled(text.strip_suffix('s')?)?;
            let nanos = digits.checked_mul(10_i128.pow(9_usize.checked_sub(scale)? as u32))?;
            Some(time((nanos / 1_000_000_000).try_into().ok()?, (nanos % 1_000_000_000) as i32))
        }
        (DECIMAL, Json::String(text) | Json::Number(text)) => {
            let (digits, scale) = unscaled(text)?;
            let spare_bits = digits.leading_zeros().max(digits.leading_ones()) - 1;
            Some(vec![
                member("value", Json::String(STANDARD.encode(&digits.to_be_bytes()[spare_bits as usize / 8..]))),
                member("precision", (digits.unsigned_abs().to_string().len() as i64).into()),
                member("scale", (scale as i64).into()),
            ])
        }
        (VALUE, Json::Null) => Some(vec![member("null_value", 0.into())]),
        (VALUE, Json::Bool(_)) => Some(vec![member("bool_value", value.clone())]),
        (VALUE, Json::Number(_)) => Some(vec![member("number_value", value.clone())]),
        (VALUE, Json::String(_)) => Some(vec![member("string_value", value.clone())]),
        (VALUE, Json::Array(_)) => Some(vec![member("list_value", value.clone())]),
        (VALUE, Json::Object(_)) => Some(vec![member("struct_value", value.clone())]),
        _ => Some(vec![member(only_field(name)?, value.clone())]),
    }
}

fn member(name: &str, value: Json) -> (String, Json) {
    (name.to_owned(), value)
}

/// The field that stands for the whole message.
fn only_field(name: &str) -> Option<&'static str> {
    match name.strip_prefix("google.protobuf.")? {
        "Struct" => Some("fields"),
        "ListValue" => Some("values"),
        "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value" | "Int32Value" | "UInt32Value" | "BoolValue"
        | "StringValue" | "BytesValue" => Some("value"),
        _ => None,
    }
}

fn timestamp(seconds: &Json, nanos: &Json) -> Option<Json> {
    let nanos = nanos.as_number().filter(|nanos| (0..1_000_000_000).contains(nanos))?;
    Some(Json::String(Timestamp::new(seconds.as_number()?, nanos).ok()?.to_string()))
}

fn duration(seconds: &Json, nanos: &Json) -> Option<Json> {
    let (seconds, nanos) = (seconds.as_number::<i64>()? as i128, nanos.as_number::<i32>()? as i128);
    let text = scaled(seconds * 1_000_000_000 + nanos, 9);
    Some(Json::String(format!("{}s", text.trim_end_matches('0').trim_end_matches('.'))))
}

/// The bytes are a big-endian number in two's complement.
fn decimal(value: &Json, scale: &Json) -> Option<Json> {
    let bytes = from_base64(value.as_str()?).filter(|bytes| bytes.len() <= 16)?;
    let sign = bytes.first().map_or(0, |first| i128::from(*first as i8 >> 7));
    let digits = bytes.iter().fold(sign, |digits, byte| digits << 8 | i128::from(*byte));
    Some(Json::Number(scaled(digits, scale.as_number().filter(|scale| *scale <= SCALE_MAX)?)))
}

/// Puts a point before the last `scale` digits.
fn scaled(digits: i128, scale: usize) -> String {
    let text = format!("{:01$}", digits.unsigned_abs(), scale + 1);
    let (whole, fraction) = text.split_at(text.len() - scale);
    format!("{}{whole}{}{fraction}", if digits < 0 { "-" } else { "" }, if scale > 0 { "." } else { "" })
}

fn unscaled(text: &str) -> Option<(i128, usize)> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    Some(([whole, fraction].concat().parse().ok()?, fraction.len()))
}
