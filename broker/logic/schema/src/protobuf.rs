//! Protocol Buffers: proto2, proto3, and the editions 2023 and 2024.
//!
//! `parser` reads a text and `descriptor` a FileDescriptorProto. Both give a `tree::File`, and `link` removes what differs between
//! them: the spelling of type names, options and defaults. Everything else works on the linked file.

mod binary;
mod built_in;
mod check;
mod compatibility;
mod decode;
mod descriptor;
mod encode;
mod features;
mod lexer;
mod link;
mod options;
mod parser;
mod printer;
#[cfg(test)]
mod tests;
mod tree;
mod unit;
mod well_known;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

pub(crate) use decode::by_numbers;

use crate::{Error, Incompatibility, Json, Origin, Parsed, Reference, TEXT_BYTES_MAX};
use printer::Purpose;
use tree::ImportKind;
use unit::Unit;

/// One `.proto` file with its imports.
#[derive(Debug)]
pub(crate) struct Schema(Arc<Unit>);

/// Estimates the memory of the declarations of a text or a descriptor.
pub(crate) fn weight(text: &str) -> usize {
    // Five bytes of a descriptor can declare a message.
    if !text.contains([';', '{']) {
        return 70 * text.len();
    }
    let of_byte = |byte| match byte {
        b'{' | b'<' => 1300,
        b';' => 450,
        b',' | b':' | b'[' => 200,
        b'.' => 60,
        _ => 3,
    };
    text.bytes().map(of_byte).sum()
}

impl Schema {
    pub(crate) fn parse(text: &str, references: &[Reference], origin: Origin) -> Result<Self, Error> {
        if text.trim().is_empty() {
            return Err(Error("the schema is empty".to_owned()));
        }
        // Every statement has a character that base64 lacks.
        let file = match binary::from_base64(text.trim()) {
            Some(bytes) => descriptor::read(&bytes)
                .map_err(|error| Error(format!("the schema is neither text nor a valid descriptor: {error}")))?,
            None => parser::parse(text)?,
        };

        // Karapace ignores the names of references.
        // So in a stored schema, an unknown import resolves to a reference whose name matches no import.
        let paths: BTreeSet<&str> = file.imports.iter().map(|import| &*import.path).collect();
        let mut spare = references.iter().filter_map(|one| match &one.schema.0 {
            Parsed::Protobuf(schema) if origin == Origin::Stored && !paths.contains(&*one.name) => Some(&schema.0),
            _ => None,
        });
        let references: BTreeMap<&str, &Parsed> = references.iter().map(|one| (&*one.name, &one.schema.0)).collect();
        let imports = file.imports.iter().map(|import| match (references.get(&*import.path), &import.path) {
            (Some(Parsed::Protobuf(schema)), _) => Ok(Arc::clone(&schema.0)),
            (Some(_), path) => Err(Error(format!("the reference \"{path}\" is not a Protobuf schema"))),
            (None, path) => built_in::file(path)
                // Clients register no reference for a file that only declares options.
                .or_else(|| (import.kind == ImportKind::Option).then(built_in::empty))
                .or_else(|| spare.next())
                .map(Arc::clone)
                .ok_or_else(|| Error(format!("the import \"{path}\" is unknown: add a reference with this name"))),
        });
        let imports = imports.collect::<Result<_, _>>()?;
        let schema = Self(Arc::new(link::link(file, imports)?));

        if origin != Origin::Stored {
            check::check(&schema.0.file)?;
            // The registry must be able to parse what it stores.
            if [false, true].into_iter().any(|normalize| schema.text(normalize).len() > TEXT_BYTES_MAX) {
                return Err(Error(format!("the printed schema has more than {TEXT_BYTES_MAX} bytes")));
            }
        }
        Ok(schema)
    }

    pub(crate) fn text(&self, normalize: bool) -> String {
        printer::print(&self.0.file, Purpose::Storing, normalize)
    }

    pub(crate) fn compared(&self, normalize: bool) -> String {
        printer::print(&self.0.file, Purpose::Comparing, normalize)
    }

    pub(crate) fn message_indexes(&self) -> [Vec<usize>; 2] {
        let file = &self.0.file;
        [file.positions(false), file.positions(!file.has_two_counts)]
    }

    pub(crate) fn message_names(&self) -> impl Iterator<Item = &str> {
        let messages = self.0.file.messages.iter().skip(1).filter(|message| !message.is_map_entry);
        messages.map(|message| message.full_name.as_str())
    }

    pub(crate) fn cost(&self) -> usize {
        self.0.cost
    }

    pub(crate) fn serialized(&self) -> String {
        STANDARD.encode(descriptor::write(&self.0.file))
    }

    pub(crate) fn problems_reading(&self, writer: &Self) -> Vec<Incompatibility> {
        compatibility::problems(&self.0, &writer.0)
    }

    pub(crate) fn decode(&self, payload: &[u8]) -> Result<Json, Error> {
        decode::decode(&self.0, payload)
    }

    pub(crate) fn encode(&self, value: &Json, message: Option<&str>) -> Result<Vec<u8>, Error> {
        encode::encode(&self.0, value, message)
    }
}
