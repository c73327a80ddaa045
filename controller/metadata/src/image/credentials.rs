//! SCRAM credentials and delegation tokens.

use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use crate::delegation_token::DelegationToken;
use crate::record::{Record, UserScramCredentialRecord};
use crate::scram::{ScramCredential, ScramMechanism};

/// The SCRAM credentials of all users.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScramImage {
    pub(super) by_user: OrdMap<(Arc<str>, ScramMechanism), ScramCredential>,
}

impl ScramImage {
    /// The credential of a user for a mechanism.
    pub fn get(&self, user: &str, mechanism: ScramMechanism) -> Option<&ScramCredential> {
        self.by_user.get(&(Arc::from(user), mechanism))
    }

    /// The users and mechanisms that have a credential now, and had none `before`.
    pub fn added_since(&self, before: &Self) -> Vec<(Arc<str>, ScramMechanism)> {
        let added = before.by_user.diff(&self.by_user).filter_map(|item| match item {
            DiffItem::Add(key, _) => Some(key.clone()),
            DiffItem::Update { .. } | DiffItem::Remove(..) => None,
        });
        added.collect()
    }

    /// The user of each credential, sorted. A user with two credentials comes twice.
    pub fn users(&self) -> impl Iterator<Item = &str> {
        self.by_user.keys().map(|(user, _)| &**user)
    }

    pub(super) fn records(&self, records: &mut Vec<Record>) {
        for ((name, mechanism), credential) in self.by_user.clone() {
            records.push(Record::UserScramCredential(UserScramCredentialRecord { name, mechanism, credential }));
        }
    }
}

/// All delegation tokens, including expired ones that have not been removed yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DelegationTokensImage {
    pub(super) by_id: OrdMap<Arc<str>, DelegationToken>,
}

impl DelegationTokensImage {
    /// The token with this id.
    pub fn get(&self, token_id: &str) -> Option<&DelegationToken> {
        self.by_id.get(token_id)
    }

    /// All tokens, sorted by id.
    pub fn iter(&self) -> impl Iterator<Item = &DelegationToken> {
        self.by_id.values()
    }
}
