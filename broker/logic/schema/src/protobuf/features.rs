//! Decides how each field is encoded. An edition says that with features; proto2 and proto3 say it with their syntax.
//!
//! The features that change an encoding can stand only on a file and on the field or enum itself.

use super::binary::{Kind, take_field};
use super::tree::{Enum, Features, File, Label, Literal, Options, Presence};

/// A member of `google.protobuf.FeatureSet`: its name, its number, and its values from 1 on. The first is the default.
type Feature = (&'static str, i32, &'static [&'static str]);

const PRESENCE: Feature = ("field_presence", 1, &["EXPLICIT", "IMPLICIT", "LEGACY_REQUIRED"]);
const ENUM_TYPE: Feature = ("enum_type", 2, &["OPEN", "CLOSED"]);
const REPEATED: Feature = ("repeated_field_encoding", 3, &["PACKED", "EXPANDED"]);
const MESSAGE: Feature = ("message_encoding", 5, &["LENGTH_PREFIXED", "DELIMITED"]);

/// The number of `features` in the options of a file, a field and an enum.
const IN_FILE: i32 = 50;
const IN_FIELD: i32 = 21;
const IN_ENUM: i32 = 7;

/// The features that only the compiler uses. It leaves them out of a descriptor.
pub(super) const OF_COMPILER: [&str; 2] = ["enforce_naming_style", "default_symbol_visibility"];

/// Sets the features of all fields. It runs before the options are resolved, because those may use these fields.
pub(super) fn resolve(file: &mut File) {
    let (has_edition, is_proto3) = (file.has_edition(), file.is_proto3());
    let of_file =
        [PRESENCE, REPEATED, MESSAGE].map(|feature| (feature, value(&file.messages[0].options, IN_FILE, feature)));
    let entries: Vec<bool> = file.messages.iter().map(|message| message.is_map_entry).collect();

    for message in &mut file.messages {
        for field in message.fields.iter_mut().chain(&mut message.extensions) {
            let [presence, repeated, encoding] = if has_edition {
                of_file.map(|(feature, inherited)| value(&field.options, IN_FIELD, feature).or(inherited))
            } else if is_proto3 {
                [Some("IMPLICIT"), None, None]
            } else {
                [None, Some("EXPANDED"), field.is_group.then_some("DELIMITED")]
            };
            let is_plain = field.label == Label::Absent && field.oneof.is_none() && field.extendee.full.is_empty();
            let presence = match presence {
                _ if field.label == Label::Required => Presence::Required,
                Some("LEGACY_REQUIRED") if is_plain && !message.is_map_entry => Presence::Required,
                Some("IMPLICIT") if is_plain && field.kind != Kind::Message => Presence::Implicit,
                _ => Presence::Explicit,
            };
            let is_map = message.is_map_entry || field.own_message().is_some_and(|index| entries[index]);
            let is_delimited =
                encoding == Some("DELIMITED") && field.kind == Kind::Message && (field.is_group || !is_map);
            field.features = Features { presence, packs: repeated != Some("EXPANDED"), is_delimited };
        }
    }
}

/// Whether the enum takes numbers that it does not declare. It must then begin with 0.
pub(super) fn is_open(file: &File, declared: &Enum) -> bool {
    let chosen = || {
        value(&declared.options, IN_ENUM, ENUM_TYPE).or_else(|| value(&file.messages[0].options, IN_FILE, ENUM_TYPE))
    };
    file.is_proto3() || file.has_edition() && chosen() != Some("CLOSED")
}

/// Whether the field's own options choose its presence.
pub(super) fn sets_presence(options: &Options) -> bool {
    value(options, IN_FIELD, PRESENCE).is_some()
}

/// Whether a resolved option sets a feature that does not exist, or gives one a value that it does not have.
pub(super) fn is_unknown(path: &[String], value: &Literal) -> bool {
    let is_unknown = |name: &str, value: &Literal| {
        let feature = [PRESENCE, ENUM_TYPE, REPEATED, MESSAGE].into_iter().find(|(known, ..)| *known == name);
        match (feature, value) {
            (Some((.., values)), Literal::Word(word)) => !values.contains(&word.as_str()),
            (Some(_), _) => true,
            (None, _) => {
                !name.starts_with(['(', '['])
                    && !["utf8_validation", "json_format"].iter().chain(&OF_COMPILER).any(|known| *known == name)
            }
        }
    };
    match (path, value) {
        ([first], Literal::Message(members)) if first == "features" => {
            members.iter().any(|(name, value)| is_unknown(name, value))
        }
        ([first, name, ..], _) if first == "features" => is_unknown(name, value),
        _ => false,
    }
}

/// The value that the options give to a feature, in a text or in a descriptor.
fn value(options: &Options, features_number: i32, (name, number, values): Feature) -> Option<&'static str> {
    let written = options.list.iter().rev().find_map(|(path, value)| match value {
        Literal::Message(members) if *path == ["features"] => {
            members.iter().rfind(|(known, _)| known == name).map(|(_, value)| value)
        }
        _ => (*path == ["features", name]).then_some(value),
    });
    if let Some(Literal::Word(word)) = written {
        return values.iter().copied().find(|value| value == word);
    }

    let fields = |mut bytes, wanted| {
        let all = std::iter::from_fn(move || take_field(&mut bytes).ok());
        all.filter(move |(number, _)| *number == wanted).map(|(_, raw)| raw)
    };
    let encoded = fields(&options.bytes[..], features_number).flat_map(|set| fields(set.bytes(), number)).last()?;
    values.get(usize::try_from(encoded.bits()).ok()?.checked_sub(1)?).copied()
}
