//! Reads and writes a FileDescriptorProto. The field numbers are those of `google/protobuf/descriptor.proto` in `built_in.txt`.
//!
//! The file's name and its comments are dropped. Names are checked, because the printer puts them into a text.

use std::collections::BTreeSet;

use super::binary::{Kind, Raw, SCALARS, take_field, varint};
use super::lexer::{escape, is_identifier, unescape};
use super::parser::{NO_EDITIONS, NO_GROUPS};
use super::tree::{
    Enum, EnumValue, Field, File, Import, ImportKind, Label, Literal, Message, Method, NAME_BYTES_MAX, NESTING_MAX,
    Oneof, Options, Range, Reserved, Service, TypeName, json_name,
};
use crate::Error;

/// The field numbers of nested messages, enums, extensions and options.
type Layout = [i32; 4];
const IN_FILE: Layout = [4, 5, 7, 8];
const IN_MESSAGE: Layout = [3, 4, 6, 7];
/// The field of `MessageOptions`.
const MAP_ENTRY: i32 = 7;
const IMPORT_KINDS: [(i32, ImportKind); 2] = [(10, ImportKind::Public), (11, ImportKind::Weak)];

pub(super) fn read(bytes: &[u8]) -> Result<File, Error> {
    let source = Source::new(bytes)?;
    let is_proto3 = match source.text(12)? {
        "proto3" => true,
        "proto2" | "" => false,
        _ => return Err(Error(NO_EDITIONS.to_owned())),
    };
    let mut file = File { is_proto3, ..File::default() };

    file.imports = source.texts(3)?.into_iter().map(|path| Import { kind: ImportKind::Plain, path }).collect();
    for (number, kind) in IMPORT_KINDS {
        for index in source.integers(number)? {
            file.imports.get_mut(index as usize).ok_or_else(|| invalid("index of an import"))?.kind = kind;
        }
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
        message.enums.push(read_enum(&declared?)?);
    }
    for extension in source.children(extensions) {
        let extension = extension?;
        let field = read_field(&extension, file.is_proto3)?;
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
        read_scope(file, read_message(&child, file.is_proto3)?, &child, depth + 1)?;
    }
    Ok(())
}

fn read_message(source: &Source<'_>, is_proto3: bool) -> Result<Message, Error> {
    let mut message = Message { name: source.name()?, ..Message::default() };
    message.fields = source.children(2).map(|field| read_field(&field?, is_proto3)).collect::<Result<_, _>>()?;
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

fn read_field(source: &Source<'_>, is_proto3: bool) -> Result<Field, Error> {
    let mut field =
        Field { name: source.name()?, number: source.integer(3), options: source.options(8), ..Field::default() };
    match SCALARS.iter().find(|(kind, _)| *kind as i32 == source.integer(5)) {
        Some((kind, _)) => field.kind = *kind,
        None if source.integer(5) == 10 => return Err(Error(NO_GROUPS.to_owned())),
        None => field.type_name = source.type_name(6)?,
    }

    let is_optional = is_proto3 && source.is_set(17);
    field.oneof = source.last(9).filter(|_| !is_optional).map(|index| index.bits() as usize);
    field.label = match source.integer(4) {
        2 | 3 if field.oneof.is_some() => return Err(invalid("label in a oneof")),
        2 => Label::Required,
        3 => Label::Repeated,
        _ if is_optional || (!is_proto3 && field.oneof.is_none()) => Label::Optional,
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

fn read_enum(source: &Source<'_>) -> Result<Enum, Error> {
    let values = source.children(2).map(|value| {
        let value = value?;
        let name = value.name()?;
        if matches!(&*name, "option" | "reserved") {
            return Err(invalid("name"));
        }
        Ok(EnumValue { name, number: value.integer(2), options: value.options(3) })
    });
    let reserved = Reserved { ranges: source.ranges(4, 0)?, names: source.texts(5)? };
    Ok(Enum { name: source.name()?, values: values.collect::<Result<_, _>>()?, reserved, options: source.options(3) })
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

/// Writes what `protoc` writes for a linked file.
pub(super) fn write(file: &File) -> Vec<u8> {
    let mut out = Sink::named("default");
    out.bytes_unless_empty(2, file.package().as_bytes());
    for (index, import) in file.imports.iter().enumerate() {
        out.bytes(3, import.path.as_bytes());
        if let Some((number, _)) = IMPORT_KINDS.iter().find(|(_, kind)| *kind == import.kind) {
            out.integer(*number, index as i32);
        }
    }
    write_scope(&mut out, file, &file.messages[0], IN_FILE);

    for service in &file.services {
        let mut child = Sink::named(&service.name);
        for method in &service.methods {
            let mut item = Sink::named(&method.name);
            for ((name, is_stream), number) in method.types.iter().zip([2, 3]) {
                item.type_name(number, name);
                if *is_stream {
                    item.integer(number + 3, 1);
                }
            }
            item.bytes_unless_empty(4, &method.options.bytes);
            child.bytes(2, &item.0);
        }
        child.bytes_unless_empty(3, &service.options.bytes);
        out.bytes(6, &child.0);
    }
    if file.is_proto3 {
        out.bytes(12, b"proto3");
    }
    out.0
}

fn write_scope(out: &mut Sink, file: &File, message: &Message, [nested, enums, extensions, options]: Layout) {
    for index in &message.nested {
        out.bytes(nested, &write_message(file, &file.messages[*index]).0);
    }
    for declared in &message.enums {
        let mut child = Sink::named(&declared.name);
        for value in &declared.values {
            let mut item = Sink::named(&value.name);
            item.integer(2, value.number);
            item.bytes_unless_empty(3, &value.options.bytes);
            child.bytes(2, &item.0);
        }
        child.bytes_unless_empty(3, &declared.options.bytes);
        child.reserved(4, &declared.reserved, 0);
        out.bytes(enums, &child.0);
    }
    for field in &message.extensions {
        out.bytes(extensions, &write_field(file, field, None).0);
    }
    let mut all_options = Sink(message.options.bytes.clone());
    if message.is_map_entry {
        all_options.integer(MAP_ENTRY, 1);
    }
    out.bytes_unless_empty(options, &all_options.0);
}

fn write_message(file: &File, message: &Message) -> Sink {
    let mut out = Sink::named(&message.name);
    for oneof in &message.oneofs {
        let mut child = Sink::named(&oneof.name);
        child.bytes_unless_empty(2, &oneof.options.bytes);
        out.bytes(8, &child.0);
    }

    let names = message.fields.iter().map(|field| &field.name).chain(message.oneofs.iter().map(|oneof| &oneof.name));
    let mut names: BTreeSet<String> = names.cloned().collect();
    let mut oneof_count = message.oneofs.len();
    for field in &message.fields {
        let mut oneof = field.oneof;
        // An optional field of proto3 is alone in a oneof with a free name.
        if file.is_proto3 && field.label == Label::Optional {
            let mut name = format!("_{}", field.name.strip_prefix('_').unwrap_or(&field.name));
            for attempt in 0.. {
                if names.insert(name.clone()) {
                    break;
                }
                name = if attempt < 3 { format!("X{name}") } else { format!("{name}_{oneof_count}") };
            }
            out.bytes(8, &Sink::named(&name).0);
            oneof = Some(oneof_count);
            oneof_count += 1;
        }
        out.bytes(2, &write_field(file, field, oneof).0);
    }

    write_scope(&mut out, file, message, IN_MESSAGE);
    out.ranges(5, &message.extension_ranges, 1);
    out.reserved(9, &message.reserved, 1);
    out
}

fn write_field(file: &File, field: &Field, oneof: Option<usize>) -> Sink {
    let mut out = Sink::named(&field.name);
    out.type_name(2, &field.extendee);
    out.integer(3, field.number);
    let label = match field.label {
        Label::Absent | Label::Optional => 1,
        Label::Required => 2,
        Label::Repeated => 3,
    };
    out.integer(4, label);
    out.integer(5, field.kind as i32);
    out.type_name(6, &field.type_name);
    match &field.default {
        Some(Literal::Text(bytes)) if field.kind == Kind::Bytes => out.bytes(7, escape(bytes).as_bytes()),
        Some(Literal::Text(bytes)) => out.bytes(7, bytes),
        Some(Literal::Word(word)) => out.bytes(7, word.strip_suffix(".0").unwrap_or(word).as_bytes()),
        Some(Literal::Message(_)) | None => {}
    }
    out.bytes_unless_empty(8, &field.options.bytes);
    if let Some(index) = oneof {
        out.integer(9, index as i32);
    }
    out.bytes(10, field.json_name.clone().unwrap_or_else(|| json_name(&field.name)).as_bytes());
    if file.is_proto3 && field.label == Label::Optional {
        out.integer(17, 1);
    }
    out
}

/// One message of the descriptor.
struct Sink(Vec<u8>);

impl Sink {
    fn named(name: &str) -> Self {
        let mut sink = Self(Vec::new());
        sink.bytes(1, name.as_bytes());
        sink
    }

    fn integer(&mut self, number: i32, value: i32) {
        Raw::Varint(value as u64).put_field(number, &mut self.0);
    }

    fn bytes(&mut self, number: i32, bytes: &[u8]) {
        Raw::Bytes(bytes).put_field(number, &mut self.0);
    }

    fn bytes_unless_empty(&mut self, number: i32, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.bytes(number, bytes);
        }
    }

    fn type_name(&mut self, number: i32, name: &TypeName) {
        if !name.full.is_empty() {
            self.bytes(number, format!(".{}", name.full).as_bytes());
        }
    }

    fn ranges(&mut self, number: i32, ranges: &[Range], beyond: i32) {
        for (first, last) in ranges {
            let mut range = Self(Vec::new());
            range.integer(1, *first);
            range.integer(2, last.saturating_add(beyond));
            self.bytes(number, &range.0);
        }
    }

    /// Writes the reserved ranges as field `number`, and the reserved names as field `number + 1`.
    fn reserved(&mut self, number: i32, reserved: &Reserved, beyond: i32) {
        self.ranges(number, &reserved.ranges, beyond);
        for name in &reserved.names {
            self.bytes(number + 1, name.as_bytes());
        }
    }
}
