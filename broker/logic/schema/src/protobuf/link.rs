//! Resolves the names of a file, and gives everything one spelling.
//!
//! It refuses only a file that exceeds a limit, or cannot be printed or decoded. `check` has the other rules.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;

use super::binary::Kind;
use super::lexer::decimal;
use super::tree::{
    Field, File, ImportKind, Literal, Message, NAME_BYTES_MAX, NUMBER_MAX, Symbol, TypeName, join, json_name, parent,
};
use super::unit::{Budget, Context, Member, Unit, VALUE_COST};
use super::{features, options};
use crate::{Error, REFERENCES_MAX};

/// Maximum length of a chain of imports.
const IMPORT_DEPTH_MAX: usize = 100;
/// A type that begins with one of these needs its leading dot.
const KEYWORDS: &str =
    "enum export extend extensions group local map message oneof option optional repeated required reserved stream";

/// `imports` has one entry for each import of the file.
pub(super) fn link(file: File, imports: Vec<Arc<Unit>>) -> Result<Unit, Error> {
    let budget = Budget::new();
    let mut unit = Unit { file, ..Unit::default() };
    import(&mut unit, imports)?;
    declare(&mut unit, &budget)?;
    resolve_types(&mut unit, &budget)?;
    check_groups(&unit.file)?;
    features::resolve(&mut unit.file);
    resolve_defaults(&mut unit, &budget)?;
    options::resolve(&mut unit, &budget)?;
    unit.cost = budget.spent();
    Ok(unit)
}

fn import(unit: &mut Unit, imports: Vec<Arc<Unit>>) -> Result<(), Error> {
    unit.depth = imports.iter().map(|import| import.depth + 1).max().unwrap_or(0);
    if unit.depth > IMPORT_DEPTH_MAX {
        return Err(Error(format!("the imports form a chain of more than {IMPORT_DEPTH_MAX} files")));
    }
    let too_many = || Error(format!("the schema imports more than {REFERENCES_MAX} files"));
    if imports.len() > REFERENCES_MAX {
        return Err(too_many());
    }

    // Other registries print the public imports last.
    let mut imports: Vec<_> = mem::take(&mut unit.file.imports).into_iter().zip(imports).collect();
    imports.sort_by_key(|(import, _)| import.kind);
    let (mut paths, mut visible, mut exported) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for (import, imported) in imports.into_iter().filter(|(import, _)| paths.insert(import.path.clone())) {
        for one in [&imported].into_iter().chain(&imported.exported) {
            if visible.insert(Arc::as_ptr(one)) {
                unit.visible.push(Arc::clone(one));
            }
            if import.kind == ImportKind::Public && exported.insert(Arc::as_ptr(one)) {
                unit.exported.push(Arc::clone(one));
            }
        }
        unit.file.imports.push(import);
    }
    if unit.visible.len() > REFERENCES_MAX { Err(too_many()) } else { Ok(()) }
}

fn declare(unit: &mut Unit, budget: &Budget) -> Result<(), Error> {
    let messages = &mut unit.file.messages;
    messages[0].full_name = messages[0].name.clone();
    for scope in 0..messages.len() {
        // Other registries print the oneofs last.
        messages[scope].fields.sort_by_key(|field| field.oneof);
        let message = &messages[scope];
        let nested = message.nested.iter().map(|index| (&messages[*index].name, Symbol::Message(*index)));
        let enums = message.enums.iter().enumerate().map(|(index, one)| (&one.name, Symbol::Enum(scope, index)));
        let extensions = message.extensions.iter().enumerate();
        let extensions = extensions.map(|(index, field)| (&field.name, Symbol::Extension(scope, index)));
        for (name, symbol) in nested.chain(enums).chain(extensions) {
            let full_name = join(&message.full_name, name);
            if full_name.len() > NAME_BYTES_MAX {
                return Err(Error(format!("the name {full_name} is too long")));
            }
            budget.spend(4 * (VALUE_COST + full_name.len()))?;
            if unit.symbols.insert(full_name, symbol).is_some() {
                return Err(Error(format!("{} is declared twice", join(&message.full_name, name))));
            }
        }

        let mut fields = message.fields.iter().chain(&message.extensions);
        if let Some(field) = fields.find(|field| !(1..=NUMBER_MAX).contains(&field.number)) {
            let name = join(&message.full_name, &field.name);
            return Err(Error(format!("the number of {name} must be between 1 and {NUMBER_MAX}")));
        }
        for index in message.nested.clone() {
            messages[index].full_name = join(&messages[scope].full_name, &messages[index].name);
        }
    }
    Ok(())
}

fn resolve_types(unit: &mut Unit, budget: &Budget) -> Result<(), Error> {
    // The file is taken out of the unit to be changed. Resolving a type name needs only the unit's package and symbols.
    let mut file = mem::take(&mut unit.file);
    unit.file.messages.push(Message { name: file.package().to_owned(), ..Default::default() });
    let context = Context { units: unit.units().collect(), budget };

    for message in &mut file.messages {
        let scope = &message.full_name;
        for field in message.fields.iter_mut().chain(&mut message.extensions) {
            if field.kind == Kind::Message {
                let symbol = resolve_type(&context, scope, &field.name, &mut field.type_name)?;
                field.kind = if let Symbol::Enum(..) = symbol { Kind::Enum } else { Kind::Message };
            }
            field.json_name.take_if(|name| *name == json_name(&field.name));
        }
        for field in &mut message.extensions {
            resolve_message(&context, scope, &field.name, &mut field.extendee)?;
        }
    }
    for method in file.services.iter_mut().flat_map(|service| &mut service.methods) {
        for (name, _) in &mut method.types {
            resolve_message(&context, unit.file.package(), &method.name, name)?;
        }
    }

    for message in &file.messages {
        for field in &message.extensions {
            let numbers = unit.extensions.entry(field.extendee.full.clone()).or_default();
            if let Some(other) = numbers.insert(field.number, join(&message.full_name, &field.name)) {
                return Err(Error(format!("the extensions {other} and {} have the same number", field.name)));
            }
        }
    }
    unit.file = file;
    Ok(())
}

/// Refuses a descriptor with a group that no text can declare.
fn check_groups(file: &File) -> Result<(), Error> {
    let mut declared = BTreeSet::new();
    for message in &file.messages {
        for field in message.fields.iter().chain(&message.extensions).filter(|field| field.is_group) {
            let is_valid = field.own_message().is_some_and(|index| {
                let group = &file.messages[index];
                let is_named = group.name.to_ascii_lowercase() == field.name;
                is_named
                    && !group.is_map_entry
                    && message.nested.binary_search(&index).is_ok()
                    && declared.insert(index)
            });
            if !is_valid || message.is_map_entry {
                let name = join(&message.full_name, &field.name);
                return Err(Error(format!(
                    "the group {name} needs its own message with the same name in the same scope"
                )));
            }
        }
    }
    Ok(())
}

fn resolve_message(context: &Context<'_>, scope: &str, user: &str, name: &mut TypeName) -> Result<(), Error> {
    match resolve_type(context, scope, user, name)? {
        Symbol::Message(_) => Ok(()),
        _ => Err(Error(format!("{} needs a message type, but {} is an enum", join(scope, user), name.full))),
    }
}

fn resolve_type(context: &Context<'_>, scope: &str, user: &str, name: &mut TypeName) -> Result<Symbol, Error> {
    let Some(found) = context.resolve(scope, &name.text, false)? else {
        let (name, user) = (&name.text, join(scope, user));
        return Err(Error(format!("the type {name} of {user} is unknown: declare it, or import its file")));
    };
    let full = found.full_name;
    context.budget.spend(4 * (VALUE_COST + full.len()))?;

    // Leave out the package and the enclosing messages, unless that names something else.
    let (mut shared, package) = (scope, context.units[0].file.package());
    let short = loop {
        context.budget.spend(shared.len() / 4)?;
        match full.strip_prefix(shared).and_then(|rest| rest.strip_prefix('.')) {
            Some(short) => break short,
            None if shared.len() <= package.len() => break &full,
            None => shared = parent(shared),
        }
    };
    let first = short.split('.').next().unwrap_or(short);
    let is_clear = Kind::named(first).is_none()
        && !KEYWORDS.split(' ').any(|keyword| keyword == first)
        && context.resolve(scope, short, false)?.is_some_and(|other| other.full_name == full);

    let text = if is_clear { short.to_owned() } else { format!(".{full}") };
    *name = TypeName { text, full, target: Some((found.position, found.symbol)) };
    Ok(found.symbol)
}

fn resolve_defaults(unit: &mut Unit, budget: &Budget) -> Result<(), Error> {
    let context = Context { units: Vec::new(), budget };
    let mut defaults = Vec::new();
    for message in &unit.file.messages {
        for field in message.fields.iter().chain(&message.extensions).filter(|field| field.default.is_some()) {
            let invalid =
                || Error(format!("the default of {} does not fit its type", join(&message.full_name, &field.name)));
            defaults.push(default(&context, Member { unit, field, name: &field.name })?.ok_or_else(invalid)?);
        }
    }
    let fields =
        unit.file.messages.iter_mut().flat_map(|message| message.fields.iter_mut().chain(&mut message.extensions));
    for (slot, default) in fields.filter_map(|field| field.default.as_mut()).zip(defaults) {
        *slot = default;
    }
    Ok(())
}

fn default(context: &Context<'_>, member: Member<'_>) -> Result<Option<Literal>, Error> {
    let Field { kind, default, .. } = member.field;
    Ok(match (kind, default) {
        (Kind::String | Kind::Bytes, Some(Literal::Text(_))) => default.clone(),
        (Kind::Enum, Some(Literal::Word(word))) if kind.parse(word).is_none() => {
            context.scalar(member, word)?.and(default.clone())
        }
        (Kind::Enum, _) => None,
        (_, Some(Literal::Word(word))) => kind.parse(&decimal(word)).map(|raw| Literal::Word(kind.show(raw))),
        _ => None,
    })
}
