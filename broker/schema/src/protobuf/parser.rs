//! Reads the statements of a `.proto` text. Comments are dropped.

use super::binary::Kind;
use super::lexer::Lexer;
use super::tree::{
    Enum, EnumValue, Field, File, Import, ImportKind, Label, Literal, Message, Method, NESTING_MAX, NUMBER_MAX, Oneof,
    Options, Range, Reserved, Service, TypeName, entry_name,
};
use crate::Error;

pub(super) const NO_EDITIONS: &str = "editions are not supported: use the syntax \"proto3\" or \"proto2\"";
pub(super) const NO_GROUPS: &str = "groups are not supported: use a nested message";

pub(super) fn parse(text: &str) -> Result<File, Error> {
    let file = File { messages: vec![Message::default()], ..File::default() };
    let mut parser = Parser { lexer: Lexer::new(text), file };
    parser.syntax()?;
    while !parser.lexer.is_at_end() {
        parser.statement()?;
    }
    Ok(parser.file)
}

/// `scope` is an index into [`File::messages`].
struct Parser<'a> {
    lexer: Lexer<'a>,
    file: File,
}

impl Parser<'_> {
    fn syntax(&mut self) -> Result<(), Error> {
        if self.lexer.take("edition") {
            return Err(Error(NO_EDITIONS.to_owned()));
        }
        if self.lexer.take("syntax") {
            self.lexer.expect("=")?;
            let syntax = self.lexer.string()?;
            self.file.is_proto3 = syntax == "proto3";
            if !self.file.is_proto3 && syntax != "proto2" {
                return Err(self.lexer.error("the syntax must be \"proto3\" or \"proto2\""));
            }
            self.lexer.expect(";")?;
        }
        Ok(())
    }

    fn statement(&mut self) -> Result<(), Error> {
        if self.file.package().is_empty() && self.lexer.take("package") {
            self.file.messages[0].name = self.lexer.dotted()?;
            self.lexer.expect(";")
        } else if self.lexer.take("import") {
            let mut kinds = [("public", ImportKind::Public), ("weak", ImportKind::Weak)].into_iter();
            let kind = kinds.find(|(word, _)| self.lexer.take(word)).map_or(ImportKind::Plain, |(_, kind)| kind);
            self.file.imports.push(Import { kind, path: self.lexer.string()? });
            self.lexer.expect(";")
        } else if self.lexer.take("service") {
            self.service()
        } else if self.declaration(0, 0)? {
            Ok(())
        } else {
            Err(self.lexer.error("expected a message, an enum, a service, an import or an option"))
        }
    }

    /// Takes a statement that both a file and a message can have, if one is next.
    fn declaration(&mut self, scope: usize, depth: usize) -> Result<bool, Error> {
        if self.lexer.take("message") {
            self.message(scope, depth + 1)?;
        } else if self.lexer.take("enum") {
            let declared = self.enumeration()?;
            self.file.messages[scope].enums.push(declared);
        } else if self.lexer.take("extend") {
            let extendee = self.lexer.type_name()?;
            self.lexer.expect("{")?;
            while self.is_in_block() {
                let field = Field { extendee: extendee.clone().into(), ..self.labelled_field()? };
                self.file.messages[scope].extensions.push(field);
            }
        } else if self.lexer.take("option") {
            self.file.messages[scope].options.list.push(self.lexer.option()?);
            self.lexer.expect(";")?;
        } else {
            return Ok(self.lexer.take(";"));
        }
        Ok(true)
    }

    /// Skips empty statements, and takes the closing brace if it is next.
    fn is_in_block(&mut self) -> bool {
        while self.lexer.take(";") {}
        !self.lexer.take("}")
    }

    fn add(&mut self, parent: usize, message: Message) -> usize {
        let index = self.file.messages.len();
        self.file.messages.push(message);
        self.file.messages[parent].nested.push(index);
        index
    }

    fn message(&mut self, parent: usize, depth: usize) -> Result<(), Error> {
        if depth > NESTING_MAX {
            return Err(self.lexer.error("the messages are nested too deeply"));
        }
        let name = self.lexer.identifier()?;
        let scope = self.add(parent, Message { name, ..Message::default() });
        self.lexer.expect("{")?;
        while self.is_in_block() {
            if !self.declaration(scope, depth)? {
                self.member(scope, depth)?;
            }
        }
        // Other registries print a map in this form.
        let message = &mut self.file.messages[scope];
        message.is_map_entry = message.options.flag("map_entry") == Some(true);
        message.options.list.retain(|(path, _)| *path != ["map_entry"]);
        Ok(())
    }

    fn member(&mut self, scope: usize, depth: usize) -> Result<(), Error> {
        if self.lexer.take("oneof") {
            self.oneof(scope)
        } else if self.lexer.take("reserved") {
            reserved(&mut self.lexer, NUMBER_MAX, &mut self.file.messages[scope].reserved)
        } else if self.lexer.take("extensions") {
            self.file.messages[scope].extension_ranges.extend(ranges(&mut self.lexer, NUMBER_MAX)?);
            // These options are only for the compiler, and generated code lacks them.
            self.trailing_options().map(drop)
        } else {
            let is_map = self.lexer.take_pair("map", "<");
            let field = if is_map { self.map(scope, depth + 1)? } else { self.labelled_field()? };
            self.file.messages[scope].fields.push(field);
            Ok(())
        }
    }

    fn oneof(&mut self, scope: usize) -> Result<(), Error> {
        let mut oneof = Oneof { name: self.lexer.identifier()?, ..Oneof::default() };
        self.lexer.expect("{")?;
        while self.is_in_block() {
            if !self.option(&mut oneof.options)? {
                if self.label() != Label::Absent {
                    return Err(self.lexer.error("a field of a oneof cannot have a label"));
                }
                let typed = self.field_type(Label::Absent)?;
                let field = self.field(typed)?;
                let message = &mut self.file.messages[scope];
                message.fields.push(Field { oneof: Some(message.oneofs.len()), ..field });
            }
        }
        self.file.messages[scope].oneofs.push(oneof);
        Ok(())
    }

    fn map(&mut self, scope: usize, depth: usize) -> Result<Field, Error> {
        let label = if self.file.is_proto3 { Label::Absent } else { Label::Optional };
        let key = Field { name: "key".to_owned(), number: 1, ..self.field_type(label)? };
        if !key.kind.is_map_key() {
            return Err(self.lexer.error("the key of a map must be an integer, a bool or a string"));
        }
        if depth > NESTING_MAX {
            return Err(self.lexer.error("the messages are nested too deeply"));
        }
        self.lexer.expect(",")?;
        let value = Field { name: "value".to_owned(), number: 2, ..self.field_type(label)? };
        self.lexer.expect(">")?;

        let field = self.field(Field { label: Label::Repeated, ..Field::default() })?;
        let name = entry_name(&field.name);
        let type_name = name.clone().into();
        self.add(scope, Message { name, fields: vec![key, value], is_map_entry: true, ..Message::default() });
        Ok(Field { type_name, ..field })
    }

    fn label(&mut self) -> Label {
        let labels = [("optional", Label::Optional), ("required", Label::Required), ("repeated", Label::Repeated)];
        labels.into_iter().find(|(word, _)| self.lexer.take(word)).map_or(Label::Absent, |(_, label)| label)
    }

    fn labelled_field(&mut self) -> Result<Field, Error> {
        let (start, label) = (self.lexer, self.label());
        let typed = self.field_type(label)?;
        if label == Label::Absent && !self.file.is_proto3 {
            return Err(start.error(
                "a field of proto2 needs \"optional\", \"required\" or \"repeated\"; for proto3, begin with syntax = \"proto3\";",
            ));
        }
        self.field(typed)
    }

    fn field_type(&mut self, label: Label) -> Result<Field, Error> {
        let name = self.lexer.type_name()?;
        match Kind::named(&name) {
            Some(kind) => Ok(Field { label, kind, ..Field::default() }),
            None if name == "group" => Err(self.lexer.error(NO_GROUPS)),
            None => Ok(Field { label, type_name: name.into(), ..Field::default() }),
        }
    }

    /// Adds what follows the type.
    fn field(&mut self, typed: Field) -> Result<Field, Error> {
        let EnumValue { name, number, mut options } = self.numbered()?;
        let (default, json_name) = (options.take("default"), options.take("json_name"));
        if options.take("default").or(options.take("json_name")).is_some() {
            return Err(Error(format!("the field {name} has an option twice")));
        }
        let json_name = json_name.map(|literal| match literal {
            Literal::Text(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
            _ => Err(Error(format!("the json_name of {name} must be a string"))),
        });
        Ok(Field { json_name: json_name.transpose()?, name, number, default, options, ..typed })
    }

    /// `name = 1 [options];`
    fn numbered(&mut self) -> Result<EnumValue, Error> {
        let name = self.lexer.identifier()?;
        self.lexer.expect("=")?;
        Ok(EnumValue { name, number: self.lexer.integer()?, options: self.trailing_options()? })
    }

    /// Options in square brackets, if there are any, and the semicolon.
    fn trailing_options(&mut self) -> Result<Options, Error> {
        let mut options = Options::default();
        if self.lexer.take("[") {
            while options.list.is_empty() || self.lexer.take(",") {
                options.list.push(self.lexer.option()?);
            }
            self.lexer.expect("]")?;
        }
        self.lexer.expect(";")?;
        Ok(options)
    }

    /// Takes an `option` statement, if one is next.
    fn option(&mut self, options: &mut Options) -> Result<bool, Error> {
        let is_next = self.lexer.take("option");
        if is_next {
            options.list.push(self.lexer.option()?);
            self.lexer.expect(";")?;
        }
        Ok(is_next)
    }

    fn enumeration(&mut self) -> Result<Enum, Error> {
        let mut declared = Enum { name: self.lexer.identifier()?, ..Enum::default() };
        self.lexer.expect("{")?;
        while self.is_in_block() {
            if self.lexer.take("reserved") {
                reserved(&mut self.lexer, i32::MAX, &mut declared.reserved)?;
            } else if !self.option(&mut declared.options)? {
                declared.values.push(self.numbered()?);
            }
        }
        Ok(declared)
    }

    fn service(&mut self) -> Result<(), Error> {
        let mut service = Service { name: self.lexer.identifier()?, ..Service::default() };
        self.lexer.expect("{")?;
        while self.is_in_block() {
            if !self.option(&mut service.options)? {
                service.methods.push(self.method()?);
            }
        }
        self.file.services.push(service);
        Ok(())
    }

    fn method(&mut self) -> Result<Method, Error> {
        self.lexer.expect("rpc")?;
        let (name, request) = (self.lexer.identifier()?, self.method_type()?);
        self.lexer.expect("returns")?;
        let mut method = Method { name, types: [request, self.method_type()?], options: Options::default() };
        if !self.lexer.take(";") {
            self.lexer.expect("{")?;
            while self.is_in_block() {
                if !self.option(&mut method.options)? {
                    return Err(self.lexer.error("expected an option"));
                }
            }
        }
        Ok(method)
    }

    fn method_type(&mut self) -> Result<(TypeName, bool), Error> {
        self.lexer.expect("(")?;
        let is_stream = self.lexer.take("stream");
        let name = self.lexer.type_name()?;
        self.lexer.expect(")")?;
        Ok((name.into(), is_stream))
    }
}

fn reserved(lexer: &mut Lexer<'_>, max: i32, reserved: &mut Reserved) -> Result<(), Error> {
    if lexer.is_at_string() {
        reserved.names.push(lexer.string()?);
        while lexer.take(",") {
            reserved.names.push(lexer.string()?);
        }
    } else {
        reserved.ranges.extend(ranges(lexer, max)?);
    }
    lexer.expect(";")
}

fn ranges(lexer: &mut Lexer<'_>, max: i32) -> Result<Vec<Range>, Error> {
    let mut ranges = Vec::new();
    while ranges.is_empty() || lexer.take(",") {
        let first = lexer.integer()?;
        let last = match lexer.take("to") {
            false => first,
            true if lexer.take("max") => max,
            true => lexer.integer()?,
        };
        ranges.push((first, last));
    }
    Ok(ranges)
}
