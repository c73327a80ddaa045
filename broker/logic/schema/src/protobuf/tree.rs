//! The declarations of one file, in the shape of a descriptor: a map is a repeated field of a nested message.

use super::binary::Kind;

/// Maximum depth of nested messages, and of the value of an option.
pub(super) const NESTING_MAX: usize = 32;
/// Maximum length of a name, also with its package. Many declarations can each hold a copy of one.
pub(super) const NAME_BYTES_MAX: usize = 512;
/// The highest number of a field.
pub(super) const NUMBER_MAX: i32 = (1 << 29) - 1;

/// Marks a stored text in which a `map<K, V>` comes before a nested message. Generated code counts the map's entry, and a
/// serializer that has only the text does not. Earlier releases wrote no such mark, and their readers counted the entry.
pub(super) const TWO_COUNTS: &str = "// Writers may or may not count maps in the message indexes of their records.";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Syntax {
    #[default]
    Proto2,
    Proto3,
    Edition2023,
    Edition2024,
}

impl Syntax {
    /// Each edition with its name in a text and its number in a descriptor.
    pub(super) const EDITIONS: [(Self, &str, i32); 2] =
        [(Self::Edition2023, "2023", 1000), (Self::Edition2024, "2024", 1001)];

    pub(super) fn edition(self) -> Option<(&'static str, i32)> {
        Self::EDITIONS.into_iter().find(|(syntax, ..)| *syntax == self).map(|(_, name, number)| (name, number))
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct File {
    pub syntax: Syntax,
    /// Whether the text has the comment [`TWO_COUNTS`].
    pub has_two_counts: bool,
    pub imports: Vec<Import>,
    /// All messages, each after its parent. The first stands for the file itself: its name is the package, and it has no fields.
    pub messages: Vec<Message>,
    pub services: Vec<Service>,
}

impl File {
    pub(super) fn package(&self) -> &str {
        &self.messages[0].name
    }

    pub(super) fn is_proto3(&self) -> bool {
        self.syntax == Syntax::Proto3
    }

    pub(super) fn has_edition(&self) -> bool {
        self.syntax.edition().is_some()
    }

    /// The position of each message within its parent, with or without the entries that `map<K, V>` declares.
    pub(super) fn positions(&self, counts_maps: bool) -> Vec<usize> {
        let of = |parent: &Message| {
            let nested = parent.nested.iter().map(|index| &self.messages[*index]);
            let counted = nested.filter(|inner| counts_maps || !inner.is_shorthand).enumerate();
            counted.filter(|(_, inner)| !inner.is_map_entry).map(|(position, _)| position).collect::<Vec<_>>()
        };
        self.messages.iter().flat_map(of).collect()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Import {
    pub kind: ImportKind,
    pub path: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ImportKind {
    Plain,
    Public,
    Weak,
    /// `import option`: the file only declares options.
    Option,
}

/// The keyword in front of a message or an enum, with its number in a descriptor.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Visibility {
    #[default]
    Unset = 0,
    Local = 1,
    Export = 2,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Message {
    pub name: String,
    /// Set by linking.
    pub full_name: String,
    pub fields: Vec<Field>,
    pub oneofs: Vec<Oneof>,
    /// Indexes into [`File::messages`]. Records name their message by positions in these lists, so the order never changes.
    pub nested: Vec<usize>,
    pub enums: Vec<Enum>,
    pub extensions: Vec<Field>,
    pub extension_ranges: Vec<Range>,
    pub reserved: Reserved,
    pub options: Options,
    pub visibility: Visibility,
    pub is_map_entry: bool,
    /// Whether `map<K, V>` has declared this entry.
    pub is_shorthand: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Field {
    pub name: String,
    pub number: i32,
    pub label: Label,
    /// Until linking, `Message` also stands for an enum.
    pub kind: Kind,
    pub type_name: TypeName,
    /// Empty unless this is an extension.
    pub extendee: TypeName,
    pub oneof: Option<usize>,
    pub default: Option<Literal>,
    /// After linking, only a name that differs from the derived one.
    pub json_name: Option<String>,
    pub options: Options,
    /// Whether the field declares its message, as a `group` of proto2.
    pub is_group: bool,
    /// Set by linking.
    pub features: Features,
}

/// How a field is encoded, whatever the syntax of its file.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Features {
    pub presence: Presence,
    /// Whether a list of numbers is packed, unless the option `packed` says otherwise.
    pub packs: bool,
    /// Whether a message stands between two tags, and has no length.
    pub is_delimited: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Presence {
    #[default]
    Explicit,
    /// A zero and no value are the same.
    Implicit,
    Required,
}

impl Field {
    pub(super) fn is_repeated(&self) -> bool {
        self.label == Label::Repeated
    }

    pub(super) fn is_required(&self) -> bool {
        self.features.presence == Presence::Required
    }

    /// The index of the field's message, if that is in the same file.
    pub(super) fn own_message(&self) -> Option<usize> {
        if let Some((0, Symbol::Message(index))) = self.type_name.target { Some(index) } else { None }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Label {
    /// In proto3, in an edition or in a oneof.
    #[default]
    Absent,
    Optional,
    Required,
    Repeated,
}

/// The use of a message or an enum.
#[derive(Debug, Clone, Default)]
pub(super) struct TypeName {
    /// As written. Linking replaces it with the usual spelling in its scope.
    pub text: String,
    /// Set by linking, without a leading dot.
    pub full: String,
    /// Set by linking: the position of the type's file in `Unit::units`, and its symbol in that file.
    pub target: Option<(usize, Symbol)>,
}

impl From<String> for TypeName {
    fn from(text: String) -> Self {
        Self { text, ..Self::default() }
    }
}

/// An index into [`File::messages`], and one into a list of that message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Symbol {
    Message(usize),
    Enum(usize, usize),
    Extension(usize, usize),
}

#[derive(Debug, Clone, Default)]
pub(super) struct Oneof {
    pub name: String,
    pub options: Options,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Enum {
    pub name: String,
    pub values: Vec<EnumValue>,
    pub visibility: Visibility,
    pub reserved: Reserved,
    pub options: Options,
}

#[derive(Debug, Clone)]
pub(super) struct EnumValue {
    pub name: String,
    pub number: i32,
    pub options: Options,
}

/// The first and the last number, inclusive.
pub(super) type Range = (i32, i32);

#[derive(Debug, Clone, Default)]
pub(super) struct Reserved {
    pub ranges: Vec<Range>,
    pub names: Vec<String>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Service {
    pub name: String,
    pub methods: Vec<Method>,
    pub options: Options,
}

#[derive(Debug, Clone)]
pub(super) struct Method {
    pub name: String,
    /// The request and the response, and whether each is a stream.
    pub types: [(TypeName, bool); 2],
    pub options: Options,
}

/// A text fills `list`, and a descriptor fills `bytes`. Linking fills both.
#[derive(Debug, Clone, Default)]
pub(super) struct Options {
    /// `(a.b).c = 1` has the path `["(a.b)", "c"]`.
    pub list: Vec<(Vec<String>, Literal)>,
    /// A message such as `google.protobuf.FieldOptions`.
    pub bytes: Vec<u8>,
}

impl Options {
    pub(super) fn flag(&self, name: &str) -> Option<bool> {
        let (_, value) = self.list.iter().find(|(path, _)| *path == [name])?;
        if let Literal::Word(word) = value { word.parse().ok() } else { None }
    }

    pub(super) fn take(&mut self, name: &str) -> Option<Literal> {
        let index = self.list.iter().position(|(path, _)| *path == [name])?;
        Some(self.list.remove(index).1)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Literal {
    /// A number or an identifier, with its sign.
    Word(String),
    Text(Vec<u8>),
    /// A repeated field has one member for each value. The name of an extension is in square brackets.
    Message(Vec<(String, Literal)>),
}

pub(super) fn join(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}

pub(super) fn parent(scope: &str) -> &str {
    scope.rsplit_once('.').map_or("", |(parent, _)| parent)
}

/// The name of a field in JSON, unless it declares another.
pub(super) fn json_name(field: &str) -> String {
    let (first, rest) = field.split_once('_').unwrap_or((field, ""));
    first.to_owned() + &capitalized(rest)
}

/// The name of the message for a map's entries.
pub(super) fn entry_name(field: &str) -> String {
    capitalized(field) + "Entry"
}

fn capitalized(name: &str) -> String {
    let mut result = String::new();
    for mut word in name.split('_').map(str::chars) {
        result.extend(word.next().map(|first| first.to_ascii_uppercase()));
        result.push_str(word.as_str());
    }
    result
}
