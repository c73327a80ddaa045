//! ACLs, delegation tokens and SCRAM credentials. Sources: `AclEntry`, `DelegationTokenManagerZk`, `ScramCredentialUtils`.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use milena_metadata::Record;
use milena_metadata::acl::{Acl, AclOperation, PatternType, Permission, ResourceType};
use milena_metadata::delegation_token::DelegationToken;
use milena_metadata::record::{AccessControlEntryRecord, UserScramCredentialRecord};
use milena_metadata::scram::{ScramCredential, ScramMechanism};
use milena_protocol::principal::Principal;
use milena_zookeeper::KafkaZnode;
use serde::Deserialize;

use super::import::{Import, Obstacle, desanitize, json};

const TOKENS: &str = "/delegation_token/tokens";

#[derive(Deserialize)]
struct AclsZnode {
    version: u8,
    acls: Vec<AclEntry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AclEntry {
    principal: String,
    permission_type: String,
    operation: String,
    host: String,
}

/// The principals are URL-encoded.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TokenZnode {
    version: u8,
    token_id: String,
    owner: String,
    /// Since version 3.
    token_requester: Option<String>,
    renewers: Vec<String>,
    issue_timestamp: i64,
    max_timestamp: i64,
    expiry_timestamp: i64,
}

pub(super) fn import_acls(import: &mut Import<'_>) {
    for root in ["/kafka-acl", "/kafka-acl-extended"] {
        for (rest, znode) in import.kafka.below(root).filter(|(_, znode)| !znode.data.is_empty()) {
            let path = format!("{root}/{rest}");
            let Some(acls) = acls(&path, znode) else {
                import.refuse(Obstacle::Unreadable, &path);
                continue;
            };

            for (index, acl) in acls.into_iter().enumerate() {
                let id = import.derive_id(&format!("{path} {index}"));
                import.add(&path, Record::AccessControlEntry(AccessControlEntryRecord { id, acl }));
            }
        }
    }
}

/// The name of a resource is not encoded, and may contain slashes.
fn acls(path: &str, znode: &KafkaZnode) -> Option<BTreeSet<Acl>> {
    let (pattern_type, resource) = match path.strip_prefix("/kafka-acl/") {
        Some(resource) => (PatternType::Literal, resource),
        None => (PatternType::Prefixed, path.strip_prefix("/kafka-acl-extended/prefixed/")?),
    };
    let (resource_type, resource_name) = resource.split_once('/')?;
    let resource_type = named(ResourceType::ALL, resource_type)?;

    let acl = |entry: AclEntry| {
        Some(Acl {
            resource_type,
            resource_name: resource_name.into(),
            pattern_type,
            principal: Principal::parse(&entry.principal)?.as_str().into(),
            host: entry.host.into(),
            operation: named(AclOperation::ALL, &entry.operation)?,
            permission: named(Permission::ALL, &entry.permission_type)?,
        })
    };
    json(znode).filter(|znode: &AclsZnode| znode.version == 1)?.acls.into_iter().map(acl).collect()
}

/// ZooKeeper has `ClusterAction` for `CLUSTER_ACTION`. The first two of `all` are `UNKNOWN` and `ANY`.
fn named<T: Copy + ToString>(all: &[T], name: &str) -> Option<T> {
    all.iter().skip(2).copied().find(|value| value.to_string().replace('_', "").eq_ignore_ascii_case(name))
}

pub(super) fn import_tokens(import: &mut Import<'_>) {
    for (id, znode) in import.kafka.below(TOKENS).filter(|(_, znode)| !znode.data.is_empty()) {
        import.add_or_refuse(&format!("{TOKENS}/{id}"), token(znode).map(Record::DelegationToken));
    }
}

fn token(znode: &KafkaZnode) -> Option<DelegationToken> {
    let token = json(znode).filter(|token: &TokenZnode| (1..=3).contains(&token.version))?;
    let principal = |text: &String| Principal::parse(&desanitize(text)?);
    Some(DelegationToken {
        token_id: token.token_id.into(),
        owner: principal(&token.owner)?,
        requester: principal(token.token_requester.as_ref().unwrap_or(&token.owner))?,
        renewers: token.renewers.iter().map(principal).collect::<Option<_>>()?,
        issue_timestamp: token.issue_timestamp,
        max_timestamp: token.max_timestamp,
        expiry_timestamp: token.expiry_timestamp,
    })
}

/// Reads `salt=…,stored_key=…,server_key=…,iterations=…` for a user whose name is URL-encoded.
pub(super) fn credential(user: &str, mechanism: ScramMechanism, text: &str) -> Option<UserScramCredentialRecord> {
    let fields: BTreeMap<&str, &str> = text.split(',').map(|field| field.split_once('=')).collect::<Option<_>>()?;
    let bytes = |name: &str| STANDARD.decode(fields.get(name)?).ok().map(Bytes::from);
    let credential = ScramCredential {
        salt: bytes("salt")?,
        stored_key: bytes("stored_key")?,
        server_key: bytes("server_key")?,
        iterations: fields.get("iterations")?.parse().ok().filter(|iterations| *iterations > 0)?,
    };
    Some(UserScramCredentialRecord { name: desanitize(user)?.into(), mechanism, credential })
}
