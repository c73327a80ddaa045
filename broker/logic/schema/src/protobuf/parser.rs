//! Reads the statements of a `.proto` text. Comments are dropped.

use super::binary::Kind;
use super::lexer::Lexer;
use super::tree::{
    Enum, EnumValue, Field, File, Import, ImportKind, Label, Literal, Message, Method, NESTING_MAX, NUMBER_MAX, Oneof,
    Options, Range, Reserved, Service, Syntax, TWO_COUNTS, TypeName, Visibility, entry_name,
};
use crate::Error;

pub(super) const UNKNOWN_EDITION: &str = "the edition must be \"2023\" or \"2024\"";
pub(super) const GROUP_OUTSIDE_PROTO2: &str = "only proto2 has groups: use a nested message";

pub(super) fn parse(text: &str) -> Result<File, Error> {
    let has_two_counts = text.starts_with(TWO_COUNTS);
    let file = File { has_two_counts, messages: vec![Message::default()], ..File::default() };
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
        let is_edition = self.lexer.take("edition");
        if !is_edition && !self.lexer.take("syntax") {
            return Ok(());
        }
        self.lexer.expect("=")?;
        self.file.syntax = match &*self.lexer.string()? {
            name if is_edition => {
                let edition = Syntax::EDITIONS.into_iter().find(|(_, known, _)| *known == name);
                edition.ok_or_else(|| self.lexer.error(UNKNOWN_EDITION))?.0
            }
            "proto3" => Syntax::Proto3,
            "proto2" => Syntax::Proto2,
            _ => return Err(self.lexer.error("the syntax must be \"proto3\" or \"proto2\"")),
        };
        self.lexer.expect(";")
    }

    fn statement(&mut self) -> Result<(), Error> {
        if self.file.package().is_empty() && self.lexer.take("package") {
            self.file.messages[0].name = self.lexer.dotted()?;
            self.lexer.expect(";")
        } else if self.lexer.take("import") {
            let mut kinds =
                [("public", ImportKind::Public), ("weak", ImportKind::Weak), ("option", ImportKind::Option)]
                    .into_iter();
            let kind = kinds.find(|(word, _)| self.lexer.take(word)).map_or(ImportKind::Plain, |(_, kind)| kind);
            if kind == ImportKind::Option && self.file.syntax != Syntax::Edition2024 {
                return Err(self.lexer.error("\"import option\" needs the edition 2024"));
            }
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
        let visibility = self.visibility();
        if self.lexer.take("message") {
            let name = self.lexer.identifier()?;
            self.message(Message { name, visibility, ..Message::default() }, scope, depth + 1)?;
        } else if self.lexer.take("enum") {
            let declared = Enum { visibility, ..self.enumeration()? };
            self.file.messages[scope].enums.push(declared);
        } else if self.lexer.take("extend") {
            let extendee = self.lexer.type_name()?;
            self.lexer.expect("{")?;
            while self.is_in_block() {
                let field = Field { extendee: extendee.clone().into(), ..self.labelled_field(scope, depth)? };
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

    /// Takes `export` or `local`, if a message or an enum follows.
    fn visibility(&mut self) -> Visibility {
        for (word, visibility) in [("export", Visibility::Export), ("local", Visibility::Local)] {
            let mut ahead = self.lexer;
            if self.file.syntax == Syntax::Edition2024
                && (ahead.take_pair(word, "message") || ahead.take_pair(word, "enum"))
            {
                self.lexer.take(word);
                return visibility;
            }
        }
        Visibility::Unset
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

    /// Adds a message, and reads its block.
    fn message(&mut self, message: Message, parent: usize, depth: usize) -> Result<(), Error> {
        if depth > NESTING_MAX {
            return Err(self.lexer.error("the messages are nested too deeply"));
        }
        let scope = self.add(parent, message);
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
            self.oneof(scope, depth)
        } else if self.lexer.take("reserved") {
            let has_edition = self.file.has_edition();
            reserved(&mut self.lexer, NUMBER_MAX, has_edition, &mut self.file.messages[scope].reserved)
        } else if self.lexer.take("extensions") {
            self.file.messages[scope].extension_ranges.extend(ranges(&mut self.lexer, NUMBER_MAX)?);
            // These options are only for the compiler, and generated code lacks them.
            self.trailing_options()?;
            self.lexer.expect(";")
        } else {
            let is_map = self.lexer.take_pair("map", "<");
            let field = if is_map { self.map(scope, depth + 1)? } else { self.labelled_field(scope, depth)? };
            self.file.messages[scope].fields.push(field);
            Ok(())
        }
    }

    fn oneof(&mut self, scope: usize, depth: usize) -> Result<(), Error> {
        let mut oneof = Oneof { name: self.lexer.identifier()?, ..Oneof::default() };
        self.lexer.expect("{")?;
        while self.is_in_block() {
            if !self.option(&mut oneof.options)? {
                if self.label() != Label::Absent {
                    return Err(self.lexer.error("a field of a oneof cannot have a label"));
                }
                let field = self.field_or_group(Label::Absent, scope, depth)?;
                let message = &mut self.file.messages[scope];
                message.fields.push(Field { oneof: Some(message.oneofs.len()), ..field });
            }
        }
        self.file.messages[scope].oneofs.push(oneof);
        Ok(())
    }

    fn map(&mut self, scope: usize, depth: usize) -> Result<Field, Error> {
        let label = if self.file.syntax == Syntax::Proto2 { Label::Optional } else { Label::Absent };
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
        self.lexer.expect(";")?;

        // As in `protoc`, the key and the value get the features of the map.
        let features = field.options.list.iter().filter(|(path, _)| path[0] == "features" && self.file.has_edition());
        let options = Options { list: features.cloned().collect(), ..Options::default() };
        let fields = [key, value].map(|part| Field { options: options.clone(), ..part }).into();
        let name = entry_name(&field.name);
        let type_name = name.clone().into();
        self.add(scope, Message { name, fields, is_map_entry: true, is_shorthand: true, ..Message::default() });
        Ok(Field { type_name, ..field })
    }

    fn label(&mut self) -> Label {
        let labels = [("optional", Label::Optional), ("required", Label::Required), ("repeated", Label::Repeated)];
        labels.into_iter().find(|(word, _)| self.lexer.take(word)).map_or(Label::Absent, |(_, label)| label)
    }

    fn labelled_field(&mut self, scope: usize, depth: usize) -> Result<Field, Error> {
        let (start, label) = (self.lexer, self.label());
        if self.file.has_edition() && matches!(label, Label::Optional | Label::Required) {
            return Err(start.error(
                "a schema with an edition cannot use the labels \"optional\" and \"required\": use \
                features.field_presence",
            ));
        }
        let field = self.field_or_group(label, scope, depth)?;
        if label == Label::Absent && self.file.syntax == Syntax::Proto2 {
            return Err(start.error(
                "a field of proto2 needs \"optional\", \"required\" or \"repeated\"; for proto3, begin with syntax = \"proto3\";",
            ));
        }
        Ok(field)
    }

    /// Reads what follows the label.
    fn field_or_group(&mut self, label: Label, scope: usize, depth: usize) -> Result<Field, Error> {
        let typed = self.field_type(label)?;
        if typed.type_name.text != "group" {
            let field = self.field(typed)?;
            return self.lexer.expect(";").map(|()| field);
        }
        if self.file.syntax != Syntax::Proto2 {
            return Err(self.lexer.error(GROUP_OUTSIDE_PROTO2));
        }
        let field = self.field(typed)?;
        self.message(Message { name: field.name.clone(), ..Message::default() }, scope, depth + 1)?;
        Ok(Field {
            name: field.name.to_ascii_lowercase(),
            type_name: field.name.clone().into(),
            is_group: true,
            ..field
        })
    }

    fn field_type(&mut self, label: Label) -> Result<Field, Error> {
        let name = self.lexer.type_name()?;
        match Kind::named(&name) {
            Some(kind) => Ok(Field { label, kind, ..Field::default() }),
            None => Ok(Field { label, type_name: name.into(), ..Field::default() }),
        }
    }

    /// Adds the name, the number and the options.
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

    /// `name = 1 [options]`
    fn numbered(&mut self) -> Result<EnumValue, Error> {
        let name = self.lexer.identifier()?;
        self.lexer.expect("=")?;
        Ok(EnumValue { name, number: self.lexer.integer()?, options: self.trailing_options()? })
    }

    /// Options in square brackets, if there are any.
    fn trailing_options(&mut self) -> Result<Options, Error> {
        let mut options = Options::default();
        if self.lexer.take("[") {
            while options.list.is_empty() || self.lexer.take(",") {
                options.list.push(self.lexer.option()?);
            }
            self.lexer.expect("]")?;
        }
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
                reserved(&mut self.lexer, i32::MAX, self.file.has_edition(), &mut declared.reserved)?;
            } else if !self.option(&mut declared.options)? {
                declared.values.push(self.numbered()?);
                self.lexer.expect(";")?;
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

/// An edition writes the names without quotes.
fn reserved(lexer: &mut Lexer<'_>, max: i32, has_edition: bool, reserved: &mut Reserved) -> Result<(), Error> {
    let name =
        |lexer: &mut Lexer<'_>| if has_edition && !lexer.is_at_string() { lexer.identifier() } else { lexer.string() };
    if lexer.is_at_string() || has_edition && lexer.is_at_name() {
        reserved.names.push(name(lexer)?);
        while lexer.take(",") {
            reserved.names.push(name(lexer)?);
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
