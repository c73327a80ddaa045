//! SCRAM users, ACLs and quotas.

use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest, DeleteAclsRequest,
    DescribeClientQuotasRequest, DescribeUserScramCredentialsRequest,
    alter_client_quotas_request::{EntityData, EntryData, OpData},
    alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion},
    create_acls_request::AclCreation,
    delete_acls_request::DeleteAclsFilter,
};
use milena_client::{Client, Error, To, check, text};
use milena_metadata::{
    acl::{self, Acl, AclOperation, PatternType, Permission, ResourceType},
    scram::{ITERATIONS, ScramMechanism},
};

use super::rights::may_describe_cluster;
use crate::pool::Pool;

/// Returns the SCRAM users with their mechanisms, sorted by name.
pub(crate) async fn users(pool: &Pool) -> Result<Vec<(String, Vec<ScramMechanism>)>, Error> {
    may_describe_cluster(pool)?;
    let request = |_| DescribeUserScramCredentialsRequest::default().with_users(None);
    let response = pool.read(async |client| client.call(To::Any, request).await).await?;
    check(response.error_code, response.error_message.as_ref())?;

    let users = response.results.iter().map(|entry| {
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
    let mut request = AlterUserScramCredentialsRequest::default();
    if let Some(password) = password {
        // The salt is text, as in Kafka, because some clients treat it as a C string.
        let (salt, iterations) = (format!("{:032x}", rand::random::<u128>()), *ITERATIONS.start());
        let upsertion = ScramCredentialUpsertion::default()
            .with_name(text(user))
            .with_mechanism(mechanism.id())
            .with_iterations(iterations)
            .with_salted_password(mechanism.salted_password(password.as_bytes(), salt.as_bytes(), iterations).into());
        request.upsertions.push(upsertion.with_salt(salt.into()));
    } else {
        request.deletions.push(ScramCredentialDeletion::default().with_name(text(user)).with_mechanism(mechanism.id()));
    }

    let response = client.call(To::Controller, |_| request).await?;
    response.results.iter().try_for_each(|entry| check(entry.error_code, entry.error_message.as_ref()))
}

/// Returns all ACLs, sorted by principal.
pub(crate) async fn acls(pool: &Pool) -> Result<Vec<Acl>, Error> {
    may_describe_cluster(pool)?;
    let request = |_| acl::request_for_all();
    let response = pool.read(async |client| client.call(To::Any, request).await).await?;
    check(response.error_code, response.error_message.as_ref())?;

    let acls = response.resources.iter().flat_map(|resource| {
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

pub(crate) async fn create_acls(client: &mut Client, acls: &[Acl]) -> Result<(), Error> {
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
    let response = client.call(To::Any, |_| CreateAclsRequest::default().with_creations(creations.collect())).await?;
    response.results.iter().try_for_each(|entry| check(entry.error_code, entry.error_message.as_ref()))
}

pub(crate) async fn delete_acl(client: &mut Client, acl: &Acl) -> Result<(), Error> {
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(acl.resource_type.id())
        .with_resource_name_filter(Some(text(&acl.resource_name)))
        .with_pattern_type_filter(acl.pattern_type.id())
        .with_principal_filter(Some(text(&acl.principal)))
        .with_host_filter(Some(text(&acl.host)))
        .with_operation(acl.operation.id())
        .with_permission_type(acl.permission.id());
    let response = client.call(To::Any, |_| DeleteAclsRequest::default().with_filters(vec![filter])).await?;
    response.filter_results.iter().try_for_each(|entry| check(entry.error_code, entry.error_message.as_ref()))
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
    let send_request = async |client: &mut Client| {
        let response = client.call(To::Any, |_| DescribeClientQuotasRequest::default()).await?;
        check(response.error_code, response.error_message.as_ref()).map(|()| response)
    };
    let response = pool.unless_denied("quotas", pool.read(send_request)).await?;

    let mut quotas = Vec::new();
    for entry in response.entries.iter().flatten() {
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
    let part = |(kind, name): &(String, Option<String>)| {
        EntityData::default().with_entity_type(text(kind)).with_entity_name(name.as_deref().map(text))
    };
    let change =
        OpData::default().with_key(text(key)).with_value(value.unwrap_or_default()).with_remove(value.is_none());
    let entry = EntryData::default().with_entity(entity.iter().map(part).collect()).with_ops(vec![change]);
    let response =
        client.call(To::Controller, |_| AlterClientQuotasRequest::default().with_entries(vec![entry])).await?;
    response.entries.iter().try_for_each(|result| check(result.error_code, result.error_message.as_ref()))
}
