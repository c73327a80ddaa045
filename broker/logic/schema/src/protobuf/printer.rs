//! Prints a linked file, to store it or to compare it.
//!
//! Normalisation sorts imports, fields, enum values and ranges, and prints full type names. Options are sorted by number,
//! and with normalisation by name. In a stored text, messages keep their positions, because records name them by position.

mod body;

use std::fmt::{self, Write as _};

use super::lexer::{escape, is_identifier};
use super::options;
use super::tree::{
    Enum, Field, File, ImportKind, Label, Literal, NUMBER_MAX, Options, Range, Reserved, Service, TWO_COUNTS, TypeName,
    Visibility,
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Each map appears as the client has declared it.
    Storing,
    /// Ignores the details that the printers of clients change: how a map is declared, and the positions of maps and
    /// groups.
    Comparing,
}

pub(super) fn print(file: &File, purpose: Purpose, normalize: bool) -> String {
    let sorted = normalize.then(|| sorted(file.clone(), purpose));
    let file = sorted.as_ref().unwrap_or(file);
    let mut printer = Printer { file, purpose, is_qualified: normalize, out: String::new(), depth: 0, has_gap: false };
    printer.file();
    printer.out
}

fn sorted(mut file: File, purpose: Purpose) -> File {
    let sort_reserved = |reserved: &mut Reserved| {
        reserved.ranges.sort_unstable();
        reserved.names.sort();
    };
    file.imports.sort();
    options::visit(&mut file, &mut |_, _, options| options.list.sort_by(|one, other| one.0.cmp(&other.0)));
    for message in &mut file.messages {
        // Sorting would move the messages of groups.
        if purpose == Purpose::Comparing
            || !message.fields.iter().chain(&message.extensions).any(|field| field.is_group)
        {
            message.fields.sort_by_key(|field| field.number);
            message
                .extensions
                .sort_by(|one, other| (&one.extendee.full, one.number).cmp(&(&other.extendee.full, other.number)));
        }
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
    purpose: Purpose,
    is_qualified: bool,
    out: String,
    depth: usize,
    /// An empty line comes before the next statement, unless that is the first of its block.
    has_gap: bool,
}

impl Printer<'_> {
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
            self.line(&format!("option {};", self.assignment(option)));
        }
        self.has_gap = true;
    }

    fn file(&mut self) {
        let file = self.file;
        if self.purpose == Purpose::Storing && file.positions(true) != file.positions(false) {
            self.line(TWO_COUNTS);
        }
        self.line(&match file.syntax.edition() {
            Some((name, _)) => format!("edition = \"{name}\";"),
            None => format!("syntax = \"proto{}\";", if file.is_proto3() { 3 } else { 2 }),
        });
        if !file.package().is_empty() {
            self.line(&format!("package {};", file.package()));
        }
        self.has_gap = true;
        for import in &file.imports {
            let kind = match import.kind {
                ImportKind::Plain => "",
                ImportKind::Public => "public ",
                ImportKind::Weak => "weak ",
                ImportKind::Option => "option ",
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
        self.block(&format!("{}message {}", keyword(message.visibility), message.name), index);
    }

    /// Prints a message or a group.
    fn block(&mut self, head: &str, index: usize) {
        let message = &self.file.messages[index];
        self.open(head, &message.options);
        if message.is_map_entry {
            self.line("option map_entry = true;");
        }
        self.reserved(&message.reserved, NUMBER_MAX);
        self.ranges("extensions", &message.extension_ranges, NUMBER_MAX);
        self.has_gap = true;
        self.body(message);
        self.close();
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
        match field.own_message().filter(|_| field.is_group) {
            Some(index) => {
                let head = self.field(&format!("{label}group {}", self.file.messages[index].name), field);
                self.block(&head, index);
            }
            None => self.typed_field(&format!("{label}{}", self.type_of(field)), field),
        }
    }

    fn typed_field(&mut self, head: &str, field: &Field) {
        self.line(&(self.field(&format!("{head} {}", field.name), field) + ";"));
    }

    /// Adds the number and the options of a field.
    fn field(&self, head: &str, field: &Field) -> String {
        let default = field.default.iter().map(|value| format!("default = {value}"));
        let json_name = field.json_name.iter().map(|name| format!("json_name = \"{}\"", escape(name.as_bytes())));
        let options = default.chain(json_name).chain(field.options.list.iter().map(|option| self.assignment(option)));
        numbered(head, field.number, options.collect())
    }

    fn assignment(&self, (path, value): &(Vec<String>, Literal)) -> String {
        let sorted = (self.purpose == Purpose::Comparing).then(|| by_names(value));
        format!("{} = {}", path.join("."), sorted.as_ref().unwrap_or(value))
    }

    fn reserved(&mut self, reserved: &Reserved, max: i32) {
        self.ranges("reserved", &reserved.ranges, max);
        for name in &reserved.names {
            let quote = if self.file.has_edition() && is_identifier(name) { "" } else { "\"" };
            self.line(&format!("reserved {quote}{}{quote};", escape(name.as_bytes())));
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
        self.open(&format!("{}enum {}", keyword(declared.visibility), declared.name), &declared.options);
        self.reserved(&declared.reserved, i32::MAX);
        for value in &declared.values {
            let options = value.options.list.iter().map(|option| self.assignment(option));
            self.line(&(numbered(&value.name, value.number, options.collect()) + ";"));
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

fn numbered(head: &str, number: i32, options: Vec<String>) -> String {
    let options = if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) };
    format!("{head} = {number}{options}")
}

fn keyword(visibility: Visibility) -> &'static str {
    match visibility {
        Visibility::Unset => "",
        Visibility::Local => "local ",
        Visibility::Export => "export ",
    }
}

/// Sorts the members of a value by name, because the Wire library reorders them: it groups those with the same name.
fn by_names(value: &Literal) -> Literal {
    let Literal::Message(members) = value else { return value.clone() };
    let mut members: Vec<_> = members.iter().map(|(name, value)| (name.clone(), by_names(value))).collect();
    members.sort_by(|one, other| one.0.cmp(&other.0));
    Literal::Message(members)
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
