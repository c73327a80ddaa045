//! DeleteAcls (key 31): removes the ACLs that filters select. An ACL is listed under every filter that selects it.

use std::collections::BTreeSet;

use kafka_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use kafka_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};

use super::response::{ApiError, text};
use super::{Context, Decision, MAX_RECORDS_PER_USER_OP, Response};
use crate::acl::{Acl, AclFilter, AclOperation, PatternType, Permission, ResourceType};
use crate::image::AclsImage;
use crate::record::Record;

/// Maximum ACLs listed in one response. Without this limit, a small request that repeats a filter could fill the
/// memory.
const LISTED_MAX: usize = 10 * MAX_RECORDS_PER_USER_OP;

pub(super) fn decide(context: &Context<'_>, request: &DeleteAclsRequest) -> Decision {
    let (records, results) = delete_all(&context.image.acls, request)
        .unwrap_or_else(|error| (Vec::new(), vec![error_result(&error); request.filters.len()]));
    Decision { records, response: Response::DeleteAcls(DeleteAclsResponse::default().with_filter_results(results)) }
}

fn delete_all(
    acls: &AclsImage,
    request: &DeleteAclsRequest,
) -> Result<(Vec<Record>, Vec<DeleteAclsFilterResult>), ApiError> {
    let (mut ids, mut results, mut listed) = (BTreeSet::new(), Vec::new(), 0);
    for filter in request.filters.iter().map(AclFilter::from) {
        if let Err(error) = validate(&filter) {
            results.push(error_result(&error));
            continue;
        }
        let selected = select(acls, &filter);
        ids.extend(selected.iter().filter_map(|acl| acls.id_of(acl)));
        listed += selected.len();
        if ids.len() > MAX_RECORDS_PER_USER_OP || listed > LISTED_MAX {
            return Err(ApiError::invalid_request(format!(
                "Cannot remove more than {MAX_RECORDS_PER_USER_OP} acls in a single delete operation."
            )));
        }
        let matching = selected.into_iter().map(matching_acl).collect();
        results.push(DeleteAclsFilterResult::default().with_error_message(None).with_matching_acls(matching));
    }
    Ok((ids.into_iter().map(|id| Record::RemoveAccessControlEntry { id }).collect(), results))
}

/// Tools send one filter for each ACL. These filters use the index.
fn select<'a>(acls: &'a AclsImage, filter: &AclFilter<'_>) -> Vec<&'a Acl> {
    match (filter.resource_type, filter.resource_name) {
        (ResourceType::Any, _) | (_, None) => acls.iter().filter(|acl| filter.matches(acl)).collect(),
        (resource_type, Some(name)) => {
            acls.for_resource(resource_type, name).filter(|acl| filter.matches(acl)).collect()
        }
    }
}

fn validate(filter: &AclFilter<'_>) -> Result<(), ApiError> {
    if filter.resource_type == ResourceType::Unknown || filter.pattern_type == PatternType::Unknown {
        return Err(ApiError::invalid_request("Unknown patternFilter."));
    }
    if filter.operation == AclOperation::Unknown || filter.permission == Permission::Unknown {
        return Err(ApiError::invalid_request("Unknown entryFilter."));
    }
    Ok(())
}

fn error_result(error: &ApiError) -> DeleteAclsFilterResult {
    DeleteAclsFilterResult::default().with_error_code(error.code).with_error_message(error.message())
}

fn matching_acl(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(acl.resource_type.id())
        .with_resource_name(text(&acl.resource_name))
        .with_pattern_type(acl.pattern_type.id())
        .with_principal(text(&acl.principal))
        .with_host(text(&acl.host))
        .with_operation(acl.operation.id())
        .with_permission_type(acl.permission.id())
}
