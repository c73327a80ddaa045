//! Builds a request of any API from its definition, and aims it at one partition.

use bytes::BufMut as _;
use milena_protocol::definitions::{self, Field, Type};
use uuid::Uuid;

use crate::client::requests::one_record;

/// The arrays that stay empty. All others have one element.
const EMPTY: [&str; 4] = ["ForgottenTopicsData", "AcknowledgementBatches", "Assignments", "Listeners"];

/// The values for the fields that name a topic, a partition or a log dir. Other fields have their defaults.
#[derive(Debug, Clone)]
pub(super) struct Aim {
    pub(super) topic: &'static str,
    pub(super) topic_id: Uuid,
    pub(super) log_dir: String,
    /// The sender of ListOffsets. A follower responds only to -2.
    pub(super) replica_id: i32,
}

impl Aim {
    /// The body of a request for partition 0.
    pub(super) fn body(&self, key: i16, version: i16) -> Vec<u8> {
        let message = definitions::request(key).unwrap();
        let mut writer = Writer { aim: self, version, is_flexible: message.is_flexible(version), body: Vec::new() };
        writer.fields(message.fields());
        writer.body
    }
}

struct Writer<'a> {
    aim: &'a Aim,
    version: i16,
    is_flexible: bool,
    body: Vec<u8>,
}

impl Writer<'_> {
    fn fields(&mut self, fields: &[Field]) {
        for field in fields {
            if field.versions.contains(self.version) && field.tag_in(self.version).is_none() {
                self.field(field);
            }
        }
        if self.is_flexible {
            self.body.put_u8(0);
        }
    }

    fn field(&mut self, field: &Field) {
        let is_nullable = field.is_nullable(self.version);
        if is_nullable && field.default == Some("null") && field.name != "GroupId" {
            if field.kind == Type::Struct && !field.is_array {
                return self.body.put_i8(-1);
            }
            return self.len(field, -1);
        }
        if field.is_array {
            let is_empty = EMPTY.contains(&field.name);
            self.len(field, i32::from(!is_empty));
            if is_empty {
                return;
            }
        } else if is_nullable && field.kind == Type::Struct {
            self.body.put_i8(1);
        }

        match field.kind {
            Type::Struct => self.fields(&field.fields),
            Type::Uuid if field.name == "TopicId" => self.body.put_u128(self.aim.topic_id.as_u128()),
            Type::Uuid => self.body.put_u128(0),
            Type::String if field.entity == Some("topicName") => self.bytes(field, self.aim.topic.as_bytes()),
            Type::String if field.name == "Path" => self.bytes(field, self.aim.log_dir.as_bytes()),
            Type::String => self.bytes(field, b"any"),
            Type::Bytes => self.bytes(field, b""),
            Type::Records => self.bytes(field, &one_record(b"record")),
            number => {
                let value = match field.name {
                    "Acks" => 1,
                    // 0 means UNKNOWN, which closes the connection.
                    "ResourceType" | "ResourceTypeFilter" | "Operation" | "PermissionType" => 2,
                    "PartitionMaxBytes" | "MaxRecords" | "BatchSize" => 1 << 20,
                    "ReplicaId" if field.default.is_none() => self.aim.replica_id.into(),
                    _ => field.default.and_then(|text| text.parse().ok()).unwrap_or(0),
                };
                self.body.put_int(value, number.fixed_bytes().unwrap() as usize);
            }
        }
    }

    /// The length of an array, or of a field's text or bytes.
    fn len(&mut self, field: &Field, len: i32) {
        self.prefix(len, if field.kind == Type::String && !field.is_array { 2 } else { 4 });
    }

    fn bytes(&mut self, field: &Field, bytes: &[u8]) {
        self.prefix(bytes.len() as i32, if field.kind == Type::String { 2 } else { 4 });
        self.body.put_slice(bytes);
    }

    fn prefix(&mut self, len: i32, width: usize) {
        if !self.is_flexible {
            return self.body.put_int(len.into(), width);
        }
        let mut rest = len + 1;
        while rest >= 0x80 {
            self.body.put_u8(rest as u8 | 0x80);
            rest >>= 7;
        }
        self.body.put_u8(rest as u8);
    }
}
