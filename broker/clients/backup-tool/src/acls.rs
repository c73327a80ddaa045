//! Reads and creates ACLs.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{CreateAclsRequest, DescribeAclsRequest, create_acls_request::AclCreation};
use milena_backup::manifest::Acl;
use milena_client::{Client, Error, To, check, text};

/// The code of ANY in each field of a filter.
const ANY: i8 = 1;
const DENY: i8 = 2;
const CREATIONS_MAX: usize = 1_000;

/// All ACLs, sorted.
pub(crate) async fn describe(client: &mut Client) -> Result<Vec<Acl>, Error> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let attempt = async |client: &mut Client| {
        let response = client.call(To::Any, |_| request.clone()).await?;
        check(response.error_code, response.error_message.as_ref()).map(|()| response)
    };
    let response = client.operation("describeAcls", attempt).await?;

    let mut acls = Vec::new();
    for resource in &response.resources {
        acls.extend(resource.acls.iter().map(|acl| Acl {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.to_string(),
            pattern_type: resource.pattern_type,
            principal: acl.principal.to_string(),
            host: acl.host.to_string(),
            operation: acl.operation,
            permission_type: acl.permission_type,
        }));
    }
    acls.sort();
    Ok(acls)
}

/// Whether the cluster has no authorizer.
pub(crate) fn is_disabled(error: &Error) -> bool {
    error.is(ResponseError::SecurityDisabled)
}

pub(crate) fn denies_group(acl: &Acl) -> bool {
    acl.permission_type == DENY && acl.principal.starts_with("Group:")
}

/// Creates ACLs. The denials come first, so that a failure opens nothing that they close.
pub(crate) async fn create(client: &mut Client, acls: &[Acl]) -> Result<(), Error> {
    let (denials, grants): (Vec<&Acl>, Vec<&Acl>) = acls.iter().partition(|acl| acl.permission_type == DENY);
    for batch in denials.chunks(CREATIONS_MAX).chain(grants.chunks(CREATIONS_MAX)) {
        let request = CreateAclsRequest::default().with_creations(batch.iter().map(|acl| creation(acl)).collect());
        let attempt = async |client: &mut Client| {
            let response = client.call(To::Any, |_| request.clone()).await?;
            response.results.iter().try_for_each(|result| check(result.error_code, result.error_message.as_ref()))
        };
        client.operation("createAcls", attempt).await?;
    }
    Ok(())
}

fn creation(acl: &Acl) -> AclCreation {
    AclCreation::default()
        .with_resource_type(acl.resource_type)
        .with_resource_name(text(&acl.resource_name))
        .with_resource_pattern_type(acl.pattern_type)
        .with_principal(text(&acl.principal))
        .with_host(text(&acl.host))
        .with_operation(acl.operation)
        .with_permission_type(acl.permission_type)
}
