//! The quotas that are set, and which of them applies to a client.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;

use crate::quota::{EntityName, Quota, QuotaClient, QuotaEntity, QuotaKind, QuotaValue};
use crate::record::{ClientQuotaRecord, Record};

/// Client ids that are equal in their first bytes share the account of a default quota. This bounds the size of an account.
const ACCOUNT_CLIENT_ID_BYTES: usize = 512;

/// All client quotas. An entity without a quota is not listed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientQuotasImage {
    pub(super) by_entity: OrdMap<QuotaEntity, BTreeMap<QuotaKind, QuotaValue>>,
}

impl ClientQuotasImage {
    /// All entities with their quotas, sorted.
    pub fn iter(&self) -> impl Iterator<Item = (&QuotaEntity, &BTreeMap<QuotaKind, QuotaValue>)> {
        self.by_entity.iter()
    }

    /// The quota that is set on exactly this entity.
    pub fn get(&self, entity: &QuotaEntity, kind: QuotaKind) -> Option<QuotaValue> {
        self.by_entity.get(entity)?.get(&kind).copied()
    }

    /// The most specific quota of a client: the user counts before the client id, and a name before the default.
    /// As in Kafka, an empty name does not match the default.
    pub fn quota_of(&self, client: &QuotaClient, kind: QuotaKind) -> Option<Quota> {
        let named = |name: &Arc<str>| EntityName::Named(Arc::clone(name));
        let levels = |name: &Arc<str>| {
            [Some(named(name)), Some(EntityName::Default), None].into_iter().skip(if name.is_empty() { 2 } else { 0 })
        };
        let mut entities = levels(&client.user).flat_map(|user| {
            levels(&client.client_id).map(move |client_id| QuotaEntity { ip: None, user: user.clone(), client_id })
        });
        let (QuotaValue(limit), mut account) = entities.find_map(|entity| Some((self.get(&entity, kind)?, entity)))?;
        account.user = account.user.map(|_| named(&client.user));
        if account.client_id == Some(EntityName::Default) {
            let length = client.client_id.floor_char_boundary(ACCOUNT_CLIENT_ID_BYTES);
            account.client_id = Some(EntityName::Named(client.client_id[..length].into()));
        }
        Some(Quota { limit, account })
    }

    pub(super) fn replay(&mut self, record: &ClientQuotaRecord) {
        let quotas = self.by_entity.entry(record.entity.clone()).or_default();
        match record.value {
            Some(value) => quotas.insert(record.kind, value),
            None => quotas.remove(&record.kind),
        };
        if quotas.is_empty() {
            self.by_entity.remove(&record.entity);
        }
    }

    pub(super) fn records(&self, records: &mut Vec<Record>) {
        for (entity, quotas) in self.iter() {
            records.extend(quotas.iter().map(|(kind, value)| {
                Record::ClientQuota(ClientQuotaRecord { entity: entity.clone(), kind: *kind, value: Some(*value) })
            }));
        }
    }
}
