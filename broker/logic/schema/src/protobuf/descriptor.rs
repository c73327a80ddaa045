//! Reads a FileDescriptorProto. The field numbers are those of `google/protobuf/descriptor.proto` in `built_in.txt`.
//!
//! The file's name and its comments are dropped. Names are checked, because the printer puts them into a text.

mod write;

use std::collections::BTreeSet;

use super::binary::{Kind, Raw, SCALARS, take_field, varint};
use super::lexer::{is_identifier, unescape};
use super::parser::{GROUP_OUTSIDE_PROTO2, UNKNOWN_EDITION};
use super::tree::{
    Enum, EnumValue, Field, File, Import, ImportKind, Label, Literal, Message, Method, NAME_BYTES_MAX, NESTING_MAX,
    Oneof, Options, Range, Reserved, Service, Syntax, TypeName, Visibility,
};
use crate::Error;
pub(super) use write::write;

/// The field numbers of nested messages, enums, extensions and options.
type Layout = [i32; 4];
const IN_FILE: Layout = [4, 5, 7, 8];
const IN_MESSAGE: Layout = [3, 4, 6, 7];
/// The field of `MessageOptions`.
const MAP_ENTRY: i32 = 7;
/// The type of a field.
const GROUP: i32 = 10;
const IMPORT_KINDS: [(i32, ImportKind); 2] = [(10, ImportKind::Public), (11, ImportKind::Weak)];

pub(super) fn read(bytes: &[u8]) -> Result<File, Error> {
    let source = Source::new(bytes)?;
    let syntax = match source.text(12)? {
        "proto3" => Syntax::Proto3,
        "proto2" | "" => Syntax::Proto2,
        "editions" => {
            let edition = Syntax::EDITIONS.into_iter().find(|(.., number)| *number == source.integer(14));
            edition.ok_or_else(|| Error(UNKNOWN_EDITION.to_owned()))?.0
        }
        _ => return Err(invalid("syntax")),
    };
    let mut file = File { syntax, ..File::default() };

    file.imports = source.texts(3)?.into_iter().map(|path| Import { kind: ImportKind::Plain, path }).collect();
    for (number, kind) in IMPORT_KINDS {
        for index in source.integers(number)? {
            file.imports.get_mut(index as usize).ok_or_else(|| invalid("index of an import"))?.kind = kind;
        }
    }
    if syntax == Syntax::Edition2024 {
        file.imports.extend(source.texts(15)?.into_iter().map(|path| Import { kind: ImportKind::Option, path }));
    }

    let package = source.text(2)?;
    if package.len() > NAME_BYTES_MAX || !(package.is_empty() || package.split('.').all(is_identifier)) {
        return Err(invalid("package"));
    }
    read_scope(&mut file, Message { name: package.to_owned(), ..Message::default() }, &source, 0)?;

    for service in source.children(6) {
        let service = service?;
        let methods = service.children(2).map(|method| {
            let method = method?;
            let types = [(method.type_name(2)?, method.is_set(5)), (method.type_name(3)?, method.is_set(6))];
            Ok(Method { name: method.name()?, types, options: method.options(4) })
        });
        let methods = methods.collect::<Result<_, Error>>()?;
        file.services.push(Service { name: service.name()?, methods, options: service.options(3) });
    }
    Ok(file)
}

/// Adds a message, or the file's own scope, with everything in it.
fn read_scope(file: &mut File, mut message: Message, source: &Source<'_>, depth: usize) -> Result<(), Error> {
    if depth > NESTING_MAX {
        return Err(Error("the messages are nested too deeply".to_owned()));
    }
    let [nested, enums, extensions, options] = if depth == 0 { IN_FILE } else { IN_MESSAGE };
    message.options = source.options(options);
    message.is_map_entry = depth > 0 && Source::new(&message.options.bytes)?.is_set(MAP_ENTRY);
    for declared in source.children(enums) {
        message.enums.push(read_enum(&declared?, file.syntax)?);
    }
    for extension in source.children(extensions) {
        let extension = extension?;
        let field = read_field(&extension, file.syntax)?;
        if field.oneof.is_some() {
            return Err(invalid("oneof"));
        }
        message.extensions.push(Field { extendee: extension.type_name(2)?, ..field });
    }

    let scope = file.messages.len();
    file.messages.push(message);
    for child in source.children(nested) {
        let (child, index) = (child?, file.messages.len());
        file.messages[scope].nested.push(index);
        read_scope(file, read_message(&child, file.syntax)?, &child, depth + 1)?;
    }
    Ok(())
}

fn read_message(source: &Source<'_>, syntax: Syntax) -> Result<Message, Error> {
    let mut message = Message { name: source.name()?, visibility: source.visibility(11, syntax), ..Message::default() };
    message.fields = source.children(2).map(|field| read_field(&field?, syntax)).collect::<Result<_, _>>()?;
    message.extension_ranges = source.ranges(5, 1)?;
    message.reserved = Reserved { ranges: source.ranges(9, 1)?, names: source.texts(10)? };

    // `used` excludes the synthetic oneofs around the optional fields of proto3.
    let used: BTreeSet<usize> = message.fields.iter().filter_map(|field| field.oneof).collect();
    let mut positions = Vec::new();
    for (index, oneof) in source.children(8).enumerate() {
        let oneof = oneof?;
        positions.push(message.oneofs.len());
        if used.contains(&index) {
            message.oneofs.push(Oneof { name: oneof.name()?, options: oneof.options(2) });
        }
    }
    for index in message.fields.iter_mut().filter_map(|field| field.oneof.as_mut()) {
        *index = *positions.get(*index).ok_or_else(|| invalid("oneof"))?;
    }
    Ok(message)
}

fn read_field(source: &Source<'_>, syntax: Syntax) -> Result<Field, Error> {
    let mut field =
        Field { name: source.name()?, number: source.integer(3), options: source.options(8), ..Field::default() };
    match SCALARS.iter().find(|(kind, _)| *kind as i32 == source.integer(5)) {
        Some((kind, _)) => field.kind = *kind,
        None => field.type_name = source.type_name(6)?,
    }
    field.is_group = source.integer(5) == GROUP;
    if field.is_group && syntax != Syntax::Proto2 {
        return Err(Error(GROUP_OUTSIDE_PROTO2.to_owned()));
    }

    let is_optional = syntax == Syntax::Proto3 && source.is_set(17);
    field.oneof = source.last(9).filter(|_| !is_optional).map(|index| index.bits() as usize);
    field.label = match source.integer(4) {
        2 | 3 if field.oneof.is_some() => return Err(invalid("label in a oneof")),
        2 if syntax.edition().is_some() => return Err(invalid("label in an edition")),
        2 => Label::Required,
        3 => Label::Repeated,
        _ if is_optional || (syntax == Syntax::Proto2 && field.oneof.is_none()) => Label::Optional,
        _ => Label::Absent,
    };

    if let Some(default) = source.last(7) {
        field.default = Some(match field.kind {
            Kind::String => Literal::Text(default.bytes().to_vec()),
            Kind::Bytes => Literal::Text(unescape(default.bytes()).ok_or_else(|| invalid("default"))?),
            _ => Literal::Word(source.text(7)?.to_owned()),
        });
    }
    if source.last(10).is_some() {
        field.json_name = Some(source.text(10)?.to_owned());
    }
    Ok(field)
}

fn read_enum(source: &Source<'_>, syntax: Syntax) -> Result<Enum, Error> {
    let values = source.children(2).map(|value| {
        let value = value?;
        let name = value.name()?;
        if matches!(&*name, "option" | "reserved") {
            return Err(invalid("name"));
        }
        Ok(EnumValue { name, number: value.integer(2), options: value.options(3) })
    });
    let reserved = Reserved { ranges: source.ranges(4, 0)?, names: source.texts(5)? };
    let (values, visibility) = (values.collect::<Result<_, _>>()?, source.visibility(6, syntax));
    Ok(Enum { name: source.name()?, values, visibility, reserved, options: source.options(3) })
}

fn invalid(what: &str) -> Error {
    Error(format!("invalid {what}"))
}

/// The fields of one message of the descriptor.
struct Source<'a>(Vec<(i32, Raw<'a>)>);

impl<'a> Source<'a> {
    fn new(mut bytes: &'a [u8]) -> Result<Self, Error> {
        let mut fields = Vec::new();
        while !bytes.is_empty() {
            fields.push(take_field(&mut bytes)?);
        }
        Ok(Self(fields))
    }

    fn all(&self, number: i32) -> impl DoubleEndedIterator<Item = Raw<'a>> {
        self.0.iter().filter(move |(known, _)| *known == number).map(|(_, raw)| *raw)
    }

    fn last(&self, number: i32) -> Option<Raw<'a>> {
        self.all(number).next_back()
    }

    fn integer(&self, number: i32) -> i32 {
        self.last(number).map_or(0, |raw| raw.bits() as i32)
    }

    fn is_set(&self, number: i32) -> bool {
        self.integer(number) != 0
    }

    fn visibility(&self, number: i32, syntax: Syntax) -> Visibility {
        let mut known = [Visibility::Local, Visibility::Export].into_iter().filter(|_| syntax == Syntax::Edition2024);
        known.find(|visibility| *visibility as i32 == self.integer(number)).unwrap_or_default()
    }

    fn integers(&self, number: i32) -> Result<Vec<u64>, Error> {
        let mut integers = Vec::new();
        for raw in self.all(number) {
            if let Raw::Bytes(mut packed) = raw {
                while !packed.is_empty() {
                    integers.push(varint(&mut packed)?);
                }
            } else {
                integers.push(raw.bits());
            }
        }
        Ok(integers)
    }

    fn text(&self, number: i32) -> Result<&'a str, Error> {
        str::from_utf8(self.last(number).map_or(&[], Raw::bytes)).map_err(|_| invalid("UTF-8"))
    }

    fn texts(&self, number: i32) -> Result<Vec<String>, Error> {
        self.all(number).map(|raw| String::from_utf8(raw.bytes().to_vec()).map_err(|_| invalid("UTF-8"))).collect()
    }

    fn name(&self) -> Result<String, Error> {
        Some(self.text(1)?).filter(|name| is_identifier(name)).map(str::to_owned).ok_or_else(|| invalid("name"))
    }

    fn type_name(&self, number: i32) -> Result<TypeName, Error> {
        Ok(self.text(number)?.to_owned().into())
    }

    fn options(&self, number: i32) -> Options {
        Options { list: Vec::new(), bytes: self.all(number).flat_map(Raw::bytes).copied().collect() }
    }

    fn children(&self, number: i32) -> impl Iterator<Item = Result<Self, Error>> {
        self.all(number).map(|raw| Self::new(raw.bytes()))
    }

    /// Reads ranges. `beyond` is 1 if the descriptor's ends are exclusive, and 0 otherwise.
    fn ranges(&self, number: i32, beyond: i32) -> Result<Vec<Range>, Error> {
        let range = |range: Self| (range.integer(1), range.integer(2).saturating_sub(beyond));
        self.children(number).map(|child| child.map(range)).collect()
    }
}
