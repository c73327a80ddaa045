//! SCRAM users, ACLs and quotas.

use milena_client::{
    Client, Error, acls, quotas,
    scram::{self, Password},
};
use milena_metadata::{
    acl::{Acl, AclFilter, AclOperation, PatternType, Permission, ResourceType},
    scram::{ITERATIONS, ScramMechanism},
};

use super::rights::may_describe_cluster;
use crate::pool::Pool;

/// Returns the SCRAM users with their mechanisms, sorted by name.
pub(crate) async fn users(pool: &Pool) -> Result<Vec<(String, Vec<ScramMechanism>)>, Error> {
    may_describe_cluster(pool)?;
    let results = pool.read(async |client| scram::describe(client, None).await).await?;
    let users = results.iter().map(|entry| {
        let mechanisms = entry.credential_infos.iter().filter_map(|info| ScramMechanism::from_id(info.mechanism));
        (entry.user.to_string(), mechanisms.collect())
    });
    let mut users: Vec<(String, Vec<_>)> = users.collect();
    users.sort_by(|one, other| one.0.cmp(&other.0));
    Ok(users)
}

/// Sets or deletes a user's password for one mechanism. The broker receives only the salted hash.
pub(crate) async fn set_password(
    client: &mut Client,
    user: &str,
    mechanism: ScramMechanism,
    password: Option<&str>,
) -> Result<(), Error> {
    let password = password.map(|text| Password { text, iterations: *ITERATIONS.start() });
    scram::alter(client, user, mechanism, password).await
}

/// Returns all ACLs, sorted by principal.
pub(crate) async fn acls(pool: &Pool) -> Result<Vec<Acl>, Error> {
    may_describe_cluster(pool)?;
    let resources = pool.read(async |client| acls::describe(client, &acls::ALL).await).await?;
    let acls = resources.iter().flat_map(|resource| {
        resource.acls.iter().map(|acl| Acl {
            resource_type: ResourceType::from_id(resource.resource_type),
            resource_name: resource.resource_name.as_str().into(),
            pattern_type: PatternType::from_id(resource.pattern_type),
            principal: acl.principal.as_str().into(),
            host: acl.host.as_str().into(),
            operation: AclOperation::from_id(acl.operation),
            permission: Permission::from_id(acl.permission_type),
        })
    });
    let mut acls: Vec<Acl> = acls.collect();
    acls.sort_by(|one, other| (&one.principal, one).cmp(&(&other.principal, other)));
    Ok(acls)
}

pub(crate) async fn delete_acl(client: &mut Client, acl: &Acl) -> Result<(), Error> {
    let filter = AclFilter {
        resource_type: acl.resource_type,
        resource_name: Some(&acl.resource_name),
        pattern_type: acl.pattern_type,
        principal: Some(&acl.principal),
        host: Some(&acl.host),
        operation: acl.operation,
        permission: acl.permission,
    };
    acls::delete(client, &[filter]).await
}

/// A quota entity: pairs of a type, such as `user`, and a name. The name `None` means the default entity.
pub(crate) type Entity = Vec<(String, Option<String>)>;

/// One quota of an entity.
pub(crate) struct Quota {
    pub(crate) entity: Entity,
    pub(crate) key: String,
    pub(crate) value: f64,
}

pub(crate) async fn quotas(pool: &Pool) -> Result<Vec<Quota>, Error> {
    let entries = pool.unless_denied("quotas", pool.read(async |client| quotas::describe(client, &[]).await)).await?;

    let mut quotas = Vec::new();
    for entry in &entries {
        let parts = entry.entity.iter();
        let mut entity: Entity =
            parts.map(|it| (it.entity_type.to_string(), it.entity_name.as_ref().map(ToString::to_string))).collect();
        entity.sort_by(|one, other| other.cmp(one));
        let values = entry.values.iter();
        quotas.extend(values.map(|it| Quota { entity: entity.clone(), key: it.key.to_string(), value: it.value }));
    }
    quotas.sort_by(|one, other| (&one.entity, &one.key).cmp(&(&other.entity, &other.key)));
    Ok(quotas)
}

/// Sets a quota, or removes it if `value` is `None`.
pub(crate) async fn set_quota(
    client: &mut Client,
    entity: &Entity,
    key: &str,
    value: Option<f64>,
) -> Result<(), Error> {
    let entity: Vec<_> = entity.iter().map(|(kind, name)| (kind.as_str(), name.as_deref())).collect();
    quotas::alter(client, &entity, &[(key, value)]).await?
}
