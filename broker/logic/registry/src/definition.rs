//! The definition of a schema: its text, type, references, metadata and rules. An id names one definition.

use std::sync::Arc;

use md5::{Digest as _, Md5};
use milena_schema::{Format, Json};

use crate::contract::Contract;
use crate::members::{member, number, object};
use crate::subject::{self, SubjectVersion};
use crate::words::Words;

/// An MD5.
pub(crate) type Digest = [u8; 16];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Definition {
    /// Another registry may have stored a type that this one cannot parse.
    pub(crate) schema_type: String,
    /// The versions of an image share equal texts.
    pub(crate) text: Arc<str>,
    pub(crate) references: Vec<Link>,
    pub(crate) contract: Contract,
}

/// A reference, as the API and the records have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) version: i32,
}

impl Definition {
    /// Reads a request or a record. A missing text is empty.
    pub(crate) fn read(value: &Json) -> Result<Self, &'static str> {
        let string = |name| member(value, name).map_or(Some(""), Json::as_str);
        let schema_type = string("schemaType").ok_or("schemaType must be a string")?;
        let references = member(value, "references").map_or(Some(&[][..]), Json::as_array);
        Ok(Self {
            schema_type: if schema_type.is_empty() { Format::Avro.name() } else { schema_type }.to_owned(),
            text: string("schema").ok_or("schema must be a string")?.into(),
            references: references
                .and_then(|references| references.iter().map(Link::read).collect())
                .ok_or("references must be a list of objects with name, subject and version")?,
            contract: Contract::read(value, ["metadata", "ruleSet"]),
        })
    }

    /// The reverse of [`Definition::read`]. A missing member is null.
    pub(crate) fn members(&self) -> [(&'static str, Json); 5] {
        let references: Vec<Json> = self.references.iter().map(Link::to_json).collect();
        [
            ("schemaType", self.schema_type.as_str().into()),
            ("references", if references.is_empty() { Json::Null } else { Json::Array(references) }),
            ("metadata", self.contract.metadata.clone().unwrap_or(Json::Null)),
            ("ruleSet", self.contract.rule_set.clone().unwrap_or(Json::Null)),
            ("schema", (*self.text).into()),
        ]
    }

    pub(crate) fn format(&self) -> Option<Format> {
        Format::named(&self.schema_type)
    }

    /// Whether the text is a FileDescriptorProto in base64.
    pub(crate) fn is_serialized(&self) -> bool {
        self.format() == Some(Format::Protobuf) && !self.text.contains([';', '{'])
    }

    pub(crate) fn words(&self) -> Words {
        if self.is_serialized() { Words::ALL } else { Words::of(&self.text) }
    }

    /// Whether both have the same type and refer to the same versions, in any order.
    pub(crate) fn has_same_type_and_references(&self, other: &Self, subject: &str) -> bool {
        let targets = |definition: &Self| {
            let mut targets: Vec<_> =
                definition.references.iter().map(|link| (link.name.clone(), link.target(subject))).collect();
            targets.sort();
            targets.dedup();
            targets
        };
        self.schema_type == other.schema_type && targets(self) == targets(other)
    }

    /// The GUID, as Confluent's Java client computes it.
    pub(crate) fn guid(&self) -> Digest {
        let mut hash = Md5::new_with_prefix(&*self.text);
        for link in &self.references {
            hash.update(&link.name);
            hash.update(&link.subject);
            hash.update(link.version.to_be_bytes());
        }
        hash.chain_update(self.contract.hashed()).finalize().into()
    }
}

impl Link {
    fn read(value: &Json) -> Option<Self> {
        Some(Self {
            name: value.get("name")?.as_str()?.to_owned(),
            subject: value.get("subject")?.as_str()?.to_owned(),
            version: integer(value.get("version")?)?,
        })
    }

    fn to_json(&self) -> Json {
        let Self { name, subject, version } = self;
        object([("name", name.as_str().into()), ("subject", subject.as_str().into()), ("version", number(*version))])
    }

    /// The version that this reference names, when a schema of the subject `parent` has the reference.
    pub(crate) fn target(&self, parent: &str) -> SubjectVersion {
        (subject::qualified(&self.subject, subject::context(parent)), self.version)
    }
}

/// Reads an integer. As in Java, a string of digits is accepted too.
pub(crate) fn integer(value: &Json) -> Option<i32> {
    value.as_number().or_else(|| value.as_str()?.parse().ok())
}

pub(crate) fn digest(text: &str) -> Digest {
    Md5::digest(text).into()
}

/// Prints a digest in the form of a UUID.
pub(crate) fn digest_text(digest: Digest) -> Json {
    let hex = format!("{:032x}", u128::from_be_bytes(digest));
    Json::String([&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-"))
}

pub(crate) fn parse_digest(text: &str) -> Option<Digest> {
    let hex = text.replace('-', "");
    u128::from_str_radix(&hex, 16).ok().filter(|_| hex.len() == 32).map(u128::to_be_bytes)
}
