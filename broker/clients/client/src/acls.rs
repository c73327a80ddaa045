//! Describes, creates and deletes ACLs.

use kafka_protocol::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, create_acls_request::AclCreation,
    delete_acls_request::DeleteAclsFilter, describe_acls_response::DescribeAclsResource,
};
pub use milena_metadata::acl::{Acl, AclFilter, AclOperation, PatternType, Permission, ResourceType};

use crate::client::{Client, Error, check, text};

/// The filter that selects all ACLs.
pub const ALL: AclFilter<'static> = AclFilter {
    resource_type: ResourceType::Any,
    resource_name: None,
    pattern_type: PatternType::Any,
    principal: None,
    host: None,
    operation: AclOperation::Any,
    permission: Permission::Any,
};

/// The selected ACLs, by resource. They have the broker's codes, including those that this release does not know.
pub async fn describe(client: &mut Client, filter: &AclFilter<'_>) -> Result<Vec<DescribeAclsResource>, Error> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(filter.resource_type.id())
        .with_resource_name_filter(filter.resource_name.map(text))
        .with_pattern_type_filter(filter.pattern_type.id())
        .with_principal_filter(filter.principal.map(text))
        .with_host_filter(filter.host.map(text))
        .with_operation(filter.operation.id())
        .with_permission_type(filter.permission.id());
    let response = client.call(client.any_active(), |_| request).await?;
    check(response.error_code, response.error_message.as_ref()).map(|()| response.resources)
}

/// Creates ACLs, and returns the first error.
pub async fn create(client: &mut Client, acls: &[Acl]) -> Result<(), Error> {
    let creations = acls.iter().map(|acl| {
        AclCreation::default()
            .with_resource_type(acl.resource_type.id())
            .with_resource_name(text(&acl.resource_name))
            .with_resource_pattern_type(acl.pattern_type.id())
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation.id())
            .with_permission_type(acl.permission.id())
    });
    let request = CreateAclsRequest::default().with_creations(creations.collect());
    let results = client.call(client.any_active(), |_| request).await?.results;
    results.iter().try_for_each(|result| check(result.error_code, result.error_message.as_ref()))
}

/// Deletes the ACLs that any of the filters selects, and returns the first error.
pub async fn delete(client: &mut Client, filters: &[AclFilter<'_>]) -> Result<(), Error> {
    let filters = filters.iter().map(|filter| {
        DeleteAclsFilter::default()
            .with_resource_type_filter(filter.resource_type.id())
            .with_resource_name_filter(filter.resource_name.map(text))
            .with_pattern_type_filter(filter.pattern_type.id())
            .with_principal_filter(filter.principal.map(text))
            .with_host_filter(filter.host.map(text))
            .with_operation(filter.operation.id())
            .with_permission_type(filter.permission.id())
    });
    let request = DeleteAclsRequest::default().with_filters(filters.collect());
    let results = client.call(client.any_active(), |_| request).await?.filter_results;
    results.iter().try_for_each(|result| check(result.error_code, result.error_message.as_ref()))
}
