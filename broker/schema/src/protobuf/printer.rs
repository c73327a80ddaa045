//! Prints a linked file. The registry compares schemas by this text.
//!
//! Normalisation sorts imports, fields, enum values and ranges, and prints full type names. Options are sorted by number,
//! and with normalisation by name. Messages always keep their positions, because records name them by position.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use super::lexer::escape;
use super::options;
use super::tree::{
    Enum, Field, File, ImportKind, Label, Literal, Message, NUMBER_MAX, Options, Range, Reserved, Service, Symbol,
    TypeName, entry_name,
};
use super::unit::is_entry;

pub(super) fn print(file: &File, normalize: bool) -> String {
    let sorted = normalize.then(|| sorted(file.clone()));
    let file = sorted.as_ref().unwrap_or(file);
    let mut printer = Printer { file, is_qualified: normalize, out: String::new(), depth: 0, has_gap: false };
    printer.file();
    printer.out
}

fn sorted(mut file: File) -> File {
    let sort_reserved = |reserved: &mut Reserved| {
        reserved.ranges.sort_unstable();
        reserved.names.sort();
    };
    file.imports.sort();
    options::visit(&mut file, &mut |_, _, options| options.list.sort_by(|one, other| one.0.cmp(&other.0)));
    for message in &mut file.messages {
        message.fields.sort_by_key(|field| field.number);
        message
            .extensions
            .sort_by(|one, other| (&one.extendee.full, one.number).cmp(&(&other.extendee.full, other.number)));
        message.extension_ranges.sort_unstable();
        sort_reserved(&mut message.reserved);
        for declared in &mut message.enums {
            // The first value is the default.
            declared.values.get_mut(1..).unwrap_or_default().sort_by_key(|value| value.number);
            sort_reserved(&mut declared.reserved);
        }
    }
    file
}

struct Printer<'a> {
    file: &'a File,
    is_qualified: bool,
    out: String,
    depth: usize,
    /// An empty line comes before the next statement, unless that is the first of its block.
    has_gap: bool,
}

impl<'a> Printer<'a> {
    fn line(&mut self, text: &str) {
        if std::mem::take(&mut self.has_gap) && !self.out.ends_with("{\n") {
            self.out.push('\n');
        }
        _ = writeln!(self.out, "{:1$}{text}", "", 2 * self.depth);
    }

    fn open(&mut self, head: &str, options: &Options) {
        self.line(&format!("{head} {{"));
        self.depth += 1;
        self.options(options);
    }

    fn close(&mut self) {
        self.depth -= 1;
        self.has_gap = false;
        self.line("}");
    }

    fn options(&mut self, options: &Options) {
        for option in &options.list {
            self.line(&format!("option {};", assignment(option)));
        }
        self.has_gap = true;
    }

    fn file(&mut self) {
        let file = self.file;
        self.line(if file.is_proto3 { "syntax = \"proto3\";" } else { "syntax = \"proto2\";" });
        if !file.package().is_empty() {
            self.line(&format!("package {};", file.package()));
        }
        self.has_gap = true;
        for import in &file.imports {
            let kind = match import.kind {
                ImportKind::Plain => "",
                ImportKind::Public => "public ",
                ImportKind::Weak => "weak ",
            };
            self.line(&format!("import {kind}\"{}\";", escape(import.path.as_bytes())));
        }
        self.has_gap = true;
        self.options(&file.messages[0].options);
        self.body(&file.messages[0]);
        self.has_gap = true;
        for service in &file.services {
            self.service(service);
        }
    }

    fn message(&mut self, index: usize) {
        let message = &self.file.messages[index];
        self.open(&format!("message {}", message.name), &message.options);
        if message.is_map_entry {
            self.line("option map_entry = true;");
        }
        self.reserved(&message.reserved, NUMBER_MAX);
        self.ranges("extensions", &message.extension_ranges, NUMBER_MAX);
        self.has_gap = true;
        self.body(message);
        self.close();
    }

    fn body(&mut self, message: &'a Message) {
        // The field that declares each entry.
        let mut maps = BTreeMap::new();
        for field in &message.fields {
            if let Some(entry) = self.entry(message, field) {
                maps.entry(entry).or_insert(field);
            }
        }

        // A map's entry message has a position among the nested messages.
        // So the messages before it are printed before the map field.
        let mut nested = message.nested.iter();
        let mut oneofs: Vec<Vec<&Field>> = vec![Vec::new(); message.oneofs.len()];
        for field in &message.fields {
            let entry = self.entry(message, field).filter(|entry| std::ptr::eq(maps[entry], field));
            if let Some(oneof) = field.oneof {
                oneofs[oneof].push(field);
            } else if let Some(entry) = entry {
                nested.by_ref().take_while(|index| !maps.contains_key(index)).for_each(|index| self.message(*index));
                let types: Vec<_> = self.file.messages[entry].fields.iter().map(|part| self.type_of(part)).collect();
                self.field(&format!("map<{}>", types.join(", ")), field);
            } else {
                self.labelled_field(field);
            }
        }

        self.has_gap = true;
        let mut oneofs: Vec<_> = message.oneofs.iter().zip(oneofs).collect();
        if self.is_qualified {
            oneofs.sort_by_key(|(_, fields)| fields.first().map(|field| field.number));
        }
        for (oneof, fields) in oneofs {
            self.open(&format!("oneof {}", oneof.name), &oneof.options);
            for field in fields {
                self.labelled_field(field);
            }
            self.close();
        }

        self.has_gap = true;
        nested.for_each(|index| self.message(*index));
        for declared in &message.enums {
            self.enumeration(declared);
        }

        self.has_gap = true;
        for fields in message.extensions.chunk_by(|one, other| one.extendee.full == other.extendee.full) {
            self.open(&format!("extend {}", self.type_name(&fields[0].extendee)), &Options::default());
            for field in fields {
                self.labelled_field(field);
            }
            self.close();
        }
    }

    /// The field's type, if `map<K, V>` declares it.
    fn entry(&self, message: &Message, field: &Field) -> Option<usize> {
        let Some((0, Symbol::Message(index))) = field.type_name.place else { return None };
        let entry = &self.file.messages[index];
        let is_bare = entry.nested.is_empty() && entry.enums.is_empty() && entry.extensions.is_empty();
        let is_own = message.nested.binary_search(&index).is_ok() && entry.name == entry_name(&field.name);
        (field.is_repeated() && is_entry(entry) && is_bare && is_own).then_some(index)
    }

    fn type_name(&self, name: &TypeName) -> String {
        if self.is_qualified { format!(".{}", name.full) } else { name.text.clone() }
    }

    fn type_of(&self, field: &Field) -> String {
        field.kind.name().map_or_else(|| self.type_name(&field.type_name), str::to_owned)
    }

    fn labelled_field(&mut self, field: &Field) {
        let label = match field.label {
            Label::Absent => "",
            Label::Optional => "optional ",
            Label::Required => "required ",
            Label::Repeated => "repeated ",
        };
        self.field(&format!("{label}{}", self.type_of(field)), field);
    }

    fn field(&mut self, head: &str, field: &Field) {
        let default = field.default.iter().map(|value| format!("default = {value}"));
        let json_name = field.json_name.iter().map(|name| format!("json_name = \"{}\"", escape(name.as_bytes())));
        let options = default.chain(json_name).chain(field.options.list.iter().map(assignment));
        self.numbered(&format!("{head} {}", field.name), field.number, options.collect());
    }

    fn numbered(&mut self, head: &str, number: i32, options: Vec<String>) {
        let options = if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) };
        self.line(&format!("{head} = {number}{options};"));
    }

    fn reserved(&mut self, reserved: &Reserved, max: i32) {
        self.ranges("reserved", &reserved.ranges, max);
        for name in &reserved.names {
            self.line(&format!("reserved \"{}\";", escape(name.as_bytes())));
        }
    }

    fn ranges(&mut self, keyword: &str, ranges: &[Range], max: i32) {
        for (first, last) in ranges {
            self.line(&match last {
                _ if last == first => format!("{keyword} {first};"),
                _ if *last == max => format!("{keyword} {first} to max;"),
                _ => format!("{keyword} {first} to {last};"),
            });
        }
    }

    fn enumeration(&mut self, declared: &Enum) {
        self.open(&format!("enum {}", declared.name), &declared.options);
        self.reserved(&declared.reserved, i32::MAX);
        for value in &declared.values {
            self.numbered(&value.name, value.number, value.options.list.iter().map(assignment).collect());
        }
        self.close();
    }

    fn service(&mut self, service: &Service) {
        self.open(&format!("service {}", service.name), &service.options);
        for method in &service.methods {
            let [request, response] = method.types.each_ref().map(|(name, is_stream)| {
                format!("{}{}", if *is_stream { "stream " } else { "" }, self.type_name(name))
            });
            let head = format!("rpc {} ({request}) returns ({response})", method.name);
            if method.options.list.is_empty() {
                self.line(&format!("{head};"));
            } else {
                self.open(&head, &method.options);
                self.close();
            }
        }
        self.close();
    }
}

fn assignment((path, value): &(Vec<String>, Literal)) -> String {
    format!("{} = {value}", path.join("."))
}

impl fmt::Display for Literal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Word(word) => out.write_str(word),
            Self::Text(bytes) => write!(out, "\"{}\"", escape(bytes)),
            Self::Message(members) => {
                out.write_char('{')?;
                for (index, (name, value)) in members.iter().enumerate() {
                    write!(out, "{}{name}: {value}", if index == 0 { "" } else { ", " })?;
                }
                out.write_char('}')
            }
        }
    }
}
