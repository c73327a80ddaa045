//! DescribeAcls, CreateAcls and DeleteAcls, with retries.

use std::collections::BTreeSet;

use milena_client::{
    Client, Error,
    acls::{self, Acl, AclFilter, AclOperation, PatternType, Permission, ResourceType},
};

use super::bindings::{Bindings, Entry, Pattern};

/// All ACLs of the resources that match a filter.
pub(super) async fn describe(client: &mut Client, pattern: &Pattern) -> Result<Bindings, Error> {
    let resources = client.operation("describeAcls", async |client| acls::describe(client, &filter(pattern)).await);
    let resources = resources.await?.into_iter().map(|resource| {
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
    let new = entries.iter().map(|entry| Acl {
        resource_type: pattern.resource_type,
        resource_name: pattern.name.as_deref().unwrap_or_default().into(),
        pattern_type: pattern.kind,
        principal: entry.principal.as_str().into(),
        host: entry.host.as_str().into(),
        operation: entry.operation,
        permission: entry.permission,
    });
    let new: Vec<_> = new.collect();
    client.operation("createAcls", async |client| acls::create(client, &new).await).await
}

/// Without entries, deletes all ACLs of the resources that match.
pub(super) async fn delete(client: &mut Client, pattern: &Pattern, entries: &BTreeSet<Entry>) -> Result<(), Error> {
    let exact = entries.iter().map(|entry| AclFilter {
        principal: Some(&entry.principal),
        host: Some(&entry.host),
        operation: entry.operation,
        permission: entry.permission,
        ..filter(pattern)
    });
    let filters = if entries.is_empty() { vec![filter(pattern)] } else { exact.collect() };
    client.operation("deleteAcls", async |client| acls::delete(client, &filters).await).await
}

fn filter(pattern: &Pattern) -> AclFilter<'_> {
    AclFilter {
        resource_type: pattern.resource_type,
        resource_name: pattern.name.as_deref(),
        pattern_type: pattern.kind,
        ..acls::ALL
    }
}
