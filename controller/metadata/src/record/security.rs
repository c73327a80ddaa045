//! Records of ACLs, SCRAM credentials, delegation tokens and client quotas.

use std::sync::Arc;

use milena_protocol::principal::Principal;
use milena_protocol::wire::{Reader, WireError, Writer};
use uuid::Uuid;

use super::RecordError;
use crate::acl::{Acl, AclOperation, PatternType, Permission, ResourceType};
use crate::delegation_token::DelegationToken;
use crate::quota::{EntityName, QuotaEntity, QuotaKind, QuotaValue};
use crate::scram::{ScramCredential, ScramMechanism};

/// A new ACL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessControlEntryRecord {
    /// The id by which a later record removes it.
    pub id: Uuid,
    pub acl: Acl,
}

impl AccessControlEntryRecord {
    pub(super) fn encode(&self, writer: &mut Writer<'_>) {
        writer.uuid(self.id);
        self.acl.encode(writer);
        writer.no_tagged_fields();
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        end(Self { id: reader.uuid()?, acl: Acl::decode(reader)? }, reader)
    }
}

impl Acl {
    pub(super) fn encode(&self, writer: &mut Writer<'_>) {
        writer.int8(self.resource_type.id());
        writer.string(&self.resource_name);
        writer.int8(self.pattern_type.id());
        writer.string(&self.principal);
        writer.string(&self.host);
        writer.int8(self.operation.id());
        writer.int8(self.permission.id());
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self {
            resource_type: ResourceType::from_id(reader.int8()?),
            resource_name: reader.string()?,
            pattern_type: PatternType::from_id(reader.int8()?),
            principal: reader.string()?,
            host: reader.string()?,
            operation: AclOperation::from_id(reader.int8()?),
            permission: Permission::from_id(reader.int8()?),
        })
    }
}

/// A new or changed SCRAM credential.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserScramCredentialRecord {
    /// The user.
    pub name: Arc<str>,
    pub mechanism: ScramMechanism,
    pub credential: ScramCredential,
}

impl UserScramCredentialRecord {
    pub(super) fn encode(&self, writer: &mut Writer<'_>) {
        writer.string(&self.name);
        writer.int8(self.mechanism.id());
        writer.bytes(&self.credential.salt);
        writer.bytes(&self.credential.stored_key);
        writer.bytes(&self.credential.server_key);
        writer.int32(self.credential.iterations);
        writer.no_tagged_fields();
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let (name, mechanism) = (reader.string()?, decode_mechanism(reader)?);
        let credential = ScramCredential {
            salt: reader.bytes()?,
            stored_key: reader.bytes()?,
            server_key: reader.bytes()?,
            iterations: reader.int32()?,
        };
        end(Self { name, mechanism, credential }, reader)
    }
}

pub(super) fn decode_mechanism(reader: &mut Reader<'_>) -> Result<ScramMechanism, RecordError> {
    ScramMechanism::from_id(reader.int8()?).ok_or(RecordError::InvalidField("SCRAM mechanism"))
}

impl DelegationToken {
    pub(super) fn encode(&self, writer: &mut Writer<'_>) {
        writer.string(self.owner.as_str());
        writer.string(self.requester.as_str());
        writer.array(&self.renewers, |writer, renewer| writer.string(renewer.as_str()));
        writer.int64(self.issue_timestamp);
        writer.int64(self.max_timestamp);
        writer.int64(self.expiry_timestamp);
        writer.string(&self.token_id);
        writer.no_tagged_fields();
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let principal = |text: Arc<str>| Principal::parse(&text).ok_or(RecordError::InvalidField("principal"));
        let token = Self {
            owner: principal(reader.string()?)?,
            requester: principal(reader.string()?)?,
            renewers: reader.array(1, Reader::string)?.into_iter().map(principal).collect::<Result<_, _>>()?,
            issue_timestamp: reader.int64()?,
            max_timestamp: reader.int64()?,
            expiry_timestamp: reader.int64()?,
            token_id: reader.string()?,
        };
        end(token, reader)
    }
}

/// Sets or removes one quota of one entity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientQuotaRecord {
    pub entity: QuotaEntity,
    /// The kind of quota.
    pub kind: QuotaKind,
    /// The value; `None` removes the quota.
    pub value: Option<QuotaValue>,
}

impl ClientQuotaRecord {
    pub(super) fn encode(&self, writer: &mut Writer<'_>) {
        writer.array(self.entity.parts().collect::<Vec<_>>(), |writer, (entity_type, name)| {
            writer.string(entity_type);
            writer.nullable_string(name);
            writer.no_tagged_fields();
        });
        writer.string(self.kind.key());
        writer.int64(self.value.map_or(0, |value| value.0.to_bits() as i64));
        writer.boolean(self.value.is_none());
        writer.no_tagged_fields();
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let parts = reader.array(3, |reader| {
            let part = (reader.string()?, EntityName::new(reader.nullable_str()?));
            reader.skip_tagged_fields().map(|()| part)
        })?;
        let mut entity = QuotaEntity::default();
        for (entity_type, name) in parts {
            *entity.part_mut(&entity_type).ok_or(RecordError::InvalidField("quota entity type"))? = Some(name);
        }
        let kind = QuotaKind::from_key(&reader.string()?).ok_or(RecordError::InvalidField("quota key"))?;
        let value = QuotaValue(f64::from_bits(reader.int64()? as u64));
        let is_removed = reader.boolean()?;
        end(Self { entity, kind, value: (!is_removed).then_some(value) }, reader)
    }
}

/// Skips the tagged fields at the end of `record`.
pub(super) fn end<T>(record: T, reader: &mut Reader<'_>) -> Result<T, RecordError> {
    reader.skip_tagged_fields()?;
    Ok(record)
}
