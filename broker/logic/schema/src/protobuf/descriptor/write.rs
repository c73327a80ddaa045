//! Writes a FileDescriptorProto.

use std::collections::BTreeSet;

use super::{GROUP, IMPORT_KINDS, IN_FILE, IN_MESSAGE, Layout, MAP_ENTRY};
use crate::protobuf::binary::{Kind, Raw};
use crate::protobuf::lexer::escape;
use crate::protobuf::tree::{
    Field, File, ImportKind, Label, Literal, Message, Range, Reserved, TypeName, Visibility, json_name,
};

/// Writes what `protoc` writes for a linked file.
pub(in crate::protobuf) fn write(file: &File) -> Vec<u8> {
    let mut out = Sink::named("default");
    out.bytes_unless_empty(2, file.package().as_bytes());
    for (index, import) in file.imports.iter().enumerate() {
        out.bytes(if import.kind == ImportKind::Option { 15 } else { 3 }, import.path.as_bytes());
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
    if file.is_proto3() {
        out.bytes(12, b"proto3");
    } else if let Some((_, number)) = file.syntax.edition() {
        out.bytes(12, b"editions");
        out.integer(14, number);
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
        child.visibility(6, declared.visibility);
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
        if file.is_proto3() && field.label == Label::Optional {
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
    out.visibility(11, message.visibility);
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
    out.integer(5, if field.is_group { GROUP } else { field.kind as i32 });
    out.type_name(6, &field.type_name);
    match &field.default {
        Some(Literal::Text(bytes)) if field.kind == Kind::Bytes => out.bytes(7, in_ascii(bytes).as_bytes()),
        Some(Literal::Text(bytes)) => out.bytes(7, bytes),
        Some(Literal::Word(word)) => out.bytes(7, word.strip_suffix(".0").unwrap_or(word).as_bytes()),
        Some(Literal::Message(_)) | None => {}
    }
    out.bytes_unless_empty(8, &field.options.bytes);
    if let Some(index) = oneof {
        out.integer(9, index as i32);
    }
    out.bytes(10, field.json_name.clone().unwrap_or_else(|| json_name(&field.name)).as_bytes());
    if file.is_proto3() && field.label == Label::Optional {
        out.integer(17, 1);
    }
    out
}

/// The default of a `bytes` field, escaped as by `protoc`.
fn in_ascii(bytes: &[u8]) -> String {
    // `escape` keeps valid UTF-8, but a single byte beyond ASCII is never valid.
    bytes.iter().map(|byte| if *byte == b'\'' { "\\'".to_owned() } else { escape(&[*byte]) }).collect()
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

    fn visibility(&mut self, number: i32, visibility: Visibility) {
        if visibility != Visibility::Unset {
            self.integer(number, visibility as i32);
        }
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
