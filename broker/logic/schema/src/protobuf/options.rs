//! Makes Protobuf options compare equal whether they come from a `.proto` text or from a descriptor. This module encodes the options
//! of a text in the descriptor's format, and then decodes both kinds with the same code.
//!
//! Other registries do not check options. So an option of a text that cannot be encoded stays as it is written, and only
//! the descriptor lacks it. An option of a descriptor without a declaration has no name, and is dropped.

use std::mem;

use super::binary::{Kind, Raw};
use super::lexer::decimal;
use super::tree::{File, Literal, NESTING_MAX, Options, parent};
use super::unit::{Budget, Context, Member, Type, Unit, VALUE_COST};
use super::{built_in, features};
use crate::Error;

pub(super) fn resolve(unit: &mut Unit, budget: &Budget) -> Result<(), Error> {
    let is_used = |options: &Options| !options.list.is_empty() || !options.bytes.is_empty();
    let mut all = Vec::new();
    visit(&mut unit.file, &mut |scope, target, options| {
        all.push(is_used(options).then(|| (scope, target, mem::take(options))));
    });
    // The built-in files have no options and return here, so that linking one never needs that file itself.
    if all.iter().all(Option::is_none) {
        return Ok(());
    }

    // Schemas of Kafka Connect use the options of `confluent/meta.proto` without importing it.
    let [descriptor, meta] = ["google/protobuf/descriptor.proto", "confluent/meta.proto"]
        .map(|path| &**built_in::file(path).expect("the file is built in"));
    let context = Context { units: unit.units().chain([meta]).collect(), budget };
    for (index, target, options) in all.iter_mut().flatten() {
        let name = &unit.file.messages[*index].full_name;
        let resolver = Resolver { context: &context, scope: if *target == "Message" { parent(name) } else { name } };
        let of = descriptor.message_named(&format!("google.protobuf.{target}Options")).expect("it is built in");
        resolver.resolve(of, options).map_err(|error| Error(format!("an option in {name}: {error}")))?;
    }

    let mut all = all.into_iter();
    visit(&mut unit.file, &mut |_, _, options| {
        *options = all.next().flatten().map(|(.., options)| options).unwrap_or_default();
    });
    Ok(())
}

/// Calls `each` with the index of the enclosing message, the kind of declaration, and its options.
pub(super) fn visit(file: &mut File, each: &mut dyn FnMut(usize, &'static str, &mut Options)) {
    for (scope, message) in file.messages.iter_mut().enumerate() {
        each(scope, if scope == 0 { "File" } else { "Message" }, &mut message.options);
        for field in message.fields.iter_mut().chain(&mut message.extensions) {
            each(scope, "Field", &mut field.options);
        }
        for oneof in &mut message.oneofs {
            each(scope, "Oneof", &mut oneof.options);
        }
        for declared in &mut message.enums {
            each(scope, "Enum", &mut declared.options);
            for value in &mut declared.values {
                each(scope, "EnumValue", &mut value.options);
            }
        }
    }
    for service in &mut file.services {
        each(0, "Service", &mut service.options);
        for method in &mut service.methods {
            each(0, "Method", &mut method.options);
        }
    }
}

/// Whether a string in the value needs an escape. Wire prints such a string wrongly inside braces.
fn has_escapes(value: &Literal) -> bool {
    match value {
        Literal::Word(_) => false,
        Literal::Text(bytes) => bytes.iter().any(|byte| b"\"\\".contains(byte) || byte.is_ascii_control()),
        Literal::Message(members) => members.iter().any(|(_, value)| has_escapes(value)),
    }
}

struct Resolver<'a> {
    context: &'a Context<'a>,
    scope: &'a str,
}

impl<'a> Resolver<'a> {
    fn resolve(&self, of: Type<'a>, options: &mut Options) -> Result<(), Error> {
        let mut unknown = Vec::new();
        for (path, value) in mem::take(&mut options.list) {
            let nested = |inner, name: &String| Literal::Message(vec![(name.clone(), inner)]);
            match self.encode(of, &path.iter().rev().fold(value.clone(), nested))? {
                Some(bytes) => options.bytes.extend(bytes),
                None => unknown.push((path, value)),
            }
        }

        let mut members = self.decode(of, &[Raw::Bytes(&options.bytes)], 1)?;
        // `protoc` leaves an empty set if it has removed all features.
        members.retain(|(name, value)| name != "features" || *value != Literal::Message(Vec::new()));
        self.list(of, &[], &members, options)?;
        members.retain_mut(|(name, value)| match value {
            Literal::Message(set) if name == "features" => {
                set.retain(|(name, _)| !features::OF_COMPILER.contains(&name.as_str()));
                !set.is_empty()
            }
            _ => true,
        });
        options.bytes = self.encode(of, &Literal::Message(members))?.unwrap_or_default();
        unknown.sort_by(|one, other| one.0.cmp(&other.0));
        options.list.extend(unknown);
        Ok(())
    }

    /// Adds members as options below `outer`. Features and strings with escapes get paths, such as `features.enum_type`.
    fn list(
        &self,
        of: Type<'a>,
        outer: &[String],
        members: &[(String, Literal)],
        options: &mut Options,
    ) -> Result<(), Error> {
        for (name, value) in members {
            let path = [outer, &[name.replace('[', "(").replace(']', ")")]].concat();
            self.context.budget.spend(outer.iter().map(|part| VALUE_COST + part.len()).sum())?;
            if let Literal::Message(members) = value
                && !members.is_empty()
                && (path[0] == "features" || has_escapes(value))
                && let Some(inner) =
                    self.member(of, name)?.filter(|it| !it.field.is_repeated()).and_then(Member::message)
            {
                self.list(inner, &path, members, options)?;
            } else {
                options.list.push((path, value.clone()));
            }
        }
        Ok(())
    }

    fn member(&self, of: Type<'a>, name: &str) -> Result<Option<Member<'a>>, Error> {
        self.context.budget.spend(of.message.fields.len())?;
        match name.strip_prefix(['(', '[']) {
            Some(name) => self.context.extension(of, self.scope, name.trim_end_matches([')', ']'])),
            None => Ok(of.members().find(|member| member.name == name)),
        }
    }

    /// `None` if the value does not fit the type.
    fn encode(&self, of: Type<'a>, value: &Literal) -> Result<Option<Vec<u8>>, Error> {
        let Literal::Message(members) = value else { return Ok(None) };
        let mut out = Vec::new();
        for (name, value) in members {
            let Some(member) = self.member(of, name)? else { return Ok(None) };
            let nested = member.message().map(|inner| self.encode(inner, value)).transpose()?.flatten();
            let raw = match (member.field.kind, value) {
                (Kind::Message, _) => nested.as_deref().map(|bytes| member.framed(bytes)),
                (Kind::String | Kind::Bytes, Literal::Text(bytes)) => Some(Raw::Bytes(bytes)),
                (_, Literal::Word(word)) => self.context.scalar(member, &decimal(word))?,
                _ => None,
            };
            let Some(raw) = raw else { return Ok(None) };
            raw.put_field(member.field.number, &mut out);
        }
        Ok(Some(out))
    }

    /// The members in the order of their numbers.
    fn decode(&self, of: Type<'a>, parts: &[Raw<'_>], depth: usize) -> Result<Vec<(String, Literal)>, Error> {
        let (mut found, _) = self.context.split(of, parts)?;
        found.retain(|(_, found)| !found.is_empty());
        found.sort_by_key(|(member, _)| member.field.number);
        let mut members = Vec::new();
        for (member, found) in found {
            let (name, start) = (self.name(of, member)?, members.len());
            if depth > NESTING_MAX {
                return Err(Error("it is nested too deeply".to_owned()));
            }
            for parts in member.values(&found) {
                let raw = parts[parts.len() - 1];
                let value = match (member.message(), raw) {
                    _ if member.is_implicit() && raw == member.field.kind.zero() => continue,
                    (Some(inner), _) => Literal::Message(self.decode(inner, parts, depth + 1)?),
                    (None, Raw::Bytes(bytes)) => Literal::Text(bytes.to_vec()),
                    (None, _) => {
                        let name = self.context.enum_name(member, raw)?;
                        Literal::Word(name.map_or_else(|| member.field.kind.show(raw), str::to_owned))
                    }
                };
                let word_bytes = if let Literal::Word(word) = &value { word.len() } else { 0 };
                self.context.budget.spend(4 * (VALUE_COST + name.len() + word_bytes))?;
                members.push((name.clone(), value));
            }
            if member.map_entry().is_some() {
                members[start..].sort();
            }
        }
        Ok(members)
    }

    /// Clients look for an extension by its full name, so it gets a leading dot only where it needs one.
    fn name(&self, of: Type<'_>, member: Member<'_>) -> Result<String, Error> {
        if !member.is_extension() {
            return Ok(member.name.to_owned());
        }
        let is_clear = self.context.extension(of, self.scope, member.name)?.is_some_and(|one| one.name == member.name);
        Ok(format!("[{}{}]", if is_clear { "" } else { "." }, member.name))
    }
}
