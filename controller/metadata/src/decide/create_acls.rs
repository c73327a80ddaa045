//! CreateAcls (key 30): creates ACLs. Each succeeds or fails independently. Creating an ACL that exists succeeds.
//!
//! Order of checks, as in `AclApis` and `AclControlManager`. A value that only filters may have fails the whole request.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::{CreateAclsRequest, CreateAclsResponse};

use super::response::{ApiError, check_record_count};
use super::{Context, Decision, Response};
use crate::acl::{Acl, AclOperation, CLUSTER_NAME, PatternType, Permission, ResourceType};
use crate::image::{FeaturesImage, MetadataImage};
use crate::network::{Network, Zones};
use crate::placement;
use crate::record::{AccessControlEntryRecord, MirrorRecord, Record};

pub(super) fn decide(context: &Context<'_>, request: &CreateAclsRequest) -> Decision {
    let acls: Vec<_> = request.creations.iter().map(acl_of).collect();
    let (records, results) = match create_all(context, &acls) {
        Ok(records) => {
            (records, acls.iter().map(|acl| creation_result(validate(acl, &context.image.features))).collect())
        }
        Err(error) => (Vec::new(), vec![creation_result(Err(error)); acls.len()]),
    };
    Decision { records, response: Response::CreateAcls(CreateAclsResponse::default().with_results(results)) }
}

/// The records of the valid ACLs that are new. An ACL that a mirror has copied becomes the operator's, so that no
/// mirror removes it.
fn create_all(context: &Context<'_>, acls: &[Acl]) -> Result<Vec<Record>, ApiError> {
    if !acls.iter().all(is_specific) {
        return Err(ApiError::without_message(ResponseError::UnknownServerError));
    }
    check_groups_apply(acls, context.image)?;
    let existing = &context.image.acls;
    let is_new = |acl: &&Acl| validate(acl, &context.image.features).is_ok() && existing.id_of(acl).is_none();
    let new: BTreeSet<_> = acls.iter().filter(is_new).collect();
    check_record_count(new.len())?;
    let mut rng = placement::rng(context.seed);
    let record = |acl: &Acl| {
        let id = placement::new_id(&mut rng, |id| existing.has_id(id));
        Record::AccessControlEntry(AccessControlEntryRecord { id, acl: acl.clone() })
    };
    let ids: BTreeSet<_> = acls.iter().filter_map(|acl| existing.id_of(acl)).collect();
    let copied = ids.into_iter().filter(|id| !context.image.mirrors.copiers(*id).is_empty());
    let taken = copied.map(|id| Record::Mirror(MirrorRecord::Acl { id, mirrors: Vec::new() }));
    Ok(new.into_iter().map(record).chain(taken).collect())
}

fn acl_of(creation: &AclCreation) -> Acl {
    Acl {
        resource_type: ResourceType::from_id(creation.resource_type),
        resource_name: creation.resource_name.as_str().into(),
        pattern_type: PatternType::from_id(creation.resource_pattern_type),
        principal: creation.principal.as_str().into(),
        host: creation.host.as_str().into(),
        operation: AclOperation::from_id(creation.operation),
        permission: Permission::from_id(creation.permission_type),
    }
}

pub(super) fn is_specific(acl: &Acl) -> bool {
    acl.resource_type != ResourceType::Any
        && !matches!(acl.pattern_type, PatternType::Any | PatternType::Match)
        && acl.operation != AclOperation::Any
        && acl.permission != Permission::Any
}

/// Refuses a new DENY that would deny nothing to the members of its group. The whole request fails, because its ALLOWs
/// may rely on that DENY.
fn check_groups_apply(acls: &[Acl], image: &MetadataImage) -> Result<(), ApiError> {
    if image.ignores_group_acls() && acls.iter().any(|acl| acl.denies_group() && image.acls.id_of(acl).is_none()) {
        return Err(ApiError::invalid_request(
            "A DENY for a group would have no effect, because no broker reads the groups in OAuth tokens. Set \
             sasl.oauthbearer.groups.claim.name on all nodes first.",
        ));
    }
    Ok(())
}

pub(super) fn validate(acl: &Acl, features: &FeaturesImage) -> Result<(), ApiError> {
    Err(match acl {
        Acl { resource_type: ResourceType::Cluster, .. } if &*acl.resource_name != CLUSTER_NAME => {
            ApiError::invalid_request(format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}"))
        }
        _ if acl.resource_name.is_empty() => ApiError::invalid_request("Invalid empty resource name"),
        Acl { resource_type: ResourceType::Unknown, .. } => ApiError::invalid_request("Invalid resourceType UNKNOWN"),
        Acl { pattern_type: PatternType::Unknown, .. } => ApiError::invalid_request("Invalid patternType UNKNOWN"),
        Acl { operation: AclOperation::Unknown, .. } => ApiError::invalid_request("Invalid operation UNKNOWN"),
        Acl { permission: Permission::Unknown, .. } => ApiError::invalid_request("Invalid permissionType UNKNOWN"),
        Acl { principal, .. } if !principal.contains(':') => ApiError::invalid_request(format!(
            "Could not parse principal from `{principal}` (no colon is present separating the principal type from \
             the principal name)"
        )),
        _ if acl.host.is_empty() => ApiError::invalid_request("Host pattern cannot be null or empty"),
        _ if acl.names_network() => return validate_network(&acl.host, features),
        _ => return Ok(()),
    })
}

fn validate_network(host: &str, features: &FeaturesImage) -> Result<(), ApiError> {
    if !features.has_network_acls() {
        let message = "CIDR-based ACL host patterns require metadata version 4.4-IV1 or higher.";
        return Err(ApiError::new(ResponseError::UnsupportedVersion, message));
    }
    match Network::parse(host, Zones::Numeric) {
        Ok(_) => Ok(()),
        Err(reason) => Err(ApiError::invalid_request(format!("Invalid CIDR notation '{host}': {reason}"))),
    }
}

fn creation_result(outcome: Result<(), ApiError>) -> AclCreationResult {
    match outcome {
        Ok(()) => AclCreationResult::default(),
        Err(error) => AclCreationResult::default().with_error_code(error.code).with_error_message(error.message()),
    }
}
