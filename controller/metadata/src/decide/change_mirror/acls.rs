//! Copies the ACLs of the source cluster. A mirror removes only the ACLs that it has copied, and that no other mirror
//! needs.
//!
//! The changes may need several operations. A DENY is added first and removed last, so that no intermediate state
//! allows more.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use super::Draft;
use crate::acl::{Acl, Permission, ResourceType};
use crate::decide::create_acls::{is_specific, validate};
use crate::decide::response::ApiError;
use crate::decide::{Context, MAX_RECORDS_PER_USER_OP};
use crate::mirror::NEXT_BATCH;
use crate::placement;
use crate::record::{AccessControlEntryRecord, MirrorRecord, Record};
use crate::topic_name::abbreviated;

const EVERYONE: &str = "User:*";

pub(super) fn copy(context: &Context<'_>, draft: &mut Draft, mirror: &Arc<str>, source: &[Acl]) {
    let image = context.image;
    let source: BTreeSet<&Acl> = source.iter().filter(|acl| acl.resource_type != ResourceType::Cluster).collect();
    let mut added = accepted(context, draft, &source);
    added.retain(|acl| {
        let copiers = image.acls.id_of(acl).map(|id| image.mirrors.copiers(id));
        copiers.is_none_or(|copiers| !copiers.is_empty() && !copiers.contains(mirror))
    });
    added.sort_by_key(|acl| acl.permission != Permission::Deny);
    let mut removed: Vec<&Acl> = image.copied_acls(mirror).into_iter().filter(|acl| !source.contains(acl)).collect();
    removed.sort_by_key(|acl| acl.permission == Permission::Deny);

    let mut rng = placement::rng(context.seed);
    for acl in added.into_iter().chain(removed) {
        if draft.records.len() >= MAX_RECORDS_PER_USER_OP {
            draft.refused.push((describe(acl), NEXT_BATCH.to_owned()));
            return;
        }
        let id = image.acls.id_of(acl).unwrap_or_else(|| {
            let id = placement::new_id(&mut rng, |id| draft.image.acls.has_id(id));
            draft.push(Record::AccessControlEntry(AccessControlEntryRecord { id, acl: acl.clone() }));
            id
        });
        let others = image.mirrors.copiers(id).iter().filter(|name| *name != mirror);
        let mirrors = others.chain(source.contains(acl).then_some(mirror)).cloned().collect();
        draft.push(copied_by(id, mirrors));
    }
}

/// Marks ACLs of the operator as copies, so that the mirror removes them when the source lacks them.
pub(super) fn adopt(draft: &mut Draft, mirror: &Arc<str>, acls: &[Acl]) {
    for acl in acls {
        if let Some(id) = draft.image.acls.id_of(acl).filter(|id| draft.image.mirrors.copiers(*id).is_empty()) {
            draft.push(copied_by(id, vec![Arc::clone(mirror)]));
        }
    }
}

/// An ACL is removed with its last mirror.
fn copied_by(id: Uuid, mirrors: Vec<Arc<str>>) -> Record {
    if mirrors.is_empty() {
        Record::RemoveAccessControlEntry { id }
    } else {
        Record::Mirror(MirrorRecord::Acl { id, mirrors })
    }
}

/// Returns the ACLs that are valid in this cluster, and reports the others in `draft`.
///
/// If a DENY is refused, an ALLOW for the same principal and resource type could allow more than at the source.
fn accepted<'a>(context: &Context<'_>, draft: &mut Draft, source: &BTreeSet<&'a Acl>) -> Vec<&'a Acl> {
    let (mut valid, mut denied, mut denied_types) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    for &acl in source {
        let checked = if is_specific(acl) {
            validate(acl, &context.image.features)
        } else {
            Err(ApiError::invalid_request("Only a filter may have the values ANY and MATCH; an ACL may not."))
        };
        let Err(error) = checked else {
            valid.push(acl);
            continue;
        };
        draft.refused.push((describe(acl), abbreviated(&error.message.unwrap_or_default()).to_owned()));
        if acl.permission == Permission::Deny {
            denied.insert((acl.resource_type, &*acl.principal));
            denied_types.insert(acl.resource_type);
        }
    }

    let (held_back, accepted): (Vec<&Acl>, Vec<&Acl>) = valid.into_iter().partition(|acl| {
        let is_denied = denied.contains(&(acl.resource_type, &*acl.principal))
            || denied.contains(&(acl.resource_type, EVERYONE))
            || (&*acl.principal == EVERYONE && denied_types.contains(&acl.resource_type));
        is_denied && acl.permission == Permission::Allow && context.image.acls.id_of(acl).is_none()
    });
    let reason = "A DENY that may limit this ACL cannot be copied.";
    draft.refused.extend(held_back.into_iter().map(|acl| (describe(acl), reason.to_owned())));
    accepted
}

fn describe(acl: &Acl) -> String {
    let Acl { resource_type, pattern_type, operation, permission, .. } = acl;
    let (principal, host, name) =
        (abbreviated(&acl.principal), abbreviated(&acl.host), abbreviated(&acl.resource_name));
    format!("{permission} {operation} for {principal} from {host} on {resource_type}:{pattern_type}:{name}")
}
