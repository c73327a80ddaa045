//! The few pieces of DER that the libraries do not offer.

use x509_parser::asn1_rs::{Any, FromDer};

pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OBJECT_ID: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const EXPLICIT_0: u8 = 0xa0;
pub(crate) const EXPLICIT_1: u8 = 0xa1;

/// A value with this tag whose content is `parts`, one after the other.
pub(crate) fn value(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let mut value = vec![tag];
    if content.len() < 0x80 {
        value.push(content.len() as u8);
    } else {
        let length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
        value.push(0x80 | length.len() as u8);
        value.extend(length);
    }
    value.extend(content);
    value
}

/// The first byte of a value. `Any::tag` lacks the class and the flag for a constructed value.
pub(crate) fn identifier(any: &Any<'_>) -> u8 {
    (any.class() as u8) << 6 | u8::from(any.header.is_constructed()) << 5 | any.tag().0.min(0x1f) as u8
}

/// The bytes of a value that has been read.
pub(crate) fn encode(any: &Any<'_>) -> Vec<u8> {
    value(identifier(any), &[any.data])
}

/// The values that follow each other in `bytes`.
pub(crate) fn values(mut bytes: &[u8]) -> Option<Vec<Any<'_>>> {
    let mut values = Vec::new();
    while !bytes.is_empty() {
        let (rest, value) = Any::from_der(bytes).ok()?;
        values.push(value);
        bytes = rest;
    }
    Some(values)
}

/// The content of the field at `index` of a sequence.
pub(crate) fn field(sequence: &[u8], index: usize) -> Option<&[u8]> {
    let (_, sequence) = Any::from_der(sequence).ok()?;
    Some(values(sequence.data)?.get(index)?.data)
}
