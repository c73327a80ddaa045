//! Decodes Avro's binary encoding into human-readable JSON: unions without wrappers, readable logical types, and bytes
//! in base64.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use super::{Budget, Fault, Kind, Node, Schema, Types, print};
use crate::Json;
use crate::json::DEPTH_MAX;

/// Nulls and empty records have no bytes, so the payload alone does not limit the output.
const OUTPUT_BYTES_MIN: usize = 256 << 10;
const OUTPUT_BYTES_PER_BYTE: usize = 1 << 10;
const OUTPUT_BYTES_MAX: usize = 64 << 20;

pub(super) fn value(schema: &Schema, payload: &[u8]) -> Result<Json, Fault> {
    let budget = payload.len().saturating_mul(OUTPUT_BYTES_PER_BYTE).clamp(OUTPUT_BYTES_MIN, OUTPUT_BYTES_MAX);
    let mut decoder = Decoder { types: &schema.types, rest: payload, budget: Budget(budget) };
    let value = decoder.value(&schema.root, 0)?;
    match decoder.rest.len() {
        0 => Ok(value),
        left => Err(format!("{left} of {} bytes are left after the value", payload.len()).into()),
    }
}

struct Decoder<'a> {
    types: &'a Types,
    rest: &'a [u8],
    budget: Budget,
}

impl<'a> Decoder<'a> {
    fn value(&mut self, node: &Node, depth: usize) -> Result<Json, Fault> {
        if depth >= DEPTH_MAX {
            return Err("it is nested too deeply".into());
        }
        let mut node = self.types.resolve(node);
        if let Kind::Union(branches) = &node.kind {
            node = self.types.resolve(self.choice(branches, "branch")?);
        }
        let value = match &node.kind {
            Kind::Array(node) => {
                let mut items = Vec::new();
                while let count @ 1.. = self.block()? {
                    for _ in 0..count {
                        items.push(self.value(node, depth + 1).map_err(|fault| fault.in_item(items.len()))?);
                    }
                }
                Json::Array(items)
            }
            Kind::Map(node) => {
                let mut members = Vec::new();
                while let count @ 1.. = self.block()? {
                    for _ in 0..count {
                        let key = self.string()?;
                        members.push(self.member(key, node, depth)?);
                    }
                }
                Json::Object(members)
            }
            Kind::Record { fields, .. } => {
                let members = fields.iter().map(|field| self.member(&field.name, &field.node, depth));
                Json::Object(members.collect::<Result<_, _>>()?)
            }
            _ => self.scalar(node)?,
        };
        let length = if let Json::String(text) | Json::Number(text) = &value { text.len() } else { 0 };
        self.budget.spend(Budget::ITEM + length)?;
        Ok(value)
    }

    fn member(&mut self, key: &str, node: &Node, depth: usize) -> Result<(String, Json), Fault> {
        self.budget.spend(Budget::ITEM + key.len())?;
        Ok((key.to_owned(), self.value(node, depth + 1).map_err(|fault| fault.in_field(key))?))
    }

    fn scalar(&mut self, node: &Node) -> Result<Json, Fault> {
        let float = |number: f64, text| {
            if number.is_finite() { Json::Number(text) } else { Json::String(print::double(number)) }
        };
        Ok(match &node.kind {
            Kind::Boolean => match self.array()? {
                [byte @ (0 | 1)] => Json::Bool(byte == 1),
                [byte] => return Err(format!("the byte {byte} is not a boolean (0 or 1)").into()),
            },
            Kind::Int | Kind::Long => {
                let number = self.long()?;
                if matches!(node.kind, Kind::Int) && i32::try_from(number).is_err() {
                    return Err(format!("{number} is not an int: it needs more than 32 bits").into());
                }
                node.logical.and_then(|logical| logical.show_number(number)).map_or_else(|| number.into(), Json::String)
            }
            Kind::Float => {
                let number = f32::from_le_bytes(self.array()?);
                float(number.into(), format!("{number:?}"))
            }
            Kind::Double => {
                let number = f64::from_le_bytes(self.array()?);
                float(number, format!("{number:?}"))
            }
            Kind::Bytes | Kind::Fixed(_) => {
                let bytes = if let Kind::Fixed(size) = node.kind { self.take(size)? } else { self.bytes()? };
                let shown = node.logical.and_then(|logical| logical.show_bytes(bytes));
                shown.unwrap_or_else(|| Json::String(BASE64_STANDARD.encode(bytes)))
            }
            Kind::String => self.string()?.into(),
            Kind::Enum { symbols, .. } => self.choice(symbols, "symbol")?.as_str().into(),
            _ => Json::Null,
        })
    }

    fn choice<'b, T>(&mut self, choices: &'b [T], noun: &str) -> Result<&'b T, Fault> {
        let index = self.long()?;
        let choice = usize::try_from(index).ok().and_then(|index| choices.get(index));
        choice.ok_or_else(|| format!("there is no {noun} {index}").into())
    }

    /// The number of items in the next block. The block's size follows a negative number.
    fn block(&mut self) -> Result<u64, Fault> {
        let count = self.long()?;
        if count < 0 {
            self.long()?;
        }
        Ok(count.unsigned_abs())
    }

    fn string(&mut self) -> Result<&'a str, Fault> {
        str::from_utf8(self.bytes()?).map_err(|_| "the string is not UTF-8".into())
    }

    fn bytes(&mut self) -> Result<&'a [u8], Fault> {
        let length = usize::try_from(self.long()?).map_err(|_| "the length is negative")?;
        self.take(length)
    }

    fn long(&mut self) -> Result<i64, Fault> {
        let mut zigzag = 0;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < if shift == 63 { 2 } else { 0x80 } {
                return Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64));
            }
        }
        Err("the number has more than 64 bits".into())
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], Fault> {
        self.rest.split_off(..length).ok_or_else(|| "the bytes end too early".into())
    }
}
