//! The records of the topic. Compaction compares the bytes of keys, so their members have a fixed order and no white space.
//!
//! The format is Confluent's. Milena adds the fields `guid` and `followsContext`, and the NOOP records.
//!
//! | key | value |
//! |---|---|
//! | `{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}` | `subject`, `version`, `id`, `schemaType` (except for Avro), `references`, `metadata`, `ruleSet`, `schema`, `deleted`, `guid` (unless it is the default GUID). A tombstone deletes permanently. |
//! | `{"keytype":"DELETE_SUBJECT","subject":"s","magic":0}` | `subject`, and the highest soft-deleted `version` |
//! | `{"keytype":"CONFIG","subject":null,"magic":0}` | `compatibilityLevel` and the other settings |
//! | `{"keytype":"MODE","subject":null,"magic":0}` | `mode`, and `followsContext` if a user without the cluster permission has set READWRITE |
//! | `{"keytype":"CONTEXT","tenant":"default","context":".name","magic":0}` | `tenant`, `context` |
//! | `{"keytype":"NOOP","subject":"__milena_id_7","magic":0}` | the deleted schema's `fingerprint`, `guid` and `meaning`, and the time `ts` |
//! | `{"keytype":"NOOP","subject":"__milena_lost_ids","magic":0}` | the `logStartOffset` below which an operator has accepted the loss of records, the `highestId` that may be lost, and `ts` |
//!
//! An update keeps a record's unknown fields. Records that are unreadable or have an unknown `keytype` are skipped.

use std::sync::OnceLock;

use milena_schema::{Format, Json};

use crate::definition::{Definition, Digest, digest_text, integer, parse_digest};
use crate::members::{member, number, object};
use crate::subject::{self, SubjectVersion};
use crate::words::Words;

/// A key, and a value or a tombstone.
pub(crate) type Record = (Vec<u8>, Option<Vec<u8>>);

/// The prefix of the subject in a NOOP record that reserves an id.
const RESERVED: &str = "__milena_id_";
const LOST_IDS: &str = "__milena_lost_ids";
const KNOWN_MEMBERS: [&str; 9] =
    ["subject", "version", "id", "schemaType", "references", "metadata", "ruleSet", "schema", "deleted"];

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Schema(SubjectVersion),
    /// The config or the mode of a subject or a context.
    Setting(Kind, String),
    /// Deletes the versions up to a number softly.
    DeleteSubject(String),
    /// Forgets the softly deleted versions of a subject or a context. Only Confluent writes it.
    ClearSubject(String),
    Context(String),
    /// A context, and an id that must not name another schema. Other registries see a NOOP.
    Reserved(String, i32),
    /// An operator has accepted that the start of the log is lost. Other registries see a NOOP.
    LostIds,
    Noop,
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Config,
    Mode,
}

impl Key {
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        let key = Json::from_bytes(bytes).ok()?;
        let subject = member(&key, "subject").map_or(Some(""), Json::as_str).map(str::to_owned);
        Some(match key.get("keytype")?.as_str()? {
            "SCHEMA" => Self::Schema((subject?, integer(key.get("version")?)?)),
            "CONFIG" => Self::Setting(Kind::Config, subject?),
            "MODE" => Self::Setting(Kind::Mode, subject?),
            "DELETE_SUBJECT" => Self::DeleteSubject(subject?),
            "CLEAR_SUBJECT" => Self::ClearSubject(subject?),
            "CONTEXT" => Self::Context(subject::context_named(key.get("context")?.as_str()?)),
            "NOOP" if subject.as_deref() == Some(LOST_IDS) => Self::LostIds,
            "NOOP" => {
                let (context, name) = subject::split(subject.as_deref()?);
                let id = name.strip_prefix(RESERVED).and_then(|id| id.parse().ok());
                id.map_or(Self::Noop, |id| Self::Reserved(context.to_owned(), id))
            }
            _ => Self::Unknown,
        })
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let subject = |name: &str| ("subject", if name.is_empty() { Json::Null } else { name.into() });
        let (keytype, members) = match self {
            Self::Schema((name, version)) => ("SCHEMA", vec![subject(name), ("version", number(*version))]),
            Self::Setting(Kind::Config, scope) => ("CONFIG", vec![subject(scope)]),
            Self::Setting(Kind::Mode, scope) => ("MODE", vec![subject(scope)]),
            Self::DeleteSubject(name) => ("DELETE_SUBJECT", vec![subject(name)]),
            Self::ClearSubject(scope) => ("CLEAR_SUBJECT", vec![subject(scope)]),
            Self::Context(context) => ("CONTEXT", context_members(context).to_vec()),
            Self::Reserved(context, id) => ("NOOP", vec![subject(&format!("{context}{RESERVED}{id}"))]),
            Self::LostIds => ("NOOP", vec![subject(LOST_IDS)]),
            Self::Noop | Self::Unknown => ("NOOP", Vec::new()),
        };
        let magic = number(matches!(self, Self::Schema(_)).into());
        let members = [("keytype", keytype.into())].into_iter().chain(members).chain([("magic", magic)]);
        Json::Object(members.map(|(name, value)| (name.to_owned(), value)).collect()).to_string().into_bytes()
    }
}

/// The members that both the key and the value of a CONTEXT record have.
pub(crate) fn context_members(context: &str) -> [(&'static str, Json); 2] {
    [("tenant", "default".into()), ("context", subject::name_of_context(context).into())]
}

/// The value of a SCHEMA record.
#[derive(Debug)]
pub(crate) struct Version {
    pub(crate) key: SubjectVersion,
    pub(crate) id: i32,
    pub(crate) guid: Digest,
    pub(crate) is_deleted: bool,
    pub(crate) definition: Definition,
    /// Members that another registry has written.
    others: Vec<(String, Json)>,
    /// Orders the versions as their last records are ordered in the log.
    pub(crate) position: u64,
    pub(crate) words: Words,
    /// The digests, set once the text has been parsed.
    pub(crate) digests: OnceLock<Digests>,
}

/// Digests of a schema as this registry prints it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Digests {
    pub(crate) plain: Digest,
    pub(crate) normalized: Digest,
    /// The digests of the two lists of `Schema::message_indexes`.
    pub(crate) indexes: [Digest; 2],
    /// The digest of the Protobuf descriptor.
    pub(crate) serialized: Option<Digest>,
    /// Whether clients cannot load the text.
    pub(crate) has_flaw: bool,
}

impl Version {
    pub(crate) fn new(key: SubjectVersion, id: i32, definition: Definition) -> Self {
        let (guid, words) = (definition.guid(), definition.words());
        let digests = OnceLock::new();
        Self { key, id, guid, is_deleted: false, definition, others: Vec::new(), position: 0, words, digests }
    }

    pub(crate) fn read(key: SubjectVersion, value: &Json) -> Option<Self> {
        member(value, "schema")?;
        let mut version = Self::new(key, integer(value.get("id")?)?, Definition::read(value).ok()?);
        version.guid = value.get("guid").and_then(Json::as_str).and_then(parse_digest).unwrap_or(version.guid);
        version.is_deleted = value.get("deleted") == Some(&Json::Bool(true));
        let others = value.as_object()?.iter().filter(|(name, _)| !KNOWN_MEMBERS.contains(&name.as_str()));
        version.others = others.cloned().collect();
        Some(version)
    }

    /// Sets a GUID. The record has it only if another registry would compute a different one.
    pub(crate) fn with_guid(mut self, guid: Digest) -> Self {
        if guid != self.guid {
            self.guid = guid;
            self.others.push(("guid".to_owned(), digest_text(guid)));
        }
        self
    }

    /// Another version with the same id, GUID and text.
    pub(crate) fn copied_to(&self, key: SubjectVersion) -> Self {
        let others = self.others.iter().filter(|(name, _)| name == "guid").cloned().collect();
        Self { guid: self.guid, others, ..Self::new(key, self.id, self.definition.clone()) }
    }

    pub(crate) fn to_value(&self, is_deleted: bool) -> Json {
        let head = [("subject", self.subject().into()), ("version", number(self.number())), ("id", number(self.id))];
        let is_avro = self.definition.format() == Some(Format::Avro);
        let definition = self.definition.members().into_iter().filter(|(name, _)| !is_avro || *name != "schemaType");
        let others = self.others.iter().map(|(name, value)| (name.as_str(), value.clone()));
        let known: Vec<(&str, Json)> =
            head.into_iter().chain(definition).chain([("deleted", Json::Bool(is_deleted))]).collect();
        object(known.into_iter().chain(others))
    }

    pub(crate) fn subject(&self) -> &str {
        &self.key.0
    }

    pub(crate) fn number(&self) -> i32 {
        self.key.1
    }

    pub(crate) fn context(&self) -> &str {
        subject::context(self.subject())
    }
}
