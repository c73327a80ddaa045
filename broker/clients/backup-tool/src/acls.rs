//! Reads and creates ACLs.

use kafka_protocol::ResponseError;
use milena_backup::manifest::Acl;
use milena_client::{
    Client, Error,
    acls::{self, AclOperation, PatternType, Permission, ResourceType},
};

const CREATIONS_MAX: usize = 1_000;

/// All ACLs, sorted.
pub(crate) async fn describe(client: &mut Client) -> Result<Vec<Acl>, Error> {
    let resources = client.operation("describeAcls", async |client| acls::describe(client, &acls::ALL).await).await?;

    let mut acls = Vec::new();
    for resource in &resources {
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
    acl.is_denial() && acl.principal.starts_with("Group:")
}

/// Creates ACLs. The denials come first, so that a failure opens nothing that they close.
pub(crate) async fn create(client: &mut Client, acls: &[Acl]) -> Result<(), Error> {
    let (denials, grants): (Vec<&Acl>, Vec<&Acl>) = acls.iter().partition(|acl| acl.is_denial());
    for batch in denials.chunks(CREATIONS_MAX).chain(grants.chunks(CREATIONS_MAX)) {
        let batch: Vec<_> = batch.iter().copied().map(typed).collect();
        client.operation("createAcls", async |client| acls::create(client, &batch).await).await?;
    }
    Ok(())
}

/// An ACL as a plan shows it.
pub(crate) fn text(acl: &Acl) -> String {
    let acls::Acl { resource_type, resource_name, pattern_type, principal, host, operation, permission } = typed(acl);
    format!("{permission} {operation} on {resource_type} {resource_name} ({pattern_type}) for {principal} from {host}")
}

fn typed(acl: &Acl) -> acls::Acl {
    acls::Acl {
        resource_type: ResourceType::from_id(acl.resource_type),
        resource_name: acl.resource_name.as_str().into(),
        pattern_type: PatternType::from_id(acl.pattern_type),
        principal: acl.principal.as_str().into(),
        host: acl.host.as_str().into(),
        operation: AclOperation::from_id(acl.operation),
        permission: Permission::from_id(acl.permission_type),
    }
}
