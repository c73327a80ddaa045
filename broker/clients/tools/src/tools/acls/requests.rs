//! DescribeAcls, CreateAcls and DeleteAcls.

use std::collections::BTreeSet;

use kafka_protocol::{
    messages::{
        CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, create_acls_request::AclCreation,
        delete_acls_request::DeleteAclsFilter,
    },
    protocol::Request,
};
use milena_client::{Client, Error, Servers, To, check, text};
use milena_metadata::acl::{AclOperation, PatternType, Permission, ResourceType};

use super::bindings::{Bindings, Entry, Pattern};

/// All ACLs of the resources that match a filter.
pub(super) async fn describe(client: &mut Client, filter: &Pattern) -> Result<Bindings, Error> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(filter.resource_type.id())
        .with_resource_name_filter(filter.name.as_deref().map(text))
        .with_pattern_type_filter(filter.kind.id())
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(AclOperation::Any.id())
        .with_permission_type(Permission::Any.id());
    let response = send_request(client, "describeAcls", request, |response| {
        check(response.error_code, response.error_message.as_ref())
    });
    let resources = response.await?.resources.into_iter().map(|resource| {
        let entries = resource.acls.iter().map(|acl| Entry {
            principal: acl.principal.to_string(),
            host: acl.host.to_string(),
            operation: AclOperation::from_id(acl.operation),
            permission: Permission::from_id(acl.permission_type),
        });
        let kind = PatternType::from_id(resource.pattern_type);
        (Pattern::new(ResourceType::from_id(resource.resource_type), &resource.resource_name, kind), entries.collect())
    });
    Ok(resources.collect())
}

pub(super) async fn create(client: &mut Client, pattern: &Pattern, entries: &BTreeSet<Entry>) -> Result<(), Error> {
    let creations = entries.iter().map(|entry| {
        AclCreation::default()
            .with_resource_type(pattern.resource_type.id())
            .with_resource_name(text(pattern.name.as_deref().unwrap_or_default()))
            .with_resource_pattern_type(pattern.kind.id())
            .with_principal(text(&entry.principal))
            .with_host(text(&entry.host))
            .with_operation(entry.operation.id())
            .with_permission_type(entry.permission.id())
    });
    let request = CreateAclsRequest::default().with_creations(creations.collect());
    let response = send_request(client, "createAcls", request, |response| {
        response.results.iter().try_for_each(|result| check(result.error_code, result.error_message.as_ref()))
    });
    response.await.map(drop)
}

/// Without entries, deletes all ACLs of the resources that match.
pub(super) async fn delete(client: &mut Client, pattern: &Pattern, entries: &BTreeSet<Entry>) -> Result<(), Error> {
    let filter = |entry: Option<&Entry>| {
        DeleteAclsFilter::default()
            .with_resource_type_filter(pattern.resource_type.id())
            .with_resource_name_filter(pattern.name.as_deref().map(text))
            .with_pattern_type_filter(pattern.kind.id())
            .with_principal_filter(entry.map(|entry| text(&entry.principal)))
            .with_host_filter(entry.map(|entry| text(&entry.host)))
            .with_operation(entry.map_or(AclOperation::Any, |entry| entry.operation).id())
            .with_permission_type(entry.map_or(Permission::Any, |entry| entry.permission).id())
    };
    let filters = if entries.is_empty() { vec![filter(None)] } else { entries.iter().map(Some).map(filter).collect() };
    let response = send_request(client, "deleteAcls", DeleteAclsRequest::default().with_filters(filters), |response| {
        response.filter_results.iter().try_for_each(|result| check(result.error_code, result.error_message.as_ref()))
    });
    response.await.map(drop)
}

/// Sends a request to any broker, or to the active controller. Retries while `verdict` returns a retriable error.
async fn send_request<R: Request + Clone>(
    client: &mut Client,
    name: &str,
    request: R,
    verdict: fn(&R::Response) -> Result<(), Error>,
) -> Result<R::Response, Error> {
    let to = if client.servers() == Servers::Controllers { To::Controller } else { To::Any };
    let attempt = async |client: &mut Client| {
        let response = client.call(to, |_| request.clone()).await?;
        verdict(&response).map(|()| response)
    };
    client.operation(name, attempt).await
}
